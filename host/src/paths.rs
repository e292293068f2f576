//! The folders, sockets and ports of a radiator.

use crate::advised::Advised;
use crate::durable_file;
use anyhow::Context as _;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The folder inside the data folder that has the caches, stages and sandboxes of backups.
pub const BACKUP_FOLDER: &str = "backup";

/// The default data folder, for state that survives a reboot.
pub const DATA_DEFAULT: &str = "/var/lib/thermidor";

/// TCP port of the home's listener.
pub const HOME_PORT: u16 = 7470;

/// TCP port of the ingress' tunnel.
pub const TUNNEL_PORT: u16 = 7471;

/// The name of [`Paths::gateway`] in the run folder.
pub const GATEWAY_FILE: &str = "gateway.json";

/// The folders of one radiator on this machine.
#[derive(Debug, Clone)]
pub struct Paths {
    /// The folder given with `--data`, which has the log, the keys and the volumes.
    pub data: PathBuf,
    /// The folder for sockets, leases and routes. It is on a memory file system, so a reboot empties it.
    pub run: PathBuf,
}

impl Paths {
    /// The folders that belong to a data folder. The name of the run folder is derived from it, so that several
    /// radiators can share a machine.
    pub fn of(data: &Path) -> Self {
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_path_buf());
        let run = std::env::var_os("THERMIDOR_RUN").map_or_else(|| default_run(&data), PathBuf::from);
        Self { data, run }
    }

    /// Creates both folders, for this user only. Refuses one that another user may have prepared: anybody can compute
    /// the name of a run folder in `/dev/shm`.
    pub fn create(&self) -> io::Result<()> {
        for dir in [&self.data, &self.run] {
            durable_file::make_dir(dir)?;
            claim(dir, rustix::process::geteuid().as_raw())?;
        }
        Ok(())
    }

    /// The CLI's socket to the daemon.
    pub fn api_socket(&self) -> PathBuf {
        self.data.join("thermidor.sock")
    }

    /// The record of this machine's last switch between versions.
    pub fn switch_record(&self) -> PathBuf {
        self.data.join("upgrade/switch.json")
    }

    /// The only folder that the web page's process can see. It has the daemon's socket for that process.
    pub fn page(&self) -> PathBuf {
        self.run.join("page")
    }

    /// The guard's lease page.
    pub fn lease_page(&self) -> PathBuf {
        self.run.join("leases")
    }

    /// The ingress' routing table.
    pub fn routes(&self) -> PathBuf {
        self.run.join("routes.json")
    }

    /// What the ingress needs to use the home's gateway, with a secret key.
    pub fn gateway(&self) -> PathBuf {
        self.run.join(GATEWAY_FILE)
    }

    /// A volume's folder: image, header, mountpoint.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.data.join("volumes").join(name)
    }

    /// Files that the daemon writes for a service's container.
    pub fn service(&self, name: &str) -> PathBuf {
        self.data.join("services").join(name)
    }
}

/// Makes sure that a folder belongs to a user, and closes it to all others.
fn claim(dir: &Path, user: u32) -> io::Result<()> {
    let shown = dir.display();
    let refused = |text: String, hint: String| {
        Err(io::Error::new(io::ErrorKind::PermissionDenied, Advised::new(text, hint)))
    };

    // The path is taken without a final slash, which would follow a link.
    let entry = fs::symlink_metadata(dir.components().as_path())?;
    let folder = fs::metadata(dir)?;

    // The owner of a link can point it elsewhere at any time.
    let link_owner = Some(entry.uid()).filter(|owner| entry.is_symlink() && *owner != 0);
    if let Some(owner) = link_owner.into_iter().chain([folder.uid()]).find(|owner| *owner != user) {
        return refused(
            format!("{shown} belongs to user {owner}, not to user {user}, who runs thermidor"),
            format!("if you made it, run `chown -hR {user} {shown}`; otherwise remove it"),
        );
    }

    let is_own_group = folder.gid() == rustix::process::getegid().as_raw();
    let foreign_write_bits = if is_own_group { 0o002 } else { 0o022 };
    if folder.mode() & foreign_write_bits != 0 {
        return refused(
            format!("other users can write to {shown}"),
            format!("make sure that they have left nothing there, then run `chmod 700 {shown}`"),
        );
    }

    // Nobody else could change anything so far, so it is enough to close it.
    if folder.mode() & 0o077 != 0 {
        fs::set_permissions(dir, Permissions::from_mode(folder.mode() & 0o7700))?;
    }
    Ok(())
}

fn default_run(data: &Path) -> PathBuf {
    if data == Path::new(DATA_DEFAULT) {
        return PathBuf::from("/run/thermidor");
    }
    let hash = blake3::hash(data.as_os_str().as_encoded_bytes()).to_hex();
    // `/dev/shm` is a memory file system, whatever `/run` is: the guard must not wait for a disk.
    PathBuf::from("/dev/shm").join(format!("thermidor-{}", &hash[..12]))
}

/// The path of this program, even after an upgrade has replaced it.
pub fn this_program() -> anyhow::Result<PathBuf> {
    let path = std::env::current_exe().context("finding the path of this program")?;
    let text = path.to_string_lossy();
    // Linux appends " (deleted)" to the path of a running program whose file was replaced.
    Ok(text.strip_suffix(" (deleted)").map_or_else(|| path.clone(), PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(dir: &Path) -> Paths {
        Paths { data: dir.join("data"), run: dir.join("run") }
    }

    fn make(dir: &Path, mode: u32) {
        fs::create_dir_all(dir).unwrap();
        fs::set_permissions(dir, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_readable_folder_is_closed_and_a_writable_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let paths = paths(dir.path());
        make(&dir.path().join("disk"), 0o755);
        std::os::unix::fs::symlink("disk", &paths.data).unwrap();
        paths.create().unwrap();
        assert_eq!([&paths.data, &paths.run].map(|dir| dir.metadata().unwrap().mode() & 0o777), [0o700; 2]);

        make(&paths.run, 0o1777);
        let reason = paths.create().unwrap_err().to_string();
        assert!(reason.contains(&format!("other users can write to {}", paths.run.display())), "{reason}");
        assert_eq!(paths.run.metadata().unwrap().mode() & 0o7777, 0o1777);
    }

    #[test]
    fn a_folder_or_link_of_another_user_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let paths = paths(dir.path());
        make(&paths.run, 0o700);
        std::os::unix::fs::chown(&paths.run, Some(4711), None).expect("only root can give files away");
        assert!(paths.create().unwrap_err().to_string().contains("run belongs to user 4711"));

        fs::remove_dir(&paths.run).unwrap();
        std::os::unix::fs::symlink(&paths.data, &paths.run).unwrap();
        std::os::unix::fs::lchown(&paths.run, Some(4711), None).unwrap();
        assert!(paths.create().unwrap_err().to_string().contains("run belongs to user 4711"));
    }
}

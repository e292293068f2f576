//! Volumes that are folders: on one radiator only (`replication: none`), or in a file system that every radiator has
//! mounted itself (`driver: shared`: CephFS, GlusterFS, NFS). Nothing is replicated here. The service's lease ensures
//! that it runs in one place only, and fencing kills its container.
//!
//! Operations that hang when the server is gone run in child processes with a time limit.

mod inspection;
mod timed_command;

pub use inspection::inspect;

use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use thermidor_host::{durable_file, mountinfo};
use thermidor_model::VolumeName;
use thermidor_model::name::HomeName;
use thermidor_model::spec::VolumeDriver;
use tokio::process::Command;

const RECORD_VERSION: u32 = 1;

/// File systems that lie on one machine's disks or in its memory.
const LOCAL_FILE_SYSTEMS: [&str; 17] = [
    "bcachefs", "btrfs", "devtmpfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "jfs", "ntfs3", "overlay",
    "ramfs", "reiserfs", "tmpfs", "vfat", "xfs", "zfs",
];

/// Why an operation on a folder failed.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("{path} is on {kind}, which only this radiator can use: mount the shared file system here")]
    NotShared {
        path: PathBuf,
        /// The type of file system.
        kind: String,
    },
    /// Without the marker, the file system is not mounted, or another one is.
    #[error("the marker {marker} is missing: mount the file system on which the volume was created")]
    Unmarked { marker: PathBuf },
    #[error(
        "a disk was mounted at {path}: mount it again, or delete {record} if the folder is meant to be without it"
    )]
    Unmounted { path: PathBuf, record: PathBuf },
    #[error("{path} belongs to volume {volume} of home {home}: choose another folder")]
    Foreign { path: PathBuf, home: String, volume: String },
    #[error("epoch {epoch} is over: the volume was already attached here in epoch {last}")]
    Spent { epoch: u64, last: u64 },
    #[error("{what} did not finish within {limit_s} s: the file system hangs or its server is gone")]
    Hangs { what: String, limit_s: u64 },
    #[error("{what}: {message}")]
    Failed { what: String, message: String },
    #[error("can't use {path}")]
    Record { path: PathBuf, source: io::Error },
}

/// The marker beside a folder: which home and volume own it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    version: u32,
    home: String,
    volume: String,
}

/// The record of the last epoch in which the volume was attached here.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct AttachRecord {
    version: u32,
    epoch: u64,
}

/// The state of a folder.
#[derive(Debug)]
pub struct FolderStatus {
    /// Whether it is mounted where the service's container expects it.
    pub mounted: bool,
    /// The last epoch in which the folder was attached here, or 0 if it never was.
    pub epoch: u64,
    /// Whether this radiator can serve it.
    pub usable: Result<(), FolderError>,
}

#[derive(Debug, Clone)]
pub struct Folder {
    dir: PathBuf,
    home: HomeName,
    volume: VolumeName,
    /// The path on the shared file system. `None` if the folder belongs to this radiator alone.
    shared: Option<PathBuf>,
}

impl Folder {
    /// `dir` is where this radiator keeps its files of the volume.
    pub fn new(dir: PathBuf, home: HomeName, volume: VolumeName, driver: &VolumeDriver) -> Self {
        let shared = match driver {
            VolumeDriver::Shared { path } => Some(PathBuf::from(path)),
            VolumeDriver::Local | VolumeDriver::Replicated => None,
        };
        Self { dir, home, volume, shared }
    }

    /// The folder that contains the data.
    pub fn path(&self) -> PathBuf {
        self.shared.clone().unwrap_or_else(|| self.dir.join("folder"))
    }

    fn mountpoint(&self) -> PathBuf {
        self.dir.join("mnt")
    }

    /// The marker lies beside the folder, because some images demand an empty volume.
    fn marker(&self) -> PathBuf {
        match &self.shared {
            Some(path) => {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                path.with_file_name(format!(".{name}.thermidor"))
            }
            None => self.dir.join("folder.json"),
        }
    }

    fn attach_record(&self) -> PathBuf {
        self.dir.join("attached.json")
    }

    /// The file that exists once a disk was seen mounted on a folder of this radiator's own.
    fn mount_record(&self) -> PathBuf {
        self.dir.join("folder-was-mounted")
    }

    /// Fails if a disk was once mounted on the folder and no longer is. The marker can't show that, because it lies
    /// beside the folder.
    fn check_own_mount(&self) -> Result<(), FolderError> {
        let path = self.path();
        let record = self.mount_record();
        let mount = path.canonicalize().and_then(|real| mountinfo::mount_at(&real));
        let is_mounted =
            mount.map_err(|source| FolderError::Record { path: path.clone(), source })?.is_some();

        match (is_mounted, record.exists()) {
            (false, true) => Err(FolderError::Unmounted { path, record }),
            (true, false) => durable_file::write_atomic(&record, b"")
                .map_err(|source| FolderError::Record { path: record, source }),
            _ => Ok(()),
        }
    }

    fn last_epoch(&self) -> Result<u64, FolderError> {
        let path = self.attach_record();
        let failed = |source| FolderError::Record { path: path.clone(), source };
        let Some(bytes) = durable_file::read_if_there(&path).map_err(failed)? else { return Ok(0) };
        serde_json::from_slice(&bytes).map(|a: AttachRecord| a.epoch).map_err(|e| failed(e.into()))
    }

    /// Checks the folder. If `is_new`, the home has never attached the volume anywhere, so the folder may be created.
    pub async fn check(&self, is_new: bool) -> Result<FolderStatus, FolderError> {
        let point = self.mountpoint();
        let mounted = mountinfo::mount_at(&point)
            .map_err(|source| FolderError::Record { path: point, source })?
            .is_some();

        let usable = match self.check_marker().await {
            Err(FolderError::Unmarked { .. }) if is_new => self.create().await,
            known => known,
        };
        Ok(FolderStatus { mounted, epoch: self.last_epoch()?, usable })
    }

    /// Checks that the folder exists and belongs to this volume.
    async fn check_marker(&self) -> Result<(), FolderError> {
        let path = self.path();
        let marker = self.marker();
        if self.shared.is_some()
            && let Some(kind) = local_file_system(&path)?
        {
            return Err(FolderError::NotShared { path, kind });
        }

        let marker_json = if self.shared.is_some() {
            // The script reads both, because the marker may come from a cache when the server is gone.
            let script = r#"[ -e "$1" ] || exit 3; cat -- "$1" && [ -d "$2" ] && ls -- "$2" >/dev/null"#;
            match timed_command::run("checking the folder", script, &[&marker, &path]).await {
                Err(timed_command::ScriptError::With(3, _)) => return Err(FolderError::Unmarked { marker }),
                other => other?,
            }
        } else {
            let read = std::fs::read_dir(&path).and_then(|_| std::fs::read(&marker));
            match read {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    return Err(FolderError::Unmarked { marker });
                }
                other => other.map_err(|source| FolderError::Record { path: path.clone(), source })?,
            }
        };

        let owner: Marker = serde_json::from_slice(&marker_json)
            .map_err(|e| FolderError::Record { path: marker, source: e.into() })?;
        if (owner.home.as_str(), owner.volume.as_str()) != (self.home.as_str(), self.volume.as_str()) {
            return Err(FolderError::Foreign { path, home: owner.home, volume: owner.volume });
        }
        if self.shared.is_some() { Ok(()) } else { self.check_own_mount() }
    }

    /// Creates the folder, or takes over an existing one as it is.
    async fn create(&self) -> Result<(), FolderError> {
        let path = self.path();
        let marker = self.marker();
        let text = serde_json::to_string(&Marker {
            version: RECORD_VERSION,
            home: self.home.to_string(),
            volume: self.volume.to_string(),
        })
        .map_err(|e| FolderError::Record { path: marker.clone(), source: e.into() })?;

        // Several radiators may do this at once; all write the same.
        let script =
            r#"mkdir -p -- "$1" && printf %s "$3" >"$2.$$" && sync -- "$2.$$" && mv -- "$2.$$" "$2""#;
        timed_command::run("creating the folder", script, &[&path, &marker, Path::new(&text)]).await?;
        tracing::info!(volume = %self.volume, path = %path.display(), "created the volume's folder");
        self.check_marker().await
    }

    /// Mounts the folder for the service's container. Each epoch can be attached only once.
    pub async fn attach(&self, epoch: u64) -> Result<(), FolderError> {
        self.check_marker().await?;
        let last = self.last_epoch()?;
        if last >= epoch {
            return Err(FolderError::Spent { epoch, last });
        }

        let path = self.attach_record();
        let mountpoint = self.mountpoint();
        let failed = |source| FolderError::Record { path: path.clone(), source };
        let record = AttachRecord { version: RECORD_VERSION, epoch };
        let text = serde_json::to_vec(&record).map_err(|e| failed(e.into()))?;
        durable_file::write_atomic(&path, &text).map_err(failed)?;

        let script = r#"mkdir -p -- "$2" && mount --bind -- "$1" "$2""#;
        timed_command::run("mounting the folder", script, &[&self.path(), &mountpoint]).await?;
        Ok(())
    }

    /// Unmounts the folder. If it is busy, as when a person's shell is in it, it is unmounted lazily, since the
    /// service has ended. `force` does not wait for a file system that hangs.
    pub async fn detach(&self, force: bool) -> Result<(), FolderError> {
        let mountpoint = self.mountpoint();
        let current_mount = || {
            mountinfo::mount_at(&mountpoint)
                .map_err(|source| FolderError::Record { path: mountpoint.clone(), source })
        };
        while current_mount()?.is_some() {
            let script = if force {
                r#"umount -l -- "$1""#
            } else {
                r#"sync -f -- "$1" && { umount -- "$1" || umount -l -- "$1"; }"#
            };
            timed_command::run("unmounting the folder", script, &[&mountpoint]).await?;
        }
        Ok(())
    }

    /// Deletes a volume that a person removed. A shared folder stays, only our marker is deleted: others may use the
    /// folder.
    pub async fn remove(&self) -> Result<(), FolderError> {
        self.detach(false).await?;
        let script =
            if self.shared.is_some() { r#"rm -f -- "$1""# } else { r#"rm -f -- "$1" && rm -rf -- "$2""# };
        timed_command::run("removing the folder", script, &[&self.marker(), &self.path()]).await?;

        for path in [self.mount_record(), self.attach_record()] {
            durable_file::remove_if_there(&path).map_err(|source| FolderError::Record { path, source })?;
        }
        Ok(())
    }
}

/// The type of a path's file system, if other radiators cannot have it.
fn local_file_system(path: &Path) -> Result<Option<String>, FolderError> {
    let mount = mountinfo::mount_containing(path)
        .map_err(|source| FolderError::Record { path: path.into(), source })?;
    Ok(match mount {
        None => Some("no mounted file system".into()),
        Some(m) => LOCAL_FILE_SYSTEMS.contains(&m.kind.as_str()).then_some(m.kind),
    })
}

/// Copies a volume's files into a folder, with owners, permissions, times, extended attributes, hard links and holes. A
/// file that is already there with the same time stays. Ends when it is dropped.
pub async fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    let mut command = Command::new("cp");
    command
        .args(["--archive", "--update", "--reflink=auto", "--no-target-directory", "--"])
        .arg(from.join("."))
        .arg(to);

    let output = command.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).output().await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(stderr.lines().next().unwrap_or("cp failed")))
    }
}

#[cfg(test)]
mod tests;

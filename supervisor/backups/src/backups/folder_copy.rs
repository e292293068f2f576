//! Copies volumes that are folders while their service is paused or stopped, so that it need not wait for the upload.
//! Where the file system has reflinks, that takes a moment and no space.

use anyhow::{Context as _, bail};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_backup::restore::free_for_test_restore;
use thermidor_host::durable_file::{make_dir, remove_dir_if_there};
use thermidor_model::VolumeName;
use thermidor_volume::host_path::copy_folder;
use tokio::time::Instant;

/// How long the copies of a service may take together.
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(600);
/// How often the free space is checked during a copy.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(100);

const ALTERNATIVES_HINT: &str = "Make it a replicated volume, or declare `while: running`";

/// The folder for all copies.
pub(super) fn copies_dir(data: &Path) -> PathBuf {
    data.join(thermidor_host::paths::BACKUP_FOLDER).join("copies")
}

/// Copies each folder into `to`, and replaces its path with that of the copy.
pub(super) async fn copy_all(folders: &mut [(VolumeName, PathBuf)], to: &Path) -> anyhow::Result<()> {
    let deadline = deadline();
    for (name, folder) in folders {
        copy_one(name.as_str(), folder, to, name.as_str(), deadline).await?;
        *folder = to.join(name.as_str());
    }
    Ok(())
}

/// Returns the time by which copies that begin now must be complete.
pub(super) fn deadline() -> Instant {
    Instant::now() + COPY_TIMEOUT
}

/// Copies a folder to the entry `name` of `dir`. Errors call it `shown`.
pub(super) async fn copy_one(
    shown: &str,
    from: &Path,
    dir: &Path,
    name: &str,
    deadline: Instant,
) -> anyhow::Result<()> {
    make_dir(dir).with_context(|| dir.display().to_string())?;
    let copy = dir.join(name);

    tokio::select! {
        copied = copy_folder(from, &copy) => copied.with_context(|| format!("copying {shown}")),
        short = wait_until_disk_is_full(dir) => {
            short?;
            bail!("this radiator's disk has no room for a copy of {shown}. {ALTERNATIVES_HINT}");
        }
        () = tokio::time::sleep_until(deadline) => {
            bail!("copying {shown} takes more than {} minutes. {ALTERNATIVES_HINT}", COPY_TIMEOUT.as_secs() / 60);
        }
    }
}

/// Returns once only the reserve for volumes and the home's log is free.
async fn wait_until_disk_is_full(dir: &Path) -> std::io::Result<()> {
    loop {
        let space = free_for_test_restore(dir)?;
        if space.free == 0 || space.free_files == Some(0) {
            return Ok(());
        }
        tokio::time::sleep(SPACE_POLL_INTERVAL).await;
    }
}

pub(super) async fn remove(copies: PathBuf) {
    let removed = tokio::task::spawn_blocking(move || remove_dir_if_there(&copies)).await;
    if let Err(e) = removed.map_err(std::io::Error::other).flatten() {
        tracing::warn!("can't delete the copies that a backup has made: {e}");
    }
}

/// Deletes what a daemon that was killed has left.
pub(super) async fn remove_leftovers(data: &Path) {
    remove(copies_dir(data)).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    #[tokio::test]
    async fn a_copy_keeps_links_and_permissions_and_does_not_follow_the_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("folder");
        let to = copies_dir(dir.path()).join("one");
        std::fs::create_dir(&folder).unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o750)).unwrap();
        std::fs::write(folder.join("a"), "then").unwrap();
        std::fs::hard_link(folder.join("a"), folder.join("b")).unwrap();
        std::os::unix::fs::symlink("nowhere", folder.join("link")).unwrap();

        let mut folders = [(VolumeName::new("plain").unwrap(), folder.clone())];
        copy_all(&mut folders, &to).await.unwrap();
        std::fs::write(folder.join("a"), "later").unwrap();

        let copy = &folders[0].1;
        assert_eq!(std::fs::read_to_string(copy.join("b")).unwrap(), "then");
        assert_eq!(
            (copy.join("a").metadata().unwrap().nlink(), copy.metadata().unwrap().mode() & 0o777),
            (2, 0o750)
        );
        assert!(copy.join("link").is_symlink());

        let mut missing = [(VolumeName::new("gone").unwrap(), dir.path().join("gone"))];
        assert!(
            format!("{:#}", copy_all(&mut missing, &to).await.unwrap_err()).starts_with("copying gone: cp: ")
        );

        remove_leftovers(dir.path()).await;
        assert!(!to.exists() && folder.exists());
    }
}

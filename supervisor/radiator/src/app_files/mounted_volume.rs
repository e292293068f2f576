//! An app's volume where it is mounted.

use anyhow::{Context as _, ensure};
use std::path::PathBuf;
use thermidor_backup::restore::OpenFolder;
use thermidor_host::mountinfo;
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;

pub fn mountpoint(paths: &Paths, app: &ServiceName) -> PathBuf {
    paths.volume(app.as_str()).join("mnt")
}

/// Does something that blocks in the volume's root. The root is open only meanwhile, so the volume can be unmounted.
pub async fn in_volume<T: Send + 'static>(
    paths: &Paths,
    app: &ServiceName,
    work: impl FnOnce(&OpenFolder) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let point = mountpoint(paths, app);
    let working = tokio::task::spawn_blocking(move || {
        let root = OpenFolder::open(&point).with_context(|| format!("can't open {}", point.display()))?;
        ensure!(mountinfo::mount_at(&point)?.is_some(), "its volume is not mounted");
        work(&root)
    });
    working.await?
}

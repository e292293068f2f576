//! An app's volume where it is mounted.

use crate::observed::SharedObserved;
use anyhow::{Context as _, ensure};
use rustix::io::Errno;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use thermidor_app_data::protocol::CopyResponse;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::mountinfo;
use thermidor_host::paths::Paths;
use thermidor_model::state::Phase;
use thermidor_model::{NodeId, ServiceName, State};

pub fn mountpoint(paths: &Paths, app: &ServiceName) -> PathBuf {
    paths.volume(app.as_str()).join("mnt")
}

/// Does something that blocks in the volume's root. The root is open only meanwhile, so the volume can be unmounted.
pub async fn in_volume<T: Send + 'static>(
    paths: &Paths,
    app: &ServiceName,
    work: impl FnOnce(&OpenFolder) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    in_named_volume(paths, app.as_str(), work).await
}

/// Like [`in_volume`], for any volume.
pub(super) async fn in_named_volume<T: Send + 'static>(
    paths: &Paths,
    volume: &str,
    work: impl FnOnce(&OpenFolder) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let above = paths.volume(volume);
    let point = above.join("mnt");
    let working = tokio::task::spawn_blocking(move || {
        let root = OpenFolder::open(&point).with_context(|| format!("can't open {}", point.display()))?;
        // The table of mounts grows with every app, and only a bind mount needs it.
        let is_own_device = root.as_file().metadata()?.dev() != above.metadata()?.dev();
        ensure!(is_own_device || mountinfo::mount_at(&point)?.is_some(), "its volume is not mounted");
        work(&root)
    });
    working.await?
}

/// Why an app's volume takes no copy here for now.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum VolumeClosed {
    #[error("{0} is moving")]
    Moving(ServiceName),
    #[error("{0} {1}")]
    Restoring(ServiceName, &'static str),
    #[error("{0} is being updated; `thermidor update {0} --cancel` ends that")]
    Updating(ServiceName),
    #[error("the volume of {0} is being attached")]
    Attaching(ServiceName),
    #[error("{0} is stopping")]
    Stopping(ServiceName),
    #[error("{0} {1}")]
    AwaitsData(ServiceName, String),
    #[error("{0} waits for no data")]
    AwaitsNoData(ServiceName),
}

/// The epoch in which a volume of an app or a service is attached here and will keep its files, or why it is not.
pub(super) fn attached_epoch(
    state: &State,
    node: NodeId,
    shared: &SharedObserved,
    app: &ServiceName,
    name: &str,
) -> Result<u64, VolumeClosed> {
    let is_here = state.services.get(app).is_some_and(|s| s.active == Some(node) && s.phase == Phase::Run);
    let volume = match state.volumes.get(name) {
        Some(volume) if is_here && volume.service == *app => volume,
        _ => return Err(VolumeClosed::Moving(app.clone())),
    };

    if let Some(reason) = state.blocked_by_restore(app) {
        return Err(VolumeClosed::Restoring(app.clone(), reason));
    }
    // Going back would discard the copy, which would still count as arrived.
    if state.is_between_versions(app) {
        return Err(VolumeClosed::Updating(app.clone()));
    }

    let observed = shared.lock();
    if !observed.is_attached(name, volume.epoch) {
        return Err(VolumeClosed::Attaching(app.clone()));
    }
    Ok(volume.epoch)
}

/// Turns an error in the volume into a response that tells the sender whether to try again.
pub(super) fn failure_response(
    app: &ServiceName,
    error: &anyhow::Error,
    is_still_open: bool,
) -> CopyResponse {
    let errno = error.chain().find_map(|cause| Errno::from_io_error(cause.downcast_ref()?));
    let text = format!("{error:#}");
    match errno {
        Some(Errno::NOSPC) => CopyResponse::Advised {
            text: format!("the volume of {app} is full ({text})"),
            hint: "raise its `size:` in home.yaml, and run `thermidor apply home.yaml`".into(),
        },
        // A volume fails with these errors when its lease ends.
        Some(Errno::IO | Errno::ROFS) => CopyResponse::Again(text),
        _ if is_still_open => CopyResponse::Refused(text),
        _ => CopyResponse::Again(text),
    }
}

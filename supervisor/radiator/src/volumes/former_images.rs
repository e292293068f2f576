//! A machine that has joined again begins a new replica with the image that it still has, so that only differences are
//! sent. The image itself is used if the home knows that it has nothing else; otherwise a copy of it.

use anyhow::Context as _;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use thermidor_host::paths::Paths;
use thermidor_machine::membership::former::Former;
use thermidor_model::{NodeId, ReplicaId, State, VolumeName};
use thermidor_raft::StateWatch;
use thermidor_volume::image::reuse::FormerImage;
use thermidor_volume::loop_device::VolumePaths;
use tokio::sync::oneshot;
use tracing::{info, warn};

/// What a new replica does with a former image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reuse {
    Take,
    /// It may be taken, but until the volume is served again it may also be the best copy that is left.
    TakeLater,
    Copy,
}

/// `is_own`: the image is one of this home.
fn reuse_of(state: &State, node: NodeId, name: &VolumeName, image: ReplicaId, is_own: bool) -> Option<Reuse> {
    let volume = state.volumes.get(name)?;
    let id = volume.replicas.get(&node).filter(|_| !volume.in_sync.contains(&node))?;
    match state.is_expendable(name, image) {
        // Taking it was interrupted.
        _ if image == *id => Some(Reuse::Take),
        true if volume.active.is_some() => Some(Reuse::Take),
        true => Some(Reuse::TakeLater),
        false => is_own.then_some(Reuse::Copy),
    }
}

/// The images of a volume from earlier memberships, the latest first.
fn images(paths: &Paths, volume: &VolumeName) -> io::Result<Vec<(Former, FormerImage)>> {
    let mut found = Vec::new();
    for former in Former::all(paths)? {
        let image = FormerImage::find(former.volumes_dir().join(volume.as_str()))?;
        found.extend(image.map(|image| (former, image)));
    }
    Ok(found)
}

/// Disk space that a new replica of each volume has already, bytes.
pub fn reusable_bytes(paths: &Paths, state: &State) -> io::Result<BTreeMap<VolumeName, u64>> {
    let mut bytes = BTreeMap::new();
    for volume in state.former_replicas.keys() {
        let latest = images(paths, volume)?.into_iter().next();
        if let Some((_, image)) = latest.filter(|(_, image)| state.is_expendable(volume, image.id)) {
            bytes.insert(volume.clone(), image.used_bytes);
        }
    }
    Ok(bytes)
}

/// The folders of this home's former images that may have writes which their volumes lack.
pub fn with_own_writes<'a>(paths: &Paths, state: &'a State) -> io::Result<Vec<(&'a VolumeName, PathBuf)>> {
    let mut found = Vec::new();
    for former in Former::all(paths)? {
        for volume in state.volumes.keys() {
            let folder = former.volumes_dir().join(volume.as_str());
            let is_kept =
                FormerImage::find(folder.clone())?.is_some_and(|it| !state.is_expendable(volume, it.id));
            if is_kept && former.is_of(&state.authority_pem)? {
                found.push((volume, folder));
            }
        }
    }
    Ok(found)
}

/// Gives a new replica its image from a former one, if there is one. Otherwise its process creates an empty one.
pub async fn reuse(paths: &Paths, node: NodeId, volume: &VolumeName, mut state: StateWatch) {
    loop {
        let (paths, name, now) = (paths.clone(), volume.clone(), state.borrow_and_update());
        let (answer, answered) = oneshot::channel();
        // Not one of the runtime's threads: the daemon must be able to end during a copy.
        let thread = std::thread::Builder::new().name("former-image".into()).spawn(move || {
            let done = reuse_now(&paths, node, &name, &now, || !answer.is_closed());
            let _no_longer_awaited = answer.send(done);
        });
        let done = async { thread.map(|_detached| answered)?.await? };
        match done.await {
            Ok(Some(Reuse::TakeLater)) if state.changed().await.is_ok() => {}
            Ok(_) => return,
            Err(e) => {
                return warn!(%volume, "can't use the image from before this machine joined again: {e:#}");
            }
        }
    }
}

fn reuse_now(
    paths: &Paths,
    node: NodeId,
    volume: &VolumeName,
    state: &State,
    is_wanted: impl Fn() -> bool,
) -> anyhow::Result<Option<Reuse>> {
    let to = VolumePaths { dir: paths.volume(volume.as_str()) };
    if to.image().try_exists()? {
        return Ok(None);
    }
    for (former, image) in images(paths, volume)? {
        let is_own = former.is_of(&state.authority_pem)?;
        let Some(reuse) = reuse_of(state, node, volume, image.id, is_own) else { continue };
        let id =
            *state.volumes.get(volume).and_then(|v| v.replicas.get(&node)).context("there is no replica")?;
        let from = former.volumes_dir();
        match reuse {
            Reuse::Take => {
                info!(%volume, from = %from.display(), "its new replica begins with the earlier image");
                image.take(&to, volume, id)?;
            }
            Reuse::Copy => {
                info!(%volume, from = %from.display(), "its new replica begins with a copy of the earlier image");
                image.copy(&to, volume, id, is_wanted)?;
            }
            Reuse::TakeLater => {}
        }
        return Ok(Some(reuse));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Command;
    use thermidor_model::state::Role;
    use thermidor_model::testing::{box_volume, done, join, serving_home};

    #[test]
    fn only_an_image_that_the_home_has_given_up_is_overwritten() {
        let mut state = serving_home(3, 1);
        done(&mut state, Command::Leave { node: 3 });
        let (node, volume) = (join(&mut state, "cave", Role::Radiator), box_volume());
        let reuse = |state: &State, image, is_own| reuse_of(state, node, &volume, ReplicaId(image), is_own);
        assert_eq!(reuse(&state, 3, true), None, "it has no replica");
        let set_was = state.volumes[&volume].set_version;
        done(&mut state, Command::AddReplica { volume: volume.clone(), set_was, node, id: ReplicaId(4) });
        assert_eq!(reuse(&state, 3, true), Some(Reuse::Take));
        assert_eq!(reuse(&state, 4, true), Some(Reuse::Take), "it has its new identity already");
        assert_eq!(reuse(&state, 77, true), Some(Reuse::Copy), "it may have later writes");
        assert_eq!(reuse(&state, 77, false), None, "it is of another home");
        state.volumes.get_mut(&volume).unwrap().active = None;
        assert_eq!(reuse(&state, 3, true), Some(Reuse::TakeLater));
        state.volumes.get_mut(&volume).unwrap().in_sync.insert(node);
        assert_eq!(reuse(&state, 3, true), None, "a replica that counts never begins with old data");
    }
}

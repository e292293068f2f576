//! A machine that has joined again begins a new replica with the image that it still has, so that only differences are
//! sent. The image itself is used if the home knows that it has nothing else; otherwise a copy of it.

use anyhow::Context as _;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use thermidor_host::paths::Paths;
use thermidor_machine::membership::former::Former;
use thermidor_model::left_out::ReturnedImage;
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
    /// The image may be taken, but until the volume is served again it may also be the best copy that is left.
    TakeLater,
    Copy,
}

/// What a former image is to the home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Worth {
    /// The volume has all of its writes.
    Expendable,
    /// The volume has all of its writes, but the snapshot from before a repair depends on the image.
    BacksSnapshot,
    MayBeNewer,
    OfAnotherHome,
}

fn worth_of(state: &State, name: &VolumeName, former: &Former, image: &FormerImage) -> io::Result<Worth> {
    let without_own_writes = if image.backs_snapshot { Worth::BacksSnapshot } else { Worth::Expendable };
    if state.is_expendable(name, image.id) {
        return Ok(without_own_writes);
    }
    if !former.belongs_to(&state.authority_pem)? {
        return Ok(Worth::OfAnotherHome);
    }

    let sets = former.in_sync_sets().unwrap_or_else(|e| {
        warn!(volume = %name, "can't compare the earlier image with the home: {e}");
        BTreeMap::new()
    });
    let returned = image.position.zip(sets.get(name)).map(|(position, set)| ReturnedImage {
        id: image.id,
        position,
        set,
    });
    if returned.is_some_and(|it| state.has_all_writes_of(name, it)) {
        return Ok(without_own_writes);
    }
    Ok(Worth::MayBeNewer)
}

fn reuse_of(state: &State, node: NodeId, name: &VolumeName, image: ReplicaId, worth: Worth) -> Option<Reuse> {
    let volume = state.volumes.get(name)?;
    let id = volume.replicas.get(&node)?;
    if volume.in_sync.contains(&node) {
        return None;
    }

    match worth {
        // Taking it was interrupted.
        _ if image == *id => Some(Reuse::Take),
        Worth::Expendable if volume.active.is_some() => Some(Reuse::Take),
        Worth::Expendable => Some(Reuse::TakeLater),
        Worth::BacksSnapshot | Worth::MayBeNewer => Some(Reuse::Copy),
        Worth::OfAnotherHome => None,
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

/// Returns the disk space that a new replica of each volume already has.
pub fn reusable_bytes(paths: &Paths, state: &State) -> io::Result<BTreeMap<VolumeName, u64>> {
    let mut bytes = BTreeMap::new();
    for volume in BTreeSet::from_iter(state.former_replicas.keys().chain(state.rescued_replicas.keys())) {
        if let Some((former, image)) = images(paths, volume)?.first()
            && worth_of(state, volume, former, image)? == Worth::Expendable
        {
            bytes.insert(volume.clone(), image.used_bytes);
        }
    }
    Ok(bytes)
}

/// The folders of this home's former images that may have writes which their volumes lack.
pub fn with_own_writes(paths: &Paths, state: &State) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for former in Former::all(paths)? {
        for volume in state.volumes.keys() {
            let folder = former.volumes_dir().join(volume.as_str());
            if let Some(image) = FormerImage::find(folder.clone())?
                && worth_of(state, volume, &former, &image)? == Worth::MayBeNewer
            {
                found.push(folder);
            }
        }
    }
    Ok(found)
}

/// Gives a new replica its image from a former one, if there is one. Otherwise its process creates an empty one.
pub async fn reuse(paths: &Paths, node: NodeId, volume: &VolumeName, mut state: StateWatch) {
    loop {
        let paths = paths.clone();
        let name = volume.clone();
        let now = state.borrow_and_update();
        let (sender, receiver) = oneshot::channel();

        // Not one of the runtime's threads: the daemon must be able to end during a copy.
        let thread = std::thread::Builder::new().name("former-image".into()).spawn(move || {
            let result = reuse_now(&paths, node, &name, &now, || !sender.is_closed());
            let _no_longer_awaited = sender.send(result);
        });

        let result = async { thread.map(|_detached| receiver)?.await? };
        match result.await {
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
        let worth = worth_of(state, volume, &former, &image)?;
        let Some(reuse) = reuse_of(state, node, volume, image.id, worth) else { continue };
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
    use thermidor_model::apply::Survivor;
    use thermidor_model::replica::{EXTENT_BYTES, Position};
    use thermidor_model::state::Role;
    use thermidor_model::testing::{box_volume, done, join, serving_home};
    use thermidor_volume::image::Image;

    #[test]
    fn after_a_rescue_an_image_is_kept_until_it_is_proved_to_have_nothing_newer() {
        let before = serving_home(2, 1);
        let volume = box_volume();
        let mut state = before.clone();
        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![2] });
        let positions = [(volume.clone(), Position { epoch: 1, seq: 40 })].into();
        state.record_rescued_replicas(&before, &Survivor { node: 2, positions, ..Survivor::default() });

        let root = tempfile::tempdir().unwrap();
        let paths = Paths { data: root.path().join("data"), run: root.path().join("run") };
        let former = paths.volume("former.1");
        let folder = former.join(volume.as_str());
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(former.join("authority.pem"), &state.authority_pem).unwrap();
        let image = Image::create(&folder.join("image"), &volume, ReplicaId(1), EXTENT_BYTES).unwrap();
        let flushed = |seq| image.update(|it| (it.image.epoch, it.image.past.asked_seq) = (1, seq)).unwrap();
        let is_kept = || {
            let is_reported = with_own_writes(&paths, &state).unwrap().contains(&folder);
            assert_ne!(reusable_bytes(&paths, &state).unwrap().contains_key(&volume), is_reported);
            is_reported
        };

        flushed(40);
        assert!(is_kept(), "its log is unknown");
        std::fs::write(former.join("in-sync.json"), "{").unwrap();
        assert!(is_kept(), "what it had of its log is damaged");
        std::fs::write(former.join("in-sync.json"), serde_json::to_vec(&before.in_sync_sets()).unwrap())
            .unwrap();
        assert!(!is_kept());
        flushed(41);
        assert!(is_kept(), "it has a later flush");
    }

    #[test]
    fn only_an_image_that_the_home_has_given_up_is_overwritten() {
        let mut state = serving_home(3, 1);
        done(&mut state, Command::Leave { node: 3 });
        let node = join(&mut state, "cave", Role::Radiator);
        let volume = box_volume();
        let reuse = |state: &State, image, worth| reuse_of(state, node, &volume, ReplicaId(image), worth);

        assert_eq!(reuse(&state, 3, Worth::Expendable), None, "it has no replica");
        let set_was = state.volumes[&volume].set_version;
        done(&mut state, Command::AddReplica { volume: volume.clone(), set_was, node, id: ReplicaId(4) });
        assert_eq!(reuse(&state, 3, Worth::Expendable), Some(Reuse::Take));
        assert_eq!(reuse(&state, 4, Worth::MayBeNewer), Some(Reuse::Take), "it has its new identity already");
        assert_eq!(reuse(&state, 77, Worth::MayBeNewer), Some(Reuse::Copy), "it may have later writes");
        assert_eq!(reuse(&state, 3, Worth::BacksSnapshot), Some(Reuse::Copy));
        assert_eq!(reuse(&state, 77, Worth::OfAnotherHome), None, "it is of another home");

        state.volumes.get_mut(&volume).unwrap().active = None;
        assert_eq!(reuse(&state, 3, Worth::Expendable), Some(Reuse::TakeLater));
        state.volumes.get_mut(&volume).unwrap().in_sync.insert(node);
        assert_eq!(
            reuse(&state, 3, Worth::Expendable),
            None,
            "a replica that counts never begins with old data"
        );
    }
}

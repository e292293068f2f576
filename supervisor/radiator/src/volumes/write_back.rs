//! Writes back what programs did not fsync: before each snapshot, wherever that is taken, and twice a second. The
//! kernel alone would keep it in the active radiator's memory for half a minute.

use crate::member_call::{Acknowledged, MemberCall, call};
use anyhow::anyhow;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::next_tick;
use thermidor_model::state::{Phase, Volume};
use thermidor_model::{NodeId, ServiceName, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::file_system::FileSystem;
use thermidor_volume::loop_device::VolumePaths;
use tokio::time::{MissedTickBehavior, interval_at};
use tracing::warn;

/// How long a snapshot waits for the active radiator.
const WRITE_BACK_MAX: Duration = Duration::from_secs(20);

/// How often each volume is written back. Whatever is a second old is then safe, as long as a write-back takes no longer
/// than this. Nothing is asked first: ext4 has no counter of overwritten data or of renames, and an idle volume's
/// write-back writes nothing.
const EVERY: Duration = Duration::from_millis(500);

/// Has the active radiator write a service's volumes back, so that snapshots taken afterwards on any in-sync replica
/// contain all that it has written. Returns a warning if that failed, for example because that radiator is away:
/// snapshots then still have everything that was fsynced.
pub async fn before_snapshot(node: &Node, state: &State, service: &ServiceName) -> Option<String> {
    let asked = attached(state).filter(|(_, volume, _)| volume.service == *service);
    let asked = asked.map(|(name, _, active)| async move {
        let error = call(node, active, &WriteBack(name.clone()), WRITE_BACK_MAX).await.err()?;
        let active = state.name_of(active);
        Some(format!("the latest files of {name} may be missing unless they were fsynced: {active}: {error}"))
    });
    let warning = join_all(asked).await.into_iter().flatten().next()?;
    warn!("{warning}");
    Some(warning)
}

/// Writes back a volume that is attached on this radiator. If it is not mounted, nothing of it is in memory.
pub async fn here(paths: &Paths, volume: &VolumeName) -> io::Result<()> {
    let places = VolumePaths { dir: paths.volume(volume.as_str()) };
    let write_back = move || FileSystem::open(&places)?.as_ref().map_or(Ok(()), FileSystem::write_back);
    tokio::task::spawn_blocking(write_back).await?
}

#[derive(Debug, Serialize, Deserialize)]
pub struct WriteBack(VolumeName);

impl MemberCall for WriteBack {
    const NAME: &'static str = "write-back";
    type Answer = Acknowledged;
}

/// Answers a request of a member.
pub async fn answer(paths: &Paths, WriteBack(volume): WriteBack) -> anyhow::Result<Acknowledged> {
    here(paths, &volume).await.map(|()| Acknowledged).map_err(|e| anyhow!("can't write the volume back: {e}"))
}

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, paths: Paths) {
    let volumes = || served_by(&node.state().borrow(), node.id()).cloned().collect();
    let paths = &paths;
    repeat(EVERY, volumes, |volume| async move { here(paths, &volume).await }).await;
}

/// Writes each volume back again and again. One that takes long, as behind a slow replica, does not delay the others.
async fn repeat<F: Future<Output = io::Result<()>>>(
    every: Duration,
    volumes: impl Fn() -> Vec<VolumeName>,
    write_back: impl Fn(VolumeName) -> F,
) {
    let (mut busy, mut failing, mut running) = (BTreeSet::new(), BTreeSet::new(), FuturesUnordered::new());
    let mut due = interval_at(next_tick(every), every);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = due.tick() => {
                for volume in volumes().into_iter().filter(|volume| busy.insert(volume.clone())) {
                    running.push(write_back(volume.clone()).map(|done| (volume, done)));
                }
            }
            Some((volume, done)) = running.next() => {
                busy.remove(&volume);
                match done {
                    Ok(()) => drop(failing.remove(&volume)),
                    Err(e) if failing.insert(volume.clone()) => warn!(%volume, "can't write the volume back: {e}"),
                    Err(_) => {}
                }
            }
        }
    }
}

/// The replicated volumes that are attached, and where. A folder has no snapshots, and no file system of its own.
fn attached(state: &State) -> impl Iterator<Item = (&VolumeName, &Volume, NodeId)> {
    let replicated = state.volumes.iter().filter(|(_, volume)| !volume.driver.is_folder());
    replicated.filter_map(|(name, volume)| Some((name, volume, volume.active?)))
}

/// The replicated volumes that a radiator serves. Those of a service that stops are left out, so that nothing delays
/// their unmounting.
pub(crate) fn served_by(state: &State, node: NodeId) -> impl Iterator<Item = &VolumeName> {
    let runs = |volume: &Volume| state.services.get(&volume.service).is_some_and(|s| s.phase == Phase::Run);
    attached(state).filter(move |(_, volume, active)| *active == node && runs(volume)).map(|(name, ..)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::VolumeDriver;
    use thermidor_model::testing::{box_volume, mail, serving_home};
    use thermidor_testing::small_home::SmallHome;

    #[test]
    fn only_replicated_volumes_of_services_that_run_here_are_written_back() {
        let mut state = serving_home(3, 1);
        assert_eq!(served_by(&state, 1).collect::<Vec<_>>(), [&box_volume()]);
        assert_eq!(served_by(&state, 2).count(), 0);
        state.services.get_mut(&mail()).unwrap().phase = Phase::Stop { next: Some(2) };
        assert_eq!((served_by(&state, 1).count(), attached(&state).count()), (0, 1));
        state.volumes.get_mut(&box_volume()).unwrap().driver = VolumeDriver::Local;
        assert_eq!(attached(&state).count(), 0);
    }

    #[tokio::test]
    async fn a_volume_that_hangs_does_not_delay_the_others() {
        let [hanging, other] = ["hanging", "other"].map(|name| VolumeName::new(name).unwrap());
        let begun = std::cell::RefCell::new(Vec::new());
        let write_back = |volume: VolumeName| {
            let hangs = volume == hanging;
            begun.borrow_mut().push(volume);
            async move { if hangs { std::future::pending().await } else { Ok(()) } }
        };
        let both = || vec![hanging.clone(), other.clone()];
        let three_rounds = async {
            while begun.borrow().len() < 4 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = repeat(Duration::from_millis(5), both, write_back) => {}
            () = three_rounds => {}
            () = tokio::time::sleep(Duration::from_secs(30)) => {}
        }
        assert_eq!(*begun.borrow(), [hanging, other.clone(), other.clone(), other]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_active_radiator_that_refuses_or_is_unreachable_causes_only_a_warning() {
        // Its only member does not know the request, and has no address of any other.
        let home = SmallHome::new().await;
        for (active, name) in [(1, "salon"), (2, "bureau")] {
            let warning = before_snapshot(&home.node, &serving_home(3, active), &mail()).await.unwrap();
            assert!(warning.contains("files of box may be missing") && warning.contains(name), "{warning}");
        }
        assert_eq!(before_snapshot(&home.node, &home.state(), &mail()).await, None, "nothing is attached");
    }
}

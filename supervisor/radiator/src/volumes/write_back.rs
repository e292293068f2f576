//! Writes back what programs did not fsync: before each snapshot, wherever that is taken, and on a timer. The
//! kernel alone would keep it in the active radiator's memory for half a minute.

use super::write_back_process::{self, Task};
use crate::ingress::held_replies::covers_all_clients;
use crate::member_call::{Acknowledged, MemberCall, call};
use anyhow::{anyhow, ensure};
use futures::future::{BoxFuture, Join, Ready, join, join_all, ready};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use thermidor_fence::lease_page::LeasePage;
use thermidor_host::clock::boottime_ns;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::next_tick;
use thermidor_model::state::{Phase, Volume};
use thermidor_model::{NodeId, ServiceName, State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::loop_device::VolumePaths;
use thermidor_worker::{Stopped, Worker};
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tracing::warn;

/// How long a snapshot waits for the active radiator.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a volume is written back. Whatever is a second old is then safe, as long as a write-back takes no longer
/// than this. Nothing is asked first: ext4 has no counter of overwritten data or of renames, and an idle volume's
/// write-back writes nothing.
const WRITE_BACK_INTERVAL: Duration = Duration::from_millis(500);

/// If the ingress holds all replies of its service, a quiet volume skips so many turns, and so is written back every 4.5 s.
/// Each line of a log would otherwise cost the disks two flushes.
const QUIET_SKIPS: u32 = 8;
// The manual promises five seconds, of which the write-back itself may take one turn.
const _: () = assert!(WRITE_BACK_INTERVAL.as_millis() * (QUIET_SKIPS as u128 + 2) <= 5000);

/// A volume is quiet if its last write-back wrote less than this.
const QUIET_MAX_BYTES: u64 = 64 << 10;

/// Has the active radiator write a service's volumes back, so that snapshots taken afterwards on any in-sync replica
/// contain all that it has written. Returns a warning if that failed, for example because that radiator is away:
/// snapshots then still have everything that was fsynced.
pub async fn before_snapshot(node: &Node, state: &State, service: &ServiceName) -> Option<String> {
    let of_service = attached(state).filter(|(_, volume, _)| volume.service == *service);
    let requests = of_service.map(|(name, _, active)| async move {
        let request = WriteBack { service: service.clone(), volume: name.clone() };
        let error = call(node, active, &request, WRITE_BACK_TIMEOUT).await.err()?;
        let active = state.name_of(active);
        Some(format!("the latest files of {name} may be missing unless they were fsynced: {active}: {error}"))
    });

    let warning = join_all(requests).await.into_iter().flatten().next()?;
    warn!("{warning}");
    Some(warning)
}

/// Writes back a volume that is attached on this radiator. If it is not mounted, nothing of it is in memory.
pub async fn here(paths: &Paths, volume: &VolumeName) -> io::Result<()> {
    write_back_process::request(VolumePaths { dir: paths.volume(volume.as_str()) }, Task::WriteBack).await
}

#[derive(Debug, Serialize, Deserialize)]
pub struct WriteBack {
    service: ServiceName,
    volume: VolumeName,
}

impl MemberCall for WriteBack {
    const NAME: &'static str = "write-back";
    type Response = Acknowledged;
}

/// Handles the request of a member.
pub async fn handle(paths: &Paths, WriteBack { service, volume }: WriteBack) -> anyhow::Result<Acknowledged> {
    let page = LeasePage::open(&paths.lease_page()).ok();
    ensure!(!is_paused(page.as_ref(), &service), "{service} is paused");
    here(paths, &volume).await.map_err(|e| anyhow!("can't write the volume back: {e}"))?;
    Ok(Acknowledged)
}

/// A write-back of a paused volume would wait until the pause ends.
fn is_paused(page: Option<&LeasePage>, service: &ServiceName) -> bool {
    page.and_then(|page| page.held(service.as_str(), 0)).is_some_and(|lease| lease.until_ns <= boottime_ns())
}

/// Writes back the volumes that are served here, twice a second.
pub struct PeriodicWriteBack {
    node: Node,
    paths: Paths,
    page: Option<LeasePage>,
    schedule: WriteBackSchedule<BoxFuture<'static, io::Result<u32>>>,
}

impl PeriodicWriteBack {
    pub fn new(node: Node, paths: Paths) -> Self {
        Self { page: None, schedule: WriteBackSchedule::new(WRITE_BACK_INTERVAL), node, paths }
    }
}

impl Worker for PeriodicWriteBack {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "volume-write-back"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        if self.page.is_none() {
            self.page = LeasePage::open(&self.paths.lease_page()).ok();
        }
        let state = self.node.state().borrow();
        let runs = |volume: &&VolumeName| !is_paused(self.page.as_ref(), &state.volumes[*volume].service);
        let volumes = served_by(&state, self.node.id()).filter(runs).cloned().collect();

        let begin = |volume| write_back_once(self.node.clone(), self.paths.clone(), volume).boxed();
        self.schedule.begin_turn(volumes, begin);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.schedule.wait_for_turn().await;
        Ok(())
    }
}

/// Returns how many turns the volume skips afterwards.
async fn write_back_once(node: Node, paths: Paths, volume: VolumeName) -> io::Result<u32> {
    let mountpoint = VolumePaths { dir: paths.volume(volume.as_str()) }.mount();
    let is_covered = is_covered(&node.state().borrow(), &volume);
    let before = if is_covered { written_bytes(&mountpoint) } else { None };
    here(&paths, &volume).await?;
    let written = before.and_then(|before| written_bytes(&mountpoint)?.checked_sub(before));
    Ok(turns_to_skip(written))
}

fn is_covered(state: &State, volume: &VolumeName) -> bool {
    let service = state.volumes.get(volume).and_then(|volume| state.declared_service(&volume.service));
    service.is_some_and(covers_all_clients)
}

/// Returns how many turns a volume skips after a write-back. `written_bytes` is `None` if the amount is unknown, or if
/// not all replies of the volume's service are held.
fn turns_to_skip(written_bytes: Option<u64>) -> u32 {
    if written_bytes.is_some_and(|bytes| bytes < QUIET_MAX_BYTES) { QUIET_SKIPS } else { 0 }
}

/// How much has been written to the device that is mounted here, as the kernel counts it. It asks no disk.
fn written_bytes(mountpoint: &Path) -> Option<u64> {
    const SECTORS_WRITTEN_FIELD: usize = 6;
    const SECTOR_BYTES: u64 = 512;
    let device = mountpoint.metadata().ok()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    let counters = std::fs::read_to_string(path).ok()?;
    Some(counters.split_whitespace().nth(SECTORS_WRITTEN_FIELD)?.parse::<u64>().ok()? * SECTOR_BYTES)
}

/// Gives each volume its turns. A write-back that takes long, as behind a slow replica, does not delay the others.
/// `F` is a write-back, which returns how many turns its volume skips.
struct WriteBackSchedule<F: Future> {
    turns: Interval,
    running: FuturesUnordered<Join<Ready<VolumeName>, F>>,
    busy: BTreeSet<VolumeName>,
    failing: BTreeSet<VolumeName>,
    /// How many more turns each quiet volume skips.
    skipping: BTreeMap<VolumeName, u32>,
}

impl<F: Future<Output = io::Result<u32>>> WriteBackSchedule<F> {
    fn new(interval: Duration) -> Self {
        let mut turns = interval_at(next_tick(interval), interval);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            turns,
            running: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            failing: BTreeSet::new(),
            skipping: BTreeMap::new(),
        }
    }

    fn begin_turn(&mut self, volumes: Vec<VolumeName>, write_back: impl Fn(VolumeName) -> F) {
        for volume in volumes {
            if !self.skipping.contains_key(&volume) && self.busy.insert(volume.clone()) {
                self.running.push(join(ready(volume.clone()), write_back(volume)));
            }
        }

        self.skipping.values_mut().for_each(|skips| *skips -= 1);
        self.skipping.retain(|_, skips| *skips > 0);
    }

    /// The write-backs only make progress during this wait.
    async fn wait_for_turn(&mut self) {
        loop {
            tokio::select! {
                _ = self.turns.tick() => return,
                Some((volume, result)) = self.running.next() => self.record_end(volume, result),
            }
        }
    }

    fn record_end(&mut self, volume: VolumeName, result: io::Result<u32>) {
        self.busy.remove(&volume);
        match result {
            Ok(skips) => {
                self.failing.remove(&volume);
                if skips > 0 {
                    self.skipping.insert(volume, skips);
                }
            }
            Err(e) if self.failing.insert(volume.clone()) => {
                warn!(%volume, "can't write the volume back: {e}")
            }
            Err(_) => {}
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

    async fn repeat<F: Future<Output = io::Result<u32>>>(
        interval: Duration,
        volumes: impl Fn() -> Vec<VolumeName>,
        write_back: impl Fn(VolumeName) -> F,
    ) {
        let mut schedule = WriteBackSchedule::new(interval);
        loop {
            schedule.wait_for_turn().await;
            schedule.begin_turn(volumes(), &write_back);
        }
    }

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
        let hanging = VolumeName::new("hanging").unwrap();
        let other = VolumeName::new("other").unwrap();
        let begun = std::cell::RefCell::new(Vec::new());
        let write_back = |volume: VolumeName| {
            let hangs = volume == hanging;
            begun.borrow_mut().push(volume);
            async move { if hangs { std::future::pending().await } else { Ok(0) } }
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

    #[tokio::test]
    async fn a_quiet_volume_is_written_back_a_ninth_as_often_as_a_busy_one() {
        let busy = VolumeName::new("busy").unwrap();
        let quiet = VolumeName::new("quiet").unwrap();
        let begun = std::cell::RefCell::new(Vec::new());
        let write_back = |volume: VolumeName| {
            let written = if volume == busy { QUIET_MAX_BYTES } else { QUIET_MAX_BYTES - 1 };
            begun.borrow_mut().push(volume);
            async move { Ok(turns_to_skip(Some(written))) }
        };
        let turns = std::cell::Cell::new(0);
        let both = || {
            turns.set(turns.get() + 1);
            vec![busy.clone(), quiet.clone()]
        };
        let count = |volume: &VolumeName| begun.borrow().iter().filter(|it| *it == volume).count();

        let twice = async {
            while count(&quiet) < 2 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = repeat(Duration::from_millis(5), both, write_back) => {}
            () = twice => {}
        }
        assert!(turns.get() >= 10 && count(&busy) > 2, "{:?}", begun.borrow());
        assert_eq!(turns_to_skip(None), 0);
    }

    #[tokio::test]
    async fn no_write_back_begins_while_the_lease_is_paused() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let page = LeasePage::create(&paths.lease_page()).unwrap();
        for (until_ns, is_written) in [(u64::MAX, true), (boottime_ns(), false)] {
            page.set("mail", thermidor_fence::lease_page::PageLease { epoch: 1, until_ns }).unwrap();
            let response = handle(&paths, WriteBack { service: mail(), volume: box_volume() }).await;
            assert_eq!(response.is_ok(), is_written);
        }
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

//! Ends the epoch of a service whose volume makes no progress, whatever the cause. The home then starts the service
//! again, here or on another radiator. A lease does not show such a stall, because the guard goes on renewing it.

use super::write_back_process::{self, Task};
use crate::command_support::record_event;
use crate::containers::Containers;
use crate::volumes::Volumes;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_api::events::Wording;
use thermidor_host::slowness;
use thermidor_host::ticks::tick;
use thermidor_model::event::{Fact, RadiatorEvent, Stall};
use thermidor_model::state::Phase;
use thermidor_model::{ServiceName, VolumeName};
use thermidor_volume::activity::Activity;
use thermidor_volume::control::ControlError;
use thermidor_volume::loop_device::VolumePaths;
use thermidor_worker::Worker;
use tokio::task::JoinHandle;
use tracing::{debug, warn};

/// How long a volume may make no progress. It is longer than any wait of the replication protocol, and than the 30 s
/// that the kernel gives a disk.
const STALL_TIMEOUT: Duration = Duration::from_secs(45);

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// A file system is tested only if its device has answered no write for so long. A test writes it back, so more of them
/// would undo the slow timer of a quiet volume.
const WRITE_TEST_DELAY: Duration = Duration::from_secs(8);

/// When a volume last showed each kind of progress.
#[derive(Debug)]
struct Progress {
    process_answered: Instant,
    /// When the file system last accepted writes, or the device answered one.
    wrote: Instant,
    device_wrote: Instant,
    writes_answered: u64,
}

impl Progress {
    fn new(now: Instant) -> Self {
        Self { process_answered: now, wrote: now, device_wrote: now, writes_answered: 0 }
    }

    fn needs_test(&self, now: Instant) -> bool {
        now - self.device_wrote >= WRITE_TEST_DELAY
    }

    /// `activity` is the answer of the volume's process. `is_writable` is false while the last test of the file system
    /// has not returned.
    fn check(
        &mut self,
        activity: Option<Activity>,
        is_writable: bool,
        now: Instant,
        timeout: Duration,
    ) -> Option<Stall> {
        let Some(activity) = activity else {
            return (now - self.process_answered >= timeout).then_some(Stall::Process);
        };
        self.process_answered = now;

        // Writing much data back takes long, but the device answers all the while.
        let has_written = activity.writes_answered != self.writes_answered;
        if has_written {
            self.device_wrote = now;
        }
        if is_writable || has_written {
            self.wrote = now;
        }
        self.writes_answered = activity.writes_answered;

        if activity.longest_wait >= timeout {
            Some(Stall::Request)
        } else if now - self.wrote >= timeout {
            Some(Stall::FileSystem)
        } else {
            None
        }
    }
}

/// A replicated volume, and the epoch in which its service holds a lease on this radiator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ServedVolume {
    volume: VolumeName,
    service: ServiceName,
    epoch: u64,
}

/// Keeps one task for each volume that is served here, which watches it for stalls.
pub struct StallMonitor {
    containers: Containers,
    volumes: Volumes,
    watches: BTreeMap<ServedVolume, JoinHandle<()>>,
}

impl StallMonitor {
    pub fn new(containers: Containers, volumes: Volumes) -> Self {
        Self { watches: BTreeMap::new(), containers, volumes }
    }
}

impl Worker for StallMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "volume-stalls"
    }

    fn interval(&self) -> Option<Duration> {
        Some(slowness::stretched_less(CHECK_INTERVAL))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let served = served_volumes(&self.containers);

        for (_, watch) in self.watches.extract_if(.., |volume, _| !served.contains(volume)) {
            watch.abort();
        }
        for volume in served {
            let start = || {
                thermidor_worker::spawn(watch(self.containers.clone(), self.volumes.clone(), volume.clone()))
            };
            self.watches.entry(volume.clone()).or_insert_with(start);
        }
        Ok(())
    }
}

fn served_volumes(containers: &Containers) -> Vec<ServedVolume> {
    let state = containers.node.state().borrow();
    let mut served = Vec::new();
    for (name, volume) in &state.volumes {
        let Some(service) = state.services.get(&volume.service) else { continue };
        let is_here = volume.active == Some(containers.node.id()) && !volume.driver.is_folder();
        if is_here && containers.has_lease(&volume.service, service.epoch) {
            let epoch = service.epoch;
            served.push(ServedVolume { volume: name.clone(), service: volume.service.clone(), epoch });
        }
    }
    served
}

/// Watches a volume while its lease is held, so not during a pause, and ends the epoch if it stalls.
async fn watch(containers: Containers, volumes: Volumes, served: ServedVolume) {
    let stall = wait_for_stall(&containers, &volumes, &served).await;
    let ServedVolume { volume, service, epoch } = served;

    // Recording and detaching may both hang on the disk, and must outlive this task, which ends with the lease.
    let node = containers.node.clone();
    let radiator = node.state().borrow().name_of(node.id());
    let fact = Fact::from(RadiatorEvent::VolumeStalled {
        volume: volume.clone(),
        service: service.clone(),
        radiator,
        stall,
    });
    warn!("{}", Wording::of(&fact));
    thermidor_worker::spawn(async move { record_event(&node, fact).await });
    thermidor_worker::spawn(async move {
        if let Err(e) = volumes.detach(&volume, true).await {
            warn!(%volume, "can't cut its device off: {e}");
        }
    });

    // The reconciler kills the service, but returns the lease only once the device is gone.
    loop {
        tick(slowness::stretched_less(CHECK_INTERVAL)).await;
        match containers.guard.release(&service, epoch).await {
            Ok(()) => return,
            Err(e) => warn!(%service, "can't give up its lease yet: {e:#}"),
        }
    }
}

async fn wait_for_stall(containers: &Containers, volumes: &Volumes, served: &ServedVolume) -> Stall {
    let paths = VolumePaths { dir: containers.paths.volume(served.volume.as_str()) };
    let mut progress = Progress::new(Instant::now());
    let mut write_test: Option<JoinHandle<()>> = None;
    loop {
        // A test keeps the file system open, which would delay the unmounting after a stop.
        let is_writable = write_test.as_ref().is_none_or(JoinHandle::is_finished);
        if is_writable && progress.needs_test(Instant::now()) && is_running(containers, &served.service) {
            let paths = paths.clone();
            write_test = Some(thermidor_worker::spawn(async move {
                // An error is an answer too, and the volume's process deals with its cause.
                if let Err(e) = write_back_process::request(paths.clone(), Task::TestWriting).await {
                    debug!(dir = %paths.dir.display(), "can't write to the volume: {e}");
                }
            }));
        }

        let (activity, is_writable) = match volumes.control(&served.volume).activity().await {
            Ok(activity) => (Some(activity), is_writable),
            // Without a count of its writes, a long write-back would pass for a stall.
            Err(ControlError::Refused { .. }) => (Some(Activity::default()), true),
            Err(_) => (None, is_writable),
        };
        let timeout = slowness::stretched_less(STALL_TIMEOUT);
        if let Some(stall) = progress.check(activity, is_writable, Instant::now(), timeout) {
            return stall;
        }
        tick(slowness::stretched_less(CHECK_INTERVAL)).await;
    }
}

fn is_running(containers: &Containers, service: &ServiceName) -> bool {
    containers.node.state().borrow().services.get(service).is_some_and(|service| service.phase == Phase::Run)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a volume once a second for three minutes, and returns when and how it has stalled.
    fn first_stall(at_second: impl Fn(u64) -> (Option<Activity>, bool)) -> Option<(u64, Stall)> {
        let began = Instant::now();
        let mut progress = Progress::new(began);
        (1..180).find_map(|second| {
            let (activity, is_writable) = at_second(second);
            let now = began + Duration::from_secs(second);
            Some((second, progress.check(activity, is_writable, now, STALL_TIMEOUT)?))
        })
    }

    fn activity(longest_wait_s: u64, writes_answered: u64) -> Option<Activity> {
        Some(Activity { longest_wait: Duration::from_secs(longest_wait_s), writes_answered })
    }

    #[test]
    fn an_idle_or_busy_volume_has_not_stalled() {
        assert_eq!(first_stall(|_| (activity(0, 0), true)), None);
        assert_eq!(first_stall(|second| (activity(20, second / 20), false)), None, "a long write-back");

        let seldom = |second: u64| if second.is_multiple_of(30) { activity(0, 0) } else { None };
        assert_eq!(first_stall(|second| (seldom(second), true)), None, "a starved process");
    }

    #[test]
    fn a_volume_is_tested_only_once_its_write_backs_have_ceased() {
        let began = Instant::now();
        let mut progress = Progress::new(began);
        let first_test = (0..180).step_by(3).find(|second: &u64| {
            let now = began + Duration::from_secs(*second);
            let is_tested = progress.needs_test(now);
            let write_backs = (*second).min(60) / 5;
            progress.check(activity(0, write_backs), true, now, STALL_TIMEOUT);
            is_tested
        });
        assert_eq!(first_test, Some(69));
    }

    #[test]
    fn each_kind_of_stall_is_noticed_at_the_limit() {
        assert_eq!(first_stall(|_| (None, true)), Some((45, Stall::Process)));
        assert_eq!(first_stall(|second| (activity(second, second), true)), Some((45, Stall::Request)));
        assert_eq!(first_stall(|_| (activity(0, 0), false)), Some((45, Stall::FileSystem)));
    }
}

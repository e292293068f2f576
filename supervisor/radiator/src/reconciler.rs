//! This radiator's loop: compares the applied state with the containers and volumes that are here, and gives each
//! service its next step. The steps run beside the loop, so that a slow stop of one service delays no other.

use super::containers::Containers;
use super::executor;
use super::lease_page::GuardLeasePage;
use super::observed::SharedObserved;
use crate::apps::part_health::PartTests;
use crate::failures::failure_of;
use crate::placement_changes::placement_changed;
use crate::start_queue::StartQueue;
use crate::volumes::Volumes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::clock::boottime_ns;
use thermidor_host::slowness;
use thermidor_host::ticks::next_tick;
use thermidor_model::reconcile::{Step, WAITS_FOR_LEASE, reconcile};
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep_until;
use tracing::debug;

/// How often the lease page is read while this radiator has a service: nothing reports that it has changed.
const PAGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often everything is compared when nothing has happened.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the page is read while a service waits for its lease, which is about to come, and for how long.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(10);
const FAST_POLL_DURATION: Duration = Duration::from_secs(2);

/// How long a service waits after one of its steps has failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Size of the queue of finished steps: each service has at most one step in progress.
const END_QUEUE_CAPACITY: usize = 256;

/// The end of a step that ran beside the loop.
struct StepEnd {
    service: ServiceName,
    has_succeeded: bool,
}

/// Gives each service its next step.
pub struct Reconciler {
    containers: Containers,
    volumes: Volumes,
    states: StateWatch,
    /// The state of the last comparison.
    home: Arc<State>,
    last_comparison: LastComparison,
    end_sender: mpsc::Sender<StepEnd>,
    end_receiver: mpsc::Receiver<StepEnd>,
    /// The services that get no new step: one is in progress, or has failed and is followed by a delay until that time.
    busy: BTreeMap<ServiceName, Option<Instant>>,
    /// The last step of each service, and the signal that cancels it.
    begun: BTreeMap<ServiceName, (Step, Arc<Notify>)>,
    starts: StartQueue,
    /// Since when a service has been waiting for its lease.
    awaits_lease_since: Option<Instant>,
    part_tests: PartTests,
}

impl Reconciler {
    pub fn new(containers: Containers, volumes: Volumes) -> Self {
        let (end_sender, end_receiver) = mpsc::channel(END_QUEUE_CAPACITY);
        Self {
            states: containers.node.state(),
            containers,
            volumes,
            home: Arc::default(),
            last_comparison: LastComparison::default(),
            end_sender,
            end_receiver,
            busy: BTreeMap::new(),
            begun: BTreeMap::new(),
            starts: StartQueue::default(),
            awaits_lease_since: None,
            part_tests: PartTests::default(),
        }
    }

    /// Begins a step, unless its service is busy. A step in progress is given up if this one takes precedence.
    fn offer_step(&mut self, service: ServiceName, step: Step) {
        if self.busy.contains_key(&service) {
            if let Some((present, given_up)) = self.begun.get(&service)
                && present.gives_way_to(&step)
            {
                given_up.notify_one();
            }
            return;
        }
        if matches!(step, Step::Wait(_)) {
            return;
        }

        debug!(%service, ?step, "next");
        self.busy.insert(service.clone(), None);
        let given_up = Arc::new(Notify::new());
        self.begun.insert(service.clone(), (step.clone(), given_up.clone()));

        let containers = self.containers.clone();
        let volumes = self.volumes.clone();
        let end_sender = self.end_sender.clone();
        thermidor_worker::spawn(async move {
            let result = tokio::select! {
                result = executor::execute(&containers, &volumes, &service, &step) => result,
                () = given_up.notified() => Ok(()),
            };
            record_step_result(&containers.shared, &service, &step, result.as_ref().err());
            // The loop outlives every step; if it is gone, the daemon is ending.
            let _ended_daemon = end_sender.send(StepEnd { service, has_succeeded: result.is_ok() }).await;
        });
    }

    fn record_end(&mut self, StepEnd { service, has_succeeded }: StepEnd) {
        if let Some((Step::Start { .. }, _)) = self.begun.get(&service) {
            self.starts.record_end(&service, has_succeeded, Instant::now());
        }
        if has_succeeded {
            self.busy.remove(&service);
        } else {
            self.busy.insert(service, Some(Instant::now() + RETRY_DELAY));
        }
    }
}

impl Worker for Reconciler {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "reconciler"
    }

    /// Most readings of the lease page begin no round, so `wait_for_work` has the timer.
    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        // Until the engine was asked, what runs here would look stopped.
        self.containers.refresh().await;
        // Until a volume's process was asked it would look lost, and its service would be killed.
        self.volumes.wait_for_first_status().await;
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let containers = &self.containers;
        let shared = &containers.shared;
        let now = Instant::now();
        self.busy.retain(|_, retry_at| retry_at.is_none_or(|until| until > now));

        self.home = self.states.borrow_and_update();
        let leases = held_leases(&containers.page, &self.home);
        if self.last_comparison.record(&leases, now) {
            shared.wake_guard_client();
        }

        containers.record_pauses();
        containers.follow_apps();
        self.part_tests.begin_wanted(containers);

        let (mut steps, next_retry) = next_steps(containers.node.id(), shared, &self.home, leases, now);
        self.last_comparison.next_retry = next_retry;
        self.awaits_lease_since = if steps.values().any(|s| *s == Step::Wait(WAITS_FOR_LEASE)) {
            Some(self.awaits_lease_since.unwrap_or(now))
        } else {
            None
        };

        self.starts.admit(&mut steps, &self.home, |service| self.busy.contains_key(service), now);
        shared.lock().record_start_activity(self.starts.is_busy());
        for (service, step) in steps {
            self.offer_step(service, step);
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        loop {
            let is_lease_near =
                self.awaits_lease_since.is_some_and(|since| since.elapsed() < FAST_POLL_DURATION);
            let stands_by =
                self.busy.is_empty() && self.last_comparison.stands_by(&self.home, self.containers.node.id());
            let due = if is_lease_near {
                tokio::time::Instant::now() + slowness::stretched_less(FAST_POLL_INTERVAL)
            } else if stands_by {
                next_tick(RECONCILE_INTERVAL)
            } else {
                next_tick(slowness::stretched_less(PAGE_POLL_INTERVAL))
            };

            tokio::select! {
                () = sleep_until(due) => {
                    let leases = held_leases(&self.containers.page, &self.states.borrow());
                    let only_reads_page = !is_lease_near && !stands_by && self.busy.is_empty();
                    if only_reads_page && !self.last_comparison.is_due(&leases) {
                        continue;
                    }
                }
                () = self.containers.shared.wait_for_reconciler_wakeup() => {}
                changed = placement_changed(&mut self.states, &self.home) => changed?,
                Some(end) = self.end_receiver.recv() => self.record_end(end),
            }
            return Ok(());
        }
    }
}

/// What the last comparison saw, and when the next one is due.
#[derive(Default)]
struct LastComparison {
    leases: BTreeMap<ServiceName, u64>,
    at: Option<Instant>,
    /// When the first backoff of a service or a part ends.
    next_retry: Option<Instant>,
}

impl LastComparison {
    /// Whether leases have changed since, or the time for the next comparison has come.
    fn is_due(&self, leases: &BTreeMap<ServiceName, u64>) -> bool {
        let now = Instant::now();
        let is_stale = self.at.is_none_or(|at| now.duration_since(at) >= RECONCILE_INTERVAL);
        is_stale || self.leases != *leases || self.next_retry.is_some_and(|next_retry| now >= next_retry)
    }

    /// Whether the lease page is of no concern here, and no backoff has to end on time.
    fn stands_by(&self, state: &State, node: NodeId) -> bool {
        let is_active = state.services.values().any(|service| service.active == Some(node));
        !is_active && self.leases.is_empty() && self.next_retry.is_none()
    }

    /// Stores the present leases; returns whether they have changed.
    fn record(&mut self, leases: &BTreeMap<ServiceName, u64>, now: Instant) -> bool {
        self.at = Some(now);
        let has_changed = self.leases != *leases;
        if has_changed {
            self.leases = leases.clone();
        }
        has_changed
    }
}

/// Returns the next step of each service, and when the first backoff ends.
fn next_steps(
    node: NodeId,
    shared: &SharedObserved,
    state: &State,
    leases: BTreeMap<ServiceName, u64>,
    now: Instant,
) -> (BTreeMap<ServiceName, Step>, Option<Instant>) {
    let mut observed = shared.lock();
    for (name, service) in &state.services {
        observed.reset_backoff(name, service.epoch);
    }

    let actual = observed.actual(leases, now);
    let mut steps = reconcile(state, node, &actual);
    // A one-off command starts outside of these steps, and is not listed yet.
    steps.retain(|service, step| {
        !(matches!(step, Step::Detach { force: false, .. })
            && observed.service(service).is_start_request_open())
    });

    observed.forget_settled_errors(&steps);
    (steps, observed.next_retry(now))
}

fn held_leases(page: &GuardLeasePage, state: &State) -> BTreeMap<ServiceName, u64> {
    let held = page.all_held(boottime_ns());
    state.services.keys().filter_map(|s| Some((s.clone(), held.get(s.as_str())?.epoch))).collect()
}

/// Stores why a step failed for the report, and logs each reason once.
fn record_step_result(
    shared: &SharedObserved,
    service: &ServiceName,
    step: &Step,
    failed: Option<&anyhow::Error>,
) {
    shared.lock().record_step_result(service, step, failed.map(failure_of));
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn the_lease_page_is_left_alone_only_without_service_lease_and_pause() {
        let state = serving_home(3, 1);
        let now = Instant::now();
        let mut last_comparison = LastComparison::default();
        assert!(last_comparison.stands_by(&state, 2));
        assert!(!last_comparison.stands_by(&state, 1), "its lease is about to come");

        last_comparison.next_retry = Some(now);
        assert!(!last_comparison.stands_by(&state, 2));
        last_comparison.next_retry = None;
        last_comparison.record(&[(mail(), 4)].into(), now);
        assert!(!last_comparison.stands_by(&state, 2), "it still has a lease");
    }

    #[test]
    fn reconciling_is_due_after_lease_changes_and_pauses_and_periodically() {
        let now = Instant::now();
        let held: BTreeMap<ServiceName, u64> = [("lamp".parse().unwrap(), 4)].into();
        let mut last_comparison = LastComparison::default();
        assert!(last_comparison.is_due(&held), "nobody has looked yet");
        assert!(last_comparison.record(&held, now) && !last_comparison.record(&held, now), "told once");
        assert!(!last_comparison.is_due(&held));

        assert!(last_comparison.is_due(&BTreeMap::new()), "it was lost");
        let newer = held.keys().map(|service| (service.clone(), 5)).collect();
        assert!(last_comparison.is_due(&newer));

        last_comparison.next_retry = Some(now);
        assert!(last_comparison.is_due(&held), "one has rested for long enough");
        last_comparison.next_retry = None;
        if let Some(long_ago) = now.checked_sub(RECONCILE_INTERVAL) {
            last_comparison.at = Some(long_ago);
            assert!(last_comparison.is_due(&held));
        }
    }
}

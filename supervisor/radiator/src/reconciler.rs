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
const PAGE_EVERY: Duration = Duration::from_millis(100);

/// How often everything is compared when nothing has happened.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often the page is read while a service waits for its lease, which is about to come, and for how long.
const LEASE_EVERY: Duration = Duration::from_millis(10);
const LEASE_SOON: Duration = Duration::from_secs(2);

/// How long a service pauses after one of its steps failed.
const FAILED_REST: Duration = Duration::from_millis(500);

/// Size of the queue of finished steps: each service has at most one step in progress.
const DONE_MAX: usize = 256;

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
    /// The last step of each service, and how it is given up.
    begun: BTreeMap<ServiceName, (Step, Arc<Notify>)>,
    starts: StartQueue,
    /// Since when a service has been waiting for its lease.
    awaits_lease_since: Option<Instant>,
    part_tests: PartTests,
}

impl Reconciler {
    pub fn new(containers: Containers, volumes: Volumes) -> Self {
        let (end_sender, end_receiver) = mpsc::channel(DONE_MAX);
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
        if matches!(step, Step::Rest(_)) {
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
            note_step(&containers.shared, &service, &step, result.as_ref().err());
            // The loop outlives every step; if it is gone, the daemon is ending.
            let _ended_daemon = end_sender.send(StepEnd { service, has_succeeded: result.is_ok() }).await;
        });
    }

    fn record_end(&mut self, StepEnd { service, has_succeeded }: StepEnd) {
        if let Some((Step::Start { .. }, _)) = self.begun.get(&service) {
            self.starts.note_end(&service, has_succeeded, Instant::now());
        }
        if has_succeeded {
            self.busy.remove(&service);
        } else {
            self.busy.insert(service, Some(Instant::now() + FAILED_REST));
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
        self.volumes.wait_until_asked().await;
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let containers = &self.containers;
        let shared = &containers.shared;
        let now = Instant::now();
        self.busy.retain(|_, rest| rest.is_none_or(|until| until > now));
        self.home = self.states.borrow_and_update();
        let leases = held_leases(&containers.page, &self.home);
        if self.last_comparison.note(&leases, now) {
            shared.wake_guard_client();
        }

        containers.note_pauses();
        containers.follow_apps();
        self.part_tests.begin_wanted(containers);

        let (mut steps, next_retry) = next_steps(containers.node.id(), shared, &self.home, leases, now);
        self.last_comparison.again = next_retry;
        self.awaits_lease_since = if steps.values().any(|s| *s == Step::Rest(WAITS_FOR_LEASE)) {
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
            let is_lease_near = self.awaits_lease_since.is_some_and(|since| since.elapsed() < LEASE_SOON);
            let stands_by =
                self.busy.is_empty() && self.last_comparison.stands_by(&self.home, self.containers.node.id());
            let due = match (is_lease_near, stands_by) {
                (true, _) => tokio::time::Instant::now() + slowness::stretched_less(LEASE_EVERY),
                (false, false) => next_tick(slowness::stretched_less(PAGE_EVERY)),
                (false, true) => next_tick(LOOK_EVERY),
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
    /// When the pause of the next service ends.
    again: Option<Instant>,
}

impl LastComparison {
    /// Whether leases have changed since, or the time for the next comparison has come.
    fn is_due(&self, leases: &BTreeMap<ServiceName, u64>) -> bool {
        let now = Instant::now();
        let old = self.at.is_none_or(|at| now.duration_since(at) >= LOOK_EVERY);
        old || self.leases != *leases || self.again.is_some_and(|again| now >= again)
    }

    /// Whether the lease page is of no concern here, and no pause has to end on time.
    fn stands_by(&self, state: &State, node: NodeId) -> bool {
        let is_active = state.services.values().any(|service| service.active == Some(node));
        !is_active && self.leases.is_empty() && self.again.is_none()
    }

    /// Stores the present leases; returns whether they have changed.
    fn note(&mut self, leases: &BTreeMap<ServiceName, u64>, now: Instant) -> bool {
        self.at = Some(now);
        let news = self.leases != *leases;
        if news {
            self.leases = leases.clone();
        }
        news
    }
}

/// The next step of each service, and when the first of the pauses ends.
fn next_steps(
    node: NodeId,
    shared: &SharedObserved,
    state: &State,
    leases: BTreeMap<ServiceName, u64>,
    now: Instant,
) -> (BTreeMap<ServiceName, Step>, Option<Instant>) {
    let mut found = shared.lock();
    for (name, service) in &state.services {
        found.reset_backoff(name, service.epoch);
    }
    let actual = found.actual(leases, now);
    let mut steps = reconcile(state, node, &actual);
    // A one-off command starts outside of these steps, and is not listed yet.
    steps.retain(|service, step| {
        !(matches!(step, Step::Detach { force: false, .. }) && found.service(service).is_start_request_open())
    });
    found.forget_settled_errors(&steps);
    (steps, found.next_retry(now))
}

fn held_leases(page: &GuardLeasePage, state: &State) -> BTreeMap<ServiceName, u64> {
    let held = page.all_held(boottime_ns());
    state.services.keys().filter_map(|s| Some((s.clone(), held.get(s.as_str())?.epoch))).collect()
}

/// Stores why a step failed for the report, and logs each reason once.
fn note_step(shared: &SharedObserved, service: &ServiceName, step: &Step, failed: Option<&anyhow::Error>) {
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
        last_comparison.again = Some(now);
        assert!(!last_comparison.stands_by(&state, 2));
        last_comparison.again = None;
        last_comparison.note(&[(mail(), 4)].into(), now);
        assert!(!last_comparison.stands_by(&state, 2), "it still has a lease");
    }

    #[test]
    fn reconciling_is_due_after_lease_changes_and_pauses_and_periodically() {
        let now = Instant::now();
        let held: BTreeMap<ServiceName, u64> = [("lamp".parse().unwrap(), 4)].into();
        let mut last_comparison = LastComparison::default();
        assert!(last_comparison.is_due(&held), "nobody has looked yet");
        assert!(last_comparison.note(&held, now) && !last_comparison.note(&held, now), "told once");
        assert!(!last_comparison.is_due(&held));
        assert!(last_comparison.is_due(&BTreeMap::new()), "it was lost");
        let newer = held.keys().map(|service| (service.clone(), 5)).collect();
        assert!(last_comparison.is_due(&newer));
        last_comparison.again = Some(now);
        assert!(last_comparison.is_due(&held), "one has rested for long enough");
        last_comparison.again = None;
        if let Some(long_ago) = now.checked_sub(LOOK_EVERY) {
            last_comparison.at = Some(long_ago);
            assert!(last_comparison.is_due(&held));
        }
    }
}

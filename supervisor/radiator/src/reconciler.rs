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
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep_until;
use tracing::{debug, warn};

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

/// Reconciles for as long as the daemon lives.
pub async fn run(containers: Containers, volumes: Volumes) {
    // Until the engine was asked, what runs here would look stopped.
    containers.refresh().await;
    // Until a volume's process was asked it would look lost, and its service would be killed.
    volumes.wait_until_asked().await;
    let (done, mut ended) = mpsc::channel::<(ServiceName, bool)>(DONE_MAX);
    let mut busy: BTreeMap<ServiceName, Option<Instant>> = BTreeMap::new();
    // The last step of each service, and how it is given up.
    let mut begun: BTreeMap<ServiceName, (Step, Arc<Notify>)> = BTreeMap::new();
    let mut starts = StartQueue::default();
    let node = containers.node.clone();
    let shared = containers.shared.clone();
    let mut state = node.state();
    let mut waits: Option<Instant> = None;
    let mut last_comparison = LastComparison::default();
    let mut part_tests = PartTests::default();
    let mut home = Arc::new(State::default());
    loop {
        let soon = waits.is_some_and(|since| since.elapsed() < LEASE_SOON);
        let stands_by = busy.is_empty() && last_comparison.stands_by(&home, node.id());
        let due = match (soon, stands_by) {
            (true, _) => tokio::time::Instant::now() + slowness::stretched_less(LEASE_EVERY),
            (false, false) => next_tick(slowness::stretched_less(PAGE_EVERY)),
            (false, true) => next_tick(LOOK_EVERY),
        };
        tokio::select! {
            () = sleep_until(due) => {
                let leases = held_leases(&containers.page, &state.borrow());
                if !soon && !stands_by && busy.is_empty() && !last_comparison.is_due(&leases) {
                    continue;
                }
            }
            _ = shared.wake.notified() => {}
            lives = placement_changed(&mut state, &home) => if !lives { return },
            Some((service, well)) = ended.recv() => {
                if let Some((Step::Start { .. }, _)) = begun.get(&service) {
                    starts.note_end(&service, well, Instant::now());
                }
                match well {
                    true => busy.remove(&service),
                    false => busy.insert(service, Some(Instant::now() + FAILED_REST)),
                };
            }
        }
        let now = Instant::now();
        busy.retain(|_, rest| rest.is_none_or(|until| until > now));
        home = state.borrow_and_update();
        let leases = held_leases(&containers.page, &home);
        if last_comparison.note(&leases, now) {
            shared.leases_changed.notify_one();
        }
        containers.note_pauses();
        containers.follow_apps();
        part_tests.begin_wanted(&containers);
        let (mut steps, rests) = next_steps(node.id(), &shared, &home, leases, now);
        last_comparison.again = rests;
        waits = if steps.values().any(|s| *s == Step::Rest(WAITS_FOR_LEASE)) {
            Some(waits.unwrap_or(now))
        } else {
            None
        };
        starts.admit(&mut steps, &home, |service| busy.contains_key(service), now);
        shared.lock().is_busy_with_starts = starts.is_busy();
        for (service, step) in steps {
            if busy.contains_key(&service) {
                if let Some((present, given_up)) = begun.get(&service)
                    && present.gives_way_to(&step)
                {
                    given_up.notify_one();
                }
                continue;
            }
            if matches!(step, Step::Rest(_)) {
                continue;
            }
            debug!(%service, ?step, "next");
            busy.insert(service.clone(), None);
            let given_up = Arc::new(Notify::new());
            begun.insert(service.clone(), (step.clone(), given_up.clone()));
            let containers = containers.clone();
            let volumes = volumes.clone();
            let done = done.clone();
            tokio::spawn(async move {
                let well = tokio::select! {
                    well = executor::execute(&containers, &volumes, &service, &step) => well,
                    () = given_up.notified() => Ok(()),
                };
                note_step(&containers.shared, &service, &step, well.as_ref().err());
                // The loop outlives every step; if it is gone, the daemon is ending.
                let _ended_daemon = done.send((service, well.is_ok())).await;
            });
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
        found.services.edit(name).reset_backoff(service.epoch);
    }
    let actual = found.actual(leases, now);
    let mut steps = reconcile(state, node, &actual);
    // A one-off command starts outside of these steps, and is not listed yet.
    steps.retain(|service, step| {
        !(matches!(step, Step::Detach { force: false, .. })
            && found.services.of(service).start.is_request_open())
    });
    // If a service has nothing left to do, the error of its last step is over.
    for (service, record) in found.services.iter_mut() {
        if matches!(steps.get(service), None | Some(Step::Rest(_))) {
            record.step_error = None;
        }
    }
    (steps, found.next_retry(now))
}

fn held_leases(page: &GuardLeasePage, state: &State) -> BTreeMap<ServiceName, u64> {
    let held = page.all_held(boottime_ns());
    state.services.keys().filter_map(|s| Some((s.clone(), held.get(s.as_str())?.epoch))).collect()
}

/// Stores why a step failed for the report, and logs each reason once.
fn note_step(shared: &SharedObserved, service: &ServiceName, step: &Step, failed: Option<&anyhow::Error>) {
    let mut found = shared.lock();
    let record = found.services.edit(service);
    let error = failed.map(failure_of);
    if let Some(failure) = &error
        && error != record.step_error
    {
        warn!(%service, ?step, "{}", failure.in_full());
    }
    record.step_error = error;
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

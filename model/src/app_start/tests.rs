//! Tests apps on a simulated engine, which carries out each decision at once.

use super::run::{RESTART_BACKOFF, STEADY_MS};
use super::*;
use crate::spec::Restart;
use Condition::{Completed, Healthy, Started};
use proptest::prelude::*;

fn on(condition: Condition) -> Dependency {
    Dependency { condition, is_optional: false, restarts: false }
}

fn part(restart: Restart, depends_on: &[(&str, Dependency)]) -> PartSpec {
    let depends_on = depends_on.iter().map(|(name, dependency)| (name.to_string(), *dependency)).collect();
    PartSpec { restart, depends_on, ..PartSpec::default() }
}

struct SimulatedApp {
    app: AppSpec,
    run: AppRun,
    seen: BTreeMap<PartName, ObservedPart>,
    starts: u64,
    now_ms: u64,
}

impl SimulatedApp {
    fn of<Name: ToString>(parts: impl IntoIterator<Item = (Name, PartSpec)>) -> Self {
        let parts: BTreeMap<_, _> = parts.into_iter().map(|(name, part)| (name.to_string(), part)).collect();
        let seen = parts.keys().map(|name| (name.clone(), ObservedPart::default())).collect();
        let run = AppRun::begin(1, &seen);
        Self { app: AppSpec { parts, ..AppSpec::default() }, run, seen, starts: 0, now_ms: 1_000_000 }
    }

    /// A database, a migration, and a web server that needs both.
    fn usual(migration: Restart) -> Self {
        Self::of([
            ("cache", part(Restart::Always, &[])),
            ("db", part(Restart::OnFailure, &[])),
            ("migrate", part(migration, &[("db", on(Healthy))])),
            ("web", part(Restart::Always, &[("cache", on(Started)), ("migrate", on(Completed))])),
        ])
    }

    fn running() -> Self {
        let mut sim = Self::usual(Restart::No);
        sim.step();
        sim.record_test("db", HealthTestResult::Passed);
        sim.step();
        sim.end("migrate", 0);
        assert_eq!(sim.step(), ["web"]);
        sim
    }

    fn decide(&mut self) -> AppDecision {
        self.run.observe(&self.app, &self.seen, false, self.now_ms);
        decide_parts(&self.app, &self.run, self.now_ms)
    }

    /// Carries out one decision. Returns the parts that were started.
    fn step(&mut self) -> Vec<PartName> {
        let decided = self.decide();
        for name in &decided.stop {
            self.run.record_part_stop(name);
            self.end(name, 0);
        }

        for name in &decided.start {
            self.starts += 1;
            let started_at = Some(self.starts.to_string());
            self.seen
                .insert(name.clone(), ObservedPart { started_at, running: true, ..ObservedPart::default() });
        }

        self.decide();
        decided.start.into_iter().collect()
    }

    fn end(&mut self, name: &str, code: i64) {
        let seen = self.seen.get_mut(name).unwrap();
        if seen.running {
            seen.running = false;
            seen.exit_code = Some(code);
        }
    }

    /// Lets a part crash. Returns the delay after which it was started again.
    fn crash(&mut self, name: &str) -> u64 {
        self.end(name, 3);
        let delay_ms = self.decide().next_ms.unwrap() - self.now_ms;
        self.now_ms += delay_ms;
        assert_eq!(self.step(), [name]);
        delay_ms
    }

    fn record_test(&mut self, name: &str, result: HealthTestResult) {
        let started_at = self.seen[name].started_at.clone().unwrap();
        self.run.record_health(name, &started_at, result);
    }

    fn restart_daemon(&mut self) {
        self.run = serde_json::from_str(&serde_json::to_string(&self.run).unwrap()).unwrap();
        self.run.observe(&self.app, &self.seen, true, self.now_ms);
    }
}

#[test]
fn parts_start_together_as_soon_as_their_conditions_are_met() {
    let mut sim = SimulatedApp::usual(Restart::No);
    assert!(!sim.run.has_started());
    assert_eq!(sim.step(), ["cache", "db"]);
    let waiting = sim.decide();
    assert_eq!((waiting.start.len(), waiting.healthy()), (0, None));
    assert_eq!(waiting.test, BTreeSet::from(["db".to_owned()]));
    assert_eq!(
        waiting.detail(),
        "migrate is waiting for db to be healthy; web is waiting for migrate to complete"
    );

    sim.record_test("db", HealthTestResult::Passed);
    assert_eq!(sim.step(), ["migrate"]);
    assert!(sim.step().is_empty());
    sim.end("migrate", 0);
    assert_eq!(sim.step(), ["web"]);
    let up = sim.decide();
    assert_eq!((up.healthy(), up.test.len(), up.next_ms, up.detail().as_str()), (Some(true), 0, None, ""));
}

#[test]
fn replaced_parts_start_again_in_their_order_and_the_others_keep_running() {
    let mut sim = SimulatedApp::running();
    sim.run.record_replacement("migrate");
    sim.run.record_replacement("web");
    assert_eq!(sim.decide().stop, BTreeSet::from(["web".to_owned()]));
    assert_eq!(sim.step(), ["migrate"]);
    assert!(sim.step().is_empty());
    sim.end("migrate", 0);
    assert_eq!(sim.step(), ["web"]);
    assert_eq!(Vec::from_iter(sim.app.needed_by("web")), ["cache", "db", "migrate"]);
}

#[test]
fn a_job_runs_once_for_each_start_of_the_app_and_not_for_one_of_the_daemon() {
    let mut sim = SimulatedApp::usual(Restart::OnFailure);
    sim.step();
    sim.record_test("db", HealthTestResult::Passed);
    sim.step();
    sim.end("migrate", 0);
    sim.restart_daemon();
    assert_eq!(sim.step(), ["web"], "it completed while the daemon was down");

    sim.run.record_stop();
    sim.end("web", 0);
    sim.now_ms += RESTART_BACKOFF.delay_ms(u32::MAX);
    sim.restart_daemon();
    assert!(sim.run.is_stopping() && sim.step().is_empty());

    sim.end("cache", 0);
    sim.end("db", 0);
    sim.run = AppRun::begin(1, &sim.seen);
    assert_eq!(sim.step(), ["cache", "db"]);
    sim.seen.get_mut("db").unwrap().healthy = Some(true);
    assert_eq!(sim.step(), ["migrate"]);
}

#[test]
fn what_ended_with_the_engine_starts_again_in_order_whatever_its_code() {
    let mut sim = SimulatedApp::running();
    for name in ["web", "db", "cache"] {
        sim.end(name, 0);
    }
    sim.restart_daemon();
    assert_eq!(sim.step(), ["cache", "db"]);
    assert_eq!(sim.step(), ["web"]);
}

#[test]
fn a_moment_between_two_jobs_is_no_crash_and_the_last_one_ends_the_app() {
    let mut sim = SimulatedApp::of([
        ("first", part(Restart::OnFailure, &[])),
        ("second", part(Restart::OnFailure, &[("first", on(Completed))])),
    ]);
    sim.step();
    sim.end("first", 0);
    sim.restart_daemon();
    let between = sim.decide();
    assert_eq!((between.crashes, between.has_ended(), between.healthy()), (0, false, None));

    assert_eq!(sim.step(), ["second"]);
    sim.end("second", 0);
    assert!(sim.decide().has_ended());
    sim.restart_daemon();
    assert!(sim.step().is_empty());
}

#[test]
fn a_crashed_part_starts_again_alone_after_growing_pauses_and_moves_nothing() {
    let mut sim = SimulatedApp::running();
    let delays: Vec<u64> = (0..8).map(|_| sim.crash("db")).collect();
    assert_eq!(delays, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    let sick = sim.decide();
    assert_eq!((sick.healthy(), sick.crashes), (Some(false), 0));
    assert_eq!(sick.detail(), "db keeps crashing (ended with code 3)");

    sim.now_ms += STEADY_MS;
    assert_eq!(sim.decide().healthy(), Some(true));
    assert_eq!(sim.crash("db"), RESTART_BACKOFF.delay_ms(1));
}

#[test]
fn the_ends_of_a_part_are_counted_while_it_runs_again() {
    let mut sim = SimulatedApp::running();
    sim.crash("cache");
    assert!(!sim.decide().parts["cache"].is_unsteady());

    sim.crash("cache");
    let parts = sim.decide().parts;
    assert!(parts["cache"].is_unsteady());
    assert_eq!(
        parts["cache"].text_with_exit_count(),
        "is running again (ended with code 3); it has exited 2 times in a row"
    );
    assert_eq!(parts["migrate"].text_with_exit_count(), "has completed");

    sim.now_ms += STEADY_MS;
    assert_eq!(sim.decide().parts["cache"].text_with_exit_count(), "is running");
}

#[test]
fn crashes_count_for_a_move_if_no_part_works() {
    let mut sim = SimulatedApp::of([("web", part(Restart::Always, &[]))]);
    sim.step();
    for _ in 0..crate::telemetry::CRASHES_MAX {
        assert_eq!(sim.decide().crashes, 0);
        sim.crash("web");
    }
    assert_eq!(sim.decide().crashes, crate::telemetry::CRASHES_MAX);
}

#[test]
fn each_policy_starts_a_part_as_often_as_it_says() {
    for (restart, code, expected) in [
        (Restart::No, 0, 1),
        (Restart::No, 3, 1),
        (Restart::OnFailure, 0, 1),
        (Restart::OnFailure, 3, 6),
        (Restart::OnFailureUpTo(2), 3, 3),
        (Restart::Always, 0, 6),
    ] {
        let mut sim = SimulatedApp::of([("job", part(restart, &[]))]);
        for _ in 0..6 {
            sim.step();
            sim.end("job", code);
            sim.decide();
            sim.now_ms += RESTART_BACKOFF.delay_ms(u32::MAX);
        }
        assert_eq!(sim.starts, expected, "{restart:?} with code {code}");
    }
}

#[test]
fn an_app_says_which_failed_job_it_waits_for() {
    for (restart, healthy, detail) in [
        (
            Restart::No,
            Some(false),
            "migrate has failed (ended with code 1); web can't start: it is waiting for migrate to complete, which ended \
             with code 1",
        ),
        (
            Restart::OnFailure,
            None,
            "migrate is restarting (ended with code 1); web is waiting for migrate to complete, which ended with code 1",
        ),
    ] {
        let mut sim = SimulatedApp::usual(restart);
        sim.step();
        sim.record_test("db", HealthTestResult::Passed);
        sim.step();
        sim.end("migrate", 1);

        let decided = sim.decide();
        assert_eq!((decided.healthy(), decided.detail().as_str()), (healthy, detail));
    }
}

#[test]
fn waiting_for_the_health_of_a_part_without_a_test_is_an_error() {
    let mut sim = SimulatedApp::usual(Restart::No);
    sim.step();
    sim.record_test("db", HealthTestResult::NoTest);
    let decided = sim.decide();
    assert!(decided.detail().contains("has no health test: give db a `healthcheck:`"), "{decided:?}");
    assert_eq!((decided.parts["web"].state, decided.test.len()), (PartState::Blocked, 0));
}

#[test]
fn a_passed_test_counts_only_for_its_start_and_until_the_engine_disagrees() {
    let mut sim = SimulatedApp::usual(Restart::No);
    sim.step();
    let earlier = sim.seen["db"].started_at.clone().unwrap();
    sim.crash("db");
    sim.run.record_health("db", &earlier, HealthTestResult::Passed);
    assert_eq!(sim.decide().parts["db"].state, PartState::Runs);

    sim.record_test("db", HealthTestResult::Passed);
    sim.seen.get_mut("db").unwrap().healthy = Some(false);
    let decided = sim.decide();
    assert_eq!(decided.parts["db"].state, PartState::Unhealthy);
    assert!(decided.start.is_empty() && decided.test.contains("db"));

    sim.record_test("db", HealthTestResult::Passed);
    assert_eq!(sim.step(), ["migrate"]);
}

#[test]
fn the_output_of_a_failing_health_test_is_told_until_it_passes() {
    let mut sim = SimulatedApp::usual(Restart::No);
    sim.step();
    let started_at = sim.seen["db"].started_at.clone().unwrap();
    sim.run.record_test_failure("db", &started_at, "curl:\r\n not found");
    let waits = "is waiting for db to be healthy, whose health test has not passed (curl: not found)";
    assert_eq!(sim.decide().parts["migrate"].to_string(), waits);

    sim.seen.get_mut("db").unwrap().healthy = Some(false);
    assert_eq!(sim.decide().detail(), "db is unhealthy (curl: not found)");

    sim.record_test("db", HealthTestResult::Passed);
    sim.decide();
    assert_eq!(sim.run.record("db").test_failure, "");
}

#[test]
fn an_optional_dependency_is_awaited_until_it_fails() {
    let optional = |condition| Dependency { is_optional: true, ..on(condition) };
    let web = part(Restart::Always, &[("absent", optional(Started)), ("search", optional(Healthy))]);
    let mut sim = SimulatedApp::of([("search", part(Restart::Always, &[])), ("web", web)]);
    assert_eq!(sim.step(), ["search"]);
    assert!(sim.step().is_empty());
    sim.end("search", 1);
    assert_eq!(sim.step(), ["web"]);
}

#[test]
fn a_dependant_starts_again_after_the_part_that_it_restarts_with() {
    let client = part(Restart::No, &[("vpn", Dependency { restarts: true, ..on(Started) })]);
    let mut sim = SimulatedApp::of([("vpn", part(Restart::Always, &[])), ("client", client)]);
    sim.step();
    sim.step();
    sim.crash("vpn");
    assert_eq!(sim.decide().detail(), "client is restarting (vpn has started again)");
    assert!(sim.step().is_empty());
    assert_eq!(sim.step(), ["client"], "without a pause, and despite `restart: no`");
    assert_eq!(sim.decide().healthy(), Some(true));
}

#[test]
fn a_refused_start_is_tried_again_after_a_pause() {
    let mut sim = SimulatedApp::of([("job", part(Restart::No, &[]))]);
    sim.run.record_refusal("job", "no such program", sim.now_ms);
    assert!(sim.step().is_empty());
    assert_eq!(sim.decide().detail(), "job is restarting (could not be started: no such program)");
    sim.now_ms += RESTART_BACKOFF.delay_ms(1);
    assert_eq!(sim.step(), ["job"]);
}

/// Generates up to six parts, each of which depends on some of those before it.
fn any_parts() -> impl Strategy<Value = Vec<PartSpec>> {
    let restart = prop::sample::select(vec![
        Restart::No,
        Restart::OnFailure,
        Restart::OnFailureUpTo(1),
        Restart::Always,
    ]);
    let dependency = (prop::sample::select(vec![Started, Healthy, Completed]), any::<bool>(), any::<bool>())
        .prop_map(|(condition, is_optional, restarts)| Dependency { condition, is_optional, restarts });
    let parts =
        prop::collection::vec((restart, prop::collection::vec(prop::option::of(dependency), 5)), 1..7);

    parts.prop_map(|parts| {
        let spec = |(number, (restart, before)): (usize, (Restart, Vec<Option<Dependency>>))| {
            let before = before.into_iter().take(number).enumerate();
            let depends_on = before.filter_map(|(other, on)| Some((other.to_string(), on?))).collect();
            PartSpec { restart, depends_on, ..PartSpec::default() }
        };
        parts.into_iter().enumerate().map(spec).collect()
    })
}

proptest! {
    #[test]
    fn nothing_starts_too_early_or_too_often_and_no_wait_is_for_nothing(
        parts in any_parts(),
        events in prop::collection::vec((0..5u8, 0..6usize), 0..60),
    ) {
        let count = parts.len();
        let mut sim = SimulatedApp::of(parts.into_iter().enumerate());
        // The test tracks by itself which parts have ended with code 0, and whose present start has passed its test.
let mut completed = BTreeSet::new();
let mut passed = BTreeSet::new();

        for (event, number) in events {
            let decided = sim.decide();
            for name in &decided.start {
                let part = &sim.app.parts[name];
                prop_assert!(!sim.seen[name].running);
                prop_assert!(part.restart == Restart::Always || !completed.contains(name), "{name} runs twice");
                for (other, dependency) in part.depends_on.iter().filter(|(_, on)| !on.is_optional) {
                    let is_met = match dependency.condition {
                        Started => sim.seen[other].started_at.is_some(),
                        Healthy => sim.seen[other].running && passed.contains(other),
                        Completed => completed.contains(other),
                    };
                    prop_assert!(is_met, "{name} starts before {other}");
                }
            }

            let is_idle = decided.start.is_empty() && decided.next_ms.is_none();
            if is_idle && !sim.seen.values().any(|part| part.running) {
                prop_assert!(decided.has_ended(), "{decided:?}");
            }

            for name in sim.step() {
                passed.remove(&name);
            }
            let name = (number % count).to_string();
            match (event, sim.seen[&name].running) {
                (0, true) => {
                    sim.end(&name, 0);
                    completed.insert(name);
                }
                (1, true) => sim.end(&name, 1),
                (2, true) => {
                    sim.record_test(&name, HealthTestResult::Passed);
                    passed.insert(name);
                }
                (3, _) => {
                    let before = sim.decide();
                    sim.restart_daemon();
                    prop_assert_eq!(sim.decide(), before);
                }
                _ => sim.now_ms += RESTART_BACKOFF.delay_ms(1) * 4,
            }
        }
    }
}

#[test]
fn a_skipped_job_lets_the_others_start() {
    let mut sim = SimulatedApp::usual(Restart::No);
    sim.step();
    sim.record_test("db", HealthTestResult::Passed);
    sim.run.record_skipped("migrate", 0);
    assert!(sim.app.servers_awaited_through("migrate").is_empty(), "its database is healthy already");
    assert_eq!(sim.step(), ["web"]);
    assert_eq!(sim.decide().healthy(), Some(true));
}

#[test]
fn a_job_that_is_stopped_with_its_app_has_not_succeeded() {
    for is_stopped in [false, true] {
        let mut sim = SimulatedApp::of([("job", part(Restart::No, &[]))]);
        sim.step();
        if is_stopped {
            sim.run.record_stop();
        }
        sim.end("job", 0);
        sim.decide();
        assert_eq!(sim.run.has_succeeded("job"), !is_stopped);
    }
}

#[test]
fn a_job_under_once_completes_although_the_engine_is_slow() {
    let mut sim = SimulatedApp::of([("seed", part(Restart::OnFailure, &[]))]);
    sim.app.once.insert("seed".into());
    assert!(sim.run.is_under_way("seed"));
    sim.step();
    sim.end("seed", 0);
    sim.run.observe(&sim.app, &sim.seen, true, sim.now_ms);
    assert!(sim.run.has_succeeded("seed") && !sim.run.is_under_way("seed"));
}

#[test]
fn a_stopped_part_is_no_trouble_and_starts_again_alone() {
    let mut sim = SimulatedApp::running();
    for name in ["cache", "migrate"] {
        sim.run.keep_stopped([name.to_owned()].into());
        sim.step();
        let decided = sim.decide();
        assert_eq!((decided.parts[name].state, decided.healthy()), (PartState::Stopped, Some(true)));
        assert!(decided.start.is_empty() && !sim.seen[name].running && sim.seen["web"].running);
        sim.run.keep_stopped(BTreeSet::new());
        assert_eq!(sim.step(), [name]);
    }
}

#[test]
fn what_needs_a_stopped_part_waits_and_moves_nothing() {
    let mut sim = SimulatedApp::usual(Restart::No);
    sim.run.keep_stopped(["db".to_owned()].into());
    assert_eq!(sim.step(), ["cache"]);
    assert_eq!(sim.decide().parts["web"].to_string(), "is stopped (it waits for migrate to complete)");
    for _ in 0..6 {
        sim.crash("cache");
    }
    assert_eq!(sim.decide().crashes, 0);
}

#[test]
fn a_skipped_job_holds_the_others_until_its_server_is_ready_but_not_for_ever() {
    for is_ready in [true, false] {
        let mut sim = SimulatedApp::of([
            ("db", part(Restart::Always, &[])),
            ("wait-db", part(Restart::No, &[("db", on(Started))])),
            ("web", part(Restart::Always, &[("wait-db", on(Completed))])),
        ]);
        assert_eq!(sim.step(), ["db"]);

        let until_ms = sim.now_ms + 5000;
        sim.run.record_skipped("wait-db", until_ms);
        sim.restart_daemon();
        let held = sim.decide();
        assert_eq!((held.start.len(), held.healthy(), held.next_ms), (0, None, Some(until_ms)));
        assert!(held.detail().contains("for db to be ready"), "{}", held.detail());

        if is_ready {
            sim.run.record_servers_ready("wait-db");
        } else {
            sim.now_ms = until_ms;
        }
        assert_eq!(sim.step(), ["web"]);
    }
}

//! Apps on an engine that does at once what is decided.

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

struct TriedApp {
    app: AppSpec,
    run: AppRun,
    seen: BTreeMap<PartName, SeenPart>,
    starts: u64,
    now_ms: u64,
}

impl TriedApp {
    fn of<Name: ToString>(parts: impl IntoIterator<Item = (Name, PartSpec)>) -> Self {
        let parts: BTreeMap<_, _> = parts.into_iter().map(|(name, part)| (name.to_string(), part)).collect();
        let seen = parts.keys().map(|name| (name.clone(), SeenPart::default())).collect();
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
        let mut tried = Self::usual(Restart::No);
        tried.obey();
        tried.answer("db", HealthAnswer::Passed);
        tried.obey();
        tried.end("migrate", 0);
        assert_eq!(tried.obey(), ["web"]);
        tried
    }

    fn decide(&mut self) -> AppDecision {
        self.run.observe(&self.app, &self.seen, false, self.now_ms);
        decide_parts(&self.app, &self.run, self.now_ms)
    }

    /// Returns what was started.
    fn obey(&mut self) -> Vec<PartName> {
        let decided = self.decide();
        for name in &decided.stop {
            self.run.note_part_stop(name);
            self.end(name, 0);
        }
        for name in &decided.start {
            self.starts += 1;
            let started_at = Some(self.starts.to_string());
            self.seen.insert(name.clone(), SeenPart { started_at, running: true, ..SeenPart::default() });
        }
        self.decide();
        decided.start.into_iter().collect()
    }

    fn end(&mut self, name: &str, code: i64) {
        let seen = self.seen.get_mut(name).unwrap();
        if seen.running {
            (seen.running, seen.exit_code) = (false, Some(code));
        }
    }

    /// Returns the pause after which it was started again.
    fn crash(&mut self, name: &str) -> u64 {
        self.end(name, 3);
        let pause_ms = self.decide().next_ms.unwrap() - self.now_ms;
        self.now_ms += pause_ms;
        assert_eq!(self.obey(), [name]);
        pause_ms
    }

    fn answer(&mut self, name: &str, answer: HealthAnswer) {
        let started_at = self.seen[name].started_at.clone().unwrap();
        self.run.note_health(name, &started_at, answer);
    }

    fn restart_daemon(&mut self) {
        self.run = serde_json::from_str(&serde_json::to_string(&self.run).unwrap()).unwrap();
        self.run.observe(&self.app, &self.seen, true, self.now_ms);
    }
}

#[test]
fn parts_start_together_as_soon_as_their_conditions_are_met() {
    let mut tried = TriedApp::usual(Restart::No);
    assert!(!tried.run.has_started());
    assert_eq!(tried.obey(), ["cache", "db"]);
    let waiting = tried.decide();
    assert_eq!((waiting.start.len(), waiting.healthy()), (0, None));
    assert_eq!(waiting.test, BTreeSet::from(["db".to_owned()]));
    assert_eq!(
        waiting.detail(),
        "migrate is waiting for db to be healthy; web is waiting for migrate to complete"
    );
    tried.answer("db", HealthAnswer::Passed);
    assert_eq!(tried.obey(), ["migrate"]);
    assert!(tried.obey().is_empty());
    tried.end("migrate", 0);
    assert_eq!(tried.obey(), ["web"]);
    let up = tried.decide();
    assert_eq!((up.healthy(), up.test.len(), up.next_ms, up.detail().as_str()), (Some(true), 0, None, ""));
}

#[test]
fn replaced_parts_start_again_in_their_order_and_the_others_keep_running() {
    let mut tried = TriedApp::running();
    tried.run.note_replacement("migrate");
    tried.run.note_replacement("web");
    assert_eq!(tried.decide().stop, BTreeSet::from(["web".to_owned()]));
    assert_eq!(tried.obey(), ["migrate"]);
    assert!(tried.obey().is_empty());
    tried.end("migrate", 0);
    assert_eq!(tried.obey(), ["web"]);
    assert_eq!(Vec::from_iter(tried.app.needed_by("web")), ["cache", "db", "migrate"]);
}

#[test]
fn a_job_runs_once_for_each_start_of_the_app_and_not_for_one_of_the_daemon() {
    let mut tried = TriedApp::usual(Restart::OnFailure);
    tried.obey();
    tried.answer("db", HealthAnswer::Passed);
    tried.obey();
    tried.end("migrate", 0);
    tried.restart_daemon();
    assert_eq!(tried.obey(), ["web"], "it completed while the daemon was down");

    tried.run.note_stop();
    tried.end("web", 0);
    tried.now_ms += RESTART_BACKOFF.delay_ms(u32::MAX);
    tried.restart_daemon();
    assert!(tried.run.is_stopping() && tried.obey().is_empty());
    tried.end("cache", 0);
    tried.end("db", 0);
    tried.run = AppRun::begin(1, &tried.seen);
    assert_eq!(tried.obey(), ["cache", "db"]);
    tried.seen.get_mut("db").unwrap().healthy = Some(true);
    assert_eq!(tried.obey(), ["migrate"]);
}

#[test]
fn what_ended_with_the_engine_starts_again_in_order_whatever_its_code() {
    let mut tried = TriedApp::running();
    for name in ["web", "db", "cache"] {
        tried.end(name, 0);
    }
    tried.restart_daemon();
    assert_eq!(tried.obey(), ["cache", "db"]);
    assert_eq!(tried.obey(), ["web"]);
}

#[test]
fn a_moment_between_two_jobs_is_no_crash_and_the_last_one_ends_the_app() {
    let mut tried = TriedApp::of([
        ("first", part(Restart::OnFailure, &[])),
        ("second", part(Restart::OnFailure, &[("first", on(Completed))])),
    ]);
    tried.obey();
    tried.end("first", 0);
    tried.restart_daemon();
    let between = tried.decide();
    assert_eq!((between.crashes, between.has_ended(), between.healthy()), (0, false, None));
    assert_eq!(tried.obey(), ["second"]);
    tried.end("second", 0);
    assert!(tried.decide().has_ended());
    tried.restart_daemon();
    assert!(tried.obey().is_empty());
}

#[test]
fn a_crashed_part_starts_again_alone_after_growing_pauses_and_moves_nothing() {
    let mut tried = TriedApp::running();
    let pauses: Vec<u64> = (0..8).map(|_| tried.crash("db")).collect();
    assert_eq!(pauses, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    let sick = tried.decide();
    assert_eq!((sick.healthy(), sick.crashes), (Some(false), 0));
    assert_eq!(sick.detail(), "db keeps crashing (ended with code 3)");
    tried.now_ms += STEADY_MS;
    assert_eq!(tried.decide().healthy(), Some(true));
    assert_eq!(tried.crash("db"), RESTART_BACKOFF.delay_ms(1));
}

#[test]
fn the_ends_of_a_part_are_counted_while_it_runs_again() {
    let mut tried = TriedApp::running();
    tried.crash("cache");
    assert!(!tried.decide().parts["cache"].is_unsteady());
    tried.crash("cache");
    let parts = tried.decide().parts;
    assert!(parts["cache"].is_unsteady());
    assert_eq!(
        parts["cache"].with_ends(),
        "is running again (ended with code 3); it has exited 2 times in a row"
    );
    assert_eq!(parts["migrate"].with_ends(), "has completed");
    tried.now_ms += STEADY_MS;
    assert_eq!(tried.decide().parts["cache"].with_ends(), "is running");
}

#[test]
fn crashes_count_for_a_move_if_no_part_works() {
    let mut tried = TriedApp::of([("web", part(Restart::Always, &[]))]);
    tried.obey();
    for _ in 0..crate::telemetry::CRASHES_MAX {
        assert_eq!(tried.decide().crashes, 0);
        tried.crash("web");
    }
    assert_eq!(tried.decide().crashes, crate::telemetry::CRASHES_MAX);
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
        let mut tried = TriedApp::of([("job", part(restart, &[]))]);
        for _ in 0..6 {
            tried.obey();
            tried.end("job", code);
            tried.decide();
            tried.now_ms += RESTART_BACKOFF.delay_ms(u32::MAX);
        }
        assert_eq!(tried.starts, expected, "{restart:?} with code {code}");
    }
}

#[test]
fn an_app_says_which_failed_job_it_waits_for() {
    for (restart, healthy, words) in [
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
        let mut tried = TriedApp::usual(restart);
        tried.obey();
        tried.answer("db", HealthAnswer::Passed);
        tried.obey();
        tried.end("migrate", 1);
        let decided = tried.decide();
        assert_eq!((decided.healthy(), decided.detail().as_str()), (healthy, words));
    }
}

#[test]
fn waiting_for_the_health_of_a_part_without_a_test_is_an_error() {
    let mut tried = TriedApp::usual(Restart::No);
    tried.obey();
    tried.answer("db", HealthAnswer::NoTest);
    let decided = tried.decide();
    assert!(decided.detail().contains("has no health test: give db a `healthcheck:`"), "{decided:?}");
    assert_eq!((decided.parts["web"].state, decided.test.len()), (PartState::Blocked, 0));
}

#[test]
fn a_passed_test_counts_only_for_its_start_and_until_the_engine_disagrees() {
    let mut tried = TriedApp::usual(Restart::No);
    tried.obey();
    let earlier = tried.seen["db"].started_at.clone().unwrap();
    tried.crash("db");
    tried.run.note_health("db", &earlier, HealthAnswer::Passed);
    assert_eq!(tried.decide().parts["db"].state, PartState::Runs);
    tried.answer("db", HealthAnswer::Passed);
    tried.seen.get_mut("db").unwrap().healthy = Some(false);
    let decided = tried.decide();
    assert_eq!(decided.parts["db"].state, PartState::Unhealthy);
    assert!(decided.start.is_empty() && decided.test.contains("db"));
    tried.answer("db", HealthAnswer::Passed);
    assert_eq!(tried.obey(), ["migrate"]);
}

#[test]
fn the_output_of_a_failing_health_test_is_told_until_it_passes() {
    let mut tried = TriedApp::usual(Restart::No);
    tried.obey();
    let started_at = tried.seen["db"].started_at.clone().unwrap();
    tried.run.note_test_failure("db", &started_at, "curl:\r\n not found");
    let waits = "is waiting for db to be healthy, whose health test has not passed (curl: not found)";
    assert_eq!(tried.decide().parts["migrate"].to_string(), waits);
    tried.seen.get_mut("db").unwrap().healthy = Some(false);
    assert_eq!(tried.decide().detail(), "db is unhealthy (curl: not found)");
    tried.answer("db", HealthAnswer::Passed);
    tried.decide();
    assert_eq!(tried.run.record("db").test_failure, "");
}

#[test]
fn an_optional_dependency_is_awaited_until_it_fails() {
    let optional = |condition| Dependency { is_optional: true, ..on(condition) };
    let web = part(Restart::Always, &[("absent", optional(Started)), ("search", optional(Healthy))]);
    let mut tried = TriedApp::of([("search", part(Restart::Always, &[])), ("web", web)]);
    assert_eq!(tried.obey(), ["search"]);
    assert!(tried.obey().is_empty());
    tried.end("search", 1);
    assert_eq!(tried.obey(), ["web"]);
}

#[test]
fn a_dependant_starts_again_after_the_part_that_it_restarts_with() {
    let client = part(Restart::No, &[("vpn", Dependency { restarts: true, ..on(Started) })]);
    let mut tried = TriedApp::of([("vpn", part(Restart::Always, &[])), ("client", client)]);
    tried.obey();
    tried.obey();
    tried.crash("vpn");
    assert_eq!(tried.decide().detail(), "client is restarting (vpn has started again)");
    assert!(tried.obey().is_empty());
    assert_eq!(tried.obey(), ["client"], "without a pause, and despite `restart: no`");
    assert_eq!(tried.decide().healthy(), Some(true));
}

#[test]
fn a_refused_start_is_tried_again_after_a_pause() {
    let mut tried = TriedApp::of([("job", part(Restart::No, &[]))]);
    tried.run.note_refusal("job", "no such program", tried.now_ms);
    assert!(tried.obey().is_empty());
    assert_eq!(tried.decide().detail(), "job is restarting (could not be started: no such program)");
    tried.now_ms += RESTART_BACKOFF.delay_ms(1);
    assert_eq!(tried.obey(), ["job"]);
}

/// Up to six parts, each of which depends on some of those before it.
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
        let mut tried = TriedApp::of(parts.into_iter().enumerate());
        // What the test knows by itself: parts that have ended with code 0, and those whose present start has passed.
        let (mut completed, mut passed) = (BTreeSet::new(), BTreeSet::new());
        for (event, number) in events {
            let decided = tried.decide();
            for name in &decided.start {
                let part = &tried.app.parts[name];
                prop_assert!(!tried.seen[name].running);
                prop_assert!(part.restart == Restart::Always || !completed.contains(name), "{name} runs twice");
                for (other, dependency) in part.depends_on.iter().filter(|(_, on)| !on.is_optional) {
                    let is_met = match dependency.condition {
                        Started => tried.seen[other].started_at.is_some(),
                        Healthy => tried.seen[other].running && passed.contains(other),
                        Completed => completed.contains(other),
                    };
                    prop_assert!(is_met, "{name} starts before {other}");
                }
            }
            let is_idle = decided.start.is_empty() && decided.next_ms.is_none();
            if is_idle && !tried.seen.values().any(|part| part.running) {
                prop_assert!(decided.has_ended(), "{decided:?}");
            }
            for name in tried.obey() {
                passed.remove(&name);
            }
            let name = (number % count).to_string();
            match (event, tried.seen[&name].running) {
                (0, true) => {
                    tried.end(&name, 0);
                    completed.insert(name);
                }
                (1, true) => tried.end(&name, 1),
                (2, true) => {
                    tried.answer(&name, HealthAnswer::Passed);
                    passed.insert(name);
                }
                (3, _) => {
                    let before = tried.decide();
                    tried.restart_daemon();
                    prop_assert_eq!(tried.decide(), before);
                }
                _ => tried.now_ms += RESTART_BACKOFF.delay_ms(1) * 4,
            }
        }
    }
}

#[test]
fn a_skipped_job_lets_the_others_start() {
    let mut tried = TriedApp::usual(Restart::No);
    tried.obey();
    tried.answer("db", HealthAnswer::Passed);
    tried.run.note_skipped("migrate", 0);
    assert!(tried.app.servers_awaited_through("migrate").is_empty(), "its database is healthy already");
    assert_eq!(tried.obey(), ["web"]);
    assert_eq!(tried.decide().healthy(), Some(true));
}

#[test]
fn a_job_that_is_stopped_with_its_app_has_not_succeeded() {
    for is_stopped in [false, true] {
        let mut tried = TriedApp::of([("job", part(Restart::No, &[]))]);
        tried.obey();
        if is_stopped {
            tried.run.note_stop();
        }
        tried.end("job", 0);
        tried.decide();
        assert_eq!(tried.run.has_succeeded("job"), !is_stopped);
    }
}

#[test]
fn a_job_under_once_completes_although_the_engine_is_slow() {
    let mut tried = TriedApp::of([("seed", part(Restart::OnFailure, &[]))]);
    tried.app.once.insert("seed".into());
    assert!(tried.run.is_under_way("seed"));
    tried.obey();
    tried.end("seed", 0);
    tried.run.observe(&tried.app, &tried.seen, true, tried.now_ms);
    assert!(tried.run.has_succeeded("seed") && !tried.run.is_under_way("seed"));
}

#[test]
fn a_stopped_part_is_no_trouble_and_starts_again_alone() {
    let mut tried = TriedApp::running();
    for name in ["cache", "migrate"] {
        tried.run.keep_stopped([name.to_owned()].into());
        tried.obey();
        let decided = tried.decide();
        assert_eq!((decided.parts[name].state, decided.healthy()), (PartState::Stopped, Some(true)));
        assert!(decided.start.is_empty() && !tried.seen[name].running && tried.seen["web"].running);
        tried.run.keep_stopped(BTreeSet::new());
        assert_eq!(tried.obey(), [name]);
    }
}

#[test]
fn what_needs_a_stopped_part_waits_and_moves_nothing() {
    let mut tried = TriedApp::usual(Restart::No);
    tried.run.keep_stopped(["db".to_owned()].into());
    assert_eq!(tried.obey(), ["cache"]);
    assert_eq!(tried.decide().parts["web"].to_string(), "is stopped (it waits for migrate to complete)");
    for _ in 0..6 {
        tried.crash("cache");
    }
    assert_eq!(tried.decide().crashes, 0);
}

#[test]
fn a_skipped_job_holds_the_others_until_its_server_is_ready_but_not_for_ever() {
    for is_ready in [true, false] {
        let mut tried = TriedApp::of([
            ("db", part(Restart::Always, &[])),
            ("wait-db", part(Restart::No, &[("db", on(Started))])),
            ("web", part(Restart::Always, &[("wait-db", on(Completed))])),
        ]);
        assert_eq!(tried.obey(), ["db"]);
        let until_ms = tried.now_ms + 5000;
        tried.run.note_skipped("wait-db", until_ms);
        tried.restart_daemon();
        let held = tried.decide();
        assert_eq!((held.start.len(), held.healthy(), held.next_ms), (0, None, Some(until_ms)));
        assert!(held.detail().contains("for db to be ready"), "{}", held.detail());

        if is_ready {
            tried.run.note_servers_ready("wait-db");
        } else {
            tried.now_ms = until_ms;
        }
        assert_eq!(tried.obey(), ["web"]);
    }
}

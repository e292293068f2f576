//! Radiators that work, but whose guard does not answer.

use super::fixture::*;
use thermidor_model::Command;
use thermidor_model::command::ActivationReason;
use thermidor_model::placement::{StartReason, StopReason};
use thermidor_model::telemetry::{LeaseState, MissingGuard, Readiness};

/// Takes salon's guard away, and ends mail's lease. `ended` is the epoch of which nothing runs there any more.
fn lose_guard(home: &mut Home, ended: Option<u64>) {
    let ended = ended.map(|epoch| (mail(), epoch)).into_iter().collect();
    home.missing_guards.insert(SALON, MissingGuard { ended });
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
}

fn stopped() -> Command {
    Command::Stopped { service: mail(), epoch_was: 1, node: SALON }
}

#[test]
fn a_stopping_service_starts_elsewhere_once_its_lease_and_all_that_ran_have_ended() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.release_address();

    for not_yet in [None, Some(0)] {
        lose_guard(&mut home, not_yet);
        assert_eq!(home.commands(), vec![], "its container may still run: {not_yet:?}");
    }
    assert_eq!(
        home.sentence(),
        "mail is stopping on salon, whose guard does not answer: run `systemctl start thermidor-guard` there"
    );

    lose_guard(&mut home, Some(1));
    assert_eq!(home.commands(), vec![stopped()]);
    home.observed.leases.insert(mail(), LeaseState::MayBeHeld);
    assert_eq!(home.commands(), vec![], "a guard may be back and serve");

    home.apply(stopped());
    let start = home.activate(BUREAU, ActivationReason::Heat, StartReason::Placed { wanted_w: Some(5) });
    assert_eq!(home.commands(), vec![start]);
}

#[test]
fn a_broken_volume_does_not_prove_that_a_container_has_ended() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.broken.insert(SALON);
    lose_guard(&mut home, None);
    let activates = |home: &Home| home.commands().iter().any(|c| matches!(c, Command::Activate { .. }));
    assert!(!activates(&home), "{:?}", home.commands());

    home.missing_guards.clear();
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    assert!(activates(&home), "a guard that answers has killed it: {:?}", home.commands());
}

#[test]
fn a_running_service_leaves_if_another_radiator_can_run_it_and_else_the_command_is_named() {
    let mut home = Home::running_in(SALON);
    lose_guard(&mut home, None);
    let reason =
        "mail leaves salon, whose guard does not answer: run `systemctl start thermidor-guard` there";
    let reason = reason.to_string();
    let stop = Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::NoGuard };
    assert_eq!((home.commands(), home.sentence()), (vec![stop], reason));

    for node in [BUREAU, CAVE] {
        home.images.insert(node, Readiness::Failed("no such image".into()));
    }
    lose_guard(&mut home, Some(1));
    assert_eq!(home.commands(), vec![]);
    let sentence = home.sentence();
    assert!(
        sentence.starts_with("mail is down: ") && sentence.contains("salon: its guard does not answer"),
        "{sentence}"
    );
    assert_eq!(home.remedy().unwrap(), "Run `systemctl start thermidor-guard` on salon");

    home.missing_guards.clear();
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    let reason = "mail starts on salon again after an interruption";
    assert_eq!(
        home.commands(),
        vec![home.activate(SALON, ActivationReason::Again, StartReason::Interrupted)]
    );
    assert_eq!(home.sentence(), reason);
}

#[test]
fn a_removed_service_ends_on_a_radiator_without_guard() {
    let mut home = Home::running_in(SALON);
    let mut spec = home_spec();
    spec.services.clear();
    spec.volumes.clear();
    home.declare(spec);
    lose_guard(&mut home, None);
    assert_eq!(home.commands(), vec![]);
    lose_guard(&mut home, Some(1));
    assert_eq!(home.commands(), vec![stopped()]);
}

#[test]
fn nothing_moves_to_a_radiator_without_its_guard() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0), (CAVE, 0.0)].into();
    home.missing_guards.insert(BUREAU, MissingGuard::default());
    home.observe();
    assert_eq!(home.commands(), vec![]);

    home.apply(Command::RequestMove { service: mail(), to: BUREAU });
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail will move to bureau as requested, but has to wait: its guard does not answer"
    );

    home.missing_guards.clear();
    home.observe();
    assert!(matches!(home.commands()[..], [Command::Stop { next: Some(BUREAU), .. }]));
}

#[test]
fn a_service_leaves_a_radiator_without_guard_within_seconds_and_returns_only_with_the_guard() {
    let mut home = Home::running_in(SALON);
    home.missing_guards.insert(SALON, MissingGuard::default());
    let lost_ms = home.now_ms;
    while home.active() != Some(BUREAU) {
        home.tick();
        assert!(home.now_ms < lost_ms + 2_000, "{}", home.sentence());
    }
    assert!(home.now_ms >= lost_ms + 900, "not before the lease has ended");

    home.now_ms += 3_600_000;
    home.run(5_000);
    assert_eq!((home.active(), home.state.services[&mail()].epoch), (Some(BUREAU), 2));

    home.missing_guards.clear();
    home.run(1_000);
    assert_eq!(home.active(), Some(SALON), "it wants the heat");
}

//! A lease that has run out may be renewed, and a radiator that is silent after a blackout may only lack its link.

use super::fixture::*;
use crate::placement::UNREACHABLE_TIMEOUT_MS;
use thermidor_model::Command;
use thermidor_model::app_hold::AppHold;
use thermidor_model::lease::PAUSE_MAX;
use thermidor_model::state::Off;
use thermidor_model::telemetry::{LeaseState, Readiness};

/// A home in which the salon alone has the data, and has been silent for `silent_ms`.
fn without_successor(silent_ms: u64) -> Home {
    let mut home = Home::running_in(SALON);
    home.unplug_salon();
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON].into();
    home.observed.reports.remove(&SALON);
    home.observed.silent_ms.insert(SALON, silent_ms);
    home.observed.leading_ms = 3_600_000;
    home
}

fn stops(home: &Home) -> bool {
    home.commands().iter().any(|command| matches!(command, Command::Stop { next: None, .. }))
}

#[test]
fn a_paused_service_and_its_address_stay_where_they_are() {
    let mut home = Home::running_in(SALON);
    home.observed.leases.insert(mail(), LeaseState::Paused);
    home.observed.address_lease = LeaseState::Paused;
    assert_eq!(home.commands(), vec![]);
    assert_eq!(home.sentence(), "mail is paused on salon, and goes on if its lease is renewed");

    home.unplug_salon();
    home.observed.leases.insert(mail(), LeaseState::Paused);
    home.observed.address_lease = LeaseState::Paused;
    assert_eq!(home.commands(), vec![], "although cave could take both");
}

#[test]
fn a_paused_address_does_not_follow_a_service_that_runs_elsewhere() {
    let mut home = Home::running_in(BUREAU);
    home.state.address.holder = Some(CAVE);
    assert!(matches!(home.commands()[..], [Command::HoldAddress { to: None, .. }]));
    home.observed.address_lease = LeaseState::Paused;
    assert_eq!(home.commands(), vec![]);
}

#[test]
fn a_service_that_can_run_nowhere_else_is_recorded_as_stopped_only_when_its_pause_is_over() {
    let limit_ms = PAUSE_MAX.as_secs() * 1000;
    let home = without_successor(limit_ms - 1);
    assert!(!stops(&home));
    assert!(home.remedy().is_some(), "the household learns at once that it is down");
    assert!(stops(&without_successor(limit_ms)));
}

#[test]
fn a_person_who_switches_the_silent_radiator_off_need_not_wait_for_the_end_of_the_pause() {
    let mut home = without_successor(UNREACHABLE_TIMEOUT_MS);
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync.insert(CAVE);
    let cave = home.observed.reports.get_mut(&CAVE).unwrap();
    cave.images.insert(mail(), Readiness::Failed("no such image".into()));
    assert!(!stops(&home));

    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    assert!(stops(&home));
}

#[test]
fn a_silent_member_keeps_its_hold_on_an_app_during_the_grace() {
    let mut home = Home::running_in(SALON);
    home.state.overrides.holds.insert(7, AppHold { app: mail(), holder: CAVE, parts: [].into() });
    home.observed.silent_ms.insert(CAVE, 120_000);
    home.observed.leading_ms = 3_600_000;
    let release = Command::ReleaseApp { id: 7 };
    assert!(home.commands().contains(&release));
    home.observed.is_in_grace = true;
    assert!(!home.commands().contains(&release));
}

#[test]
fn a_blackout_of_ten_minutes_costs_no_vote_and_no_replica() {
    let mut home = Home::running_in(SALON);
    home.observed.reports.remove(&CAVE);
    home.observed.silent_ms.insert(CAVE, 610_000);
    home.observed.leading_ms = 3_600_000;
    assert_ne!(home.plan().actions, vec![], "cave would be forgotten");
    home.observed.count_from_blackout(1_000);
    assert_eq!(home.plan().actions, vec![]);
}

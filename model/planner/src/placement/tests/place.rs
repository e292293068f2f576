//! `place:` in home.yaml, and what comes of `move` and `off`.

use super::fixture::*;
use crate::placement::{Action, MoveObstacle, move_obstacle, off_warnings};
use thermidor_model::placement::StopReason;
use thermidor_model::restore::Restore;
use thermidor_model::spec::{ElementSpec, HomeSpec, SwitchSpec};
use thermidor_model::state::Off;
use thermidor_model::telemetry::{Readiness, ReplicaState};
use thermidor_model::{Command, NodeId};

fn placed(only: &[&str], never: &[&str], replicas: u32) -> HomeSpec {
    let mut spec = home_spec();
    let place = &mut spec.services.get_mut(&mail()).unwrap().place;
    place.only = only.iter().copied().map(radiator).collect();
    place.never = never.iter().copied().map(radiator).collect();
    spec.volumes.insert(maildir(), thermidor_model::testing::volume_spec(1 << 30, replicas));
    spec
}

/// Runs a home with this spec, in which the salon wants the most heat.
fn running(spec: HomeSpec) -> Home {
    let mut home = Home::of_three();
    home.declare(spec);
    home.demand_w.insert(SALON, 100.0);
    home.run(10_000);
    home
}

fn holders(home: &Home) -> Vec<NodeId> {
    home.state.volumes[&maildir()].replicas.keys().copied().collect()
}

#[test]
fn place_limits_where_a_service_runs_and_where_its_data_is() {
    let outcome = |only, never, replicas| {
        let home = running(placed(only, never, replicas));
        assert!(home.state.volumes[&maildir()].in_sync.iter().eq(&holders(&home)));
        assert_eq!(home.commands(), []);
        (home.active().unwrap(), holders(&home))
    };

    assert_eq!(outcome(&["cave"], &[], 3), (CAVE, vec![CAVE]));
    assert_eq!(outcome(&["cave"], &[], 1), (CAVE, vec![CAVE]));
    assert_eq!(outcome(&["salon", "cave"], &[], 2), (SALON, vec![SALON, CAVE]));
    assert_eq!(outcome(&[], &["bureau"], 3), (SALON, vec![SALON, CAVE]));
}

#[test]
fn a_service_with_one_replica_follows_a_change_of_its_place() {
    for (only, never) in [(&["cave"][..], &[][..]), (&[], &["salon", "bureau"])] {
        let mut home = running(placed(&[], &[], 1));
        assert_eq!(holders(&home), [SALON]);
        home.declare(placed(only, never, 1));
        home.run(10_000);
        assert_eq!((home.active(), holders(&home)), (Some(CAVE), vec![CAVE]));
    }
}

#[test]
fn a_replica_that_replaces_another_is_not_removed_during_its_resync() {
    let mut home = running(placed(&["salon", "bureau"], &[], 2));
    home.declare(placed(&["salon", "cave"], &[], 2));
    for _ in 0..5 {
        home.decide();
        assert_eq!(holders(&home), [SALON, BUREAU, CAVE]);
    }
    home.run(1_000);
    assert_eq!(holders(&home), [SALON, CAVE]);
}

#[test]
fn the_full_disk_of_the_only_allowed_radiator_stays_in_sync() {
    let drops = |disk_full| {
        let mut home = running(placed(&[], &[], 3));
        home.declare(placed(&["salon"], &[], 3));
        let epoch_was = home.state.services[&mail()].epoch;
        home.apply(Command::Stop { service: mail(), epoch_was, next: None, reason: StopReason::Requested });
        home.apply(Command::Stopped { service: mail(), epoch_was, node: SALON });

        home.observe();
        let replica = home.observed.reports.get_mut(&SALON).unwrap().replicas.get_mut(&maildir()).unwrap();
        replica.state = ReplicaState::Failed("it can't write".into());
        replica.disk_full = disk_full;
        home.commands().iter().any(|command| matches!(command, Command::DropFromSet { node: SALON, .. }))
    };
    assert!(!drops(true) && drops(false));
}

#[test]
fn a_service_that_may_run_nowhere_else_stops_only_for_a_power_off() {
    let mut home = running(placed(&[], &[], 3));
    home.declare(placed(&["salon"], &[], 3));
    let warnings =
        |home: &Home, node, power_off| off_warnings(&home.state, &home.observed, home.now(), node, power_off);
    assert!(warnings(&home, SALON, false)[0].starts_with("mail goes on running on salon"));
    assert!(warnings(&home, SALON, true)[0].starts_with("mail stops until salon is on again"));
    assert!(warnings(&home, BUREAU, false).is_empty());
    assert!(warnings(&Home::running_in(SALON), SALON, false).is_empty());

    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    home.run(5_000);
    assert_eq!(home.active(), Some(SALON));

    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: true } });
    home.run(5_000);
    assert_eq!(home.active(), None);
    assert_eq!(home.remedy().unwrap(), "Run `thermidor on salon`");

    home.apply(Command::On { node: SALON });
    home.run(5_000);
    assert_eq!(home.active(), Some(SALON));
}

#[test]
fn a_power_off_warns_of_the_heater_that_then_stays_cold() {
    let mut spec = home_spec();
    let switch = SwitchSpec::Mqtt { topic: "plug".into(), on: "ON".into(), off: "OFF".into() };
    spec.radiators.get_mut(&radiator("bureau")).unwrap().heating.element =
        Some(ElementSpec { power_w: 1000.0, switch, lacks_timer: false, reports: None });
    let home = running(spec);
    let warnings = |node, power_off| off_warnings(&home.state, &home.observed, home.now(), node, power_off);
    assert!(warnings(BUREAU, true)[0].starts_with("nothing switches the heater of bureau on"));
    assert!(warnings(BUREAU, false).is_empty() && warnings(CAVE, true).is_empty());
}

#[test]
fn a_move_that_cannot_happen_has_its_reason() {
    let obstacle = |change: fn(&mut Home)| {
        let mut home = Home::running_in(SALON);
        change(&mut home);
        home.observe();
        match move_obstacle(&home.state, &home.observed, home.now(), &mail(), CAVE) {
            None => "none".to_string(),
            Some(MoveObstacle::Image(reason)) => format!("image: {reason}"),
            Some(MoveObstacle::Passing { reason, .. }) => format!("passing: {reason}"),
            Some(MoveObstacle::Lasting { reason, .. }) => format!("lasting: {reason}"),
        }
    };

    assert_eq!(obstacle(|_| {}), "none");
    assert_eq!(
        obstacle(|h| h.declare(placed(&["salon"], &[], 3))),
        "lasting: excluded by `place: only` in home.yaml"
    );
    assert_eq!(
        obstacle(|h| h.images.extend([(CAVE, Readiness::Failed("no image".into()))])),
        "lasting: no image"
    );
    assert_eq!(obstacle(|h| h.images.extend([(CAVE, Readiness::Preparing("pull".into()))])), "image: pull");

    let without_engine = |h: &mut Home| {
        h.images.insert(CAVE, Readiness::Preparing("no engine".into()));
        h.engine_away_ms.insert(CAVE, 2_000);
    };
    assert_eq!(obstacle(without_engine), "passing: no engine");

    let silent = |h: &mut Home| {
        h.alive.remove(&CAVE);
        h.observed.silent_ms.insert(CAVE, 5_000);
    };
    assert_eq!(obstacle(silent), "passing: no recent report");

    assert_eq!(obstacle(|h| h.state.overrides.stopped.extend([mail()])), "lasting: mail is stopped");
    let crashed =
        |h: &mut Home| h.state.services.get_mut(&mail()).unwrap().avoid.extend([(CAVE, h.now_ms + 1)]);
    assert_eq!(obstacle(crashed), "lasting: it kept crashing there a short while ago");
}

#[test]
fn a_radiator_without_a_replica_is_not_said_to_be_out_of_sync() {
    let home = running(placed(&[], &[], 2));
    let replicas = &home.state.volumes[&maildir()].replicas;
    let to = [BUREAU, CAVE].into_iter().find(|node| !replicas.contains_key(node)).unwrap();
    assert_eq!(home.words_for(to), "no replica of maildir");
    assert_eq!(move_obstacle(&home.state, &home.observed, home.now(), &mail(), to), None);
}

#[test]
fn a_service_with_an_unreplicated_volume_stops_for_a_power_off_and_finds_its_data_again() {
    let mut spec = home_spec();
    let volume = spec.volumes.get_mut(&maildir()).unwrap();
    *volume = thermidor_model::testing::volume_spec(volume.size_bytes, 1);
    volume.driver = thermidor_model::spec::VolumeDriver::Local;
    let mut home = running(spec);
    let node = home.active().unwrap();
    let replicas = home.state.volumes[&maildir()].replicas.clone();

    let warnings = off_warnings(&home.state, &home.observed, home.now(), node, true);
    assert!(warnings[0].ends_with("has `replication: none`"), "{warnings:?}");

    for (power_off, active) in [(false, Some(node)), (true, None)] {
        home.apply(Command::Off { node, off: Off { until_ms: None, power_off } });
        home.run(40_000);
        assert_eq!((home.active(), &home.state.volumes[&maildir()].replicas), (active, &replicas));
    }

    let mut unplugged = home.observed.clone();
    unplugged.leader = if node == SALON { BUREAU } else { SALON };
    unplugged.reports.remove(&node);
    unplugged.silent_ms.insert(node, 2 * home.state.timing.forget_after_ms);
    let actions = crate::placement::plan(&home.state, &unplugged, home.now()).actions;
    let adds_replica = |it: &Action| matches!(it, Action::Propose(Command::AddReplica { .. }));
    assert!(!actions.iter().any(adds_replica), "an empty folder takes the place of the data: {actions:?}");

    let mut restoring = home.state.clone();
    restoring.restores.insert(mail(), Restore::new(1, Default::default(), false, 0));
    let actions = crate::placement::plan(&restoring, &unplugged, home.now()).actions;
    assert!(actions.iter().any(adds_replica), "a backup has no folder to be restored into: {actions:?}");

    home.apply(Command::On { node });
    home.run(5_000);
    assert_eq!(home.active(), Some(node));
}

//! Replicas, the floating address, voters, and `off --until`.

use super::fixture::*;
use crate::placement::{Action, replica_id};
use thermidor_model::placement::{BrokenVolume, Compulsion, StopReason, Unwelcome};
use thermidor_model::replica::Position;
use thermidor_model::state::{Off, Role};
use thermidor_model::telemetry::LeaseState;
use thermidor_model::{Command, ReplicaId, testing};

#[test]
fn a_broken_replica_is_dropped_removed_and_created_again() {
    let mut home = Home::running_in(SALON);
    let old = home.state.volumes[&maildir()].replicas[&CAVE];
    home.broken.insert(CAVE);
    home.observe();

    let volume = home.state.volumes[&maildir()].clone();
    let drop = Command::DropFromSet {
        volume: maildir(),
        epoch: volume.epoch,
        set_was: volume.set_version,
        node: CAVE,
        passed_over_at: None,
    };
    assert_eq!(home.commands(), vec![drop.clone()]);

    // The primary proposed the drop, and its clock is ahead.
    home.now_ms += 60_000;
    home.apply(drop);
    home.now_ms -= 60_000;
    home.observe();
    assert_eq!(home.commands(), vec![], "what it reports may be of before");

    home.now_ms += 3_100;
    home.observe();
    let remove = Command::RemoveReplica { volume: maildir(), set_was: volume.set_version + 1, node: CAVE };
    assert_eq!(home.commands(), vec![remove.clone()]);

    home.apply(remove);
    assert_eq!(home.commands(), vec![], "not at once: a broken disk must not fill the log");
    testing::flood(&mut home.state);
    assert_eq!(home.commands(), vec![], "other events do not end the pause");

    home.broken.clear();
    home.now_ms += 11_000;
    home.observed.reports.clear();
    home.observe();
    let id = replica_id(&home.state, &maildir(), CAVE, volume.set_version + 2);
    assert_ne!(id, old);
    assert_eq!(
        home.commands(),
        vec![Command::AddReplica { volume: maildir(), set_was: volume.set_version + 2, node: CAVE, id }]
    );
}

#[test]
fn a_radiator_that_joins_again_gets_a_replica_at_once() {
    let mut home = Home::running_in(SALON);
    let volume = maildir();
    let epoch = home.state.volumes[&maildir()].epoch;
    let set_was = home.state.volumes[&volume].set_version;
    home.apply(Command::DropFromSet { volume, epoch, set_was, node: CAVE, passed_over_at: None });
    home.apply(Command::RemoveReplica { volume: maildir(), set_was: set_was + 1, node: CAVE });
    home.observe();
    let added = |home: &Home| {
        home.commands()
            .into_iter()
            .find_map(|c| if let Command::AddReplica { node, .. } = c { Some(node) } else { None })
    };
    assert_eq!(added(&home), None, "its disk may keep failing");

    home.apply(Command::Leave { node: CAVE });
    let again = testing::join(&mut home.state, "cave", Role::Radiator);
    home.alive.insert(again);
    home.observe();
    assert_eq!(added(&home), Some(again), "it may have another disk");
}

#[test]
fn a_replica_is_not_dropped_if_the_other_one_is_unchecked() {
    let mut home = Home::running_in(SALON);
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON, CAVE].into();
    home.broken.insert(CAVE);
    home.observe();
    home.observed.reports.get_mut(&SALON).unwrap().replicas.clear();
    home.observed.reports.get_mut(&BUREAU).unwrap().replicas.clear();
    assert_eq!(home.commands(), vec![], "after a power cut, the salon's disk may be the older one");
    home.observe();
    assert!(matches!(home.commands()[..], [Command::DropFromSet { node: CAVE, .. }]));
}

#[test]
fn the_last_good_replica_is_never_removed() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.release_address();
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    home.broken = [SALON, BUREAU, CAVE].into();
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert!(
        home.sentence().contains("bureau, cave, salon: volume maildir is unusable: image missing"),
        "{}",
        home.sentence()
    );
}

#[test]
fn a_broken_disk_moves_the_service_away() {
    let mut home = Home::running_in(SALON);
    home.broken.insert(SALON);
    home.observe();
    let reason =
        "mail leaves salon for bureau: salon can't run it (volume maildir is unusable: image missing)";
    let broken = Unwelcome::BrokenVolume(BrokenVolume { volume: maildir(), error: "image missing".into() });
    assert_eq!(home.commands(), vec![home.stop(BUREAU, StopReason::Forced(Compulsion::Unwelcome(broken)))]);
    assert_eq!(home.sentence(), reason);

    home.run(1_000);
    assert_eq!(home.active(), Some(BUREAU));
    assert!(home.state.services[&mail()].moved_ms.is_empty(), "that was no heat move");
}

#[test]
fn a_removed_replica_is_replaced_and_surplus_ones_are_removed() {
    let mut home = Home::declared(|spec| spec.volumes.get_mut(&maildir()).unwrap().replicas = 2);
    home.demand_w.insert(BUREAU, 50.0);
    home.run(5_000);
    let holders: Vec<u64> = home.state.volumes[&maildir()].replicas.keys().copied().collect();
    assert_eq!(holders, vec![SALON, BUREAU]);

    home.apply(Command::Leave { node: SALON });
    home.observed.leader = BUREAU;
    home.alive = [BUREAU, CAVE].into();
    home.run(12_000);
    let holders: Vec<u64> = home.state.volumes[&maildir()].in_sync.iter().copied().collect();
    assert_eq!(holders, vec![BUREAU, CAVE]);

    let mut spec = home_spec();
    spec.volumes.get_mut(&maildir()).unwrap().replicas = 1;
    spec.volumes.get_mut(&maildir()).unwrap().durability = 1;
    home.declare(spec);
    home.run(12_000);
    let volume = &home.state.volumes[&maildir()];
    assert_eq!(volume.replicas.keys().copied().collect::<Vec<_>>(), vec![BUREAU], "the active's stays");
}

#[test]
fn a_replica_on_a_long_silent_radiator_is_replaced() {
    let mut home = Home::declared(|spec| spec.volumes.get_mut(&maildir()).unwrap().replicas = 2);
    home.demand_w.insert(SALON, 50.0);
    home.run(5_000);
    assert!(!home.state.volumes[&maildir()].replicas.contains_key(&CAVE));

    home.alive.remove(&BUREAU);
    home.run(20_000);
    assert!(!home.state.volumes[&maildir()].replicas.contains_key(&CAVE), "it may be back soon");

    home.now_ms += 700_000;
    home.observed.leading_ms += 700_000;
    home.observed.silent_ms.insert(BUREAU, 700_000);
    home.run(2_000);
    assert!(home.state.volumes[&maildir()].in_sync.contains(&CAVE));

    home.alive.insert(BUREAU);
    home.run(15_000);
    assert_eq!(
        home.state.volumes[&maildir()].replicas.len(),
        2,
        "back, it is one too many or takes the place"
    );
}

#[test]
fn a_replica_that_may_have_the_latest_writes_is_never_surplus() {
    let mut home = Home::running_in(SALON);
    let volume = home.state.volumes[&maildir()].clone();
    let epoch = volume.epoch;
    let set_was = volume.set_version;
    let passed_over_at = Some(Position { epoch, seq: 7 });
    home.apply(Command::DropFromSet { volume: maildir(), epoch, set_was, node: BUREAU, passed_over_at });

    let mut spec = home_spec();
    spec.volumes.get_mut(&maildir()).unwrap().replicas = 1;
    home.declare(spec);
    let set_was = home.state.volumes[&maildir()].set_version;
    let remove = Command::RemoveReplica { volume: maildir(), set_was, node: CAVE };
    assert_eq!(home.commands(), vec![remove.clone()]);

    home.apply(remove);
    assert_eq!(home.commands(), vec![], "bureau's stays");
}

#[test]
fn identities_differ_by_volume_member_and_version() {
    let home = Home::declared(|_| {});
    let id = |node, version| replica_id(&home.state, &maildir(), node, version);
    assert_eq!(id(1, 0), id(1, 0));
    let mut ids: Vec<ReplicaId> = vec![id(1, 0), id(2, 0), id(1, 1)];
    ids.push(replica_id(&home.state, &thermidor_model::VolumeName::new("other").unwrap(), 1, 0));
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 4);
}

#[test]
fn a_failover_moves_the_address_with_the_main_service() {
    let mut home = Home::running_in(SALON);
    assert_eq!(home.state.address.holder, Some(SALON));
    // The living radiator with the lowest number is not the one to which the service fails over.
    home.unplug_salon();
    home.observed.address_lease = LeaseState::Ended;
    let to = home.commands().into_iter().find_map(|c| match c {
        Command::HoldAddress { to, .. } => Some(to),
        _ => None,
    });
    assert_eq!(to, Some(Some(CAVE)));
}

#[test]
fn a_radiator_that_briefly_lost_the_address_gets_it_back_in_a_new_epoch() {
    let mut home = Home::running_in(SALON);
    let epoch_was = home.state.address.epoch;
    home.observed.address_lease = LeaseState::Ended;
    assert_eq!(home.commands(), vec![], "it has not asked for this epoch yet");
    home.observed.address_given_back = true;
    assert_eq!(home.commands(), vec![Command::HoldAddress { epoch_was, to: Some(SALON) }]);
}

#[test]
fn the_address_moves_only_after_its_lease_has_ended() {
    let mut home = Home::running_in(SALON);
    assert_eq!(home.state.address.holder, Some(SALON), "with the first service");
    home.apply(home.stop(BUREAU, StopReason::Requested));

    // The move ends before the address was asked to go along.
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    let start = home.commands().into_iter().find(|it| matches!(it, Command::Activate { .. }));
    home.apply(start.unwrap());
    home.run(1_000);
    assert_eq!((home.active(), home.state.address.holder), (Some(BUREAU), Some(SALON)), "it stays");

    home.observed.address_lease = LeaseState::Ended;
    let epoch_was = home.state.address.epoch;
    let hold = |to| Command::HoldAddress { epoch_was, to };
    assert_eq!(home.commands(), vec![hold(Some(BUREAU))]);

    home.observed.address_lease = LeaseState::MayBeHeld;
    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    assert_eq!(home.commands(), vec![hold(None)], "one that goes off gives it back");

    let mut spec = home_spec();
    spec.address = None;
    home.declare(spec);
    assert_eq!(home.commands(), vec![hold(None)], "no address, no holder");
}

#[test]
fn a_radiator_that_is_switched_off_keeps_the_address_until_the_services_run_elsewhere_or_fail_to_start() {
    let mut home = Home::running_in(SALON);
    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    // Without a next radiator, the address can't go along.
    home.apply(Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::Requested });
    assert_eq!(home.commands(), vec![], "it is stopping");

    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    let start = home.commands();
    assert!(matches!(start[..], [Command::Activate { to: BUREAU, .. }]), "{start:?}");
    home.apply(start[0].clone());
    assert_eq!(home.commands(), vec![], "its clients are parked in salon");

    let let_go = vec![Command::HoldAddress { epoch_was: home.state.address.epoch, to: None }];
    let begun_ms = home.now_ms;
    home.now_ms += home.state.timing.park_timeout_ms;
    assert_eq!(home.commands(), let_go, "nobody is parked any more");

    home.now_ms = begun_ms;
    home.observe();
    assert_eq!(home.commands(), let_go, "it runs");
}

#[test]
fn the_address_goes_along_with_a_planned_move() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    let epoch_was = home.state.address.epoch;
    let release = Command::HoldAddress { epoch_was, to: None };
    assert_eq!(home.commands(), vec![release.clone()]);
    home.apply(release);
    assert_eq!(home.commands(), vec![], "salon drains it");

    home.observed.address_lease = LeaseState::Ended;
    let hold = Command::HoldAddress { epoch_was: epoch_was + 1, to: Some(BUREAU) };
    assert_eq!(home.commands(), vec![hold.clone()], "mail is still stopping on salon");

    home.apply(hold);
    home.run(10_000);
    assert_eq!((home.active(), home.state.address.epoch), (Some(BUREAU), epoch_was + 2), "it moves once");
}

#[test]
fn a_limited_off_period_ends_automatically() {
    let mut home = Home::running_in(SALON);
    let until_ms = Some(home.now_ms + 60_000);
    home.apply(Command::Off { node: CAVE, off: Off { until_ms, power_off: false } });
    assert_eq!(home.commands(), vec![]);
    home.now_ms += 60_000;
    assert_eq!(home.commands(), vec![Command::On { node: CAVE }]);
}

#[test]
fn power_off_moves_services_then_leadership_then_the_vote() {
    let mut home = Home::running_in(SALON);
    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: true } });
    home.observe();
    assert!(matches!(
        home.plan().actions[..],
        [Action::Propose(Command::Stop { next: Some(BUREAU), .. }), ..]
    ));
    assert!(!home.plan().actions.iter().any(|a| !matches!(a, Action::Propose(_))));

    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    let start = home.commands().into_iter().find(|c| matches!(c, Command::Activate { .. })).unwrap();
    home.apply(start);
    home.observe();

    // Of the two members that are left, only the active's radiator votes.
    assert_eq!(home.plan().actions[0], Action::TransferLeader(BUREAU));
    home.observed.leader = BUREAU;
    assert_eq!(home.plan().actions[0], Action::SetVoters([BUREAU].into()));
}

//! One situation each, with the complete list of actions and the explanation.

use super::fixture::*;
use crate::placement::{AVOID_MS, FIRST_START_WAIT_MS, UNREACHABLE_TIMEOUT_MS, stop_for_promotion};
use std::collections::BTreeSet;
use thermidor_model::command::ActivationReason;
use thermidor_model::placement::{Compulsion, Fault, Gain, Hindrance, StartReason, StopReason, Unwelcome};
use thermidor_model::restore::{Restore, RestoreOptions, RestoreStage};
use thermidor_model::state::{Off, Phase};
use thermidor_model::telemetry::{LeaseState, Readiness};
use thermidor_model::{Command, Outcome, Proposal};

#[test]
fn a_gain_below_the_threshold_moves_nothing_and_is_explained() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 80.0), (BUREAU, 120.0), (CAVE, 10.0)].into();
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 40 W more, but a move needs 60 W (`move_gain_w`)"
    );

    home.demand_w.insert(BUREAU, 20.0);
    home.observe();
    assert_eq!(home.sentence(), "mail stays on salon: salon wants 80 W, and no other radiator is better");
}

#[test]
fn a_service_stopped_by_a_person_stays_down_until_it_is_started() {
    let mut home = Home::running_in(SALON);
    let set = |home: &mut Home, stopped| {
        let command = Command::SetStopped { service: mail(), stopped };
        assert_eq!(home.state.apply(&Proposal { at_ms: home.now_ms, command }), Outcome::Done);
    };

    set(&mut home, true);
    home.observe();
    let reason = "mail is stopping on salon: it was stopped by command".to_string();
    let stop = Command::Stop { service: mail(), epoch_was: 1, next: None, reason: StopReason::Commanded };
    assert_eq!((home.commands(), home.sentence()), (vec![stop.clone()], reason));

    home.state.apply(&Proposal { at_ms: home.now_ms, command: stop });
    assert_eq!(home.commands(), vec![], "salon reports the end");

    let stopped = Command::Stopped { service: mail(), epoch_was: 1, node: SALON };
    home.state.apply(&Proposal { at_ms: home.now_ms, command: stopped });
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert!(home.sentence().contains("`thermidor service start mail` starts it"));

    set(&mut home, false);
    assert!(matches!(home.commands()[..], [Command::Activate { .. }]));
}

#[test]
fn a_service_moves_for_heat_after_its_minimum_stay() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 80.0), (BUREAU, 200.0), (CAVE, 10.0)].into();
    home.observe();
    let reason = "mail moves from salon to bureau: bureau wants 120 W more";
    assert_eq!(
        home.commands(),
        vec![home.stop(BUREAU, StopReason::Gain(Gain::MoreWanted { radiator: "bureau".into(), watts: 120 }))]
    );
    assert_eq!(home.sentence(), reason);

    home.state.services.get_mut(&mail()).unwrap().since_ms = home.now_ms - 60_000;
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 120 W more, but it stays for 30 min after a start (`minimum_stay`)"
    );
}

#[test]
fn heat_does_not_interrupt_a_restore() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0)].into();
    home.observe();
    let restore = Restore::new(1, RestoreOptions::default(), false, 0);
    home.state.restores.insert(mail(), restore);
    assert_eq!(home.commands(), vec![]);
    assert_eq!(home.sentence(), "mail stays on salon: its data is being restored");

    home.state.restores.get_mut(&mail()).unwrap().stage = RestoreStage::Swapped;
    assert!(matches!(home.commands()[..], [Command::Stop { next: Some(BUREAU), .. }]));
}

#[test]
fn a_clock_set_back_does_not_block_moves() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0)].into();
    home.observe();
    home.state.services.get_mut(&mail()).unwrap().since_ms = home.now_ms + 3_600_000;
    assert!(matches!(home.commands()[..], [Command::Stop { next: Some(BUREAU), .. }]));
}

#[test]
fn demand_above_a_radiators_power_does_not_count() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 240.0), (BUREAU, 900.0)].into();
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 10 W more, but a move needs 60 W (`move_gain_w`)"
    );
}

#[test]
fn moves_for_heat_are_limited_per_day() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0)].into();
    home.state.services.get_mut(&mail()).unwrap().moved_ms = vec![home.now_ms - 1000; 6];
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 200 W more, but heat has moved it 6 times in 24 hours (`moves_per_day`)"
    );

    home.state.services.get_mut(&mail()).unwrap().moved_ms = vec![home.now_ms - 25 * 3_600_000; 6];
    assert_eq!(home.commands().len(), 1);
}

#[test]
fn a_new_leader_moves_nothing_for_heat_before_all_have_reported() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 200.0)].into();
    home.observe();
    home.observed.leading_ms = 200;
    home.observed.reports.remove(&CAVE);
    home.observed.silent_ms.remove(&CAVE);
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 200 W more, but not all radiators have reported yet"
    );
}

#[test]
fn an_unknown_heat_demand_moves_nothing() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(BUREAU, 200.0)].into();
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(home.sentence(), "mail stays on salon: nothing calls for a move");

    home.state.declared.as_mut().unwrap().spec.heating.filler.push(thermidor_model::spec::FillerSpec::Load);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: no sensor says whether salon wants heat, so heat does not move it"
    );

    home.demand_w = [(SALON, -100.0)].into();
    home.observe();
    assert_eq!(home.commands(), vec![]);

    home.demand_w = [(SALON, f64::NAN), (BUREAU, f64::INFINITY)].into();
    home.observe();
    assert_eq!(home.commands(), vec![], "nonsense is not known either");
}

#[test]
fn a_start_with_unknown_heat_demand_is_explained_in_one_sentence() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    home.demand_w.clear();
    home.observe();
    assert_eq!(home.sentence(), "mail starts on bureau");
}

#[test]
fn heat_from_other_services_reduces_the_demand() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 80.0), (BUREAU, 200.0)].into();
    home.observe();

    let mut other = home.state.services[&mail()].clone();
    other.active = Some(BUREAU);
    home.state.services.insert(service("notes"), other);
    let mut spec = home.state.declared.clone().unwrap();
    spec.spec.services.insert(service("notes"), service_spec(None));
    home.state.declared = Some(spec);
    home.observed.reports.get_mut(&BUREAU).unwrap().service_w.insert(service("notes"), 90.0);

    assert_eq!(
        home.sentence(),
        "mail stays on salon: bureau wants 30 W more, but a move needs 60 W (`move_gain_w`)"
    );
}

#[test]
fn the_epoch_is_never_raised_before_the_lease_has_ended() {
    let mut home = Home::running_in(SALON);
    home.alive = [BUREAU, CAVE].into();
    home.observed.leader = BUREAU;
    home.observed.silent_ms.insert(SALON, 5_000);
    home.observed.reports.remove(&SALON);
    home.observed.leases.insert(mail(), LeaseState::MayBeHeld);
    assert_eq!(home.commands(), vec![]);

    home.observed.leases.clear();
    assert_eq!(home.commands(), vec![], "an unknown lease may be held");

    home.observed.leases.insert(mail(), LeaseState::Ended);
    let reason = "mail fails over to bureau: salon is unreachable";
    assert_eq!(
        home.commands(),
        vec![home.activate(
            BUREAU,
            ActivationReason::Failover,
            StartReason::Lost(Fault::Unreachable { radiator: "salon".into() })
        )]
    );
    assert_eq!(home.sentence(), reason);
}

#[test]
fn a_failover_ignores_heat_and_needs_an_in_sync_replica() {
    let mut home = Home::running_in(SALON);
    home.demand_w.clear();
    home.unplug_salon();
    let reason = "mail fails over to cave: salon is unreachable";
    assert_eq!(
        home.commands(),
        vec![home.activate(
            CAVE,
            ActivationReason::Failover,
            StartReason::Lost(Fault::Unreachable { radiator: "salon".into() })
        )]
    );
    assert_eq!(home.sentence(), reason);

    home.alive = [BUREAU].into();
    home.observed.reports.remove(&CAVE);
    home.observed.reports.remove(&SALON);
    home.observed.silent_ms = [(CAVE, 5_000), (SALON, 5_000)].into();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail is down: salon, cave: no recent report; bureau: not in sync for maildir; \
         salon, cave have the latest data of maildir"
    );
    assert_eq!(home.remedy().as_deref(), Some("Bring salon or cave back, or see `thermidor volume promote`"));
}

#[test]
fn a_stop_is_recorded_when_the_last_in_sync_radiator_stays_silent_so_that_an_older_replica_can_be_promoted() {
    let mut home = Home::running_in(SALON);
    let volume = maildir();
    home.unplug_salon();
    home.state.volumes.get_mut(&volume).unwrap().in_sync = [SALON].into();
    home.observed.silent_ms.insert(SALON, UNREACHABLE_TIMEOUT_MS - 1);
    home.observed.leading_ms = 60_000;

    let stop = |home: &Home| stop_for_promotion(&home.state, &home.observed, &volume, BUREAU);
    assert_eq!(stop(&home), None, "it may come back at any moment");
    home.observed.silent_ms.insert(SALON, UNREACHABLE_TIMEOUT_MS);
    home.observed.leading_ms = 5_000;
    assert_eq!(stop(&home), None, "a fresh leader has not heard for long who is there");
    home.observed.leading_ms = 60_000;

    let promote = |home: &Home| {
        let v = &home.state.volumes[&volume];
        let epoch = v.epoch;
        let set_was = v.set_version;
        Command::Promote { volume: volume.clone(), epoch, set_was, node: BUREAU, positions: [].into() }
    };
    let apply = |home: &mut Home, command: Command| {
        let outcome = home.state.apply(&Proposal { at_ms: home.now_ms, command });
        assert_eq!(home.state.check(), Vec::<String>::new());
        outcome
    };

    let early = promote(&home);
    assert!(matches!(apply(&mut home, early), Outcome::Refused(_)), "the home still names it");
    assert_eq!(stop_for_promotion(&home.state, &home.observed, &volume, SALON), None, "it is not older");

    home.apply(stop(&home).unwrap());
    for command in home.commands() {
        home.apply(command);
    }
    assert_eq!(home.state.services[&mail()].active, None);
    assert_eq!(home.state.services[&mail()].moving, None, "other services may move");
    assert_eq!(home.commands(), vec![], "nobody else has the data");
    assert!(home.sentence().contains("alone has the latest data of maildir"), "{}", home.sentence());

    let promoted = promote(&home);
    assert!(matches!(apply(&mut home, promoted), Outcome::Set(_)));
    assert!(
        matches!(home.commands()[..], [Command::Activate { to: BUREAU, .. }, ..]),
        "{:?}",
        home.commands()
    );
}

#[test]
fn an_active_that_only_lost_its_lease_starts_again() {
    let mut home = Home::running_in(SALON);
    home.observed.leases.insert(mail(), LeaseState::Ended);

    assert_eq!(
        home.commands(),
        vec![home.activate(SALON, ActivationReason::Again, StartReason::Interrupted)]
    );

    let service = home.state.services.get_mut(&mail()).unwrap();
    service.since_ms = home.now_ms - 1_000;
    assert_eq!(home.commands(), vec![], "it is given the time to ask for its lease");
    assert_eq!(home.sentence(), "mail is starting on salon");

    home.state.services.get_mut(&mail()).unwrap().since_ms = home.now_ms - 5_000;
    let elsewhere = StartReason::Lost(Fault::Unfit { radiator: "salon".into() });
    assert_eq!(home.commands(), vec![home.activate(BUREAU, ActivationReason::Unfit, elsewhere)]);

    home.images =
        [(BUREAU, Readiness::Preparing("building".into())), (CAVE, Readiness::Failed("no".into()))].into();
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    assert_eq!(
        home.commands(),
        vec![home.activate(SALON, ActivationReason::Again, StartReason::Interrupted)],
        "nobody else can"
    );
}

#[test]
fn when_the_whole_home_starts_the_radiator_that_is_ready_first_does_not_take_every_service() {
    let mut home = Home::running_in(SALON);
    home.images.insert(SALON, Readiness::Preparing("not checked yet".into()));
    home.observe();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    home.observed.leading_ms = 500;
    assert_eq!(home.sentence(), "mail is starting on salon");

    home.observed.reports.get_mut(&SALON).unwrap().engine_away_ms = 100;
    assert!(home.sentence().starts_with("mail fails over"), "nobody waits for an engine that is away");

    home.observed.reports.remove(&SALON);
    assert_eq!(home.sentence(), "mail is starting on salon");
    home.observed.leading_ms = FIRST_START_WAIT_MS;
    assert!(home.sentence().starts_with("mail fails over"), "{}", home.sentence());

    home.unplug_salon();
    home.observed.leading_ms = 500;
    assert!(home.sentence().starts_with("mail fails over"), "nobody waits for a radiator that is off");
}

#[test]
fn a_silent_daemon_with_a_valid_lease_moves_nothing() {
    let mut home = Home::running_in(SALON);
    home.demand_w = [(SALON, 0.0), (BUREAU, 250.0)].into();
    home.observe();
    home.observed.leader = BUREAU;
    home.observed.reports.remove(&SALON);
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: the daemon there does not report, but the service may still run there"
    );
}

#[test]
fn a_crashing_service_moves_or_is_reported() {
    let mut home = Home::running_in(SALON);
    home.deadly.insert(SALON, 5);
    home.observe();
    let reason = "mail leaves salon for bureau: it keeps crashing on salon (exit code 1)";
    let avoid =
        Command::Avoid { service: mail(), epoch_was: 1, node: SALON, until_ms: home.now_ms + AVOID_MS };
    assert_eq!(
        home.commands(),
        vec![
            avoid,
            home.stop(BUREAU, StopReason::Forced(Compulsion::Crashing { error: "exit code 1".into() }))
        ]
    );
    assert_eq!(home.sentence(), reason);

    home.images = [(BUREAU, Readiness::Preparing("image is being built".into()))].into();
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync.remove(&CAVE);
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: it keeps crashing (exit code 1), and no other radiator is suitable \
         (bureau: image is being built; cave: not in sync for maildir)"
    );
}

#[test]
fn a_requested_move_is_carried_out_postponed_or_given_up() {
    let mut home = Home::running_in(SALON);
    home.apply(Command::RequestMove { service: mail(), to: CAVE });
    let reason = "mail moves from salon to cave, as requested";
    assert_eq!(home.commands(), vec![home.stop(CAVE, StopReason::Requested)]);
    assert_eq!(home.sentence(), reason);

    home.images.insert(CAVE, Readiness::Preparing("image is being built".into()));
    home.observe();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(home.sentence(), "mail will move to cave as requested, but has to wait: image is being built");

    home.images.insert(CAVE, Readiness::Failed("no such image".into()));
    home.observe();
    let refusal = "mail can't move to cave: no such image";
    let hindrance = Hindrance::ImageFailed { error: "no such image".into() };
    let forget = Command::ForgetMoveRequest { service: mail(), to: CAVE, hindrance: Some(hindrance.clone()) };
    assert_eq!(home.commands(), vec![forget.clone()]);
    assert_eq!(home.sentence(), refusal);

    // The person who asked for the move finds exactly one event about it.
    for _ in 0..2 {
        home.apply(forget.clone());
    }
    let given_up =
        thermidor_model::event::ServiceEvent::MoveGivenUp { service: mail(), to: "cave".into(), hindrance }
            .into();
    assert_eq!(home.state.events.iter().filter(|e| e.fact == given_up).count(), 1);
}

#[test]
fn a_service_whose_requested_move_failed_after_the_stop_starts_on_the_best_radiator() {
    let mut home = Home::running_in(SALON);
    home.apply(Command::RequestMove { service: mail(), to: CAVE });
    let stop = home.commands().remove(0);
    home.apply(stop);
    home.release_address();
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    home.observe();

    let reason = "mail starts on cave, as requested";
    assert_eq!(home.commands(), vec![home.activate(CAVE, ActivationReason::Planned, StartReason::Requested)]);
    assert_eq!(home.sentence(), reason);

    home.observed.silent_ms.insert(CAVE, 1_500);
    let hindrance = Some(Hindrance::NoReport);
    let forget = Command::ForgetMoveRequest { service: mail(), to: CAVE, hindrance };
    let start = home.activate(SALON, ActivationReason::Planned, StartReason::Placed { wanted_w: Some(100) });
    assert_eq!(home.commands(), vec![forget, start]);
}

#[test]
fn a_service_leaves_a_radiator_that_is_switched_off_if_another_can_run_it() {
    let mut home = Home::running_in(SALON);
    home.apply(Command::Off { node: SALON, off: Off { until_ms: None, power_off: false } });
    home.observe();
    let reason = "mail leaves salon for bureau: salon is off";
    assert_eq!(
        home.commands(),
        vec![home.stop(BUREAU, StopReason::Forced(Compulsion::Unwelcome(Unwelcome::Off)))]
    );
    assert_eq!(home.sentence(), reason);

    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON].into();
    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail stays on salon: salon wants 100 W, is off, runs it now, but no other radiator is suitable \
         (bureau, cave: not in sync for maildir)"
    );
}

#[test]
fn a_stopping_service_may_finish_while_its_radiator_is_reachable() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.release_address();
    home.observed.leases.insert(mail(), LeaseState::Ended);
    assert_eq!(home.commands(), vec![]);
    assert_eq!(home.sentence(), "mail is stopping on salon");

    home.observed.leader = BUREAU;
    home.observed.silent_ms.insert(SALON, 960);
    let reason = "mail fails over to bureau: salon is unreachable";
    assert_eq!(
        home.commands(),
        vec![home.activate(
            BUREAU,
            ActivationReason::Failover,
            StartReason::Lost(Fault::Unreachable { radiator: "salon".into() })
        )]
    );
    assert_eq!(home.sentence(), reason);

    home.observed.leases.insert(mail(), LeaseState::MayBeHeld);
    assert_eq!(home.sentence(), "mail is stopping on salon, then it moves to bureau");
}

#[test]
fn the_first_start_waits_for_all_reports_with_a_limit() {
    let mut home = Home::declared(|_| {});
    home.demand_w = [(SALON, 10.0), (BUREAU, 90.0), (CAVE, 200.0)].into();
    home.alive = [SALON, BUREAU].into();
    home.observe();
    home.observed.leading_ms = 2_900;
    assert_eq!(home.commands(), vec![]);

    home.observed.leading_ms = 3_000;
    assert_eq!(home.commands(), vec![], "home.yaml is new");
    home.now_ms += 3_000;
    home.observe();
    assert!(matches!(home.commands()[..], [Command::AddReplica { node: BUREAU, .. }]));

    home.observed.leading_ms = 100;
    home.alive = [SALON, BUREAU, CAVE].into();
    home.observe();
    assert!(matches!(home.commands()[..], [Command::AddReplica { node: CAVE, .. }]), "the coldest of all");
}

/// The radiators reported before home.yaml was applied, so they did not know what they heat.
#[test]
fn the_first_start_waits_for_reports_from_after_the_declaration() {
    let mut home = Home::of_three();
    home.observed.leading_ms = 3_600_000;
    home.observe();
    home.declare(home_spec());
    let first = |home: &Home| {
        home.commands()
            .into_iter()
            .find_map(|c| if let Command::AddReplica { node, .. } = c { Some(node) } else { None })
    };
    assert_eq!(first(&home), None);

    home.demand_w = [(SALON, 10.0), (BUREAU, 90.0), (CAVE, 200.0)].into();
    home.observe();
    assert_eq!(first(&home), Some(CAVE), "the coldest of all");
}

#[test]
fn a_service_that_cannot_run_anywhere_explains_every_radiator() {
    let mut home = Home::running_in(SALON);
    home.apply(home.stop(BUREAU, StopReason::Requested));
    home.release_address();
    home.apply(Command::Stopped { service: mail(), epoch_was: 1, node: SALON });
    home.images = [
        (BUREAU, Readiness::Preparing("image is being built".into())),
        (SALON, Readiness::Failed("no such image".into())),
    ]
    .into();
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync.remove(&CAVE);
    home.observe();

    assert_eq!(home.commands(), vec![]);
    assert_eq!(
        home.sentence(),
        "mail is down: bureau: image is being built; cave: not in sync for maildir; salon: no such image"
    );

    let remedy = |home: &mut Home| {
        home.observe();
        home.remedy().unwrap()
    };
    assert_eq!(remedy(&mut home), "It starts automatically as soon as a radiator can run it");
    home.images.insert(BUREAU, Readiness::Failed("no such image".into()));
    assert!(remedy(&mut home).contains("correct it and run `thermidor apply home.yaml`"));

    for node in [SALON, BUREAU] {
        home.state.members.get_mut(&node).unwrap().off = Some(Off { until_ms: None, power_off: true });
    }
    assert_eq!(remedy(&mut home), "Run `thermidor on bureau`", "cave has no data");

    home.images.clear();
    home.state.members.get_mut(&BUREAU).unwrap().off = None;
    home.observe();
    assert_eq!(home.remedy(), None, "it starts");
}

#[test]
fn an_unreachable_radiator_with_the_only_data_is_named() {
    let mut home = Home::running_in(SALON);
    home.state.volumes.get_mut(&maildir()).unwrap().in_sync = [SALON].into();
    home.alive = [BUREAU, CAVE].into();
    home.observed.leader = BUREAU;
    home.observed.silent_ms.insert(SALON, 9_000);
    home.observed.reports.remove(&SALON);
    home.observed.leases.insert(mail(), LeaseState::Ended);

    assert_eq!(home.commands(), vec![]);
    let sentence = home.sentence();
    assert!(sentence.contains("salon alone has the latest data of maildir"), "{sentence}");
    assert!(home.remedy().unwrap().starts_with("Bring salon back"));
}

#[test]
fn memory_and_placement_rules_are_respected() {
    let mut home = Home::running_in(SALON);
    let mut declared = home.state.declared.clone().unwrap();
    let spec = declared.spec.services.get_mut(&mail()).unwrap();
    spec.memory_max_bytes = Some(2 << 30);
    spec.place.never = [radiator("bureau")].into();
    home.state.declared = Some(declared);
    assert_eq!(home.words_for(CAVE), "1024 MiB of memory are free, but mail may take 2048 MiB");
    assert_eq!(home.words_for(BUREAU), "excluded by `place: never` in home.yaml");

    let mut declared = home.state.declared.clone().unwrap();
    declared.spec.radiators.remove(&radiator("cave"));
    declared.spec.services.get_mut(&mail()).unwrap().place.only = [radiator("salon")].into();
    home.state.declared = Some(declared);
    assert_eq!(home.words_for(CAVE), "it is not in home.yaml");
    assert_eq!(home.words_for(SALON), "wants 100 W, runs it now");
}

#[test]
fn a_removed_service_ends_although_its_radiator_is_gone() {
    let mut home = Home::running_in(SALON);
    let mut spec = home_spec();
    spec.services.clear();
    spec.volumes.clear();
    home.declare(spec);
    home.observe();
    assert_eq!(home.state.services[&mail()].phase, Phase::Stop { next: None });
    assert_eq!(home.commands(), vec![]);

    home.observed.leader = BUREAU;
    home.observed.silent_ms.insert(SALON, 2_000);
    home.observed.leases.insert(mail(), LeaseState::Ended);
    let stopped = Command::Stopped { service: mail(), epoch_was: 1, node: SALON };
    assert_eq!(home.commands(), vec![stopped]);
    assert_eq!(home.sentence(), "mail was removed from home.yaml and is stopping on salon");
}

#[test]
fn planning_is_deterministic() {
    let home = Home::declared(|_| {});
    assert_eq!(home.plan(), home.plan());
    assert_eq!(home.observed.voters, BTreeSet::from([1, 2, 3]));
}

#[test]
fn a_superseded_home_stops_its_services_and_releases_the_address() {
    let mut home = Home::running_in(SALON);
    home.run(20_000);
    assert!(home.state.address.holder.is_some());
    let from = thermidor_model::name::HomeName::new("alpes").unwrap();
    home.apply(Command::StandDown { generation: 2, since_ms: 0, from });
    assert_eq!(home.sentence(), "mail is stopping on salon: a newer copy of this home exists");

    home.run(20_000);
    assert_eq!((home.active(), home.state.address.holder), (None, None));
    let volumes = home.state.volumes.clone();

    // Nothing starts, whatever the heat demand, and whichever radiators come and go.
    home.demand_w = [(BUREAU, 240.0)].into();
    home.alive.remove(&CAVE);
    home.run(60_000);
    assert_eq!((home.commands(), home.active()), (vec![], None));
    assert_eq!(home.sentence(), "mail is stopped: a newer copy of this home exists");
    assert_eq!(home.state.volumes, volumes);

    home.alive.insert(CAVE);
    home.apply(Command::Overrule { generation: 2 });
    home.run(20_000);
    assert!(home.active().is_some(), "a person had it go on");
}

#[test]
fn a_superseded_home_records_the_stop_of_an_unreachable_active() {
    let mut home = Home::running_in(SALON);
    home.unplug_salon();
    let from = thermidor_model::name::HomeName::new("alpes").unwrap();
    home.apply(Command::StandDown { generation: 2, since_ms: 0, from });
    home.run(30_000);
    assert_eq!(home.active(), None);
    assert!(home.sentence().contains("is stopped"), "{}", home.sentence());
}

#[test]
fn a_slow_radiator_gets_more_time_to_ask_for_its_first_lease() {
    let mut home = Home::running_in(SALON);
    home.state.services.get_mut(&mail()).unwrap().since_ms = home.now_ms - 5_000;
    home.observed.leases.insert(mail(), LeaseState::Ended);
    assert!(home.sentence().contains("fails over"));
    home.state.timing = home.state.timing.slower(20);
    assert_eq!(home.sentence(), "mail is starting on salon");
}

//! Tests of what becomes of a service after a rescue or a promotion, for each response of its places.

use super::*;
use crate::Proposal;
use crate::apply::Survivor;
use crate::backup::{BackupRecord, HeadMark};
use crate::command::{Command, Outcome};
use crate::event::{RestoreEvent, RestoreStep};
use crate::restore::{Restore, RestoreOptions, RestoreOrder, RestoreStage};
use crate::spec::BackupPlaceSpec;
use crate::state::PassedOver;
use crate::testing::{box_volume, done, mail, serving_home};

const SPRING: Position = Position { epoch: 1, seq: 500 };
const WINTER: Position = Position { epoch: 1, seq: 9 };
const SUMMER: Position = Position { epoch: 4, seq: 30 };
const AUTUMN: Position = Position { epoch: 4, seq: 90 };

fn name(text: &str) -> HomeName {
    HomeName::new(text).unwrap()
}

fn order(number: u64) -> Option<BackupOrder> {
    Some(BackupOrder { generation: 1, number, restore: 0 })
}

fn positions(position: Position) -> Vec<VolumePosition> {
    vec![VolumePosition { volume: box_volume(), branches: Vec::new(), position }]
}

/// Returns a backup whose clock is wrong: a later backup has an earlier time.
fn backup(place: &str, number: u64, position: Position) -> ShownBackup {
    let snapshot = format!("{number:08}");
    let source = RestoreSource { friend: name(place), snapshot, made_ms: 1000 - number, remarks: Vec::new() };
    ShownBackup { source, order: order(number), positions: positions(position), is_complete: true }
}

fn record(state: &mut State, place: &str, number: u64, position: Position) {
    let head = Some(HeadMark { number, hash: String::new() });
    let record = BackupRecord {
        made: Some(1),
        order: order(number),
        positions: positions(position),
        head,
        ..Default::default()
    };
    state.backups.entry(Subject::Service(mail())).or_default().insert(name(place), record);
}

/// Returns a home in which mail runs on radiator 1 of 3, and has its backup number 3 at the places `disk` and `far`.
/// The place `unused` has no backup.
fn home() -> State {
    let mut state = serving_home(3, 1);
    for place in ["disk", "far", "unused"] {
        let spec: BackupPlaceSpec =
            serde_json::from_value(serde_json::json!({ "address": "/mnt", "host_keys": [] })).unwrap();
        state.declared.as_mut().unwrap().spec.backup_places.insert(name(place), spec);
    }
    record(&mut state, "disk", 3, WINTER);
    record(&mut state, "far", 3, WINTER);
    state
}

fn survivor() -> Survivor {
    Survivor { node: 2, positions: [(box_volume(), SPRING)].into(), ..Survivor::default() }
}

fn rescued(mut state: State, survivor: Survivor) -> State {
    let generation_was = state.generation;
    done(&mut state, Command::RaiseGeneration { generation_was, remain: vec![2] });
    state.check_backups_after_rescue(5000, &survivor);
    state
}

/// Promotes the replica of radiator 2, which has fallen behind. The other replicas are lost.
fn promoted(mut state: State, position: Position) -> State {
    state.services.get_mut(&mail()).unwrap().active = None;
    let volume = state.volumes.get_mut(&box_volume()).unwrap();
    volume.active = None;
    volume.in_sync.remove(&2);

    let epoch = volume.epoch;
    let set_was = volume.set_version;
    let positions = [(box_volume(), position)].into();
    done(&mut state, Command::Promote { volume: box_volume(), epoch, set_was, node: 2, positions });
    state
}

/// Returns the verdict on these backups. A place that has none of them counts as silent.
fn verdict(state: &State, shown: &[ShownBackup]) -> BackupVerdict {
    let response = |place| {
        let there = Vec::from_iter(shown.iter().filter(|it| it.source.friend == name(place)).cloned());
        (name(place), if there.is_empty() { PlaceResponse::Silent } else { PlaceResponse::Has(there) })
    };
    let responses = ["disk", "far", "unused"].map(response).into();
    state.backup_verdict(&mail(), state.backup_check(&mail()).unwrap(), &responses)
}

fn unasked(places: &[&str], available: Option<&ShownBackup>) -> BackupVerdict {
    let places = places.iter().map(|place| name(place)).collect();
    BackupVerdict::Ask(Question::Unasked { places, available: available.map(|it| it.source.clone()) })
}

fn send(state: &mut State, order: RestoreOrder) -> Outcome {
    let outcome =
        state.apply(&Proposal { at_ms: 9000, command: Command::Restore { service: mail(), order } });
    assert_eq!(state.check(), Vec::<String>::new());
    outcome
}

fn is_held(state: &State) -> bool {
    assert_eq!(state.blocked_by_restore(&mail()).is_some(), state.pauses_backups(&mail()));
    state.pauses_backups(&mail())
}

#[test]
fn a_rescued_service_gets_the_latest_position_or_a_person_is_asked() {
    let old_disk = backup("disk", 3, WINTER);
    let old_far = backup("far", 3, WINTER);
    let summer = backup("disk", 8, SUMMER);
    let autumn = backup("far", 9, AUTUMN);
    let without_positions = |backup: &ShownBackup| ShownBackup { positions: Vec::new(), ..backup.clone() };
    let incomplete = ShownBackup { is_complete: false, ..summer.clone() };
    let restore = |backup: &ShownBackup| BackupVerdict::Restore(backup.source.clone());
    let ask = |question: fn(RestoreSource) -> Question| BackupVerdict::Ask(question(summer.source.clone()));

    let long_off = &rescued(home(), survivor());
    let just_on = &rescued(home(), Survivor { heard_leader_lately: true, ..survivor() });
    let only_voter = &rescued(home(), Survivor { was_only_voter: true, ..survivor() });
    for (case, state, shown, expected) in [
        ("nothing new", long_off, vec![old_disk.clone(), old_far.clone()], BackupVerdict::Serve),
        (
            "unrecorded, but older",
            long_off,
            vec![backup("disk", 4, SPRING), old_far.clone()],
            BackupVerdict::Serve,
        ),
        ("newer", long_off, vec![summer.clone(), old_far.clone()], restore(&summer)),
        ("the newest of two", long_off, vec![summer.clone(), autumn.clone()], restore(&autumn)),
        ("all away", long_off, vec![], unasked(&["disk", "far"], None)),
        ("one away", long_off, vec![summer.clone()], unasked(&["far"], Some(&summer))),
        ("in sync moments ago", just_on, vec![], BackupVerdict::Serve),
        ("cut off moments ago", just_on, vec![summer.clone()], restore(&summer)),
        (
            "0.2.0, recorded",
            long_off,
            vec![without_positions(&old_disk), without_positions(&old_far)],
            BackupVerdict::Serve,
        ),
        (
            "0.2.0, unknown",
            long_off,
            vec![without_positions(&summer), old_far.clone()],
            ask(Question::NoPosition),
        ),
        (
            "incomplete",
            long_off,
            vec![old_disk.clone(), incomplete, old_far.clone()],
            ask(Question::Incomplete),
        ),
        ("two halves", only_voter, vec![summer.clone(), old_far.clone()], ask(Question::BothHaveWrites)),
    ] {
        assert_eq!(verdict(state, &shown), expected, "{case}");
    }
}

#[test]
fn a_place_that_was_rolled_back_does_not_vouch_for_a_replica() {
    let mut state = home();
    record(&mut state, "disk", 8, SUMMER);
    let shown = [backup("disk", 3, WINTER), backup("far", 3, WINTER)];
    assert_eq!(verdict(&promoted(state, SPRING), &shown), unasked(&["disk"], None));
}

#[test]
fn the_backup_of_a_volume_that_was_created_again_is_not_taken_for_an_older_one() {
    let mut in_summer = home();
    let spec = &mut in_summer.declared.as_mut().unwrap().spec;
    spec.services.clear();
    spec.volumes.clear();
    in_summer.volumes.get_mut(&box_volume()).unwrap().active = None;
    done(&mut in_summer, Command::RemoveVolume { volume: box_volume() });

    let positions = vec![in_summer.volume_position(&box_volume(), WINTER)];
    let of_new_volume = ShownBackup { positions, ..backup("disk", 8, WINTER) };

    let shown = [of_new_volume.clone(), backup("far", 3, WINTER)];
    let expected = BackupVerdict::Ask(Question::BothHaveWrites(of_new_volume.source));
    assert_eq!(verdict(&rescued(home(), survivor()), &shown), expected);
}

#[test]
fn a_promotion_waits_only_for_a_place_whose_recorded_backup_is_newer_than_all_else() {
    let mut state = home();
    assert_eq!(verdict(&promoted(state.clone(), SPRING), &[]), BackupVerdict::Serve);

    record(&mut state, "disk", 8, SUMMER);
    let held = promoted(state.clone(), SPRING);
    let later = backup("far", 9, AUTUMN);
    assert_eq!(verdict(&held, &[]), unasked(&["disk"], None));
    assert_eq!(verdict(&held, std::slice::from_ref(&later)), BackupVerdict::Restore(later.source.clone()));

    let passed_over = PassedOver { at: WINTER, epoch: 2, is_later: true };
    state.volumes.get_mut(&box_volume()).unwrap().passed_over.insert(2, passed_over);
    let both = BackupVerdict::Ask(Question::BothHaveWrites(later.source.clone()));
    assert_eq!(verdict(&promoted(state, SPRING), &[later]), both);
}

#[test]
fn a_promotion_after_a_rescue_does_not_believe_the_old_records() {
    let mut state = home();
    state.volumes.get_mut(&box_volume()).unwrap().in_sync = [1].into();
    let state = promoted(rescued(state, survivor()), SPRING);
    assert_eq!(state.backup_checks.len(), 1);
    assert_eq!(verdict(&state, &[]), unasked(&["disk", "far"], None));
}

#[test]
fn a_second_rescue_does_not_end_the_wait_of_the_first() {
    let again = Survivor { heard_leader_lately: true, was_only_voter: true, ..survivor() };
    let state = rescued(rescued(home(), survivor()), again);
    assert_eq!(verdict(&state, &[]), unasked(&["disk", "far"], None));
}

#[test]
fn the_backup_that_a_replica_leaves_behind_stays_kept_after_a_person_has_chosen_the_replica() {
    let mut state = rescued(home(), survivor());
    send(&mut state, RestoreOrder::Cancel);

    let [kept] = state.releasable_backups(&mail()) else { panic!("{:?}", state.kept_backups) };
    assert!(kept.before.is_after(backup("disk", 800, SUMMER).order, 0));
    assert!(!kept.before.is_after(Some(state.next_backup_order(&Subject::Service(mail()))), 0));
}

#[test]
fn a_service_is_held_and_not_backed_up_until_the_newer_backup_is_in_place() {
    let mut state = rescued(home(), survivor());
    assert!(is_held(&state));
    assert!(state.backups[&Subject::Service(mail())].values().all(|record| record.head.is_none()));
    let part = RestoreOptions { path: Some("box/a".into()), ..RestoreOptions::default() };
    assert!(matches!(send(&mut state, RestoreOrder::Begin { options: part }), Outcome::Refused(_)));

    let number = state.backup_checks[0].number;
    let verdict = BackupVerdict::Restore(backup("disk", 8, SUMMER).source);
    send(&mut state, RestoreOrder::Checked { number, verdict });
    let late = send(&mut state, RestoreOrder::Checked { number, verdict: BackupVerdict::Serve });
    assert!(matches!(late, Outcome::Refused(_)));

    let number = state.restores[&mail()].number;
    for stage in [RestoreStage::Filling { held: false }, RestoreStage::Swapping] {
        assert!(is_held(&state));
        send(&mut state, RestoreOrder::Done { number, stage, earlier: stage == RestoreStage::Swapping });
    }
    assert!(!is_held(&state) && state.restores[&mail()].stage == RestoreStage::Swapped);
}

#[test]
fn a_person_may_keep_the_replica_and_is_asked_again_about_the_backup_that_it_has_left_behind() {
    let mut state = rescued(home(), survivor());
    let number = state.backup_checks[0].number;
    send(&mut state, RestoreOrder::Checked { number, verdict: unasked(&["disk"], None) });
    let problem = state.backup_check_problems().next().unwrap();
    assert!(problem.hint.unwrap().contains("`thermidor restore mail --cancel`"));

    send(&mut state, RestoreOrder::Cancel);
    assert!(!is_held(&state) && state.unrestored.is_empty() && state.backup_check_problems().count() == 0);

    // The replica's epoch has passed that of the backup meanwhile.
    let positions = [(box_volume(), Position { epoch: 6, seq: 1 })].into();
    let state = rescued(state, Survivor { positions, ..survivor() });
    let summer = backup("disk", 8, SUMMER);
    let both = BackupVerdict::Ask(Question::BothHaveWrites(summer.source.clone()));
    assert_eq!(verdict(&state, &[summer, backup("far", 3, WINTER)]), both);
}

#[test]
fn an_earlier_restore_is_neither_dropped_silently_nor_robbed_of_what_it_has_set_aside() {
    let with_restore = |stage| {
        let mut state = home();
        state.restores_begun = 1;
        state.restores.insert(mail(), Restore { stage, ..Restore::new(1, Default::default(), false, 0) });
        rescued(state, survivor())
    };
    let waited = with_restore(RestoreStage::Filling { held: false });
    let overtaken = RestoreEvent::Step { service: mail(), step: RestoreStep::Overtaken };
    assert_eq!(waited.last_restore_event(&mail()), Some(&overtaken.into()));

    let summer = backup("disk", 8, SUMMER);
    let set_aside = BackupVerdict::Ask(Question::FilesSetAside(summer.source.clone()));
    assert_eq!(verdict(&with_restore(RestoreStage::Swapped), &[summer, backup("far", 3, WINTER)]), set_aside);
}

#[test]
fn a_home_without_places_holds_nothing() {
    assert!(!is_held(&rescued(serving_home(3, 1), survivor())));
}

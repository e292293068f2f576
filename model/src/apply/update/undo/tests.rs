//! Tests of undoing an update that has ended, and of the images that a restore brings back with its files.

use super::*;
use crate::backup::{BackupRecord, Subject};
use crate::backup_order::BackupOrder;
use crate::command::{Command, Proposal};
use crate::kept_backups::{KeepReason, NamedBackup};
use crate::name::HomeName;
use crate::restore::{RestoreOrder, RestoreSource, RestoreStage};
use crate::spec::BackupPlaceSpec;
use crate::state::ImageVersion;
use crate::testing::{declare, mail, serving_home};
use crate::update::{StageResult, UpdateOptions, UpdateOrder, VersionChange, WHOLE_SERVICE};
use crate::way_back::{SNAPSHOT_MAX_MS, UNDO_MAX_MS};

const IMAGE: &str = "example/plain:1";
const OLD: &str = "sha256:a";
const NEW: &str = "sha256:b";

const AT: UnixMs = 1_000_000;
const NEXT_DAY: UnixMs = AT + SNAPSHOT_MAX_MS + 1;
const NEXT_WEEK: UnixMs = AT + UNDO_MAX_MS + 1;

/// Returns whether the command was accepted.
fn run_at(state: &mut State, at_ms: UnixMs, command: Command) -> bool {
    let before = state.clone();
    let is_refused = matches!(state.apply(&Proposal { at_ms, command }), Outcome::Refused(_));
    assert!(!is_refused || *state == before, "a refusal has changed the state");
    assert_eq!(state.check(), Vec::<String>::new());
    !is_refused
}

fn order_at(state: &mut State, at_ms: UnixMs, order: UpdateOrder) -> bool {
    run_at(state, at_ms, Command::Update { service: mail(), order })
}

fn report(state: &mut State, results: &[StageResult]) {
    for result in results {
        let Update { number, stage, .. } = state.updates[&mail()];
        assert!(order_at(state, AT, UpdateOrder::Report { number, epoch: 1, stage, result: result.clone() }));
    }
}

fn disk() -> HomeName {
    HomeName::new("disk").unwrap()
}

fn backup() -> UpdateBackup {
    let order = BackupOrder { generation: 1, number: 7, restore: 0 };
    UpdateBackup { named: NamedBackup::new(disk(), "b07a33f1"), order, made_ms: AT }
}

/// Returns a home whose service runs the old version, and has a backup on a disk.
fn backed_up_home() -> State {
    let mut state = serving_home(3, 1);
    let image = ImageVersion { image: IMAGE.into(), version: OLD.into() };
    assert!(run_at(
        &mut state,
        AT,
        Command::AgreeImageVersion { service: mail(), epoch: 1, part: WHOLE_SERVICE.into(), image }
    ));

    let spec = &mut state.declared.as_mut().unwrap().spec;
    spec.backup_places.insert(disk(), BackupPlaceSpec::at("/mnt/usb".parse().unwrap()));
    let backup_json = r#"{ "every_ms": 3600000, "to": ["disk"], "windows": [], "drill_ms": 0 }"#;
    spec.services.get_mut(&mail()).unwrap().backup = Some(serde_json::from_str(backup_json).unwrap());

    let record = BackupRecord { made: Some(1), ..BackupRecord::default() };
    state.backups.insert(Subject::Service(mail()), [(disk(), record)].into());
    state
}

fn begin(state: &mut State, old: &str, new: &str) {
    let change = VersionChange { image: IMAGE.into(), old: Some(old.into()), new: new.into() };
    let options =
        UpdateOptions { changes: [(WHOLE_SERVICE.to_owned(), change)].into(), wait_s: 60, timeout_s: 600 };
    assert!(order_at(state, AT, UpdateOrder::Begin { options }));
}

fn back_up_and_switch(state: &mut State) {
    assert!(state.awaits_backup(&mail()));
    let number = state.updates[&mail()].number;
    assert!(order_at(state, AT, UpdateOrder::BackedUp { number, backup: backup() }));
    assert!(!state.awaits_backup(&mail()));
    report(state, &[StageResult::Done, StageResult::Snapshots([1, 2].into())]);
}

fn home_trying_update() -> State {
    let mut state = backed_up_home();
    begin(&mut state, OLD, NEW);
    back_up_and_switch(&mut state);
    state
}

fn updated_home() -> State {
    let mut state = home_trying_update();
    report(&mut state, &[StageResult::Done, StageResult::Done]);
    state
}

fn running_image(state: &State) -> String {
    state.images_of_data(&mail())[0].to_string()
}

fn restore_order(state: &mut State, order: RestoreOrder) {
    assert!(run_at(state, NEXT_DAY, Command::Restore { service: mail(), order }));
}

/// Carries out the restore that has begun, from a backup with these images.
fn restore(state: &mut State, recorded: &[PartImage]) {
    let number = state.restores[&mail()].number;
    let source =
        RestoreSource { friend: disk(), snapshot: "b07a33f1".into(), made_ms: AT, remarks: Vec::new() };
    restore_order(state, RestoreOrder::Chosen { number, source });

    let before = running_image(state);
    let images = state.images_to_bring_back(&mail(), recorded);
    restore_order(state, RestoreOrder::Images { number, images });
    assert_eq!(running_image(state), before, "the files are still being fetched");

    for stage in [RestoreStage::Filling { held: false }, RestoreStage::Swapping] {
        restore_order(state, RestoreOrder::Done { number, stage, earlier: true });
    }
}

fn stage(state: &State) -> UpdateStage {
    state.updates[&mail()].stage
}

#[test]
fn a_good_update_goes_back_by_its_snapshot_for_a_day() {
    let mut state = updated_home();
    assert!(order_at(&mut state, NEXT_DAY - 1, UpdateOrder::Undo));
    report(&mut state, &[StageResult::Done, StageResult::Done, StageResult::Done]);
    assert_eq!(stage(&state), UpdateStage::Over(UpdateEnd::WentBack));
    assert_eq!(running_image(&state), format!("{IMAGE}@{OLD}"));
    assert!(state.restores.is_empty() && !order_at(&mut state, NEXT_DAY, UpdateOrder::Undo));
}

#[test]
fn later_or_without_the_snapshot_it_goes_back_by_its_backup_and_that_can_be_undone_too() {
    let recorded = backed_up_home().images_of_data(&mail());
    for (at, results) in [(NEXT_DAY, &[][..]), (AT, &[StageResult::SnapshotLost("a reboot".into())][..])] {
        let mut state = updated_home();
        assert!(order_at(&mut state, at, UpdateOrder::Undo));
        report(&mut state, results);
        assert_eq!(state.restores[&mail()].options.snapshot.as_deref(), Some("b07a33f1"));
        assert!(!order_at(&mut state, at, UpdateOrder::Undo), "it is under way");

        restore(&mut state, &recorded);
        assert_eq!(running_image(&state), format!("{IMAGE}@{OLD}"));
        assert_eq!(stage(&state), UpdateStage::Over(UpdateEnd::WentBack));
        restore_order(&mut state, RestoreOrder::Undo);
        assert_eq!(running_image(&state), format!("{IMAGE}@{NEW}"));
    }
}

#[test]
fn a_cancelled_restore_leaves_the_way_back() {
    let mut state = updated_home();
    assert!(order_at(&mut state, NEXT_DAY, UpdateOrder::Undo));
    restore_order(&mut state, RestoreOrder::Cancel);
    assert_eq!(stage(&state), UpdateStage::Over(UpdateEnd::Good));
    assert!(order_at(&mut state, NEXT_DAY, UpdateOrder::Undo));
}

#[test]
fn a_rollback_that_nobody_has_asked_for_never_takes_the_backup() {
    let mut state = home_trying_update();
    report(
        &mut state,
        &[StageResult::Failed("it ends".into()), StageResult::SnapshotLost("a reboot".into())],
    );
    assert!(state.restores.is_empty());
    assert_eq!(stage(&state), UpdateStage::Cleaning(UpdateEnd::StaysNew));
    assert_eq!(super::super::tests::notified_outcome(&state).undo, Some(crate::update::UndoPeriod::Week));
    assert_eq!(state.updates[&mail()].way_back(AT), Some(WayBack::Backup(&backup())));
}

#[test]
fn the_backup_is_kept_for_a_week_also_through_an_update_that_changes_nothing() {
    let is_kept = |state: &State| {
        let kept = state.kept_backups_of(&Subject::Service(mail()));
        kept.iter().any(|it| it.reason == KeepReason::Update && it.before.is_after(Some(backup().order), AT))
    };
    let mut state = updated_home();
    begin(&mut state, NEW, "sha256:c");
    report(&mut state, &[StageResult::Failed("no registry".into()), StageResult::Done]);
    assert!(state.is_version_in_use(OLD));

    let mut soon = state.clone();
    assert!(order_at(&mut soon, AT, UpdateOrder::Undo));
    report(&mut soon, &[StageResult::Done, StageResult::Done]);
    assert_eq!(running_image(&soon), format!("{IMAGE}@{OLD}"));

    assert_eq!(state.updates[&mail()].way_back(NEXT_WEEK - 1), Some(WayBack::Backup(&backup())));
    assert!(!order_at(&mut state, NEXT_WEEK - 1, UpdateOrder::Expire) && is_kept(&state));

    assert!(!order_at(&mut state, NEXT_WEEK, UpdateOrder::Undo));
    assert!(order_at(&mut state, NEXT_WEEK, UpdateOrder::Expire) && !is_kept(&state));
    assert!(state.updates[&mail()].undo_ends_ms().is_none() && !state.is_version_in_use(OLD));
}

#[test]
fn a_backup_before_a_changed_tag_has_the_old_tag_and_brings_it_back() {
    let mut state = backed_up_home();
    let recorded = state.images_of_data(&mail());
    let mut spec = state.spec().unwrap().clone();
    spec.services.get_mut(&mail()).unwrap().image = Some("example/plain:2".into());
    let command = declare(&state, spec);
    assert!(run_at(&mut state, AT, command));

    assert_eq!(state.images_of_data(&mail()), recorded);

    back_up_and_switch(&mut state);
    report(&mut state, &[StageResult::Done, StageResult::Done]);
    assert_eq!(running_image(&state), "example/plain:2");
    restore_order(&mut state, RestoreOrder::Begin { options: RestoreOptions::default() });
    restore(&mut state, &recorded);
    assert_eq!(running_image(&state), format!("{IMAGE}@{OLD}"));
}

#[test]
fn a_changed_tag_goes_back_with_its_mounts_also_by_a_repaired_backup_and_after_another_apply() {
    let mut state = backed_up_home();
    let recorded = state.images_of_data(&mail());
    let old_spec = state.declared_service(&mail()).cloned();
    let mut spec = state.spec().unwrap().clone();
    let service = spec.services.get_mut(&mail()).unwrap();
    service.image = Some("example/plain:2".into());
    service.volumes[0].path = "/moved".into();
    let command = declare(&state, spec.clone());
    assert!(run_at(&mut state, AT, command));

    back_up_and_switch(&mut state);
    report(&mut state, &[StageResult::Done, StageResult::Done]);

    let again = declare(&state, spec.clone());
    assert!(run_at(&mut state, NEXT_DAY, again));

    let mut repaired = state.clone();
    let new = NamedBackup::new(disk(), "c0ffee00");
    repaired.updates.get_mut(&mail()).unwrap().rename_backup(&backup().named, &new);
    assert!(order_at(&mut repaired, NEXT_DAY, UpdateOrder::Undo));
    assert_eq!(repaired.restores[&mail()].options.snapshot, Some(new.snapshot));

    assert!(order_at(&mut state, NEXT_DAY, UpdateOrder::Undo));
    restore(&mut state, &recorded);
    assert_eq!(
        (state.declared_service(&mail()), running_image(&state)),
        (old_spec.as_ref(), format!("{IMAGE}@{OLD}"))
    );

    restore_order(&mut state, RestoreOrder::Undo);
    assert_eq!(state.declared_service(&mail()), spec.services.get(&mail()));
}

#[test]
fn a_renamed_part_gets_the_image_of_its_repository_back() {
    let recorded = |image: &str| [PartImage { part: "db".into(), image: image.into(), version: None }];
    let brought = |image| backed_up_home().images_to_bring_back(&mail(), &recorded(image));
    assert_eq!(
        brought("example/plain:0"),
        [PartImage { part: WHOLE_SERVICE.into(), ..recorded("example/plain:0")[0].clone() }]
    );
    assert_eq!(brought("example/other:0"), []);
}

#[test]
fn clients_wait_until_the_active_has_seen_the_first_check_pass() {
    let mut state = home_trying_update();
    let number = state.updates[&mail()].number;
    assert!(
        !order_at(&mut state, AT, UpdateOrder::Open { number, epoch: 0 }) && state.holds_clients(&mail())
    );
    assert!(
        order_at(&mut state, AT + 1, UpdateOrder::Open { number, epoch: 1 }) && !state.holds_clients(&mail())
    );
    assert_eq!(state.updates[&mail()].since_ms, AT, "its time limits go on");
}

#[test]
fn clients_go_on_waiting_while_a_failed_version_is_stopped() {
    let mut state = home_trying_update();
    for result in [StageResult::Failed("it serves errors".into()), StageResult::Done] {
        report(&mut state, &[result]);
        assert!(state.holds_clients(&mail()), "{:?}", stage(&state));
    }
    report(&mut state, &[StageResult::Done]);
    assert!(!state.holds_clients(&mail()));
}

#[test]
fn undoing_an_update_that_keeps_its_data_changes_only_the_image() {
    let mut state = updated_home();
    state.updates.get_mut(&mail()).unwrap().keeps_data = true;
    assert!(order_at(&mut state, NEXT_WEEK - 1, UpdateOrder::Undo));
    assert_eq!(stage(&state), UpdateStage::Cleaning(UpdateEnd::WentBack));
    assert_eq!(running_image(&state), format!("{IMAGE}@{OLD}"));
    assert!(state.restores.is_empty() && state.blocked_by_update(&mail()).is_none());
}

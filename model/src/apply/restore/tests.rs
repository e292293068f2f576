//! Tests restores from their beginning to each of their ends.

use super::*;
use crate::Proposal;
use crate::command::Command;
use crate::event::{Fact, Weight};
use crate::restore_impossible::Impossible;
use crate::testing::{box_volume, declare, done, home_spec, last_fact, mail, mail_on, serving_home};

fn options(path: Option<&str>) -> RestoreOptions {
    RestoreOptions { path: path.map(str::to_owned), ..RestoreOptions::default() }
}

fn order(state: &mut State, order: RestoreOrder) -> Outcome {
    let before = state.clone();
    let command = Command::Restore { service: mail(), order };
    let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
    if matches!(outcome, Outcome::Refused(_)) {
        assert_eq!(before, *state, "a refusal changed something");
    }
    assert_eq!(state.check(), Vec::<String>::new());
    outcome
}

fn stage(state: &State) -> Option<RestoreStage> {
    state.restores.get(&mail()).map(|r| r.stage)
}

fn finish_stage(state: &mut State, number: u64, earlier: bool) {
    let at = stage(state).unwrap();
    done(
        state,
        Command::Restore { service: mail(), order: RestoreOrder::Done { number, stage: at, earlier } },
    );
}

fn missing_snapshot() -> Impossible {
    Impossible::NoSnapshot { id: "0123abcd".into(), places: Vec::new() }
}

fn step(step: RestoreStep) -> Fact {
    RestoreEvent::Step { service: mail(), step }.into()
}

fn refused(outcome: Outcome, text: &str) {
    match outcome {
        Outcome::Refused(refusal) => assert!(refusal.to_string().contains(text), "{refusal}"),
        other => panic!("{other:?} instead of {text}"),
    }
}

#[test]
fn a_whole_restore_follows_an_undecided_one_which_is_back_if_it_ends_early() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    finish_stage(&mut state, 1, false);
    finish_stage(&mut state, 1, true);
    let before = state.clone();

    for end in [RestoreOrder::Cancel, RestoreOrder::Impossible { number: 5, reason: missing_snapshot() }] {
        for _ in 0..2 {
            assert_eq!(order(&mut state, RestoreOrder::Begin { options: options(None) }), Outcome::Done);
        }
        refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/a")) }), "--keep");
        assert!(state.restore_since(&before, &mail()).is_some());
        assert_eq!(order(&mut state, end), Outcome::Done);
        assert_eq!(state.restores, before.restores);
        assert_eq!(state.restore_since(&before, &mail()), None);
    }

    order(&mut state, RestoreOrder::Begin { options: options(None) });
    finish_stage(&mut state, 6, false);
    finish_stage(&mut state, 6, true);
    let second = state.restore_since(&before, &mail()).unwrap();
    assert_eq!((second.stage, &second.undecided), (RestoreStage::Swapped, &None));
}

#[test]
fn a_restore_fetches_swaps_and_waits_for_a_persons_decision() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    assert_eq!(state.blocked_by_restore(&mail()), None, "the service runs while the files are brought");

    finish_stage(&mut state, 1, false);
    assert_eq!(stage(&state), Some(RestoreStage::Swapping));
    assert!(state.blocked_by_restore(&mail()).is_some());
    refused(order(&mut state, RestoreOrder::Cancel), "no longer be cancelled");
    refused(order(&mut state, RestoreOrder::Begin { options: options(None) }), "under way");
    refused(order(&mut state, RestoreOrder::Keep), "under way");

    finish_stage(&mut state, 1, true);
    assert_eq!((stage(&state), state.blocked_by_restore(&mail())), (Some(RestoreStage::Swapped), None));
    refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/a")) }), "--keep");

    order(&mut state, RestoreOrder::Undo);
    assert!(state.blocked_by_restore(&mail()).is_some());
    assert_eq!(state.restores[&mail()].turn, 1);
    finish_stage(&mut state, 1, true);
    assert_eq!(stage(&state), Some(RestoreStage::Swapped), "what was undone lies beside now");

    order(&mut state, RestoreOrder::Keep);
    assert_eq!(stage(&state), Some(RestoreStage::Cleaning));
    finish_stage(&mut state, 1, false);
    assert_eq!(stage(&state), None);

    order(&mut state, RestoreOrder::Begin { options: options(None) });
    assert_eq!(state.restores[&mail()].number, 2);
}

#[test]
fn each_undo_says_which_files_are_in_use_and_which_would_be_deleted() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    finish_stage(&mut state, 1, false);
    finish_stage(&mut state, 1, true);
    for (turn, awaited, text) in [
        (1, "earlier files", "runs with the files from before the restore. Set aside are the restored files"),
        (
            2,
            "restored files",
            "runs with the restored files. Set aside are the files from before the restore",
        ),
    ] {
        order(&mut state, RestoreOrder::Undo);
        assert!(state.blocked_by_restore(&mail()).unwrap().contains(awaited));
        finish_stage(&mut state, 1, true);
        assert_eq!(*last_fact(&state), RestoreEvent::Undone { service: mail(), number: 1, turn }.into());
        assert_eq!(last_fact(&state).weight(), Weight::Mail);
        refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/a")) }), text);
    }
}

#[test]
fn the_end_of_a_restore_names_its_friend_and_date() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(Some("box/marie")) });
    let friend = "alice".parse().unwrap();
    let snapshot = "0123abcd".into();
    let source =
        crate::restore::RestoreSource { friend, snapshot, made_ms: 1_795_629_600_000, remarks: vec![] };

    refused(order(&mut state, RestoreOrder::Chosen { number: 2, source: source.clone() }), "is over");
    order(&mut state, RestoreOrder::Chosen { number: 1, source: source.clone() });
    finish_stage(&mut state, 1, false);
    refused(order(&mut state, RestoreOrder::Chosen { number: 1, source: source.clone() }), "another stage");
    finish_stage(&mut state, 1, false);
    let merged = RestoreStep::Merged { source: Some(source), summary: MergeSummary::default() };
    assert_eq!(state.last_restore_event(&mail()), Some(&step(merged)));
}

#[test]
fn a_restore_that_has_changed_nothing_can_be_cancelled_or_replaced() {
    let mut state = serving_home(3, 1);
    refused(order(&mut state, RestoreOrder::Cancel), "no restore");
    refused(order(&mut state, RestoreOrder::Undo), "no files from before");

    order(&mut state, RestoreOrder::Begin { options: options(None) });
    order(
        &mut state,
        RestoreOrder::Stalled {
            number: 1,
            error: "alice does not answer".into(),
            never_kept: false,
            obstacle: None,
        },
    );
    assert_eq!(state.restores[&mail()].error, "alice does not answer");

    order(&mut state, RestoreOrder::Begin { options: options(Some("box/marie")) });
    assert_eq!(state.restores[&mail()].number, 2);
    // A radiator that still works on the first restore is refused.
    let late = RestoreOrder::Done { number: 1, stage: RestoreStage::Filling { held: false }, earlier: false };
    refused(order(&mut state, late), "another stage");
    refused(
        order(
            &mut state,
            RestoreOrder::Stalled { number: 1, error: "late".into(), never_kept: false, obstacle: None },
        ),
        "over",
    );

    order(&mut state, RestoreOrder::Cancel);
    assert_eq!(stage(&state), None);
}

#[test]
fn an_impossible_restore_ends_and_its_reason_stays_until_the_next_one() {
    let mut state = serving_home(3, 1);
    let impossible = |number| RestoreOrder::Impossible { number, reason: missing_snapshot() };
    order(&mut state, RestoreOrder::Begin { options: options(Some("box/x")) });
    refused(order(&mut state, impossible(7)), "is over");
    order(&mut state, impossible(1));

    assert_eq!((stage(&state), state.impossible_restore(&mail())), (None, Some(&missing_snapshot())));
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    assert_eq!(state.impossible_restore(&mail()), None);
    finish_stage(&mut state, 2, false);
    refused(order(&mut state, impossible(2)), "another stage");
    refused(order(&mut held(), impossible(1)), "another stage");
}

#[test]
fn backups_go_on_until_files_are_exchanged_and_are_marked_with_the_first_restore_of_the_same_files() {
    let mut state = serving_home(3, 2);
    let subject = crate::backup::Subject::Service(mail());
    let mark_after = |path| {
        order(&mut state, RestoreOrder::Begin { options: options(path) });
        assert!(!state.pauses_backups(&mail()));
        state.next_backup_order(&subject).restore
    };
    assert_eq!([Some("box/marie"), Some("box/marie"), None].map(mark_after), [1, 1, 3]);

    let fetching = state.clone();
    let mut other = state.clone();
    other.volumes.get_mut(&box_volume()).unwrap().driver = crate::spec::VolumeDriver::Local;
    assert!(other.pauses_backups(&mail()), "a folder may be read while it is exchanged");

    assert!(!state.has_swapped_since(&fetching, &mail()));
    finish_stage(&mut state, 3, false);
    assert!(state.pauses_backups(&mail()));
    finish_stage(&mut state, 3, true);
    assert!(!state.pauses_backups(&mail()) && state.has_swapped_since(&fetching, &mail()));
    assert!(!state.has_swapped_since(&state, &mail()));
}

#[test]
fn a_merge_never_stops_the_service() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(Some("box/marie")) });
    for expected in [RestoreStage::Merging, RestoreStage::Cleaning] {
        finish_stage(&mut state, 1, false);
        assert_eq!((stage(&state), state.blocked_by_restore(&mail())), (Some(expected), None));
    }
    finish_stage(&mut state, 1, false);
    assert_eq!(stage(&state), None);
}

#[test]
fn a_recovered_service_waits_for_its_restore_and_starts_empty_after_a_cancel() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    state.restores.get_mut(&mail()).unwrap().stage = RestoreStage::Filling { held: true };
    refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/x")) }), "no data yet");
    let other = RestoreOptions { snapshot: Some("0123abcd".into()), ..options(None) };
    order(&mut state, RestoreOrder::Begin { options: other });
    assert!(state.blocked_by_restore(&mail()).is_some(), "another snapshot, and still held");

    let mut filled = state.clone();
    finish_stage(&mut filled, 2, false);
    finish_stage(&mut filled, 2, false);
    assert_eq!(stage(&filled), Some(RestoreStage::Cleaning), "nothing was there before that could be kept");

    order(&mut state, RestoreOrder::Cancel);
    assert_eq!(state.blocked_by_restore(&mail()), None);
    assert_eq!(*last_fact(&state), step(RestoreStep::StartsEmpty { had_backups: true }));
}

/// Returns a home that was recovered at 900 000, with a service that waits for its data.
fn held() -> State {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    let restore = state.restores.get_mut(&mail()).unwrap();
    restore.stage = RestoreStage::Filling { held: true };
    restore.begun_ms = 900_000;
    state
}

/// Removes the service from home.yaml, then adds it again.
fn remove_and_declare_again(state: &mut State) {
    let spec = home_spec(3);
    let mut without = spec.clone();
    without.services.clear();
    let command = declare(state, without);
    done(state, command);
    if let Some(node) = state.services.get(&mail()).and_then(|s| s.active) {
        let epoch_was = state.services[&mail()].epoch;
        done(state, Command::Stopped { service: mail(), epoch_was, node });
    }
    assert!(!state.services.contains_key(&mail()));

    let command = declare(state, spec);
    done(state, command);
}

#[test]
fn restores_use_backups_from_before_the_loss_until_everything_is_restored() {
    let mut state = held();
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    assert_eq!(state.restores[&mail()].begun_ms, 900_000, "nothing was backed up since then");
    order(&mut state, RestoreOrder::Cancel);
    assert_eq!(state.unrestored_since(&mail()), Some(900_000));
    remove_and_declare_again(&mut state);
    assert_eq!(state.unrestored_since(&mail()), Some(900_000));

    // Restoring one folder does not restore everything.
    order(&mut state, RestoreOrder::Begin { options: options(Some("box/marie")) });
    for _ in 0..3 {
        finish_stage(&mut state, 3, false);
    }
    assert_eq!((stage(&state), state.unrestored_since(&mail())), (None, Some(900_000)));

    order(&mut state, RestoreOrder::Begin { options: options(None) });
    finish_stage(&mut state, 4, false);
    finish_stage(&mut state, 4, true);
    assert_eq!((stage(&state), state.unrestored_since(&mail())), (Some(RestoreStage::Swapped), None));

    order(&mut state, RestoreOrder::Undo);
    finish_stage(&mut state, 4, true);
    assert_eq!(state.unrestored_since(&mail()), Some(900_000), "what was put back has nothing of it");

    let mut undone = state.clone();
    order(&mut undone, RestoreOrder::Keep);
    finish_stage(&mut undone, 4, false);
    assert_eq!((stage(&undone), undone.unrestored_since(&mail())), (None, Some(900_000)));

    order(&mut state, RestoreOrder::Undo);
    finish_stage(&mut state, 4, true);
    order(&mut state, RestoreOrder::Keep);
    finish_stage(&mut state, 4, false);
    assert_eq!((stage(&state), state.unrestored_since(&mail())), (None, None));
}

#[test]
fn a_service_that_returns_to_home_yaml_continues_its_restore() {
    let mut state = held();
    remove_and_declare_again(&mut state);
    assert!(state.blocked_by_restore(&mail()).is_some(), "its data are not here yet");

    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    let mut begun = state.clone();
    remove_and_declare_again(&mut begun);
    assert_eq!(stage(&begun), None, "it had changed nothing");

    finish_stage(&mut state, 1, false);
    remove_and_declare_again(&mut state);
    assert!(state.blocked_by_restore(&mail()).is_some(), "its files are half moved");

    finish_stage(&mut state, 1, true);
    refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/a")) }), "--keep");
    // The files that were replaced are still there, and nobody has decided what to do with them.
    remove_and_declare_again(&mut state);
    refused(order(&mut state, RestoreOrder::Begin { options: options(Some("box/marie")) }), "--keep");

    order(&mut state, RestoreOrder::Begin { options: options(None) });
    remove_and_declare_again(&mut state);
    assert_eq!(stage(&state), Some(RestoreStage::Swapped), "only the second restore is dropped");
    refused(order(&mut state, RestoreOrder::Cancel), "--undo");
    order(&mut state, RestoreOrder::Undo);
    assert_eq!(stage(&state), Some(RestoreStage::Undoing));
}

#[test]
fn mail_is_fully_restored_once_all_earlier_mailboxes_were_merged() {
    let mut state = held();
    order(&mut state, RestoreOrder::Cancel);
    let mut spec = home_spec(3);
    spec.services.insert(mail(), mail_on(box_volume()));
    assert_eq!(state.mailboxes(&mail()), None, "any service may be called so");
    let command = declare(&state, spec);
    done(&mut state, command);
    let all = state.mailboxes(&mail()).unwrap();
    assert_eq!(all, "box/boxes");

    for (path, is_since) in [("box/boxes/marie", false), (&all, true), (&all, false)] {
        assert_eq!(state.unrestored_since(&mail()), Some(900_000));
        order(&mut state, RestoreOrder::Begin { options: options(Some(path)) });
        let number = state.restores[&mail()].number;
        finish_stage(&mut state, number, is_since);
        assert_eq!(state.unrestored_since(&mail()), Some(900_000), "it is not there yet");
        for _ in 0..2 {
            finish_stage(&mut state, number, false);
        }
    }
    assert!(state.unrestored.is_empty());
}

#[test]
fn a_backup_made_after_the_loss_does_not_count_as_earlier_data() {
    let mut state = held();
    order(&mut state, RestoreOrder::Cancel);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    finish_stage(&mut state, 2, true);
    finish_stage(&mut state, 2, true);
    order(&mut state, RestoreOrder::Keep);
    finish_stage(&mut state, 2, false);
    assert_eq!((stage(&state), state.unrestored_since(&mail())), (None, Some(900_000)));
}

#[test]
fn a_service_that_was_never_backed_up_does_not_wait_for_a_restore() {
    let mut state = held();
    let error = "nobody keeps it".to_owned();
    order(&mut state, RestoreOrder::Stalled { number: 1, error, never_kept: true, obstacle: None });
    order(&mut state, RestoreOrder::Cancel);
    assert!(state.unrestored.is_empty() && state.blocked_by_restore(&mail()).is_none());
    assert_eq!(*last_fact(&state), step(RestoreStep::StartsEmpty { had_backups: false }));
}

#[test]
fn a_restore_without_new_fields_is_stored_as_in_earlier_versions() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(None) });
    let text = serde_json::to_string(&state).unwrap();
    assert!(["never_kept", "is_since", "unrestored"].iter().all(|new| !text.contains(new)), "{text}");
    assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state);
}

#[test]
fn a_restore_needs_a_declared_service_with_volumes() {
    let mut state = serving_home(3, 1);
    state.volumes.clear();
    refused(order(&mut state, RestoreOrder::Begin { options: options(None) }), "no volume");
    let service = ServiceName::new("lamp").unwrap();
    let command = Command::Restore { service, order: RestoreOrder::Begin { options: options(None) } };
    refused(state.apply(&Proposal { at_ms: 1, command }), "no service lamp");
}

#[test]
fn a_merge_can_be_cancelled() {
    let mut state = serving_home(3, 1);
    order(&mut state, RestoreOrder::Begin { options: options(Some("box/a")) });
    finish_stage(&mut state, 1, false);
    assert_eq!(stage(&state), Some(RestoreStage::Merging));
    assert_eq!((order(&mut state, RestoreOrder::Cancel), stage(&state)), (Outcome::Done, None));
}

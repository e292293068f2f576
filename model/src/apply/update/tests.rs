//! Tests every way through an update, and what must wait for an update.

use super::*;
use crate::command::{Command, Proposal};
use crate::event::{Fact, Weight};
use crate::restore::{RestoreOptions, RestoreOrder};
use crate::testing::{declare, done, last_fact, mail, serving_home};
use crate::update::{UpdateOutcome, VersionChange};

const IMAGE: &str = "notes:1";
const OLD: &str = "sha256:a";
const NEW: &str = "sha256:b";
const AT: UnixMs = 1_000_000;

/// Returns the end of an update, which must be the last event. The household must have been notified of it.
pub(super) fn notified_outcome(state: &State) -> &UpdateOutcome {
    let Fact::Update(UpdateEvent::Ended { outcome, .. }) = last_fact(state) else {
        panic!("{:?}", state.events)
    };
    assert_eq!(last_fact(state).weight(), Weight::Mail);
    outcome
}

fn apply(state: &mut State, at_ms: UnixMs, command: Command) -> Outcome {
    let before = state.clone();
    let outcome = state.apply(&Proposal { at_ms, command });
    assert!(!matches!(outcome, Outcome::Refused(_)) || *state == before, "a refusal has changed the state");
    assert_eq!(state.check(), Vec::<String>::new());
    outcome
}

fn order(order: UpdateOrder) -> Command {
    Command::Update { service: mail(), order }
}

fn begin(part: &str) -> Command {
    let change = VersionChange { image: IMAGE.into(), old: Some(OLD.into()), new: NEW.into() };
    let options = UpdateOptions { changes: [(part.to_owned(), change)].into(), wait_s: 60, timeout_s: 600 };
    order(UpdateOrder::Begin { options })
}

fn agreed(part: &str) -> State {
    let mut state = serving_home(3, 1);
    let image = ImageVersion { image: IMAGE.into(), version: OLD.into() };
    let agree = Command::AgreeImageVersion { service: mail(), epoch: 1, part: part.into(), image };
    done(&mut state, agree);
    state
}

fn report(state: &State, result: StageResult) -> Command {
    let Update { number, stage, .. } = state.updates[&mail()];
    order(UpdateOrder::Report { number, epoch: 1, stage, result })
}

/// Returns the state after an update has begun and its stages have had these results.
fn after_stages(part: &str, results: &[StageResult]) -> State {
    let mut state = agreed(part);
    assert_eq!(apply(&mut state, AT, begin(part)), Outcome::Done);
    for result in results {
        let command = report(&state, result.clone());
        assert_eq!(apply(&mut state, AT, command), Outcome::Done);
    }
    state
}

fn snapshots_taken() -> StageResult {
    StageResult::Snapshots([1, 2].into())
}

fn failed() -> StageResult {
    StageResult::Failed("it ends".into())
}

fn stage(state: &State) -> UpdateStage {
    state.updates[&mail()].stage
}

fn is_refused(state: &mut State, command: Command) -> bool {
    matches!(apply(state, AT, command), Outcome::Refused(_))
}

#[test]
fn on_every_way_the_version_that_may_run_is_that_of_the_data() {
    let results = [StageResult::Done, snapshots_taken(), failed()];
    for part in [WHOLE_SERVICE, "db"] {
        // Each state to explore comes with whether the new version may have written to its data.
        let mut pending = vec![(after_stages(part, &[]), false)];
        let mut ends = Vec::new();
        while let Some((state, is_migrated)) = pending.pop() {
            let now = stage(&state);
            let is_new = state.agreed_version(&mail(), part, IMAGE) == Some(NEW);
            assert!(is_new || state.agreed_version(&mail(), part, IMAGE) == Some(OLD));
            assert_eq!(state.blocked_by_update(&mail()).is_some(), now.holds_service());
            assert!(now.holds_service() || is_new || !is_migrated, "{now:?}");

            let is_migrated = is_migrated || (is_new && !now.holds_service());
            let reports = results.iter().map(|result| (report(&state, result.clone()), *result != failed()));
            for (command, has_succeeded) in reports.chain([(order(UpdateOrder::Cancel), false)]) {
                let mut next = state.clone();
                if is_refused(&mut next, command) {
                    continue;
                }
                assert!(now.end().is_none() || stage(&next).end() == now.end(), "the end is final");
                pending.push((next, is_migrated && !(now == UpdateStage::Swapping && has_succeeded)));
            }
            if let Some(end) = now.end()
                && now.is_over()
            {
                ends.push(end);
            }
        }

        for end in [UpdateEnd::Good, UpdateEnd::Unchanged, UpdateEnd::WentBack, UpdateEnd::StaysNew] {
            assert!(ends.contains(&end), "{end:?}");
        }
    }
}

#[test]
fn going_back_is_mailed_with_what_it_has_cost() {
    let state = after_stages(
        "db",
        &[StageResult::Done, snapshots_taken(), failed(), StageResult::Done, StageResult::Done],
    );
    assert_eq!(state.agreed_version(&mail(), "db", IMAGE), Some(OLD));
    let outcome = notified_outcome(&state);
    assert_eq!((outcome.end, &outcome.causes), (UpdateEnd::WentBack, &"it ends".into()));
    assert!(state.has_swapped_since(&agreed("db"), &mail()) && !state.has_swapped_since(&state, &mail()));
}

#[test]
fn without_the_snapshot_it_stays_on_the_new_version_and_names_the_way_back() {
    let lost = StageResult::SnapshotLost("its snapshot is lost".into());
    let state = after_stages("db", &[StageResult::Done, snapshots_taken(), failed(), lost]);
    let outcome = notified_outcome(&state);
    assert_eq!((outcome.end, outcome.undo), (UpdateEnd::StaysNew, None));
    assert_eq!(outcome.causes, UpdateCauses::from("it ends").and("its snapshot is lost"));
    let never_taken = after_stages("db", &[StageResult::Done, StageResult::Done, failed()]);
    assert_eq!(stage(&never_taken), UpdateStage::Cleaning(UpdateEnd::StaysNew));
}

#[test]
fn it_does_not_go_back_long_after_the_switch() {
    let last = AT + 660_000 + GOING_BACK_GRACE_MS;
    for (at, wanted) in [(last, UpdateStage::Copying), (last + 1, UpdateStage::Cleaning(UpdateEnd::StaysNew))]
    {
        let mut state = after_stages("db", &[StageResult::Done, snapshots_taken()]);
        let command = report(&state, failed());
        apply(&mut state, at, command);
        assert_eq!(stage(&state), wanted);
    }
}

#[test]
fn a_report_counts_once_and_only_from_the_present_epoch() {
    let mut state = after_stages("db", &[StageResult::Done, snapshots_taken()]);
    let bad = report(&state, failed());
    let good = report(&state, StageResult::Done);
    let mut moved = state.clone();
    moved.services.get_mut(&mail()).unwrap().epoch = 2;
    let late = moved.apply(&Proposal { at_ms: AT, command: bad.clone() });
    assert!(matches!(&late, Outcome::Refused(refusal) if refusal.is_stale()), "{late:?}");

    assert!(!is_refused(&mut state, good.clone()));
    assert!(is_refused(&mut state, good) && is_refused(&mut state, bad));
    assert_eq!(stage(&state), UpdateStage::Cleaning(UpdateEnd::Good));
}

#[test]
fn what_would_change_the_same_data_or_versions_waits() {
    let restore = || Command::Restore {
        service: mail(),
        order: RestoreOrder::Begin { options: RestoreOptions::default() },
    };

    let mut state = after_stages(WHOLE_SERVICE, &[StageResult::Done, snapshots_taken()]);
    let mut without = state.spec().unwrap().clone();
    without.services.clear();
    let pulled = ImageVersion { image: IMAGE.into(), version: "sha256:c".into() };
    let pull = Command::SetImageVersions { images: [(mail(), pulled)].into() };

    for command in [begin(WHOLE_SERVICE), restore(), declare(&state, without), pull] {
        assert!(is_refused(&mut state, command));
    }
    assert!(state.pauses_backups(&mail()));
    let same = declare(&state, state.spec().unwrap().clone());
    assert!(!is_refused(&mut state, same));

    let mut restoring = agreed(WHOLE_SERVICE);
    done(&mut restoring, restore());
    assert!(is_refused(&mut restoring, begin(WHOLE_SERVICE)));
}

#[test]
fn it_begins_only_from_the_version_that_was_shown() {
    assert!(is_refused(&mut agreed("db"), begin("web")));
}

#[test]
fn the_first_version_of_a_part_stays_until_its_tag_changes() {
    let mut state = agreed("db");
    let agree = |image: &str| {
        let image = ImageVersion { image: image.into(), version: NEW.into() };
        Command::AgreeImageVersion { service: mail(), epoch: 1, part: "db".into(), image }
    };
    assert!(is_refused(&mut state, agree(IMAGE)) && !is_refused(&mut state, agree("notes:2")));
    assert_eq!(state.agreed_version(&mail(), "db", "notes:2"), Some(NEW));
    assert_eq!(state.agreed_version(&mail(), "db", IMAGE), None);
}

#[test]
fn going_back_from_the_first_rebuild_names_the_build_before() {
    let mut state = serving_home(3, 1);
    let change = VersionChange { image: IMAGE.into(), old: None, new: "1700000000".into() };
    let options =
        UpdateOptions { changes: [(WHOLE_SERVICE.to_owned(), change)].into(), wait_s: 60, timeout_s: 600 };
    done(&mut state, order(UpdateOrder::Begin { options }));

    for result in [StageResult::Done, snapshots_taken(), failed(), StageResult::Done] {
        let command = report(&state, result);
        done(&mut state, command);
    }
    assert_eq!(state.image_version(&mail(), IMAGE), Some(FIRST_BUILD));
}

#[test]
fn a_rebuild_takes_effect_although_the_image_before_an_upgrade_had_a_version() {
    let mut state = agreed(WHOLE_SERVICE);
    let change = VersionChange { image: "thermidor/mail:b".into(), old: None, new: "7".into() };
    let options =
        UpdateOptions { changes: [(WHOLE_SERVICE.to_owned(), change)].into(), wait_s: 60, timeout_s: 600 };
    done(&mut state, order(UpdateOrder::Begin { options }));

    for result in [StageResult::Done, snapshots_taken()] {
        let command = report(&state, result);
        done(&mut state, command);
    }
    assert_eq!(state.image_version(&mail(), "thermidor/mail:b"), Some("7"));
}

#[test]
fn another_image_waits_until_the_update_is_decided() {
    for results in [&[][..], &[StageResult::Done, snapshots_taken()][..]] {
        let mut state = after_stages(WHOLE_SERVICE, results);
        let mut spec = state.spec().unwrap().clone();
        spec.services.get_mut(&mail()).unwrap().image = Some("notes:2".into());
        assert_eq!(state.interrupted_updates(&spec).len(), 1);

        // The cleaning waits for a service that runs nowhere, and another version may be what it needs.
        done(&mut state, order(UpdateOrder::Cancel));
        assert!(state.interrupted_updates(&spec).is_empty());
        let pulled = ImageVersion { image: IMAGE.into(), version: "sha256:c".into() };
        done(&mut state, Command::SetImageVersions { images: [(mail(), pulled)].into() });
    }
}

#[test]
fn a_version_that_nobody_could_judge_keeps_what_was_written() {
    let state = after_stages(
        "db",
        &[StageResult::Done, snapshots_taken(), StageResult::Unjudged("no engine".into())],
    );
    assert_eq!(stage(&state), UpdateStage::Cleaning(UpdateEnd::StaysNew));
}

#[test]
fn while_files_change_places_the_way_out_is_a_larger_volume() {
    let mut state =
        after_stages(WHOLE_SERVICE, &[StageResult::Done, snapshots_taken(), failed(), StageResult::Done]);
    let mut larger = state.spec().unwrap().clone();
    larger.volumes.values_mut().for_each(|volume| volume.size_bytes *= 2);
    let mut other = larger.clone();
    other.services.get_mut(&mail()).unwrap().image = Some("notes:2".into());

    assert_eq!(
        state.interrupted_updates(&other),
        [UpdateRefusal::DeclaredWhileGoingBack { service: mail() }]
    );
    let grow = declare(&state, larger);
    assert!(!is_refused(&mut state, grow));
    assert_eq!(stage(&state), UpdateStage::Swapping);
}

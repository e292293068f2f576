//! Which problems the household is notified of, and when.

use super::super::place_tests::{backed_up, failed, home_with, unplugged};
use super::super::wanted::tests::{home, state};
use super::*;
use thermidor_model::backup::{BackupRecord, TestRestore};
use thermidor_model::place_fault::PlaceFault;
use thermidor_model::testing::mail;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

fn record<'a>(state: &'a mut State, subject: Subject, place: &str) -> &'a mut BackupRecord {
    state.backups.entry(subject).or_default().entry(home(place)).or_default()
}

fn mail_record<'a>(state: &'a mut State, place: &str) -> &'a mut BackupRecord {
    record(state, Subject::Service(mail()), place)
}

fn verified(state: &mut State, place: &str, hours_ago: u64) {
    let at = Some(unix_ms() - hours_ago * HOUR);
    *mail_record(state, place) = BackupRecord { made: at, proven: at, ..BackupRecord::default() };
}

/// The home itself and mail were backed up to alice five hours and one hour ago.
fn backed_up_home() -> State {
    let mut state = state();
    backed_up(&mut state, "alice", unix_ms() - 5 * HOUR);
    verified(&mut state, "alice", 1);
    state
}

fn failure(since_ms_ago: u64, passes: FailureEnds) -> BackupFailure {
    BackupFailure::next(None, unix_ms() - since_ms_ago, passes, "is away".into())
}

fn at_risk(state: &State) -> Vec<Problem> {
    backup_statuses(state).1.into_iter().filter(|it| it.code == ProblemCode::BackupAtRisk).collect()
}

fn notified(state: &State) -> Vec<(String, Delays)> {
    let all = at_risk(state).into_iter().map(|it| (it.id().to_string(), it.delays.unwrap()));
    all.filter(|(_, delays)| *delays != ONLY_SHOWN).collect()
}

fn only_notification(id: &str, delays: Delays) -> [(String, Delays); 1] {
    [(format!("backup-at-risk/{id}"), delays)]
}

#[test]
fn a_failure_is_notified_at_once_only_if_it_needs_a_person() {
    let mut state = backed_up_home();
    mail_record(&mut state, "alice").failure = Some(failure(0, FailureEnds::ByItself));
    assert_eq!(at_risk(&state), []);

    mail_record(&mut state, "alice").failure = Some(failure(0, FailureEnds::ByAPerson));
    assert_eq!(notified(&state), only_notification("service/mail#alice", Delays::SHORT));
}

#[test]
fn a_late_backup_is_notified_after_an_hour() {
    let mut state = backed_up_home();
    assert_eq!(at_risk(&state), []);

    verified(&mut state, "alice", 9);
    assert_eq!(notified(&state), only_notification("service/mail#alice", LATE));
    assert!(at_risk(&state)[0].text.contains("is 9 h old, at alice"));
}

#[test]
fn one_of_several_friends_may_be_away_for_days_but_not_for_good() {
    let mut state = backed_up_home();
    state.friends.insert(home("carol"), state.friends[&home("alice")].clone());
    verified(&mut state, "carol", 48);
    assert_eq!(at_risk(&state), []);

    verified(&mut state, "carol", 100);
    assert_eq!(notified(&state), only_notification("service/mail#carol", LATE));
}

#[test]
fn a_first_upload_that_fails_is_late_only_if_it_does_not_get_on() {
    let mut state = backed_up_home();
    let mut after = |count| {
        let failure = BackupFailure { at: unix_ms(), count, ..failure(5 * DAY, FailureEnds::ByItself) };
        *mail_record(&mut state, "alice") =
            BackupRecord { failure: Some(failure), ..BackupRecord::default() };
        notified(&state)
    };

    assert_eq!(after(5), []);
    assert_eq!(after(60), only_notification("service/mail#alice", LATE));
}

#[test]
fn a_place_is_one_problem_until_the_last_subject_works_again() {
    let mut state = home_with(&[("usb", "/mnt/usb")]);
    backed_up(&mut state, "usb", unix_ms());
    let needs_person = Some(failure(0, FailureEnds::ByAPerson));
    record(&mut state, Subject::Service("removed".parse().unwrap()), "usb").failure = needs_person.clone();
    record(&mut state, Subject::HomeItself, "usb").failure = needs_person.clone();
    mail_record(&mut state, "usb").failure = needs_person;
    assert_eq!(notified(&state), only_notification("friend/usb", Delays::SHORT));

    mail_record(&mut state, "usb").failure = None;
    assert_eq!(notified(&state), only_notification("friend/usb", Delays::SHORT));
    record(&mut state, Subject::HomeItself, "usb").failure = None;
    assert_eq!(at_risk(&state), []);
}

#[test]
fn an_unplugged_disk_is_shown_at_once_and_notified_when_its_backup_is_late() {
    let mut state = home_with(&[("usb", "/mnt/usb")]);
    for (age, delays) in [(HOUR, ONLY_SHOWN), (9 * HOUR, LATE)] {
        backed_up(&mut state, "usb", unix_ms() - age);
        failed(&mut state, "usb", unix_ms(), &unplugged());
        assert_eq!(Vec::from_iter(at_risk(&state).iter().map(|it| it.delays)), [Some(delays)]);
    }
}

#[test]
fn a_friends_full_disk_is_one_problem_for_all_subjects() {
    let mut state = backed_up_home();
    let full = BackupFailure { place_fault: Some(PlaceFault::Full), ..failure(0, FailureEnds::ByAPerson) };
    record(&mut state, Subject::HomeItself, "alice").failure = Some(full.clone());
    mail_record(&mut state, "alice").failure = Some(full);
    assert_eq!(notified(&state), only_notification("friend/alice", Delays::SHORT));
}

#[test]
fn a_disk_that_takes_turns_is_notified_only_after_30_days() {
    let mut state = home_with(&[("red", "/mnt/usb"), ("blue", "/mnt/usb")]);
    backed_up(&mut state, "red", unix_ms());
    let mut after = |days: u64| {
        backed_up(&mut state, "blue", unix_ms() - days * DAY);
        failed(&mut state, "blue", unix_ms(), &unplugged());
        notified(&state)
    };

    assert_eq!(after(29), []);
    assert_eq!(after(30), only_notification("friend/blue", LATE));
}

#[test]
fn a_holder_is_notified_after_a_week_or_when_it_needs_a_person() {
    let mut state = backed_up_home();
    let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
    service.backup.as_mut().unwrap().spread = ["a", "b", "c", "d"].map(home).into();

    let mut after = |days: u64, passes| {
        let mut spread = state.spread_of(&Subject::Service(mail())).unwrap();
        spread.holders.get_mut("c").unwrap().failure = Some(failure(days * DAY, passes));
        verified(&mut state, "spread", 1);
        mail_record(&mut state, "spread").spread = Some(Box::new(spread));
        notified(&state)
    };

    assert_eq!(after(6, FailureEnds::ByItself), []);
    assert_eq!(after(7, FailureEnds::ByItself), only_notification("service/mail#c/shares", LATE));
    assert_eq!(after(0, FailureEnds::ByAPerson), only_notification("service/mail#c/shares", Delays::SHORT));
}

#[test]
fn a_backup_that_waits_for_a_mistyped_friend_is_a_problem() {
    for (to, spread) in [("alice", &["alice", "b", "c", "d"][..]), ("b", &[])] {
        let mut state = backed_up_home();
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        let backup = service.backup.as_mut().unwrap();
        backup.to = vec![home(to)];
        backup.spread = spread.iter().copied().map(home).collect();

        let problem = backup_statuses(&state).1.remove(0);
        assert_eq!(problem.id().to_string(), "friend-unusable/friend/b");
        assert!(problem.needs_a_person());
    }
}

#[test]
fn a_failed_test_restore_is_notified_until_one_passes() {
    let mut state = backed_up_home();
    let mut after = |passes: Option<FailureEnds>| {
        let record = mail_record(&mut state, "alice");
        *record = record.after_test_restore(
            TestRestore::default(),
            passes.map(|it| (it, "3 of 57".into())),
            unix_ms(),
        );
        notified(&state)
    };

    let bad = only_notification("service/mail#alice/test", Delays::SHORT);
    assert_eq!(after(Some(FailureEnds::ByItself)), []);
    assert_eq!(after(Some(FailureEnds::ByAPerson)), bad);
    assert_eq!(after(Some(FailureEnds::ByItself)), bad, "that has disproved nothing");
    assert_eq!(after(None), []);
}

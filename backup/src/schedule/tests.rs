//! Tables of decisions, and simulated weeks.

use super::*;
use crate::job::OldBackups;
use crate::restic::ResticError;
use thermidor_model::ServiceName;
use thermidor_model::backup::{ChallengeResults, HeadMark, RETRY_DELAY_DEFAULT_MS, TestRestore};

/// A Monday, midnight UTC.
const NOW: u64 = 1_764_547_200_000;

fn service(name: &str) -> Subject {
    Subject::Service(ServiceName::new(name).unwrap())
}

fn home(name: &str) -> HomeName {
    HomeName::new(name).unwrap()
}

fn schedule(interval: u64, friends: &[&str]) -> BackupSchedule {
    let friends = friends.iter().map(|name| home(name)).collect();
    BackupSchedule {
        subject: service("mail"),
        friends,
        interval_ms: interval,
        windows: Vec::new(),
        test_restore_interval_ms: 0,
        retry_delay_ms: RETRY_DELAY_DEFAULT_MS,
    }
}

fn pair(friend: &str) -> JobKey {
    (service("mail"), home(friend))
}

fn records_of(all: &[(&str, BackupRecord)]) -> BTreeMap<JobKey, BackupRecord> {
    all.iter().map(|(friend, record)| (pair(friend), record.clone())).collect()
}

fn made(at: u64) -> BackupRecord {
    BackupRecord {
        made: Some(at),
        proven: Some(at),
        snapshot: Some("0123abcd".into()),
        ..BackupRecord::default()
    }
}

fn failed(record: BackupRecord, at: u64, times: u32, passes: FailureEnds) -> BackupRecord {
    let mut failure = None;
    for _ in 0..times {
        failure = Some(BackupFailure::next(
            failure.as_ref(),
            at,
            passes,
            "the friend's vault can't be reached".into(),
        ));
    }
    BackupRecord { failure, ..record }
}

/// The decisions in short: the friend, the task, and in how many milliseconds it starts.
fn brief_decisions(
    schedule: &BackupSchedule,
    records: &BTreeMap<JobKey, BackupRecord>,
    now: u64,
) -> Vec<(String, Task, u64)> {
    decide(std::slice::from_ref(schedule), records, &BTreeSet::new(), 0, now, &TimeZone::UTC)
        .into_iter()
        .map(|d| (d.friend.to_string(), d.task, d.at.saturating_sub(now)))
        .collect()
}

fn one(friend: &str, task: Task, wait: u64) -> (String, Task, u64) {
    (friend.to_string(), task, wait)
}

#[test]
fn the_first_backup_is_due_at_once_and_each_is_proved() {
    let hourly = schedule(HOUR, &["alice"]);
    assert_eq!(brief_decisions(&hourly, &records_of(&[]), NOW), [one("alice", Task::Backup, 0)]);
    let fresh = BackupRecord { made: Some(NOW), ..BackupRecord::default() };
    assert_eq!(
        brief_decisions(&hourly, &records_of(&[("alice", fresh)]), NOW),
        [one("alice", Task::Prove, 0)]
    );

    let records = records_of(&[("alice", made(NOW))]);
    let next = brief_decisions(&hourly, &records, NOW + 1).remove(0);
    assert!(next.1 == Task::Backup && (54 * MINUTE - 1..HOUR).contains(&next.2), "{next:?}");
    assert_eq!(brief_decisions(&hourly, &records, NOW + HOUR), [one("alice", Task::Backup, 0)]);

    let decision = decide(&[hourly], &records, &BTreeSet::new(), 0, NOW + 3 * HOUR, &TimeZone::UTC).remove(0);
    assert_eq!(decision.reason, "mail was last backed up to alice 3 h ago");
}

#[test]
fn a_skipped_backup_counts_unless_its_clock_was_ahead() {
    let hourly = schedule(HOUR, &["alice"]);
    let confirmed = |at| records_of(&[("alice", BackupRecord { proven: Some(at), ..made(NOW) })]);
    let now = NOW + 5 * HOUR;
    assert!(brief_decisions(&hourly, &confirmed(now), now)[0].2 >= 54 * MINUTE);
    assert_eq!(brief_decisions(&hourly, &confirmed(now + DAY), now), [one("alice", Task::Backup, 0)]);
}

#[test]
fn test_restores_are_due_periodically() {
    let mut daily = schedule(DAY, &["alice"]);
    daily.test_restore_interval_ms = 7 * DAY;
    let records = records_of(&[("alice", made(NOW))]);
    assert_eq!(brief_decisions(&daily, &records, NOW + 1), [one("alice", Task::TestRestore, 0)]);
    let drilled = BackupRecord { last_tested: Some(NOW), ..made(NOW + 7 * DAY - HOUR) };
    let records = records_of(&[("alice", drilled)]);
    assert_eq!(brief_decisions(&daily, &records, NOW + 7 * DAY - 1)[0].1, Task::Backup);
    assert_eq!(brief_decisions(&daily, &records, NOW + 7 * DAY), [one("alice", Task::TestRestore, 0)]);
}

#[test]
fn a_vault_is_audited_between_backups() {
    let daily = schedule(DAY, &["alice"]);
    let head = Some(HeadMark { number: 1, hash: "h".into() });
    let signed = BackupRecord { head, ..made(NOW) };
    let asked = |at| BackupRecord {
        challenges: Some(ChallengeResults { at, ..ChallengeResults::default() }),
        ..signed.clone()
    };
    let next =
        |record: BackupRecord, now| brief_decisions(&daily, &records_of(&[("alice", record)]), now).remove(0);

    assert_eq!(next(signed.clone(), NOW + 1), one("alice", Task::SpotCheck, 0));
    assert_eq!(next(asked(NOW + 1), NOW + 6 * HOUR).1, Task::Backup);
    assert_eq!(next(asked(NOW + 1), NOW + 6 * HOUR + 1), one("alice", Task::SpotCheck, 0));

    // Due backups come first, and a failure's wait is respected.
    assert_eq!(next(asked(NOW + 1), NOW + DAY).1, Task::Backup);
    let mut failed = failed(asked(NOW), NOW + 6 * HOUR, 1, FailureEnds::ByAPerson);
    assert_eq!(next(failed.clone(), NOW + 6 * HOUR), one("alice", Task::Backup, PERSON_RETRY_DELAY));
    failed.failure.as_mut().unwrap().ended_by = Evidence::SpotCheck;
    assert_eq!(next(failed, NOW + 6 * HOUR), one("alice", Task::SpotCheck, PERSON_RETRY_DELAY));

    // A clock was set back: the real time of the record is unknown.
    assert_eq!(next(asked(NOW + 400 * DAY), NOW + 1), one("alice", Task::SpotCheck, 0));
}

#[test]
fn a_failed_test_restore_is_retried_with_growing_pauses_and_delays_no_backup() {
    let mut hourly = schedule(HOUR, &["alice"]);
    hourly.test_restore_interval_ms = 7 * DAY;
    let mut record = BackupRecord { last_tested: Some(NOW - 8 * DAY), ..made(NOW) };
    let mut delays = Vec::new();
    for _ in 0..8 {
        record = record.after_test_restore(
            TestRestore::default(),
            Some((FailureEnds::ByAPerson, "no".into())),
            NOW,
        );
        assert_eq!(
            brief_decisions(&hourly, &records_of(&[("alice", record.clone())]), NOW)[0].1,
            Task::Backup
        );
        delays.push((test_restore_due(&hourly, &record, NOW) - NOW) / MINUTE);
    }
    assert_eq!(delays, [30, 60, 120, 240, 480, 960, 1440, 1440]);

    let later = BackupRecord { made: Some(NOW + DAY), proven: Some(NOW + DAY), ..record.clone() };
    assert_eq!(brief_decisions(&hourly, &records_of(&[("alice", later)]), NOW + DAY)[0].1, Task::TestRestore);
    let passed = record.after_test_restore(TestRestore::default(), None, NOW);
    assert_eq!(test_restore_due(&hourly, &passed, NOW), NOW + 7 * DAY);

    // A failure in the future: the clock was set back.
    assert_eq!(test_restore_due(&hourly, &record, NOW - DAY), NOW - DAY);
}

#[test]
fn failed_and_overdue_test_restores_are_warnings_and_successful_ones_are_shown() {
    let mut daily = schedule(DAY, &["alice"]);
    let test_status = |schedule: &BackupSchedule, record: &BackupRecord, now| {
        let summary = summarize(schedule, &records_of(&[("alice", record.clone())]), now);
        (summary.untried, summary.text.split("; ").skip(1).collect::<Vec<_>>().join("; "))
    };
    assert_eq!(test_status(&daily, &made(NOW), NOW), (false, String::new()), "no test restore is configured");

    daily.test_restore_interval_ms = 7 * DAY;
    let (untried, text) = test_status(&daily, &BackupRecord::default(), NOW);
    assert!(!untried && !text.contains("restore"), "there is no backup to restore: {text}");
    let never = (true, "no restore from alice has been tried yet".to_owned());
    assert_eq!(test_status(&daily, &made(NOW), NOW), never);

    let passed = made(NOW).after_test_restore(TestRestore::default(), None, NOW);
    let last_try = |ago: &str| format!("a restore from alice was last tried {ago} ago");
    assert_eq!(test_status(&daily, &passed, NOW + 14 * DAY), (false, last_try("14 days")));
    let old = (true, last_try("15 days") + ", which is too long ago");
    assert_eq!(test_status(&daily, &passed, NOW + 15 * DAY), old);

    let reason = "the restored mail ended by itself".to_owned();
    let failed = passed.after_test_restore(
        TestRestore::default(),
        Some((FailureEnds::ByAPerson, reason.clone())),
        NOW + HOUR,
    );
    let (untried, text) = test_status(&daily, &failed, NOW + 2 * HOUR);
    assert!(untried && text.starts_with("the last restore tried from alice failed 1 h ago (once)"), "{text}");
    assert!(text.contains(&reason) && text.contains("backup check mail --from alice --drill"), "{text}");

    // The state of the proofs is unchanged.
    assert!(!summarize(&daily, &records_of(&[("alice", failed)]), NOW + HOUR).late);
}

#[test]
fn a_failing_friend_does_not_delay_backups_to_others() {
    let hourly = schedule(HOUR, &["alice", "carol"]);
    let late = NOW - 3 * HOUR;
    let records = records_of(&[
        ("alice", failed(made(late), NOW - 1, 6, FailureEnds::ByItself)),
        ("carol", made(late)),
    ]);
    let delay = RETRY_DELAY_DEFAULT_MS * 32 - 1;
    assert_eq!(
        brief_decisions(&hourly, &records, NOW),
        [one("carol", Task::Backup, 0), one("alice", Task::Backup, delay)]
    );

    let running = BTreeSet::from([pair("carol")]);
    let remaining = decide(std::slice::from_ref(&hourly), &records, &running, 0, NOW, &TimeZone::UTC);
    assert_eq!(remaining.iter().map(|d| d.friend.as_str()).collect::<Vec<_>>(), ["alice"]);

    let summary = summarize(
        &hourly,
        &records_of(&[("alice", records[&pair("alice")].clone()), ("carol", made(NOW - HOUR))]),
        NOW,
    );
    assert!(!summary.late && !summary.needs_person);
    assert_eq!(summary.failing, [home("alice")]);
    assert_eq!(
        summary.text,
        "mail: the last verified backup is 1 h old, at carol; alice has failed for less than a minute (6 times): \
         the friend's vault can't be reached; `thermidor backup run mail --to alice` tries again at once"
    );
}

#[test]
fn pauses_after_failures_double_up_to_a_limit() {
    let hourly = schedule(HOUR, &["alice"]);
    let after = |times, passes| {
        brief_decisions(
            &hourly,
            &records_of(&[("alice", failed(BackupRecord::default(), NOW, times, passes))]),
            NOW,
        )
        .remove(0)
        .2
    };

    let delays: Vec<u64> = (1..=9).map(|times| after(times, FailureEnds::ByItself) / MINUTE).collect();
    assert_eq!(delays, [2, 4, 8, 16, 32, 64, 120, 120, 120]);
    assert_eq!(after(100, FailureEnds::ByItself), RETRY_DELAY_MAX_MS);
    assert_eq!(after(1, FailureEnds::ByAPerson), PERSON_RETRY_DELAY);

    let hasty = BackupSchedule { retry_delay_ms: 5_000, ..hourly.clone() };
    let wait = |times| {
        let failed = failed(BackupRecord::default(), NOW, times, FailureEnds::ByItself);
        brief_decisions(&hasty, &records_of(&[("alice", failed)]), NOW).remove(0).2
    };
    assert_eq!((wait(1), wait(3), wait(100)), (5_000, 20_000, RETRY_DELAY_MAX_MS));

    assert_eq!(ResticError::NoRoom.failure_ends(), FailureEnds::ByAPerson);
    assert_eq!(ResticError::Unreachable(String::new()).failure_ends(), FailureEnds::ByItself);
    let records = records_of(&[("alice", failed(made(NOW), NOW, 1, FailureEnds::ByAPerson))]);
    assert!(summarize(&hourly, &records, NOW).needs_person);
}

#[test]
fn backups_start_only_within_the_allowed_hours() {
    let mut nightly = schedule(DAY, &["alice"]);
    nightly.windows = vec![Window { from: 22 * 60, to: 6 * 60 }];
    let records = records_of(&[]);
    assert_eq!(brief_decisions(&nightly, &records, NOW + 3 * HOUR), [one("alice", Task::Backup, 0)]);
    assert_eq!(brief_decisions(&nightly, &records, NOW + 6 * HOUR), [one("alice", Task::Backup, 16 * HOUR)]);
    let late = NOW + 12 * HOUR + 1234;
    assert_eq!(brief_decisions(&nightly, &records, late), [one("alice", Task::Backup, 10 * HOUR - 1234)]);

    // The hours are those of the house's time zone.
    let paris = TimeZone::fixed(jiff::tz::offset(1));
    let there = decide(&[nightly.clone()], &records, &BTreeSet::new(), 0, NOW + 5 * HOUR, &paris).remove(0);
    assert_eq!(there.at, NOW + 21 * HOUR);

    // A proof needs no window, and a day without a window is not late.
    let fresh = BackupRecord { made: Some(NOW), proven: Some(NOW - DAY), ..BackupRecord::default() };
    assert_eq!(
        brief_decisions(&nightly, &records_of(&[("alice", fresh)]), NOW + 12 * HOUR),
        [one("alice", Task::Prove, 0)]
    );
    let records = records_of(&[("alice", made(NOW))]);
    assert!(!summarize(&nightly, &records, NOW + 64 * HOUR).late);
    assert!(summarize(&nightly, &records, NOW + 66 * HOUR).late);
}

#[test]
fn after_a_suspend_one_backup_follows_after_some_minutes() {
    let hourly = schedule(HOUR, &["alice"]);
    let records = records_of(&[("alice", made(NOW))]);
    let woken = NOW + 10 * DAY;
    let decided = |now| {
        let all =
            decide(std::slice::from_ref(&hourly), &records, &BTreeSet::new(), woken, now, &TimeZone::UTC);
        assert_eq!(all.len(), 1);
        all[0].at
    };
    assert_eq!(decided(woken), woken + RETRY_DELAY_DEFAULT_MS);
    assert!(decided(woken + RETRY_DELAY_DEFAULT_MS) <= woken + RETRY_DELAY_DEFAULT_MS);

    let records = records_of(&[("alice", made(woken + RETRY_DELAY_DEFAULT_MS))]);
    assert!(brief_decisions(&hourly, &records, woken + RETRY_DELAY_DEFAULT_MS + 1)[0].2 > 50 * MINUTE);
}

#[test]
fn a_clock_that_was_set_back_stops_nothing() {
    let hourly = schedule(HOUR, &["alice"]);
    let records =
        records_of(&[("alice", failed(made(NOW + 400 * DAY), NOW + 400 * DAY, 3, FailureEnds::ByAPerson))]);
    for hours in [0, 2, 48] {
        assert_eq!(brief_decisions(&hourly, &records, NOW + hours * HOUR), [one("alice", Task::Backup, 0)]);
    }

    let summary = summarize(&hourly, &records, NOW);
    assert_eq!((summary.age, summary.late), (None, true));
    assert!(summary.text.contains("a clock was ahead"), "{}", summary.text);

    // Another friend's backup with a known time is not late.
    let both = schedule(HOUR, &["alice", "carol"]);
    let records = records_of(&[("alice", made(NOW + 400 * DAY)), ("carol", made(NOW - HOUR))]);
    assert_eq!(summarize(&both, &records, NOW).age, Some(HOUR));

    // The clocks of two radiators are never exactly equal.
    let records = records_of(&[("alice", made(NOW + MINUTE))]);
    assert!(brief_decisions(&hourly, &records, NOW)[0].2 > 50 * MINUTE);
    assert_eq!(summarize(&hourly, &records, NOW).age, Some(0));
}

#[test]
fn a_test_restore_made_while_the_clock_was_ahead_is_repeated() {
    let mut daily = schedule(DAY, &["alice"]);
    daily.test_restore_interval_ms = 7 * DAY;
    let record = BackupRecord { last_tested: Some(NOW + 400 * DAY), ..made(NOW) };
    let records = records_of(&[("alice", record)]);
    assert_eq!(brief_decisions(&daily, &records, NOW + 1), [one("alice", Task::TestRestore, 0)]);
    let summary = summarize(&daily, &records, NOW + 1);
    assert!(summary.untried && summary.text.contains("a clock was ahead"), "{}", summary.text);
}

#[test]
fn the_most_overdue_goes_first() {
    let mut weekly = schedule(7 * DAY, &["alice"]);
    weekly.subject = service("notes");
    let hourly = schedule(HOUR, &["alice"]);
    let mut records = records_of(&[("alice", made(NOW - 5 * HOUR))]);
    records.insert((service("notes"), home("alice")), made(NOW - 8 * DAY));
    let order = decide(&[weekly, hourly], &records, &BTreeSet::new(), 0, NOW, &TimeZone::UTC);
    assert_eq!(order.iter().map(|d| d.subject.as_str()).collect::<Vec<_>>(), ["mail", "notes"]);
}

#[test]
fn each_friend_that_is_behind_is_named_with_a_command() {
    use crate::job::JobError;
    use crate::restic::ResticError;
    let about = |alice: BackupRecord| {
        let records = records_of(&[("alice", alice), ("carol", made(NOW))]);
        let summary = summarize(&schedule(HOUR, &["alice", "carol"]), &records, NOW);
        assert!(!summary.late, "{}", summary.text);
        summary.text.split_once("; ").map(|(_, rest)| rest.to_owned()).unwrap_or_default()
    };
    let run = "`thermidor backup run mail --to alice`";
    let ways = format!("`thermidor backup ls` shows an upload's progress, {run} starts one");
    assert_eq!(about(made(NOW - HOUR)), "");
    assert_eq!(about(BackupRecord::default()), format!("alice has no backup yet: {ways}"));
    assert_eq!(about(made(NOW - 30 * DAY)), format!("the one at alice is 30 days old: {ways}"));

    let vault = || home("alice");
    let subject = || service("mail");
    let full = |old| JobError::QuotaUsed { vault: vault(), subject: subject(), quota: 1, used: 1, old };
    let rotten = JobError::Damaged { vault: vault(), subject: subject(), reason: "a pack".into() };
    for (error, way) in [
        (JobError::Restic(ResticError::Killed(9)), run),
        (JobError::Restic(ResticError::DiskFull), run),
        (JobError::VaultOutOfInodes { vault: vault() }, run),
        (full(OldBackups::IsFirst), run),
        (full(OldBackups::Nothing), run),
        (full(OldBackups::Aged(180 * DAY)), "`thermidor backup forget mail --at alice --older-than 90d`"),
        (rotten, "`thermidor backup repair mail --at alice`"),
    ] {
        let failure =
            crate::job::complete_record(BackupRecord::default(), &BackupRecord::default(), Err(error), NOW)
                .failure;
        let text = about(BackupRecord { failure, ..made(NOW - HOUR) });
        assert!(text.contains(way) && text.matches("`thermidor ").count() == 1, "{text}");
    }
}

#[test]
fn missing_and_unproved_backups_are_shown() {
    let summary = summarize(&schedule(HOUR, &["alice"]), &records_of(&[]), NOW);
    assert_eq!((summary.age, summary.late, summary.has_problem()), (None, true, false));
    assert!(summary.text.starts_with("mail: no backup has been verified yet; "), "{}", summary.text);

    let summary = summarize(&schedule(HOUR, &[]), &records_of(&[]), NOW);
    assert_eq!((summary.late, summary.text.as_str()), (false, "mail: no backups are configured"));

    // A backup that was made but not proved does not count.
    let fresh = BackupRecord { made: Some(NOW), ..made(NOW - 30 * DAY) };
    let summary = summarize(&schedule(HOUR, &["alice"]), &records_of(&[("alice", fresh)]), NOW);
    assert!(
        summary.late && summary.text.contains("30 days old, at alice, which is too old"),
        "{}",
        summary.text
    );
}

/// Simulates a month in which a friend is away every third day. While the friend is there no proved backup is older
/// than allowed, there are never more backups than necessary, and they don't drift later.
#[test]
fn backups_stay_regular_over_a_month() {
    let hourly = schedule(HOUR, &["alice", "carol"]);
    let mut records = BTreeMap::new();
    let mut backups = BTreeMap::new();
    for minute in 0..30 * 24 * 60 {
        let now = NOW + minute * MINUTE;
        let is_away =
            |friend: &HomeName| friend.as_str() == "alice" && (minute / (24 * 60)).is_multiple_of(3);

        let all = decide(std::slice::from_ref(&hourly), &records, &BTreeSet::new(), NOW, now, &TimeZone::UTC);
        for decision in all.into_iter().filter(|d| d.at <= now) {
            let is_away = is_away(&decision.friend);
            let record: &mut BackupRecord =
                records.entry((decision.subject.clone(), decision.friend.clone())).or_default();
            if is_away {
                let next =
                    BackupFailure::next(record.failure.as_ref(), now, FailureEnds::ByItself, "away".into());
                record.failure = Some(next);
                continue;
            }
            record.failure = None;
            match decision.task {
                Task::Backup => {
                    record.made = Some(now);
                    *backups.entry(decision.friend.to_string()).or_insert(0u64) += 1;
                }
                Task::Prove => record.proven = record.made,
                Task::TestRestore | Task::SpotCheck => {
                    panic!("no test restore is wanted, and no head was signed")
                }
                Task::Forget(_) | Task::Repair => panic!("only a person requests that"),
                Task::Fill => panic!("nothing is spread"),
            }
        }

        if minute > 10 {
            let summary = summarize(&hourly, &records, now);
            assert!(summary.age.unwrap() <= HOUR + MINUTE && !summary.late, "{minute}: {summary:?}");
        }
    }

    let hours = 30 * 24;
    assert!((hours..hours * 11 / 10 + 2).contains(&backups["carol"]), "{backups:?}");
    assert!((hours * 2 / 3 - 30..hours * 11 / 15 + 2).contains(&backups["alice"]), "{backups:?}");
}

#[test]
fn no_restore_is_tested_before_the_first_backup_of_a_recovered_home() {
    let daily = BackupSchedule { test_restore_interval_ms: 7 * DAY, ..schedule(DAY, &["alice"]) };
    let next = |record| brief_decisions(&daily, &records_of(&[("alice", record)]), NOW + 1)[0].1;
    assert_eq!(next(made(NOW)), Task::TestRestore);
    assert_eq!(next(BackupRecord { snapshot: None, ..made(NOW) }), Task::Backup);
}

#[test]
fn filling_starts_by_itself_and_asks_an_absent_friend_ever_less_often() {
    let schedule = schedule(DAY, &["spread"]);
    let mut whole = SpreadRecord::for_friends(None, &["a", "b", "c", "d", "e"].map(home));
    whole.holders.values_mut().for_each(|holder| holder.head = Some(1));
    whole.head = Some(1);
    whole.tolerable_losses = Some(2);
    whole.checked_ms = NOW;

    let next = |change: &dyn Fn(&mut SpreadRecord), after: u64| {
        let mut spread = whole.clone();
        change(&mut spread);
        let records = records_of(&[("spread", BackupRecord { spread: Some(Box::new(spread)), ..made(NOW) })]);
        (brief_decisions(&schedule, &records, NOW + after)[0].1, summarize(&schedule, &records, NOW + after))
    };

    assert_eq!(next(&|_| {}, HOUR).0, Task::Backup);
    let behind = |spread: &mut SpreadRecord| spread.holders.get_mut("c").unwrap().missing_files = 7;
    assert_eq!([MINUTE, 2 * MINUTE].map(|after| next(&behind, after).0), [Task::Backup, Task::Fill]);
    assert_eq!(next(&behind, DAY).0, Task::Backup, "a due backup comes first");
    assert_eq!(next(&|spread| spread.is_filling = true, 0).0, Task::Fill);

    let away = |spread: &mut SpreadRecord| {
        let failure = BackupFailure::next(None, NOW - HOUR, FailureEnds::ByItself, "is away".into());
        spread.holders.get_mut("c").unwrap().failure = Some(failure);
        spread.tolerable_losses = Some(0);
    };
    assert_eq!([HOUR - 1, HOUR].map(|after| next(&away, after).0), [Task::Backup, Task::Fill]);
    let summary = next(&away, 0).1;
    assert!(summary.fragile && summary.text.ends_with("no more may be lost; c is away"), "{summary:?}");
    assert!(!next(&behind, 0).1.fragile);
}

#[test]
fn a_failed_backup_is_tried_again_while_friends_are_being_filled() {
    let schedule = schedule(DAY, &["spread"]);
    let spread = SpreadRecord::for_friends(None, &["a", "b", "c", "d", "e"].map(home));
    let spread = Some(Box::new(SpreadRecord { is_filling: true, checked_ms: NOW, ..spread }));
    let record = BackupRecord { spread, ..made(NOW - DAY) };
    let records = records_of(&[("spread", record.after_failure(NOW, FailureEnds::ByItself, "away".into()))]);
    assert_eq!(
        [0, schedule.retry_delay_ms].map(|after| brief_decisions(&schedule, &records, NOW + after)[0].1),
        [Task::Fill, Task::Backup]
    );
}

#[test]
fn a_place_is_tried_sooner_if_it_is_a_disk_or_has_worked_for_another_service() {
    let wait = |fault, others: &[(JobKey, BackupRecord)]| {
        let mut record = failed(made(NOW - DAY), NOW, 20, FailureEnds::ByItself);
        record.failure.as_mut().unwrap().place_fault = Some(fault);
        let mut records = records_of(&[("far", record)]);
        records.extend(others.iter().cloned());
        brief_decisions(&schedule(HOUR, &["far"]), &records, NOW + 1)[0].2 + 1
    };
    let notes_at = |place, at| [((service("notes"), home(place)), made(at))];

    assert_eq!(wait(PlaceFault::NotMounted, &[]), 30 * MINUTE);
    assert_eq!(wait(PlaceFault::Unreachable, &notes_at("far", NOW - 1)), 2 * HOUR);
    assert_eq!(wait(PlaceFault::Unreachable, &notes_at("near", NOW + 1)), 2 * HOUR);
    assert_eq!(wait(PlaceFault::Unreachable, &notes_at("far", NOW + 1)), RETRY_DELAY_DEFAULT_MS);
}

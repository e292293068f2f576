//! Mails what no single failure reports: a backup that has become too old.

use super::commands::running;
use super::turns;
use super::wanted::{complete_records, declared, home_backup_radiator, wanted_backups};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_backup::schedule::{BackupSchedule, JobKey, age_max, summarize};
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{HOME_EVERY_MS, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::state::State;
use thermidor_radiator::notify::problem_tracker::{Episodes, ProblemTracker, Sighting, Sightings, all_gone};
use thermidor_raft::Node;

const LOOK_EVERY_MS: u64 = 5 * 60_000;
/// How long a trouble lasts before it is mailed, ms. A home that was off has that long to catch up.
const PATIENCE_MS: u64 = 3_600_000;
/// How much later one friend may be while another has a backup in time, ms: its machine may be off for a weekend.
const ONE_OF_SEVERAL_MS: u64 = 3 * 24 * 3_600_000;
/// How long a declared backup may wait for its friends to be paired, ms.
const PAIRING_MS: u64 = 24 * 3_600_000;
/// After how long a friend of a spread backup should be replaced, ms.
const REPLACE_AFTER_MS: u64 = 7 * 24 * 3_600_000;

/// Runs for as long as the daemon lives. Every radiator watches, so that a new leader does not begin to count anew.
pub async fn run(node: Node, tracker: ProblemTracker) {
    let (mut episodes, mut busy) = (Episodes::default(), BTreeSet::new());
    loop {
        tokio::time::sleep(Duration::from_millis(LOOK_EVERY_MS)).await;
        let state = node.state().borrow();
        let before = std::mem::replace(&mut busy, running(&node, &state, &BTreeSet::new()).await);
        // restic is stopped when it makes no progress, so what runs for that long gets on.
        let sightings = late_backups(&state, &(&before & &busy), unix_ms());
        let leader = node.leadership().borrow().leader;
        match home_backup_radiator(&state, leader) == Some(node.id()) {
            true => tracker.publish(&mut episodes, &state, sightings),
            false => drop(episodes.due(&state, sightings, Instant::now())),
        }
    }
}

fn present(after_ms: u64, text: String) -> Sighting {
    Sighting::Present(Duration::from_millis(after_ms), text)
}

fn gone(text: String) -> Sighting {
    Sighting::Gone(Duration::ZERO, text)
}

fn late_backups(state: &State, getting_on: &BTreeSet<JobKey>, now: UnixMs) -> Sightings {
    let known = complete_records(state);
    let mut all: Sightings =
        ["late/", "unpaired/", "away/", "turn/"].into_iter().flat_map(|it| all_gone(state, it)).collect();
    let is_first = |pair: &JobKey| known.get(pair).is_none_or(|record| record.proven.is_none());
    // First uploads to a friend take turns.
    let uploads = |friend: &HomeName| getting_on.iter().any(|pair| pair.1 == *friend && is_first(pair));
    let wishes = wanted_backups(state);
    never_begun(state, &wishes, &mut all);
    missed_turns(state, now, &mut all);
    for mut wish in turns::without_away_disks(state, wishes) {
        let remark = match &wish.subject {
            // It has nothing to back up yet.
            Subject::Service(service) if state.blocked_by_restore(service).is_some() => continue,
            Subject::Service(service) if state.is_between_versions(service) => {
                ". Its backups are paused while it is being updated"
            }
            Subject::Service(service) if state.pauses_backups(service) => {
                ". Its backups are paused while it is being restored"
            }
            Subject::Service(_) => "",
            Subject::HomeItself => {
                // After a change it is due at once, which does not make the last one old.
                wish.every = HOME_EVERY_MS;
                ""
            }
        };
        away_from_spread(state, &wish.subject, now, &mut all);
        let (subject, allowed) = (&wish.subject, age_max(&wish));
        let grace = if summarize(&wish, &known, now).late { 0 } else { ONE_OF_SEVERAL_MS };
        for friend in &wish.friends {
            let key = format!("late/{subject}/{friend}");
            all.remove(&key);
            let there =
                summarize(&BackupSchedule { friends: vec![friend.clone()], ..wish.clone() }, &known, now);
            let patience_ms = match there.age {
                _ if !there.late => {
                    all.insert(key, gone(format!("the backup of {subject} to {friend} is on time again")));
                    continue;
                }
                Some(age) if age <= allowed.saturating_add(grace) => continue,
                Some(_) => PATIENCE_MS,
                None if uploads(friend) => continue,
                None => allowed.saturating_add(grace),
            };
            let text =
                format!("the backup to {friend} is late: {}{remark}. See `thermidor backup ls`", there.text);
            all.insert(key, present(patience_ms, text));
        }
    }
    all
}

/// A backup that waits for a friend to be paired is in no schedule, so it would never be late.
fn never_begun(state: &State, wishes: &[BackupSchedule], all: &mut Sightings) {
    for (service, spec) in declared(state) {
        let (key, subject) = (format!("unpaired/{service}"), Subject::Service(service.clone()));
        let mut places = wishes.iter().filter(|wish| wish.subject == subject).flat_map(|wish| &wish.friends);
        let (kind, named) =
            if spec.spread.is_empty() { ("backup", &spec.to) } else { ("spread backup", &spec.spread) };
        let has_begun = places.any(|place| spec.spread.is_empty() || state.is_spread(place));
        let lacking = named.iter().find(|name| !state.takes_backups(name));
        if let Some(friend) = lacking.filter(|_| !has_begun) {
            let text = format!(
                "{service} gets no {kind}, because {friend} is not a confirmed friend that lends space. See `thermidor status`"
            );
            all.insert(key, present(PAIRING_MS, text));
        } else {
            all.insert(key, gone(format!("the {kind} of {service} can begin")));
        }
    }
}

/// The backups are in time without a disk that takes turns, so nothing else would report that one.
fn missed_turns(state: &State, now: UnixMs, all: &mut Sightings) {
    for (disk, _) in state.backup_places().filter(|(name, _)| state.takes_turns(name)) {
        let sighting = match turns::overdue(state, disk, now) {
            Some(problem) => present(PATIENCE_MS, problem.to_string()),
            None => gone(format!("{disk} has had its turn")),
        };
        all.insert(format!("turn/{disk}"), sighting);
    }
}

/// A spread backup is in time without one of its friends, so nothing else would report that one.
fn away_from_spread(state: &State, subject: &Subject, now: UnixMs, all: &mut Sightings) {
    let Some(spread) = state.spread_of(subject).filter(|_| !state.declared_spread(subject).is_empty()) else {
        return;
    };
    for (friend, holder) in spread.present_holders() {
        let key = format!("away/{subject}/{friend}");
        match &holder.trouble {
            Some(trouble) if now.saturating_sub(trouble.since) >= REPLACE_AFTER_MS => {
                let text = format!(
                    "{friend} has taken no shares of {subject} for a week: it {}. {}. Unless it returns soon, put another \
                     friend in its place in `spread:`",
                    trouble.why,
                    spread.describe()
                );
                all.insert(key, present(PATIENCE_MS, text));
            }
            None => drop(all.insert(key, gone(format!("{friend} takes shares of {subject} again")))),
            Some(_) => drop(all.remove(&key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::wanted::tests::{home, state};
    use super::*;
    use thermidor_model::backup::BackupRecord;
    use thermidor_model::state::Weight;
    use thermidor_model::testing::{done, flood, mail};

    const HOUR: u64 = 3_600_000;
    const NOW: u64 = 500_000 * HOUR;

    fn proved(state: &mut State, subject: Subject, friend: &str, hours_ago: u64) {
        let at = Some(NOW - hours_ago * HOUR);
        let record = BackupRecord { made: at, proven: at, ..BackupRecord::default() };
        state.backups.entry(subject).or_default().insert(home(friend), record);
    }

    /// The home itself was backed up five hours ago, and has changed since.
    fn backed_up_home() -> State {
        let mut state = state();
        proved(&mut state, Subject::HomeItself, "alice", 5);
        state
    }

    /// The mails of a daemon that starts and looks that often.
    fn mails(state: &mut State, busy: &[JobKey], looks: u32) -> Vec<String> {
        let (mut episodes, first, began) = (Episodes::default(), state.next_event, Instant::now());
        for look in 0..looks {
            let seen = late_backups(state, &busy.iter().cloned().collect(), NOW);
            for event in
                episodes.due(state, seen, began + Duration::from_millis(LOOK_EVERY_MS) * look).into_values()
            {
                done(state, event);
            }
        }
        let mailed =
            state.events.iter().filter(|event| event.number >= first && event.weight == Weight::Mail);
        mailed.map(|event| event.text.clone()).collect()
    }

    #[test]
    fn a_replacement_is_suggested_for_a_friend_that_takes_no_shares_for_a_week() {
        use thermidor_model::backup::{BackupFailure, FailureEnds};
        let (mut state, subject) = (backed_up_home(), Subject::Service(mail()));
        proved(&mut state, subject.clone(), "alice", 1);
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        service.backup.as_mut().unwrap().spread = ["a", "b", "c", "d"].map(home).into();
        let mut mails_after = |days: u64| {
            let mut spread = state.spread_of(&subject).unwrap();
            let trouble =
                BackupFailure::next(None, NOW - days * 24 * HOUR, FailureEnds::ByItself, "is away".into());
            spread.holders.get_mut("c").unwrap().trouble = Some(trouble);
            proved(&mut state, subject.clone(), "spread", 1);
            state.backups.get_mut(&subject).unwrap().get_mut("spread").unwrap().spread =
                Some(Box::new(spread));
            mails(&mut state, &[], 50)
        };
        assert_eq!(mails_after(6), [""; 0]);
        let mailed = mails_after(7);
        assert!(
            matches!(&mailed[..], [one] if one.starts_with("c has taken no shares of mail for a week")),
            "{mailed:?}"
        );
        assert_eq!(mails_after(8), [""; 0]);
    }

    #[test]
    fn a_backup_that_waits_for_a_mistyped_friend_is_mailed_after_a_day() {
        for (to, spread, kind) in
            [("alice", &["alice", "b", "c", "d"][..], "spread backup"), ("b", &[], "backup")]
        {
            let mut state = backed_up_home();
            proved(&mut state, Subject::Service(mail()), "alice", 1);
            let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
            let backup = service.backup.as_mut().unwrap();
            (backup.to, backup.spread) = (vec![home(to)], spread.iter().copied().map(home).collect());
            assert_eq!(mails(&mut state, &[], 50), [""; 0]);
            let (mailed, start) =
                (mails(&mut state, &[], 300), format!("mail gets no {kind}, because b is not"));
            assert!(matches!(&mailed[..], [one] if one.starts_with(&start)), "{mailed:?}");
        }
    }

    #[test]
    fn a_backup_is_mailed_once_each_time_it_turns_late() {
        let mut state = backed_up_home();
        for _ in 0..2 {
            proved(&mut state, Subject::Service(mail()), "alice", 1);
            assert_eq!(mails(&mut state, &[], 50), [""; 0]);
            proved(&mut state, Subject::Service(mail()), "alice", 9);
            assert_eq!(mails(&mut state, &[], 6), [""; 0], "the home may have been off");
            let mailed = mails(&mut state, &[], 50);
            assert!(matches!(&mailed[..], [one] if one.contains("is 9 h old, at alice")), "{mailed:?}");
            flood(&mut state);
            assert_eq!(mails(&mut state, &[], 50), [""; 0]);
        }
    }

    #[test]
    fn one_of_several_friends_may_be_away_for_days_but_not_for_good() {
        let mut state = backed_up_home();
        state.friends.insert(home("carol"), state.friends[&home("alice")].clone());
        proved(&mut state, Subject::Service(mail()), "alice", 1);
        for (hours_ago, count) in [(48, 0), (100, 1)] {
            proved(&mut state, Subject::Service(mail()), "carol", hours_ago);
            assert_eq!(mails(&mut state, &[], 50).len(), count);
        }
    }

    #[test]
    fn a_disk_that_takes_turns_is_mailed_only_after_30_days() {
        use super::super::place_tests::{backed_up, failed, home_with, unplugged};
        let mut state = home_with(&[("red", "/mnt/usb"), ("blue", "/mnt/usb")]);
        backed_up(&mut state, "red", NOW);
        let mut mails_after = |days: u64| {
            backed_up(&mut state, "blue", NOW - days * 24 * HOUR);
            failed(&mut state, "blue", NOW, &unplugged());
            mails(&mut state, &[], 50)
        };

        assert_eq!(mails_after(29), [""; 0]);
        let mailed = mails_after(30);
        assert!(matches!(&mailed[..], [one] if one.contains("has been away for 30 days")), "{mailed:?}");
    }

    #[test]
    fn a_first_upload_is_late_only_if_it_does_not_get_on() {
        let mut state = backed_up_home();
        assert_eq!(mails(&mut state, &[(Subject::Service(mail()), home("alice"))], 50), [""; 0]);
        let mailed = mails(&mut state, &[], 50);
        assert!(
            matches!(&mailed[..], [one] if one.contains("no backup has been verified yet")),
            "{mailed:?}"
        );
    }
}

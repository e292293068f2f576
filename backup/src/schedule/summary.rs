//! The summary of a service's backups for `status`, based on the last backup that was proved, at any friend.

use super::{
    BackupFailure, BackupRecord, BackupSchedule, DAY, FailureEnds, HOUR, JobKey, MINUTE, duration_text,
    plausible_time,
};
use crate::vault::TransferLimits;
use std::collections::BTreeMap;
use thermidor_model::name::HomeName;

use thermidor_model::spread::SpreadRecord;

/// How long a friend of a spread backup is named after it has lost or changed something, in ms.
const FAULT_SHOWN: u64 = 30 * DAY;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// Age of the last proved backup, in ms.
    pub age: Option<u64>,
    /// Whether that is older than it should be.
    pub late: bool,
    /// Whether the last test restore failed, or is too long ago.
    pub untried: bool,
    /// Whether a spread backup bears no more loss.
    pub fragile: bool,
    /// What a spread backup bears, and what is wrong with its friends.
    pub spread: Option<String>,
    /// Friends whose last task failed.
    pub failing: Vec<HomeName>,
    /// Whether a person has to solve a failure.
    pub person: bool,
    /// The gravest failure, in one sentence.
    pub failure: Option<String>,
    /// The sentence about a backup that is too old. A first one that is under way is not.
    pub too_old: Option<String>,
    /// The sentence about a test restore that has failed, or is too long ago.
    pub untested: Option<String>,
    /// Everything as text.
    pub text: String,
}

impl BackupSummary {
    /// Whether anything is wrong. A first backup or a first test that is still to come is not.
    pub fn has_problem(&self) -> bool {
        let is_behind = self.too_old.is_some() || (self.late && self.failure.is_some());
        is_behind || self.person || self.fragile || self.untested.is_some()
    }
}

pub fn summarize(wish: &BackupSchedule, records: &BTreeMap<JobKey, BackupRecord>, now: u64) -> BackupSummary {
    let of = |friend: &HomeName| records.get(&(wish.subject.clone(), friend.clone()));
    let proven = |friend: &HomeName| Some(now - plausible_time(of(friend)?.proven?, now)?);
    let is_ahead = |friend: &HomeName| of(friend).is_some_and(|record| record.proven.is_some());
    let best = wish.friends.iter().filter_map(|f| Some((proven(f)?, f))).min();
    let age = best.map(|(age, _)| age);
    let late = age.is_none_or(|age| age > age_max(wish));
    let mut text = match best {
        _ if wish.friends.is_empty() => format!("{}: no backups are configured", wish.subject),
        None if wish.friends.iter().any(is_ahead) => format!(
            "{}: the age of the last verified backup is unknown, since a clock was ahead then; a new backup is due",
            wish.subject
        ),
        None => format!("{}: no backup has been verified yet", wish.subject),
        Some((age, friend)) => {
            let warning = if late { ", which is too old" } else { "" };
            format!(
                "{}: the last verified backup is {} old, at {friend}{warning}",
                wish.subject,
                duration_text(age)
            )
        }
    };
    let of_age = text.clone();
    let mut of_failure = None;
    let mut of_test = None;
    if let Some(asked) = best.and_then(|(_, friend)| of(friend)?.asked.as_ref()).filter(|a| a.ranges > 0) {
        text += &format!("; {}", asked.describe());
    }
    let mut failing = Vec::new();
    let mut person = false;
    for friend in &wish.friends {
        let run = format!("`thermidor backup run {} --to {friend}`", wish.subject);
        let Some(failure) = of(friend).and_then(|record| record.failure.as_ref()) else {
            let behind = match proven(friend) {
                None if of(friend).is_none_or(|record| record.made.is_none()) => {
                    format!("{friend} has no backup yet")
                }
                Some(there) if there > age_max(wish) && Some(there) != age => {
                    format!("the one at {friend} is {} old", duration_text(there))
                }
                _ => continue,
            };
            text +=
                &format!("; {behind}: `thermidor backup ls` shows an upload's progress, {run} starts one");
            continue;
        };
        failing.push(friend.clone());
        let span = duration_text(now.saturating_sub(failure.since));
        if !person {
            of_failure = Some(format!("{friend} has failed for {span}: {}", last_cause(failure, now)));
        }
        person |= failure.passes == FailureEnds::ByAPerson;
        text += &format!(
            "; {friend} has failed for {span} ({}): {}",
            times_text(failure.count),
            last_cause(failure, now)
        );
        if !failure.names_command {
            text += &format!("; {run} tries again at once");
        }
    }
    let record = wish.friends.iter().find_map(|friend| of(friend)?.spread.as_deref());
    let fragile = record.and_then(|spread| spread.bears).is_some_and(|bears| bears < 1);
    let mut troubles =
        record.into_iter().flat_map(|it| it.present_holders()).flat_map(|(_, holder)| &holder.trouble);
    person |= troubles.any(|trouble| trouble.passes == FailureEnds::ByAPerson);
    let spread = record.map(|record| spread_text(record, now));
    text.extend(spread.iter().map(|words| format!("; spread: {words}")));
    let late = late && !wish.friends.is_empty();
    let mut untried = false;
    for friend in &wish.friends {
        let Some((is_bad, words)) =
            of(friend).and_then(|record| test_restore_text(wish, friend, record, now))
        else {
            continue;
        };
        untried |= is_bad;
        text += &format!("; {words}");
        if is_bad
            && of(friend)
                .is_some_and(|record| record.drill.as_ref().is_some_and(|test| test.failure.is_some()))
        {
            text +=
                &format!("; `thermidor backup check {} --from {friend} --drill` tries again", wish.subject);
        }
        // The first test follows the first backup.
        if is_bad && of(friend).is_some_and(|record| record.drill.is_some() || record.drilled.is_some()) {
            of_test = Some(words);
        }
    }
    let about = |words: String| format!("{}: {words}", wish.subject);
    let too_old = (late && wish.friends.iter().any(is_ahead)).then_some(of_age);
    let failure = of_failure.map(about);
    let untested = of_test.map(about);
    BackupSummary { failure, too_old, untested, age, late, untried, fragile, spread, failing, person, text }
}

/// Why the last attempt has failed, and when that was unless it was just now: the cause may have ended since.
pub fn last_cause(failure: &BackupFailure, now: u64) -> String {
    match now.saturating_sub(failure.at) {
        0..MINUTE => failure.describe(),
        age => format!("{} (at the last attempt, {} ago)", failure.describe(), duration_text(age)),
    }
}

fn spread_text(spread: &SpreadRecord, now: u64) -> String {
    let mut text = spread.describe();
    for (friend, holder) in spread.present_holders() {
        text.extend(spread.shortcoming(holder).map(|what| format!("; {friend} {what}")));
        if let Some((at, what)) =
            holder.fault.as_ref().filter(|(at, _)| now.saturating_sub(*at) < FAULT_SHOWN)
        {
            text += &format!(
                "; {} ago it was found that {friend} {what}",
                duration_text(now.saturating_sub(*at))
            );
        }
    }
    text
}

fn times_text(count: u32) -> String {
    if count == 1 { "once".into() } else { format!("{count} times") }
}

/// The text about test restores from a friend, and whether it is a warning.
fn test_restore_text(
    wish: &BackupSchedule,
    friend: &HomeName,
    record: &BackupRecord,
    now: u64,
) -> Option<(bool, String)> {
    let age = |at: u64| duration_text(now.saturating_sub(at));
    let failure = record.drill.as_ref().and_then(|test_restore| test_restore.failure.as_ref());
    if let Some(failure) = failure
        && record.drill.as_ref().is_some_and(|test| test.is_inconclusive())
    {
        let age = age(failure.at);
        return Some((
            false,
            format!("a test restore from {friend} was inconclusive {age} ago: {}", failure.why),
        ));
    }
    if let Some(failure) = failure {
        let words = format!(
            "the last restore tried from {friend} failed {} ago ({}): {}",
            age(failure.at),
            times_text(failure.count),
            failure.describe()
        );
        return Some((true, words));
    }
    match record.drilled {
        // Without a proved backup there is nothing to restore.
        None if wish.test_restore_every == 0 || record.proven.is_none() => None,
        None => Some((true, format!("no restore from {friend} has been tried yet"))),
        Some(at) if plausible_time(at, now).is_none() => (wish.test_restore_every > 0).then(|| {
            (
                true,
                format!("it is unknown when a restore from {friend} was last tried, since a clock was ahead"),
            )
        }),
        Some(at) => {
            let allowed = wish.test_restore_every.saturating_mul(2).saturating_add(HOUR);
            let is_old = wish.test_restore_every > 0 && now.saturating_sub(at) > allowed;
            let warning = if is_old { ", which is too long ago" } else { "" };
            Some((is_old, format!("a restore from {friend} was last tried {} ago{warning}", age(at))))
        }
    }
}

/// The allowed age of a proved backup, in ms: one backup may fail, and none can start outside the allowed hours.
pub fn age_max(wish: &BackupSchedule) -> u64 {
    let hours = TransferLimits { windows: wish.windows.clone(), ..TransferLimits::default() };
    let shut = (0..(DAY / MINUTE) as u16).filter_map(|minute| hours.open(minute).err()).max().unwrap_or(0);
    wish.every.saturating_mul(2).saturating_add(u64::from(shut) * MINUTE).saturating_add(HOUR)
}

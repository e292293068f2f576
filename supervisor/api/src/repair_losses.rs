//! What people are told about the files that a repair of a volume has lost, and how to get them back.

use crate::format::listed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use thermidor_model::event::{CheckOutcome, Fact, RadiatorEvent};
use thermidor_model::lost_files::{LossKind, LostFile, LostFiles, RestoreAdvice};
use thermidor_model::name::UnixMs;
use thermidor_model::{State, VolumeName};

/// The most lost files that are sent to a command.
const SENT_MAX: usize = 1000;
/// The most lost files that are named in a problem or an event.
const NAMED_MAX: usize = 3;

/// Postfix's folder in a mail volume. An older queue would deliver its messages again.
const MAIL_QUEUE: &str = "queue";

/// A summary of the list that a repair has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairLosses {
    /// The volume's epoch in which it was repaired.
    pub epoch: u64,
    pub count: usize,
    pub first: Vec<LostFile>,
    /// The file with all of them, on the radiator that has made the repair.
    pub list: PathBuf,
    /// The parts of the path of the deepest folder that contains all of them.
    common_folder: Vec<String>,
    /// The folders at the top of the volume that contain any.
    top_folders: BTreeSet<String>,
}

impl RepairLosses {
    pub fn new(epoch: u64, mut lost: Vec<LostFile>, list: PathBuf) -> Self {
        let folders = Vec::from_iter(lost.iter().map(folder_of));
        let top_folders = folders.iter().filter_map(|folder| folder.first().cloned()).collect();
        let common_folder = folders.into_iter().reduce(|mut common, other| {
            common.truncate(common.iter().zip(&other).take_while(|(one, other)| one == other).count());
            common
        });

        let count = lost.len();
        lost.truncate(SENT_MAX);
        Self {
            epoch,
            count,
            first: lost,
            list,
            common_folder: common_folder.unwrap_or_default(),
            top_folders,
        }
    }

    pub fn summary(&self) -> LostFiles {
        let first = self.first.iter().take(NAMED_MAX).cloned().collect();
        LostFiles { count: self.count, first, list: self.list.clone() }
    }
}

/// The folder that lacks something, as far down as its names need no quotes in a command.
fn folder_of(lost: &LostFile) -> Vec<String> {
    let mut parts = Vec::from_iter(lost.path.split('/').filter(|part| *part != "."));
    if lost.loss != LossKind::UnknownContent {
        parts.pop();
    }
    let is_plain = |part: &&str| part.chars().all(|sign| sign.is_alphanumeric() || "._-".contains(sign));
    parts.into_iter().take_while(is_plain).map(str::to_owned).collect()
}

/// Returns a sentence about what was lost, without its full stop. `losses` is `None` if there is no list.
pub fn losses_text(losses: Option<&RepairLosses>, radiator: &str) -> String {
    lost_files_text(losses.map(RepairLosses::summary).as_ref(), radiator)
}

pub(crate) fn lost_files_text(lost: Option<&LostFiles>, radiator: &str) -> String {
    let Some(LostFiles { count, first, list }) = lost else {
        return "It can't be told which files the repair has lost".into();
    };
    let named = Vec::from_iter(first.iter().map(ToString::to_string)).join(", ");
    match count.saturating_sub(first.len()) {
        _ if *count == 0 => "The repair has lost no file".into(),
        0 => format!("The repair has lost {named}"),
        more => {
            format!(
                "The repair has lost {named}, and {more} more: {} on {radiator} lists them",
                list.display()
            )
        }
    }
}

/// Returns `None` if no backup from before the repair is kept.
pub fn how_to_restore(
    state: &State,
    volume: &VolumeName,
    losses: Option<&RepairLosses>,
) -> Option<RestoreAdvice> {
    let service = &state.volumes.get(volume)?.service;
    let all = state.releasable_backups(service);
    let kept = Vec::from_iter(all.iter().filter(|kept| kept.is_for_repair_of(volume)));
    let last = kept.last()?;

    // An attempt that has failed may have deleted files already, and the backups since then lack those.
    let before_failures = first_failure_before(state, volume, last.since_ms)
        .and_then(|failed_ms| kept.iter().rfind(|kept| kept.since_ms <= failed_ms));
    let backup = (*before_failures.unwrap_or(last)).clone();

    let is_complete = losses.is_some_and(|losses| losses.count == 0);
    let paths = if is_complete { Vec::new() } else { paths_to_restore(state, volume, losses) };
    Some(RestoreAdvice { service: service.clone(), backup, has_earlier_backups: kept.len() > 1, paths })
}

/// Returns the time of the first of the failed attempts that led up to the repair which began at `began_ms`.
fn first_failure_before(state: &State, volume: &VolumeName, began_ms: UnixMs) -> Option<UnixMs> {
    let mut failed_ms = None;
    for event in state.events.iter().rev().filter(|event| event.at_ms < began_ms) {
        match &event.fact {
            Fact::Radiator(RadiatorEvent::FileSystemChecked { volume: checked, outcome })
                if checked == volume =>
            {
                let CheckOutcome::RepairFailed { .. } = outcome else { break };
                failed_ms = Some(event.at_ms);
            }
            _ => {}
        }
    }
    failed_ms
}

/// How to get the lost files back, in sentences without the last full stop.
pub fn restore_advice(state: &State, volume: &VolumeName, losses: Option<&RepairLosses>) -> Option<String> {
    let mut text = restore_text(&how_to_restore(state, volume, losses)?);
    text[..1].make_ascii_uppercase();
    Some(text)
}

/// Like [`restore_advice`], but begins in lower case.
pub(crate) fn restore_text(advice: &RestoreAdvice) -> String {
    let RestoreAdvice { service, backup, has_earlier_backups, paths } = advice;
    let mut kept = backup.describe(service);
    if paths.is_empty() {
        return kept;
    }

    let snapshot = backup.newest.as_ref().map_or("SNAPSHOT", |newest| &newest.snapshot);
    let command = |path| format!("`thermidor restore {service} --path {path} --snapshot {snapshot}`");
    let commands = listed(&Vec::from_iter(paths.iter().map(command)));

    kept[..1].make_ascii_uppercase();
    let mut text = format!("to bring missing files back, run {commands}. {kept}");
    if backup.newest.is_none() || *has_earlier_backups {
        text += &format!("; `thermidor backup ls {service}` marks all that are kept");
    }
    text
}

/// A merge also brings back what was deleted on purpose since the backup, so the path is as narrow as it can be.
fn paths_to_restore(state: &State, volume: &VolumeName, losses: Option<&RepairLosses>) -> Vec<String> {
    let service = state.volumes.get(volume).map(|record| &record.service);
    let mailboxes = service.and_then(|service| state.mailboxes(service));
    let Some(mailboxes) = mailboxes.filter(|path| path.starts_with(&format!("{volume}/"))) else {
        let folder = losses.map(|losses| losses.common_folder.join("/")).filter(|folder| !folder.is_empty());
        return vec![format!("{volume}/{}", folder.as_deref().unwrap_or("."))];
    };

    // Mailboxes are merged as a whole, because a message may have moved since.
    let others = losses.iter().flat_map(|losses| &losses.top_folders).filter(|folder| *folder != MAIL_QUEUE);
    let others =
        others.map(|folder| format!("{volume}/{folder}")).filter(|path| !mailboxes.starts_with(path));
    std::iter::once(mailboxes.clone()).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::event::Event;
    use thermidor_model::kept_backups::{Cutoff, KeepReason, KeptBackup, NamedBackup};
    use thermidor_model::testing::{box_volume, mail, mail_on, serving_home};

    fn losses(paths: &[&str]) -> RepairLosses {
        let lost = paths.iter().map(|path| LostFile { path: (*path).into(), loss: LossKind::Deleted });
        RepairLosses::new(2, lost.collect(), "/list".into())
    }

    #[test]
    fn the_advice_names_the_kept_backup_and_the_folder_that_lacks_files() {
        let mut state = serving_home(3, 1);
        assert_eq!(restore_advice(&state, &box_volume(), None), None);
        let kept = KeptBackup {
            reason: KeepReason::Repair { volume: box_volume(), epoch: 2 },
            since_ms: 0,
            before: Cutoff::generation(2),
            newest: Some(NamedBackup::new("disk".parse().unwrap(), "0123abcd99")),
        };
        state.kept_backups.insert(mail(), vec![kept]);
        let advice = restore_advice(&state, &box_volume(), Some(&losses(&["a/b/c/1", "a/b/2"]))).unwrap();
        assert!(
            advice.contains("run `thermidor restore mail --path box/a/b --snapshot 0123abcd`. "),
            "{advice}"
        );

        let paths =
            |state: &State, lost: &[&str]| paths_to_restore(state, &box_volume(), Some(&losses(lost)));
        assert_eq!(paths(&state, &["a/1", "b/2"]), ["box/."]);
        assert_eq!(paths(&state, &["a/it's/1"]), ["box/a"]);

        state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
        let lost = ["boxes/marie/Maildir/cur/1", "queue/active/2", "calendars/marie/3"];
        assert_eq!(paths(&state, &lost), ["box/boxes", "box/calendars"]);
    }

    #[test]
    fn the_advice_names_the_backup_from_before_the_attempts_that_have_failed() {
        let failed = || CheckOutcome::RepairFailed { error: "it needs a full check".into() };
        for (outcomes, expected) in [
            ([CheckOutcome::Repaired, CheckOutcome::Repaired, CheckOutcome::Repaired], 2),
            ([CheckOutcome::Repaired, failed(), CheckOutcome::Repaired], 1),
            ([failed(), failed(), CheckOutcome::Repaired], 0),
            ([failed(), CheckOutcome::Repaired, CheckOutcome::Repaired], 2),
        ] {
            let mut state = serving_home(3, 1);
            for (epoch, outcome) in (0..).zip(outcomes) {
                state.kept_backups.entry(mail()).or_default().push(KeptBackup {
                    reason: KeepReason::Repair { volume: box_volume(), epoch },
                    since_ms: 1000 * epoch,
                    before: Cutoff::generation(2),
                    newest: None,
                });
                let fact = RadiatorEvent::FileSystemChecked { volume: box_volume(), outcome }.into();
                state.events.push_back(Event { number: epoch, at_ms: 1000 * epoch + 1, fact });
            }

            let advice = how_to_restore(&state, &box_volume(), None).unwrap();
            assert_eq!(advice.backup.reason, KeepReason::Repair { volume: box_volume(), epoch: expected });
        }
    }

    #[test]
    fn a_long_list_is_cut_and_says_where_the_rest_is() {
        let text = losses_text(Some(&losses(&["1", "2", "3", "4", "5"])), "salon");
        assert_eq!(text, "The repair has lost 1, 2, 3, and 2 more: /list on salon lists them");
    }
}

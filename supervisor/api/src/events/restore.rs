//! The sentences for events about restores and recoveries.

use super::Wording;
use thermidor_model::event::{RestoreEvent, RestoreStep};
use thermidor_model::name::{HomeName, ServiceName};
use thermidor_model::restore::{FileSets, RestoreSource};
use thermidor_model::restore_result::{
    MergeCounts, MergeSummary, Remark, SearchSummary, Skipped, SkippedDatabase, backups_of,
};
use thermidor_model::spec::suggest::shell_quote;
use thermidor_model::superseded::{SUPERSEDED_HINT, newer_copy_text};

pub(super) fn wording(event: &RestoreEvent) -> Wording {
    match event {
        RestoreEvent::Step { service, step } => of_step(service, step),
        RestoreEvent::Undone { service, turn, .. } => {
            Wording::new(FileSets::new(!turn.is_multiple_of(2)).describe(service)).advise(FileSets::hint(service))
        }
        RestoreEvent::ExcludedSetAside { service, paths, .. } => Wording::new(format!(
            "{service}: these paths are excluded from its backups, but could not stay in place, and are set aside: {paths}"
        ))
        .advise(format!("`thermidor restore {service} --keep` deletes their only copy")),
        RestoreEvent::Dropped { service, part } => {
            let part = part.as_deref().unwrap_or(service.as_str());
            Wording::new(format!("the restore of {part} has ended unfinished, because {service} has left home.yaml"))
        }
        RestoreEvent::ReplicaIsNewest { service } => {
            Wording::new(format!("{service} goes on from its replica, because no backup is newer"))
        }
        RestoreEvent::BackupIsNewer { service, backup } => {
            Wording::new(format!("{backup} is newer than the replica of {service}, and is being restored"))
        }
        RestoreEvent::Held { service, question } => {
            let problem = question.problem(service);
            Wording { text: problem.text, advice: problem.hint }
        }
        RestoreEvent::HomeRecovered { home, radiator } => {
            Wording::new(format!("{} was recovered by {radiator}", home.as_ref().map_or("the home", HomeName::as_str)))
        }
        RestoreEvent::NeverBackedUp { service } => {
            Wording::new(format!("{service} was never backed up: it starts with empty volumes"))
        }
        RestoreEvent::Superseded { home, from } => {
            let what = newer_copy_text(home.as_ref(), from);
            Wording::new(format!("{what}: its services are stopped here, its data is kept")).advise(SUPERSEDED_HINT)
        }
        RestoreEvent::Resumed => Wording::new(
            "services run again beside the newer copy of this home: friends that accept that copy take no more backups \
             from here, and anyone who has the recovery kit can read every backup",
        ),
    }
}

fn of_step(service: &ServiceName, step: &RestoreStep) -> Wording {
    match step {
        RestoreStep::Begun { from } => {
            Wording::new(format!("{service} is being restored from {}", from.as_ref().map_or("a backup", HomeName::as_str)))
        }
        RestoreStep::Swapped { source, keeps_earlier: false } => with_source(service, source.as_ref(), Wording::new("it is restored")),
        RestoreStep::Swapped { source, keeps_earlier: true } => {
            let result = Wording::new("it is restored; its earlier files, with everything newer than that backup, are kept")
                .advise(format!("`thermidor restore {service} --undo` puts them back, `--keep` deletes them"));
            with_source(service, source.as_ref(), result)
        }
        RestoreStep::Merged { source, summary } => with_source(service, source.as_ref(), merged(service, summary)),
        RestoreStep::NothingMissing(SearchSummary { part, places }) => Wording::new(format!(
            "{service}: nothing was missing: no file is missing from {}, compared with {} since that time",
            part.as_deref().unwrap_or("all mailboxes"),
            backups_of(places)
        )),
        RestoreStep::Impossible(reason) => {
            let reason = Wording::of_impossible(service, reason);
            let text = format!("the restore of {service} ended and has changed nothing: {}", reason.text);
            Wording { text, ..reason }
        }
        RestoreStep::Cancelled => Wording::new(format!("the restore of {service} was cancelled; its data is unchanged")),
        RestoreStep::MergeCancelled => {
            Wording::new(format!("the restore of {service} was cancelled; the files that are back stay"))
        }
        RestoreStep::StartsEmpty { had_backups: false } => {
            Wording::new(format!("{service} starts with empty volumes: no place or friend has ever kept a backup of it"))
        }
        RestoreStep::StartsEmpty { had_backups: true } => {
            Wording::new(format!("{service} starts with empty volumes, because its restore was cancelled")).advise(format!(
                "`thermidor restore {service}` can still bring back its data from before the home was lost, and asks \
                 before it replaces newer data"
            ))
        }
        RestoreStep::ReplicaChosen => {
            Wording::new(format!("{service} goes on from its replica by command, although a backup may be newer"))
                .advise(format!("`thermidor backup ls {service}` lists them"))
        }
        RestoreStep::Overtaken => Wording::new(format!(
            "the waiting restore of {service} has ended unfinished, because {service} goes on from another replica"
        )),
    }
}

/// Adds to the result of a restore the backup that was used, and the remarks about that backup.
fn with_source(service: &ServiceName, source: Option<&RestoreSource>, result: Wording) -> Wording {
    let Some(source) = source else {
        return Wording { text: format!("{service}: {}", result.text), ..result };
    };
    let result = Wording { text: format!("{service} (from {source}): {}", result.text), ..result };
    source.remarks.iter().map(|remark| Wording::of_remark(service, source, remark)).fold(result, followed_by)
}

fn followed_by(first: Wording, next: Wording) -> Wording {
    let advice = first.advice.into_iter().chain(next.advice).reduce(|first, next| format!("{first}; {next}"));
    Wording { text: format!("{}. {}", first.text, next.text), advice }
}

fn merged(service: &ServiceName, summary: &MergeSummary) -> Wording {
    let text = match summary.counts.map(merged_files) {
        None => "the restored files are merged in".into(),
        Some(Some(files)) => files,
        Some(None) if !summary.left_alone.is_empty() => "no file has come back".into(),
        Some(None) if summary.was_search => "nothing in those backups was missing".into(),
        Some(None) => "nothing in that backup was missing".to_owned(),
    };

    let left_alone = summary.left_alone.iter().map(|SkippedDatabase { engine, replacement }| {
        Wording::new(format!("The {engine} database {} was left alone", replacement.path))
            .advise(format!("`{}` puts it back as a whole", replacement.command(service)))
    });
    let more = summary.more_left_alone;
    let more = (more > 0).then(|| Wording::new(format!("Further databases that were left alone: {more}")));
    left_alone.chain(more).fold(Wording::new(text), followed_by)
}

/// Describes what a merge has restored. Returns `None` if nothing has come back.
fn merged_files(counts: MergeCounts) -> Option<String> {
    let back = match (counts.messages, counts.added) {
        (_, 0) => None,
        (0, 1) => Some("1 file is back".into()),
        (0, count) => Some(format!("{count} files are back")),
        (1, _) => Some("1 message is back".into()),
        (count, _) => Some(format!("{count} messages are back")),
    };

    let beside = match counts.beside {
        0 => None,
        1 => Some("1 file differs, so its version from the backup is beside it as NAME.restored-DATE".into()),
        count => Some(format!(
            "{count} files differ, so their versions from the backup are beside them as NAME.restored-DATE"
        )),
    };
    back.into_iter().chain(beside).reduce(|back, beside| format!("{back}; {beside}"))
}

impl Wording {
    /// A remark about the backup from which a service is restored.
    pub fn of_remark(service: &ServiceName, source: &RestoreSource, remark: &Remark) -> Self {
        match remark {
            Remark::PlaceAway(absence) => Self::new(absence.to_string()),
            Remark::FolderSkipped { folder, reason } => skipped_folder(service, source, folder, *reason),
            Remark::OlderImage { image } => Self::new(format!("It runs {image} again"))
                .advise("put that into your files, or the next `apply` updates it"),
            Remark::ImageGone { wanted, image, error } => {
                Self::new(format!("{wanted} can't be had ({error}), so it runs the newest {image}"))
            }
            Remark::Damaged(names) => Self::new(format!("Damaged in the backup, and left out: {names}")),
            Remark::Worded(text) => Self::new(text),
        }
    }
}

/// Says why a folder was not restored, and how to get it. The advised command names the snapshot, because later
/// snapshots have the folder as it is now.
fn skipped_folder(service: &ServiceName, source: &RestoreSource, folder: &str, reason: Skipped) -> Wording {
    let RestoreSource { friend, snapshot, .. } = source;
    let command =
        format!("thermidor restore {service} {} --from {friend} --snapshot {snapshot}", shell_quote(folder));
    let merge = format!("`{command}` adds what is missing");
    let copy = format!("`{command} --to FOLDER` gets a copy");

    let (reason, remedy) = match reason {
        Skipped::NotInBackup => {
            ("is not in that backup", format!("`thermidor backup ls {service}` lists the others"))
        }
        Skipped::Missing => ("does not exist", copy),
        Skipped::SingleFile => ("is mounted as a single file", copy),
        Skipped::InnerMount => ("is on several file systems", copy),
        Skipped::HasFiles => ("already has files", merge),
        Skipped::OtherRestore => ("is in use by the restore of another app", format!("after that, {merge}")),
    };
    Wording::new(format!("{folder} {reason}, so it was not restored with {service}")).advise(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn the_end_of_a_restore_names_its_backup_and_what_it_lacks() {
        let source = |remarks| {
            let friend = "alice".parse().unwrap();
            Some(RestoreSource { friend, snapshot: "0123abcd".into(), made_ms: 1_795_629_600_000, remarks })
        };
        let counts = Some(MergeCounts { added: 1, messages: 0, beside: 1 });
        let skipped = Remark::FolderSkipped { folder: "/mnt/a".into(), reason: Skipped::NotInBackup };

        for (step, sentence) in [
            (
                RestoreStep::Merged { source: source(Vec::new()), summary: MergeSummary::default() },
                "mail (from alice's backup 0123abcd of 2026-11-25 18:00 UTC): the restored files are merged in",
            ),
            (
                RestoreStep::Merged {
                    source: None,
                    summary: MergeSummary { counts, ..MergeSummary::default() },
                },
                "mail: 1 file is back; 1 file differs, so its version from the backup is beside it as NAME.restored-DATE",
            ),
            (
                RestoreStep::Swapped { source: source(vec![skipped]), keeps_earlier: false },
                "mail (from alice's backup 0123abcd of 2026-11-25 18:00 UTC): it is restored. /mnt/a is not in that \
                 backup, so it was not restored with mail; `thermidor backup ls mail` lists the others",
            ),
        ] {
            assert_eq!(of_step(&mail(), &step).to_string(), sentence);
            assert!(!of_step(&mail(), &step).text.contains('`'));
        }
    }
}

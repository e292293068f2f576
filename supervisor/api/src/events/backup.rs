//! The sentences for events about backups.

use super::Wording;
use crate::format::timestamp;
use thermidor_model::backup::{BackupSize, TestRestore};
use thermidor_model::event::{BackupEvent, DeletedBackups};
use thermidor_model::name::{HomeName, ServiceName, UnixMs};

pub(super) fn wording(event: &BackupEvent) -> Wording {
    match event {
        BackupEvent::Shrunk { service, place, before, now, fuller } => {
            let way_back = match fuller {
                Some(id) => format!(
                    "`thermidor restore {service} --snapshot {id}` restores the fuller one. It is kept until you run \
                     `thermidor backup release {service} {id}`"
                ),
                None => format!("`thermidor backup ls {service}` lists the backups to restore it from"),
            };
            shrunk(service, place, *before, *now).advise(format!("if nobody meant to delete that, {way_back}"))
        }
        BackupEvent::ShrunkToo { service, place, before, now } => shrunk(service, place, *before, *now),
        BackupEvent::Kept { service, kept } => Wording::new(format!("{} is kept", kept.name(service)))
            .advise(format!("`{}` lets it expire", kept.release_command(service))),
        BackupEvent::FoundBeforeRescue { service, backup, made_ms } => {
            let id = &backup.snapshot;
            Wording::new(format!("the last backup of {service} from before the rescue, {backup}, is of {}", local_time_text(*made_ms)))
                .advise(format!(
                    "`thermidor restore {service} --snapshot {id} --to FOLDER` fetches its files. It is kept until you run \
                     `thermidor backup release {service} {id}`"
                ))
        }
        BackupEvent::SharesLost { subject, friend, error } => Wording::new(format!(
            "{friend} has not kept its part of the backup of {subject}: it {error}. The other friends make up for that"
        ))
        .advise("if it happens again, put another friend in its place in `spread:`"),
        BackupEvent::RestoreTested { subject, place, result } => {
            Wording::new(format!("test restore of {subject} from {place} {}", test_result(result)))
        }
        BackupEvent::LinkSpoiled { subject, link } => Wording::new(format!(
            "{subject} has a symbolic link to a name that is not UTF-8, {link:?}, which a restore would bring back broken"
        ))
        .advise("install restic 0.17 or newer on all radiators, or rename the link's target"),
        BackupEvent::Deleted { subject, place, which } => {
            let which = match which {
                DeletedBackups::All => format!("all backups of {subject}"),
                DeletedBackups::FullCopies => format!("all full copies of {subject}"),
                DeletedBackups::Before(time) => {
                    format!("the backups of {subject} from before {}, except the newest and kept ones,", local_time_text(*time))
                }
            };
            Wording::new(format!("{which} at {place} were deleted, as requested"))
        }
        BackupEvent::Repaired { subject, place, damaged_files, incomplete, lost } => Wording::new(format!(
            "repair of {subject} at {place}: damaged files: {damaged_files}; backups that lack some files: {}; backups of \
             which nothing is left: {}",
            count_with_dates(incomplete),
            count_with_dates(lost)
        )),
    }
}

fn shrunk(service: &ServiceName, place: &HomeName, before: BackupSize, now: BackupSize) -> Wording {
    Wording::new(format!(
        "the new backup of {service} at {place} contains far less ({now}) than the one before ({before})"
    ))
}

fn test_result(test: &TestRestore) -> String {
    match &test.failure {
        None => format!("passed: {test}"),
        Some(failure) if test.is_inconclusive() || failure.last_is_transient => {
            format!("was inconclusive: {}", failure.error)
        }
        Some(failure) => format!("failed: {}", failure.error),
    }
}

fn local_time_text(at: UnixMs) -> String {
    let Some(time) = timestamp(at) else { return "an unknown time".into() };
    time.to_zoned_datetime(thermidor_host::time_zone::get()).strftime("%Y-%m-%d %H:%M").to_string()
}

/// Returns the number of backups, with the range of their dates as far as those are known.
fn count_with_dates(times: &[Option<UnixMs>]) -> String {
    let known: Vec<_> = times.iter().flatten().copied().collect();
    let when = match known[..] {
        [] => String::new(),
        [one] => format!(", of {}", local_time_text(one)),
        [first, .., last] => format!(", from {} to {}", local_time_text(first), local_time_text(last)),
    };
    format!("{}{when}", times.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::{BackupRecord, FailureEnds, Subject};
    use thermidor_model::testing::mail;

    #[test]
    fn each_event_has_its_sentence() {
        let usb: HomeName = "usb".parse().unwrap();
        let size = |files| BackupSize { files, bytes: files << 20 };
        let tested = |passes: Option<FailureEnds>| {
            let failure = passes.map(|passes| (passes, "no room".to_owned()));
            let record = BackupRecord::default().after_test_restore(TestRestore::default(), failure, 1);
            BackupEvent::RestoreTested {
                subject: Subject::Service(mail()),
                place: usb.clone(),
                result: Box::new(record.test_restore.unwrap()),
            }
        };

        for (event, sentence) in [
            (tested(None), "test restore of mail from usb passed: 0 files, 0 MiB"),
            (tested(Some(FailureEnds::ByItself)), "test restore of mail from usb was inconclusive: no room"),
            (tested(Some(FailureEnds::ByAPerson)), "test restore of mail from usb failed: no room"),
            (
                BackupEvent::Shrunk {
                    service: mail(),
                    place: usb.clone(),
                    before: size(900),
                    now: size(12),
                    fuller: None,
                },
                "the new backup of mail at usb contains far less (12 files, 12 MiB) than the one before (900 files, 900 \
                 MiB); if nobody meant to delete that, `thermidor backup ls mail` lists the backups to restore it from",
            ),
            (
                BackupEvent::Deleted {
                    subject: Subject::HomeItself,
                    place: usb.clone(),
                    which: DeletedBackups::All,
                },
                "all backups of home-itself at usb were deleted, as requested",
            ),
        ] {
            assert_eq!(wording(&event).to_string(), sentence);
            assert!(!wording(&event).text.contains('`'));
        }
    }
}

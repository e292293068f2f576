//! Protects backups from expiry: keeps the last one before a backup that has shrunk sharply, and looks up the last one
//! before a rescue so that an event can name it.

use thermidor_backup::job::{JobError, VaultJob};
use thermidor_backup::restic::Snapshot;
use thermidor_model::Command;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::event::BackupEvent;
use thermidor_model::kept_backups::{Cutoff, KeepOrder, KeepReason, KeptBackup, NamedBackup};
use thermidor_model::name::HomeName;
use thermidor_model::state::State;
use thermidor_radiator::command_support::{record, record_event};
use thermidor_raft::Node;

/// Returns the points in time before which the last backup must not be deleted.
pub(super) fn cutoffs(state: &State, subject: &Subject) -> Vec<Cutoff> {
    state.kept_backups_of(subject).iter().map(|kept| kept.before).collect()
}

/// Returns the generation that the last unreleased rescue has begun. The rescued state may have been too old to know
/// what was kept before, so no earlier backup expires.
pub(super) fn rescued_generation(state: &State, subject: &Subject) -> Option<u64> {
    let generation = |kept: KeptBackup| match (kept.reason, kept.before) {
        (KeepReason::Rescue, Cutoff::Order(order)) => Some(order.generation),
        _ => None,
    };
    state.kept_backups_of(subject).into_iter().filter_map(generation).max()
}

/// Returns the command that must be applied before `record` replaces `was`, if the new backup contains far less.
pub(super) fn before_shrinking(
    subject: &Subject,
    place: &HomeName,
    was: &BackupRecord,
    record: &BackupRecord,
) -> Option<Command> {
    let Subject::Service(service) = subject else { return None };
    record.shrinking_since(was)?;

    // A shrunken backup whose record was lost may lie between the two.
    let next = was.order.map(|order| BackupOrder { number: order.number + 1, ..order });
    let order = KeepOrder::Shrunk { place: place.clone(), order: next.or(record.order)? };
    Some(Command::KeepBackups { service: service.clone(), order })
}

/// Records an event that names the last backup before a rescue. A rescued home can't know which one that is at a
/// place, so the first backup after the rescue looks it up.
pub(super) async fn name_backup_before_rescue(
    node: &Node,
    state: &State,
    vault_job: &VaultJob<'_>,
    was: &BackupRecord,
    record: &BackupRecord,
) -> Result<(), JobError> {
    let Subject::Service(service) = &vault_job.subject else { return Ok(()) };
    let is_first_after = |cutoff: Cutoff| {
        let had_later = was.made.is_some() && !cutoff.is_after_last(was);
        !had_later && record.made.is_some() && !cutoff.is_after_last(record)
    };

    let rescues = state.releasable_backups(service).iter().filter(|kept| kept.reason == KeepReason::Rescue);
    for rescue in rescues.filter(|kept| is_first_after(kept.before)) {
        let Some(last) = vault_job.kept_before(rescue.before, record).await?.into_iter().next() else {
            continue;
        };
        let backup = NamedBackup::new(vault_job.vault.clone(), last.id.as_str());
        let made_ms = last.time.as_millisecond().try_into().unwrap_or_default();
        record_event(node, BackupEvent::FoundBeforeRescue { service: service.clone(), backup, made_ms })
            .await;
    }
    Ok(())
}

/// Records which snapshots a repair has put in the place of kept ones, so that advice to a person names the new ones.
pub(super) async fn follow_replacements(
    node: &Node,
    vault_job: &VaultJob<'_>,
    replacements: &[Snapshot],
) -> anyhow::Result<()> {
    let Subject::Service(service) = &vault_job.subject else { return Ok(()) };
    let state = node.state().borrow();
    for replacement in replacements {
        let Some(original) = &replacement.original else { continue };
        let old = NamedBackup::new(vault_job.vault.clone(), original.as_str());
        if state.releasable_backups(service).iter().any(|kept| kept.newest.as_ref() == Some(&old)) {
            let new = NamedBackup::new(vault_job.vault.clone(), replacement.id.as_str());
            let order = KeepOrder::Replaced { old, new };
            record(node, Command::KeepBackups { service: service.clone(), order }).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::wanted::tests::{home, state};
    use super::*;
    use thermidor_model::backup::BackupSize;
    use thermidor_model::testing::{done, mail};

    #[test]
    fn the_backup_before_a_sharp_shrinking_is_kept_and_named_in_the_mail() {
        let mut state = state();
        let subject = Subject::Service(mail());
        let mut records = vec![BackupRecord::default()];
        for (made, files) in [(1, 1000), (2, 900), (3, 12), (4, 13)] {
            let record = BackupRecord {
                made: Some(made),
                size: Some(BackupSize { files, bytes: files << 20 }),
                snapshot: Some(format!("{made:08}")),
                // Each follows one that was never recorded.
                order: Some(BackupOrder { generation: 1, number: 2 * made, restore: 0 }),
                ..BackupRecord::default()
            };

            let was = Box::new(records[records.len() - 1].clone());
            if let Some(keep) = before_shrinking(&subject, &home("alice"), &was, &record) {
                done(&mut state, keep);
            }

            records.push(record.clone());
            let record = Box::new(record);
            done(
                &mut state,
                Command::RecordBackup { subject: subject.clone(), friend: home("alice"), was, record },
            );
        }

        let [cutoff] = cutoffs(&state, &subject)[..] else { panic!("{:?}", state.kept_backups) };
        let unrecorded = BackupOrder { generation: 1, number: 5, restore: 0 };
        assert!(cutoff.is_after_last(&records[2]) && !cutoff.is_after(Some(unrecorded), 0));

        let size = |files| BackupSize { files, bytes: files << 20 };
        let shrunk = BackupEvent::Shrunk {
            service: mail(),
            place: home("alice"),
            before: size(900),
            now: size(12),
            fuller: Some("00000002".into()),
        };
        assert_eq!(*thermidor_model::testing::last_fact(&state), shrunk.into());

        assert_eq!(rescued_generation(&state, &subject), None);
        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![1] });
        assert_eq!(rescued_generation(&state, &subject), Some(2));
    }
}

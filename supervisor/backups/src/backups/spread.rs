//! The additional steps of a task whose backup is spread over friends.

use super::challenge_file;
use super::job::JobContext;
use futures::future::join_all;
use std::time::Duration;
use thermidor_backup::job::{Forget, VaultJob, is_unfinished};
use thermidor_backup::schedule::Task;
use thermidor_backup::spread::{FILL_SLICE, SpreadServer};
use thermidor_friends::friends::spread_connection::{keeps_old_kit, spread_folder};
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::{BackupRecord, FailureEnds, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spread::HolderRecord;

/// Runs a task through the server of a spread backup. `job` is what the task does at a single friend.
pub(super) async fn run(
    context: &JobContext<'_>,
    (server, round): (&SpreadServer, &VaultJob<'_>),
    task: Task,
    was: &BackupRecord,
    job: impl Future<Output = BackupRecord>,
) -> BackupRecord {
    let is_possible = match task {
        Task::Fill => return server.fill(was, FILL_SLICE, unix_ms).await,
        Task::Forget(_) => server.ensure_all_answer(),
        Task::Repair => server.ensure_repairable(),
        _ => server.ensure_readable(),
    };
    if let Err(error) = is_possible {
        return server
            .with_findings(was.after_failure(unix_ms(), FailureEnds::ByItself, error.to_string()), unix_ms())
            .await;
    }

    match task {
        Task::SpotCheck => server.audit(was, unix_ms).await,
        Task::TestRestore => {
            // Only the test of a backup with very large files takes a lock.
            if let Err(error) = server.prepare_writing(Duration::ZERO).await {
                tracing::info!(subject = %round.subject, "a test restore can take no lock: {error}");
            }
            server.with_findings(job.await, unix_ms()).await
        }
        Task::Backup => {
            server
                .run(was, unix_ms, async { without_old_keys(context, server, round, job.await).await })
                .await
        }
        _ => server.run(was, unix_ms, job).await,
    }
}

/// Once all friends have confirmed a new kit, the keys of earlier ones are deleted.
async fn without_old_keys(
    context: &JobContext<'_>,
    server: &SpreadServer,
    vault_job: &VaultJob<'_>,
    record: BackupRecord,
) -> BackupRecord {
    if record.failure.is_some() || server.ensure_all_answer().is_err() || !server.has_several_keys().await {
        return record;
    }
    // The kit may have been replaced during the backup, and then the other key is the new one.
    let node = &context.backups.node;
    let now = node.state().borrow();
    let is_newest =
        thermidor_friends::recovery_kit::kit(node).is_ok_and(|kit| kit.as_ref() == Some(vault_job.kit));

    match now.spread_of(&vault_job.subject) {
        Some(spread) if is_newest && !keeps_old_kit(&now, &vault_job.subject, &spread) => {
            vault_job.replace_kit(vault_job.kit, &record, unix_ms).await
        }
        _ => record,
    }
}

/// Deletes all of a spread backup, at each friend separately, which works even when too few are left to read it.
pub(super) async fn forget_everything(
    context: &JobContext<'_>,
    subject: &Subject,
    was: &BackupRecord,
) -> BackupRecord {
    let Some(mut spread) = was.spread.clone() else { return BackupRecord::default() };

    let holders = spread.holders.keys().filter(|friend| context.state.friends.contains_key(*friend));
    let forgotten = holders.map(|friend| async move {
        forget_shares(context, subject, friend).await.map_err(|error| format!("{friend}: {error:#}"))
    });
    let results = join_all(forgotten).await;

    let failures: Vec<&str> =
        results.iter().filter_map(|result| result.as_ref().err()).map(String::as_str).collect();
    let unfinished = results.iter().flatten().find(|record| is_unfinished(record));
    if !failures.is_empty() && failures.len() == results.len() {
        return was.after_failure(unix_ms(), FailureEnds::ByItself, failures.join("; "));
    }
    if failures.is_empty() && unfinished.is_none() {
        return BackupRecord::default();
    }

    // Whoever still has shares stays known, with its number.
    spread.head = None;
    spread.tolerable_losses = None;
    for holder in spread.holders.values_mut() {
        *holder =
            HolderRecord { number: holder.number, is_former: holder.is_former, ..HolderRecord::default() };
    }

    let rest = BackupRecord {
        spread: Some(spread),
        tidied: unfinished.and_then(|record| record.tidied),
        ..BackupRecord::default()
    };
    if failures.is_empty() {
        rest
    } else {
        rest.after_failure(unix_ms(), FailureEnds::ByItself, failures.join("; "))
    }
}

/// Deletes the shares of a friend that `spread:` no longer names, if it has any. The returned record says whether
/// some are left.
pub(super) async fn forget_former_shares(
    context: &JobContext<'_>,
    subject: &Subject,
    friend: &HomeName,
) -> anyhow::Result<BackupRecord> {
    let spread = context
        .state
        .spread_of(subject)
        .filter(|spread| spread.holders.get(friend).is_some_and(|holder| holder.is_former));
    let Some(spread) = spread else { return Ok(BackupRecord::default()) };
    anyhow::ensure!(
        !spread.needs_filling(),
        "the shares of {subject} at {friend} may be needed until all friends in `spread:` are filled: try again then"
    );
    forget_shares(context, subject, friend).await
}

async fn forget_shares(
    context: &JobContext<'_>,
    subject: &Subject,
    friend: &HomeName,
) -> anyhow::Result<BackupRecord> {
    let JobContext { backups, state, restic, .. } = *context;
    let connection = connect_to_vault(&backups.node, friend).await?;
    let folder = spread_folder(state, subject)?;

    let vault_job = VaultJob {
        restic,
        address: connection.local_address(),
        kit: &connection.kit,
        home: connection.home.clone(),
        generation: state.generation,
        vault: friend.clone(),
        is_place: false,
        subject: subject.clone(),
        folder_name: folder.to_string(),
        challenges: challenge_file(&backups.paths.data, folder.as_str(), friend),
    };

    let mut record = vault_job.forget(Forget::Everything, &[], &BackupRecord::default(), unix_ms).await;
    match record.failure.take() {
        Some(failure) => Err(anyhow::Error::msg(failure.error)),
        None => Ok(record),
    }
}

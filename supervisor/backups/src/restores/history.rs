//! `backup ls SERVICE`: asks every friend for all backups of a service, and counts the files of those whose size
//! nobody has recorded.

use super::Restores;
use super::friend_backups::{BackupPlace, FriendBackups, ReadPurpose, tree_of};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::backups::{BackupHistory, StoredBackupLine};
use thermidor_backup::restic::{Snapshot, kept_snapshots};
use thermidor_backup::vault::BlobName;
use thermidor_friends::friends::spread_connection::{connect_to_place, places_of};
use thermidor_host::durable_file::{read_if_there, write_atomic};
use thermidor_model::State;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spec::nearest;

/// How long one command counts files. The next one continues.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(30);
/// File in a repository's cache with the counts so far.
const COUNTS_FILE: &str = "counts.json";

/// Files and bytes of snapshots, by their root folders.
type Counts = BTreeMap<BlobName, (u64, u64)>;

impl Restores {
    /// Lists all backups of a subject at the friends that respond.
    pub async fn history(&self, state: &State, subject: &Subject) -> Result<BackupHistory, CommandError> {
        if let Subject::Service(service) = subject
            && !state.services.contains_key(service)
            && !state.backups.contains_key(subject)
        {
            let near = nearest(service.as_str(), state.services.keys().map(|name| name.as_str()));
            let suggestion = near.map(|near| format!("did you mean `{near}`? ")).unwrap_or_default();
            return Err(CommandError::new(format!("there is no service {service}"))
                .with_hint(format!("{suggestion}`thermidor backup ls` lists what is backed up")));
        }

        let friends = places_of(state, subject);
        let queries = friends.iter().map(|friend| self.history_at(state, subject, friend));
        let mut all = BackupHistory::default();
        let mut failures = Vec::new();
        for (friend, found) in friends.iter().zip(futures::future::join_all(queries).await) {
            match found {
                Ok(BackupHistory { items, warnings }) => {
                    all.items.extend(items);
                    all.warnings.extend(warnings);
                }
                Err(e) => failures.push(format!("the backups at {friend} can't be listed: {e:#}")),
            }
        }

        if !failures.is_empty() && failures.len() == friends.len() {
            return Err(CommandError::new(failures.join("; "))
                .with_hint("`thermidor backup ls` shows the last backup at each friend without asking it"));
        }
        all.warnings.extend(failures);
        all.items.sort_by_key(|line| (line.order, line.made_ms));
        Ok(all)
    }

    async fn history_at(
        &self,
        state: &State,
        subject: &Subject,
        friend: &HomeName,
    ) -> anyhow::Result<BackupHistory> {
        let data = &self.paths.data;
        let connection = &connect_to_place(&self.node, data, subject, friend).await?;
        let backups =
            BackupPlace { state, subject, connection, purpose: ReadPurpose::Answer, data }.present().await?;

        // A file that can't be parsed only costs the time to count again.
        let stored = read_if_there(&backups.cache.join(COUNTS_FILE))?
            .and_then(|json| serde_json::from_slice(&json).ok());
        let mut counts: Counts = stored.unwrap_or_default();
        counts.retain(|tree, _| backups.snapshots.iter().any(|snapshot| snapshot.tree == Some(*tree)));

        let record = state.backup_record(subject, friend);
        let warning =
            match tokio::time::timeout(COUNTING_TIMEOUT, count_unsized(&backups, &record, &mut counts)).await
            {
                Ok(Ok(())) => None,
                Ok(Err(e)) => Some(format!("the files of some backups at {friend} can't be counted: {e:#}")),
                Err(_) => {
                    Some(format!("some backups at {friend} are not counted yet: the same command continues"))
                }
            };

        let kept: Vec<_> = state
            .kept_backups_of(subject)
            .into_iter()
            .map(|kept| {
                (kept_snapshots(&backups.snapshots, &[kept.before], |it| backups.is_complete(it)), kept)
            })
            .collect();
        let mut items = Vec::new();
        let mut before = None;
        for snapshot in &backups.snapshots {
            let recorded = recorded_size(snapshot, &record);
            let (files, bytes) = recorded.or_else(|| counts.get(&snapshot.tree?).copied()).unzip();
            items.push(StoredBackupLine {
                snapshot: snapshot.id.to_string(),
                friend: friend.to_string(),
                made_ms: snapshot.time.as_millisecond().try_into().unwrap_or_default(),
                complete: backups.is_complete(snapshot),
                files,
                bytes,
                files_change: files.zip(before).map(|(now, before): (u64, u64)| now as i64 - before as i64),
                order: snapshot.order(),
                damaged: snapshot.is_damaged(),
                kept: kept
                    .iter()
                    .filter(|(all, _)| all.contains(&snapshot))
                    .map(|(_, it)| it.clone())
                    .collect(),
            });
            before = files;
        }
        Ok(BackupHistory { items, warnings: warning.into_iter().collect() })
    }
}

/// The files and bytes of a snapshot, as restic or the home has recorded them.
fn recorded_size(snapshot: &Snapshot, record: &BackupRecord) -> Option<(u64, u64)> {
    let by_restic = snapshot.summary.map(|summary| (summary.files, summary.bytes));
    by_restic.or_else(|| record.sizes.get(snapshot.id.short()).map(|size| (size.files, size.bytes)))
}

/// Counts the snapshots without a recorded size, the newest first. A damaged one does not keep the
/// others from being counted.
async fn count_unsized(
    backups: &FriendBackups,
    record: &BackupRecord,
    counts: &mut Counts,
) -> anyhow::Result<()> {
    let mut result = Ok(());
    let is_unknown = |it: &&Snapshot| recorded_size(it, record).is_none() && !it.is_damaged();
    for snapshot in backups.snapshots.iter().rev().filter(is_unknown) {
        let tree = tree_of(snapshot)?;
        if counts.contains_key(&tree) {
            continue;
        }

        match backups.contents().await?.size(tree, "").await {
            Ok(size) => {
                counts.insert(tree, (size.files, size.bytes));
                let path = backups.cache.join(COUNTS_FILE);
                let json = serde_json::to_vec(counts)?;
                tokio::task::spawn_blocking(move || write_atomic(&path, &json)).await??;
            }
            Err(e) => result = Err(backups.blame(e)),
        }
    }
    result
}

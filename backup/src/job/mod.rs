//! A backup job: one subject (a service, or the home itself) at one friend. It compares what the vault shows with what
//! was stored there, makes a snapshot, signs the vault's new content, and reads a part back. The result is a
//! `BackupRecord`, also after a failure.

pub(crate) mod audit;
mod deletion;
mod error;
mod forget;
mod metered;
mod proof;
mod rekey;
mod repair;
mod retention;
mod signed_head;
mod sizes;
mod test_restore;
mod tidying;
mod unchanged;

pub use error::{JobError, OldBackups};
pub use test_restore::TestRestoreResult;
pub use tidying::{Forget, is_unfinished};

use crate::recovery_kit::Kit;
use crate::restic::{
    Backup, FilesRead, Progress, Repository, Restic, ResticError, RetentionPolicy, SamplingProxy, Secret,
    Snapshot, SnapshotId, Source,
};
use crate::vault::challenge_store::ChallengeStore;
use crate::vault::{Folder, Head, Listing, ReachedLimit, VaultClient, VaultClientError};
use hyper::StatusCode;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::backup::{BackupFailure, BackupRecord, BackupSize, Subject};
use thermidor_model::backup_images::PartImage;
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::name::{HomeName, NodeId, UnixMs};
use thermidor_model::volume_history::VolumePosition;
use tokio::net::TcpStream;
use tokio::sync::watch;

const DAY_MS: u64 = 24 * 3_600_000;

/// How long the job waits for each response of the vault. restic's requests are not affected.
const VAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// A place deletes thousands of files before it responds, and has its own timeout for each.
const PLACE_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// One subject at one friend, and what is needed to back it up.
pub struct VaultJob<'a> {
    pub restic: &'a Restic,
    /// The local address that leads to the vault.
    pub address: SocketAddr,
    pub kit: &'a Kit,
    pub home: HomeName,
    pub generation: u64,
    pub vault: HomeName,
    /// Whether the vault stands for a disk, a server or a bucket.
    pub is_place: bool,
    pub subject: Subject,
    /// The name of the subject's folder in the vault, and its tag in restic. It stays when a service gets another name:
    /// restic deletes the old snapshots of each tag separately.
    pub folder_name: String,
    /// This radiator's file with the retention challenges for this subject and friend.
    pub challenges: PathBuf,
}

/// What a backup reads.
pub struct FrozenFiles<'a> {
    pub dir: &'a Path,
    /// When the files were frozen.
    pub taken: UnixMs,
    /// The position of this backup among the subject's backups, as far as the home's records know.
    pub order: Option<BackupOrder>,
    /// The radiator that has the files.
    pub by: NodeId,
    /// False if a person has asked for the backup.
    pub is_scheduled: bool,
    pub progress: &'a watch::Sender<Progress>,
    /// The positions of the replicated volumes when they were frozen.
    pub positions: &'a [VolumePosition],
    /// The images that have written the files.
    pub images: &'a [PartImage],
    /// Patterns for `VOLUME/PATH` that are left out.
    pub exclude: &'a [String],
}

/// What a repair has deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repaired {
    /// The number of files that did not match their names.
    pub damaged_files: usize,
    /// The times of the snapshots that could not be healed, the oldest first; `None` for an unreadable snapshot.
    pub lost_snapshots: Vec<Option<UnixMs>>,
}

/// What the proof of a new backup has to know.
struct MadeBackup {
    snapshot: String,
    /// The snapshot that the record had before.
    parent: Option<String>,
    /// What the repository has now.
    listing: Listing,
    /// The previous head.
    before: Head,
    /// Whether that head is the recorded one. Otherwise there may be backups that were never proved.
    is_recorded: bool,
    /// Whether no file has new content.
    is_unchanged: bool,
}

impl VaultJob<'_> {
    /// Returns the subject's repository in this vault, as it is now or at a past time in seconds since the Unix epoch.
    pub fn repository(&self, as_of: Option<u64>) -> Result<Repository, JobError> {
        let folder = self.folder()?;
        let key: Secret = self.kit.password(&self.vault, &folder).map_err(|_| JobError::Kit)?;
        Ok(Repository { at: self.address, home: self.home.clone(), folder, password: None, key, as_of })
    }

    pub(crate) fn folder(&self) -> Result<Folder, JobError> {
        Folder::new(&self.folder_name).ok_or_else(|| JobError::Folder(self.folder_name.clone()))
    }

    /// Backs up frozen files, and proves the backup. `previous` is the record so far, and `now` is the clock.
    pub async fn back_up_files(
        &self,
        files: &FrozenFiles<'_>,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let mut record = previous.clone();
        let is_routine = proof::is_routine(previous, files);
        let result = self.make_and_prove(files, is_routine, &mut record, &now).await;
        complete_record(record, previous, result, now())
    }

    /// Like [`Self::back_up_files`], but also deletes what has expired: once a day after the backup, and before another
    /// attempt if the quota is used up.
    pub async fn back_up_and_tidy(
        &self,
        files: &FrozenFiles<'_>,
        keep: &RetentionPolicy,
        previous: &BackupRecord,
        now: impl Fn() -> UnixMs,
    ) -> BackupRecord {
        let mut record = previous.clone();
        // The daily deletion always follows a proof with random packs.
        let mut is_routine = proof::is_routine(previous, files) && !tidying::is_untidy(previous, now());
        let mut result = self.make_and_prove(files, is_routine, &mut record, &now).await;

        // If the quota is used up, delete what has expired and try once more.
        if result.as_ref().is_err_and(JobError::is_out_of_room) && record.made.is_some() {
            is_routine = false;
            match self.make_room(keep, &mut record, &now).await {
                Ok(true) => result = self.make_and_prove(files, is_routine, &mut record, &now).await,
                Ok(false) => {}
                // The used-up quota is what a person has to know.
                Err(e) => {
                    tracing::warn!(subject = %self.subject, vault = %self.vault, "can't make room: {e}")
                }
            }
        }
        let mut record = complete_record(record, previous, result, now());

        let may_have_jumped = previous.made.is_some_and(|made| keep.is_pause(made.abs_diff(files.taken)));
        // `keep` does not know yet whether this backup is much smaller than the last.
        let has_shrunk = record.shrinking_since(previous).is_some();
        let may_delete = record.failure.is_none() && !is_routine && !may_have_jumped && !has_shrunk;
        if may_delete && tidying::is_untidy(&record, now()) {
            record = self.delete_old_snapshots(keep, &record, &now).await;
        }

        if record.failure.is_none() && !keep.old_keys {
            record = self.delete_old_keys(&record, &now).await;
        }
        record
    }

    /// Deletes expired backups. Returns whether there is more room than before.
    async fn make_room(
        &self,
        keep: &RetentionPolicy,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<bool, JobError> {
        let has_freed = self.delete_expired(keep, record, now).await?;
        if has_freed {
            self.repack_with_new_room(record, now).await?;
        }
        Ok(has_freed)
    }

    async fn make_and_prove(
        &self,
        files: &FrozenFiles<'_>,
        is_routine: bool,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<(), JobError> {
        let attempt = async {
            let made = self.make(files, FilesRead::Changed, record, now).await?;
            record.stored_bytes = Some(made.listing.stored_bytes());
            Box::pin(self.prove_new(made, files.taken, is_routine, record)).await
        };
        let mut result = self.explain(attempt.await).await;

        if let Err(
            JobError::QuotaUsed { old, .. }
            | JobError::FileQuotaUsed { old, .. }
            | JobError::PlaceFull { old, .. },
        ) = &mut result
        {
            *old = if record.made.is_none() { OldBackups::IsFirst } else { self.old_backups(now()).await };
        }
        result
    }

    /// Returns what a person could delete to make room.
    async fn old_backups(&self, now: UnixMs) -> OldBackups {
        let listed = async { Ok::<_, JobError>(self.restic.snapshots(&self.repository(None)?).await?) };
        match listed.await.as_deref() {
            Ok([oldest, _, ..]) => OldBackups::Aged(now.saturating_add_signed(-oldest.time.as_millisecond())),
            _ => OldBackups::Nothing,
        }
    }

    /// Returns how many snapshots the repository has.
    pub async fn snapshot_count(&self) -> Result<usize, JobError> {
        match self.vault_client().await?.snapshots(&self.folder()?).await {
            Err(e) if e.is_not_found() => Ok(0),
            names => Ok(names?.len()),
        }
    }

    /// Proves the last backup: compares what the vault shows, reads random parts of the repository back, and reads
    /// doubtful packs completely.
    pub async fn prove(&self, previous: &BackupRecord, now: impl Fn() -> UnixMs) -> BackupRecord {
        let mut record = previous.clone();
        let result = self.compare_and_read_back(&mut record, now()).await;

        // The backup may have been confirmed since it was made. A time in the future comes from a wrong clock.
        record.proven = record.proven.max(previous.proven.filter(|proven| *proven <= now()));
        complete_record(record, previous, self.explain(result).await, now())
    }

    /// Reading back alone would not notice a vault that was rolled back to an earlier state, so the content is compared
    /// first.
    async fn compare_and_read_back(&self, record: &mut BackupRecord, now: UnixMs) -> Result<(), JobError> {
        self.compare(&self.folder()?, record, now).await?;
        self.check_all(record).await
    }

    /// Adds to restic's errors what a person can do. restic reports only that there is no space, so the vault is asked
    /// which limit is the reason.
    async fn explain(&self, result: Result<(), JobError>) -> Result<(), JobError> {
        let vault = self.vault.clone();
        let subject = self.subject.clone();
        match result {
            Err(
                JobError::Restic(ResticError::NoRoom)
                | JobError::VaultRequest(VaultClientError::Refused {
                    status: StatusCode::INSUFFICIENT_STORAGE,
                    ..
                }),
            ) if self.is_place => {
                return Err(JobError::PlaceFull { vault, subject, old: OldBackups::Nothing });
            }
            Err(JobError::Restic(ResticError::NoRoom)) => {}
            Err(JobError::Restic(ResticError::Damaged(reason))) => {
                return Err(JobError::Damaged { vault, subject, reason });
            }
            other => return other,
        }

        let room = match self.vault_client().await {
            Ok(mut client) => client.capacity().await,
            Err(e) => {
                return result.inspect_err(|_| tracing::debug!("can't ask the vault for the reason: {e}"));
            }
        };
        let room = match room {
            Ok(room) => room,
            Err(e) => {
                return result.inspect_err(|_| tracing::debug!("the vault does not report the reason: {e}"));
            }
        };

        let old = OldBackups::Nothing;
        match room.reached_limit() {
            Some(ReachedLimit::Quota) => {
                Err(JobError::QuotaUsed { vault, subject, quota: room.quota, used: room.used, old })
            }
            Some(ReachedLimit::FileQuota) => Err(JobError::FileQuotaUsed { vault, subject, old }),
            Some(ReachedLimit::Disk) => Err(JobError::VaultDiskFull { vault, room }),
            Some(ReachedLimit::Files) => Err(JobError::VaultOutOfInodes { vault }),
            None => result,
        }
    }

    /// Makes a snapshot and signs the next head. The backup is not proved yet.
    async fn make(
        &self,
        files: &FrozenFiles<'_>,
        read: FilesRead,
        record: &mut BackupRecord,
        now: &impl Fn() -> UnixMs,
    ) -> Result<MadeBackup, JobError> {
        let FrozenFiles { dir, taken, mut order, by, progress, .. } = *files;
        let repository = self.repository(None)?;
        let folder = self.folder()?;

        let recorded_head = record.head.clone();
        let known = self.compare(&folder, record, now()).await?;

        // The vault may have backups that the record does not know.
        let is_recorded = recorded_head.is_some() && recorded_head == record.head;
        if !is_recorded && let Some(planned) = order {
            order = Some(planned.after(self.last_order(&repository).await?));
        }

        self.remove_locks_of_earlier_generation(&repository, order, record).await?;

        let store = match (&known, &record.head) {
            (Some(head), Some(mark)) => {
                let mut store = self.challenge_store();
                store.reconcile(mark.number, head);
                store
            }
            // A new repository: challenges about an earlier one are of no use.
            _ => ChallengeStore::default(),
        };

        // While the backup runs, the home has the data of new packs: challenges are drawn from them now.
        let proxy = SamplingProxy::begin(&repository, store).await?;
        let proxied = proxy.repository();

        let parent = record.snapshot.as_deref().and_then(SnapshotId::new);
        let source = Source {
            dir: dir.to_owned(),
            home: self.home.clone(),
            tag: self.folder_name.clone(),
            parent,
            order,
            positions: files.positions.to_vec(),
            images: files.images.to_vec(),
            exclude: files.exclude.to_vec(),
        };

        let made = match self.snapshot(proxied, &source, read, progress).await {
            Err(ResticError::Missing) if record.head.is_none() => {
                self.restic.init(&repository).await?;
                self.snapshot(proxied, &source, read, progress).await
            }
            Err(ResticError::NoSnapshot) => {
                self.snapshot(proxied, &Source { parent: None, ..source }, read, progress).await
            }
            made => made,
        };

        let known = known.unwrap_or_default();
        let made = match made {
            Err(ResticError::Incomplete { snapshot, count, first }) => {
                // The snapshot exists. The signed head does not contain it, so that nobody takes it for the newest
                // complete one.
                let signed = self.sign_head(&folder, record, &known, &[], Some(&snapshot), now).await;
                match signed {
                    Ok(mark) => record.head = Some(mark),
                    Err(e) => {
                        tracing::warn!(subject = %self.subject, vault = %self.vault, "can't sign a head: {e}")
                    }
                }
                return Err(ResticError::Incomplete { snapshot, count, first }.into());
            }
            made => made?,
        };

        // The snapshot is recorded even if its head can't be signed.
        record.made = Some(taken);
        record.content = None;
        record.order = order;
        record.positions = files.positions.to_vec();
        let snapshot = made.snapshot.to_string();
        let parent = record.snapshot.replace(snapshot.clone());
        let size = BackupSize { files: made.files, bytes: made.bytes };
        record.size = Some(size);
        if !self.restic.stores_summaries() {
            sizes::record(&mut record.sizes, &known, &made.snapshot, size);
        }

        let (mark, listing) = self.list_and_sign_head(&folder, record, &known, &[], None, now).await?;
        let mut store = proxy.challenge_store();
        store.set_head_number(mark.number);
        self.update_challenge_store(|stored| *stored = store);
        record.head = Some(mark);
        record.by = Some(by);

        Ok(MadeBackup {
            snapshot,
            parent,
            listing,
            before: known,
            is_recorded,
            is_unchanged: made.is_unchanged,
        })
    }

    /// Removes all locks before the first backup of a new generation. The locks of a lost home may be too young to
    /// count as stale, or look so by a new machine's clock.
    async fn remove_locks_of_earlier_generation(
        &self,
        repository: &Repository,
        order: Option<BackupOrder>,
        record: &BackupRecord,
    ) -> Result<(), ResticError> {
        let last_generation = record.order.map_or(1, |last| last.generation);
        if order.is_none_or(|order| order.generation <= last_generation) {
            return Ok(());
        }

        match self.restic.unlock_all(repository).await {
            Ok(()) | Err(ResticError::Missing) => Ok(()),
            Err(e) => Err(e),
        }
    }

    /// Returns the highest order in the repository.
    async fn last_order(&self, repository: &Repository) -> Result<Option<BackupOrder>, ResticError> {
        match self.restic.snapshots(repository).await {
            Ok(all) => Ok(all.iter().filter_map(Snapshot::order).max()),
            Err(ResticError::Missing) => Ok(None),
            // A repair makes a backup although a snapshot is damaged.
            Err(e @ ResticError::Damaged(_)) => {
                tracing::warn!(subject = %self.subject, vault = %self.vault, "can't list the snapshots: {e}");
                Ok(None)
            }
            Err(e) => Err(e),
        }
    }

    async fn snapshot(
        &self,
        repository: &Repository,
        source: &Source,
        read: FilesRead,
        progress: &watch::Sender<Progress>,
    ) -> Result<Backup, ResticError> {
        self.unlocking(repository, || self.restic.backup_reading(repository, source, read, progress)).await
    }

    /// Runs restic. If locks are in the way, those of dead processes are removed, which restic does not do
    /// automatically, and it runs once more.
    async fn unlocking<T, Run: Future<Output = Result<T, ResticError>>>(
        &self,
        repository: &Repository,
        run: impl Fn() -> Run,
    ) -> Result<T, ResticError> {
        match run().await {
            Err(ResticError::Locked(_)) => {}
            result => return result,
        }
        self.restic.unlock(repository).await?;
        run().await
    }

    pub(crate) async fn vault_client(&self) -> Result<VaultClient, JobError> {
        let stream = TcpStream::connect(self.address).await.map_err(JobError::Connect)?;
        let timeout = if self.is_place { PLACE_TIMEOUT } else { VAULT_TIMEOUT };
        Ok(VaultClient::handshake(stream, self.home.clone(), self.vault.clone(), timeout).await?)
    }
}

/// Completes a record with the result of a job. `schedule::settle` decides whether a success ends an earlier failure.
pub(crate) fn complete_record(
    mut record: BackupRecord,
    previous: &BackupRecord,
    result: Result<(), JobError>,
    now: UnixMs,
) -> BackupRecord {
    record.failure = match result {
        Ok(()) => None,
        Err(error) => Some(BackupFailure {
            quota_used: error.is_out_of_room(),
            place_fault: error.place_fault(),
            names_command: error.names_command(),
            ..BackupFailure::next(previous.failure.as_ref(), now, error.failure_ends(), error.to_string())
        }),
    };
    record
}

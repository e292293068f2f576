//! Runs one task for one subject at several friends. The source is frozen once, and the friends are served in
//! parallel. Each is free for its next task as soon as it is done, however long the others take.

use super::due::{Run, is_wanted};
use super::queue::{BackupQueue, RunningTask, SnapshotSlot};
use super::source::BackupSource;
use super::stage::BackupStage;
use super::wanted::{content_hash, declared, wanted_backups};
use super::{Backups, changes, kept, spread, test_restore};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_api::backups::DeletedBackups;
use thermidor_backup::job::{Forget, FrozenFiles, VaultJob};
use thermidor_backup::restic::{Progress, Restic, RetentionPolicy};
use thermidor_backup::schedule::{JobKey, Task, settle};
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_friends::friends::spread_connection::{connect_to_place, connect_to_spread};
use thermidor_friends::friends::vault_connection::{confirmation_hint, connect_to_vault, how_failure_ends};
use thermidor_friends::places::{radiator_with_disk, with_fault};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::backup::{
    BackupFailure, BackupMode, BackupRecord, FailureEnds, HOME_INTERVAL_MS, Subject,
};
use thermidor_model::event::{BackupEvent, Fact};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::state::State;
use thermidor_model::{Command, Outcome};
use thermidor_radiator::command_support::record_event;
use thermidor_raft::Node;
use thermidor_transport::DialError;
use tokio::sync::watch;

/// Time limit for one attempt to record the result. Without a majority it is repeated, up to `RECORD_ATTEMPTS_MAX`
/// times.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_ATTEMPTS_MAX: u32 = 30;
/// How long a recorded result may take to be applied here. Deciding earlier would repeat the task.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// If the volume snapshot that a backup reads from is lost after at least this long, the backup goes on from a new one
/// at once. An earlier loss is a failure, so that a disk on which no snapshot lasts is reported.
const SNAPSHOT_LIFETIME_MIN: Duration = Duration::from_secs(3600);

/// How often the household is reminded of a link that restic can't store.
const LINK_REMINDER_MS: u64 = 30 * 24 * 3_600_000;

/// A task for one subject at several friends.
pub struct BackupJob {
    subject: Subject,
    task: Task,
    pairs: Vec<PairTask>,
    _slot: Option<SnapshotSlot>,
}

/// The task at one friend. It counts as running until this is dropped.
struct PairTask {
    subject: Subject,
    friend: HomeName,
    /// The subject's folder in the friend's vault.
    folder: String,
    task: Task,
    is_requested: bool,
    begun: Instant,
    begun_ms: UnixMs,
    progress: watch::Sender<Progress>,
    queue: BackupQueue,
}

impl Drop for PairTask {
    fn drop(&mut self) {
        let mut inner = self.queue.lock();
        inner.running.remove(&self.key());
        inner.last_stopped.insert(self.key(), Instant::now());
        self.queue.wake.notify_one();
    }
}

impl BackupJob {
    /// Registers the task as running.
    pub(super) fn begin(queue: &BackupQueue, state: &State, Run { subject, task, friends }: Run) -> Self {
        let folder = state.backup_folder(&subject);
        let begun = Instant::now();
        let mut pairs = Vec::new();
        for (admitted, is_requested) in friends {
            let friend = admitted.decision.friend;
            tracing::info!(%subject, %friend, ?task, "{}", admitted.decision.reason);

            let key = (subject.clone(), friend.clone());
            let progress = watch::Sender::default();
            let place = admitted.slot;
            let running =
                RunningTask { task, place, begun, folder: folder.into(), progress: progress.subscribe() };
            let mut inner = queue.lock();
            if is_requested {
                inner.requests.retain(|(pair, requested)| (pair, *requested) != (&key, task));
            }
            inner.running.insert(key, running);

            let subject = subject.clone();
            let folder = folder.into();
            let queue = queue.clone();
            pairs.push(PairTask {
                subject,
                friend,
                folder,
                task,
                is_requested,
                begun,
                begun_ms: unix_ms(),
                progress,
                queue,
            });
        }

        let _slot = task.needs_source().then(|| queue.take_snapshot_slot(folder));
        Self { subject, task, pairs, _slot }
    }

    /// Runs the task and records the results in the home's state.
    pub async fn run(self, backups: &Backups, state: &State) {
        let prepared = match self.errors_if_all_are_away(backups, state).await {
            Some(errors) => Err(errors),
            None => self.prepare(backups, state).await.map_err(|error| vec![error]),
        };
        let (restic, source) = match prepared {
            Ok(prepared) => prepared,
            Err(errors) => {
                // There is either one error for each friend, or a single one for all of them.
                for (pair, e) in self.pairs.into_iter().zip(errors.iter().cycle()) {
                    let was = pair.current_record(state);
                    let record = failed(&was, FailureEnds::ByItself, format!("{e:#}"));
                    pair.finish(&backups.node, &was, with_fault(record, e.downcast_ref())).await;
                }
                return;
            }
        };

        let context = JobContext { backups, state, restic, source: source.as_ref() };
        futures::future::join_all(self.pairs.into_iter().map(|pair| context.serve(pair))).await;
        if let Some(source) = source {
            source.release().await;
        }
    }

    /// Returns the error of each friend, in the order of the pairs, if all are away. The service is then not held.
    async fn errors_if_all_are_away(&self, backups: &Backups, state: &State) -> Option<Vec<anyhow::Error>> {
        let Subject::Service(service) = &self.subject else { return None };
        let holds_service =
            self.task.needs_source() && state.spec()?.backup_mode(service) != BackupMode::Running;
        if !holds_service || state.kit.is_none() {
            return None;
        }

        let node = &backups.node;
        let data = &backups.paths.data;
        let attempt = |(index, pair): (usize, &PairTask)| {
            let friend = pair.friend.clone();
            async move { (index, connect_to_place(node, data, &self.subject, &friend).await) }
        };
        let mut attempts = FuturesUnordered::from_iter(self.pairs.iter().enumerate().map(attempt));
        let mut errors = BTreeMap::new();
        while let Some((index, connected)) = attempts.next().await {
            errors.insert(index, connected.err()?);
        }
        Some(errors.into_values().collect())
    }

    async fn prepare<'a>(
        &self,
        backups: &'a Backups,
        state: &State,
    ) -> anyhow::Result<(&'a Restic, Option<BackupSource>)> {
        anyhow::ensure!(state.kit.is_some(), "the home has no recovery kit: run `thermidor kit print`");
        let restic = backups.queue.restic(&backups.paths).await?;

        if !self.task.needs_source() {
            return Ok((restic, None));
        }
        Ok((restic, Some(BackupSource::take(backups, state, &self.subject).await?)))
    }
}

impl PairTask {
    fn key(&self) -> JobKey {
        (self.subject.clone(), self.friend.clone())
    }

    fn current_record(&self, state: &State) -> BackupRecord {
        let records = state.backups.get(&self.subject);
        records.and_then(|records| records.get(&self.friend)).cloned().unwrap_or_default()
    }

    /// Records the result in the home's state, and then in the queue for commands that wait for it.
    async fn finish(&self, node: &Node, was: &BackupRecord, record: BackupRecord) {
        let Self { subject, friend, task, .. } = self;
        let (record, reason) = settle(*task, was, record);
        match &reason {
            None => tracing::info!(%subject, %friend, ?task, "done"),
            Some(reason) => tracing::warn!(%subject, %friend, ?task, "{reason}"),
        }

        self.record_result(node, was, record).await;
        let requested = self.is_requested.then_some(self.task);
        self.queue.lock().record_end(self.key(), requested, self.begun_ms, (unix_ms(), reason));
    }

    async fn record_result(&self, node: &Node, was: &BackupRecord, record: BackupRecord) {
        let friend = &self.friend;
        if record == *was {
            return;
        }

        for _ in 0..RECORD_ATTEMPTS_MAX {
            let folder_now = node.state().borrow().backup_folder(&self.subject).to_owned();
            if folder_now != self.folder {
                // The record has followed the service to its new name. The next backup finds what this one has made.
                tracing::info!(subject = %self.subject, %friend, "it was renamed: the result is not recorded");
                return;
            }

            let command = Command::RecordBackup {
                subject: self.subject.clone(),
                friend: friend.clone(),
                was: Box::new(was.clone()),
                record: Box::new(record.clone()),
            };
            let proposed = async {
                if let Some(keep) = kept::before_shrinking(&self.subject, friend, was, &record) {
                    node.propose(keep, within(RECORD_TIMEOUT)).await?;
                }
                node.propose(command, within(RECORD_TIMEOUT)).await
            };

            match proposed.await {
                Ok(Outcome::Refused(reason)) => {
                    // It was recorded before the answer was lost, or the friend was removed meanwhile.
                    tracing::info!(
                        subject = %self.subject, %friend,
                        "the home did not record the result of a backup: {reason}"
                    );
                    return;
                }
                Ok(_) => return self.wait_until_applied(node, was).await,
                Err(e) => {
                    tracing::warn!(
                        subject = %self.subject, %friend,
                        "can't record the result of a backup, trying again: {e}"
                    );
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    /// Waits until this radiator has applied the recorded result.
    async fn wait_until_applied(&self, node: &Node, was: &BackupRecord) {
        let friend = &self.friend;
        let mut applied = node.state();
        let seen = applied.wait_for(|state| self.current_record(state) != *was);
        // Without a timeout the result is applied, or the daemon is ending.
        if tokio::time::timeout(APPLY_TIMEOUT, seen).await.is_err() {
            tracing::info!(
                subject = %self.subject, %friend,
                "the result of a backup is recorded but not yet applied here"
            );
        }
    }
}

/// Whether a task deletes all backups at a place, or goes on with that.
fn forgets_everything(what: Forget, was: &BackupRecord) -> bool {
    what == Forget::Everything || what == Forget::Rest && was.made.is_none()
}

/// What the friends of a task share.
pub(super) struct JobContext<'a> {
    pub backups: &'a Backups,
    pub state: &'a State,
    pub restic: &'a Restic,
    source: Option<&'a BackupSource>,
}

impl JobContext<'_> {
    /// Runs the task at one friend, and records the result.
    async fn serve(&self, pair: PairTask) {
        let subject = &pair.subject;
        let friend = &pair.friend;
        let task = pair.task;
        let node = &self.backups.node;

        let mut was = pair.current_record(self.state);
        let planned = self.state.backup_record(subject, friend);
        if planned != was {
            // Each friend of a spread backup has its number in the state before it gets a share.
            pair.record_result(node, &was, planned.clone()).await;
            if pair.current_record(&node.state().borrow()) != planned {
                let reason = "the home has not recorded the friends of the spread backup".to_owned();
                return pair.finish(node, &was, failed(&was, FailureEnds::ByItself, reason)).await;
            }
            was = planned;
        }

        let mut record = Box::pin(self.run_at_friend(&pair, &was)).await;
        // The backup may have failed because the volume snapshot that it read from was lost.
        if let Some(source) = self.source.filter(|source| record.made != Some(source.taken))
            && let Some(loss) = source.loss().await
        {
            record.failure = failure_after_loss(&was, loss.clone(), pair.begun.elapsed());
            if task == Task::Repair {
                // A new repair would begin by reading everything again.
                record.failure = failed(&was, FailureEnds::ByAPerson, loss).failure;
            } else if record.failure.is_none() {
                // What has arrived is not sent again. The backup is still due, and a person who waits goes on waiting.
                tracing::info!(%subject, %friend, "{loss}; it goes on from a new one");
                record.failure.clone_from(&was.failure);
                pair.record_result(node, &was, record).await;
                if pair.is_requested {
                    pair.queue.lock().request(pair.key(), task);
                }
                return;
            }
        }
        pair.finish(node, &was, record).await;
    }

    async fn carry_out(
        &self,
        pair: &PairTask,
        vault_job: &VaultJob<'_>,
        connection: &VaultConnection,
        was: &BackupRecord,
    ) -> BackupRecord {
        match (self.source, pair.task) {
            (Some(source), _) => self.send_backup(pair, (vault_job, connection), source, was).await,
            (None, Task::TestRestore) => {
                test_restore::run(self.backups, self.state, vault_job, connection, was, pair.is_requested)
                    .await
            }
            (None, Task::SpotCheck) => vault_job.audit(was, unix_ms).await,
            (None, Task::Forget(what)) => self.delete_backups(pair, vault_job, what, was).await,
            (None, _) => vault_job.prove(was, unix_ms).await,
        }
    }

    /// Deletes backups at one friend, and records how many are gone.
    async fn delete_backups(
        &self,
        pair: &PairTask,
        vault_job: &VaultJob<'_>,
        what: Forget,
        was: &BackupRecord,
    ) -> BackupRecord {
        let mut shares = BackupRecord::default();
        if forgets_everything(what, was) {
            match spread::forget_former_shares(self, &pair.subject, &pair.friend).await {
                Ok(remaining) => shares = remaining,
                Err(e) => return failed(was, FailureEnds::ByItself, format!("{e:#}")),
            }
        }

        let before = vault_job.snapshot_count().await.ok();
        let mut record =
            vault_job.forget(what, &kept::cutoffs(self.state, &pair.subject), was, unix_ms).await;
        // A vault deletes at most half of a home's data at a time. The other shares follow like the rest of a copy.
        record.tidied = shares.tidied.or(record.tidied);
        let after = vault_job.snapshot_count().await.ok();

        let count = before.zip(after).map(|(before, after)| before.saturating_sub(after));
        if let Some(count) = count
            && what != Forget::Rest
        {
            let subject = pair.subject.to_string();
            let friend = pair.friend.to_string();
            let deleted = DeletedBackups { subject, friend, begun_ms: pair.begun_ms, count };
            pair.queue.lock().deletions.insert(pair.key(), deleted);
        }
        if record.failure.is_none() && (what == Forget::Everything || count != Some(0)) {
            changes::record_deletion(&self.backups.node, &pair.key(), what).await;
        }
        record
    }

    /// Makes a backup, alone or as a part of a repair.
    async fn send_backup(
        &self,
        pair: &PairTask,
        (vault_job, connection): (&VaultJob<'_>, &VaultConnection),
        source: &BackupSource,
        was: &BackupRecord,
    ) -> BackupRecord {
        let node = &self.backups.node;
        let state = self.state;
        let is_restoring = matches!(&pair.subject, Subject::Service(service) if state.is_restoring(service));
        let content = match pair.subject {
            Subject::HomeItself => Some(content_hash(state)),
            Subject::Service(_) => source.content(state),
        };

        // A scheduled backup of an unchanged service only confirms the last one. Whoever asks for a backup may rely on
        // a new one, as an update does. The home itself is always sent, because its hash leaves out changes that may
        // wait.
        let is_scheduled = pair.task == Task::Backup && !pair.is_requested;
        if is_scheduled
            && pair.subject != Subject::HomeItself
            && !is_restoring
            && let Some(content) = &content
            && let Some(record) = vault_job.confirm_unchanged(content, source.taken, was, unix_ms).await
        {
            return record;
        }

        let stage = match BackupStage::set_up(self.backups, state, &pair.subject, connection, source).await {
            Ok(stage) => stage,
            Err(e) => return failed(was, FailureEnds::ByItself, format!("{e:#}")),
        };
        let files = FrozenFiles {
            dir: &stage.dir,
            taken: source.taken,
            order: Some(state.next_backup_order(&pair.subject)),
            by: node.id(),
            is_scheduled,
            progress: &pair.progress,
            positions: &source.positions,
            images: &source.images,
            exclude: &source.exclude,
        };

        let mut record = if pair.task == Task::Repair {
            repair(node, vault_job, &files, was).await
        } else if is_restoring || connection.spread().is_some_and(|server| !server.may_prune()) {
            // Nothing is deleted here: the backup that is being restored may have expired, and what is deleted from a
            // spread backup could return with an absent friend.
            vault_job.back_up_files(&files, was, unix_ms).await
        } else {
            vault_job
                .back_up_and_tidy(&files, &retention_policy(state, &pair.subject, &pair.friend), was, unix_ms)
                .await
        };

        if let Err(e) = kept::name_backup_before_rescue(node, state, vault_job, was, &record).await {
            tracing::warn!(subject = %pair.subject, "can't look for the last backup before the rescue: {e}");
        }

        // This runs only after the daily deletion of expired backups.
        if record.tidied != was.tidied
            && let Err(e) = warn_of_spoiled_links(node, self.restic, &pair.subject, &stage.dir).await
        {
            tracing::warn!(subject = %pair.subject, "can't look for links that restic would spoil: {e:#}");
        }

        if record.made == Some(source.taken) {
            record.folders.clone_from(&source.folders);
            record.content = content;
        }
        record
    }

    /// Connects to the pair's friend, runs the task there, and returns the new record.
    async fn run_at_friend(&self, pair: &PairTask, was: &BackupRecord) -> BackupRecord {
        let backups = self.backups;
        let state = self.state;
        let friend = &pair.friend;
        let Some(home) = state.name_at(friend).cloned() else { return was.clone() };
        if pair.task == Task::Forget(Forget::Everything) && is_wanted(&wanted_backups(state), &pair.key()) {
            let cause = "home.yaml asks for these backups again: nothing was deleted";
            return failed(was, FailureEnds::ByItself, cause.into());
        }

        let connected = match (state.is_spread(friend), pair.task) {
            (false, _) => connect_to_vault(&backups.node, friend).await,
            (true, Task::Forget(what)) if forgets_everything(what, was) => {
                let record = spread::forget_everything(self, &pair.subject, was).await;
                if record.failure.is_none() {
                    changes::record_deletion(&backups.node, &pair.key(), what).await;
                }
                return record;
            }
            (true, _) => {
                connect_to_spread(&backups.node, &backups.paths.data, state, &pair.subject, None).await
            }
        };
        let connection = match connected {
            Ok(connection) => connection,
            Err(e) => {
                // This home may have been recovered elsewhere: then the friend has a signed statement about it.
                if e.downcast_ref::<DialError>().is_some_and(|e| e.refusal().is_some()) {
                    backups.refused.notify_one();
                }
                let hint = e.downcast_ref::<DialError>().map(|e| confirmation_hint(e, &home));
                let cause = format!("{e:#}{}", hint.unwrap_or_default());
                return with_fault(failed(was, how_failure_ends(&e), cause), e.downcast_ref());
            }
        };

        if let Some(reason) = read_only_reason(pair, &connection, was, &home) {
            return failed(was, FailureEnds::ByItself, reason);
        }

        let is_place = connection.place().is_some();
        let vault_job = VaultJob {
            restic: self.restic,
            address: connection.local_address(),
            kit: &connection.kit,
            home: if is_place { connection.home.clone() } else { home },
            is_place,
            generation: state.generation,
            vault: friend.clone(),
            subject: pair.subject.clone(),
            folder_name: state.backup_folder_at(&pair.subject, friend),
            challenges: super::challenge_file(&backups.paths.data, &pair.folder, friend),
        };

        // The task is given up if a restore exchanges its files, or if the vault refuses it.
        let exchanged = async {
            let (Some(source), Subject::Service(service)) = (self.source, &pair.subject) else {
                return std::future::pending().await;
            };
            source.until_exchanged(backups.node.state(), state, service).await;
            format!("a restore has exchanged the files of {service} while they were read")
        };
        let job = Box::pin(self.carry_out(pair, &vault_job, &connection, was));
        let job = async {
            match connection.spread() {
                Some(server) => spread::run(self, (server, &vault_job), pair.task, was, job).await,
                None => job.await,
            }
        };
        let mut record = tokio::select! {
            cause = exchanged => return failed(was, FailureEnds::ByItself, cause),
            record = job => record,
            // restic would retry for minutes, although that cannot help.
            cause = connection.wait_for_refusal() => {
                if is_place {
                    return with_fault(failed(was, FailureEnds::ByItself, cause), connection.place_error().as_ref());
                }
                backups.refused.notify_one();
                return failed(was, FailureEnds::ByAPerson, cause);
            }
        };

        if record.made > was.made || record.proven > was.proven {
            record.disk_on = connection.place().and_then(|place| radiator_with_disk(&backups.node, place));
        }
        if matches!(pair.task, Task::TestRestore | Task::Fill) || record.failure == was.failure {
            return record;
        }

        // restic reports only that the vault is unreachable; the connection knows why.
        if let (Some(failure), Some(error)) = (&mut record.failure, connection.last_error())
            && failure.ends == FailureEnds::ByItself
        {
            failure.error = error;
            return with_fault(record, connection.place_error().as_ref());
        }
        record
    }
}

/// Returns why the task can't be done, if the vault is read-only. `home` is this home's name at the friend.
fn read_only_reason(
    pair: &PairTask,
    connection: &VaultConnection,
    was: &BackupRecord,
    home: &HomeName,
) -> Option<String> {
    if !connection.read_only {
        return None;
    }

    if connection.place().is_some() {
        // One damaged repository must not hold up the others, and a repair or a deletion may be what it waits for.
        let has_old_head = was.head.is_some() && was.old_keys.is_empty();
        let must_wait = has_old_head && !matches!(pair.task, Task::Repair | Task::Forget(_));
        return must_wait.then(|| "it is being changed over to the new recovery kit".into());
    }

    let friend = &pair.friend;
    let writes = pair.task.needs_source() || matches!(pair.task, Task::Forget(_));
    writes.then(|| {
        format!(
            "{friend} accepts no backup until somebody there confirms the recovery of this home: \
             run `thermidor friend confirm {home}` there"
        )
    })
}

/// Repairs a repository, and records what has become of its backups.
async fn repair(
    node: &Node,
    round: &VaultJob<'_>,
    files: &FrozenFiles<'_>,
    was: &BackupRecord,
) -> BackupRecord {
    let (record, repaired) = round.repair(files, was, unix_ms).await;
    if record.failure.is_some() && repaired.lost_snapshots.is_empty() {
        return record;
    }

    let recorded = async {
        let damaged = round.damaged_snapshots().await?;
        changes::record_repair(node, &(round.subject.clone(), round.vault.clone()), &repaired, &damaged)
            .await;
        kept::follow_replacements(node, round, &damaged).await
    };
    if let Err(e) = recorded.await {
        tracing::warn!(subject = %round.subject, ?repaired, "can't record the result of a repair: {e:#}");
    }
    record
}

/// Returns the failure, if any, of a backup whose snapshot has ended after `lasted`. restic takes the files for
/// unreadable, but no person is needed: a snapshot lasts a day, and a first upload may take weeks.
fn failure_after_loss(was: &BackupRecord, loss: String, lasted: Duration) -> Option<BackupFailure> {
    (lasted < SNAPSHOT_LIFETIME_MIN)
        .then(|| BackupFailure::next(was.failure.as_ref(), unix_ms(), FailureEnds::ByItself, loss))
}

fn failed(was: &BackupRecord, ends: FailureEnds, reason: String) -> BackupRecord {
    was.after_failure(unix_ms(), ends, reason)
}

/// What the daily deletion must keep of a subject's backups.
fn retention_policy(state: &State, subject: &Subject, at: &HomeName) -> RetentionPolicy {
    let awaits_export =
        *subject != Subject::HomeItself && !state.backup_record(&Subject::HomeItself, at).old_keys.is_empty();
    let own = declared(state).find(|(name, _)| name.as_str() == subject.as_str());
    let keep = own.map(|(_, spec)| spec.keep).unwrap_or_default();
    RetentionPolicy {
        kept: kept::cutoffs(state, subject),
        all_before_generation: kept::rescued_generation(state, subject),
        pause_max_ms: state.is_place(at).then(|| longest_pause_ms(state, subject)),
        old_keys: state.is_place(at) && (awaits_export || state.accepts_only_old_kit(at)),
        ..RetentionPolicy::from(keep)
    }
}

/// The longest time between two backups that the schedule explains. `windows:` may add a day.
fn longest_pause_ms(state: &State, subject: &Subject) -> u64 {
    let own = declared(state).find(|(name, _)| name.as_str() == subject.as_str());
    own.map_or(HOME_INTERVAL_MS, |(_, spec)| spec.interval_ms) + 24 * 3_600_000
}

/// Warns of symbolic links that the installed restic can't store. No proof would notice them.
async fn warn_of_spoiled_links(
    node: &Node,
    restic: &Restic,
    subject: &Subject,
    files: &Path,
) -> anyhow::Result<()> {
    let state = node.state().borrow();
    let last = state.last_event(
        |fact| matches!(fact, Fact::Backup(BackupEvent::LinkSpoiled { subject: of, .. }) if of == subject),
    );
    if last.is_some_and(|event| unix_ms().saturating_sub(event.at_ms) < LINK_REMINDER_MS) {
        return Ok(());
    }

    if let Some(link) = restic.spoiled_link(files).await? {
        record_event(
            node,
            BackupEvent::LinkSpoiled { subject: subject.clone(), link: link.display().to_string() },
        )
        .await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use thermidor_transport::ConnectError;

    #[test]
    fn an_upload_that_outlasts_its_snapshot_goes_on_and_needs_no_person() {
        let after = |lasted| failure_after_loss(&BackupRecord::default(), "it was too old".into(), lasted);
        assert_eq!(after(thermidor_volume::snapshot::AGE_MAX), None);
        assert_eq!(after(Duration::from_secs(5)).unwrap().ends, FailureEnds::ByItself);
    }

    #[test]
    fn backups_expire_as_their_service_declares() {
        use super::super::wanted::tests::{home, state};
        use thermidor_model::backup::Retention;
        use thermidor_model::testing::mail;
        let mut state = state();
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        service.backup.as_mut().unwrap().keep = Retention::lasting(10);

        let days = |subject| {
            let policy = retention_policy(&state, &subject, &home("alice"));
            [policy.all_days, policy.daily_days, policy.weekly_days, policy.monthly_days]
        };
        assert_eq!(days(Subject::Service(mail())), [2, 10, 10, 10]);
        assert_eq!(days(Subject::HomeItself), [2, 31, 92, 731]);
    }

    #[test]
    fn an_unreachable_friend_is_retried_and_a_refusal_needs_a_person() {
        let dial_error =
            |failed: ConnectError| anyhow::Error::from(DialError(vec![("alice".into(), failed)]));
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert_eq!(how_failure_ends(&dial_error(ConnectError::Unreachable(refused))), FailureEnds::ByItself);
        assert_eq!(
            how_failure_ends(&dial_error(ConnectError::Silent(Duration::from_secs(1)))),
            FailureEnds::ByItself
        );
        assert_eq!(how_failure_ends(&dial_error(ConnectError::NotKnown)), FailureEnds::ByItself);
        assert_eq!(how_failure_ends(&dial_error(ConnectError::Stranger)), FailureEnds::ByAPerson);
        assert_eq!(how_failure_ends(&anyhow::anyhow!("the home has no recovery kit")), FailureEnds::ByItself);
    }
}

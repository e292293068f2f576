//! Raft's log and vote. One thread writes, with one fsync for a whole batch. Reads are answered from memory, which
//! holds the whole (compacted) log too.

use crate::codec;
use crate::storage::disk_reserve::Reserve;
use crate::storage::log_change::{Change, Contents};
use crate::storage::log_folder::{self, LogFolder};
use crate::type_config::C;
use crate::version::Version;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The most jobs that are queued for the writer. When the queue is full (the disk is slower than the network), appends
/// wait.
const JOBS_MAX: usize = 4096;
/// The most jobs written with one fsync.
const BATCH_MAX: usize = 1024;

/// The most encoded bytes of entries that are sent to a member at once. The member confirms each batch, so on a slow
/// line it keeps what it has when the line breaks. A longer entry is sent alone.
const SEND_MAX: usize = 512 << 10;

/// How long a new commit index waits for entries to be written with. It must be on the disk before a container has
/// changed because of it: a daemon that starts acts on the state of that index.
const COMMIT_MARK_DELAY: Duration = Duration::from_millis(20);

/// Answers the caller once its job is durable.
type Done = oneshot::Sender<io::Result<()>>;

enum Job {
    Append(Vec<Arc<EntryOf<C>>>, IOFlushed<C>),
    Change(Change, Done),
    /// The commit index has risen.
    Committed,
    Close,
}

struct CachedEntry {
    /// Shared with the writer.
    entry: Arc<EntryOf<C>>,
    /// The encoded length, or 0 until the entry is written.
    bytes: usize,
}

impl CachedEntry {
    fn to_entry(&self) -> EntryOf<C> {
        Arc::as_ref(&self.entry).clone()
    }
}

#[derive(Default)]
struct Memory {
    entries: BTreeMap<u64, CachedEntry>,
    vote: Option<VoteOf<C>>,
    committed: Option<LogIdOf<C>>,
    purged: Option<LogIdOf<C>>,
    /// The writer will check the commit index within `COMMIT_MARK_DELAY`, so a new index need not wake it.
    writer_will_check: bool,
    /// Since when the writer waits for the disk.
    writing_since: Option<Instant>,
}

impl Memory {
    fn decode(contents: Contents) -> io::Result<Self> {
        let mut memory = Self::default();
        if let Some(bytes) = contents.vote {
            memory.vote = codec::decode(&bytes)?;
        }
        if let Some(bytes) = contents.committed {
            memory.committed = codec::decode(&bytes)?;
        }
        if let Some(bytes) = contents.purged {
            memory.purged = codec::decode(&bytes)?;
        }

        for (index, bytes) in contents.entries {
            let entry = Arc::new(codec::decode(&bytes)?);
            memory.entries.insert(index, CachedEntry { entry, bytes: bytes.len() });
        }

        // Earlier versions may have written a mark ahead of the entries. Such a mark proves nothing about these.
        memory.committed = memory.committed.filter(|mark| memory.has_written(mark));
        Ok(memory)
    }

    /// Whether the writer has had this entry.
    fn has_written(&self, id: &LogIdOf<C>) -> bool {
        let is_written = |cached: &CachedEntry| cached.entry.log_id() == *id && cached.bytes > 0;
        self.entries.get(&id.index()).is_some_and(is_written)
            || self.purged.is_some_and(|purged| purged.index() >= id.index())
    }
}

/// A log as it is on the disk now.
pub(super) struct LogCopy {
    /// The entries, oldest first.
    pub(super) entries: Vec<EntryOf<C>>,
    pub(super) committed: Option<LogIdOf<C>>,
}

impl LogCopy {
    /// Reads the log in a folder. A daemon may have it open meanwhile.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        let Memory { entries, committed, .. } = Memory::decode(log_folder::read(dir)?)?;
        Ok(Self { entries: entries.values().map(CachedEntry::to_entry).collect(), committed })
    }
}

/// The log. Clones share it.
#[derive(Clone)]
pub struct LogStore {
    memory: Arc<Mutex<Memory>>,
    jobs: mpsc::SyncSender<Job>,
    writer: Arc<Mutex<Option<JoinHandle<()>>>>,
    commits: Arc<AtomicU64>,
}

impl LogStore {
    /// Opens or creates the log in a folder, and starts its writer. On a full disk, writes use the reserve.
    pub fn open(dir: &Path, reserve: &Reserve) -> io::Result<Self> {
        let (folder, contents) = LogFolder::open(dir, reserve)?;
        let memory = Arc::new(Mutex::new(Memory::decode(contents)?));

        let (jobs, queue) = mpsc::sync_channel(JOBS_MAX);
        let commits = Arc::new(AtomicU64::new(0));
        let committed = memory.lock().committed;
        let writer =
            Writer { folder, memory: memory.clone(), commits: commits.clone(), committed, needs_seal: false };
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(move || writer.run(&queue))?;
        Ok(Self { memory, jobs, writer: Arc::new(Mutex::new(Some(thread))), commits })
    }

    /// How many batches were written since the start.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }

    /// Stops the writer and unlocks the log. Blocks for one batch, and for a thread that releases space.
    pub fn close(&self) {
        if self.jobs.send(Job::Close).is_ok()
            && let Some(thread) = self.writer.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that writes the log had panicked");
        }
    }

    /// Queues a job for the writer, without blocking the runtime when the queue is full.
    async fn enqueue(&self, job: Job) -> io::Result<()> {
        let writer_ended = || io::Error::other("the thread that writes the log has ended");
        match self.jobs.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::TrySendError::Disconnected(_)) => Err(writer_ended()),
            Err(mpsc::TrySendError::Full(job)) => {
                let jobs = self.jobs.clone();
                let sent = tokio::task::spawn_blocking(move || jobs.send(job).map_err(|_| ()));
                sent.await.map_err(io::Error::other)?.map_err(|()| writer_ended())
            }
        }
    }

    async fn write(&self, job: impl FnOnce(Done) -> Job) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.enqueue(job(done)).await?;
        result.await.map_err(io::Error::other)?
    }

    pub(crate) fn committed(&self) -> Option<LogIdOf<C>> {
        self.memory.lock().committed
    }

    /// How long the present write has taken so far.
    pub(crate) fn write_duration(&self) -> Duration {
        self.memory.lock().writing_since.map_or_default(|since| since.elapsed())
    }

    /// The version of the oldest proposal.
    pub(crate) fn oldest_version(&self) -> Option<Version> {
        self.memory.lock().entries.values().find_map(|cached| match &cached.entry.payload {
            EntryPayload::Normal(logged) => Some(logged.version),
            _ => None,
        })
    }

    /// All entries, oldest first; for `rescue`.
    pub(crate) fn entries(&self) -> Vec<EntryOf<C>> {
        self.memory.lock().entries.values().map(CachedEntry::to_entry).collect()
    }
}

struct Writer {
    folder: LogFolder,
    memory: Arc<Mutex<Memory>>,
    commits: Arc<AtomicU64>,
    /// The commit index that was last written.
    committed: Option<LogIdOf<C>>,
    /// The last record has something that was acknowledged. Until another follows, damage to it looks like a torn
    /// write.
    needs_seal: bool,
}

impl Writer {
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        let mut next = queue.recv().ok();
        while let Some(first) = next {
            self.memory.lock().writer_will_check = true;
            let mut batch = Vec::new();
            for job in std::iter::once(first).chain(queue.try_iter()).take(BATCH_MAX) {
                match job {
                    Job::Append(..) | Job::Change(..) => batch.push(job),
                    Job::Committed => {}
                    Job::Close => {
                        self.write_and_respond(batch);
                        self.settle();
                        return;
                    }
                }
            }

            self.write_and_respond(batch);
            self.on_disk(LogFolder::shorten);

            next = queue.recv_timeout(COMMIT_MARK_DELAY).ok().or_else(|| {
                self.settle();
                self.next_job(queue)
            });
        }
    }

    /// Waits for the next job, and finishes a shortening meanwhile, because an idle home writes nothing that would.
    fn next_job(&mut self, queue: &mpsc::Receiver<Job>) -> Option<Job> {
        while self.folder.is_shortening() {
            match queue.recv_timeout(COMMIT_MARK_DELAY) {
                Err(mpsc::RecvTimeoutError::Timeout) => self.on_disk(LogFolder::shorten),
                received => return received.ok(),
            }
        }
        queue.recv().ok()
    }

    fn write_and_respond(&mut self, batch: Vec<Job>) {
        if batch.is_empty() {
            return;
        }
        let result = self.encode(&batch).and_then(|changes| self.commit(changes));
        let result = result.map_err(|e| (e.kind(), e.to_string()));

        for job in batch {
            let result = result.clone().map_err(|(kind, text)| io::Error::new(kind, text));
            match job {
                Job::Append(_, flushed) => flushed.io_completed(result),
                Job::Change(_, done) => drop(done.send(result)),
                Job::Committed | Job::Close => {}
            }
        }
    }

    /// Writes the commit index alone, or an empty record as a seal. This runs when no job has followed.
    fn settle(&mut self) {
        self.memory.lock().writer_will_check = false;
        if (self.needs_seal || self.new_mark().is_some())
            && let Err(e) = self.commit(Vec::new())
        {
            tracing::debug!(error = %e, "the commit index was not written");
        }
    }

    /// The commit index, if it is not written yet and its entry is. A leader's followers may be faster than its disk.
    fn new_mark(&self) -> Option<LogIdOf<C>> {
        let memory = self.memory.lock();
        memory.committed.filter(|mark| Some(*mark) != self.committed && memory.has_written(mark))
    }

    /// Turns jobs into changes. Entries are encoded here and not in `append`, for which consensus waits.
    fn encode(&self, batch: &[Job]) -> io::Result<Vec<Change>> {
        let mut changes = Vec::new();
        for job in batch {
            match job {
                Job::Append(added, _) => {
                    for entry in added {
                        let index = entry.index();
                        let bytes = codec::encode(Arc::as_ref(entry))?;
                        if let Some(cached) = self.memory.lock().entries.get_mut(&index) {
                            cached.bytes = bytes.len();
                        }
                        changes.push(Change::Entry { index, bytes });
                    }
                }
                Job::Change(change, _) => changes.push(change.clone()),
                Job::Committed | Job::Close => {}
            }
        }
        Ok(changes)
    }

    /// Writes the changes, and with them the commit index if it is new.
    fn commit(&mut self, mut changes: Vec<Change>) -> io::Result<()> {
        self.needs_seal = !changes.is_empty();
        let mark = self.new_mark();
        if mark.is_some() {
            changes.push(Change::Committed(codec::encode(&mark)?));
        }

        self.on_disk(|folder| folder.write(changes))?;
        self.committed = mark.or(self.committed);
        self.commits.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Runs a step that waits for the disk, so that others can see it hang.
    fn on_disk<T>(&mut self, step: impl FnOnce(&mut LogFolder) -> T) -> T {
        self.memory.lock().writing_since = Some(Instant::now());
        let outcome = step(&mut self.folder);
        self.memory.lock().writing_since = None;
        outcome
    }
}

impl RaftLogReader<C> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<C>>, io::Error> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        Ok(self.memory.lock().entries.range(bounds).map(|(_, cached)| cached.to_entry()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<EntryOf<C>>, io::Error> {
        let memory = self.memory.lock();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, cached) in memory.entries.range(start..end) {
            bytes += cached.bytes;
            if !entries.is_empty() && bytes > SEND_MAX {
                break;
            }
            entries.push(cached.to_entry());
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<C>>, io::Error> {
        Ok(self.memory.lock().vote)
    }
}

impl RaftLogStorage<C> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        let memory = self.memory.lock();
        let last = memory.entries.values().next_back().map(|cached| cached.entry.log_id());
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: last.or(memory.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Result<(), io::Error> {
        let bytes = codec::encode(&Some(*vote))?;
        self.write(|done| Job::Change(Change::Vote(bytes), done)).await?;
        self.memory.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let will_check = {
            let mut memory = self.memory.lock();
            memory.committed = committed;
            std::mem::replace(&mut memory.writer_will_check, true)
        };
        if will_check { Ok(()) } else { self.enqueue(Job::Committed).await }
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<C>>, io::Error> {
        Ok(self.memory.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<C>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let added: Vec<Arc<EntryOf<C>>> = entries.into_iter().map(Arc::new).collect();
        let cached =
            added.iter().map(|entry| (entry.index(), CachedEntry { entry: entry.clone(), bytes: 0 }));
        // Entries must be readable on return; they are durable when `flushed` is called.
        self.memory.lock().entries.extend(cached);
        self.enqueue(Job::Append(added, flushed)).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let from = last.map_or(0, |id| id.index() + 1);
        self.memory.lock().entries.split_off(&from);
        self.write(|done| Job::Change(Change::Truncate { from }, done)).await
    }

    async fn purge(&mut self, id: LogIdOf<C>) -> Result<(), io::Error> {
        let up_to = id.index();
        {
            let mut memory = self.memory.lock();
            memory.entries = memory.entries.split_off(&(up_to + 1));
            memory.purged = Some(id);
        }
        let mark = codec::encode(&Some(id))?;
        self.write(|done| Job::Change(Change::Purge { up_to, mark }, done)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::testing::log_id;

    fn open(dir: &Path) -> io::Result<LogStore> {
        LogStore::open(dir, &Reserve::open(dir).unwrap())
    }

    /// A log with the entries 0 to 3, and a vote.
    async fn filled(dir: &Path) -> LogStore {
        let mut log = open(dir).unwrap();
        let entries = (0..4).map(|index| EntryOf::<C>::new_blank(log_id::<C>(1, 1, index)));
        log.append(entries, IOFlushed::noop()).await.unwrap();
        log.save_vote(&VoteOf::<C>::new(1, 1)).await.unwrap();
        log
    }

    async fn mark_after_restart(dir: &Path) -> Option<LogIdOf<C>> {
        let mut log = open(dir).unwrap();
        let mark = log.read_committed().await.unwrap();
        log.close();
        mark
    }

    async fn until(condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                tokio::time::sleep(COMMIT_MARK_DELAY).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap();
    }

    #[tokio::test]
    async fn a_commit_mark_ahead_of_the_log_is_ignored_after_a_restart() {
        for (mark, kept) in
            [(log_id::<C>(1, 1, 2), true), (log_id::<C>(2, 1, 2), false), (log_id::<C>(1, 1, 9), false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let log = filled(dir.path()).await;
            // The mark is written without a check of the entries, as earlier versions wrote it.
            let planted = Change::Committed(codec::encode(&Some(mark)).unwrap());
            log.write(|done| Job::Change(planted, done)).await.unwrap();
            log.close();
            assert_eq!(mark_after_restart(dir.path()).await, kept.then_some(mark), "{mark}");
        }
    }

    #[tokio::test]
    async fn the_commit_mark_is_written_although_no_entry_follows_and_never_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let after_crash = tempfile::tempdir().unwrap();
        let mut log = filled(dir.path()).await;

        // The first mark comes while the writer still waits for more jobs, the second when it sleeps.
        for index in [2, 3] {
            until(|| index == 2 || !log.memory.lock().writer_will_check).await;
            let mark = Some(log_id::<C>(1, 1, index));
            log.save_committed(mark).await.unwrap();
            until(|| LogCopy::read(dir.path()).unwrap().committed == mark).await;
            std::fs::copy(dir.path().join("log"), after_crash.path().join("log")).unwrap();
            assert_eq!(mark_after_restart(after_crash.path()).await, mark);
        }

        log.save_committed(Some(log_id::<C>(1, 1, 9))).await.unwrap();
        log.save_vote(&VoteOf::<C>::new(2, 1)).await.unwrap();
        log.close();
        assert_eq!(mark_after_restart(dir.path()).await, Some(log_id::<C>(1, 1, 3)));
    }

    #[tokio::test]
    async fn damage_to_the_last_vote_is_an_error_and_no_forgotten_vote() {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path()).await.close();

        let path = dir.path().join("log");
        let mut bytes = std::fs::read(&path).unwrap();
        let vote = codec::encode(&Some(VoteOf::<C>::new(1, 1))).unwrap();
        let at = bytes.windows(vote.len()).position(|found| found == vote.as_slice()).unwrap();
        bytes[at] ^= 1;
        std::fs::write(&path, bytes).unwrap();

        let error = open(dir.path()).err().unwrap();
        assert!(error.to_string().contains("the log is damaged"), "{error}");
    }

    #[tokio::test]
    async fn batches_of_entries_are_limited_by_size_and_a_larger_entry_is_sent_alone() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path()).unwrap();
        let lengths = [SEND_MAX / 2, SEND_MAX / 2, 1, SEND_MAX * 2, 1, 1];
        for (index, bytes) in (0..).zip(lengths) {
            let entry = Arc::new(EntryOf::<C>::new_blank(log_id::<C>(1, 1, index)));
            log.memory.lock().entries.insert(index, CachedEntry { entry, bytes });
        }

        let mut sent = Vec::new();
        let mut next = 0;
        while next < 6 {
            let batch = log.limited_get_log_entries(next, 6).await.unwrap();
            next += batch.len() as u64;
            sent.push(batch.len());
        }

        assert_eq!(sent, [2, 1, 1, 2]);
        const { assert!(SEND_MAX < crate::rpc::frame::FRAME_MAX / 2, "a batch fits into a frame") };
        log.close();
    }
}

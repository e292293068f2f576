//! Raft's log and vote, stored with redb. One thread writes, with one fsync for a whole batch. Reads are answered from
//! memory, which holds the whole (compacted) log too.

use crate::codec;
use crate::storage::disk_reserve::{Backend, Reserve};
use crate::type_config::C;
use openraft::OptionalSend;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const MARKS: TableDefinition<&str, &[u8]> = TableDefinition::new("marks");
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";

/// Jobs queued for the writer; when the queue is full (the disk is slower than the network), appends wait.
const JOBS_MAX: usize = 4096;
/// The most jobs written with one fsync.
const BATCH_MAX: usize = 1024;
/// Encoded bytes of the entries that are sent to a member at once. It confirms each batch, so on a slow line it keeps
/// what it has when the line breaks. A longer entry is sent alone.
const SEND_MAX: usize = 512 << 10;
/// redb's page cache, bytes. Small, since the log is read from our own memory.
const CACHE_BYTES: usize = 1 << 20;
/// How long a new commit index waits for entries to be written with. It must be on the disk before a container has
/// changed because of it: a daemon that starts acts on the state of that index.
const MARK_WAIT: Duration = Duration::from_millis(20);

/// Answers the caller once its job is durable.
type Done = oneshot::Sender<io::Result<()>>;

enum Job {
    Append(Vec<EntryOf<C>>, IOFlushed<C>),
    Vote(Vec<u8>, Done),
    Truncate {
        from: u64,
        done: Done,
    },
    Purge {
        up_to: u64,
        mark: Vec<u8>,
        done: Done,
    },
    /// The commit index has risen.
    Committed,
    Close,
}

struct CachedEntry {
    entry: EntryOf<C>,
    /// Encoded length; 0 until the entry is written.
    bytes: usize,
}

#[derive(Default)]
struct Memory {
    entries: BTreeMap<u64, CachedEntry>,
    vote: Option<VoteOf<C>>,
    committed: Option<LogIdOf<C>>,
    purged: Option<LogIdOf<C>>,
}

impl Memory {
    /// Whether the writer has had this entry.
    fn has_written(&self, id: &LogIdOf<C>) -> bool {
        let is_it = |kept: &CachedEntry| kept.entry.log_id() == *id && kept.bytes > 0;
        self.entries.get(&id.index()).is_some_and(is_it)
            || self.purged.is_some_and(|purged| purged.index() >= id.index())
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

fn other(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

impl LogStore {
    /// Opens or creates the log and starts its writer. On a full disk, writes use the reserve.
    pub fn open(path: &Path, reserve: &Reserve) -> io::Result<Self> {
        let backend = Backend::open(path, reserve.clone()).map_err(other)?;
        let mut builder = Database::builder();
        let database = builder.set_cache_size(CACHE_BYTES).create_with_backend(backend).map_err(other)?;
        let memory = Arc::new(Mutex::new(read_all(&database)?));
        let (jobs, queue) = mpsc::sync_channel(JOBS_MAX);
        let commits = Arc::new(AtomicU64::new(0));
        let committed = memory.lock().committed;
        let writer = Writer { database, memory: memory.clone(), commits: commits.clone(), committed };
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(move || writer.run(&queue))?;
        Ok(Self { memory, jobs, writer: Arc::new(Mutex::new(Some(thread))), commits })
    }

    /// How many batches were written since the start.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Relaxed)
    }

    /// Stops the writer and closes the file, which redb locks. Blocks for one batch at most.
    pub fn close(&self) {
        if self.jobs.send(Job::Close).is_ok()
            && let Some(thread) = self.writer.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that writes the log had panicked");
        }
    }

    /// Queues a job for the writer, without blocking the runtime when the queue is full.
    async fn hand_over(&self, job: Job) -> io::Result<()> {
        let gone = || io::Error::other("the thread that writes the log has ended");
        match self.jobs.try_send(job) {
            Ok(()) => Ok(()),
            Err(mpsc::TrySendError::Disconnected(_)) => Err(gone()),
            Err(mpsc::TrySendError::Full(job)) => {
                let jobs = self.jobs.clone();
                let sent = tokio::task::spawn_blocking(move || jobs.send(job).map_err(|_| ()));
                sent.await.map_err(other)?.map_err(|()| gone())
            }
        }
    }

    async fn write(&self, job: impl FnOnce(Done) -> Job) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.hand_over(job(done)).await?;
        answer.await.map_err(other)?
    }

    /// All entries, oldest first; for `rescue`.
    pub(crate) fn entries(&self) -> Vec<EntryOf<C>> {
        self.memory.lock().entries.values().map(|kept| kept.entry.clone()).collect()
    }
}

/// Reads a whole log into memory; snapshots keep it short.
fn read_all(database: &Database) -> io::Result<Memory> {
    let transaction = database.begin_write().map_err(other)?;
    transaction.open_table(ENTRIES).map_err(other)?;
    transaction.open_table(MARKS).map_err(other)?;
    transaction.commit().map_err(other)?;

    let mut memory = Memory::default();
    let reading = database.begin_read().map_err(other)?;
    let marks = reading.open_table(MARKS).map_err(other)?;
    if let Some(bytes) = marks.get(VOTE).map_err(other)? {
        memory.vote = codec::decode(bytes.value())?;
    }
    if let Some(bytes) = marks.get(COMMITTED).map_err(other)? {
        memory.committed = codec::decode(bytes.value())?;
    }
    if let Some(bytes) = marks.get(PURGED).map_err(other)? {
        memory.purged = codec::decode(bytes.value())?;
    }
    for row in reading.open_table(ENTRIES).map_err(other)?.iter().map_err(other)? {
        let (index, bytes) = row.map_err(other)?;
        let (entry, bytes) = (codec::decode(bytes.value())?, bytes.value().len());
        memory.entries.insert(index.value(), CachedEntry { entry, bytes });
    }
    // Earlier versions may have written a mark ahead of the entries. It says nothing about those that are here.
    memory.committed = memory.committed.filter(|mark| memory.has_written(mark));
    Ok(memory)
}

struct Writer {
    database: Database,
    memory: Arc<Mutex<Memory>>,
    commits: Arc<AtomicU64>,
    /// The commit index that was last written.
    committed: Option<LogIdOf<C>>,
}

impl Writer {
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        while let Ok(first) = queue.recv() {
            let mut batch = vec![first];
            while batch.len() < BATCH_MAX
                && matches!(batch.last(), Some(Job::Committed))
                && let Ok(job) = queue.recv_timeout(MARK_WAIT)
            {
                batch.push(job);
            }
            while batch.len() < BATCH_MAX
                && let Ok(job) = queue.try_recv()
            {
                batch.push(job);
            }
            let last = batch.iter().position(|job| matches!(job, Job::Close));
            batch.truncate(last.unwrap_or(batch.len()));
            batch.retain(|job| !matches!(job, Job::Committed));
            if !batch.is_empty() || self.new_mark().is_some() {
                let result = self.commit(&batch).map_err(|e| {
                    tracing::error!(error = %e, "can't write the home's log: this radiator stops taking part in consensus");
                    (e.kind(), e.to_string())
                });
                self.commits.fetch_add(1, Ordering::Relaxed);
                for job in batch {
                    let result = result.clone().map_err(|(kind, text)| io::Error::new(kind, text));
                    match job {
                        Job::Append(_, flushed) => flushed.io_completed(result),
                        Job::Vote(_, done) | Job::Truncate { done, .. } | Job::Purge { done, .. } => {
                            // An error means that the caller was shut down while it waited.
                            drop(done.send(result));
                        }
                        Job::Committed | Job::Close => {}
                    }
                }
            }
            if last.is_some() {
                return;
            }
        }
    }

    /// The commit index, if it is not written yet and its entry is. A leader's followers may be faster than its disk.
    fn new_mark(&self) -> Option<LogIdOf<C>> {
        let memory = self.memory.lock();
        memory.committed.filter(|mark| Some(*mark) != self.committed && memory.has_written(mark))
    }

    fn commit(&mut self, batch: &[Job]) -> io::Result<()> {
        let mut transaction = self.database.begin_write().map_err(other)?;
        transaction.set_durability(Durability::Immediate).map_err(other)?;
        let mark;
        {
            let mut entries = transaction.open_table(ENTRIES).map_err(other)?;
            let mut marks = transaction.open_table(MARKS).map_err(other)?;
            for job in batch {
                match job {
                    Job::Append(added, _) => {
                        // Encoded here, since a build context takes long and consensus waits for `append`.
                        for entry in added {
                            let (index, bytes) = (entry.index(), bytes_of(entry)?);
                            entries.insert(index, bytes.as_slice()).map_err(other)?;
                            if let Some(kept) = self.memory.lock().entries.get_mut(&index) {
                                kept.bytes = bytes.len();
                            }
                        }
                    }
                    Job::Vote(bytes, _) => {
                        marks.insert(VOTE, bytes.as_slice()).map_err(other)?;
                    }
                    Job::Truncate { from, .. } => {
                        entries.retain_in(*from.., |_, _| false).map_err(other)?;
                    }
                    Job::Purge { up_to, mark, .. } => {
                        entries.retain_in(..=*up_to, |_, _| false).map_err(other)?;
                        marks.insert(PURGED, mark.as_slice()).map_err(other)?;
                    }
                    Job::Committed | Job::Close => {}
                }
            }
            mark = self.new_mark();
            if mark.is_some() {
                marks.insert(COMMITTED, codec::encode(&mark)?.as_slice()).map_err(other)?;
            }
        }
        transaction.commit().map_err(other)?;
        self.committed = mark.or(self.committed);
        Ok(())
    }
}

fn bytes_of<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    Ok(codec::encode(value)?)
}

impl RaftLogReader<C> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<C>>, io::Error> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        Ok(self.memory.lock().entries.range(bounds).map(|(_, kept)| kept.entry.clone()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<EntryOf<C>>, io::Error> {
        let memory = self.memory.lock();
        let mut bytes = 0;
        let fits = |(nth, (_, kept)): &(usize, (&u64, &CachedEntry))| {
            bytes += kept.bytes;
            *nth == 0 || bytes <= SEND_MAX
        };
        let entries = memory.entries.range(start..end).enumerate().take_while(fits);
        Ok(entries.map(|(_, (_, kept))| kept.entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<C>>, io::Error> {
        Ok(self.memory.lock().vote)
    }
}

impl RaftLogStorage<C> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        let memory = self.memory.lock();
        let last = memory.entries.values().next_back().map(|kept| kept.entry.log_id());
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: last.or(memory.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Result<(), io::Error> {
        let bytes = bytes_of(&Some(*vote))?;
        self.write(|done| Job::Vote(bytes, done)).await?;
        self.memory.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        self.memory.lock().committed = committed;
        self.hand_over(Job::Committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<C>>, io::Error> {
        Ok(self.memory.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<C>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let added: Vec<EntryOf<C>> = entries.into_iter().collect();
        let kept = added.iter().map(|entry| (entry.index(), CachedEntry { entry: entry.clone(), bytes: 0 }));
        // Entries must be readable on return; they are durable when `flushed` is called.
        self.memory.lock().entries.extend(kept);
        self.hand_over(Job::Append(added, flushed)).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        let from = last.map_or(0, |id| id.index() + 1);
        self.memory.lock().entries.split_off(&from);
        self.write(|done| Job::Truncate { from, done }).await
    }

    async fn purge(&mut self, id: LogIdOf<C>) -> Result<(), io::Error> {
        let up_to = id.index();
        {
            let mut memory = self.memory.lock();
            memory.entries = memory.entries.split_off(&(up_to + 1));
            memory.purged = Some(id);
        }
        let mark = bytes_of(&Some(id))?;
        self.write(|done| Job::Purge { up_to, mark, done }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::testing::log_id;

    /// Writes a mark without looking at the entries, as earlier versions did.
    fn plant_commit_mark(path: &Path, mark: LogIdOf<C>) {
        let database = Database::open(path).unwrap();
        let transaction = database.begin_write().unwrap();
        let bytes = bytes_of(&Some(mark)).unwrap();
        transaction.open_table(MARKS).unwrap().insert(COMMITTED, bytes.as_slice()).unwrap();
        transaction.commit().unwrap();
    }

    #[tokio::test]
    async fn a_commit_mark_ahead_of_the_log_is_ignored_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        for (mark, kept) in
            [(log_id::<C>(1, 1, 2), true), (log_id::<C>(2, 1, 2), false), (log_id::<C>(1, 1, 9), false)]
        {
            let path = dir.path().join(format!("{mark}.redb"));
            let mut log = LogStore::open(&path, &reserve).unwrap();
            let entries = (0..4).map(|index| EntryOf::<C>::new_blank(log_id::<C>(1, 1, index)));
            log.append(entries, IOFlushed::noop()).await.unwrap();
            log.save_vote(&VoteOf::<C>::new(1, 1)).await.unwrap();
            log.close();
            plant_commit_mark(&path, mark);
            let mut log = LogStore::open(&path, &reserve).unwrap();
            assert_eq!(log.read_committed().await.unwrap(), Some(mark).filter(|_| kept), "{mark}");
            log.close();
        }
    }

    #[tokio::test]
    async fn the_commit_mark_is_written_although_no_entry_follows_and_never_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        let (path, after_crash) = (dir.path().join("log.redb"), dir.path().join("copy.redb"));
        let mut log = LogStore::open(&path, &reserve).unwrap();
        let entries = (0..4).map(|index| EntryOf::<C>::new_blank(log_id::<C>(1, 1, index)));
        log.append(entries, IOFlushed::noop()).await.unwrap();
        log.save_vote(&VoteOf::<C>::new(1, 1)).await.unwrap();
        let (mark, before) = (Some(log_id::<C>(1, 1, 3)), log.commits());
        log.save_committed(mark).await.unwrap();
        let written = async {
            while log.commits() == before {
                tokio::time::sleep(MARK_WAIT).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), written).await.unwrap();
        std::fs::copy(&path, &after_crash).unwrap();
        log.save_committed(Some(log_id::<C>(1, 1, 9))).await.unwrap();
        log.save_vote(&VoteOf::<C>::new(2, 1)).await.unwrap();
        log.close();
        for path in [after_crash, path] {
            let mut log = LogStore::open(&path, &reserve).unwrap();
            assert_eq!(log.read_committed().await.unwrap(), mark, "{}", path.display());
            log.close();
        }
    }

    #[tokio::test]
    async fn batches_of_entries_are_limited_by_size_and_a_larger_entry_is_sent_alone() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::open(dir.path()).unwrap();
        let mut log = LogStore::open(&dir.path().join("log.redb"), &reserve).unwrap();
        let lengths = [SEND_MAX / 2, SEND_MAX / 2, 1, SEND_MAX * 2, 1, 1];
        for (index, bytes) in (0..).zip(lengths) {
            let entry = EntryOf::<C>::new_blank(log_id::<C>(1, 1, index));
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

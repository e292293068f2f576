//! Raft's state machine: applies log entries, publishes the state, and writes a snapshot file.

use crate::storage::disk_reserve::Reserve;
use crate::storage::lineage::Lineage;
use crate::storage::log_entry::Logged;
use crate::storage::log_store::LogStore;
use crate::storage::published_state::PublishedState;
use crate::storage::stored::{SNAPSHOT, StoredState};
use crate::type_config::C;
use crate::version::Version;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::OptionalSend;
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::{Outcome, State};
use tokio::sync::watch;
use tokio::time::Instant;

/// The state machine. Clones share it.
#[derive(Clone)]
pub struct StateMachine {
    stored: Arc<Mutex<StoredState>>,
    /// The last log entry in the snapshot file; locked while the file is written.
    saved: Arc<Mutex<Option<LogIdOf<C>>>>,
    file: PathBuf,
    reserve: Reserve,
    published: Arc<PublishedState>,
    /// The version of this member's program.
    program: Version,
    /// openraft applies the log up to here in many small batches, before it does anything else.
    committed_at_start: Option<LogIdOf<C>>,
}

impl StateMachine {
    /// Starts from the snapshot in the log's folder. openraft then applies the log after it. On a full disk, writing a
    /// snapshot uses the reserve.
    pub fn open(dir: &Path, log: &LogStore, reserve: Reserve, program: Version) -> io::Result<Self> {
        let file = dir.join(SNAPSHOT);
        let stored =
            StoredState::read(&file, program)?.unwrap_or_else(|| StoredState::empty(Version::FROZEN));
        let published = PublishedState::new(stored.state.clone());
        Ok(Self {
            saved: Arc::new(Mutex::new(stored.applied)),
            stored: Arc::new(Mutex::new(stored)),
            file,
            reserve,
            published,
            program,
            committed_at_start: log.committed(),
        })
    }

    /// The version with which the home has last begun.
    pub(crate) fn version(&self) -> Version {
        self.stored.lock().version()
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.stored.lock().applied.map_or(0, |id| id.index)
    }

    /// The `Begin` of this program's version, to follow the entry with that index.
    pub(crate) fn begin_entry(&self, after: u64) -> io::Result<Logged> {
        let stored = self.stored.lock().clone();
        Logged::begin(self.program, after, &stored.stored_state()?)
    }

    /// Applies entries during a trial. Replaying and migrating take long, so this blocks. A `Begin` is in the snapshot
    /// before anything is done because of it.
    fn apply_on_trial(&self, entries: Vec<EntryOf<C>>) -> io::Result<()> {
        let mut stored = self.stored.lock().clone();
        let before = stored.version();
        for entry in entries {
            stored.apply(entry, self.program)?;
        }
        if stored.applied >= self.committed_at_start {
            stored.replay()?;
        }

        if stored.version() != before {
            self.save(stored.applied, &stored.to_bytes()?)?;
        }
        *self.stored.lock() = stored;
        Ok(())
    }

    /// The applied state; the receiver is notified of changes.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.published.subscribe()
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.stored.lock().lineage.clone()
    }

    /// Writes a snapshot, unless the file holds a newer one.
    fn save(&self, applied: Option<LogIdOf<C>>, bytes: &[u8]) -> io::Result<()> {
        let mut saved = self.saved.lock();
        if *saved > applied {
            return Ok(());
        }
        self.reserve.write_with_reserve(|| durable_file::write_atomic(&self.file, bytes))?;
        *saved = applied;
        Ok(())
    }
}

impl RaftSnapshotBuilder<C> for StateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<C, Bytes>, io::Error> {
        let stored = self.stored.lock().clone();
        let machine = self.clone();
        let building = tokio::task::spawn_blocking(move || {
            let bytes = stored.to_bytes()?;
            machine.save(stored.applied, &bytes)?;
            Ok(SnapshotOf::<C, Bytes> { meta: stored.meta(), snapshot: Bytes::from(bytes) })
        });
        building.await.map_err(io::Error::other)?
    }
}

impl RaftStateMachine<C> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>), io::Error> {
        let stored = self.stored.lock();
        Ok((stored.applied, stored.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<C>, io::Error>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        if self.version() == self.program {
            while let Some((entry, responder)) = entries.try_next().await? {
                let outcome = self.stored.lock().apply(entry, self.program)?;
                if let Some(responder) = responder {
                    responses.push((responder, outcome));
                }
            }
        } else {
            // A member on trial takes no proposal, so nobody waits for the outcome of one.
            let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
            let machine = self.clone();
            let applying = tokio::task::spawn_blocking(move || machine.apply_on_trial(entries));
            applying.await.map_err(io::Error::other)??;
            responses.extend(responders.into_iter().flatten().map(|responder| (responder, Outcome::Done)));
        }

        // The state is published first, so that a caller that has its response sees the effect in the state.
        let state = self.stored.lock().state.clone();
        self.published.publish(state, Instant::now());
        for (responder, outcome) in responses {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMetaOf<C>, bytes: Bytes) -> Result<(), io::Error> {
        let machine = self.clone();
        let installing = tokio::task::spawn_blocking(move || {
            let stored = StoredState::from_bytes(&bytes, machine.program)?;
            machine.save(stored.applied, &bytes)?;
            Ok::<_, io::Error>(stored)
        });
        let stored = installing.await.map_err(io::Error::other)??;

        self.published.publish(stored.state.clone(), Instant::now());
        *self.stored.lock() = stored;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<C, Bytes>>, io::Error> {
        let file = self.file.clone();
        let program = self.program;
        let reading = tokio::task::spawn_blocking(move || {
            let Some(bytes) = durable_file::read_if_there(&file)? else { return Ok(None) };
            let stored = StoredState::from_bytes(&bytes, program)?;
            let snapshot = SnapshotOf::<C, Bytes> { meta: stored.meta(), snapshot: Bytes::from(bytes) };
            Ok(stored.applied.map(|_| snapshot))
        });
        reading.await.map_err(io::Error::other)?
    }
}

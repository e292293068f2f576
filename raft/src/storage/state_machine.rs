//! Raft's state machine: applies log entries to the model's `State`, publishes that, and writes a snapshot file. What
//! an entry does is decided in `thermidor_model` alone.

use crate::codec;
use crate::storage::disk_reserve::Reserve;
use crate::storage::lineage::Lineage;
use crate::storage::published_state::PublishedState;
use crate::type_config::C;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::state::{FEATURE_LEVEL, STATE_VERSION};
use thermidor_model::{Command, Outcome, Proposal, Refusal, State};
use tokio::sync::watch;
use tokio::time::Instant;

/// A snapshot, as it is sent and stored.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) applied: Option<LogIdOf<C>>,
    pub(crate) membership: StoredMembershipOf<C>,
    pub(crate) state: Arc<State>,
    #[serde(default)]
    lineage: Lineage,
}

/// Refuses a feature level above the one that this member understands.
fn refuse_newer(level: u32, understands: u32) -> io::Result<()> {
    if level <= understands {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the home uses features of level {level} and this program knows those up to {understands}: install the newer \
         thermidor"
    )))
}

/// The same for a log entry that raises the level.
pub(crate) fn refuse_newer_entry(entry: &EntryOf<C>, understands: u32) -> io::Result<()> {
    match &entry.payload {
        EntryPayload::Normal(Proposal { command: Command::RaiseFeatureLevel { level, .. }, .. }) => {
            refuse_newer(*level, understands)
        }
        _ => Ok(()),
    }
}

impl Stored {
    pub(crate) fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let stored: Self = codec::decode(bytes)?;
        if stored.state.version > STATE_VERSION {
            return Err(io::Error::other(format!(
                "the home's state has version {} and this program reads up to version {STATE_VERSION}: install the newer thermidor",
                stored.state.version
            )));
        }
        refuse_newer(stored.state.feature_level, FEATURE_LEVEL)?;
        Ok(stored)
    }

    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        durable_file::read_if_there(path)?
            .map_or_else(|| Ok(Self::default()), |bytes| Self::from_bytes(&bytes))
    }

    /// Applies one entry. The state is copied only if another thread still reads it, and then once for many entries.
    pub(crate) fn apply(&mut self, entry: EntryOf<C>) -> Outcome {
        let before = self.applied.map_or(0, |id| id.index);
        self.applied = Some(entry.log_id());
        self.lineage.apply(&entry, self.membership.voter_ids().count());
        match entry.payload {
            EntryPayload::Blank => Outcome::Done,
            EntryPayload::Normal(Proposal { command: Command::RaiseFeatureLevel { after, .. }, .. })
                if after != before =>
            {
                Outcome::Refused(Refusal::Stale("other entries came first".into()))
            }
            EntryPayload::Normal(proposal) => Arc::make_mut(&mut self.state).apply(&proposal),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembershipOf::<C>::new(Some(entry.log_id), membership);
                Outcome::Done
            }
        }
    }

    fn meta(&self) -> SnapshotMetaOf<C> {
        SnapshotMetaOf::<C> { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// The state machine. Clones share it.
#[derive(Clone)]
pub struct StateMachine {
    held: Arc<Mutex<Stored>>,
    /// The last log entry in the snapshot file; locked while the file is written.
    saved: Arc<Mutex<Option<LogIdOf<C>>>>,
    file: PathBuf,
    reserve: Reserve,
    published: Arc<PublishedState>,
    /// The highest feature level that this member understands.
    feature_level: u32,
}

impl StateMachine {
    /// Starts from the snapshot file, or empty. openraft then applies the log after the snapshot. On a full disk,
    /// writing a snapshot uses the reserve.
    pub fn open(file: PathBuf, reserve: Reserve) -> io::Result<Self> {
        let stored = Stored::read(&file)?;
        let published = PublishedState::new(stored.state.clone());
        Ok(Self {
            saved: Arc::new(Mutex::new(stored.applied)),
            held: Arc::new(Mutex::new(stored)),
            file,
            reserve,
            published,
            feature_level: FEATURE_LEVEL,
        })
    }

    /// The same for a member that understands this feature level.
    pub(crate) fn with_feature_level(self, feature_level: u32) -> Self {
        Self { feature_level, ..self }
    }

    /// The applied state; the receiver is notified of changes.
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.published.subscribe()
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.held.lock().lineage.clone()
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
        let stored = self.held.lock().clone();
        let machine = self.clone();
        let building = tokio::task::spawn_blocking(move || {
            let bytes = codec::encode(&stored)?;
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
        let held = self.held.lock();
        Ok((held.applied, held.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<C>, io::Error>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            refuse_newer_entry(&entry, self.feature_level)?;
            let outcome = self.held.lock().apply(entry);
            if let Some(responder) = responder {
                answers.push((responder, outcome));
            }
        }
        // Published before the callers are answered, so that a caller with an answer sees its effect in the state.
        let state = self.held.lock().state.clone();
        self.published.publish(state, Instant::now());
        for (responder, outcome) in answers {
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
            let stored = Stored::from_bytes(&bytes)?;
            machine.save(stored.applied, &bytes)?;
            Ok::<_, io::Error>(stored)
        });
        let stored = installing.await.map_err(io::Error::other)??;
        self.published.publish(stored.state.clone(), Instant::now());
        *self.held.lock() = stored;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<C, Bytes>>, io::Error> {
        let file = self.file.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let Some(bytes) = durable_file::read_if_there(&file)? else { return Ok(None) };
            let stored = Stored::from_bytes(&bytes)?;
            Ok(Some(SnapshotOf::<C, Bytes> { meta: stored.meta(), snapshot: Bytes::from(bytes) }))
        });
        reading.await.map_err(io::Error::other)?
    }
}

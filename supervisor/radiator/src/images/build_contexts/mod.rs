//! This radiator's build contexts: it fetches those that home.yaml uses from the other radiators, hands them to builds and
//! to the home's backup, and deletes the rest. An app's archive of files is kept as one of them.

mod transfer;

use crate::command_support::COMMAND_TIMEOUT;
use crate::observed::SharedObserved;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use thermidor_app_data::context_files::ContextFiles;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_machine::membership::former::Former;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
pub use transfer::{HoldContext, ReadContext};

/// How often the files are checked against their hashes, and unused ones are looked for.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// How soon the others are asked again for a context that none of them had.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How long a file that nothing uses is kept: far longer than an `apply` takes from storing it to declaring it.
const UNUSED_AGE_MAX: Duration = Duration::from_secs(3600);

/// The build contexts on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct BuildContexts {
    node: Node,
    paths: Paths,
    pub files: ContextFiles,
    /// Each context in use that was looked for, by hash: its bytes, or why it is not here.
    found: Arc<Mutex<BTreeMap<String, Result<Bytes, ContextError>>>>,
    /// Counts the changes of `found`.
    changes: Arc<AtomicU64>,
    /// Since when nobody has wanted a file, by name. Whoever writes or deletes one holds this lock, so it is only taken on
    /// threads that may block.
    unused_since: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// Held during a download, so that nothing passes a slow line twice.
    downloading: Arc<tokio::sync::Mutex<()>>,
}

impl BuildContexts {
    pub fn new(node: Node, paths: &Paths) -> Self {
        Self {
            node,
            paths: paths.clone(),
            files: ContextFiles::of(paths),
            found: Arc::default(),
            changes: Arc::default(),
            unused_since: Arc::default(),
            downloading: Arc::default(),
        }
    }

    /// A number that changes when [`Self::for_build`] may answer differently for the same state.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// Returns a context, if this radiator has it now. The error says why a context that should be in a file is
    /// missing.
    pub fn for_build(&self, state: &State, hash: &str) -> Result<Option<Bytes>, ContextError> {
        if !state.is_context_file(hash) {
            return Ok(state.contexts.get(hash).map(|bytes| Bytes::copy_from_slice(bytes)));
        }

        let found = self.found.lock().get(hash).cloned();
        match found.unwrap_or_else(|| Err(ContextError::OnItsWay)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) => self.files.read(hash).map(|bytes| Some(Bytes::from(bytes))).ok_or(error),
        }
    }

    /// An app's archive of files, fetched if need be.
    pub async fn archive(&self, state: &State, hash: &str) -> Result<Bytes, ContextError> {
        match self.for_build(state, hash) {
            Ok(Some(bytes)) => Ok(bytes),
            _ => self.get(hash, None).await,
        }
    }

    /// The state with the contexts that it uses inside, as the home's backup has it. One that nobody has is left out, and
    /// `status` reports it: accounts, secrets and a new recovery kit must not wait for it.
    pub async fn state_for_export(&self, state: &State) -> State {
        let mut whole = state.clone();
        for (service, hash) in state.used_context_files() {
            match self.get(&hash, None).await {
                Ok(bytes) => drop(whole.contexts.insert(hash, bytes.to_vec().into())),
                Err(error) => tracing::warn!(%service, "the home's backup lacks its build context: {error}"),
            }
        }
        whole
    }

    /// Returns a context once it is on this radiator's disk. If it has to be fetched, `first` is asked first.
    pub async fn get(&self, hash: &str, first: Option<NodeId>) -> Result<Bytes, ContextError> {
        if let Some(bytes) = self.read(hash).await {
            return Ok(bytes);
        }

        let _download_guard = self.downloading.lock().await;
        if let Some(bytes) = self.read(hash).await {
            return Ok(bytes);
        }

        // The copy in memory may be the last one.
        let mut fetched = self.found.lock().get(hash).and_then(|found| found.clone().ok());
        if fetched.is_none() {
            fetched = self.read_former(hash).await;
        }
        if fetched.is_none() {
            fetched = transfer::download(&self.node, hash, first).await;
        }
        let Some(bytes) = fetched else {
            return Err(ContextError::Nowhere);
        };

        self.write(hash, bytes.clone()).await.map_err(|e| ContextError::Unstored(e.to_string()))?;
        Ok(bytes)
    }

    /// Reads a file, which is then kept for another [`UNUSED_AGE_MAX`].
    async fn read(&self, hash: &str) -> Option<Bytes> {
        let this = self.clone();
        let hash = hash.to_owned();
        let read = spawn_blocking(move || {
            let mut unused_since = this.unused_since.lock();
            unused_since.remove(&hash);
            this.files.read(&hash)
        });
        read.await.ok().flatten().map(Bytes::from)
    }

    /// Reads a file that `join` has put aside. Such files are only copied from there, one by one: in the present
    /// folder, those of another home would be deleted as unused.
    async fn read_former(&self, hash: &str) -> Option<Bytes> {
        let paths = self.paths.clone();
        let hash = hash.to_owned();
        let read = spawn_blocking(move || {
            let all = Former::all(&paths).ok()?;
            all.iter().find_map(|former| ContextFiles::within(former.dir()).read(&hash))
        });
        read.await.ok().flatten().map(Bytes::from)
    }

    pub async fn write(&self, hash: &str, bytes: Bytes) -> io::Result<()> {
        let this = self.clone();
        let hash = hash.to_owned();
        let written = spawn_blocking(move || {
            let mut unused_since = this.unused_since.lock();
            unused_since.remove(&hash);
            this.files.write(&hash, &bytes)
        });
        written.await.map_err(io::Error::other)?
    }

    /// Gets every context in use. Returns why those of some services are not here.
    pub async fn get_all(&self, used: &BTreeSet<(ServiceName, String)>) -> BTreeMap<ServiceName, Failure> {
        self.found.lock().retain(|hash, _| used.iter().any(|(_, wanted)| wanted == hash));

        let mut missing = BTreeMap::new();
        for (service, hash) in used {
            let fetched = self.get(hash, None).await;
            if let Err(error) = &fetched {
                missing.insert(service.clone(), error.failure());
            }
            self.cache_result(hash, fetched);
        }
        missing
    }

    fn cache_result(&self, hash: &str, fetched: Result<Bytes, ContextError>) {
        let mut found = self.found.lock();
        if found.get(hash) != Some(&fetched) {
            found.insert(hash.to_owned(), fetched);
            self.changes.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Deletes the files that nobody has wanted for this long.
    pub async fn delete_unused(&self, unused_max: Duration) -> anyhow::Result<()> {
        let files = self.files.clone();
        let mut unused = spawn_blocking(move || files.names()).await??;
        let applied = self.node.state().borrow();
        drop_used(&mut unused, &applied);
        if unused.is_empty() {
            return Ok(());
        }

        // A radiator that is cut off may hold a context for a declaration that it has not seen.
        let current = self.node.current_state(within(COMMAND_TIMEOUT)).await?;
        drop_used(&mut unused, &current);

        let this = self.clone();
        let deleted = spawn_blocking(move || -> io::Result<()> {
            let mut unused_since = this.unused_since.lock();
            for name in unused {
                if unused_since.entry(name.clone()).or_insert_with(Instant::now).elapsed() >= unused_max {
                    this.files.remove(&name)?;
                    unused_since.remove(&name);
                }
            }
            Ok(())
        });
        Ok(deleted.await??)
    }
}

/// Fetches the build contexts that are in use, and deletes the others.
pub struct BuildContextKeeper {
    contexts: BuildContexts,
    shared: SharedObserved,
    states: StateWatch,
    /// The contexts that were in use in the last round.
    used: BTreeSet<(ServiceName, String)>,
    is_any_missing: bool,
    /// Whether the last wait ended without a change of the contexts in use.
    is_deletion_due: bool,
}

impl BuildContextKeeper {
    pub fn new(contexts: BuildContexts, shared: SharedObserved) -> Self {
        Self {
            states: contexts.node.state(),
            used: BTreeSet::new(),
            is_any_missing: false,
            is_deletion_due: false,
            contexts,
            shared,
        }
    }
}

impl Worker for BuildContextKeeper {
    fn name(&self) -> &'static str {
        "build-contexts"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        if self.is_deletion_due
            && let Err(e) = self.contexts.delete_unused(UNUSED_AGE_MAX).await
        {
            tracing::debug!("can't delete unused build contexts now: {e:#}");
        }

        self.used = self.states.borrow_and_update().used_context_files();
        let missing = self.contexts.get_all(&self.used).await;
        self.is_any_missing = !missing.is_empty();
        self.shared.lock().record_missing_contexts(missing);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let delay = if self.is_any_missing { RETRY_DELAY } else { CHECK_INTERVAL };
        let others_are_used = self.states.wait_for(|state| state.used_context_files() != self.used);
        let waited = timeout(delay, others_are_used).await;
        self.is_deletion_due = waited.is_err();
        if let Ok(changed) = waited {
            changed?;
        }
        Ok(())
    }
}

fn drop_used(names: &mut Vec<String>, state: &State) {
    let used: BTreeSet<String> = state.used_context_files().into_iter().map(|(_, hash)| hash).collect();
    names.retain(|name| !used.contains(name));
}

/// Why a build context is not on this radiator. It is kept and compared, so it holds the text of an I/O error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    #[error("its build context is being fetched")]
    OnItsWay,
    #[error("no radiator that answers has its build context")]
    Nowhere,
    #[error("can't store its build context: {0}")]
    Unstored(String),
    #[error("{0}")]
    Unreadable(String),
    #[error("a witness only votes: run this on a radiator")]
    OnAWitness,
}

impl ContextError {
    pub fn failure(&self) -> Failure {
        let kind = match self {
            Self::OnItsWay => FailureKind::Awaited,
            Self::Nowhere => FailureKind::BuildContext,
            Self::Unstored(_) | Self::Unreadable(_) | Self::OnAWitness => FailureKind::Other,
        };
        Failure::new(kind, self.to_string())
    }
}

//! What the client of the engine keeps in memory about network holders.

use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;

/// Most holders that start at a time. With dozens, a slow machine misses the time limit of each, and each retry begins anew.
const STARTS_MAX: usize = 4;

/// Docker takes a container's name servers from one of these files, when the holder starts.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

type ResolverFiles = [Option<Vec<u8>>; 2];

pub(super) fn resolver_files() -> ResolverFiles {
    RESOLVER_FILES.map(|path| fs::read(path).ok())
}

pub(super) struct StartTurns(pub Semaphore);

impl Default for StartTurns {
    fn default() -> Self {
        Self(Semaphore::new(STARTS_MAX))
    }
}

#[derive(Default)]
pub(in crate::docker) struct HolderMemory {
    pub(super) are_allowed: AtomicBool,
    pub(super) start_turns: StartTurns,
    /// By id: those that this process has started and no container has joined since.
    pub(super) unused: Mutex<HashMap<String, ResolverFiles>>,
    /// The names of those that did not start. Their containers do without.
    pub(super) failed: Mutex<HashSet<String>>,
    /// Containers that work, but are to gain or lose a holder: id and last start. Another start may write files, so
    /// it ends the mark.
    pub(super) to_change: Mutex<HashSet<(String, Option<String>)>>,
}

impl HolderMemory {
    pub(super) fn is_fresh(&self, id: &str) -> bool {
        self.unused.lock().get(id) == Some(&resolver_files())
    }
}

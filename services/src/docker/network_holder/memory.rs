//! What the client of the engine keeps in memory about network holders.

use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs;
use thermidor_model::ServiceName;

/// Docker takes a container's name servers from one of these files, when the holder starts.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

type ResolverFiles = [Option<Vec<u8>>; 2];

pub(super) fn resolver_files() -> ResolverFiles {
    RESOLVER_FILES.map(|path| fs::read(path).ok())
}

#[derive(Default)]
pub(in crate::docker) struct HolderMemory {
    pub(super) allowed: Mutex<HashSet<ServiceName>>,
    /// By id: those that this process has started and no container has joined since.
    pub(super) unused: Mutex<HashMap<String, ResolverFiles>>,
    /// By id: those whose restart was not answered and may still happen, with the time of the start before it.
    pub(super) unanswered: Mutex<HashMap<String, (Option<String>, ResolverFiles)>>,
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

    /// Counts a holder as unused if the engine has restarted it after the time limit. Another restart could be as slow.
    pub(super) fn note_late_restart(&self, id: &str, started_at: Option<&String>) {
        let asked = self.unanswered.lock().remove(id);
        if let Some((_, resolvers)) = asked.filter(|(before, _)| before.as_ref() != started_at) {
            self.unused.lock().insert(id.to_owned(), resolvers);
        }
    }

    /// The holder is used or removed.
    pub(super) fn forget(&self, id: &str) {
        self.unanswered.lock().remove(id);
        self.unused.lock().remove(id);
    }
}

//! Keeps later writes out of the copy of an extent, which is read only when the connection has room for it. A replica
//! in a resync does not mark copies, so a write that reached it inside one would be a difference that no image
//! records.

use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use thermidor_replication::Op;

/// The copies of one image that are not read yet. Clones share the list.
#[derive(Debug, Clone, Default)]
pub struct QueuedCopies(Arc<Mutex<Vec<Weak<QueuedCopy>>>>);

#[derive(Debug)]
pub struct QueuedCopy {
    extent: u64,
    /// The extent before the first write since the copy was queued. `None` if a part of it could not be read.
    kept: OnceLock<Option<Vec<u8>>>,
}

impl QueuedCopies {
    /// Tracks the writes to an extent until the result is dropped.
    pub fn queue(&self, extent: u64) -> Arc<QueuedCopy> {
        let copy = Arc::new(QueuedCopy { extent, kept: OnceLock::new() });
        let mut copies = self.0.lock();
        copies.retain(|known| known.strong_count() > 0);
        copies.push(Arc::downgrade(&copy));
        copy
    }

    /// Keeps the extents that `op` is about to change, if their copies wait.
    pub(super) fn keep_before(&self, op: &Op, read: impl Fn(u64) -> io::Result<Vec<u8>>) {
        let is_changed = |copy: &Arc<QueuedCopy>| op.extents().contains(&copy.extent);
        let changed: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).filter(is_changed).collect();
        for copy in changed {
            let extent = copy.extent;
            let warn =
                |e: &io::Error| tracing::warn!(extent, error = %e, "can't keep an extent for its copy");
            copy.kept.get_or_init(|| read(extent).inspect_err(warn).ok());
        }
    }
}

impl QueuedCopy {
    /// The extent as it was when the copy was queued, given what was `read` from the image just now.
    pub fn as_queued(&self, read: Vec<u8>) -> Vec<u8> {
        self.kept.get().cloned().flatten().unwrap_or(read)
    }
}

//! The guard's lease page, as the daemon reads it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use thermidor_fence::lease_page::{LeasePage, PageLease};

/// The guard's lease page. Before the guard has created it, no lease is held.
pub struct GuardLeasePage {
    path: PathBuf,
    open: OnceLock<LeasePage>,
}

impl GuardLeasePage {
    pub fn new(path: PathBuf) -> Self {
        Self { path, open: OnceLock::new() }
    }

    /// Returns the lease that is held under `name`, if there is one.
    pub fn held(&self, name: &str, now_ns: u64) -> Option<PageLease> {
        self.page()?.held(name, now_ns)
    }

    /// All leases that are held, by name.
    pub fn all_held(&self, now_ns: u64) -> BTreeMap<String, PageLease> {
        self.page().map(|page| page.all_held(now_ns)).unwrap_or_default()
    }

    fn page(&self) -> Option<&LeasePage> {
        self.open.get().or_else(|| {
            let page = LeasePage::open(&self.path).ok()?;
            Some(self.open.get_or_init(|| page))
        })
    }
}

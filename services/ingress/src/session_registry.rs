//! Keeps all open sessions by service and epoch, so that they can be cut at once when a lease ends, and checks the
//! lease and the service's volumes before every chunk of data.

use super::routes::Routes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use thermidor_fence::lease_page::LeasePage;
use thermidor_fence::volume_locks::ServiceVolumes;
use thermidor_model::ServiceName;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The guard's lease page, opened as soon as it exists.
#[derive(Clone)]
pub struct Leases {
    path: Arc<PathBuf>,
    page: Arc<OnceLock<LeasePage>>,
}

impl Leases {
    /// The lease page at a path. It may not exist yet.
    pub fn new(path: &Path) -> Self {
        Self { path: Arc::new(path.to_path_buf()), page: Arc::new(OnceLock::new()) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether this radiator holds that service's lease in that epoch now.
    pub fn hold(&self, service: &ServiceName, epoch: u64) -> bool {
        self.held_until(service, epoch).is_some()
    }

    fn held_until(&self, service: &ServiceName, epoch: u64) -> Option<u64> {
        if self.page.get().is_none()
            && let Ok(page) = LeasePage::open(&self.path)
        {
            self.page.get_or_init(|| page);
        }
        self.page.get()?.held_until(service.as_str(), epoch)
    }
}

/// The service and epoch that a session belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionLease {
    pub service: ServiceName,
    /// The epoch in which the service was reached.
    pub epoch: u64,
    /// Whether it needs this radiator's lease; otherwise it passes through another radiator's ingress, which checks its
    /// own.
    pub leased: bool,
}

struct Cut {
    token: CancellationToken,
    sessions: usize,
    volumes: Arc<ServiceVolumes>,
}

/// All sessions of this ingress. Cheap to clone.
#[derive(Clone)]
pub struct SessionRegistry {
    run_dir: Arc<Path>,
    open: Arc<Mutex<BTreeMap<SessionLease, Cut>>>,
    entered: Arc<Notify>,
    /// Whether the last attempt to watch volumes failed: parked clients try many times a second.
    has_warned: Arc<AtomicBool>,
}

/// A session registered in [`SessionRegistry`]; dropping it removes the session.
pub struct SessionGuard {
    cuts: SessionRegistry,
    under: SessionLease,
    token: CancellationToken,
    volumes: Arc<ServiceVolumes>,
}

impl SessionRegistry {
    pub fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.into(),
            open: Arc::default(),
            entered: Arc::default(),
            has_warned: Arc::default(),
        }
    }

    /// The locks that the other sessions of this lease watch, or else newly opened ones.
    fn volumes_of(&self, under: &SessionLease) -> io::Result<Arc<ServiceVolumes>> {
        if let Some(known) = self.with(|cuts| cuts.get(under).map(|cut| cut.volumes.clone())) {
            return Ok(known);
        }
        if !under.leased {
            return Ok(Arc::default());
        }
        let opened = ServiceVolumes::open(&self.run_dir, under.service.as_str(), under.epoch);
        let has_warned = self.has_warned.swap(opened.is_err(), Ordering::Relaxed);
        if let (Err(e), false) = (&opened, has_warned) {
            tracing::warn!(service = %under.service, error = %e, "can't watch the service's volumes: its clients wait");
        }
        opened.map(Arc::new)
    }

    fn with<T>(&self, f: impl FnOnce(&mut BTreeMap<SessionLease, Cut>) -> T) -> T {
        f(&mut self.open.lock())
    }

    /// Fails if the service's volumes can't be watched: nothing would end the session when one of them fails.
    pub fn enter(&self, under: SessionLease) -> io::Result<SessionGuard> {
        let volumes = self.volumes_of(&under)?;
        let (token, volumes, is_first) = self.with(|cuts| {
            let cut = cuts.entry(under.clone()).or_insert_with(|| Cut {
                token: CancellationToken::new(),
                sessions: 0,
                volumes,
            });
            cut.sessions += 1;
            (cut.token.clone(), cut.volumes.clone(), cut.sessions == 1)
        });
        if is_first {
            self.entered.notify_one();
        }
        Ok(SessionGuard { cuts: self.clone(), under, token, volumes })
    }

    /// Returns once a service and epoch without sessions got one since the last call. For one task only.
    pub async fn wait_for_first_session(&self) {
        self.entered.notified().await;
    }

    /// How many sessions are open.
    pub fn sessions(&self) -> usize {
        self.with(|cuts| cuts.values().map(|cut| cut.sessions).sum())
    }

    /// Cuts sessions whose lease has ended, and those of an older epoch than the routing table's. Returns when the
    /// first lease of the others will end, CLOCK_BOOTTIME ns; `None`: they need none.
    pub fn sweep(&self, routes: &Routes, leases: &Leases) -> Option<u64> {
        let mut first_end_ns: Option<u64> = None;
        self.with(|cuts| {
            cuts.retain(|under, cut| {
                let older = routes.service(&under.service).is_none_or(|route| route.epoch > under.epoch);
                let until_ns =
                    if under.leased { leases.held_until(&under.service, under.epoch) } else { None };
                let lost = older || (under.leased && until_ns.is_none());
                let lost = lost || !cut.volumes.are_served();
                if lost {
                    tracing::info!(service = %under.service, epoch = under.epoch, sessions = cut.sessions, "cut all sessions: the lease ended, a volume failed, or a newer epoch began");
                    cut.token.cancel();
                } else {
                    first_end_ns = until_ns.into_iter().chain(first_end_ns).min();
                }
                !lost
            });
        });
        first_end_ns
    }
}

impl SessionGuard {
    pub fn epoch(&self) -> u64 {
        self.under.epoch
    }

    /// Returns when the session is to be cut.
    pub async fn wait_for_cut(&self) {
        self.token.cancelled().await;
    }

    /// Whether data may pass now.
    pub fn open(&self, leases: &Leases) -> bool {
        !self.token.is_cancelled()
            && self.volumes.are_served()
            && (!self.under.leased || leases.hold(&self.under.service, self.under.epoch))
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.cuts.with(|cuts| {
            if let Some(cut) = cuts.get_mut(&self.under)
                && !self.token.is_cancelled()
            {
                cut.sessions -= 1;
                if cut.sessions == 0 {
                    cuts.remove(&self.under);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::routes::Route;
    use super::*;
    use thermidor_fence::lease_page::PageLease;

    #[test]
    fn sessions_are_cut_with_their_lease_or_by_a_newer_epoch_and_only_then() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let leases = Leases::new(&path);
        let mail: ServiceName = "mail".parse().unwrap();
        assert!(!leases.hold(&mail, 4), "no page, no lease");
        let page = LeasePage::create(&path).unwrap();
        page.set("mail", PageLease { epoch: 4, until_ns: u64::MAX }).unwrap();
        let route = |epoch| Route {
            name: mail.clone(),
            epoch,
            active: None,
            backend: None,
            ports: vec![],
            park_max_ms: None,
            parts: vec![],
        };
        let table = |epoch| Routes { services: vec![route(epoch)], ..Routes::default() };
        let cuts = SessionRegistry::new(dir.path());
        let under = |epoch, leased| SessionLease { service: mail.clone(), epoch, leased };
        let (here, through) = (cuts.enter(under(4, true)).unwrap(), cuts.enter(under(4, false)).unwrap());
        drop(cuts.enter(under(4, true)).unwrap());
        assert_eq!(cuts.sweep(&table(4), &leases), Some(u64::MAX));
        assert!(here.open(&leases) && through.open(&leases) && cuts.sessions() == 2);
        page.set("mail", PageLease { epoch: 4, until_ns: 0 }).unwrap();
        assert!(!here.open(&leases), "shut before any sweep");
        assert_eq!(cuts.sweep(&table(4), &leases), None, "a tunnel needs no lease here");
        assert!(here.token.is_cancelled() && through.open(&leases));
        let next = cuts.enter(under(5, false)).unwrap();
        drop(here);
        cuts.sweep(&table(5), &leases);
        assert!(through.token.is_cancelled() && next.open(&leases));
        drop((through, next));
        assert_eq!(cuts.sessions(), 0);
    }
}

//! Keeps all open sessions by service and epoch, so that they can be cut at once when a lease ends, or go on when it
//! returns after a pause. It checks the lease and the service's volumes before every chunk of data.

use super::routes::Routes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use thermidor_fence::lease_page::{ADDRESS, LeasePage, Standing};
use thermidor_fence::volume_locks::ServiceVolumes;
use thermidor_model::ServiceName;
use thermidor_model::lease::PAUSE_MAX;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The standing of a session that needs no lease of this radiator.
const LASTING: Standing = Standing::Held { until_ns: u64::MAX };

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
    pub fn holds(&self, service: &ServiceName, epoch: u64) -> bool {
        matches!(self.standing(service.as_str(), epoch), Standing::Held { .. })
    }

    pub fn is_paused(&self, name: &str, epoch: u64) -> bool {
        matches!(self.standing(name, epoch), Standing::Paused { .. })
    }

    /// Returns the lease under which clients are at `ip`, if that is the floating address and this radiator has it in
    /// an epoch that is held or paused.
    pub fn of_address(&self, routes: &Routes, ip: IpAddr) -> Option<AddressLease> {
        if routes.floating_address != Some(ip) {
            return None;
        }
        let epoch = self.page()?.held(ADDRESS, 0)?.epoch;
        let is_over = epoch < routes.oldest_address_epoch || self.standing(ADDRESS, epoch) == Standing::Ended;
        (!is_over).then_some(AddressLease::Own { ip, epoch })
    }

    fn standing(&self, name: &str, epoch: u64) -> Standing {
        self.page().map_or(Standing::Ended, |page| page.standing(name, epoch))
    }

    /// The standings of the two leases that a session may need of this radiator.
    fn of_session(&self, lease: &SessionLease) -> [Standing; 2] {
        let service =
            if lease.needs_lease { self.standing(lease.service.as_str(), lease.epoch) } else { LASTING };
        let address = match lease.address {
            Some(AddressLease::Own { epoch, .. }) => self.standing(ADDRESS, epoch),
            Some(AddressLease::OfPeer { .. }) | None => LASTING,
        };
        [service, address]
    }

    fn page(&self) -> Option<&LeasePage> {
        if self.page.get().is_none()
            && let Ok(page) = LeasePage::open(&self.path)
        {
            self.page.get_or_init(|| page);
        }
        self.page.get()
    }
}

/// The service and epoch that a session belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionLease {
    pub service: ServiceName,
    /// The epoch in which the service was reached.
    pub epoch: u64,
    /// Whether the session needs this radiator's lease. Otherwise it passes through another radiator's ingress, which
    /// checks its own.
    pub needs_lease: bool,
    /// The address's lease, if the client has connected to the floating address.
    pub address: Option<AddressLease>,
}

/// The epoch of the floating address in which a client has connected. The session pauses and ends with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressLease {
    Own {
        ip: IpAddr,
        epoch: u64,
    },
    /// The lease belongs to the radiator at the other end of a tunnel. If that radiator is cut off and loses the
    /// address, its kernel still sends old commands later, which could undo what the client has done since.
    OfPeer {
        epoch: u64,
    },
}

impl AddressLease {
    pub fn epoch(self) -> u64 {
        match self {
            Self::Own { epoch, .. } | Self::OfPeer { epoch } => epoch,
        }
    }
}

impl SessionLease {
    /// Whether the table shows that the service or the address has gone on without this session.
    fn is_outdated(&self, routes: &Routes) -> bool {
        routes.service(&self.service).is_none_or(|route| route.epoch > self.epoch)
            || self.address.is_some_and(|address| address.epoch() < routes.oldest_address_epoch)
            || matches!(self.address, Some(AddressLease::Own { ip, .. }) if routes.floating_address != Some(ip))
    }

    fn needs_page(&self) -> bool {
        self.needs_lease || matches!(self.address, Some(AddressLease::Own { .. }))
    }
}

/// When a standing changes unless the guard writes the page, in nanoseconds of CLOCK_BOOTTIME.
fn next_change_ns(standing: Standing) -> Option<u64> {
    match standing {
        Standing::Held { until_ns } => Some(until_ns),
        Standing::Paused { since_ns } => Some(since_ns + PAUSE_MAX.as_nanos() as u64),
        Standing::Ended => None,
    }
}

/// The standing that allows less.
fn stricter(standings: [Standing; 2]) -> Standing {
    match standings {
        [Standing::Ended, _] | [_, Standing::Ended] => Standing::Ended,
        [Standing::Held { .. }, other] | [other, _] => other,
    }
}

/// The sessions that have the same lease, and so are paused and cut together.
struct SessionGroup {
    token: CancellationToken,
    /// Wakes the sessions that have found their lease paused.
    resumed: Arc<Notify>,
    /// Whether the lease was paused at the last sweep.
    is_paused: watch::Sender<bool>,
    sessions: usize,
    volumes: Arc<ServiceVolumes>,
}

/// All sessions of this ingress. Cheap to clone.
#[derive(Clone)]
pub struct SessionRegistry {
    run_dir: Arc<Path>,
    open: Arc<Mutex<BTreeMap<SessionLease, SessionGroup>>>,
    entered: Arc<Notify>,
    /// Whether the last attempt to watch volumes failed: parked clients try many times a second.
    has_warned: Arc<AtomicBool>,
}

/// A session registered in [`SessionRegistry`]; dropping it removes the session.
pub struct SessionGuard {
    registry: SessionRegistry,
    lease: SessionLease,
    token: CancellationToken,
    resumed: Arc<Notify>,
    is_paused: watch::Receiver<bool>,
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
    fn volumes_of(&self, lease: &SessionLease) -> io::Result<Arc<ServiceVolumes>> {
        if let Some(known) = self.with_groups(|groups| groups.get(lease).map(|group| group.volumes.clone())) {
            return Ok(known);
        }
        if !lease.needs_lease {
            return Ok(Arc::default());
        }

        let opened = ServiceVolumes::open(&self.run_dir, lease.service.as_str(), lease.epoch);
        let has_warned = self.has_warned.swap(opened.is_err(), Ordering::Relaxed);
        if let Err(e) = &opened
            && !has_warned
        {
            tracing::warn!(service = %lease.service, error = %e, "can't watch the service's volumes: its clients wait");
        }
        opened.map(Arc::new)
    }

    fn with_groups<T>(&self, f: impl FnOnce(&mut BTreeMap<SessionLease, SessionGroup>) -> T) -> T {
        f(&mut self.open.lock())
    }

    /// Registers a session. Fails if the service's volumes can't be watched, because nothing would end the session
    /// when one of them fails.
    pub fn enter(&self, lease: SessionLease) -> io::Result<SessionGuard> {
        let volumes = self.volumes_of(&lease)?;
        let (guard, is_first) = self.with_groups(|groups| {
            let group = groups.entry(lease.clone()).or_insert_with(|| SessionGroup {
                token: CancellationToken::new(),
                resumed: Arc::default(),
                is_paused: watch::Sender::new(false),
                sessions: 0,
                volumes,
            });
            group.sessions += 1;

            let guard = SessionGuard {
                registry: self.clone(),
                lease,
                token: group.token.clone(),
                resumed: group.resumed.clone(),
                is_paused: group.is_paused.subscribe(),
                volumes: group.volumes.clone(),
            };
            (guard, group.sessions == 1)
        });

        if is_first {
            self.entered.notify_one();
        }
        Ok(guard)
    }

    /// Returns once a service and epoch without sessions got one since the last call. Only one task may wait.
    pub async fn wait_for_first_session(&self) {
        self.entered.notified().await;
    }

    /// How many sessions are open.
    pub fn sessions(&self) -> usize {
        self.with_groups(|groups| groups.values().map(|group| group.sessions).sum())
    }

    /// Cuts the sessions whose lease has ended or whose epoch is older than the routing table's, and wakes those whose
    /// pause is over. Returns when the first lease of the remaining sessions will pause or end, in nanoseconds of
    /// CLOCK_BOOTTIME, or `None` if they need no lease.
    pub fn sweep(&self, routes: &Routes, leases: &Leases) -> Option<u64> {
        let mut first_change_ns: Option<u64> = None;
        self.with_groups(|groups| {
            groups.retain(|lease, group| {
                let standings = leases.of_session(lease);
                let standing = stricter(standings);
                if standing == Standing::Ended || lease.is_outdated(routes) || !group.volumes.are_served() {
                    tracing::info!(service = %lease.service, epoch = lease.epoch, sessions = group.sessions, "cut all sessions: the lease ended, a volume failed, or a newer epoch began");
                    group.token.cancel();
                    return false;
                }

                let is_paused = matches!(standing, Standing::Paused { .. });
                group.is_paused.send_if_modified(|known| std::mem::replace(known, is_paused) != is_paused);
                if !is_paused {
                    group.resumed.notify_waiters();
                }
                if lease.needs_page() {
                    first_change_ns = standings.into_iter().filter_map(next_change_ns).chain(first_change_ns).min();
                }
                true
            });
        });
        first_change_ns
    }
}

impl SessionGuard {
    pub fn lease(&self) -> &SessionLease {
        &self.lease
    }

    /// Returns when the session is to be cut.
    pub async fn wait_for_cut(&self) {
        self.token.cancelled().await;
    }

    /// Whether data may pass now, later or never.
    pub fn standing(&self, leases: &Leases) -> Standing {
        if self.token.is_cancelled() || !self.volumes.are_served() {
            return Standing::Ended;
        }
        stricter(leases.of_session(&self.lease))
    }

    /// Whether data may pass now.
    pub fn is_open(&self, leases: &Leases) -> bool {
        matches!(self.standing(leases), Standing::Held { .. })
    }

    pub fn is_paused(&self, leases: &Leases) -> bool {
        matches!(self.standing(leases), Standing::Paused { .. })
    }

    /// Follows whether the session is paused.
    pub fn pauses(&self) -> watch::Receiver<bool> {
        self.is_paused.clone()
    }

    /// Returns once the lease is held again, or has ended.
    pub async fn wait_while_paused(&self, leases: &Leases) {
        // This comes before the check, so that no sweep is missed in between.
        let resumed = self.resumed.notified();
        if self.is_paused(leases) {
            self.token.run_until_cancelled(resumed).await;
        }
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.registry.with_groups(|groups| {
            if let Some(group) = groups.get_mut(&self.lease)
                && !self.token.is_cancelled()
            {
                group.sessions -= 1;
                if group.sessions == 0 {
                    groups.remove(&self.lease);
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
        assert!(!leases.holds(&mail, 4), "no page, no lease");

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
        let registry = SessionRegistry::new(dir.path());
        let lease =
            |epoch, needs_lease| SessionLease { service: mail.clone(), epoch, needs_lease, address: None };

        let here = registry.enter(lease(4, true)).unwrap();
        let through = registry.enter(lease(4, false)).unwrap();
        drop(registry.enter(lease(4, true)).unwrap());
        assert_eq!(registry.sweep(&table(4), &leases), Some(u64::MAX));
        assert!(here.is_open(&leases) && through.is_open(&leases) && registry.sessions() == 2);

        page.set("mail", PageLease { epoch: 4, until_ns: 0 }).unwrap();
        assert!(!here.is_open(&leases), "shut before any sweep");
        assert_eq!(registry.sweep(&table(4), &leases), None, "a tunnel needs no lease here");
        assert!(here.token.is_cancelled() && through.is_open(&leases));

        let next = registry.enter(lease(5, false)).unwrap();
        drop(here);
        registry.sweep(&table(5), &leases);
        assert!(through.token.is_cancelled() && next.is_open(&leases));
        drop((through, next));
        assert_eq!(registry.sessions(), 0);
    }

    #[test]
    fn a_session_at_the_floating_address_pauses_and_ends_with_either_of_its_leases() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let page = LeasePage::create(&path).unwrap();
        let leases = Leases::new(&path);
        let address = Some(AddressLease::Own { ip: [10, 0, 0, 50].into(), epoch: 7 });
        let lease = SessionLease { service: "mail".parse().unwrap(), epoch: 4, needs_lease: true, address };
        let session = SessionRegistry::new(dir.path()).enter(lease).unwrap();

        let lapsed_ns = thermidor_host::clock::boottime_ns();
        let paused = Standing::Paused { since_ns: lapsed_ns };
        for (mail_until_ns, address_until_ns, wanted) in [
            (u64::MAX, u64::MAX, LASTING),
            (lapsed_ns, u64::MAX, paused),
            (u64::MAX, lapsed_ns, paused),
            (lapsed_ns, 0, Standing::Ended),
            (0, lapsed_ns, Standing::Ended),
        ] {
            page.set("mail", PageLease { epoch: 4, until_ns: mail_until_ns }).unwrap();
            page.set(ADDRESS, PageLease { epoch: 7, until_ns: address_until_ns }).unwrap();
            assert_eq!(session.standing(&leases), wanted);
        }
    }
}

//! Keeps port forwards at the router: makes them, renews their leases, notices their loss, and removes them.

use super::upnp::Upnp;
use super::{Forward, RouterContact, nat_pmp};
use crate::DnsError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

const LEASE_S: u32 = 3600;
/// How often the router is asked whether it still has the forwards.
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// The wait after a refusal doubles up to this: miniupnpd tries all other ports before it refuses one.
const RETRY_MAX: Duration = Duration::from_secs(300);
/// No lease is so short that the router is asked more often.
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// By so much the router's count of seconds may fall behind ours without a restart.
const AGE_TOLERANCE: Duration = Duration::from_secs(2);

/// What a router that answers has made of the wanted forwards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForwardOutcome {
    /// `None`: it says that it has none.
    pub outer: Option<IpAddr>,
    pub refused: BTreeMap<Forward, DnsError>,
    /// Those that are no longer wanted, and could not be removed.
    pub remaining: BTreeMap<Forward, DnsError>,
}

#[derive(Debug, Clone, Copy)]
struct ForwardLease {
    by_upnp: bool,
    renew_at: Instant,
    ends_at: Instant,
}

#[derive(Debug)]
struct RefusedForward {
    why: DnsError,
    at: Instant,
    wait: Duration,
}

/// The forwards to one address of this machine.
#[derive(Debug)]
pub struct ForwardKeeper {
    to: Ipv4Addr,
    leases: BTreeMap<Forward, ForwardLease>,
    refused: BTreeMap<Forward, RefusedForward>,
    /// The age of the router's table by NAT-PMP, and when it was told.
    table_age: Option<(Duration, Instant)>,
}

impl ForwardKeeper {
    pub fn new(to: Ipv4Addr) -> Self {
        Self { to, leases: BTreeMap::new(), refused: BTreeMap::new(), table_age: None }
    }

    /// Whether there is nothing to renew or to remove.
    pub fn is_idle(&self) -> bool {
        self.leases.is_empty()
    }

    /// How long after `now` [`Self::keep`] should be called again.
    pub fn pause(&self, now: Instant) -> Duration {
        let ahead = self.leases.values().filter_map(|lease| lease.renew_at.checked_duration_since(now));
        ahead.fold(CHECK_EVERY, Duration::min).max(PAUSE_MIN)
    }

    /// Brings the router's forwards in line with the wanted ones. An error: no router answers.
    pub async fn keep(
        &mut self,
        wanted: &BTreeSet<Forward>,
        now: Instant,
    ) -> Result<ForwardOutcome, DnsError> {
        // By UPnP an old router makes a forward that never ends.
        self.leases.retain(|_, lease| lease.by_upnp || lease.ends_at > now);
        self.keep_at(RouterContact::of_default_route(self.to)?, wanted, now).await
    }

    pub(super) async fn keep_at(
        &mut self,
        contact: RouterContact,
        wanted: &BTreeSet<Forward>,
        now: Instant,
    ) -> Result<ForwardOutcome, DnsError> {
        // A router that has been away is asked for everything at once.
        let mut refused_before = std::mem::take(&mut self.refused);
        let router = RouterVisit { contact, greeting: nat_pmp::greet(contact).await, upnp: OnceCell::new() };
        let mut outcome =
            ForwardOutcome { outer: router.outer_address().await?, ..ForwardOutcome::default() };
        if self.has_lost_table(&router, now) {
            self.leases.values_mut().filter(|lease| !lease.by_upnp).for_each(|lease| lease.renew_at = now);
        }
        for (forward, lease) in self.leases.clone().into_iter().filter(|(it, _)| !wanted.contains(it)) {
            match router.remove(forward, lease).await {
                Ok(()) => drop(self.leases.remove(&forward)),
                Err(why) => drop(outcome.remaining.insert(forward, why)),
            }
        }
        for &forward in wanted {
            if let Some(lease) = self.leases.get_mut(&forward) {
                if lease.renew_at > now && !(lease.by_upnp && router.has_lost(forward).await) {
                    continue;
                }
                lease.renew_at = now;
            }
            let before = refused_before.remove(&forward);
            let refusal = match before {
                Some(refusal) if now < refusal.at + refusal.wait => refusal,
                _ => match router.add(forward, now).await {
                    Ok(lease) => {
                        self.leases.insert(forward, lease);
                        continue;
                    }
                    Err(why) => {
                        let wait = before.map_or(CHECK_EVERY, |refusal| RETRY_MAX.min(refusal.wait * 2));
                        RefusedForward { why, at: now, wait }
                    }
                },
            };
            outcome.refused.insert(forward, refusal.why.clone());
            self.refused.insert(forward, refusal);
        }
        Ok(outcome)
    }

    /// Whether NAT-PMP has stopped answering, or its table is younger than it should be, as after a restart.
    fn has_lost_table(&mut self, router: &RouterVisit, now: Instant) -> bool {
        let Ok(greeting) = &router.greeting else { return true };
        let before = self.table_age.replace((greeting.age, now));
        before.is_some_and(|(age, at)| greeting.age + AGE_TOLERANCE < age + (now - at))
    }
}

/// One round of requests. UPnP is looked for only if NAT-PMP does not do it all.
struct RouterVisit {
    contact: RouterContact,
    greeting: Result<nat_pmp::Greeting, DnsError>,
    upnp: OnceCell<Result<Upnp, DnsError>>,
}

impl RouterVisit {
    async fn upnp(&self) -> Result<&Upnp, DnsError> {
        self.upnp.get_or_init(|| Upnp::find(self.contact)).await.as_ref().map_err(DnsError::clone)
    }

    async fn outer_address(&self) -> Result<Option<IpAddr>, DnsError> {
        let by_upnp = async { self.upnp().await?.outer_address().await };
        match &self.greeting {
            Ok(greeting) if greeting.outer.is_some() => Ok(greeting.outer),
            Ok(_) => Ok(by_upnp.await.unwrap_or(None)),
            Err(first) => {
                by_upnp.await.map_err(|second| DnsError::new(format!("NAT-PMP: {first}; UPnP: {second}")))
            }
        }
    }

    /// A router that can't say is asked for the forward again, and a failure of that is reported.
    async fn has_lost(&self, forward: Forward) -> bool {
        async { self.upnp().await?.has(forward).await }.await != Ok(true)
    }

    async fn add(&self, forward: Forward, now: Instant) -> Result<ForwardLease, DnsError> {
        let lease = |by_upnp, granted_s: u32| {
            let granted = Duration::from_secs(granted_s.min(LEASE_S).into());
            ForwardLease { by_upnp, renew_at: now + granted / 2, ends_at: now + granted }
        };
        let by_upnp = async { self.upnp().await?.add(forward, LEASE_S).await.map(|()| lease(true, LEASE_S)) };
        if self.greeting.is_err() {
            return by_upnp.await;
        }
        match nat_pmp::add(self.contact, forward, LEASE_S).await {
            Ok(granted_s) => Ok(lease(false, granted_s)),
            Err(why) => by_upnp.await.or(Err(why)),
        }
    }

    async fn remove(&self, forward: Forward, lease: ForwardLease) -> Result<(), DnsError> {
        if lease.by_upnp {
            self.upnp().await?.remove(forward).await
        } else {
            nat_pmp::remove(self.contact, forward).await
        }
    }
}

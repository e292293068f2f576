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
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The delay after a refusal doubles up to this: miniupnpd tries all other ports before it refuses one.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// However short a lease is, the router is not asked more often than this.
const DELAY_MIN: Duration = Duration::from_secs(5);
/// How far the router's count of seconds may fall behind ours without counting as a restart.
const AGE_TOLERANCE: Duration = Duration::from_secs(2);

/// What a router that answers has made of the wanted forwards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForwardOutcome {
    /// The router's outer address, or `None` if it reports none.
    pub outer: Option<IpAddr>,
    pub refused: BTreeMap<Forward, DnsError>,
    /// The forwards that are no longer wanted, and could not be removed.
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
    error: DnsError,
    at: Instant,
    backoff: Duration,
}

/// The forwards to one address of this machine.
#[derive(Debug)]
pub struct ForwardKeeper {
    to: Ipv4Addr,
    leases: BTreeMap<Forward, ForwardLease>,
    refused: BTreeMap<Forward, RefusedForward>,
    /// The age of the router's table by NAT-PMP, and when the router reported it.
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
    pub fn next_delay(&self, now: Instant) -> Duration {
        let ahead = self.leases.values().filter_map(|lease| lease.renew_at.checked_duration_since(now));
        ahead.fold(CHECK_INTERVAL, Duration::min).max(DELAY_MIN)
    }

    /// Brings the router's forwards in line with the wanted ones. Fails if no router responds.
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

        outcome.remaining = self.remove_unwanted(&router, wanted).await;

        // The wanted ones are made or renewed, unless the backoff after a refusal still runs.
        for &forward in wanted {
            if let Some(lease) = self.leases.get_mut(&forward) {
                if lease.renew_at > now && !(lease.by_upnp && router.has_lost(forward).await) {
                    continue;
                }
                lease.renew_at = now;
            }

            let before = refused_before.remove(&forward);
            let refusal = match before {
                Some(refusal) if now < refusal.at + refusal.backoff => refusal,
                _ => match router.add(forward, now).await {
                    Ok(lease) => {
                        self.leases.insert(forward, lease);
                        continue;
                    }
                    Err(error) => {
                        let backoff =
                            before.map_or(CHECK_INTERVAL, |refusal| BACKOFF_MAX.min(refusal.backoff * 2));
                        RefusedForward { error, at: now, backoff }
                    }
                },
            };
            outcome.refused.insert(forward, refusal.error.clone());
            self.refused.insert(forward, refusal);
        }
        Ok(outcome)
    }

    /// Removes the forwards that are no longer wanted, and returns those that could not be removed.
    async fn remove_unwanted(
        &mut self,
        router: &RouterVisit,
        wanted: &BTreeSet<Forward>,
    ) -> BTreeMap<Forward, DnsError> {
        let mut remaining = BTreeMap::new();
        for (forward, lease) in self.leases.clone().into_iter().filter(|(it, _)| !wanted.contains(it)) {
            if let Err(error) = router.remove(forward, lease).await {
                remaining.insert(forward, error);
            } else {
                self.leases.remove(&forward);
            }
        }
        remaining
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

    /// Whether the router has lost a forward. One that can't say is asked for it again, and a failure of that is
    /// reported.
    async fn has_lost(&self, forward: Forward) -> bool {
        async { self.upnp().await?.has(forward).await }.await != Ok(true)
    }

    async fn add(&self, forward: Forward, now: Instant) -> Result<ForwardLease, DnsError> {
        let lease = |by_upnp, granted_s: u32| {
            let granted = Duration::from_secs(granted_s.min(LEASE_S).into());
            ForwardLease { by_upnp, renew_at: now + granted / 2, ends_at: now + granted }
        };
        let by_upnp = async {
            self.upnp().await?.add(forward, LEASE_S).await?;
            Ok(lease(true, LEASE_S))
        };

        if self.greeting.is_err() {
            return by_upnp.await;
        }
        match nat_pmp::add(self.contact, forward, LEASE_S).await {
            Ok(granted_s) => Ok(lease(false, granted_s)),
            Err(error) => by_upnp.await.or(Err(error)),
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

//! The radiator's side: what it may serve until when, and what has to be fenced now.

use super::{LeaseScope, MS};
use crate::name::NodeId;
use crate::telemetry::{ExtensionNotice, LeaseGrant, LeaseRequest};
use crate::timing::Timing;
use std::collections::BTreeMap;

/// If BOOTTIME gains more than this on MONOTONIC, the machine has slept, ns. It is more than the time between reading
/// the two clocks, and less than any real sleep.
const WAKE_NS: u64 = 10 * MS;

#[derive(Debug, Clone)]
pub struct Holder {
    node: NodeId,
    timing: Timing,
    leases: BTreeMap<LeaseScope, HeldLease>,
    /// The last epoch of each right that ended here: never served again, and released with every request.
    ended: BTreeMap<LeaseScope, u64>,
    daemon_heard_ns: u64,
    asleep_ns: Option<u64>,
    extension: Option<ExtensionNotice>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HeldLease {
    epoch: u64,
    serve_until_ns: u64,
    fencing: bool,
}

/// What the guard has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HolderAction {
    /// The radiator may serve until then: publish it in the lease file.
    Serve { right: LeaseScope, epoch: u64, until_ns: u64 },
    /// The right is lost: end it in the lease file, kill the service, then call [`Holder::fenced`].
    Fence { right: LeaseScope, epoch: u64, why: &'static str },
}

/// The state of a right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseStatus {
    Held {
        epoch: u64,
        until_ns: u64,
    },
    Fencing {
        epoch: u64,
    },
    /// Ended, or never held.
    None,
}

impl Holder {
    /// A radiator without leases. Its daemon counts as having answered now.
    pub fn new(node: NodeId, timing: Timing, now_ns: u64) -> Self {
        Self {
            node,
            timing,
            leases: BTreeMap::new(),
            ended: BTreeMap::new(),
            daemon_heard_ns: now_ns,
            asleep_ns: None,
            extension: None,
        }
    }

    /// Continues a lease that an earlier guard of this radiator published. If it has ended, or soon does, the next
    /// [`Holder::tick`] fences it.
    pub fn resume(&mut self, right: LeaseScope, epoch: u64, until_ns: u64) {
        if until_ns == 0 {
            self.ended.insert(right, epoch);
        } else {
            self.leases.insert(right, HeldLease { epoch, serve_until_ns: until_ns, fencing: false });
        }
    }

    pub fn daemon_answered(&mut self, now_ns: u64) {
        self.daemon_heard_ns = self.daemon_heard_ns.max(now_ns);
    }

    /// Whether the daemon was heard within `daemon_absent_max_ms`.
    pub fn daemon_alive(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.daemon_heard_ns) <= self.timing.daemon_absent_max_ms * MS
    }

    /// The request to send to the leader now. Every request contains the rights that ended here, because no answer
    /// confirms that the leader has received them.
    pub fn request(&self, now_ns: u64) -> LeaseRequest {
        let mut returned = BTreeMap::new();
        for (right, epoch) in &self.ended {
            if let LeaseScope::Service(name) = right {
                returned.insert(name.clone(), *epoch);
            }
        }
        LeaseRequest {
            node: self.node,
            returned,
            returned_address: self.ended.get(&LeaseScope::Address).copied(),
            held_address: match self.status(&LeaseScope::Address, now_ns) {
                LeaseStatus::Held { epoch, .. } => Some(epoch),
                LeaseStatus::Fencing { .. } | LeaseStatus::None => None,
            },
            daemon_alive: self.daemon_alive(now_ns),
            extension: self.extension,
        }
    }

    /// Takes the leader's answer to the request sent at `sent_ns`. Late answers do no harm: the lease counts from the
    /// request, and an epoch that ended here stays ended.
    pub fn granted(&mut self, sent_ns: u64, now_ns: u64, grant: &LeaseGrant) -> Vec<HolderAction> {
        let fence_ns = self.timing.fence_ms * MS;
        self.extension = self.extension.max(grant.extension);
        let usual_ms = grant.lease_ms.min(self.timing.lease_ms);
        let (lease_ms, mut changes) = match grant.extension.filter(|notice| Some(*notice) == self.extension) {
            Some(notice) if notice.is_over => (usual_ms, self.shorten(now_ns + usual_ms * MS - fence_ns / 2)),
            Some(_) => (self.timing.extended_lease_ms(), Vec::new()),
            None => (usual_ms, Vec::new()),
        };
        // Fencing begins fence_ms before the lease ends, and the right to serve ends half-way between the two, so that
        // an operation that was checked at the last moment still ends in time.
        let end_ns = sent_ns.saturating_add(lease_ms * MS);
        let until_ns = end_ns.saturating_sub(fence_ns / 2);
        if !self.daemon_alive(now_ns) || now_ns.saturating_add(fence_ns) >= end_ns {
            return changes;
        }
        let services = grant.services.iter().map(|(name, epoch)| (LeaseScope::Service(name.clone()), *epoch));
        let granted = services.chain(grant.address.map(|epoch| (LeaseScope::Address, epoch)));
        for (right, epoch) in granted {
            if self.ended.get(&right).is_some_and(|ended| *ended >= epoch) {
                continue;
            }
            match self.leases.get_mut(&right) {
                Some(lease) if lease.fencing || lease.epoch > epoch => {}
                Some(lease) if lease.epoch == epoch => {
                    if until_ns > lease.serve_until_ns && lease.serve_until_ns > now_ns {
                        lease.serve_until_ns = until_ns;
                        changes.push(HolderAction::Serve { right, epoch, until_ns });
                    }
                }
                // The newer epoch is taken up once the service of the older one is dead.
                Some(lease) => {
                    lease.fencing = true;
                    let epoch = lease.epoch;
                    changes.push(HolderAction::Fence { right, epoch, why: "a newer epoch began" });
                }
                None => {
                    let lease = HeldLease { epoch, serve_until_ns: until_ns, fencing: false };
                    self.leases.insert(right.clone(), lease);
                    changes.push(HolderAction::Serve { right, epoch, until_ns });
                }
            }
        }
        changes
    }

    fn shorten(&mut self, until_ns: u64) -> Vec<HolderAction> {
        let long =
            self.leases.iter_mut().filter(|(_, lease)| !lease.fencing && lease.serve_until_ns > until_ns);
        let shorten = |(right, lease): (&LeaseScope, &mut HeldLease)| {
            lease.serve_until_ns = until_ns;
            HolderAction::Serve { right: right.clone(), epoch: lease.epoch, until_ns }
        };
        long.map(shorten).collect()
    }

    /// Returns what has to be fenced now. `asleep_ns` is BOOTTIME - MONOTONIC: if it has grown, the machine slept, and
    /// all leases from before are dropped.
    pub fn tick(&mut self, now_ns: u64, asleep_ns: u64) -> Vec<HolderAction> {
        let woke = self.asleep_ns.is_some_and(|before| asleep_ns > before + WAKE_NS);
        self.asleep_ns = Some(self.asleep_ns.map_or(asleep_ns, |before| before.max(asleep_ns)));
        let ahead_ns = self.timing.fence_ms * MS / 2;
        let mut changes = Vec::new();
        for (right, lease) in self.leases.iter_mut().filter(|(_, lease)| !lease.fencing) {
            let due = now_ns.saturating_add(ahead_ns) >= lease.serve_until_ns;
            if woke || due {
                lease.fencing = true;
                let why = if woke { "the machine slept" } else { "its lease was not renewed" };
                changes.push(HolderAction::Fence { right: right.clone(), epoch: lease.epoch, why });
            }
        }
        changes
    }

    /// The next time at which [`Holder::tick`] has to fence something if nothing is renewed, ns.
    pub fn due_ns(&self) -> Option<u64> {
        let ahead_ns = self.timing.fence_ms * MS / 2;
        let held = self.leases.values().filter(|lease| !lease.fencing);
        held.map(|lease| lease.serve_until_ns.saturating_sub(ahead_ns)).min()
    }

    /// Nothing of that epoch runs here: the next request releases it.
    pub fn fenced(&mut self, right: &LeaseScope, epoch: u64) {
        if self.leases.get(right).is_some_and(|lease| lease.epoch <= epoch) {
            self.leases.remove(right);
        }
        let ended = self.ended.entry(right.clone()).or_insert(epoch);
        *ended = (*ended).max(epoch);
    }

    /// The daemon has stopped the service cleanly. The same as [`Holder::fenced`], but without effect while the epoch
    /// is being fenced: then the guard itself must see the service end.
    pub fn release(&mut self, right: &LeaseScope, epoch: u64) -> bool {
        let fencing = self.leases.get(right).is_some_and(|lease| lease.fencing && lease.epoch <= epoch);
        if !fencing {
            self.fenced(right, epoch);
        }
        !fencing
    }

    /// Begins to fence that epoch, or an older one, before its lease ends.
    pub fn give_up(&mut self, right: &LeaseScope, epoch: u64) -> Vec<HolderAction> {
        match self.leases.get_mut(right).filter(|lease| !lease.fencing && lease.epoch <= epoch) {
            Some(lease) => {
                lease.fencing = true;
                let epoch = lease.epoch;
                vec![HolderAction::Fence { right: right.clone(), epoch, why: "it is to move" }]
            }
            None => Vec::new(),
        }
    }

    /// The present state of a right.
    pub fn status(&self, right: &LeaseScope, now_ns: u64) -> LeaseStatus {
        match self.leases.get(right) {
            Some(lease) if lease.fencing => LeaseStatus::Fencing { epoch: lease.epoch },
            Some(lease) if lease.serve_until_ns > now_ns => {
                LeaseStatus::Held { epoch: lease.epoch, until_ns: lease.serve_until_ns }
            }
            _ => LeaseStatus::None,
        }
    }

    /// Whether exactly that epoch is held now.
    pub fn holds(&self, right: &LeaseScope, epoch: u64, now_ns: u64) -> bool {
        matches!(self.status(right, now_ns), LeaseStatus::Held { epoch: held, .. } if held == epoch)
    }

    /// Whether that epoch has ended here for good.
    pub fn has_ended(&self, right: &LeaseScope, epoch: u64) -> bool {
        self.ended.get(right).is_some_and(|ended| *ended >= epoch)
    }

    /// All rights that are held or being fenced.
    pub fn scopes(&self) -> impl Iterator<Item = &LeaseScope> {
        self.leases.keys()
    }
}

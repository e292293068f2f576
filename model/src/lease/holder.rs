//! The radiator's side: what it may serve until when, and what has to be paused or fenced now.

use super::{LeaseScope, MS, PAUSE_MAX};
use crate::name::{NodeId, ServiceName};
use crate::telemetry::{ExtensionNotice, LeaseGrant, LeaseRequest};
use crate::timing::Timing;
use std::collections::BTreeMap;

/// If BOOTTIME gains more than this on MONOTONIC, the machine has slept. It is more than the time between reading the
/// two clocks, and less than any real sleep.
const SLEEP_THRESHOLD_NS: u64 = 10 * MS;

#[derive(Debug, Clone)]
pub struct Holder {
    node: NodeId,
    timing: Timing,
    leases: BTreeMap<LeaseScope, HeldLease>,
    /// The last epoch of each right that ended here. It is never served again, and is released with every request.
    ended: BTreeMap<LeaseScope, u64>,
    daemon_responded_ns: u64,
    asleep_ns: Option<u64>,
    extension: Option<ExtensionNotice>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HeldLease {
    epoch: u64,
    serve_until_ns: u64,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Serving,
    Paused,
    Fencing,
}

impl HeldLease {
    fn serving(epoch: u64, until_ns: u64) -> Self {
        Self { epoch, serve_until_ns: until_ns, stage: Stage::Serving }
    }

    /// Returns when the guard has to pause the lease.
    fn pause_ns(&self, timing: &Timing) -> u64 {
        self.serve_until_ns.saturating_sub(timing.fence_ms * MS / 2)
    }

    /// Returns when the lease can no longer be renewed. That is a little before the readers of the lease page give up.
    fn pause_end_ns(&self, timing: &Timing) -> u64 {
        self.pause_ns(timing).saturating_add(PAUSE_MAX.as_secs() * 1000 * MS)
    }

    fn fence(&mut self, right: &LeaseScope, reason: &'static str) -> HolderAction {
        self.stage = Stage::Fencing;
        HolderAction::Fence { right: right.clone(), epoch: self.epoch, reason }
    }
}

/// What the guard has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HolderAction {
    /// The radiator may serve until then: publish it in the lease file, and continue what is paused.
    Serve { right: LeaseScope, epoch: u64, until_ns: u64 },
    /// The lease was not renewed in time, but may still be: freeze the service, or remove the floating address. The
    /// lease file keeps its deadline.
    Pause { right: LeaseScope, epoch: u64 },
    /// The epoch is over here: end it in the lease file, kill the service, then call [`Holder::record_fenced`].
    Fence { right: LeaseScope, epoch: u64, reason: &'static str },
}

/// The state of a right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseStatus {
    Held {
        epoch: u64,
        until_ns: u64,
    },
    /// The lease has run out, and goes on if the leader grants the same epoch again.
    Paused {
        epoch: u64,
    },
    Fencing {
        epoch: u64,
    },
    /// The lease has ended, or was never held.
    None,
}

impl Holder {
    /// Returns the holder of a radiator without leases. Its daemon counts as having responded now.
    pub fn new(node: NodeId, timing: Timing, now_ns: u64) -> Self {
        Self {
            node,
            timing,
            leases: BTreeMap::new(),
            ended: BTreeMap::new(),
            daemon_responded_ns: now_ns,
            asleep_ns: None,
            extension: None,
        }
    }

    /// Continues a lease that an earlier guard of this radiator published. If it has run out, the next
    /// [`Holder::tick`] pauses it, or fences it after [`PAUSE_MAX`].
    pub fn resume(&mut self, right: LeaseScope, epoch: u64, until_ns: u64) {
        if until_ns == 0 {
            self.ended.insert(right, epoch);
        } else {
            self.leases.insert(right, HeldLease::serving(epoch, until_ns));
        }
    }

    pub fn record_daemon_response(&mut self, now_ns: u64) {
        self.daemon_responded_ns = self.daemon_responded_ns.max(now_ns);
    }

    /// Whether the daemon has responded within `daemon_absent_timeout_ms`.
    pub fn daemon_alive(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.daemon_responded_ns) <= self.timing.daemon_absent_timeout_ms * MS
    }

    /// The request to send to the leader now. Every request contains the rights that ended here, because no answer
    /// confirms that the leader has received them.
    pub fn request(&self, now_ns: u64) -> LeaseRequest {
        let mut request = LeaseRequest {
            node: self.node,
            daemon_alive: self.daemon_alive(now_ns),
            extension: self.extension,
            ..LeaseRequest::default()
        };

        for (right, epoch) in &self.ended {
            match right {
                LeaseScope::Service(name) => {
                    request.returned.insert(name.clone(), *epoch);
                }
                LeaseScope::Address => request.returned_address = Some(*epoch),
            }
        }

        for right in self.leases.keys() {
            match (right, self.status(right, now_ns)) {
                (LeaseScope::Service(name), LeaseStatus::Paused { epoch }) => {
                    request.paused.insert(name.clone(), epoch);
                }
                (LeaseScope::Address, LeaseStatus::Paused { epoch }) => request.paused_address = Some(epoch),
                (LeaseScope::Address, LeaseStatus::Held { epoch, .. }) => request.held_address = Some(epoch),
                _ => {}
            }
        }
        request
    }

    /// Handles the leader's response to the request sent at `sent_ns`. Late responses do no harm: the lease counts
    /// from the request, and an epoch that ended here stays ended.
    pub fn handle_grant(&mut self, sent_ns: u64, now_ns: u64, grant: &LeaseGrant) -> Vec<HolderAction> {
        let fence_ns = self.timing.fence_ms * MS;

        // Only the latest notice of an extension counts, because responses may overtake one another.
        self.extension = self.extension.max(grant.extension);
        let usual_ms = grant.lease_ms.min(self.timing.lease_ms);
        let (lease_ms, mut changes) = match grant.extension.filter(|notice| Some(*notice) == self.extension) {
            Some(notice) if notice.is_over => (usual_ms, self.shorten(now_ns + usual_ms * MS - fence_ns / 2)),
            Some(_) => (self.timing.extended_lease_ms(), Vec::new()),
            None => (usual_ms, Vec::new()),
        };

        // An epoch that is over stays so, however late the response is.
        for (right, epoch) in rights(&grant.lost, grant.lost_address) {
            changes.extend(self.fence_up_to(&right, epoch, "the home has gone on without it"));
        }

        // The pause begins fence_ms before the lease ends, and the right to serve ends half-way between the two, so
        // that an operation that was checked at the last moment still ends in time.
        let end_ns = sent_ns.saturating_add(lease_ms * MS);
        let until_ns = end_ns.saturating_sub(fence_ns / 2);
        if !self.daemon_alive(now_ns) || now_ns.saturating_add(fence_ns) >= end_ns {
            return changes;
        }

        for (right, epoch) in rights(&grant.services, grant.address) {
            if self.has_ended(&right, epoch) {
                continue;
            }
            match self.leases.get_mut(&right) {
                Some(lease) if lease.stage == Stage::Fencing || lease.epoch > epoch => {}
                // The newer epoch is taken up once the service of the older one is dead.
                Some(lease) if lease.epoch < epoch => {
                    changes.push(lease.fence(&right, "a newer epoch began"))
                }
                Some(lease) if until_ns <= lease.serve_until_ns => {}
                Some(lease) if now_ns >= lease.pause_end_ns(&self.timing) => {}
                // Any other radiator would have needed a newer epoch, so none has served during a pause.
                _ => {
                    self.leases.insert(right.clone(), HeldLease::serving(epoch, until_ns));
                    changes.push(HolderAction::Serve { right, epoch, until_ns });
                }
            }
        }
        changes
    }

    /// Cuts every lease that is being served down to `until_ns`.
    fn shorten(&mut self, until_ns: u64) -> Vec<HolderAction> {
        let serving = self.leases.iter_mut().filter(|(_, lease)| lease.stage == Stage::Serving);
        let long = serving.filter(|(_, lease)| lease.serve_until_ns > until_ns);
        let shorten = |(right, lease): (&LeaseScope, &mut HeldLease)| {
            lease.serve_until_ns = until_ns;
            HolderAction::Serve { right: right.clone(), epoch: lease.epoch, until_ns }
        };
        long.map(shorten).collect()
    }

    /// Returns what has to be paused or fenced now. `asleep_ns` is BOOTTIME - MONOTONIC: if it has grown, the machine
    /// slept, and all leases from before are dropped.
    pub fn tick(&mut self, now_ns: u64, asleep_ns: u64) -> Vec<HolderAction> {
        let has_slept = self.asleep_ns.is_some_and(|before| asleep_ns > before + SLEEP_THRESHOLD_NS);
        self.asleep_ns = Some(self.asleep_ns.map_or(asleep_ns, |before| before.max(asleep_ns)));

        let mut changes = Vec::new();
        for (right, lease) in self.leases.iter_mut().filter(|(_, lease)| lease.stage != Stage::Fencing) {
            if has_slept {
                changes.push(lease.fence(right, "the machine slept"));
            } else if now_ns >= lease.pause_end_ns(&self.timing) {
                changes.push(lease.fence(right, "it was paused for too long"));
            } else if lease.stage == Stage::Serving && now_ns >= lease.pause_ns(&self.timing) {
                lease.stage = Stage::Paused;
                changes.push(HolderAction::Pause { right: right.clone(), epoch: lease.epoch });
            }
        }
        changes
    }

    /// Returns the next time at which [`Holder::tick`] has to pause or fence something if nothing is renewed.
    pub fn due_ns(&self) -> Option<u64> {
        let due_ns = |lease: &HeldLease| match lease.stage {
            Stage::Serving => Some(lease.pause_ns(&self.timing)),
            Stage::Paused => Some(lease.pause_end_ns(&self.timing)),
            Stage::Fencing => None,
        };
        self.leases.values().filter_map(due_ns).min()
    }

    /// Records that nothing of that epoch runs here any more. The next request releases the epoch.
    pub fn record_fenced(&mut self, right: &LeaseScope, epoch: u64) {
        if self.leases.get(right).is_some_and(|lease| lease.epoch <= epoch) {
            self.leases.remove(right);
        }
        let ended = self.ended.entry(right.clone()).or_insert(epoch);
        *ended = (*ended).max(epoch);
    }

    /// Records that the daemon has stopped the service cleanly. This does the same as [`Holder::record_fenced`], but
    /// has no effect and returns `false` while the epoch is being fenced: then the guard itself must see the service
    /// end.
    pub fn release(&mut self, right: &LeaseScope, epoch: u64) -> bool {
        let is_fencing =
            self.leases.get(right).is_some_and(|lease| lease.stage == Stage::Fencing && lease.epoch <= epoch);
        if is_fencing {
            return false;
        }

        self.record_fenced(right, epoch);
        true
    }

    /// Begins to fence that epoch, or an older one, whether it is held or paused.
    pub fn give_up(&mut self, right: &LeaseScope, epoch: u64) -> Vec<HolderAction> {
        self.fence_up_to(right, epoch, "it was given up").into_iter().collect()
    }

    fn fence_up_to(&mut self, right: &LeaseScope, epoch: u64, reason: &'static str) -> Option<HolderAction> {
        let lease = self.leases.get_mut(right)?;
        if lease.stage == Stage::Fencing || lease.epoch > epoch {
            return None;
        }
        Some(lease.fence(right, reason))
    }

    /// The present state of a right.
    pub fn status(&self, right: &LeaseScope, now_ns: u64) -> LeaseStatus {
        let Some(&HeldLease { epoch, serve_until_ns: until_ns, stage }) = self.leases.get(right) else {
            return LeaseStatus::None;
        };
        match stage {
            Stage::Serving if until_ns > now_ns => LeaseStatus::Held { epoch, until_ns },
            Stage::Serving | Stage::Paused => LeaseStatus::Paused { epoch },
            Stage::Fencing => LeaseStatus::Fencing { epoch },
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

    /// All rights that are held, paused or being fenced.
    pub fn scopes(&self) -> impl Iterator<Item = &LeaseScope> {
        self.leases.keys()
    }
}

/// The services and the address of a message, each with its epoch.
fn rights(
    services: &BTreeMap<ServiceName, u64>,
    address: Option<u64>,
) -> impl Iterator<Item = (LeaseScope, u64)> {
    let services = services.iter().map(|(name, epoch)| (LeaseScope::Service(name.clone()), *epoch));
    services.chain(address.map(|epoch| (LeaseScope::Address, epoch)))
}

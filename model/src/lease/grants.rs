//! The leader's side: which leases it granted, and whether one may still be held.

use super::extension::OpenExtension;
use super::{LeaseScope, MS};
use crate::command::Command;
use crate::name::{NodeId, ServiceName, UnixMs};
use crate::state::{Role, State};
use crate::telemetry::{LeaseGrant, LeaseRequest, LeaseState, Observed};
use crate::timing::Timing;
use std::collections::BTreeMap;

/// How long a leader goes on granting the floating address to the radiator from which it was taken.
pub const ADDRESS_DRAIN_MAX_MS: u64 = 40_000;

/// How long a radiator that answers may take to request a lease that has run out. On slow machines it has as long as a
/// lease lasts.
const RENEWAL_TIMEOUT_MS: u64 = 2_000;

/// Whether the holder of the floating address in that epoch may keep it until its waiting clients are served: the
/// address is on its way to another radiator, which gets it only after that lease has ended.
pub fn may_drain_address(state: &State, epoch: u64) -> bool {
    state.address.holder.is_none()
        && state.address.epoch.checked_sub(1) == Some(epoch)
        && state.spec().is_some_and(|spec| spec.address.is_some())
        && state.superseded_by().is_none()
}

/// How a leader got its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TermStart {
    /// By an election: every voter had not heard from a leader for `election_max_ms`. A voter that just started waits
    /// as long before it votes.
    Elected,
    /// By transfer, by rescue, or as the only voter after a restart: an earlier leader may have granted leases until
    /// just now.
    Handed,
}

/// The leases that one leader knows of. Every term starts with a new one.
#[derive(Debug, Clone)]
pub struct GrantedLeases {
    timing: Timing,
    /// Leases of an earlier leader may be held until this time.
    fresh_until_ns: u64,
    granted: BTreeMap<LeaseScope, Granted>,
    returned: BTreeMap<LeaseScope, u64>,
    /// Epochs that are about to be raised, and therefore no longer granted.
    barred: BTreeMap<LeaseScope, Bar>,
    /// Since when each radiator that could request its leases has been answering, in nanoseconds.
    answering: BTreeMap<NodeId, u64>,
    is_in_grace: bool,
    draining: Option<AddressDrain>,
    extension: Option<OpenExtension>,
    /// The number of the extension that this leader has proposed.
    own_extension: Option<u64>,
}

/// An epoch of the floating address that is being drained.
#[derive(Debug, Clone, Copy)]
struct AddressDrain {
    epoch: u64,
    since_ns: u64,
}

#[derive(Debug, Clone, Copy)]
struct Granted {
    epoch: u64,
    until_ns: u64,
}

#[derive(Debug, Clone, Copy)]
struct Bar {
    epoch: u64,
    /// How many proposals that raise the epoch may be in the log.
    proposals: u64,
}

impl GrantedLeases {
    /// Returns the record of a leader whose term began at `now_ns`.
    pub fn begin(timing: Timing, now_ns: u64, beginning: TermStart) -> Self {
        let spent_ms = match beginning {
            TermStart::Elected => timing.election_max_ms,
            TermStart::Handed => 0,
        };
        let wait_ms = (timing.lease_ms + timing.margin_ms).saturating_sub(spent_ms);

        Self {
            timing,
            fresh_until_ns: now_ns.saturating_add(wait_ms * MS),
            granted: BTreeMap::new(),
            returned: BTreeMap::new(),
            barred: BTreeMap::new(),
            answering: BTreeMap::new(),
            is_in_grace: false,
            draining: None,
            extension: None,
            own_extension: None,
        }
    }

    /// Records that all leases of earlier leaders were requested before `quiet_ns`. This may be called at any time,
    /// and can only shorten the wait.
    pub fn earlier_leaders_silent_since(&mut self, quiet_ns: u64) {
        let until_ns = quiet_ns.saturating_add((self.timing.lease_ms + self.timing.margin_ms) * MS);
        self.fresh_until_ns = self.fresh_until_ns.min(until_ns);
    }

    /// Records the state's extension. Call it before any other use, with the latest state. Until that state has all
    /// that earlier leaders committed, no [`LeaseState::Ended`] is reliable.
    pub fn observe(&mut self, state: &State, now_ns: u64) {
        let is_own = self.own_extension == Some(state.lease_extension.number);
        let extension = OpenExtension::of(state, is_own, now_ns);
        if extension.as_ref().map(|it| it.notice) != self.extension.as_ref().map(|it| it.notice) {
            self.extension = extension;
        }
    }

    /// Records which radiators may be about to renew a lease that has run out. Call it for each plan.
    pub fn observe_members(&mut self, observed: &Observed, now_ns: u64) {
        self.is_in_grace = observed.is_in_grace;

        let lacks_guard =
            |node: &NodeId| observed.reports.get(node).is_some_and(|it| it.missing_guard.is_some());
        let responsive = observed.silent_ms.iter().filter(|(_, ms)| **ms <= self.timing.lease_ms / 2);
        let able = responsive.map(|(node, _)| *node).filter(|node| !lacks_guard(node));
        self.answering =
            able.map(|node| (node, self.answering.get(&node).copied().unwrap_or(now_ns))).collect();
    }

    /// Once the returned command is applied, this leader grants long leases for the rest of its term.
    pub fn begin_extension(&mut self, state: &State) -> Command {
        let number = state.lease_extension.number + 1;
        self.own_extension = Some(number);
        Command::ExtendLeases { number }
    }

    pub fn is_extension_confirmed(&self) -> bool {
        self.extension.as_ref().is_none_or(|it| it.all_confirmed_ns().is_some())
    }

    /// The command that ends an earlier leader's extension, once that is safe.
    pub fn end_extension(&self, now_ns: u64) -> Option<Command> {
        self.extension.as_ref()?.end(&self.timing, now_ns)
    }

    /// Answers a request received at `received_ns`. Call it only after a quorum round that began after that, with the
    /// state applied up to it. It grants a right only if the radiator is the active in the current epoch, has not
    /// released that epoch, and the epoch is not about to be raised. The one exception is an address that is drained.
    pub fn grant(
        &mut self,
        state: &State,
        request: &LeaseRequest,
        received_ns: u64,
        at_ms: UnixMs,
    ) -> LeaseGrant {
        self.record_releases(state, request);

        let mut grant = LeaseGrant {
            lease_ms: self.timing.lease_ms,
            members: state.members.iter().map(|(node, member)| (*node, member.address)).collect(),
            at_ms,
            extension: self.extension.as_mut().and_then(|it| it.respond(request, received_ns)),
            lost: request.paused.clone(),
            lost_address: request.paused_address.filter(|epoch| *epoch < state.address.epoch),
            ..LeaseGrant::default()
        };
        // A service that was recorded as stopped keeps its epoch, but starts again only in a newer one.
        grant.lost.retain(|name, epoch| {
            !state.is_active_on(name, request.node) || state.services[name].epoch > *epoch
        });

        let is_radiator = state.members.get(&request.node).is_some_and(|m| m.role == Role::Radiator);
        if !is_radiator || !request.daemon_alive {
            return grant;
        }

        for (name, service) in &state.services {
            let is_active = service.active == Some(request.node);
            if is_active && self.record_grant(LeaseScope::Service(name.clone()), service.epoch, received_ns) {
                grant.services.insert(name.clone(), service.epoch);
            }
        }

        let epoch = if state.address.holder == Some(request.node) {
            Some(state.address.epoch)
        } else {
            request.held_address.filter(|held| self.is_draining(state, *held, received_ns))
        };
        if let Some(epoch) = epoch
            && self.record_grant(LeaseScope::Address, epoch, received_ns)
        {
            grant.address = Some(epoch);
        }
        grant
    }

    /// Whether the address may still be drained in that epoch. The time counts from the first call.
    fn is_draining(&mut self, state: &State, epoch: u64, now_ns: u64) -> bool {
        if !may_drain_address(state, epoch) {
            return false;
        }

        let since_ns = match self.draining {
            Some(drain) if drain.epoch == epoch => drain.since_ns,
            _ => now_ns,
        };
        self.draining = Some(AddressDrain { epoch, since_ns });
        now_ns.saturating_sub(since_ns) < ADDRESS_DRAIN_MAX_MS * MS
    }

    /// Records what a radiator releases; this needs no quorum round. Returns whether anything is new, because every
    /// request repeats it.
    pub fn record_releases(&mut self, state: &State, request: &LeaseRequest) -> bool {
        let mut is_new = false;
        for (name, epoch) in &request.returned {
            // An epoch has only one active, so a radiator that releases the current one held it.
            let is_current = state.services.get(name).is_some_and(|service| {
                service.epoch == *epoch && service.active.is_none_or(|active| active == request.node)
            });
            if is_current {
                is_new |= self.record_returned(LeaseScope::Service(name.clone()), *epoch);
            }
        }

        if let Some(epoch) = request.returned_address {
            let address = &state.address;
            let is_current =
                address.epoch == epoch && address.holder.is_none_or(|holder| holder == request.node);
            // Raising the epoch takes the address from its holder, so the holder releases an older one.
            if is_current || epoch < address.epoch {
                is_new |= self.record_returned(LeaseScope::Address, epoch);
            }
        }
        is_new
    }

    fn record_returned(&mut self, right: LeaseScope, epoch: u64) -> bool {
        let known = self.returned.entry(right).or_default();
        let is_new = epoch > *known;
        *known = (*known).max(epoch);
        is_new
    }

    /// Whether a request only renews leases that this leader granted before: then its answer may be delayed a little,
    /// because no service waits for it to start.
    pub fn only_renews(&self, state: &State, node: NodeId) -> bool {
        let is_granted =
            |right: LeaseScope, epoch: u64| self.granted.get(&right).is_some_and(|g| g.epoch == epoch);
        let services = state.services.iter().filter(|(_, service)| service.active == Some(node));
        let mut services = services.map(|(name, service)| (LeaseScope::Service(name.clone()), service.epoch));
        services.all(|(right, epoch)| is_granted(right, epoch))
            && (state.address.holder != Some(node) || is_granted(LeaseScope::Address, state.address.epoch))
    }

    /// Whether this leader no longer grants that epoch.
    fn is_over(&self, right: &LeaseScope, epoch: u64) -> bool {
        let is_returned = self.returned.get(right).is_some_and(|returned| *returned >= epoch);
        let is_barred = self.barred.get(right).is_some_and(|bar| bar.epoch >= epoch);
        is_returned || is_barred
    }

    fn record_grant(&mut self, right: LeaseScope, epoch: u64, received_ns: u64) -> bool {
        if self.is_over(&right, epoch) {
            return false;
        }

        let until_ns = received_ns.saturating_add((self.timing.lease_ms + self.timing.margin_ms) * MS);
        let entry = self.granted.entry(right).or_insert(Granted { epoch, until_ns });
        *entry = Granted { epoch: entry.epoch.max(epoch), until_ns: entry.until_ns.max(until_ns) };
        true
    }

    /// Whether a right may still be held in `epoch` or an older one. Epoch 0 means that it never was. A paused lease
    /// has ended in this sense: it is safe to bar.
    pub fn lease(&self, right: &LeaseScope, epoch: u64, now_ns: u64) -> LeaseState {
        if epoch == 0 || self.returned.get(right).is_some_and(|returned| *returned >= epoch) {
            return LeaseState::Ended;
        }

        // The address's epoch is raised to take it from its holder, so once the last granted epoch is released, no
        // radiator holds it. (A service's epoch is raised for the new active, which needs time to ask.)
        let is_given_back = |granted: &Granted| {
            *right == LeaseScope::Address && self.returned.get(right).is_some_and(|r| *r >= granted.epoch)
        };
        let is_held = self.granted.get(right).is_some_and(|g| g.until_ns > now_ns && !is_given_back(g));
        let may_be_long = self.extension.is_some() && !self.granted.get(right).is_some_and(is_given_back);

        if is_held || may_be_long || now_ns < self.fresh_until_ns {
            LeaseState::MayBeHeld
        } else {
            LeaseState::Ended
        }
    }

    /// The lease of a service, for the planner.
    pub fn lease_of(&self, state: &State, service: &ServiceName, now_ns: u64) -> LeaseState {
        let (epoch, active) = state.services.get(service).map_or((0, None), |s| (s.epoch, s.active));
        self.lease_with_pause(&LeaseScope::Service(service.clone()), epoch, active, now_ns)
    }

    /// The lease of the floating address, for the planner. In epoch 0 it has ended.
    pub fn lease_of_address(&self, state: &State, now_ns: u64) -> LeaseState {
        self.lease_with_pause(&LeaseScope::Address, state.address.epoch, state.address.holder, now_ns)
    }

    fn lease_with_pause(
        &self,
        right: &LeaseScope,
        epoch: u64,
        holder: Option<NodeId>,
        now_ns: u64,
    ) -> LeaseState {
        let lease = self.lease(right, epoch, now_ns);
        let has_run_out = lease == LeaseState::Ended && !self.is_over(right, epoch);
        if has_run_out
            && holder.is_some_and(|holder| self.is_in_grace || self.may_be_asking(right, holder, now_ns))
        {
            LeaseState::Paused
        } else {
            lease
        }
    }

    /// Whether the guard's request may be on its way: a heartbeat's answer can overtake it when a link returns.
    fn may_be_asking(&self, right: &LeaseScope, holder: NodeId, now_ns: u64) -> bool {
        let Some(answering_ns) = self.answering.get(&holder) else { return false };
        let run_out_ns = self.granted.get(right).map_or(self.fresh_until_ns, |granted| granted.until_ns);
        now_ns < run_out_ns.max(*answering_ns) + RENEWAL_TIMEOUT_MS.max(self.timing.lease_ms) * MS
    }

    /// Whether the address can no longer be held in its current epoch, because that was released or barred.
    pub fn address_given_back(&self, state: &State) -> bool {
        self.is_over(&LeaseScope::Address, state.address.epoch)
    }

    /// Call this immediately before proposing a command that raises this epoch because of [`LeaseState::Ended`]: from
    /// then on the epoch is no longer granted, even if its old active asks again. If it returns false the lease may be
    /// held after all: don't propose. Propose only in the same term, because another leader may have granted the
    /// lease.
    #[must_use]
    pub fn stop_granting(&mut self, right: LeaseScope, epoch: u64, now_ns: u64) -> bool {
        if self.lease(&right, epoch, now_ns) != LeaseState::Ended {
            return false;
        }

        let earlier = self.barred.get(&right).filter(|bar| bar.epoch == epoch).map_or(0, |bar| bar.proposals);
        self.barred.insert(right, Bar { epoch, proposals: earlier + 1 });
        true
    }

    /// Call this if the proposal has certainly not reached the log. The epoch is granted again, unless an earlier
    /// proposal may be in the log.
    pub fn withdraw_proposal(&mut self, right: &LeaseScope) {
        match self.barred.get_mut(right) {
            Some(bar) if bar.proposals > 1 => bar.proposals -= 1,
            _ => self.resume_granting(right),
        }
    }

    /// Call this if the proposal was applied and refused, after any earlier one. The epoch may then be granted again.
    pub fn resume_granting(&mut self, right: &LeaseScope) {
        self.barred.remove(right);
    }

    /// Returns when all leases of earlier leaders have ended.
    pub fn earlier_leases_end_ns(&self) -> u64 {
        self.fresh_until_ns
    }

    /// Returns when the next lease ends if it is not renewed. The planner should run again then.
    pub fn next_end_ns(&self, now_ns: u64) -> Option<u64> {
        let ends = self.granted.values().map(|granted| granted.until_ns).chain([self.fresh_until_ns]);
        ends.filter(|end| *end > now_ns).min()
    }

    /// Drops rights of services that no longer exist.
    pub fn prune(&mut self, state: &State) {
        let exists = |right: &LeaseScope| match right {
            LeaseScope::Service(name) => state.services.contains_key(name),
            LeaseScope::Address => true,
        };
        self.returned.retain(|right, _| exists(right));
        self.barred.retain(|right, _| exists(right));
    }
}

//! Decides when this radiator gives back a floating address that the home has taken from it: once the ingress has served
//! the clients that wait there.

use std::time::{Duration, Instant};
use thermidor_fence::lease_page::ADDRESS;
use thermidor_ingress::{DrainStatus, LeavingAddress};
use thermidor_machine::guard::StatusReply;
use thermidor_model::lease::may_drain_address;
use thermidor_model::state::Phase;
use thermidor_model::{NodeId, State};
use thermidor_planner::placement::moves_with_address;

/// How long the ingress may take to begin draining. If it has not begun by then, it does not run. An ingress that
/// drains has its own limit, and so has the leader.
const DRAIN_START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct AddressRelease {
    /// The address that is being drained, and since when.
    leaving: Option<(LeavingAddress, Instant)>,
}

impl AddressRelease {
    /// The address that is being drained, for the routing table.
    pub fn leaving(&self) -> Option<LeavingAddress> {
        self.leaving.map(|(address, _)| address)
    }

    /// Returns the epoch that is to be given back now. `drain` is what the ingress has reported.
    pub fn advance(
        &mut self,
        state: &State,
        node: NodeId,
        guard: &StatusReply,
        drain: Option<DrainStatus>,
        now: Instant,
    ) -> Option<u64> {
        let before = self.leaving.take();
        let lease = guard.leases.iter().find(|lease| lease.name == ADDRESS)?;
        // The guard may have a lease that the state applied here does not show yet.
        if state.address.holder == Some(node) || state.address.epoch < lease.epoch {
            return None;
        }

        let before = before.filter(|(address, _)| address.epoch == lease.epoch);
        if lease.remaining_ms == 0 {
            // New clients are held back until the address is gone.
            self.leaving = before;
            return None;
        }

        let Some(declared) = state.spec().and_then(|spec| spec.address) else { return Some(lease.epoch) };
        if !may_drain_address(state, lease.epoch) {
            return Some(lease.epoch);
        }

        let (address, since) =
            before.unwrap_or((LeavingAddress { ip: declared.ip, epoch: lease.epoch }, now));
        self.leaving = Some((address, since));
        let is_due = match drain {
            Some(drain) if drain.address == address => drain.is_done,
            _ => now - since >= DRAIN_START_TIMEOUT,
        };
        is_due.then_some(lease.epoch)
    }
}

/// Begins the drain as soon as the service that takes the address along begins to stop. The home takes the address a
/// moment later, when the clients that the stop has cut would be back already.
#[derive(Debug, Default)]
pub struct EarlyDrain {
    /// The address as this radiator has held it, until [`AddressRelease`] drains it.
    held: Option<LeavingAddress>,
}

impl EarlyDrain {
    /// Returns the address to drain, for the routing table. `released` is [`AddressRelease::leaving`].
    pub fn leaving(
        &mut self,
        state: &State,
        node: NodeId,
        released: Option<LeavingAddress>,
    ) -> Option<LeavingAddress> {
        if state.address.holder != Some(node) {
            self.held = self.held.filter(|held| released.is_none() && may_drain_address(state, held.epoch));
            return released.or(self.held);
        }

        let declared = state.spec().and_then(|spec| spec.address);
        self.held = declared.map(|declared| LeavingAddress { ip: declared.ip, epoch: state.address.epoch });
        let is_stopping = |name| state.services.get(name).is_some_and(|service| service.phase != Phase::Run);
        let is_leaving = moves_with_address(state).is_some_and(|(name, to)| to != node && is_stopping(name));
        if is_leaving { released.or(self.held) } else { released }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_machine::guard::StatusLease;
    use thermidor_model::Command;
    use thermidor_model::placement::StopReason;
    use thermidor_model::spec::{AddressSpec, HomeSpec, PortSpec};
    use thermidor_model::state::Address;
    use thermidor_model::testing::{declare, done, home_spec, joined, mail, serving_home};

    fn leaving() -> LeavingAddress {
        LeavingAddress { ip: "10.0.0.50".parse().unwrap(), epoch: 7 }
    }

    fn home(epoch: u64, holder: Option<NodeId>) -> State {
        let mut state = joined(3);
        let address = Some(AddressSpec { ip: leaving().ip, prefix: 24 });
        let declared = declare(&state, HomeSpec { address, ..home_spec(3) });
        done(&mut state, declared);
        state.address = Address { epoch, holder };
        state
    }

    /// A guard with the lease of epoch 7.
    fn guard(remaining_ms: u64) -> StatusReply {
        let lease = StatusLease { name: ADDRESS.into(), epoch: 7, remaining_ms, cgroup: None, pid: None };
        StatusReply { leases: vec![lease], ..StatusReply::default() }
    }

    #[test]
    fn the_address_is_given_back_once_it_is_drained_and_leaves_the_table_once_it_is_gone() {
        let mut release = AddressRelease::default();
        let state = home(8, None);
        let now = Instant::now();
        let drain = |is_done| Some(DrainStatus { address: leaving(), is_done });
        assert_eq!(release.advance(&state, 1, &guard(500), None, now), None);
        assert_eq!(release.leaving(), Some(leaving()));

        let later = now + DRAIN_START_TIMEOUT;
        assert_eq!(release.advance(&state, 1, &guard(500), drain(false), later), None);
        assert_eq!(release.advance(&state, 1, &guard(500), None, later), Some(7), "no ingress drains it");
        assert_eq!(release.advance(&state, 1, &guard(500), drain(true), now), Some(7));
        assert_eq!(release.advance(&state, 1, &guard(0), drain(true), now), None);
        assert_eq!(release.leaving(), Some(leaving()), "it is being removed");
        assert_eq!(release.advance(&state, 1, &StatusReply::default(), drain(true), now), None);
        assert_eq!(release.leaving(), None);
    }

    #[test]
    fn the_drain_begins_with_the_stop_of_the_service_and_has_no_gap() {
        let mut early = EarlyDrain::default();
        let mut state = serving_home(3, 1);
        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.address = Some(AddressSpec { ip: leaving().ip, prefix: 24 });
        spec.services.get_mut(&mail()).unwrap().ports =
            vec![PortSpec { published: 25, target: 25, proxy_protocol: false }];
        state.address = Address { epoch: 7, holder: Some(1) };
        assert_eq!(early.leaving(&state, 1, None), None);

        let epoch_was = state.services[&mail()].epoch;
        done(
            &mut state,
            Command::Stop { service: mail(), epoch_was, next: Some(2), reason: StopReason::Requested },
        );
        assert_eq!(early.leaving(&state, 1, None), Some(leaving()));
        assert_eq!(EarlyDrain::default().leaving(&state, 3, None), None, "it does not have the address");

        state.address = Address { epoch: 8, holder: None };
        assert_eq!(early.leaving(&state, 1, None), Some(leaving()));
        assert_eq!(early.leaving(&state, 1, Some(leaving())), Some(leaving()));
        assert_eq!(early.leaving(&state, 1, None), None, "it was given back");
    }

    #[test]
    fn an_older_state_gives_nothing_back_and_an_address_of_another_radiator_goes_at_once() {
        for (state, wanted) in [(home(7, Some(1)), None), (home(6, None), None), (home(9, Some(2)), Some(7))]
        {
            let mut release = AddressRelease::default();
            assert_eq!(release.advance(&state, 1, &guard(500), None, Instant::now()), wanted);
            assert_eq!(release.leaving(), None);
        }
    }
}

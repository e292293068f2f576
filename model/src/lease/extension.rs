//! Longer leases for a planned restart of a home's only voter, during which nobody can renew any.
//!
//! The leader commits the extension before it grants a long lease. For as long as the state has it, no lease ends by
//! time for any leader. A later leader tells the guards to shorten their leases, and removes the extension once all
//! have confirmed that, or once the longest lease is over.

use super::MS;
use crate::command::Command;
use crate::name::NodeId;
use crate::state::{LeaseExtension, State};
use crate::telemetry::{ExtensionNotice, LeaseRequest};
use crate::timing::Timing;
use std::collections::BTreeMap;

/// An extension that is in the state, as one leader knows it.
#[derive(Debug, Clone)]
pub(super) struct OpenExtension {
    pub notice: ExtensionNotice,
    seen_ns: u64,
    /// When each holder first repeated the notice.
    confirmed_ns: BTreeMap<NodeId, Option<u64>>,
}

impl OpenExtension {
    pub fn of(state: &State, is_own: bool, now_ns: u64) -> Option<Self> {
        let LeaseExtension { number, holders } = &state.lease_extension;
        if holders.is_empty() {
            return None;
        }

        // After `rescue` the holders that are no longer members are unplugged.
        let members = holders.iter().filter(|node| state.members.contains_key(node));
        Some(Self {
            notice: ExtensionNotice { number: *number, is_over: !is_own },
            seen_ns: now_ns,
            confirmed_ns: members.map(|node| (*node, None)).collect(),
        })
    }

    /// Returns the notice for the guard that sent this request, or `None` if that guard is not among the holders.
    pub fn respond(&mut self, request: &LeaseRequest, received_ns: u64) -> Option<ExtensionNotice> {
        let confirmed_ns = self.confirmed_ns.get_mut(&request.node)?;
        if request.extension == Some(self.notice) {
            confirmed_ns.get_or_insert(received_ns);
        }
        Some(self.notice)
    }

    /// Returns when the last holder confirmed the notice, or `None` while one of them has not.
    pub fn all_confirmed_ns(&self) -> Option<u64> {
        self.confirmed_ns.values().try_fold(self.seen_ns, |latest, at| Some(latest.max((*at)?)))
    }

    /// Returns the command that ends the extension, once no long lease is left.
    pub fn end(&self, timing: &Timing, now_ns: u64) -> Option<Command> {
        let expired_ns = self.seen_ns + timing.extended_lease_ms() * MS * 21 / 20;
        let shortened_ns = self.all_confirmed_ns().map(|at| at + (timing.lease_ms + timing.margin_ms) * MS);
        let has_ended = expired_ns <= now_ns || shortened_ns.is_some_and(|at| at <= now_ns);
        (self.notice.is_over && has_ended)
            .then_some(Command::EndLeaseExtension { number: self.notice.number })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::{Holder, LeaseScope};
    use crate::telemetry::LeaseGrant;

    #[test]
    fn a_late_answer_does_not_extend_a_lease_that_was_shortened() {
        let mut holder = Holder::new(1, Timing::default(), 0);
        let mut lasts_after = |number, is_over| {
            let extension = Some(ExtensionNotice { number, is_over });
            holder.handle_grant(
                0,
                0,
                &LeaseGrant { extension, address: Some(1), lease_ms: 900, ..LeaseGrant::default() },
            );
            holder.holds(&LeaseScope::Address, 1, 900 * MS)
        };

        let notices = [(1, false), (1, true), (1, false), (2, false), (1, true)];
        assert_eq!(
            notices.map(|(number, is_over)| lasts_after(number, is_over)),
            [true, false, false, true, true]
        );
    }
}

//! The beginning and the end of a [`LeaseExtension`](crate::state::LeaseExtension).

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::refusal::MemberRefusal;
use crate::state::State;

impl State {
    pub(super) fn extend_leases(&mut self, number: u64) -> Applied {
        if number != self.lease_extension.number + 1 {
            return refuse(MemberRefusal::LeasesExtended);
        }

        let actives = self.services.values().filter_map(|service| service.active);
        self.lease_extension.holders.extend(actives.chain(self.address.holder));
        self.lease_extension.number = number;
        Ok(Outcome::Done)
    }

    pub(super) fn end_lease_extension(&mut self, number: u64) -> Applied {
        if number != self.lease_extension.number {
            return refuse(MemberRefusal::LeasesExtended);
        }
        self.lease_extension.holders.clear();
        Ok(Outcome::Done)
    }
}

//! A router forwards to one address, so mail fails over only if the home has a floating one. Decides whether that is
//! missing, and which addresses can be proposed.

use crate::problem::{Problem, ProblemCode};
use crate::spec::{HomeSpec, RecipeSpec};
use std::net::Ipv4Addr;

/// How many addresses are tried.
const CANDIDATES_MAX: usize = 16;

/// Routers and access points often have the last addresses of a network.
const RESERVED_AT_TOP: usize = 4;

pub fn no_floating_address() -> Problem {
    let text = "the home has no floating address, so mail can't be reached while the radiator that the router forwards \
                to is off";
    let hint = "add `address:` to home.yaml, with a free address of the radiators' network, and forward the ports to it";
    Problem::new(ProblemCode::NoFloatingAddress, text).advise(": ", hint)
}

pub fn lacks_floating_address(home: &HomeSpec) -> bool {
    let has_mail = home.services.values().any(|service| matches!(service.recipe, Some(RecipeSpec::Mail(_))));
    has_mail && home.address.is_none() && home.radiators.len() > 1
}

/// An IPv4 network, given by one of its addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LanNetwork {
    pub own: Ipv4Addr,
    pub prefix: u8,
}

impl LanNetwork {
    /// Returns the network address and the broadcast address.
    fn ends(self) -> (u32, u32) {
        let hosts = u32::MAX.checked_shr(self.prefix.into()).unwrap_or(0);
        (self.own.to_bits() & !hosts, self.own.to_bits() | hosts)
    }

    /// Whether a machine in this network can have the address.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        let (first, last) = self.ends();
        first < address.to_bits() && address.to_bits() < last
    }

    /// Returns addresses to propose, the best first. High ones are best, because most routers hand out low ones. In a
    /// large network they are near `own`.
    pub fn candidates(self, taken: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
        let (first, last) = Self { prefix: self.prefix.max(24), ..self }.ends();
        let all = (first.saturating_add(1)..last).rev().map(Ipv4Addr::from_bits);
        all.skip(RESERVED_AT_TOP)
            .filter(|address| *address != self.own && !taken.contains(address))
            .take(CANDIDATES_MAX)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::AddressSpec;
    use crate::testing::{box_volume, home_spec, mail, mail_on};

    #[test]
    fn only_mail_on_several_radiators_lacks_the_address() {
        let with_mail = |radiators| HomeSpec {
            services: [(mail(), mail_on(box_volume()))].into(),
            ..home_spec(radiators)
        };
        let address = Some(AddressSpec { ip: [10, 0, 0, 50].into(), prefix: 24 });
        let homes = [with_mail(2), with_mail(1), home_spec(2), HomeSpec { address, ..with_mail(2) }];
        assert_eq!(homes.map(|home| lacks_floating_address(&home)), [true, false, false, false]);
    }

    #[test]
    fn candidates_are_high_addresses_of_the_network_that_no_member_has() {
        let network = |prefix| LanNetwork { own: [10, 0, 3, 9].into(), prefix };
        let ends = |prefix| {
            let all = network(prefix).candidates(&[[10, 0, 3, 249].into()]);
            assert!(all.iter().all(|address| network(prefix).contains(*address) && address.octets()[2] == 3));
            Vec::from_iter(all.iter().take(3).map(|address| address.octets()[3]))
        };

        assert_eq!(
            [ends(24), ends(16), ends(0), ends(28)],
            [[250, 248, 247], [250, 248, 247], [250, 248, 247], [10, 8, 7]]
        );
        assert!(ends(30).is_empty() && ends(32).is_empty());

        let has = [[10, 0, 3, 0], [10, 0, 3, 1], [10, 0, 3, 255], [10, 0, 4, 1]]
            .map(|address| network(24).contains(address.into()));
        assert_eq!(has, [false, true, false, false]);
    }
}

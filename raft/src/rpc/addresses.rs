//! Where the members are: their addresses in the home's state, and those at which they were found in the local network
//! since. All connections of a process share them.

use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use thermidor_model::NodeId;

/// The most addresses that are taken from one announcement.
const ANNOUNCED_MAX: usize = 4;
/// The most candidates of one member; the oldest one goes first.
const CANDIDATES_MAX: usize = 8;

struct MemberAddresses {
    /// The address in the home's state.
    address: SocketAddr,
    /// The addresses that the member has signed, or that a person has given.
    candidates: Vec<SocketAddr>,
    /// The addresses of the last announcement without a signature, which may be anybody's.
    unsigned: Vec<SocketAddr>,
}

impl MemberAddresses {
    fn at(address: SocketAddr) -> Self {
        Self { address, candidates: Vec::new(), unsigned: Vec::new() }
    }

    /// The announced addresses that are worth a try: none if the known one is among them.
    fn worth_trying(&self, mut announced: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let count = if announced.contains(&self.address) { 0 } else { ANNOUNCED_MAX };
        announced.truncate(count);
        announced
    }
}

/// The members' addresses.
#[derive(Clone, Default)]
pub(crate) struct Addresses(Arc<RwLock<BTreeMap<NodeId, MemberAddresses>>>);

impl Addresses {
    /// Takes the addresses from the home's state. A member whose address is unchanged keeps its discovered addresses.
    pub(crate) fn set(&self, members: BTreeMap<NodeId, SocketAddr>) {
        let mut known = self.0.write();
        let updated = members.into_iter().map(|(node, address)| {
            let before = known.remove(&node).filter(|before| before.address == address);
            (node, before.unwrap_or_else(|| MemberAddresses::at(address)))
        });
        *known = updated.collect();
    }

    /// Adds the address of an unknown member, from Raft's own membership.
    pub(crate) fn suggest(&self, node: NodeId, address: SocketAddr) {
        let mut known = self.0.write();
        known.entry(node).or_insert_with(|| MemberAddresses::at(address));
    }

    /// Adds addresses that a member has signed, or that a person has given. They are only tried: who answers there must
    /// prove to be the member. Earlier ones stay, since anybody can repeat an old signed announcement. Returns whether
    /// any is new.
    pub(crate) fn add_candidates(&self, node: NodeId, addresses: Vec<SocketAddr>) -> bool {
        let mut known = self.0.write();
        let Some(member) = known.get_mut(&node) else { return false };
        let mut new = member.worth_trying(addresses);
        new.retain(|address| !member.candidates.contains(address));
        member.candidates.extend_from_slice(&new);
        let surplus = member.candidates.len().saturating_sub(CANDIDATES_MAX);
        member.candidates.drain(..surplus);
        !new.is_empty()
    }

    /// Sets the addresses of an announcement without a signature, which replaces only the previous unsigned one.
    /// Returns whether any is new.
    pub(crate) fn set_unsigned(&self, node: NodeId, addresses: Vec<SocketAddr>) -> bool {
        let mut known = self.0.write();
        let Some(member) = known.get_mut(&node) else { return false };
        let new = member.worth_trying(addresses);
        let changed = new.iter().any(|address| !member.unsigned.contains(address));
        member.unsigned = new;
        changed
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.read().get(&node).map(|member| member.address)
    }

    /// Returns the address for an attempt to reach a member. Even attempts use the known address, and odd ones use the
    /// discovered addresses in turn.
    pub(crate) fn address_for_attempt(&self, node: NodeId, attempt: usize) -> Option<SocketAddr> {
        let known = self.0.read();
        let member = known.get(&node)?;
        if attempt.is_multiple_of(2) {
            return Some(member.address);
        }

        let mut others = member.candidates.iter().chain(&member.unsigned);
        let count = (member.candidates.len() + member.unsigned.len()).max(1);
        Some(others.nth(attempt / 2 % count).copied().unwrap_or(member.address))
    }

    /// Like [`Self::address_for_attempt`], for the member on this machine, which is reached even without a network.
    pub(crate) fn local_address_for_attempt(&self, node: NodeId, attempt: usize) -> Option<SocketAddr> {
        let address = self.get(node)?;
        let here: IpAddr = match address.ip() {
            ip if ip.is_loopback() || attempt % 2 == 1 => ip,
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        Some(SocketAddr::new(here, address.port()))
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, SocketAddr> {
        let known = self.0.read();
        known.iter().map(|(node, member)| (*node, member.address)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_found_address_is_tried_in_turn_until_the_state_has_a_new_one() {
        let addresses = Addresses::default();
        let old = at("192.168.1.11:7470");
        let new = at("192.168.178.20:7470");
        assert!(!addresses.add_candidates(2, vec![new]), "nobody knows a member 2");

        addresses.set([(2, old)].into());
        assert_eq!(
            (addresses.address_for_attempt(2, 0), addresses.address_for_attempt(2, 1)),
            (Some(old), Some(old))
        );
        assert!(!addresses.add_candidates(2, vec![old, new]), "it is where it was");
        assert!(addresses.add_candidates(2, vec![new]));
        assert!(!addresses.add_candidates(2, vec![new]), "known already");
        assert_eq!(
            (addresses.address_for_attempt(2, 0), addresses.address_for_attempt(2, 1)),
            (Some(old), Some(new))
        );

        addresses.set([(2, old), (3, at("192.168.1.12:7470"))].into());
        assert_eq!(addresses.address_for_attempt(2, 3), Some(new), "the state has not changed");
        assert_eq!(addresses.all()[&2], old);

        addresses.set([(2, new)].into());
        assert_eq!((addresses.address_for_attempt(2, 1), addresses.get(3)), (Some(new), None));
    }

    #[test]
    fn neither_unsigned_nor_repeated_announcements_displace_a_signed_one() {
        let addresses = Addresses::default();
        let old = at("192.168.1.11:7470");
        let older = at("192.168.0.11:7470");
        let new = at("192.168.178.20:7470");
        let tried = || {
            (0..100).filter_map(|attempt| addresses.address_for_attempt(2, attempt)).collect::<BTreeSet<_>>()
        };
        addresses.set([(2, old)].into());
        assert!(addresses.add_candidates(2, vec![new]));

        let last = at("10.0.0.99:7470");
        for host in 1..=99 {
            assert!(addresses.set_unsigned(2, vec![at(&format!("10.0.0.{host}:7470"))]));
            addresses.add_candidates(2, vec![old]);
            addresses.add_candidates(2, vec![older]);
        }
        assert_eq!(tried(), BTreeSet::from([old, older, new, last]));

        addresses.set_unsigned(2, vec![old]);
        assert_eq!(tried(), BTreeSet::from([old, older, new]));
    }

    #[test]
    fn only_the_newest_candidates_are_tried() {
        let addresses = Addresses::default();
        addresses.set([(2, at("192.168.1.11:7470"))].into());
        for host in 1..=99 {
            addresses.add_candidates(2, vec![at(&format!("10.0.0.{host}:7470"))]);
        }
        assert_eq!(addresses.address_for_attempt(2, 2 * CANDIDATES_MAX - 1), Some(at("10.0.0.99:7470")));
        assert!(
            (0..40).step_by(2).all(|attempt| addresses.address_for_attempt(2, attempt) == addresses.get(2))
        );
    }

    #[test]
    fn the_member_on_this_machine_is_reached_without_a_network() {
        let addresses = Addresses::default();
        addresses.set(
            [(1, at("192.168.1.10:7470")), (2, at("[2001:db8::1]:7470")), (3, at("127.0.0.3:99"))].into(),
        );
        assert_eq!(addresses.local_address_for_attempt(1, 0), Some(at("127.0.0.1:7470")));
        assert_eq!(
            addresses.local_address_for_attempt(1, 1),
            Some(at("192.168.1.10:7470")),
            "a daemon may listen only there"
        );
        assert_eq!(addresses.local_address_for_attempt(2, 0), Some(at("[::1]:7470")));
        assert_eq!(addresses.local_address_for_attempt(3, 0), Some(at("127.0.0.3:99")));
    }
}

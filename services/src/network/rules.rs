//! The firewall's rules as a text for nft: `rules.nft` with the sets of this home.

use super::subnet::{KernelRoute, Subnet};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::Ipv4Addr;

/// Family and name of the table in `rules.nft`.
pub const TABLE: &str = "inet thermidor";

/// How the names of the services' bridges begin.
const BRIDGES: &str = "br-thm";
/// The kernel's limit for the name of an interface.
const NAME_MAX: usize = 15;

/// Addresses that are not the internet's: RFC 1918, shared by providers and VPNs (RFC 6598), and link-local.
const PRIVATE: [Subnet; 5] = [
    Subnet::new([10, 0, 0, 0], 8),
    Subnet::new([100, 64, 0, 0], 10),
    Subnet::new([169, 254, 0, 0], 16),
    Subnet::new([172, 16, 0, 0], 12),
    Subnet::new([192, 168, 0, 0], 16),
];

/// A larger network without a router is a tunnel to a part of the internet, not a LAN.
const LAN_PREFIX_MIN: u8 = 16;

/// The name of the interface of a service's network.
pub fn bridge_name(home: &str, service: &impl Display) -> String {
    let hash = blake3::hash(format!("{home}/{service}").as_bytes()).to_hex();
    format!("{BRIDGES}{}", &hash[..NAME_MAX - BRIDGES.len()])
}

/// What the rules depend on. A bridge that is not named gets no LAN.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirewallRules {
    /// The bridges of the services that may reach the radiator and private addresses.
    pub lan: BTreeSet<String>,
    /// The members' addresses and the floating one.
    pub home: BTreeSet<Ipv4Addr>,
    /// The ports that services publish there.
    pub published: BTreeSet<u16>,
    /// This machine's routes: a LAN may have public addresses.
    pub routes: Vec<KernelRoute>,
}

impl FirewallRules {
    /// One transaction that replaces the table.
    pub(super) fn text(&self) -> String {
        let lans = self.routes.iter().filter(|route| route.on_link && route.to.prefix() >= LAN_PREFIX_MIN);
        let public = lans.map(|route| route.to).filter(|to| !PRIVATE.iter().any(|own| own.overlaps(*to)));
        let private: BTreeSet<Subnet> = public.chain(PRIVATE).collect();
        include_str!("rules.nft")
            .replace("@BRIDGES@", BRIDGES)
            .replace("@LAN@", &elements(self.lan.iter().map(|bridge| format!("\"{bridge}\""))))
            .replace("@HOME@", &elements(&self.home))
            .replace("@PUBLISHED@", &elements(&self.published))
            .replace("@PRIVATE@", &elements(private))
    }
}

/// nft refuses an empty list.
fn elements(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { String::new() } else { format!("elements = {{ {} }}; ", items.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::ServiceName;

    fn route(to: &str, on_link: bool) -> KernelRoute {
        KernelRoute { to: Subnet::parse(to).unwrap(), on_link }
    }

    #[test]
    fn the_sets_have_what_the_home_declares_and_the_machines_lans() {
        let rules = FirewallRules {
            lan: ["br-thm0123".to_owned()].into(),
            home: [Ipv4Addr::new(192, 168, 1, 50), Ipv4Addr::new(192, 168, 1, 11)].into(),
            published: [993, 25].into(),
            routes: vec![
                route("203.0.113.0/24", true),
                route("198.51.100.0/24", false),
                route("44.0.0.0/9", true),
            ],
        };
        let text = rules.text();
        let sets: Vec<&str> = text.lines().map(str::trim).filter(|line| line.contains("elements")).collect();
        assert_eq!(
            sets,
            [
                "set lan { type ifname; elements = { \"br-thm0123\" }; }",
                "set home { type ipv4_addr; elements = { 192.168.1.11, 192.168.1.50 }; }",
                "set published { type inet_service; elements = { 25, 993 }; }",
                "set private { type ipv4_addr; flags interval; auto-merge; elements = { 10.0.0.0/8, 100.64.0.0/10, \
                 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16, 203.0.113.0/24 }; }",
            ]
        );
        assert!(text.starts_with(&format!("table {TABLE}\ndelete table {TABLE}\n")), "{text}");
    }

    #[test]
    fn a_new_bridge_does_not_change_the_rules() {
        let before = FirewallRules::default().text();
        assert!(before.contains("set lan { type ifname; }") && before.contains("\"br-thm*\""), "{before}");
        let after = FirewallRules { routes: vec![route("172.16.240.8/29", true)], ..Default::default() };
        assert_eq!(after.text(), before);
    }

    #[test]
    fn services_with_long_and_similar_names_have_different_bridges() {
        let of = |home, service| bridge_name(home, &ServiceName::new(service).unwrap());
        let one = of("maison", "photos-of-the-family-1");
        assert!(one.starts_with(BRIDGES) && one.len() == NAME_MAX, "{one}");
        assert_ne!(one, of("maison", "photos-of-the-family-2"));
        assert_ne!(one, of("alpes", "photos-of-the-family-1"));
    }
}

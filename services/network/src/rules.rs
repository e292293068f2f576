//! The firewall's rules as a text for nft: `rules.nft` with the sets of this home.

use super::mute::{MUTE_MARK, muting_rules};
use super::port_ranges::port_range_texts;
use super::return_route::CLIENT_MARK;
use super::subnet::{KernelRoute, Subnet};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::net::Ipv4Addr;
use thermidor_host::ip_routes::IpRoute;

/// The family and name of the table in `rules.nft`.
pub const TABLE: &str = "inet thermidor";

/// How the names of the services' bridges begin.
pub const BRIDGES: &str = "br-thm";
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

/// The bridge of a service or an app in whose subnet an address is.
pub fn bridge_towards(ip: Ipv4Addr) -> io::Result<Option<String>> {
    let is_towards_ip =
        |route: &IpRoute| route.on_link && route.interface.starts_with(BRIDGES) && route.leads_to(ip);
    Ok(IpRoute::all()?.into_iter().find(is_towards_ip).map(|route| route.interface))
}

/// What apps and the web server add to the rules: `app_rules.nft`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppRules {
    /// The bridges on which parts reach one another.
    pub bridges: BTreeSet<String>,
    pub published_udp: BTreeSet<u16>,
    /// The web server's bridge with each port at which it reaches a site.
    pub inner: BTreeSet<(String, u16)>,
}

impl AppRules {
    fn text(&self) -> String {
        let inside = elements(self.bridges.iter().map(|bridge| format!("\"{bridge}\" . \"{bridge}\"")));
        let udp = elements(port_range_texts(&self.published_udp, "-"));
        let inner = elements(self.inner.iter().map(|(bridge, port)| format!("\"{bridge}\" . {port}")));

        include_str!("app_rules.nft")
            .trim_end()
            .replace("@MARK@", &format!("{CLIENT_MARK:#x}"))
            .replace("@INSIDE@", &inside)
            .replace("@UDP@", &udp)
            .replace("@INNER@", &inner)
    }
}

/// What the rules depend on. A bridge that is not named gets no LAN.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirewallRules {
    /// The bridges of the services that may reach the radiator and private addresses.
    pub lan: BTreeSet<String>,
    /// The members' addresses and the floating one.
    pub home: BTreeSet<Ipv4Addr>,
    /// The ports that services publish at those addresses.
    pub published: BTreeSet<u16>,
    /// This machine's routes: a LAN may have public addresses.
    pub routes: Vec<KernelRoute>,
    /// The rules for apps, or `None` in a home without apps and web server.
    pub apps: Option<AppRules>,
    /// The bridges whose connections to mail servers go to the ingress, and its port for them, if there are any.
    pub senders: Option<(BTreeSet<String>, u16)>,
    /// The services that are kept from the LAN, and so must not run without these rules.
    pub confined: BTreeSet<String>,
}

impl FirewallRules {
    /// One transaction that replaces the table.
    pub(super) fn text(&self) -> String {
        // A LAN with public addresses is closed like a private one.
        let lans = self.routes.iter().filter(|route| route.on_link && route.to.prefix() >= LAN_PREFIX_MIN);
        let public = lans.map(|route| route.to).filter(|to| !PRIVATE.iter().any(|own| own.overlaps(*to)));
        let private: BTreeSet<Subnet> = public.chain(PRIVATE).collect();

        // A marked line is left out if the home does not use its feature.
        let lines = include_str!("rules.nft").split_inclusive('\n');
        let unused = [("@APPS@", self.apps.is_none()), ("@SENDS@", self.senders.is_none())];
        let is_used = |line: &&str| !unused.iter().any(|(mark, is_unused)| *is_unused && line.contains(mark));
        let text: String = lines.filter(is_used).collect();

        let (senders, outgoing) = self.senders.clone().unwrap_or_default();
        text.replace("@APPS@", "")
            .replace("@SENDS@", "")
            .replace("@SENDERS@", &elements(senders.iter().map(|bridge| format!("\"{bridge}\""))))
            .replace("@OUTGOING@", &outgoing.to_string())
            .replace("@APP_RULES@", &self.apps.as_ref().map(AppRules::text).unwrap_or_default())
            .replace("@BRIDGES@", BRIDGES)
            .replace("@MUTE_MARK@", &format!("{MUTE_MARK:#x}"))
            .replace("@MUTING@", &muting_rules())
            .replace("@LAN@", &elements(self.lan.iter().map(|bridge| format!("\"{bridge}\""))))
            .replace("@HOME@", &elements(&self.home))
            .replace("@PUBLISHED@", &elements(&self.published))
            .replace("@PRIVATE@", &elements(private))
    }
}

/// Formats the elements of a set. Without any the result is empty, because nft refuses an empty list.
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
            ..FirewallRules::default()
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
    fn only_a_home_with_apps_has_their_rules() {
        let without = FirewallRules::default().text();
        assert!(!without.contains("app_") && !without.contains("ct mark"), "{without}");
        let apps = AppRules {
            bridges: ["br-thm1".to_owned()].into(),
            published_udp: [53, 5000, 5001, 5002].into(),
            inner: [("br-thm2".to_owned(), 7700)].into(),
        };

        let with = FirewallRules { apps: Some(apps), ..Default::default() }.text();
        for wanted in
            ["{ \"br-thm1\" . \"br-thm1\" }", "{ 53, 5000-5002 }", "{ \"br-thm2\" . 7700 }", "jump app_input"]
        {
            assert!(with.contains(wanted), "{wanted}: {with}");
        }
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

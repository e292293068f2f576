//! A friend with a public address that passes connections on to a closed home, and sends its mail.

use crate::friends::Friend;
use crate::name::{HomeName, ServiceName};
use crate::spec::{HomeSpec, PortSpec, RecipeSpec, ServiceSpec, VAULT_PORT};
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Where a gateway's vault gets the clients of the ports that it passes on, each after a PROXY header.
pub const PASSED_PORT: u16 = 7748;
/// Where the ingress takes the connections that mail opens to other mail servers.
pub const OUTGOING_PORT: u16 = 7469;
/// The only port to which a gateway connects for a home.
pub const SMTP_PORT: u16 = 25;
/// `sends: true`, in connections a day.
pub const SENDS_DEFAULT: u32 = 500;
/// Ports that a gateway passes on to one home, and that a home accepts.
pub const PORTS_MAX: usize = 64;

/// What a gateway does for one home, besides passing on the connections to its vault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passage {
    pub ports: BTreeSet<u16>,
    /// Connections to other mail servers; 0: it sends nothing.
    pub sends_a_day: u32,
}

/// `gateway:`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewaySpec {
    pub via: HomeName,
    /// The published ports that the gateway may reach; `None`: those of mail, web and vault.
    pub ports: Option<BTreeSet<u16>>,
    /// `None`: mail leaves through the gateway if that offers it.
    pub sends: Option<bool>,
}

/// What a gateway last said that it does for this home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayOffer {
    pub via: HomeName,
    pub passage: Passage,
}

/// The gateway of this home, and what both have agreed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedGateway<'s> {
    pub name: &'s HomeName,
    pub friend: &'s Friend,
    /// The ports that it passes on and this home accepts. Empty until it has answered once.
    pub ports: BTreeSet<u16>,
    /// Whether outgoing mail leaves through it.
    pub sends: bool,
}

/// What mail gets from the home's gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailGateway {
    pub name: HomeName,
    /// As a friend's addresses are written.
    pub addresses: Vec<String>,
    /// Whether it passes port 25 on; `None`: it has not said yet, or is not a friend.
    pub receives: Option<bool>,
    pub sends: bool,
}

impl Passage {
    /// How a vault publishes these ports.
    pub fn published(&self) -> impl Iterator<Item = PortSpec> {
        self.ports.iter().map(|&published| PortSpec { published, target: PASSED_PORT, proxy_protocol: true })
    }
}

/// `the vault and ports 25, 443; outgoing mail, 500 connections a day`
impl std::fmt::Display for Passage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match Vec::from_iter(self.ports.iter().map(u16::to_string)).as_slice() {
            [] => write!(f, "the vault")?,
            [port] => write!(f, "the vault and port {port}")?,
            ports => write!(f, "the vault and ports {}", ports.join(", "))?,
        }
        match self.sends_a_day {
            0 => Ok(()),
            count => write!(f, "; outgoing mail, {count} connections a day"),
        }
    }
}

impl HomeSpec {
    /// The ports at which the gateway's clients are accepted, each with the published port that it leads to. Only the
    /// vault's may differ: all homes share one port at the gateway.
    pub fn ports_for_gateway(&self) -> BTreeMap<u16, u16> {
        let Some(gateway) = &self.gateway else { return BTreeMap::new() };
        let accepted = |service: &ServiceSpec, port: &PortSpec| {
            let is_vault = matches!(service.recipe, Some(RecipeSpec::Vault(_))) && port.target == VAULT_PORT;
            let is_usual =
                is_vault || matches!(service.recipe, Some(RecipeSpec::Mail(_) | RecipeSpec::Web(_)));
            let is_accepted =
                gateway.ports.as_ref().map_or(is_usual, |named| named.contains(&port.published));
            is_accepted.then_some((if is_vault { VAULT_PORT } else { port.published }, port.published))
        };
        let all =
            self.services.values().flat_map(|service| service.ports.iter().map(move |port| (service, port)));
        all.filter_map(|(service, port)| accepted(service, port)).collect()
    }

    /// The first key that needs [`Feature::Gateway`](crate::Feature::Gateway).
    pub(crate) fn first_key_of_gateways(&self) -> Option<String> {
        let passes = |(name, service): (&ServiceName, &ServiceSpec)| {
            matches!(&service.recipe, Some(RecipeSpec::Vault(vault)) if !vault.passes.is_empty())
                .then(|| format!("services.{name}.settings.passes"))
        };
        self.gateway.as_ref().map(|_| "gateway".to_owned()).or_else(|| self.services.iter().find_map(passes))
    }
}

impl State {
    /// `None` without `gateway:`, and while that names no confirmed friend with an address.
    pub fn gateway(&self) -> Option<UsedGateway<'_>> {
        let spec = self.spec()?;
        let declared = spec.gateway.as_ref()?;
        let friend = self.friends.get(&declared.via).filter(|friend| friend.lends())?;
        let offered = self.gateway_offer.as_ref().filter(|offer| offer.via == declared.via);
        let offered = offered.map(|offer| offer.passage.clone()).unwrap_or_default();
        let accepted = spec.ports_for_gateway();
        Some(UsedGateway {
            name: &declared.via,
            friend,
            ports: offered.ports.into_iter().filter(|port| accepted.contains_key(port)).collect(),
            sends: declared.sends.unwrap_or(offered.sends_a_day > 0),
        })
    }

    /// Also before mail is declared, when the home accepts no port 25 yet. `None` without `gateway:`.
    pub fn mail_gateway(&self) -> Option<MailGateway> {
        let (declared, used) = (self.spec()?.gateway.as_ref()?, self.gateway());
        let offer = self.gateway_offer.as_ref().filter(|offer| offer.via == declared.via && used.is_some());
        let is_accepted = declared.ports.as_ref().is_none_or(|ports| ports.contains(&SMTP_PORT));
        Some(MailGateway {
            name: declared.via.clone(),
            addresses: used.iter().flat_map(|used| used.friend.identity.addresses.clone()).collect(),
            receives: offer.map(|offer| is_accepted && offer.passage.ports.contains(&SMTP_PORT)),
            sends: used.map_or(declared.sends == Some(true), |used| used.sends),
        })
    }

    /// The mail services whose outgoing connections go through the gateway.
    pub fn senders_through_gateway(&self) -> Vec<&ServiceName> {
        let sends = self.mail_gateway().is_some_and(|gateway| gateway.sends);
        self.mail_services().filter(|_| sends).map(|(name, _)| name).collect()
    }
}

/// Who a client counts as. An IPv6 network of 64 bits is one source: a single machine may use all of its addresses.
pub fn source_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(ip) => std::net::Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip => ip,
    }
}

/// Whether one machine in the internet may have this address. The ranges for documentation count as public.
pub fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let is_reserved = matches!(ip.octets(), [0 | 224.., ..] | [100, 64..128, ..] | [192, 0, 0, _]);
            !(is_reserved || ip.is_private() || ip.is_loopback() || ip.is_link_local())
        }
        IpAddr::V6(ip) => ip.segments()[0] & 0xe000 == 0x2000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::friends::{FriendIdentity, PublicKey};
    use crate::spec::VaultSpec;
    use crate::testing::{done, mail, plain_service, serving_home};

    fn porte() -> HomeName {
        "porte".parse().unwrap()
    }

    /// An app on 8080, a web server on 443, and a vault that is published on 17746.
    fn closed_home(ports: Option<&[u16]>, sends: Option<bool>) -> State {
        let service = |recipe, published, target| ServiceSpec {
            recipe,
            ports: vec![PortSpec { published, target, proxy_protocol: false }],
            ..plain_service()
        };
        let mut state = serving_home(3, 1);
        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.gateway =
            Some(GatewaySpec { via: porte(), ports: ports.map(|it| it.iter().copied().collect()), sends });
        spec.services = [
            (mail(), service(None, 8080, 80)),
            ("web".parse().unwrap(), service(Some(RecipeSpec::Web(Default::default())), 443, 443)),
            (
                "vault".parse().unwrap(),
                service(Some(RecipeSpec::Vault(VaultSpec::default())), 17746, VAULT_PORT),
            ),
        ]
        .into();
        let (key, addresses) = (PublicKey([1; 32]), vec!["porte.example.org".into()]);
        let identity = FriendIdentity { key, transport: key, generation: 1, addresses, calls_us: None };
        let friend = Friend {
            identity,
            words: Default::default(),
            confirmed_ms: Some(1),
            claims: None,
            kit_claims: vec![],
        };
        state.friends.insert(porte(), friend);
        state
    }

    #[test]
    fn an_apps_port_is_open_to_the_gateway_only_if_it_is_named() {
        let accepted = |ports| closed_home(ports, None).spec().unwrap().ports_for_gateway();
        assert_eq!(accepted(None), [(443, 443), (VAULT_PORT, 17746)].into());
        assert_eq!(accepted(Some(&[8080])), [(8080, 8080)].into());
    }

    #[test]
    fn only_what_both_homes_want_is_used() {
        let used = |sends, via: &str| {
            let mut state = closed_home(None, sends);
            let passage = Passage { ports: [443, 8080].into(), sends_a_day: 5 };
            state.gateway_offer = Some(GatewayOffer { via: via.parse().unwrap(), passage });
            state.gateway().map(|used| (used.ports, used.sends)).unwrap()
        };
        assert_eq!(used(None, "porte"), ([443].into(), true));
        assert_eq!(used(Some(false), "porte"), ([443].into(), false));
        assert_eq!(used(None, "former"), ([].into(), false));
        assert_eq!(used(Some(true), "former"), ([].into(), true), "mail must not leave directly");
    }

    #[test]
    fn a_removed_friend_is_no_gateway_and_its_offer_is_forgotten() {
        let mut state = closed_home(None, Some(true));
        let offer = GatewayOffer { via: porte(), passage: Passage::default() };
        done(&mut state, Command::HearGateway { offer: offer.clone() });
        assert_eq!(state.gateway_offer, Some(offer));
        done(&mut state, Command::RemoveFriend { home: porte(), delete_data: false });
        assert_eq!((state.gateway(), &state.gateway_offer), (None, &None));
        assert!(state.mail_gateway().unwrap().sends, "mail must wait, and not leave directly");
    }

    #[test]
    fn only_addresses_of_single_machines_in_the_internet_are_public() {
        let closed = "0.0.0.0 10.1.2.3 100.64.0.1 127.0.0.1 169.254.169.254 172.16.0.1 192.0.0.2 192.168.1.1 224.0.0.1 \
                      255.255.255.255 :: ::1 ::ffff:10.0.0.1 64:ff9b::a00:1 fd00::1 fe80::1 ff02::1";
        for (addresses, are_public) in
            [(closed, false), ("192.0.2.1 100.128.0.1 ::ffff:192.0.2.1 2001:db8::1", true)]
        {
            for address in addresses.split(' ') {
                assert_eq!(is_public(address.parse().unwrap()), are_public, "{address}");
            }
        }
    }
}

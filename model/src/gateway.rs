//! A friend with a public address that passes connections on to a closed home, and sends its mail.

use crate::name::HomeName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Where a gateway's vault gets the clients of the ports that it passes on, each after a PROXY header.
pub const PASSED_PORT: u16 = 7748;
/// Where the ingress takes the connections that mail opens to other mail servers.
pub const OUTGOING_PORT: u16 = 7469;
/// The only port to which a gateway connects for a home.
pub const SMTP_PORT: u16 = 25;

/// The number of connections a day that `sends: true` stands for.
pub const SENDS_DEFAULT: u32 = 500;
/// The most ports that a gateway passes on to one home, and that a home accepts.
pub const PORTS_MAX: usize = 64;

/// What a gateway does for one home, besides passing on the connections to its vault.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passage {
    pub ports: BTreeSet<u16>,
    /// How many connections to other mail servers the gateway makes in a day; 0 if it sends nothing.
    pub sends_a_day: u32,
}

/// The `gateway:` section of home.yaml.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewaySpec {
    pub via: HomeName,
    /// The published ports that the gateway may reach. `None` stands for those of mail, web and vault.
    pub ports: Option<BTreeSet<u16>>,
    /// Whether mail leaves through the gateway. If it is `None`, mail does so if the gateway offers it.
    pub sends: Option<bool>,
}

/// What a gateway last offered to do for this home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayOffer {
    pub via: HomeName,
    pub passage: Passage,
    /// The generation of this home that has received the offer. A gateway refuses a new generation until its person
    /// has confirmed it.
    pub generation: u64,
}

/// What mail gets from the home's gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailGateway {
    pub name: HomeName,
    /// The gateway's addresses, in the same form as a friend's.
    pub addresses: Vec<String>,
    /// Whether the gateway passes port 25 on; `None` if it has made no offer yet, or is not a friend.
    pub receives: Option<bool>,
    pub sends: bool,
}

/// Writes, for example, `the vault and ports 25, 443; outgoing mail, 500 connections a day`.
impl std::fmt::Display for Passage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ports: Vec<_> = self.ports.iter().map(u16::to_string).collect();
        match ports.as_slice() {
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

/// Returns the source that a client counts as. An IPv6 network of 64 bits is one source, because a single machine may
/// use all of its addresses.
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

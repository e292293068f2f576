//! Follows the first packet of a connection through a firewall's chains, as the kernel would.

use super::advice::Frontend;
use crate::rules::BRIDGES;
use crate::subnet::Subnet;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// A new connection to this machine, or through it.
#[derive(Debug, Clone, Copy)]
pub struct Arrival<'a> {
    pub protocol: Protocol,
    pub port: u16,
    /// The interface on which it arrives, if that is known. [`BRIDGES`] stands for any bridge of a service.
    pub interface: Option<&'a str>,
    pub from: Ipv4Addr,
}

/// Whether a condition holds. A rule gets the lowest value of its conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Applies {
    No,
    Maybe,
    Yes,
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    Protocols(Vec<String>),
    Ports(Vec<RangeInclusive<u16>>),
    /// A name that ends in `*` or `+` is a prefix.
    Interfaces(Vec<String>),
    LeavingBy(Vec<String>),
    Sources(Vec<Subnet>),
    Destinations(Vec<Subnet>),
    /// The packet comes from a port such as that of DNS.
    FromServerPort,
    /// One of these tuples holds in all of its fields, of which one is the port.
    PortTuples(Vec<Vec<Condition>>),
    Not(Box<Condition>),
    /// The result is the same for every new connection.
    Constant(bool),
    /// The packet has a mark, as VPNs set it.
    Marked,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
    Masquerade,
}

#[derive(Debug, Clone)]
pub(super) struct Rule {
    pub conditions: Vec<Condition>,
    pub action: Action,
}

/// Where a packet is going: to this machine, through it, or from it to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook {
    Input,
    Forward,
    Output,
}

/// A chain that every packet at its hook passes.
#[derive(Debug)]
pub(super) struct BaseChain {
    pub name: String,
    pub hook: Hook,
    pub drops_by_default: bool,
    pub frontend: Frontend,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub chains: BTreeMap<String, Vec<Rule>>,
    pub bases: Vec<BaseChain>,
}

/// The best that can happen to a packet in a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Dropped,
    Returned,
    Accepted,
}

impl Condition {
    pub(super) fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { Self::Not(Box::new(self)) } else { self }
    }

    /// The condition for a rule on source ports. A client's own port is unknown, but it is a high one.
    pub(super) fn from_ports(ranges: &[RangeInclusive<u16>]) -> Self {
        if ranges.iter().all(|range| *range.end() < 32768) { Self::FromServerPort } else { Self::Unknown }
    }

    fn names_ports(&self) -> bool {
        matches!(self, Self::Ports(_) | Self::PortTuples(_))
    }

    /// Whether the condition restricts who may connect, by address, source port or outside interface.
    fn chooses_clients(&self) -> bool {
        match self {
            Self::Sources(_) | Self::FromServerPort => true,
            Self::Interfaces(names) => !names.iter().all(|name| is_local(name)),
            _ => false,
        }
    }

    /// Whether the condition holds, or `None` if that depends on something that is unknown here.
    fn holds(&self, hook: Hook, arrival: &Arrival<'_>) -> Option<bool> {
        Some(match self {
            Self::Protocols(names) => names.iter().any(|name| name == arrival.protocol.name()),
            Self::Ports(ranges) => ranges.iter().any(|range| range.contains(&arrival.port)),
            Self::Interfaces(names) => {
                let interface = arrival.interface?;
                names.iter().any(|name| is_interface(name, interface))
            }
            Self::Sources(subnets) => subnets.iter().any(|subnet| subnet.contains(arrival.from)),
            Self::Not(condition) => !condition.holds(hook, arrival)?,
            Self::Constant(holds) => *holds,
            Self::FromServerPort => false,
            Self::PortTuples(tuples) => match tuples.iter().map(|it| applies(it, hook, arrival)).max()? {
                Applies::Maybe => return None,
                known => known == Applies::Yes,
            },
            Self::LeavingBy(names) if hook == Hook::Output => {
                names.iter().any(|name| is_interface(name, BRIDGES))
            }
            Self::Destinations(subnets) if hook == Hook::Output => {
                subnets.iter().any(|subnet| subnet.contains(arrival.from))
            }
            // Which interface leads to the internet is unknown, but it is no bridge of containers.
            Self::LeavingBy(names) if names.iter().all(|name| is_local(name)) => false,
            // The destination is unknown, but it is a single machine and not the loopback address.
            Self::Destinations(subnets) if subnets.iter().all(|subnet| is_special(subnet.address())) => false,
            Self::LeavingBy(_) | Self::Destinations(_) | Self::Marked | Self::Unknown => return None,
        })
    }
}

/// Whether this name or pattern stands for the loopback interface or for bridges of containers. `br-lan` does not.
fn is_local(name: &str) -> bool {
    let is_id = |id: &str| id.chars().all(|it| it.is_ascii_hexdigit() || "*+".contains(it));
    ["lo", "docker", "podman", BRIDGES].iter().any(|own| name.starts_with(own))
        || name.strip_prefix("br-").is_some_and(is_id)
}

fn is_special(ip: Ipv4Addr) -> bool {
    ip.is_multicast() || ip.is_broadcast() || ip.is_loopback()
}

fn is_interface(pattern: &str, interface: &str) -> bool {
    let is_prefix = pattern.strip_suffix(['*', '+']).is_some_and(|prefix| interface.starts_with(prefix));
    is_prefix || pattern == interface || (interface == BRIDGES && pattern.starts_with(BRIDGES))
}

/// Whether a rule with these conditions applies.
fn applies(conditions: &[Condition], hook: Hook, arrival: &Arrival<'_>) -> Applies {
    // Whoever has opened a port for some machines or for a VPN only has done so on purpose.
    let names_ports = conditions.iter().any(Condition::names_ports);
    let applies_to = |condition: &Condition| match condition.holds(hook, arrival) {
        Some(true) => Applies::Yes,
        Some(false) if names_ports && condition.chooses_clients() => Applies::Maybe,
        Some(false) => Applies::No,
        None => Applies::Maybe,
    };
    conditions.iter().map(applies_to).min().unwrap_or(Applies::Yes)
}

impl Rule {
    pub(super) fn names_ports(&self) -> bool {
        self.conditions.iter().any(Condition::names_ports)
    }
}

impl Table {
    /// Returns the frontend of the first base chain at `hook` that is certain to drop this connection.
    pub(super) fn closed_by(&self, hook: Hook, arrival: &Arrival<'_>) -> Option<&Frontend> {
        let closes = |base: &&BaseChain| match self.fate(&base.name, hook, arrival) {
            Fate::Dropped => true,
            Fate::Returned => base.drops_by_default,
            Fate::Accepted => false,
        };
        self.bases.iter().filter(|base| base.hook == hook).find(closes).map(|base| &base.frontend)
    }

    /// Follows a packet through a chain. The recursion ends, because the kernel refuses chains that jump in a circle.
    fn fate(&self, chain: &str, hook: Hook, arrival: &Arrival<'_>) -> Fate {
        let mut best = Fate::Dropped;
        for rule in self.chains.get(chain).into_iter().flatten() {
            let applies = applies(&rule.conditions, hook, arrival);
            if applies == Applies::No {
                continue;
            }

            let fate = match &rule.action {
                Action::Masquerade => continue,
                Action::Accept => Fate::Accepted,
                Action::Drop => Fate::Dropped,
                Action::Return => Fate::Returned,
                Action::Goto(other) => self.fate(other, hook, arrival),
                Action::Jump(other) => match self.fate(other, hook, arrival) {
                    Fate::Returned => continue,
                    fate => fate,
                },
            };

            best = best.max(fate);
            if applies == Applies::Yes {
                return best;
            }
        }
        best.max(Fate::Returned)
    }

    /// Whether any rule may masquerade this connection. Rules that need a mark don't count.
    pub(super) fn masquerades(&self, arrival: &Arrival<'_>) -> bool {
        let may_hold = |condition: &Condition| match condition {
            Condition::Marked => false,
            _ => condition.holds(Hook::Forward, arrival) != Some(false),
        };
        let mut rules = self.chains.values().flatten();
        rules.any(|rule| matches!(rule.action, Action::Masquerade) && rule.conditions.iter().all(may_hold))
    }
}

//! What a service's container may reach: its bridge and subnet, and the firewall around them.

mod dns_addresses;
mod firewall;
mod lan_prefixes;
mod part_entrance;
mod port_ranges;
mod return_route;
mod rules;
mod ruleset_changes;
mod subnet;

pub use dns_addresses::{DNS_PORT, dns_addresses};
pub use firewall::{Firewall, FirewallError, RefusedTarget, remove_rules};
pub use lan_prefixes::{LanPrefix, lan_prefixes};
pub use part_entrance::{Ipv6Backend, PROBE_PORT, answering_address, give_ipv6};
pub use port_ranges::port_range_texts;
pub use return_route::CLIENT_MARK;
pub use rules::{AppRules, BRIDGES, FirewallRules, TABLE, bridge_name, bridge_towards};
pub use ruleset_changes::RulesetChanges;
pub(crate) use subnet::free_subnet_of;
pub use subnet::{KernelRoute, Subnet, free_subnet, kernel_routes};

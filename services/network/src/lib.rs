//! What a service's container may reach: its bridge and subnet, and the firewall around them.
//!
//! [`Firewall`] loads [`FirewallRules`] for the daemon, and [`RulesKeeper`] restores them in the guard.
//! [`NetworkNamespace`] mutes a paused container, [`HostFirewall`] reads the machine's own rules, and
//! [`floating_address`] keeps the home's address on the radiator that holds its lease.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_network::{Firewall, FirewallRules};
//!
//! # async fn example() {
//! let rules = FirewallRules { published: [25, 993].into(), ..FirewallRules::default() };
//! let mut firewall = Firewall::new(Path::new("/run/thermidor"));
//! firewall.update(&rules).await;
//! if let Some(error) = firewall.failure() {
//!     eprintln!("the rules are not in force: {error}");
//! }
//! # }
//! ```
//!
//! Unsafe code is allowed here in one place: the raw socket that announces the floating address.

#![deny(unsafe_code)]

mod dns_addresses;
mod firewall;
pub mod floating_address;
mod host_firewall;
mod lan_prefixes;
mod mute;
mod part_entrance;
mod port_holder;
mod port_ranges;
mod return_route;
mod rules;
mod rules_keeper;
mod rules_record;
mod ruleset_changes;
mod subnet;

pub use dns_addresses::{DNS_PORT, dns_addresses};
pub use firewall::{Firewall, FirewallError, RefusedTarget, remove_rules};
pub use host_firewall::{Arrival, Frontend, HostFirewall, Protocol};
pub use lan_prefixes::{LanPrefix, lan_prefixes};
pub use mute::{MUTE_MARK, NetworkNamespace, push_backlogs};
pub use part_entrance::{Ipv6Backend, PROBE_PORT, answering_address, give_ipv6};
pub use port_holder::PortHolder;
pub use port_ranges::port_range_texts;
pub use return_route::CLIENT_MARK;
pub use rules::{AppRules, BRIDGES, FirewallRules, TABLE, bridge_name, bridge_towards};
pub use rules_keeper::RulesKeeper;
pub use ruleset_changes::RulesetChanges;
pub use subnet::{KernelRoute, SERVICE_PREFIX, Subnet, free_subnet, free_subnet_with_prefix, kernel_routes};

//! What a service's container may reach: its bridge and subnet, and the firewall around them.

mod firewall;
mod rules;
mod ruleset_changes;
mod subnet;

pub use firewall::{Firewall, FirewallError, RefusedTarget, remove_rules};
pub use rules::{FirewallRules, TABLE, bridge_name};
pub use ruleset_changes::RulesetChanges;
pub(crate) use subnet::free_subnet_of;
pub use subnet::{KernelRoute, Subnet, free_subnet, kernel_routes};

//! The home's floating address. It is on this radiator's interface while the guard holds its lease, and is announced
//! to the neighbours when it arrives. The kernel drops it automatically after two seconds without renewal, so it does
//! not outlive a frozen or dead guard.

mod controller;
mod gratuitous_arp;
mod neighbours;
mod netlink;
mod raw_socket;
mod removed_addresses;

pub use controller::{AddressController, AddressStatus};
pub use gratuitous_arp::checksum;
pub use neighbours::unanswered;
pub use netlink::{AddressError, Assigned, Interface, Netlink};
pub use removed_addresses::RemovedAddresses;

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The home's floating address, and where it belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floating {
    pub ip: IpAddr,
    /// The prefix length of the address's network.
    pub prefix: u8,
    /// The interface for the address. `None` stands for the interface that has an address in the same network.
    pub interface: Option<String>,
}

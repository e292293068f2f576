//! A friend with a public address that passes connections on to a closed home, and sends its mail.

use crate::name::HomeName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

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
    /// The generation of this home that has heard it. A gateway refuses a new one until its person has confirmed it.
    pub generation: u64,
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

//! The daemon's side of the ingress: its routes, its floating address and its health.

pub(crate) mod address_release;
pub(crate) mod blocked_ports;
pub mod client_writes;
pub(crate) mod held_replies;
pub(crate) mod hung_ingress;
pub(crate) mod part_routes;
pub mod routes;
pub mod web_config;

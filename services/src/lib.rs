//! What a radiator runs: containers, recipes, volumes, ingress and the floating address.
//!
//! Unsafe code is allowed here in two places: the raw socket that announces the floating address, and the ingress'
//! `IP_PKTINFO`.

#![deny(unsafe_code)]

pub mod container_netns;
pub mod docker;
mod error_chain;
pub mod fence;
pub mod floating_address;
pub mod folder_cover;
pub mod host_path;
pub mod ingress;
pub mod lease_page;
pub mod mail_import;
pub mod mountinfo;
pub mod network;
mod owned_descriptor;
pub mod peer_tls;
pub mod probe;
pub mod recipe;
mod threads;
pub mod volume;
pub mod volume_locks;

//! The household's own domain: the home's address in it, and the records and certificates of its sites.
//!
//! [`SiteKeeper`] is the worker that writes the sites' DNS records, and obtains the certificates of the sites that
//! answer only the LAN. Mail shares [`addresses`], which finds the home's public addresses, and [`provider`], which
//! makes the client of a DNS provider.
//!
//! ```no_run
//! use thermidor_domain::SiteKeeper;
//! use thermidor_worker::Workers;
//!
//! # async fn daemon(node: thermidor_raft::Node, shared: thermidor_radiator::observed::SharedObserved) {
//! let workers = Workers::default();
//! workers.spawn(SiteKeeper::new(node, shared));
//! # }
//! ```

#![forbid(unsafe_code)]

mod acme;
pub mod addresses;
mod certificates;
mod duties;
pub mod provider;
mod records;
mod tries;
mod upkeep;
mod zone;

pub use upkeep::SiteKeeper;

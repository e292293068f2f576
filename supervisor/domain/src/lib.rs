//! The household's own domain: the home's address in it, and the records and certificates of its sites.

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

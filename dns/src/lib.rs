//! Reading and writing the DNS, and asking how the internet sees the home.
//!
//! [`Resolver`] looks records up, and [`Writer`] changes them at a provider. [`router`] keeps port forwards, and
//! [`public_address`], [`block_list`] and [`greeting`] check the home's internet connection. Names are in lower case
//! and have no final dot. A record's value is written as in a zone file, except that a TXT value is one string without
//! quotes.
//!
//! ```no_run
//! use thermidor_dns::{DnsError, Kind, Resolver};
//!
//! # async fn example() -> Result<(), DnsError> {
//! let resolver = Resolver::new(None).await?;
//! for value in resolver.values("example.org", Kind::MX).await? {
//!     println!("{value}");
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod block_list;
mod error;
#[cfg(test)]
mod fixtures;
pub mod greeting;
#[cfg(test)]
mod imitations;
mod providers;
pub mod public_address;
mod quirks;
pub mod registration;
mod resolver;
pub mod router;
pub mod sts_policy;
mod values;
mod web_client;
mod writer;
#[cfg(test)]
mod writer_tests;

pub use error::DnsError;
pub use resolver::Resolver;
pub use values::Kind;
pub use writer::Writer;

/// No zone has a name with this label, so an answer for one comes from a wildcard.
pub const UNUSED_LABEL: &str = "_thermidor-unused";

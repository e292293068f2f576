//! The home's web page, its HTTP API and its metrics. The process that runs this has no privileges, no key and no state:
//! it asks the daemon for everything, with its visitor's token. [`screens`] does no I/O.

#![forbid(unsafe_code)]

mod api;
mod daemon;
mod forms;
mod guards;
mod input;
mod live;
mod load;
mod login;
mod metrics;
mod once;
mod rates;
mod replies;
mod routes;
mod schedule;
pub mod screens;
mod server;
mod store;
mod tls;
mod visit;

pub use server::serve;

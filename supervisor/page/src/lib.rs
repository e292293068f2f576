//! The home's web page, its HTTP API and its metrics. The process that runs this has no privileges, no key and no
//! state: it asks the daemon for everything, with its visitor's token.
//!
//! [`serve`] accepts connections. Each request passes `guards`, and `routes` leads it to a screen, a form or the `api`.
//! [`screens`] renders the HTML without any I/O, and `live` keeps an open screen up to date.
//!
//! ```no_run
//! use jiff::tz::TimeZone;
//! use std::net::TcpListener;
//!
//! # async fn example(daemon_socket: std::path::PathBuf) -> std::io::Result<()> {
//! let listener = TcpListener::bind("[::]:7472")?;
//! thermidor_page::serve(listener, daemon_socket, TimeZone::UTC).await?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod admission;
mod api;
mod daemon;
mod forms;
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

//! Connections between homes: TLS 1.3 without certificate authorities. Each side shows a self-signed certificate over
//! its transport key. The other side checks the key against the pinned one and reads the generation; nothing else in
//! the certificate counts. A vault starts with a [`Welcome`] or a refusal in text, before HTTP.
//!
//! A home's *generation* is raised by each `rescue` or `recover`. A *vault* is the service that keeps friends'
//! backups.
//!
//! [`dial_vault`] is the caller's side, and [`Acceptor`] the vault's. [`Forwarder`] gives restic a local port that
//! leads to a vault, and [`Uplink`] limits what is sent.
//!
//! ```no_run
//! use std::time::Duration;
//! use thermidor_transport::{DialError, OwnCertificate, Pin, TransportKey, dial_vault};
//!
//! # async fn example(own: OwnCertificate, friend: TransportKey) -> Result<(), DialError> {
//! let addresses = ["alice.example".to_owned()];
//! let vault = dial_vault(&addresses, &own, Pin::Key(friend), Duration::from_secs(10)).await?;
//! println!("connected to {}", vault.address);
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

mod address;
mod certificate;
mod client;
mod greeting;
mod key;
mod local_forwarder;
mod local_user;
pub mod pacer;
mod protocol;
mod server;
mod tls;
mod uplink;

pub use address::requested_home;
pub use address::{WithPort, are_private};
pub use certificate::{OwnCertificate, OwnCertificateError};
pub use client::dial_gateway;
pub use client::{ConnectError, DialError, VaultStream, dial_pairing, dial_vault, dial_work};
pub use greeting::{GREETING_MAX, Refused, SignedStatement, Welcome, refuse, welcome};
pub use greeting::{framed, read_text};
pub use key::{TransportKey, TransportKeyPair};
pub use local_forwarder::Forwarder;
pub use local_forwarder::listen_with_small_buffers;
pub use local_user::local_user;
pub use protocol::set_socket_options;
pub use protocol::{GATEWAY, PAIRING, PORT, VAULT, WORK};
pub use server::{AcceptError, AcceptedConnection, Acceptor};
pub use server::{peek_server_name, serve_connections};
pub use tls::{Pin, Pins};
pub use uplink::{Throttle, Uplink};

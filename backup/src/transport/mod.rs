//! Connections between homes: TLS 1.3 without certificate authorities. Each side shows a self-signed certificate over
//! its transport key. The other side checks the key against the pinned one and reads the generation; nothing else in
//! the certificate counts. A vault starts with a `Welcome` or a refusal in text, before HTTP.

mod certificate;
mod client;
mod greeting;
mod key;
mod local_forwarder;
mod local_user;
mod pins;
mod protocol;
mod server;
mod tls;
mod uplink;

pub use certificate::{OwnCertificate, OwnCertificateError};
pub use client::{
    ConnectError, DialError, VaultStream, WithPort, are_private, dial_pairing, dial_vault, dial_work,
};
pub use greeting::{GREETING_MAX, Refused, Welcome, refuse, welcome};
pub use key::{TransportKey, TransportKeyPair};
pub use local_forwarder::Forwarder;
pub use pins::{Pin, Pins};
pub use protocol::{PAIRING, PORT, VAULT, WORK};
pub(crate) use server::serve_connections;
pub use server::{AcceptError, AcceptedConnection, Acceptor};
pub use uplink::{Throttle, Uplink};

//! A gateway: a friend's vault process that passes connections on to closed homes, and connects their outgoing mail.
//!
//! A home dials the vault's port and keeps such *lines* open. Each line carries one client, or one connection to a mail
//! server. `frames` has what is said before that, `home_end` is what a closed home's ingress uses, and the other files
//! are the gateway's end.

#![forbid(unsafe_code)]

mod frames;
mod home_end;
mod passed_homes;
mod proxy_header;
mod send_counts;
mod switchboard;

pub use frames::{Arrival, Standing};
pub use home_end::{Dialer, GatewayAccess, HomeLine, LineError};
pub use passed_homes::{Direction, Gateway, PassedHome, PassedTerms};

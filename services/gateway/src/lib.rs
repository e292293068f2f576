//! A gateway: a friend's vault process that passes connections on to closed homes, and connects their outgoing mail.
//!
//! A closed home, which can't be reached from the internet, dials the vault's port and keeps these connections open.
//! They are called *lines*. Each line carries one client, or one connection to a mail server. `frames` has the
//! messages that come before that. A closed home's ingress uses [`Dialer`] and [`HomeLine`], and [`Gateway`] is the
//! gateway's end.
//!
//! ```no_run
//! use thermidor_gateway::{Dialer, GatewayAccess, LineError};
//!
//! # async fn example(access: GatewayAccess, mail_server: std::net::IpAddr) -> Result<(), LineError> {
//! let dialer = Dialer::new(access)?;
//! let smtp = dialer.connect_mail(mail_server).await?;
//! # Ok(())
//! # }
//! ```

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

//! The daemon's interface: the requests of the command line and the web page, their responses, and the wording that
//! people read. A request is one JSON line over a Unix socket. One line comes back, or several for a request that is
//! followed, such as logs.
//!
//! - [`request`] lists every request with the type of its response, and [`client`] sends them.
//! - [`status`] is the state of the home as `-o json` prints it, and [`verdict`] judges it.
//! - [`events`] words events for the terminal and the page, and [`digest`] words them for a phone.
//! - [`page`] has the requests of the web page's process, and the rights that they need.
//!
//! ```no_run
//! use thermidor_api::{client, request};
//!
//! # fn show(paths: &thermidor_host::paths::Paths) -> Result<(), thermidor_api::CommandError> {
//! let home = client::call(paths, request::Status)?;
//! for service in &home.services {
//!     println!("{}: {}", service.name, service.state);
//! }
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod backups;
pub mod client;
mod command_error;
pub mod command_stream;
pub mod digest;
pub mod energy;
pub mod events;
pub mod export;
pub mod format;
pub mod friends;
pub mod history;
pub mod jobs;
pub mod leader_contact;
pub mod leader_view;
pub mod mail;
pub mod notify;
pub mod page;
pub mod peers;
pub mod ports;
pub mod recovery;
pub mod refusal;
pub mod repair;
pub mod repair_losses;
pub mod request;
mod response;
pub mod scrub;
pub mod sensors;
pub mod sources;
pub mod states;
pub mod status;
pub mod store;
pub mod updates;
pub mod upgrade;
pub mod usage;
pub mod verdict;

pub use command_error::CommandError;

pub use request::{Request, RestoreRequest, SnapshotCommand};
pub use response::{Done, EncodedResponse, Expected, TypedRequest, Warned};

use serde::{Deserialize, Serialize};

/// The longest line that either side accepts, in bytes. A declaration with its build contexts fits.
pub const LINE_MAX: usize = 32 << 20;

/// A reply of the daemon; a request that is followed has several.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The result, which is the last reply.
    Ok(EncodedResponse),
    /// One line of a log, or of progress.
    Line(String),
    /// A warning that something is missing among the lines.
    Warning(String),
    Refused(CommandError),
}

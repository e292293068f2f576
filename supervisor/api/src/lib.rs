//! Requests of the command line to the local daemon, and its replies: one JSON line each way over a Unix socket, and
//! several lines back for a request that is followed.

#![forbid(unsafe_code)]

mod answer;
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

pub use answer::{Ask, Done, EncodedAnswer, Expected, Warned};
pub use request::{Request, RestoreRequest, SnapshotCommand};

use serde::{Deserialize, Serialize};

/// Longest line that either side accepts, bytes: a declaration with its build contexts fits.
pub const LINE_MAX: usize = 32 << 20;

/// A reply of the daemon; a request that is followed has several.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The result; the last reply.
    Ok(EncodedAnswer),
    /// One line of a log, or of progress.
    Line(String),
    /// What is missing among the lines.
    Warning(String),
    Refused(CommandError),
}

//! Requests of the command line to the local daemon, and its replies: one JSON line each way over a Unix socket, and
//! several lines back for a request that is followed.

#![forbid(unsafe_code)]

pub mod advice;
mod answer;
pub mod backup_change;
pub mod backups;
pub mod client;
pub mod energy;
pub mod format;
pub mod friends;
pub mod leader_view;
pub mod mail;
pub mod peers;
pub mod recovery;
pub mod refusal;
pub mod request;
pub mod restores;
pub mod scrub;
pub mod sources;
pub mod status;
pub mod updates;
pub mod upgrade;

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
    Refused(CommandError),
}

/// An error as the command line prints it, and the exit code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct CommandError {
    /// What happened, to what.
    pub text: String,
    /// What to do next, with the command to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// 1 refused or failed, 2 wrong usage, 3 no quorum.
    pub exit: u8,
}

impl CommandError {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, exit: 1 }
    }

    pub fn no_quorum(text: impl Into<String>) -> Self {
        Self { text: text.into(), hint: None, exit: 3 }
    }

    pub fn is_no_quorum(&self) -> bool {
        self.exit == 3
    }

    /// Adds what to do next.
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

//! Requests of `thermidor mail import`, and their answers.

use crate::response::requests;
use serde::{Deserialize, Serialize};
use thermidor_mail_import::MailboxAccess;
use thermidor_model::mail::imports::{
    DAYS_AFTER_MX, DAYS_MAX, ImportEnd, ImportEndReason, ImportJob, ImportSource,
};

requests! {
    pub enum ImportsRequest {
        /// The account's imports, oldest first.
        List { account: String } -> Vec<ImportView>,
        /// The account's address.
        Address { account: String } -> String,
        /// Tries the login, and starts an import. Answered with its number.
        Start { account: String, source: ImportSource, password: String, again: bool } -> u32,
        /// Ends the account's imports.
        Stop { account: String } -> (),
        /// Returns access to the mailbox, with which the command itself stores messages.
        Access { account: String, again: bool } -> MailboxAccess,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportPhase {
    /// The import has not been through all folders yet.
    Copying,
    /// The import fetches new messages as they arrive.
    Following,
    Paused,
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportView {
    pub id: u32,
    pub host: String,
    pub user: String,
    pub state: ImportPhase,
    /// Why it pauses, or has ended.
    pub reason: Option<String>,
    pub started_ms: u64,
    pub mx_turned_ms: Option<u64>,
    /// The messages in the old mailbox when the import began.
    pub total: u64,
    pub copied: u64,
    pub copied_bytes: u64,
    pub here_before: u64,
    pub left_behind: u64,
    /// The first of the messages that were left behind, each with the reason.
    pub named: Vec<String>,
}

impl From<&ImportJob> for ImportView {
    fn from(job: &ImportJob) -> Self {
        let progress = &job.progress;
        let counts = &progress.counts;
        let state = match (&job.ended, &progress.paused) {
            (Some(_), _) => ImportPhase::Ended,
            (None, Some(_)) => ImportPhase::Paused,
            (None, None) if progress.rounds == 0 => ImportPhase::Copying,
            (None, None) => ImportPhase::Following,
        };

        Self {
            id: job.id,
            host: job.source.host.clone(),
            user: job.source.user.clone(),
            state,
            reason: job.ended.map(end_reason).or_else(|| progress.paused.clone()),
            started_ms: job.started_ms,
            mx_turned_ms: progress.mx_turned_ms,
            total: progress.total,
            copied: counts.copied,
            copied_bytes: counts.copied_bytes,
            here_before: counts.known,
            left_behind: counts.left_behind,
            named: counts.named.clone(),
        }
    }
}

/// How a sentence names an import.
pub fn import_title(user: &str, host: &str, account: &str) -> String {
    format!("the import of {user} at {host} into {account}")
}

pub(crate) fn end_reason(end: ImportEnd) -> String {
    let reason = match end.reason {
        ImportEndReason::Stopped => "it was stopped".to_owned(),
        ImportEndReason::AccountGone => "its account is gone".to_owned(),
        ImportEndReason::MxTurned => format!("the MX record has named this home for {DAYS_AFTER_MX} days"),
        ImportEndReason::TooOld => format!("it began {DAYS_MAX} days ago"),
    };
    if end.was_behind { format!("{reason}, before it had caught up: mail may be missing") } else { reason }
}

//! Old mailboxes that are being copied into accounts. Which messages have arrived is recorded on the volume, not here.

use super::MailView;
use crate::command::Refusal;
use crate::event::{ImportEvent, MailEventKind};
use crate::name::UnixMs;
use crate::refusal::MailRefusal;
use crate::state::Sealed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The start of the names of the secrets that hold the passwords of old mailboxes.
pub const IMPORT_SECRET_PREFIX: &str = "mail-import/";

/// How many messages that were left behind are named.
pub const NAMED_MAX: usize = 100;
pub const IMPORTS_MAX: usize = 64;

const DAY_MS: u64 = 86_400_000;
/// For how many days an import goes on after the MX record names this home. Other servers remember the old record
/// for a while, and try again for days.
pub const DAYS_AFTER_MX: u64 = 4;
/// After how many days an import ends in any case, so that no password is kept for longer.
pub const DAYS_MAX: u64 = 90;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportsRecord {
    /// The imports, oldest first.
    pub jobs: Vec<ImportJob>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImportJob {
    /// A random number.
    pub id: u32,
    pub account: String,
    pub source: ImportSource,
    pub started_ms: UnixMs,
    pub progress: ImportProgress,
    pub ended: Option<ImportEnd>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportEnd {
    pub reason: ImportEndReason,
    /// Whether the import had not caught up, so that mail may be missing.
    pub was_behind: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportEndReason {
    Stopped,
    AccountGone,
    /// The MX record has named this home for [`DAYS_AFTER_MX`] days.
    MxTurned,
    /// The import began [`DAYS_MAX`] days ago.
    TooOld,
}

/// The numbers of [`ImportCounts`] that an event has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportTotals {
    pub copied: u64,
    pub known: u64,
    pub left_behind: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSource {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// The root of the server's certificate, if the radiators don't know it.
    pub root_pem: Option<String>,
    /// The only certificate that the server may show, if no authority vouches for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<crate::fingerprint::Fingerprint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportProgress {
    /// The position in each folder, by its name at the source.
    pub folders: BTreeMap<String, FolderPosition>,
    /// The number of completed rounds, each of which has copied all that was new.
    pub rounds: u32,
    /// The number of the last round that was begun.
    pub round: u32,
    /// The messages at the source when the first round began.
    pub total: u64,
    pub counts: ImportCounts,
    /// A random number that is drawn at each step, and recorded on the volume too. If the volume lacks it, the volume
    /// also lacks mail that counts as copied.
    pub last_step: Option<u64>,
    /// The error of the last attempt, while the import makes no progress.
    pub paused: Option<String>,
    /// Since when the MX record names this home.
    pub mx_turned_ms: Option<UnixMs>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderPosition {
    pub uid_validity: u32,
    /// The messages up to this UID are dealt with.
    pub done: u32,
    /// The last UID of this round.
    pub until: u32,
    /// How often the source has hung up when asked for the next message.
    pub failures: u32,
    /// How many messages the folder had at the source when it was last checked.
    pub messages: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportCounts {
    pub copied: u64,
    pub copied_bytes: u64,
    /// Messages that are here already, or have been.
    pub known: u64,
    pub left_behind: u64,
    /// The first [`NAMED_MAX`] messages that were left behind, each with the reason.
    pub named: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ImportsChange {
    /// Replaces an earlier import of the same mailbox into the same account.
    Start {
        id: u32,
        account: String,
        source: ImportSource,
        password: Sealed,
    },
    Advance {
        id: u32,
        progress: ImportProgress,
    },
    End {
        id: u32,
        reason: ImportEndReason,
    },
}

/// The name of the secret that holds an import's password.
pub fn import_secret(id: u32) -> String {
    format!("{IMPORT_SECRET_PREFIX}{id}")
}

impl ImportProgress {
    /// Whether a round is under way.
    pub fn has_work(&self) -> bool {
        self.folders.values().any(|position| position.done < position.until)
    }
}

impl ImportCounts {
    pub fn dealt_with(&self) -> u64 {
        self.copied + self.known + self.left_behind
    }

    pub fn leave_behind(&mut self, description: String) {
        self.left_behind += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(description);
        }
    }

    pub fn totals(&self) -> ImportTotals {
        ImportTotals { copied: self.copied, known: self.known, left_behind: self.left_behind }
    }
}

impl std::fmt::Display for ImportTotals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} copied, {} here before, {} left behind", self.copied, self.known, self.left_behind)
    }
}

impl ImportJob {
    /// Returns why the import ends after a round that began at this time, or `None` if it goes on.
    pub fn reason_to_end(&self, began_ms: UnixMs) -> Option<ImportEndReason> {
        let has_passed = |since: UnixMs, days: u64| began_ms.saturating_sub(since) >= days * DAY_MS;
        let progress = &self.progress;
        if progress.paused.is_none() && progress.mx_turned_ms.is_some_and(|at| has_passed(at, DAYS_AFTER_MX))
        {
            return Some(ImportEndReason::MxTurned);
        }
        has_passed(self.started_ms, DAYS_MAX).then_some(ImportEndReason::TooOld)
    }

    fn event(&self, step: ImportEvent) -> MailEventKind {
        let ImportSource { user, host, .. } = &self.source;
        MailEventKind::Import { account: self.account.clone(), user: user.clone(), host: host.clone(), step }
    }

    fn advance(&mut self, progress: &ImportProgress) -> Vec<MailEventKind> {
        let before = std::mem::replace(&mut self.progress, progress.clone());
        let counts = &progress.counts;

        let mut events = Vec::new();
        if before.rounds == 0 && progress.rounds > 0 {
            events.push(self.event(ImportEvent::CaughtUp(counts.totals())));
        } else if before.rounds > 0 && counts.left_behind > before.counts.left_behind {
            events.push(self.event(ImportEvent::LeftMessageBehind));
        }
        if let (None, Some(error)) = (&before.paused, &progress.paused) {
            events.push(self.event(ImportEvent::Paused { error: error.clone() }));
        }
        events
    }
}

impl ImportsRecord {
    pub fn running(&self) -> impl Iterator<Item = &ImportJob> {
        self.jobs.iter().filter(|job| job.ended.is_none())
    }

    pub fn change(
        &mut self,
        view: MailView<'_>,
        change: &ImportsChange,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        match change {
            ImportsChange::Start { id, account, source, password } => {
                self.start(view, *id, account, source, password)
            }
            ImportsChange::Advance { id, progress } => Ok(self.running_job(*id)?.advance(progress)),
            ImportsChange::End { id, reason } => {
                let job = self.running_job(*id)?;
                let progress = &job.progress;
                let was_behind = progress.rounds == 0 || progress.has_work() || progress.paused.is_some();
                let end = ImportEnd { reason: *reason, was_behind };
                job.ended = Some(end);

                job.progress.folders.clear();
                job.source.root_pem = None;
                Ok(vec![job.event(ImportEvent::Ended { end, totals: job.progress.counts.totals() })])
            }
        }
    }

    fn start(
        &mut self,
        view: MailView<'_>,
        id: u32,
        account: &str,
        source: &ImportSource,
        password: &Sealed,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        if password.key != view.state.keys.sealed_under
            || view.state.secrets.contains_key(&import_secret(id))
            || self.jobs.iter().any(|job| job.id == id)
        {
            return Err(MailRefusal::Outdated.into());
        }

        // The new import replaces an earlier one of the same mailbox, and the oldest ended one if there is no room.
        let is_replaced = |job: &ImportJob| {
            job.account == account && job.source.host == source.host && job.source.user == source.user
        };
        self.jobs.retain(|job| !is_replaced(job));
        if self.jobs.len() >= IMPORTS_MAX {
            let Some(oldest) = self.jobs.iter().position(|job| job.ended.is_some()) else {
                return Err(MailRefusal::TooManyImports.into());
            };
            self.jobs.remove(oldest);
        }

        let job = ImportJob {
            id,
            account: account.to_owned(),
            source: source.clone(),
            started_ms: view.at,
            progress: ImportProgress::default(),
            ended: None,
        };
        let event = job.event(ImportEvent::Begun);
        self.jobs.push(job);
        Ok(vec![event])
    }

    fn running_job(&mut self, id: u32) -> Result<&mut ImportJob, Refusal> {
        let job = self.jobs.iter_mut().find(|job| job.id == id && job.ended.is_none());
        job.ok_or_else(|| MailRefusal::ImportEnded.into())
    }
}

#[cfg(test)]
#[path = "imports_tests.rs"]
mod tests;

//! Old mailboxes that are being copied into accounts. Which messages have come is noted on the volume, not here.

use super::{MailEvent, MailView};
use crate::command::Refusal;
use crate::name::UnixMs;
use crate::state::{Sealed, Weight};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The start of the names of the secrets that hold the passwords of old mailboxes.
pub const IMPORT_SECRETS: &str = "mail-import/";
const JOBS_MAX: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportsRecord {
    /// Oldest first.
    pub jobs: Vec<ImportJob>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImportJob {
    /// Drawn at random.
    pub id: u32,
    pub account: String,
    pub source: ImportSource,
    pub started_ms: UnixMs,
    pub progress: ImportProgress,
    /// Why it has ended.
    pub ended: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSource {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// The root of its certificate, if the radiators don't know it.
    pub root_pem: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportProgress {
    /// By their names at the source.
    pub folders: BTreeMap<String, FolderPosition>,
    /// How often all that was new has been copied.
    pub rounds: u32,
    /// The number of the last round that was begun.
    pub round: u32,
    /// The messages at the source when the first round began.
    pub total: u64,
    pub counts: ImportCounts,
    /// Drawn at each step, and noted on the volume too. If it is missing there, so is mail that counts as copied.
    pub last_step: Option<u64>,
    /// Why it does not go on at present.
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
    /// How many messages the source had in it at the last look.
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
    /// The first `NAMED_MAX` of those, each with the reason.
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
        why: String,
    },
}

/// The name of the secret that holds an import's password.
pub fn import_secret(id: u32) -> String {
    format!("{IMPORT_SECRETS}{id}")
}

impl ImportProgress {
    /// Whether a round is under way.
    pub fn has_work(&self) -> bool {
        self.folders.values().any(|position| position.done < position.until)
    }
}

impl ImportCounts {
    pub fn summary(&self) -> String {
        format!("{} copied, {} here before, {} left behind", self.copied, self.known, self.left_behind)
    }
}

impl ImportJob {
    pub fn title(&self) -> String {
        format!("the import of {} at {} into {}", self.source.user, self.source.host, self.account)
    }

    fn event(&self, weight: Weight, kind: &str, what: &str) -> MailEvent {
        MailEvent {
            weight,
            key: format!("import-{kind}/{}", self.id),
            text: format!("{} {what}", self.title()),
        }
    }

    fn advance(&mut self, progress: &ImportProgress) -> Vec<MailEvent> {
        let before = std::mem::replace(&mut self.progress, progress.clone());
        let (counts, mut events) = (&progress.counts, Vec::new());
        let see = format!("see `thermidor mail import {} --status`", self.account);
        if before.rounds == 0 && progress.rounds > 0 {
            let what = format!("has been through all folders: {}; {see}", counts.summary());
            events.push(self.event(Weight::Mail, "done", &what));
        } else if before.rounds > 0 && counts.left_behind > before.counts.left_behind {
            events.push(self.event(Weight::Mail, "left", &format!("has left a message behind: {see}")));
        }
        if let (None, Some(why)) = (&before.paused, &progress.paused) {
            events.push(self.event(Weight::Mail, "paused", &format!("pauses, and will try again: {why}")));
        }
        events
    }
}

impl ImportsRecord {
    pub fn running(&self) -> impl Iterator<Item = &ImportJob> {
        self.jobs.iter().filter(|job| job.ended.is_none())
    }

    pub fn change(&mut self, view: MailView<'_>, change: &ImportsChange) -> Result<Vec<MailEvent>, Refusal> {
        match change {
            ImportsChange::Start { id, account, source, password } => {
                if password.key != view.state.keys.sealed_under
                    || view.state.secrets.contains_key(&import_secret(*id))
                    || self.jobs.iter().any(|job| job.id == *id)
                {
                    return Err(Refusal::Stale(
                        "the home has changed meanwhile: run the command again".into(),
                    ));
                }
                self.jobs.retain(|job| {
                    (&job.account, &job.source.host, &job.source.user)
                        != (account, &source.host, &source.user)
                });
                if self.jobs.len() >= JOBS_MAX {
                    let Some(oldest) = self.jobs.iter().position(|job| job.ended.is_some()) else {
                        return Err(Refusal::Invalid(format!(
                            "{JOBS_MAX} imports are running: end one with `thermidor mail import ACCOUNT --stop`"
                        )));
                    };
                    self.jobs.remove(oldest);
                }
                let job = ImportJob {
                    id: *id,
                    account: account.clone(),
                    source: source.clone(),
                    started_ms: view.at,
                    progress: ImportProgress::default(),
                    ended: None,
                };
                let event = job.event(Weight::Note, "begun", "has begun");
                self.jobs.push(job);
                Ok(vec![event])
            }
            ImportsChange::Advance { id, progress } => Ok(self.running_job(*id)?.advance(progress)),
            ImportsChange::End { id, why } => {
                let job = self.running_job(*id)?;
                let progress = &job.progress;
                let is_behind = progress.rounds == 0 || progress.has_work() || progress.paused.is_some();
                let why = if is_behind {
                    format!("{why}, before it had caught up: mail may be missing")
                } else {
                    why.clone()
                };
                job.ended = Some(why.clone());
                job.progress.folders.clear();
                job.source.root_pem = None;
                let counts = job.progress.counts.summary();
                let what = format!("has ended, and its password is deleted: {why} ({counts})");
                Ok(vec![job.event(Weight::Mail, "ended", &what)])
            }
        }
    }

    fn running_job(&mut self, id: u32) -> Result<&mut ImportJob, Refusal> {
        let job = self.jobs.iter_mut().find(|job| job.id == id && job.ended.is_none());
        job.ok_or_else(|| Refusal::Stale("this import has ended".into()))
    }
}

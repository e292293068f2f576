//! The account that takes old mail in, each message once. Messages are told apart by their whole text.
//!
//! Opening it marks every message in the account that has no marks yet. That finds those that were stored just before a
//! crash, wherever they were moved since.

use super::fetch::{FolderExtent, unless_refused};
use super::folder_name::INBOX;
use super::ledger::{ImportLedger, LedgerMark};
use super::message::{OldMessage, fingerprint};
use super::session::{ImapAnswer, ImapSession, ImportError};
use crate::probe::client_config;
use crate::probe::imap::quoted;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use thermidor_model::mail::imports::ImportCounts;
use thermidor_model::spec::PROBE_ACCOUNT;

/// The way into an account of the home's own server. It has no `Debug`, because of the passwords.
#[derive(Clone, Serialize, Deserialize)]
pub struct MailboxAccess {
    pub address: SocketAddr,
    /// The name in the server's certificate, and the authority that has signed it.
    pub server_name: String,
    pub authority_pem: String,
    pub account: String,
    pub user: String,
    pub password: String,
    pub probe_password: String,
}

impl MailboxAccess {
    async fn session(&self, user: &str, password: &str) -> Result<ImapSession, ImportError> {
        let tls = client_config(&self.authority_pem).map_err(ImportError::Broken)?;
        let host = self.address.ip().to_string();
        let mut session = ImapSession::connect(&host, self.address.port(), &self.server_name, tls).await?;
        session.log_in(user, password).await?;
        Ok(session)
    }

    /// Forgets what has been imported, so that the next import also brings what was deleted here.
    pub async fn forget(&self) -> Result<(), ImportError> {
        ImportLedger::delete(self.session(PROBE_ACCOUNT, &self.probe_password).await?, &self.account).await
    }
}

pub struct OwnMailbox {
    session: ImapSession,
    pub(super) ledger: ImportLedger,
}

/// That a message has been in the account, and that it has been in this folder.
fn marks(print: &[u8], folder: &str) -> [LedgerMark; 2] {
    [LedgerMark::new("message", print, ""), LedgerMark::new("place", print, folder)]
}

impl OwnMailbox {
    pub async fn open(access: &MailboxAccess) -> Result<Self, ImportError> {
        let session = access.session(&access.user, &access.password).await?;
        let probe = access.session(PROBE_ACCOUNT, &access.probe_password).await?;
        let mut own = Self { session, ledger: ImportLedger::read(probe, &access.account).await? };
        let mut folders = Vec::new();
        for folder in own.session.folders().await? {
            let status = own.session.status(&folder.name).await?;
            folders.push((folder.name, status));
        }
        // What a restore has taken away must not count as deleted by its owner.
        if folders.iter().any(|(folder, status)| own.ledger.is_ahead_of(folder, status)) {
            own.ledger.clear().await?;
        }
        for (folder, status) in folders {
            own.mark_folder(&folder, status).await?;
        }
        Ok(own)
    }

    async fn mark_folder(&mut self, folder: &str, status: FolderExtent) -> Result<(), ImportError> {
        let done = self.ledger.marked_until(folder, status.uid_validity);
        if done == 0 && folder == INBOX {
            // Its UIDVALIDITY stands for the mailbox.
            self.ledger.set_marked_until(folder, status.uid_validity, 0);
        }
        if done >= status.last_uid {
            return Ok(());
        }
        self.session.examine(folder).await?;
        let mut unread = self.session.unread(done, status.last_uid).await?;
        loop {
            let group = self.session.next_group(&mut unread).await?;
            let Some(last) = group.last() else { break };
            let bodies = self.session.bodies(&Vec::from_iter(&group)).await?;
            for mark in bodies.values().flat_map(|bytes| marks(&fingerprint(bytes), folder)) {
                self.ledger.add(mark);
            }
            self.ledger.set_marked_until(folder, status.uid_validity, last.uid);
            self.ledger.save().await?;
        }
        self.ledger.set_marked_until(folder, status.uid_validity, status.last_uid);
        // A session ends when somebody deletes its open folder.
        self.session.ask("UNSELECT").await.map(drop)
    }

    /// Makes a folder, unless an import has made it before.
    pub(super) async fn make_folder_once(&mut self, folder: &str) -> Result<(), ImportError> {
        let mark = LedgerMark::new("folder", &[], folder);
        if !self.ledger.has(mark) {
            self.make_folder(folder).await?;
            self.ledger.add(mark);
        }
        Ok(())
    }

    async fn make_folder(&mut self, folder: &str) -> Result<(), ImportError> {
        match self.session.ask(&format!("CREATE {}", quoted(folder))).await {
            Ok(_) => self.session.ask(&format!("SUBSCRIBE {}", quoted(folder))).await.map(drop),
            Err(ImportError::Refused(said)) if said.contains("[ALREADYEXISTS]") => Ok(()),
            Err(e) => Err(e),
        }
    }

    /// Stores a message unless it has been here, and counts it. [`ImportError::Refused`] concerns this message alone.
    ///
    /// What one `round` over a source finds in two folders is there twice, and so comes into both. What a later round
    /// finds in another folder has been moved. Without a round, a message comes into one folder only.
    pub(super) async fn offer(
        &mut self,
        message: &OldMessage,
        round: Option<&str>,
        counts: &mut ImportCounts,
    ) -> Result<(), ImportError> {
        let print = fingerprint(&message.bytes);
        let [anywhere, in_folder] = marks(&print, &message.folder);
        let in_round = round.map(|round| LedgerMark::new("round", &print, round));
        let is_copy = in_round.is_some_and(|mark| self.ledger.has(mark));
        if self.ledger.has(in_folder) {
            counts.known += 1;
        } else if self.ledger.has(anywhere) && !is_copy {
            counts.known += 1;
            return Ok(());
        } else {
            self.store(message).await?;
            counts.copied += 1;
            counts.copied_bytes += message.bytes.len() as u64;
        }
        for mark in [anywhere, in_folder].into_iter().chain(in_round) {
            self.ledger.add(mark);
        }
        Ok(())
    }

    async fn store(&mut self, message: &OldMessage) -> Result<(), ImportError> {
        let OldMessage { folder, bytes, .. } = message;
        if bytes.is_empty() {
            return Err(ImportError::Refused("it is empty".into()));
        }
        let arguments = message.arguments();
        let mut stored = self.session.append(folder, &arguments, bytes).await;
        if matches!(&stored, Err(ImportError::Refused(said)) if said.contains("[TRYCREATE]")) {
            self.make_folder(folder).await?;
            stored = self.session.append(folder, &arguments, bytes).await;
        }
        match stored {
            Ok(answer) => {
                // After a gap there are messages from elsewhere, which the next opening marks.
                if let Some((validity, uid)) = appended_as(&answer)
                    && uid.checked_sub(1) == Some(self.ledger.marked_until(folder, validity))
                {
                    self.ledger.set_marked_until(folder, validity, uid);
                }
                Ok(())
            }
            Err(ImportError::Later(said)) if said.contains("[OVERQUOTA]") => {
                Err(if self.is_too_large_for_quota(bytes.len()).await? {
                    ImportError::Refused("it is larger than what is left of the quota".into())
                } else {
                    ImportError::Later(format!("the mailbox is full: raise its quota, or make room ({said})"))
                })
            }
            Err(ImportError::Later(said)) if said.contains("[LIMIT]") => Err(ImportError::Refused(said)),
            Err(ImportError::Refused(said)) if said.contains("[SERVERBUG]") => Err(ImportError::Later(said)),
            Err(e) => Err(e),
        }
    }

    /// Whether a tenth of the quota is free, and yet too little for this message.
    async fn is_too_large_for_quota(&mut self, bytes: usize) -> Result<bool, ImportError> {
        let answer = self.session.ask("GETQUOTAROOT INBOX").await.and_then(|answer| answer.all("QUOTA"));
        Ok(unless_refused(answer)?.iter().flatten().any(|resources| match resources.items() {
            [name, used, limit, ..] if name.is("STORAGE") => {
                let [used_kib, limit_kib] = [used, limit].map(|n| n.text().parse::<u64>().unwrap_or(0));
                let free_kib = limit_kib.saturating_sub(used_kib);
                free_kib > limit_kib / 10 && bytes as u64 / 1024 >= free_kib
            }
            _ => false,
        }))
    }
}

/// UIDVALIDITY and UID of a message that was stored.
fn appended_as(answer: &ImapAnswer) -> Option<(u32, u32)> {
    let (validity, uid) = answer.done.split_once("[APPENDUID ")?.1.split_once(']')?.0.split_once(' ')?;
    Some((validity.parse().ok()?, uid.parse().ok()?))
}

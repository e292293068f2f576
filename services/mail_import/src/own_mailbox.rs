//! The account on the home's own server into which old mail is imported, each message once. Messages are told apart by
//! their whole text, and remembered as marks in the `ImportLedger`.
//!
//! Opening it marks every message in the account that has no marks yet. That finds those that were stored just before
//! a crash, wherever they were moved since.

use super::ImportError;
use super::folder_name::{INBOX, dotted};
use super::ledger::{ImportLedger, LedgerMark};
use super::message::{OldMessage, fingerprint};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use thermidor_imap::fetch::unless_refused;
use thermidor_imap::{CommandOutput, FolderExtent, ImapSession, client_config, quoted};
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
        let tls = client_config(&self.authority_pem)?;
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
    /// Whether the server has `/` between the levels of a name.
    allows_dots: bool,
}

/// The two marks that say that a message has been in the account, and that it has been in this folder. Marks have the
/// dotted name, so that they hold when `dots_in_folders` changes.
fn marks(digest: &[u8], folder: &str) -> [LedgerMark; 2] {
    [LedgerMark::new("message", digest, ""), LedgerMark::new("place", digest, &dotted(folder))]
}

/// The mark that says that this round has come across a message.
fn round_mark(digest: &[u8], round: Option<&str>) -> Option<LedgerMark> {
    round.map(|round| LedgerMark::new("round", digest, round))
}

impl OwnMailbox {
    pub async fn open(access: &MailboxAccess) -> Result<Self, ImportError> {
        let mut session = access.session(&access.user, &access.password).await?;
        let probe = access.session(PROBE_ACCOUNT, &access.probe_password).await?;
        let ledger = ImportLedger::read(probe, &access.account).await?;

        let listed = session.folders().await?;
        let allows_dots = listed.iter().any(|folder| folder.separator == Some('/'));
        let mut own = Self { session, ledger, allows_dots };
        let mut folders = Vec::new();
        for folder in listed {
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

    fn name_at_server(&self, folder: &str) -> String {
        if self.allows_dots { folder.to_owned() } else { dotted(folder) }
    }

    /// Marks the messages of a folder that have no marks yet. `folder` is its name at the server.
    async fn mark_folder(&mut self, folder: &str, status: FolderExtent) -> Result<(), ImportError> {
        let done = self.ledger.marked_until(folder, status.uid_validity);
        if done == 0 && folder == INBOX {
            // The inbox's UIDVALIDITY stands for the whole mailbox.
            self.ledger.set_marked_until(folder, status.uid_validity, 0);
        }
        if done >= status.last_uid {
            return Ok(());
        }

        let path = if self.allows_dots { folder.to_owned() } else { folder.replace('.', "/") };
        self.session.examine(folder).await?;
        let mut unread = self.session.unread(done, status.last_uid).await?;
        loop {
            let group = self.session.next_group(&mut unread).await?;
            let Some(last) = group.last() else { break };
            let bodies = self.session.bodies(&Vec::from_iter(&group)).await?;
            for mark in bodies.values().flat_map(|bytes| marks(&fingerprint(bytes), &path)) {
                self.ledger.add(mark);
            }
            self.ledger.set_marked_until(folder, status.uid_validity, last.uid);
            self.ledger.save().await?;
        }

        self.ledger.set_marked_until(folder, status.uid_validity, status.last_uid);
        // A session ends when somebody deletes its open folder.
        self.session.run_command("UNSELECT").await.map(drop)
    }

    /// Makes a folder, unless an import has made it before.
    pub(super) async fn make_folder_once(&mut self, folder: &str) -> Result<(), ImportError> {
        let mark = LedgerMark::new("folder", &[], &dotted(folder));
        if !self.ledger.has(mark) {
            let name = self.name_at_server(folder);
            self.make_folder(&name).await?;
            self.ledger.add(mark);
        }
        Ok(())
    }

    async fn make_folder(&mut self, folder: &str) -> Result<(), ImportError> {
        match self.session.run_command(&format!("CREATE {}", quoted(folder))).await {
            Ok(_) => self.session.run_command(&format!("SUBSCRIBE {}", quoted(folder))).await.map(drop),
            Err(ImportError::Refused(reason)) if reason.contains("[ALREADYEXISTS]") => Ok(()),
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
        let digest = fingerprint(&message.bytes);
        if self.is_new(&digest, message, round) {
            self.store(message).await?;
            self.record_stored(message, &digest, round, counts);
            return Ok(());
        }

        counts.known += 1;
        let [_, in_folder] = marks(&digest, &message.folder);
        if self.ledger.has(in_folder) {
            self.record_marks(&digest, &message.folder, round);
        }
        Ok(())
    }

    /// Stores and counts the new messages of a group with one command for each folder, which saves most fsyncs.
    /// Returns their indexes. The others are for [`Self::offer`], among them all of a command that was refused.
    pub(super) async fn store_together(
        &mut self,
        messages: &[OldMessage],
        round: Option<&str>,
        counts: &mut ImportCounts,
    ) -> Result<BTreeSet<usize>, ImportError> {
        let mut digests = BTreeSet::new();
        let mut stored = BTreeSet::new();
        let mut folders: BTreeMap<String, Vec<(usize, [u8; 32])>> = BTreeMap::new();
        for (index, message) in messages.iter().enumerate() {
            let digest = fingerprint(&message.bytes);
            if !message.bytes.is_empty() && self.is_new(&digest, message, round) && digests.insert(digest) {
                folders.entry(message.folder.clone()).or_default().push((index, digest));
            }
        }

        // A single message may be large, and would be sent twice if it is refused.
        folders.retain(|_, new| new.len() > 1);
        for (folder, new) in folders {
            let together: Vec<&OldMessage> = new.iter().map(|(index, _)| &messages[*index]).collect();
            match self.append(&folder, &together).await {
                Ok(()) => {
                    for (index, digest) in new {
                        self.record_stored(&messages[index], &digest, round, counts);
                        stored.insert(index);
                    }
                }
                Err(ImportError::Refused(_)) => {}
                Err(ImportError::Later(reason))
                    if reason.contains("[OVERQUOTA]") || reason.contains("[LIMIT]") => {}
                // The messages may be stored or not, which the next opening finds out.
                Err(e) => return Err(e),
            }
        }
        Ok(stored)
    }

    /// Whether the message has to be stored, by the rules of [`Self::offer`].
    fn is_new(&self, digest: &[u8], message: &OldMessage, round: Option<&str>) -> bool {
        // An earlier release may have stored it in another form or in another folder.
        let former = [
            message.former_print.map(|former| marks(&former, "")[0]),
            message.former_folder.as_deref().map(|former| marks(digest, former)[1]),
        ];
        if former.into_iter().flatten().any(|mark| self.ledger.has(mark)) {
            return false;
        }

        let [anywhere, in_folder] = marks(digest, &message.folder);
        let is_copy = round_mark(digest, round).is_some_and(|mark| self.ledger.has(mark));
        !self.ledger.has(in_folder) && (is_copy || !self.ledger.has(anywhere))
    }

    fn record_marks(&mut self, digest: &[u8], folder: &str, round: Option<&str>) {
        for mark in marks(digest, folder).into_iter().chain(round_mark(digest, round)) {
            self.ledger.add(mark);
        }
    }

    fn record_stored(
        &mut self,
        message: &OldMessage,
        digest: &[u8],
        round: Option<&str>,
        counts: &mut ImportCounts,
    ) {
        self.record_marks(digest, &message.folder, round);
        counts.copied += 1;
        counts.copied_bytes += message.bytes.len() as u64;
    }

    async fn store(&mut self, message: &OldMessage) -> Result<(), ImportError> {
        if message.bytes.is_empty() {
            return Err(ImportError::Refused("it is empty".into()));
        }
        let stored = self.append(&message.folder, &[message]).await;
        match stored {
            Err(ImportError::Later(reason)) if reason.contains("[OVERQUOTA]") => {
                Err(if self.is_too_large_for_quota(message.bytes.len()).await? {
                    ImportError::Refused("it is larger than what is left of the quota".into())
                } else {
                    ImportError::Later(format!(
                        "the mailbox is full: raise its quota, or make room ({reason})"
                    ))
                })
            }
            Err(ImportError::Later(reason)) if reason.contains("[LIMIT]") => {
                Err(ImportError::Refused(reason))
            }
            other => other,
        }
    }

    /// Stores all or none, in a folder that is made if need be.
    async fn append(&mut self, folder: &str, messages: &[&OldMessage]) -> Result<(), ImportError> {
        let name = self.name_at_server(folder);
        let folder = name.as_str();
        let parts: Vec<(String, &[u8])> =
            messages.iter().map(|message| (message.arguments(), message.bytes.as_slice())).collect();
        let mut stored = self.session.append(folder, &parts).await;
        if matches!(&stored, Err(ImportError::Refused(reason)) if reason.contains("[TRYCREATE]")) {
            self.make_folder(folder).await?;
            stored = self.session.append(folder, &parts).await;
        }

        match stored {
            Ok(answer) => {
                // After a gap there are messages from elsewhere, which the next opening marks.
                if let Some((validity, first, last)) = appended_as(&answer)
                    && first.checked_sub(1) == Some(self.ledger.marked_until(folder, validity))
                {
                    self.ledger.set_marked_until(folder, validity, last);
                }
                Ok(())
            }
            Err(ImportError::Refused(reason)) if reason.contains("[SERVERBUG]") => {
                Err(ImportError::Later(reason))
            }
            Err(e) => Err(e),
        }
    }

    /// Whether more than a tenth of the quota is free, and yet too little for this message. Then only the message is
    /// refused; otherwise the mailbox counts as full.
    async fn is_too_large_for_quota(&mut self, bytes: usize) -> Result<bool, ImportError> {
        let answer =
            self.session.run_command("GETQUOTAROOT INBOX").await.and_then(|answer| answer.all("QUOTA"));
        Ok(unless_refused(answer)?.iter().flatten().any(|resources| match resources.items() {
            [name, used, limit, ..] if name.is("STORAGE") => {
                let used_kib = used.text().parse::<u64>().unwrap_or(0);
                let limit_kib = limit.text().parse::<u64>().unwrap_or(0);
                let free_kib = limit_kib.saturating_sub(used_kib);
                free_kib > limit_kib / 10 && bytes as u64 / 1024 >= free_kib
            }
            _ => false,
        }))
    }
}

/// UIDVALIDITY, and the first and last UID of the messages that were stored, if there is no other between them.
fn appended_as(answer: &CommandOutput) -> Option<(u32, u32, u32)> {
    let (validity, uids) = answer.done.split_once("[APPENDUID ")?.1.split_once(']')?.0.split_once(' ')?;
    let (first, last) = uids.split_once(':').unwrap_or((uids, uids));
    Some((validity.parse().ok()?, first.parse().ok()?, last.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uids_without_a_gap_count_as_marked() {
        let read = |uids: &str| {
            appended_as(&CommandOutput {
                responses: Vec::new(),
                done: format!("OK [APPENDUID 7 {uids}] Done"),
            })
        };
        assert_eq!(read("3"), Some((7, 3, 3)));
        assert_eq!(read("101:200"), Some((7, 101, 200)));
        assert_eq!(read("1:2,4:5"), None);
    }
}

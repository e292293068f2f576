//! The ledger remembers, as hashes called *marks*, which messages have been in an account while imports ran.
//!
//! Each save appends one message, a *page*, to a folder in the mailbox of the mail probe's account. So the ledger is
//! on the volume and in its backups, in reach of every radiator, and out of people's sight and quota.

use super::ImportError;
use super::folder_name::INBOX;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use thermidor_imap::fetch::unless_refused;
use thermidor_imap::{FolderExtent, ImapSession};

const PAGE_HEADER: &str = "Subject: Thermidor's notes on imported mail\r\n\r\n";

/// A hash of one fact, such as that a message has been in a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LedgerMark(u128);

impl LedgerMark {
    pub fn new(kind: &str, what: &[u8], detail: &str) -> Self {
        let mut bytes = [0; 16];
        let fact = [kind.as_bytes(), what, detail.as_bytes()].join(&0_u8);
        bytes.copy_from_slice(&blake3::hash(&fact).as_bytes()[..16]);
        Self(u128::from_be_bytes(bytes))
    }
}

pub struct ImportLedger {
    session: ImapSession,
    folder: String,
    marks: HashSet<LedgerMark>,
    /// For each folder of the account, its UIDVALIDITY and the UID up to which its messages have marks.
    marked: BTreeMap<String, (u32, u32)>,
    unsaved_marks: Vec<LedgerMark>,
    unsaved_folders: BTreeSet<String>,
}

fn folder_of(account: &str) -> String {
    format!("imported-{}", &blake3::hash(account.as_bytes()).to_hex()[..16])
}

impl ImportLedger {
    /// Reads an account's ledger through `session`, which is logged in as the probe.
    pub async fn read(mut session: ImapSession, account: &str) -> Result<Self, ImportError> {
        let folder = folder_of(account);
        // The folder may be there already. If it is not and can't be made, the next command fails.
        unless_refused(session.run_command(&format!("CREATE {folder}")).await.map(drop))?;
        session.examine(&folder).await?;
        let mut unread = session.unread(0, u32::MAX - 1).await?;

        let mut ledger = Self {
            session,
            folder,
            marks: HashSet::new(),
            marked: BTreeMap::new(),
            unsaved_marks: Vec::new(),
            unsaved_folders: BTreeSet::new(),
        };

        loop {
            let group = ledger.session.next_group(&mut unread).await?;
            if group.is_empty() {
                return Ok(ledger);
            }
            let pages = ledger.session.bodies(&Vec::from_iter(&group)).await?;
            if pages.len() < group.len() {
                return Err(ImportError::Broken("can't read the notes on what has been imported".into()));
            }
            for page in pages.values() {
                for line in String::from_utf8_lossy(page).lines() {
                    ledger.read_line(line);
                }
            }
        }
    }

    pub async fn delete(mut session: ImapSession, account: &str) -> Result<(), ImportError> {
        let folder = folder_of(account);
        if session.folders().await?.iter().any(|listed| listed.name == folder) {
            session.run_command(&format!("DELETE {folder}")).await?;
        }
        Ok(())
    }

    /// Whether a folder has been put back to an earlier state, or the whole mailbox replaced, since it was marked.
    pub fn is_ahead_of(&self, folder: &str, now: &FolderExtent) -> bool {
        match self.marked.get(folder) {
            Some(&(validity, uid)) if validity == now.uid_validity => uid > now.last_uid,
            Some(_) => folder == INBOX,
            None => false,
        }
    }

    pub async fn clear(&mut self) -> Result<(), ImportError> {
        for command in
            ["UNSELECT".to_owned(), format!("DELETE {}", self.folder), format!("CREATE {}", self.folder)]
        {
            self.session.run_command(&command).await?;
        }

        self.marks.clear();
        self.marked.clear();
        self.unsaved_marks.clear();
        self.unsaved_folders.clear();
        Ok(())
    }

    /// Applies a line of a saved page: `m MARK`, or `f UIDVALIDITY UID FOLDER` for an entry of `marked`. Other lines
    /// are the page's header, or come from a later version.
    fn read_line(&mut self, line: &str) {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["m", mark] => self.marks.extend(u128::from_str_radix(mark, 16).ok().map(LedgerMark)),
            ["f", validity, uid, folder] => {
                if let (Ok(validity), Ok(uid)) = (validity.parse(), uid.parse()) {
                    self.marked.insert(folder.to_owned(), (validity, uid));
                }
            }
            _ => {}
        }
    }

    pub fn has(&self, mark: LedgerMark) -> bool {
        self.marks.contains(&mark)
    }

    pub fn add(&mut self, mark: LedgerMark) {
        if self.marks.insert(mark) {
            self.unsaved_marks.push(mark);
        }
    }

    pub fn marked_until(&self, folder: &str, uid_validity: u32) -> u32 {
        match self.marked.get(folder) {
            Some(&(validity, uid)) if validity == uid_validity => uid,
            _ => 0,
        }
    }

    pub fn set_marked_until(&mut self, folder: &str, uid_validity: u32, uid: u32) {
        self.marked.insert(folder.to_owned(), (uid_validity, uid));
        self.unsaved_folders.insert(folder.to_owned());
    }

    pub async fn save(&mut self) -> Result<(), ImportError> {
        if self.unsaved_marks.is_empty() && self.unsaved_folders.is_empty() {
            return Ok(());
        }

        let mut page = String::from(PAGE_HEADER);
        page.extend(self.unsaved_marks.iter().map(|mark| format!("m {:x}\r\n", mark.0)));
        for folder in &self.unsaved_folders {
            let (validity, uid) = self.marked[folder];
            page.push_str(&format!("f {validity} {uid} {folder}\r\n"));
        }

        let saved = self.session.append(&self.folder, &[("(\\Seen) ".to_owned(), page.as_bytes())]).await;
        saved.map_err(|e| match e {
            ImportError::Broken(_) => e,
            _ => ImportError::Later(format!("can't note what has been imported: {e}")),
        })?;
        self.unsaved_marks.clear();
        self.unsaved_folders.clear();
        Ok(())
    }
}

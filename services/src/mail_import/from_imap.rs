//! One round over an old IMAP mailbox: it copies, step by step, what was new there when the round began.

use super::answer::printable;
use super::fetch::{GMAIL, ListedFolder, MessageFacts, Unread, unless_refused};
use super::folder_name::{self, INBOX};
use super::ledger::LedgerMark;
use super::message::{MESSAGE_MAX, OldMessage, TOO_LARGE, imap_date, left_behind};
use super::own_mailbox::{MailboxAccess, OwnMailbox};
use super::session::{ImapSession, ImportError};
use thermidor_model::mail::imports::{FolderPosition, ImportCounts, ImportProgress, NAMED_MAX};
use tracing::warn;

/// How often the source may hang up at one message before that is left behind.
const FAILURES_MAX: u32 = 5;
/// Each has its position in the home's state.
const FOLDERS_MAX: usize = 5000;

#[derive(Clone)]
struct SourceFolder {
    name: String,
    /// Its name here.
    target: String,
    is_view: bool,
}

pub struct ImapCopy {
    source: ImapSession,
    own: OwnMailbox,
    round: String,
    /// The next one is last.
    folders: Vec<SourceFolder>,
    /// Of the last of `folders`, once it is open.
    unread: Option<Unread>,
}

impl ImapCopy {
    /// Begins a round, or takes up the one that `progress` is in. `None`: nothing is new.
    pub async fn begin(
        mut source: ImapSession,
        access: &MailboxAccess,
        job: u32,
        progress: &mut ImportProgress,
    ) -> Result<Option<Self>, ImportError> {
        let mut folders = source_folders(&mut source).await?;
        progress.folders.retain(|name, _| folders.iter().any(|folder| folder.name == *name));
        if !has_work(progress) {
            plan(&mut source, &folders, progress).await?;
            progress.round += u32::from(has_work(progress));
        }
        let is_first = progress.rounds == 0;
        folders.retain(|folder| {
            progress.folders.get(&folder.name).is_some_and(|at| is_first || at.done < at.until)
        });
        if folders.is_empty() {
            progress.rounds = progress.rounds.max(1);
            source.log_out().await;
            return Ok(None);
        }
        let own = OwnMailbox::open(access).await?;
        Ok(Some(Self { source, own, round: format!("{job}/{}", progress.round), folders, unread: None }))
    }

    /// Copies some messages, and returns whether the round goes on. `progress` is right after an error too.
    pub async fn step(&mut self, progress: &mut ImportProgress) -> Result<bool, ImportError> {
        let Some(folder) = self.folders.last().cloned() else {
            progress.rounds += 1;
            return Ok(false);
        };
        let position = progress.folders.entry(folder.name.clone()).or_default();
        let copied = self.copy_group(&folder, position, &mut progress.counts).await;
        self.own.ledger.save().await?;
        match copied {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(ImportError::Refused(why)) => {
                leave_folder(&mut progress.counts, &folder, &why);
                position.until = position.done;
            }
            Err(e) => return Err(e),
        }
        self.folders.pop();
        self.unread = None;
        Ok(true)
    }

    pub async fn finish(self) {
        self.source.log_out().await;
    }

    /// Returns whether the folder may have more.
    async fn copy_group(
        &mut self,
        folder: &SourceFolder,
        position: &mut FolderPosition,
        counts: &mut ImportCounts,
    ) -> Result<bool, ImportError> {
        if self.unread.is_none() {
            if self.source.examine(&folder.name).await? != position.uid_validity {
                let status = self.source.status(&folder.name).await?;
                let (uid_validity, until) = (status.uid_validity, status.last_uid);
                *position = FolderPosition { uid_validity, until, ..FolderPosition::default() };
            }
            if !folder.is_view {
                self.own.make_folder_once(&folder.target).await?;
            }
            let mut unread = self.source.unread(position.done, position.until).await?;
            if position.failures > 0 {
                unread.take_singly();
            }
            if position.failures >= FAILURES_MAX
                && let Some(uid) = unread.skip_first()
            {
                leave(
                    counts,
                    left_behind(&place(folder, uid), &[], "the old server hangs up when it is asked for it"),
                );
                (position.done, position.failures) = (uid, 0);
            }
            self.unread = Some(unread);
        }
        let group = self.source.next_group(self.unread.get_or_insert_default()).await;
        let group = counting_failures(group, position)?;
        if group.is_empty() {
            (position.done, position.failures) = (position.until, 0);
            return Ok(false);
        }
        let wanted: Vec<&MessageFacts> = group.iter().filter(|facts| !self.is_known(facts)).collect();
        let mut bodies = unless_refused(counting_failures(self.source.bodies(&wanted).await, position))?;
        for facts in &group {
            let body = bodies.remove(&facts.uid);
            self.copy_message(folder, facts, body, position, counts).await?;
            (position.done, position.failures) = (facts.uid, 0);
        }
        Ok(true)
    }

    /// Gmail shows a message under each of its labels, and limits how much is fetched in a day.
    fn is_known(&self, facts: &MessageFacts) -> bool {
        gmail_mark(facts).is_some_and(|mark| self.own.ledger.has(mark))
    }

    async fn copy_message(
        &mut self,
        folder: &SourceFolder,
        facts: &MessageFacts,
        body: Option<Vec<u8>>,
        position: &mut FolderPosition,
        counts: &mut ImportCounts,
    ) -> Result<(), ImportError> {
        let place = place(folder, facts.uid);
        if self.is_known(facts) {
            counts.known += 1;
            return Ok(());
        }
        let fetched = match body {
            Some(bytes) => Ok(bytes),
            None if facts.size > MESSAGE_MAX => Err(ImportError::Refused(TOO_LARGE.into())),
            None => counting_failures(self.source.bodies(&[facts]).await, position).and_then(|mut bodies| {
                let missing = || ImportError::Refused("the old server does not hand it out".into());
                bodies.remove(&facts.uid).ok_or_else(missing)
            }),
        };
        let bytes = match fetched {
            Ok(bytes) => bytes,
            Err(ImportError::Refused(why)) => {
                let header = counting_failures(self.source.header(facts.uid).await, position)?;
                leave(counts, left_behind(&place, &header, &why));
                return Ok(());
            }
            Err(e) => return Err(e),
        };
        let message = OldMessage {
            folder: folder.target.clone(),
            flags: flags(facts),
            received: facts.date.as_deref().and_then(imap_date),
            bytes,
        };
        let round = (!folder.is_view && !self.source.can(GMAIL)).then_some(self.round.as_str());
        match self.own.offer(&message, round, counts).await {
            Ok(()) => {
                if let Some(mark) = gmail_mark(facts) {
                    self.own.ledger.add(mark);
                }
            }
            Err(ImportError::Refused(why)) => leave(counts, left_behind(&place, &message.bytes, &why)),
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

fn place(folder: &SourceFolder, uid: u32) -> String {
    format!("{}, UID {uid}", folder_name::decode(&folder.name))
}

fn has_work(progress: &ImportProgress) -> bool {
    progress.folders.values().any(|position| position.done < position.until)
}

/// The labels that a person has made at Gmail become keywords.
fn flags(facts: &MessageFacts) -> Vec<String> {
    let labels = facts.gmail_labels.iter().filter(|label| !label.starts_with('\\'));
    facts.flags.iter().chain(labels).cloned().collect()
}

fn gmail_mark(facts: &MessageFacts) -> Option<LedgerMark> {
    Some(LedgerMark::new("gmail", facts.gmail_id.as_ref()?.as_bytes(), &facts.size.to_string()))
}

fn counting_failures<T>(
    result: Result<T, ImportError>,
    position: &mut FolderPosition,
) -> Result<T, ImportError> {
    position.failures += u32::from(matches!(result, Err(ImportError::Broken(_))));
    result
}

fn leave(counts: &mut ImportCounts, what: String) {
    warn!("an import leaves behind: {what}");
    counts.leave_behind(what);
}

/// A folder is tried in each round, and named once.
fn leave_folder(counts: &mut ImportCounts, folder: &SourceFolder, why: &str) {
    let start = format!("the folder {}: ", printable(&folder_name::decode(&folder.name)));
    if counts.named.iter().any(|what| what.starts_with(&start)) {
        return;
    }
    let what = format!("{start}{why}");
    if counts.named.len() < NAMED_MAX {
        leave(counts, what);
    } else {
        warn!("an import leaves behind: {what}");
    }
}

/// The folders against the order of copying: views first, the inbox last.
async fn source_folders(source: &mut ImapSession) -> Result<Vec<SourceFolder>, ImportError> {
    let prefix = unless_refused(source.folder_prefix().await)?;
    let listed = source.folders().await?;
    if listed.len() > FOLDERS_MAX {
        return Err(ImportError::Refused(format!("the old mailbox has more than {FOLDERS_MAX} folders")));
    }
    let describe = |listed: ListedFolder| SourceFolder {
        target: folder_name::from_listed(&listed, &prefix),
        is_view: folder_name::is_view(&listed),
        name: listed.name,
    };
    let mut folders: Vec<SourceFolder> = listed.into_iter().map(describe).collect();
    folders.sort_by_key(|folder| {
        (folder.is_view, folder.target != INBOX, folder.target != "Sent", folder.name.clone())
    });
    folders.reverse();
    Ok(folders)
}

/// Notes where the round ends in each folder. Views come first, so what arrives meanwhile is not in a view alone.
async fn plan(
    source: &mut ImapSession,
    folders: &[SourceFolder],
    progress: &mut ImportProgress,
) -> Result<(), ImportError> {
    let (mut positions, mut total) = (progress.folders.clone(), 0);
    for folder in folders {
        match source.status(&folder.name).await {
            Ok(status) => {
                let position = positions.entry(folder.name.clone()).or_default();
                if position.uid_validity != status.uid_validity {
                    *position =
                        FolderPosition { uid_validity: status.uid_validity, ..FolderPosition::default() };
                }
                position.until = status.last_uid;
                total += u64::from(status.messages);
            }
            Err(ImportError::Refused(why)) => leave_folder(&mut progress.counts, folder, &why),
            Err(e) => return Err(e),
        }
    }
    progress.folders = positions;
    if progress.rounds == 0 {
        progress.total = total;
    }
    Ok(())
}

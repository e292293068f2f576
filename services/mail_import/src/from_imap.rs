//! One round over an old IMAP mailbox: it copies, step by step, what was new there when the round began.

use super::ImportError;
use super::folder_name::{self, INBOX};
use super::ledger::LedgerMark;
use super::message::{OldMessage, TOO_LARGE, imap_date, is_stand_in, left_behind};
use super::own_mailbox::{MailboxAccess, OwnMailbox};
use thermidor_imap::fetch::{GMAIL, MessageMetadata, Unread, unless_refused};
use thermidor_imap::response::printable;
use thermidor_imap::{FolderExtent, ImapSession, ListedFolder, MESSAGE_MAX};
use thermidor_model::mail::imports::{FolderPosition, ImportCounts, ImportProgress, NAMED_MAX};
use tracing::warn;

/// How often the source may hang up at one message before the message is left behind.
const FAILURES_MAX: u32 = 5;
/// The most folders of a source. Each has its position in the home's state.
const FOLDERS_MAX: usize = 5000;
/// Message counts at which a server may silently stop showing more of a folder. At Gmail that is a setting; Yahoo and
/// AOL always do it.
const GMAIL_CUTS: [u32; 4] = [1000, 2000, 5000, 10_000];
const OTHER_CUTS: [u32; 2] = [10_000, 100_000];

/// The start of the entry for a folder that is left behind.
const FOLDER_ENTRY_PREFIX: &str = "the folder ";

#[derive(Clone)]
struct SourceFolder {
    name: String,
    /// The folder's name in the account that takes the mail in.
    target: String,
    /// Whether the folder only shows messages that are in other folders too, like Gmail's "All Mail".
    is_view: bool,
}

/// A round that is under way.
pub struct ImapCopy {
    source: ImapSession,
    own: OwnMailbox,
    round: String,
    /// The folders that are still to be copied. The next one is last.
    folders: Vec<SourceFolder>,
    /// The messages that are still to be read in the last of `folders`, once it is open.
    unread: Option<Unread>,
}

impl ImapCopy {
    /// Begins a round, or takes up the one that `progress` is in. Returns `None` if nothing is new.
    pub async fn begin(
        mut source: ImapSession,
        access: &MailboxAccess,
        job: u32,
        progress: &mut ImportProgress,
    ) -> Result<Option<Self>, ImportError> {
        let mut folders = source_folders(&mut source, &mut progress.counts).await?;
        progress.folders.retain(|name, _| folders.iter().any(|folder| folder.name == *name));
        if !progress.has_work() {
            plan(&mut source, &folders, progress).await?;
            progress.round += u32::from(progress.has_work());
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
        if progress.last_step.is_some_and(|step| !own.ledger.has(step_mark(step))) {
            *progress = ImportProgress { round: progress.round, ..ImportProgress::default() };
            return Err(ImportError::Broken(
                "the mailbox here has been put back, so the import begins again".into(),
            ));
        }
        Ok(Some(Self { source, own, round: format!("{job}/{}", progress.round), folders, unread: None }))
    }

    /// Copies some messages, and returns whether the round goes on. `progress` is kept correct even if this fails.
    pub async fn step(&mut self, progress: &mut ImportProgress) -> Result<bool, ImportError> {
        let Some(folder) = self.folders.last().cloned() else {
            progress.rounds += 1;
            return Ok(false);
        };
        let position = progress.folders.entry(folder.name.clone()).or_default();
        let copied = self.copy_group(&folder, position, &mut progress.counts).await;

        // This mark is noted both in the ledger and in `progress`. If `begin` misses it in the ledger later, the
        // mailbox was put back to an earlier state.
        let step = rand::random::<u64>();
        self.own.ledger.add(step_mark(step));
        self.own.ledger.save().await?;
        progress.last_step = Some(step);

        match copied {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(ImportError::Refused(reason)) => {
                leave_folder(&mut progress.counts, &folder.name, &reason);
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

    /// Copies the next group of a folder's messages. Returns whether the folder may have more.
    async fn copy_group(
        &mut self,
        folder: &SourceFolder,
        position: &mut FolderPosition,
        counts: &mut ImportCounts,
    ) -> Result<bool, ImportError> {
        if self.unread.is_none() {
            self.unread = Some(self.open_folder(folder, position, counts).await?);
        }

        let group = self.source.next_group(self.unread.get_or_insert_default()).await;
        let group = counting_failures(group, position)?;
        if group.is_empty() {
            position.done = position.until;
            position.failures = 0;
            return Ok(false);
        }

        let wanted: Vec<&MessageMetadata> =
            group.iter().filter(|metadata| !self.is_known(metadata)).collect();
        let mut bodies = unless_refused(counting_failures(self.source.bodies(&wanted).await, position))?;
        bodies.retain(|_, bytes| !is_stand_in(bytes));
        let mut uids = Vec::new();
        let mut messages = Vec::new();
        for metadata in wanted {
            if let Some(bytes) = bodies.remove(&metadata.uid) {
                uids.push(metadata.uid);
                messages.push(old_message(folder, metadata, bytes));
            }
        }

        let round = self.round_in(folder);
        let stored = self.own.store_together(&messages, round.as_deref(), counts).await?;
        // What was not stored together is copied one by one.
        for metadata in &group {
            let index = uids.iter().position(|uid| *uid == metadata.uid);
            if index.is_some_and(|index| stored.contains(&index)) {
                self.record_gmail_mark(metadata);
            } else {
                let body = index.map(|index| std::mem::take(&mut messages[index].bytes));
                self.copy_message(folder, metadata, body, position, counts).await?;
            }
            position.done = metadata.uid;
            position.failures = 0;
        }
        Ok(true)
    }

    /// Opens a folder at the source, and returns the messages that this round still has to copy from it.
    async fn open_folder(
        &mut self,
        folder: &SourceFolder,
        position: &mut FolderPosition,
        counts: &mut ImportCounts,
    ) -> Result<Unread, ImportError> {
        let opened = self.source.examine(&folder.name).await?;
        if opened.uid_validity != position.uid_validity {
            let status = self.source.status(&folder.name).await?;
            let uid_validity = status.uid_validity;
            let until = status.last_uid;
            *position = FolderPosition { uid_validity, until, ..FolderPosition::default() };
        }
        if !folder.is_view {
            self.own.make_folder_once(&folder.target).await?;
        }

        let mut unread = Unread::default();
        if position.done < position.until {
            let (uids, hidden) = self.source.all_uids(&folder.name, opened.messages).await?;
            if hidden > 0 {
                let reason = format!("the old server does not list {hidden} of its messages");
                leave_folder(counts, &folder.name, &reason);
            }
            unread = Unread::between(uids, position.done, position.until);
        }

        // After a failure the messages are fetched singly, and one that keeps failing is skipped.
        if position.failures > 0 {
            unread.take_singly();
        }
        if position.failures >= FAILURES_MAX
            && let Some(uid) = unread.skip_first()
        {
            let reason = "the old server hangs up when it is asked for it";
            leave_behind(counts, left_behind(&location(folder, uid), &[], reason));
            position.done = uid;
            position.failures = 0;
        }
        Ok(unread)
    }

    /// Whether a message was copied under another of its labels. Gmail shows it under each, and limits how much is
    /// fetched in a day.
    fn is_known(&self, metadata: &MessageMetadata) -> bool {
        gmail_mark(metadata).is_some_and(|mark| self.own.ledger.has(mark))
    }

    fn record_gmail_mark(&mut self, metadata: &MessageMetadata) {
        if let Some(mark) = gmail_mark(metadata) {
            self.own.ledger.add(mark);
        }
    }

    /// The round for a folder's marks, or `None` where one message is shown in several folders.
    fn round_in(&self, folder: &SourceFolder) -> Option<String> {
        (!folder.is_view && !self.source.has_capability(GMAIL)).then(|| self.round.clone())
    }

    async fn copy_message(
        &mut self,
        folder: &SourceFolder,
        metadata: &MessageMetadata,
        body: Option<Vec<u8>>,
        position: &mut FolderPosition,
        counts: &mut ImportCounts,
    ) -> Result<(), ImportError> {
        let location = location(folder, metadata.uid);
        if self.is_known(metadata) {
            counts.known += 1;
            return Ok(());
        }

        let fetched = match body {
            Some(bytes) => Ok(bytes),
            None if metadata.size > MESSAGE_MAX => Err(ImportError::Refused(TOO_LARGE.into())),
            None => {
                counting_failures(self.source.bodies(&[metadata]).await, position).and_then(|mut bodies| {
                    let missing = || ImportError::Refused("the old server does not hand it out".into());
                    bodies.remove(&metadata.uid).ok_or_else(missing)
                })
            }
        };
        let bytes = match fetched {
            Ok(bytes) if is_stand_in(&bytes) => {
                leave_behind(
                    counts,
                    left_behind(&location, &[], "the old server sends a notice of an error in its place"),
                );
                return Ok(());
            }
            Ok(bytes) => bytes,
            Err(ImportError::Refused(reason)) => {
                let header = counting_failures(self.source.header(metadata.uid).await, position)?;
                leave_behind(counts, left_behind(&location, &header, &reason));
                return Ok(());
            }
            Err(e) => return Err(e),
        };

        let message = old_message(folder, metadata, bytes);
        let round = self.round_in(folder);
        let offered = self.own.offer(&message, round.as_deref(), counts).await;
        match offered {
            Ok(()) => self.record_gmail_mark(metadata),
            Err(ImportError::Refused(reason)) => {
                leave_behind(counts, left_behind(&location, &message.bytes, &reason))
            }
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

fn old_message(folder: &SourceFolder, metadata: &MessageMetadata, bytes: Vec<u8>) -> OldMessage {
    OldMessage {
        folder: folder.target.clone(),
        flags: flags(metadata),
        received: metadata.date.as_deref().and_then(imap_date),
        bytes,
        ..OldMessage::default()
    }
}

fn location(folder: &SourceFolder, uid: u32) -> String {
    format!("{}, UID {uid}", folder_name::decode(&folder.name))
}

/// The labels that a person has made at Gmail become keywords.
fn flags(metadata: &MessageMetadata) -> Vec<String> {
    let labels = metadata.gmail_labels.iter().filter(|label| !label.starts_with('\\'));
    metadata.flags.iter().chain(labels).cloned().collect()
}

fn step_mark(step: u64) -> LedgerMark {
    LedgerMark::new("step", &step.to_be_bytes(), "")
}

fn gmail_mark(metadata: &MessageMetadata) -> Option<LedgerMark> {
    Some(LedgerMark::new("gmail", metadata.gmail_id.as_ref()?.as_bytes(), &metadata.size.to_string()))
}

/// Passes a result through, and counts a broken connection as a failure at this position.
fn counting_failures<T>(
    result: Result<T, ImportError>,
    position: &mut FolderPosition,
) -> Result<T, ImportError> {
    if matches!(result, Err(ImportError::Broken(_))) {
        position.failures += 1;
    }
    result
}

fn leave_behind(counts: &mut ImportCounts, what: String) {
    warn!("an import leaves behind: {what}");
    counts.leave_behind(what);
}

/// Records that a folder is left behind. It is tried in each round but named once, if need be in place of a message.
fn leave_folder(counts: &mut ImportCounts, folder: &str, reason: &str) {
    let start = format!("{FOLDER_ENTRY_PREFIX}{}: ", printable(&folder_name::decode(folder)));
    if counts.named.iter().any(|what| what.starts_with(&start)) {
        return;
    }
    if counts.named.len() >= NAMED_MAX
        && let Some(last) = counts.named.iter().rposition(|what| !what.starts_with(FOLDER_ENTRY_PREFIX))
    {
        counts.named.remove(last);
    }

    let what = format!("{start}{reason}");
    if counts.named.len() < NAMED_MAX {
        leave_behind(counts, what);
    } else {
        warn!("an import leaves behind: {what}");
    }
}

/// Lists the folders in the reverse order of copying: views first, the inbox last.
async fn source_folders(
    source: &mut ImapSession,
    counts: &mut ImportCounts,
) -> Result<Vec<SourceFolder>, ImportError> {
    let prefix = unless_refused(source.folder_prefix().await)?;
    let mut listed = source.folders().await?;
    if !listed.iter().any(|folder| folder.name.eq_ignore_ascii_case(INBOX)) {
        listed.push(ListedFolder { name: INBOX.into(), separator: None, attributes: Vec::new() });
    }
    if source.has_capability(GMAIL) && !listed.iter().any(|folder| folder.has("\\all")) {
        leave_folder(
            counts,
            "All Mail",
            "Gmail hides it, and with it archived mail: tick `Show in IMAP` in its settings of labels",
        );
    }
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

/// What is in a folder now. If there are signs that the server shows only a part of it, it is named as left behind.
async fn extent(
    source: &mut ImapSession,
    folder: &str,
    progress: &mut ImportProgress,
) -> Result<FolderExtent, ImportError> {
    let before = source.status(folder).await?;
    if before.messages == progress.folders.get(folder).map_or(0, |position| position.messages) {
        return Ok(before);
    }

    // Courier counts new mail at once, but gives it UIDs only when the folder is opened.
    let opened = source.examine(folder).await?;
    let status = source.status(folder).await?;

    let all = before.messages.min(status.messages);
    let shown = opened.messages.min(status.last_uid);
    let cuts: &[u32] = if source.has_capability(GMAIL) { &GMAIL_CUTS } else { &OTHER_CUTS };
    if shown < all {
        leave_folder(
            &mut progress.counts,
            folder,
            &format!("the old server shows only {shown} of its {all} messages"),
        );
    } else if progress.rounds == 0 && cuts.contains(&all) {
        let reason = format!(
            "the old server shows exactly {all} messages, and may hide older ones: compare with its webmail"
        );
        leave_folder(&mut progress.counts, folder, &reason);
    }
    Ok(status)
}

/// Records where the round ends in each folder. Views come first, so what arrives meanwhile is not in a view alone.
async fn plan(
    source: &mut ImapSession,
    folders: &[SourceFolder],
    progress: &mut ImportProgress,
) -> Result<(), ImportError> {
    let mut positions = progress.folders.clone();
    let mut total = 0;
    for folder in folders {
        match extent(source, &folder.name, progress).await {
            Ok(status) => {
                let position = positions.entry(folder.name.clone()).or_default();
                if position.uid_validity != status.uid_validity {
                    *position =
                        FolderPosition { uid_validity: status.uid_validity, ..FolderPosition::default() };
                }
                position.until = status.last_uid;
                position.messages = status.messages;
                total += u64::from(status.messages);
            }
            Err(ImportError::Refused(reason)) => leave_folder(&mut progress.counts, &folder.name, &reason),
            Err(e) => return Err(e),
        }
    }

    progress.folders = positions;
    if progress.rounds == 0 {
        progress.total = total;
    }
    Ok(())
}

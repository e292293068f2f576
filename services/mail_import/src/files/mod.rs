//! Old mail in files: mbox, Maildir and .eml, read a group of messages at a time.

mod compression;
mod folder_index;
mod labels;
mod maildir;
mod mbox;
mod message_file;
mod mork;
mod survey;
mod takeout;

pub use message_file::DECRYPTION_HINT;
pub use survey::{MailFiles, SurveyError, survey};
pub use takeout::{LabelError, LabelRule};

use super::ImportError;
use super::message::{OldMessage, TOO_LARGE, begins_with_field, header_date, left_behind};
use super::own_mailbox::OwnMailbox;
use jiff::Timestamp;
use message_file::{NotAMessage, read_message};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;
use survey::{MailFile, MailFileKind};
use thermidor_imap::MESSAGE_MAX;
use thermidor_imap::fetch::{GROUP_BYTES_MAX, GROUP_MAX};
use thermidor_model::mail::imports::ImportCounts;

/// What became of a message, or of a file.
pub enum FileReport<'a> {
    Progress(&'a ImportCounts),
    LeftBehind(&'a str),
    /// What was just left behind is encrypted: see [`DECRYPTION_HINT`].
    Encrypted,
    /// Something worth knowing that is no failure.
    Note(&'a str),
}

/// What a file holds next.
#[derive(Debug)]
enum FileEntry {
    /// A message, with a description for people of where it was found.
    Message(String, OldMessage),
    /// A message that the mail program had deleted without compacting the file.
    Deleted,
    Unreadable(String),
    Encrypted(String),
    Note(String),
}

impl FileEntry {
    fn is_counted(&self) -> bool {
        matches!(self, Self::Message(..) | Self::Unreadable(_) | Self::Encrypted(_))
    }
}

/// Messages that are stored together, and where each was found.
#[derive(Default)]
struct FileGroup {
    locations: Vec<String>,
    messages: Vec<OldMessage>,
    bytes: usize,
}

impl FileGroup {
    /// Returns whether the group is full.
    fn add(&mut self, location: String, message: OldMessage) -> bool {
        self.bytes += message.bytes.len();
        self.locations.push(location);
        self.messages.push(message);
        self.messages.len() >= GROUP_MAX || self.bytes >= GROUP_BYTES_MAX
    }

    async fn copy(
        self,
        own: &mut OwnMailbox,
        round: Option<&str>,
        counts: &mut ImportCounts,
        report: &mut impl FnMut(FileReport<'_>),
    ) -> Result<(), ImportError> {
        let stored = own.store_together(&self.messages, round, counts).await?;
        for (index, message) in self.messages.iter().enumerate() {
            if stored.contains(&index) {
                continue;
            }
            match own.offer(message, round, counts).await {
                Ok(()) => {}
                Err(ImportError::Refused(reason)) => {
                    leave_behind(
                        left_behind(&self.locations[index], &message.bytes, &reason),
                        counts,
                        report,
                    );
                }
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

fn leave_behind(what: String, counts: &mut ImportCounts, report: &mut impl FnMut(FileReport<'_>)) {
    report(FileReport::LeftBehind(&what));
    counts.leave_behind(what);
}

/// Copies all messages, and returns how many were deleted ones. After an error it can simply be run again.
pub async fn copy_files(
    files: &MailFiles,
    own: &mut OwnMailbox,
    counts: &mut ImportCounts,
    mut report: impl FnMut(FileReport<'_>),
) -> Result<u64, ImportError> {
    let round = format!("files/{}", rand::random::<u64>());
    let mut deleted = 0;
    let round = (!files.is_gmail).then_some(round.as_str());

    for folder in &files.empty_folders {
        own.make_folder_once(folder).await?;
    }

    let mut unread = files.files.iter().flat_map(|file| entries(files, file)).peekable();
    while unread.peek().is_some() {
        let mut group = FileGroup::default();
        for entry in unread.by_ref() {
            match entry {
                FileEntry::Message(location, message) => {
                    let is_full = group.add(location, message);
                    if is_full {
                        break;
                    }
                }
                FileEntry::Deleted => deleted += 1,
                FileEntry::Note(what) => report(FileReport::Note(&what)),
                FileEntry::Unreadable(what) => leave_behind(what, counts, &mut report),
                FileEntry::Encrypted(what) => {
                    leave_behind(what, counts, &mut report);
                    report(FileReport::Encrypted);
                }
            }
        }

        let copied = group.copy(own, round, counts, &mut report).await;
        // The ledger is saved after an error too: people make room by deleting what has just come.
        own.ledger.save().await?;
        copied?;
        report(FileReport::Progress(counts));
    }

    own.ledger.save().await?;
    Ok(deleted)
}

/// How many messages [`copy_files`] will count, with the files that it can't read. It reads through each mbox.
pub fn count_messages(files: &MailFiles) -> u64 {
    let count = |file: &MailFile| match file.kind {
        MailFileKind::Mbox | MailFileKind::NotDownloaded => {
            entries(files, file).filter(FileEntry::is_counted).count()
        }
        MailFileKind::Maildir => maildir::list(&file.path).map_or(1, |listed| listed.len()),
        MailFileKind::Single | MailFileKind::Other(_) => 1,
    };
    files.files.iter().map(count).sum::<usize>() as u64
}

fn entries<'a>(files: &'a MailFiles, file: &'a MailFile) -> Box<dyn Iterator<Item = FileEntry> + 'a> {
    let MailFile { path, kind, .. } = file;
    let unreadable = move |e: io::Error| FileEntry::Unreadable(format!("{}: {e}", path.display()));
    match kind {
        MailFileKind::Mbox => match File::open(path) {
            Ok(opened) => Box::new(mbox_entries(files, file, opened)),
            Err(e) => Box::new(std::iter::once(unreadable(e))),
        },
        MailFileKind::NotDownloaded => Box::new(mbox_entries(files, file, io::empty())),
        MailFileKind::Maildir => match maildir::list(path) {
            Ok(listed) => Box::new(listed.into_iter().map(move |message| {
                single_entry(&message.path, file, message.flags, |_, changed| {
                    [message.delivered, changed].into_iter().flatten().min()
                })
            })),
            Err(e) => Box::new(std::iter::once(unreadable(e))),
        },
        MailFileKind::Single => {
            let date = |bytes: &[u8], changed: Option<Timestamp>| header_date(bytes).or(changed);
            Box::new(std::iter::once(single_entry(path, file, vec!["\\Seen".into()], date)))
        }
        MailFileKind::Other(reason) => {
            Box::new(std::iter::once(FileEntry::Unreadable(format!("{}: {reason}", path.display()))))
        }
    }
}

/// The messages of an mbox, and then how Thunderbird's index differs from them.
fn mbox_entries(
    files: &MailFiles,
    file: &MailFile,
    text: impl Read + Seek,
) -> impl Iterator<Item = FileEntry> {
    let about = move |what: String| format!("{}: {what}", file.path.display());
    let (mut index, mut remarks) = match files.indexes.get(&file.path) {
        Some(Ok(index)) if index.is_of_imap() => (Some(index.clone()), Vec::new()),
        Some(Ok(_)) | None => (None, Vec::new()),
        Some(Err(e)) => {
            let what = format!(
                "can't read its .msf file, so flags, deletions and missing mail may go unnoticed: {e}"
            );
            (None, vec![FileEntry::Note(about(what))])
        }
    };

    let mut reader = mbox::MboxReader::new(BufReader::new(text));
    std::iter::from_fn(move || match reader.next() {
        Some(Ok(found)) => {
            let location = format!("{}, line {}", file.path.display(), found.line);
            if found.spans_separator {
                let what =
                    "going by its Content-Length, the `From ` lines in this message are part of its text";
                remarks.push(FileEntry::Note(format!("{location}: {what}")));
            }
            if !found.message.bytes.is_empty() && !begins_with_field(&found.message.bytes) {
                return Some(FileEntry::Unreadable(format!("{location}: what follows is no message")));
            }

            let message = in_folder(file, found.message);
            let message = match (index.as_mut(), takeout::labels_of(&message.bytes)) {
                (Some(index), _) => index.with_status(found.offset, message),
                (None, Some(labels)) => Some(files.labels().place(message, labels)),
                (None, None) => labels::with_status(message),
            };
            Some(message.map_or(FileEntry::Deleted, |message| message_entry(location, message)))
        }
        Some(Err(e)) => {
            index = None;
            Some(FileEntry::Unreadable(about(e.to_string())))
        }
        None => {
            if let Some(index) = index.take() {
                remarks.extend(index.about_missing().map(about).map(FileEntry::Unreadable));
                remarks.extend(index.about_unlisted().into_iter().map(about).map(FileEntry::Note));
            }
            remarks.pop()
        }
    })
}

fn in_folder(file: &MailFile, message: OldMessage) -> OldMessage {
    OldMessage { folder: file.folder.clone(), former_folder: file.former_folder.clone(), ..message }
}

fn message_entry(location: String, message: OldMessage) -> FileEntry {
    if message.bytes.len() > MESSAGE_MAX {
        return FileEntry::Unreadable(left_behind(&location, &message.bytes, TOO_LARGE));
    }
    FileEntry::Message(location, message)
}

/// A file that is one message. `date` gets its text, and the time at which the file was changed.
fn single_entry(
    path: &Path,
    file: &MailFile,
    flags: Vec<String>,
    date: impl FnOnce(&[u8], Option<Timestamp>) -> Option<Timestamp>,
) -> FileEntry {
    let location = path.display().to_string();
    match message_and_time(path) {
        Ok((bytes, changed)) => {
            let message =
                OldMessage { flags, received: date(&bytes, changed), bytes, ..OldMessage::default() };
            message_entry(location, in_folder(file, message))
        }
        Err(e @ NotAMessage::Encrypted) => FileEntry::Encrypted(format!("{location}: {e}")),
        Err(e) => FileEntry::Unreadable(format!("{location}: {e}")),
    }
}

fn message_and_time(path: &Path) -> Result<(Vec<u8>, Option<Timestamp>), NotAMessage> {
    let file = File::open(path)?;
    let changed = Timestamp::try_from(file.metadata()?.modified()?).ok();
    Ok((read_message(&file)?, changed))
}

#[cfg(test)]
mod dovecot_tests;
#[cfg(test)]
mod tests;

//! Old mail in files: mbox, Maildir and .eml, read one message at a time.

mod labels;
mod maildir;
mod mbox;
mod survey;

pub use survey::{MailFiles, survey};

use super::message::{MESSAGE_MAX, OldMessage, TOO_LARGE, header_date, left_behind};
use super::own_mailbox::OwnMailbox;
use super::session::ImportError;
use jiff::Timestamp;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use survey::{MailFile, MailFileKind};
use thermidor_model::mail::imports::ImportCounts;

/// After how many messages the ledger is saved.
const SAVE_EVERY: u64 = 100;

/// What became of a message, or of a file.
pub enum FileReport<'a> {
    Progress(&'a ImportCounts),
    LeftBehind(&'a str),
}

/// What a file holds next.
#[derive(Debug)]
enum FileEntry {
    /// With its place, for people.
    Message(String, OldMessage),
    /// The mail program had deleted it, and not yet compacted the file.
    Deleted,
    Unreadable(String),
}

/// Copies all messages, and returns how many were deleted ones. After an error it can simply be run again.
pub async fn copy_files(
    files: &MailFiles,
    own: &mut OwnMailbox,
    counts: &mut ImportCounts,
    mut report: impl FnMut(FileReport<'_>),
) -> Result<u64, ImportError> {
    let (round, mut deleted) = (format!("files/{}", rand::random::<u64>()), 0);
    let round = (!files.is_gmail).then_some(round.as_str());
    for folder in &files.empty_folders {
        own.make_folder_once(folder).await?;
    }
    for entry in files.files.iter().flat_map(entries) {
        let left = match entry {
            FileEntry::Message(place, message) => match own.offer(&message, round, counts).await {
                Ok(()) => None,
                Err(ImportError::Refused(why)) => Some(left_behind(&place, &message.bytes, &why)),
                Err(e) => {
                    // People make room by deleting what has just come.
                    own.ledger.save().await?;
                    return Err(e);
                }
            },
            FileEntry::Deleted => {
                deleted += 1;
                continue;
            }
            FileEntry::Unreadable(what) => Some(what),
        };
        if let Some(what) = left {
            report(FileReport::LeftBehind(&what));
            counts.leave_behind(what);
        }
        report(FileReport::Progress(counts));
        if counts.dealt_with().is_multiple_of(SAVE_EVERY) {
            own.ledger.save().await?;
        }
    }
    own.ledger.save().await?;
    Ok(deleted)
}

fn entries(file: &MailFile) -> Box<dyn Iterator<Item = FileEntry> + '_> {
    let MailFile { path, folder, kind } = file;
    let unreadable = move |e: io::Error| FileEntry::Unreadable(format!("{}: {e}", path.display()));
    match kind {
        MailFileKind::Mbox => match File::open(path) {
            Ok(opened) => {
                Box::new(mbox::MboxReader::new(BufReader::new(opened)).map(move |read| match read {
                    Ok(found) => {
                        let place = format!("{}, line {}", path.display(), found.line);
                        let message = OldMessage { folder: folder.clone(), ..found.message };
                        labels::with_status(message)
                            .map_or(FileEntry::Deleted, |message| entry(place, message))
                    }
                    Err(e) => unreadable(e),
                }))
            }
            Err(e) => Box::new(std::iter::once(unreadable(e))),
        },
        MailFileKind::Maildir => match maildir::list(path) {
            Ok(listed) => Box::new(listed.into_iter().map(move |found| {
                single(&found.path, folder, found.flags, |_, changed| {
                    [found.delivered, changed].into_iter().flatten().min()
                })
            })),
            Err(e) => Box::new(std::iter::once(unreadable(e))),
        },
        MailFileKind::Single => {
            let date = |bytes: &[u8], changed: Option<Timestamp>| header_date(bytes).or(changed);
            Box::new(std::iter::once(single(path, folder, vec!["\\Seen".into()], date)))
        }
        MailFileKind::Other(why) => {
            Box::new(std::iter::once(FileEntry::Unreadable(format!("{}: {why}", path.display()))))
        }
    }
}

fn entry(place: String, message: OldMessage) -> FileEntry {
    if message.bytes.len() > MESSAGE_MAX {
        return FileEntry::Unreadable(left_behind(&place, &message.bytes, TOO_LARGE));
    }
    FileEntry::Message(place, message)
}

/// A file that is one message. `date` gets its text, and the time at which the file was changed.
fn single(
    path: &Path,
    folder: &str,
    flags: Vec<String>,
    date: impl FnOnce(&[u8], Option<Timestamp>) -> Option<Timestamp>,
) -> FileEntry {
    let place = path.display().to_string();
    match read_message(path) {
        Ok((bytes, changed)) => entry(
            place,
            OldMessage { folder: folder.to_owned(), flags, received: date(&bytes, changed), bytes },
        ),
        Err(e) => FileEntry::Unreadable(format!("{place}: {e}")),
    }
}

fn read_message(path: &Path) -> io::Result<(Vec<u8>, Option<Timestamp>)> {
    let file = File::open(path)?;
    let changed = Timestamp::try_from(file.metadata()?.modified()?).ok();
    let mut bytes = Vec::new();
    file.take(MESSAGE_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if let Some(why) = survey::packing(&bytes) {
        return Err(io::Error::other(why));
    }
    if bytes.len() <= MESSAGE_MAX {
        let mut skipped = bytes.len() - mbox::without_preamble(&bytes).len();
        if bytes[skipped..].starts_with(b"From ") {
            skipped += bytes[skipped..].iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        }
        bytes.drain(..skipped);
    }
    Ok((bytes, changed))
}

#[cfg(test)]
mod tests;

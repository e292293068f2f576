//! What a restore knows about a Maildir, the folder in which a mail server keeps one file for each message. The folders
//! of a mailbox are Maildirs inside its own, named `.Archive`, `.Archive.2024` and so on.

use crate::volume_files::open_folder::OpenFolder;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;

/// The folders that every Maildir has.
pub(super) const PARTS: [&str; 3] = ["cur", "new", "tmp"];
/// The file that says which keyword each lowercase letter among a message's flags stands for.
pub(super) const KEYWORDS: &str = "dovecot-keywords";

/// Messages, by the part of their names that identifies them.
pub(super) type MessageIds = HashSet<Vec<u8>>;

pub(super) fn is_maildir(folder: &OpenFolder) -> io::Result<bool> {
    for part in PARTS {
        if !folder.metadata(part)?.is_some_and(|about| about.is_dir()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the subfolder `name` of a Maildir is one of the two that hold its messages.
pub(super) fn has_messages(name: &OsStr) -> bool {
    name == "cur" || name == "new"
}

/// Whether this is an index file, which the mail server makes from the messages. The present index files are right.
pub(super) fn is_index(name: &OsStr) -> bool {
    let name = name.as_bytes();
    name.starts_with(b"dovecot") || name.starts_with(b"maildir")
}

/// The part of a file's name that identifies the message.
pub(super) fn message_id(name: &OsStr) -> &[u8] {
    let name = name.as_bytes();
    let end = name.iter().position(|byte| matches!(byte, b':' | b',')).unwrap_or(name.len());
    &name[..end]
}

/// The messages of one Maildir.
pub(super) fn messages(maildir: &OpenFolder) -> io::Result<MessageIds> {
    let mut all = MessageIds::new();
    // The server moves messages from `new` to `cur`; reading `new` first misses none.
    for part in ["new", "cur"] {
        if let Some(folder) = maildir.folder(part)? {
            all.extend(folder.names()?.iter().map(|name| message_id(name).to_vec()));
        }
    }
    Ok(all)
}

/// The messages in all folders of a mailbox but its trash.
pub(super) fn undeleted_messages(mailbox: &OpenFolder) -> io::Result<MessageIds> {
    let mut all = messages(mailbox)?;
    for name in mailbox.names()? {
        let is_kept = name.as_bytes().starts_with(b".") && !is_at_or_below(&name, OsStr::new(".Trash"));
        if is_kept && let Some(folder) = mailbox.folder(&name)? {
            all.extend(messages(&folder)?);
        }
    }
    Ok(all)
}

/// Whether the entry `name` of a Maildir belongs to what a person means by `wanted`: `cur` stands for the whole inbox,
/// and a folder includes its subfolders.
pub(super) fn belongs_to(name: &OsStr, wanted: &OsStr) -> bool {
    match wanted.as_bytes() {
        b"cur" => PARTS.iter().any(|part| name == *part) || name == KEYWORDS,
        [b'.', ..] => is_at_or_below(name, wanted),
        _ => name == wanted,
    }
}

fn is_at_or_below(name: &OsStr, folder: &OsStr) -> bool {
    name.as_bytes()
        .strip_prefix(folder.as_bytes())
        .is_some_and(|rest| rest.first().is_none_or(|b| *b == b'.'))
}

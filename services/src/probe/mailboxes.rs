//! Counts an account's messages: as IMAP shows them, and as files in its Maildir.

use std::io;
use std::path::Path;
use thermidor_imap::{ImapError, ImapSession};

/// Counts the messages of a logged-in account in all its folders, without changing anything. The caller sets the time
/// limit.
pub async fn count(imap: &mut ImapSession) -> Result<u64, ImapError> {
    let mut total = 0;
    for folder in imap.folders().await? {
        let opened = imap.examine(&folder.name).await.map_err(|error| match error {
            ImapError::Refused(reason) => ImapError::Refused(format!("the folder {}: {reason}", folder.name)),
            other => other,
        });
        total += u64::from(opened?.messages);
    }
    Ok(total)
}

/// Counts the messages in a Maildir and its folders; 0 if there is no Maildir. Blocks on the disk.
pub fn count_in_maildir(maildir: &Path) -> io::Result<u64> {
    let mut total = count_in_folder(maildir)?;
    for entry in entries(maildir)? {
        let entry = entry?;
        let name = entry.file_name();
        // A name with two leading dots is that of a folder that is being deleted.
        let is_folder =
            name.as_encoded_bytes().starts_with(b".") && !name.as_encoded_bytes().starts_with(b"..");
        if is_folder && entry.file_type()?.is_dir() {
            total += count_in_folder(&entry.path())?;
        }
    }
    Ok(total)
}

/// Counts the messages of one folder. A folder that is copied while it is in use may have one message under two names,
/// which differ after the colon.
fn count_in_folder(folder: &Path) -> io::Result<u64> {
    let mut names = std::collections::HashSet::new();
    for part in ["cur", "new"] {
        for entry in entries(&folder.join(part))? {
            let entry = entry?;
            let mut name = entry.file_name().into_encoded_bytes();
            if !name.starts_with(b".") && entry.file_type()?.is_file() {
                name.truncate(name.iter().position(|byte| *byte == b':').unwrap_or(name.len()));
                names.insert(name);
            }
        }
    }
    Ok(names.len() as u64)
}

/// The entries of a folder; none if it does not exist.
fn entries(folder: &Path) -> io::Result<impl Iterator<Item = io::Result<std::fs::DirEntry>>> {
    let listing = match std::fs::read_dir(folder) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        listing => Some(listing?),
    };
    Ok(listing.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_in_cur_and_new_of_all_maildir_folders() {
        let dir = tempfile::tempdir().unwrap();
        let maildir = dir.path().join("Maildir");
        assert_eq!(count_in_maildir(&maildir).unwrap(), 0, "no message has arrived yet");
        for message in [
            "cur/1.a:2,S",
            "new/1.a",
            "new/2.b",
            ".Sent/cur/3.c:2,S",
            ".A.B/new/4.d",
            "tmp/half",
            ".Sent/dovecot-uidlist",
            "cur/.hidden",
            "..DOVECOT-TRASHED/cur/5.e",
            "other/cur/6.f",
        ] {
            let path = maildir.join(message);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(count_in_maildir(&maildir).unwrap(), 4);

        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(
            count_in_maildir(&dir.path().join("file")).is_err(),
            "an unreadable mailbox is not an empty one"
        );
    }
}

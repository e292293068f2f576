//! Thunderbird's index of a folder, `NAME.msf`. For an IMAP account only the index knows the folder's real name, the
//! flags, which messages in the mbox were deleted, and which were never downloaded.

use super::labels::{self, mozilla_flags};
use super::mork::MorkStore;
use crate::folder_name::{self, ARCHIVE, INBOX};
use crate::message::{OldMessage, header};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

const INDEX_MAX: u64 = 256 << 20;
const COLUMNS: [&str; 9] = [
    "flags",
    "keywords",
    "message-id",
    "storeToken",
    "msgOffset",
    "onlineName",
    "folderName",
    "numMsgs",
    "expungedBytes",
];

/// Bits of `nsMsgFolderFlags`.
const SAVED_SEARCH: u64 = 0x20;
const IMAP: u64 = 0x2000;
const SPECIAL_USES: [(u64, &str); 6] = [
    (0x1000, INBOX),
    (0x100, "Trash"),
    (0x200, "Sent"),
    (0x400, "Drafts"),
    (0x4000_0000, "Junk"),
    (0xc000, ARCHIVE),
];

#[derive(Debug, Clone)]
struct IndexedMessage {
    /// The message's flags, or `None` if it is marked as deleted.
    flags: Option<Vec<String>>,
    is_found: bool,
}

#[derive(Debug, Clone, Default)]
pub struct FolderIndex {
    bits: u64,
    online_name: String,
    shown_name: String,
    messages: Vec<IndexedMessage>,
    by_offset: HashMap<u64, usize>,
    by_id: HashMap<String, Vec<usize>>,
    /// The size of the deleted messages that are still to come in the mbox; 0 if the index disagrees with its own
    /// count. Unlisted messages beyond that may be newer than the index.
    deleted_bytes: u64,
    unlisted_left_out: u64,
    unlisted_copied: u64,
}

/// The indexes of an export, by the paths of their mboxes. Each is parsed once.
#[derive(Debug, Default)]
pub struct FolderIndexes(HashMap<PathBuf, io::Result<FolderIndex>>);

impl FolderIndexes {
    pub fn load(&mut self, mbox: &Path) -> Option<&io::Result<FolderIndex>> {
        if self.get(mbox).is_none() {
            self.0.insert(mbox.to_owned(), FolderIndex::beside(mbox).transpose()?);
        }
        self.get(mbox)
    }

    pub fn get(&self, mbox: &Path) -> Option<&io::Result<FolderIndex>> {
        self.0.get(mbox)
    }
}

impl FolderIndex {
    /// Reads the index beside an mbox, which itself need not exist. Returns `None` if there is no index, or an empty
    /// one.
    fn beside(mbox: &Path) -> io::Result<Option<Self>> {
        let mut path = mbox.as_os_str().to_owned();
        path.push(".msf");
        if !Path::new(&path).is_file() {
            return Ok(None);
        }
        match fs::metadata(&path)?.len() {
            0 => Ok(None),
            1..=INDEX_MAX => Self::read(&fs::read(&path)?),
            _ => Err(io::Error::other("it is larger than 256 MiB")),
        }
    }

    fn read(text: &[u8]) -> io::Result<Option<Self>> {
        let store = MorkStore::read(text, &COLUMNS)?;
        let Some(folder) = store.first_table("ns:msg:db:row:scope:dbfolderinfo:all").pop() else {
            return Ok(None);
        };
        let rows = store.first_table("ns:msg:db:row:scope:msgs:all");

        let number = |column: &str| folder.number(column).unwrap_or(0);
        let mut index = Self {
            bits: number("flags"),
            online_name: folder.text("onlineName"),
            shown_name: folder.text("folderName"),
            deleted_bytes: if number("numMsgs") == rows.len() as u64 { number("expungedBytes") } else { 0 },
            ..Self::default()
        };
        if !index.is_of_imap() {
            return Ok(Some(index));
        }

        for (at, row) in rows.into_iter().enumerate() {
            let offset = row.text("storeToken").parse::<u64>().ok().or_else(|| row.number("msgOffset"));
            if let Some(offset) = offset {
                index.by_offset.insert(offset, at);
            }
            index.by_id.entry(row.text("message-id")).or_default().push(at);
            let flags = mozilla_flags(row.number("flags").unwrap_or(0), &row.text("keywords"));
            index.messages.push(IndexedMessage { flags, is_found: false });
        }
        Ok(Some(index))
    }

    /// Whether the folder belongs to an IMAP account. Local folders keep their flags and deletions in the mbox.
    pub fn is_of_imap(&self) -> bool {
        self.bits & (IMAP | SAVED_SEARCH) == IMAP
    }

    pub fn has_messages(&self) -> bool {
        !self.messages.is_empty()
    }

    /// The folder's own name. The name of its file ends in a hash if a file system might refuse the real one.
    pub fn name(&self, of_file: &str, is_at_top: bool) -> String {
        if !self.is_of_imap() {
            let is_hashed = of_file.bytes().rev().take_while(u8::is_ascii_hexdigit).count() >= 8;
            return if is_hashed && !self.shown_name.is_empty() {
                self.shown_name.clone()
            } else {
                of_file.into()
            };
        }

        let special =
            SPECIAL_USES.iter().find(|(bits, _)| is_at_top && self.bits & bits != 0).map(|(_, name)| *name);
        let online = self.online_name.rsplit('/').find(|name| !name.is_empty());
        folder_name::decode(special.or(online).unwrap_or(of_file))
    }

    /// Gives the message at this offset of the mbox its flags. Returns `None` if it was deleted.
    pub fn with_status(&mut self, offset: u64, message: OldMessage) -> Option<OldMessage> {
        let field = header(&message.bytes, "Message-ID").unwrap_or_default();
        let id = field.split(['<', '>']).nth(1).unwrap_or(&field);
        let at_offset = self.by_offset.get(&offset).copied();

        // An ID may be missing or repeated, and offsets are wrong once the file's line ends were converted.
        let at = match self.by_id.get(id) {
            Some(same) if !at_offset.is_some_and(|at| same.contains(&at)) => {
                same.iter().find(|at| !self.messages[**at].is_found).or(same.first()).copied()
            }
            _ => at_offset,
        };

        let Some(at) = at else {
            let size = message.bytes.len() as u64;
            // Line ends and quoting make Thunderbird's count differ a little.
            if size - size / 8 < self.deleted_bytes {
                self.deleted_bytes = self.deleted_bytes.saturating_sub(size);
                self.unlisted_left_out += 1;
                return None;
            }
            self.unlisted_copied += 1;
            return labels::with_status(message);
        };

        self.messages[at].is_found = true;
        Some(OldMessage { flags: self.messages[at].flags.clone()?, ..message })
    }

    /// Describes what became of the messages that only the mbox has. Call it once the mbox is read.
    pub fn about_unlisted(&self) -> Vec<String> {
        let outcomes = [
            (self.unlisted_copied, "copied, but their flags may be wrong"),
            (
                self.unlisted_left_out,
                "left out as deleted or moved; to copy them too, remove the .msf file and import again",
            ),
        ];
        let note = |(count, outcome): (u64, &str)| {
            format!("Thunderbird's index doesn't list {count} of its messages. They are {outcome}")
        };
        outcomes.into_iter().filter(|(count, _)| *count > 0).map(note).collect()
    }

    /// Advises what to do about the messages that the mbox lacks. Call it once the mbox is read.
    pub fn about_missing(&self) -> Option<String> {
        let missing =
            self.messages.iter().filter(|listed| !listed.is_found && listed.flags.is_some()).count();
        (missing > 0).then(|| {
            format!(
                "Thunderbird has not downloaded {missing} of its messages: select the folder under File, Offline, \
                 Download/Sync Now, and copy the files again"
            )
        })
    }
}

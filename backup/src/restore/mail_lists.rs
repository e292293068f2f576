//! Adds to Dovecot's lists of keywords and of subscriptions, under Dovecot's own locks, since it may be running.

use super::mail_uids::{LETTERS, create};
use super::maildir::KEYWORDS;
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::remove;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::{Duration, Instant, SystemTime};

pub(super) const SUBSCRIPTIONS: &str = "subscriptions";
/// After this header the levels of a name are separated by tabs, without it by dots.
const SUBSCRIPTIONS_HEADER: &[u8] = b"V\t2\n\n";
const LIST_MAX: u64 = 16 << 20;

/// Dovecot, too, takes over a lock that has not changed for so long.
const LOCK_STALE_AGE: Duration = Duration::from_secs(120);
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maps the letter that a keyword of restored messages has in the backup to its letter in the present folder.
pub(super) struct KeywordLetters(BTreeMap<u8, u8>);

impl KeywordLetters {
    /// Gives a letter in `into` to each keyword of these messages of `from`, as far as letters are free.
    pub(super) fn assign(from: &OpenFolder, into: &OpenFolder, messages: &[OsString]) -> io::Result<Self> {
        let used: BTreeSet<u8> = messages.iter().flat_map(|name| split_flags(name).1).copied().collect();
        let mut wanted = keywords(&read(from, KEYWORDS)?);
        wanted.retain(|letter, _| used.contains(letter));
        let mut letters = BTreeMap::new();
        if wanted.is_empty() {
            return Ok(Self(letters));
        }

        extend_list(into, KEYWORDS, "dovecot-uidlist.lock", |text| {
            let mut present = keywords(text);
            for (old, keyword) in wanted {
                let known =
                    present.iter().find(|(_, name)| name.eq_ignore_ascii_case(&keyword)).map(|(new, _)| *new);
                let free = (b'a'..=b'z').find(|letter| !present.contains_key(letter));
                match (known, free) {
                    (Some(new), _) => {
                        letters.insert(old, new);
                    }
                    (None, Some(new)) => {
                        add_line(text, format!("{} {keyword}", new - b'a').as_bytes());
                        present.insert(new, keyword);
                        letters.insert(old, new);
                    }
                    (None, None) => {
                        tracing::warn!(
                            "restored mail loses the keyword {keyword:?}: its folder has {LETTERS} others"
                        );
                    }
                }
            }
        })?;
        Ok(Self(letters))
    }

    /// The name of a restored message in the present folder.
    pub(super) fn renamed(&self, name: &OsStr) -> OsString {
        let (base, flags) = split_flags(name);
        let present =
            |flag: &u8| if flag.is_ascii_lowercase() { self.0.get(flag).copied() } else { Some(*flag) };
        let flags: BTreeSet<u8> = flags.iter().filter_map(present).collect();
        OsString::from_vec(base.iter().copied().chain(flags).collect())
    }
}

/// Splits a message's name into the part up to and including `:2,` and the flags after it.
fn split_flags(name: &OsStr) -> (&[u8], &[u8]) {
    let name = name.as_bytes();
    let marker = name.windows(3).position(|three| three == b":2,");
    name.split_at(marker.map_or(name.len(), |at| at + 3))
}

/// Parses a list of keywords, and returns them by their letters.
fn keywords(text: &[u8]) -> BTreeMap<u8, String> {
    let keyword = |line: &str| {
        let (number, name) = line.split_once(' ')?;
        Some(((b'a'..=b'z').nth(number.parse().ok()?)?, name.to_owned()))
    };
    String::from_utf8_lossy(text).lines().filter_map(keyword).collect()
}

/// Subscribes the mailbox `into` to the folders that only `from` has. Many mail programs show no others.
pub(super) fn subscribe_missing(from: &OpenFolder, into: &OpenFolder) -> io::Result<()> {
    let mut missing: Vec<Vec<u8>> = Vec::new();
    for name in from.names()? {
        if let Some(folder) = name.as_bytes().strip_prefix(b".")
            && !folder.iter().any(u8::is_ascii_control)
            && from.folder(&name)?.is_some()
            && into.metadata(&name)?.is_none()
        {
            missing.push(folder.to_vec());
        }
    }

    if missing.is_empty() {
        return Ok(());
    }

    let restored = read(from, SUBSCRIPTIONS)?;
    extend_list(into, SUBSCRIPTIONS, "subscriptions.lock", |text| {
        if text.is_empty() {
            *text = if restored.is_empty() { SUBSCRIPTIONS_HEADER.to_vec() } else { restored };
        }

        let separator = if text.starts_with(SUBSCRIPTIONS_HEADER) { b'\t' } else { b'.' };
        for folder in missing {
            let line: Vec<u8> =
                folder.into_iter().map(|byte| if byte == b'.' { separator } else { byte }).collect();
            if !text.split(|byte| *byte == b'\n').any(|known| known == line.as_slice()) {
                add_line(text, &line);
            }
        }
    })
}

fn add_line(text: &mut Vec<u8>, line: &[u8]) {
    if text.last().is_some_and(|byte| *byte != b'\n') {
        text.push(b'\n');
    }
    text.extend_from_slice(line);
    text.push(b'\n');
}

/// Reads a list, which is empty if there is no regular file of this name.
fn read(folder: &OpenFolder, list: &str) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    if folder.metadata(list)?.is_some_and(|about| about.is_file()) {
        folder.file(list, false)?.take(LIST_MAX + 1).read_to_end(&mut text)?;
    }
    if text.len() as u64 > LIST_MAX {
        return Err(io::Error::other(format!("a mailbox's file `{list}` is larger than 16 MiB")));
    }
    Ok(text)
}

/// Lets `add` lengthen a list, and stores it durably.
fn extend_list(
    folder: &OpenFolder,
    list: &str,
    lock: &str,
    add: impl FnOnce(&mut Vec<u8>),
) -> io::Result<()> {
    take_lock(folder, lock)?;
    let stored = read(folder, list).and_then(|mut text| {
        let before = text.len();
        add(&mut text);
        if text.len() == before { Ok(()) } else { replace(folder, list, &text) }
    });
    // The lock is released also after a failure.
    let unlocked = remove(&folder.entry(lock));
    stored?;
    unlocked?;
    folder.as_file().sync_all()
}

fn replace(folder: &OpenFolder, list: &str, text: &[u8]) -> io::Result<()> {
    let temporary = format!("{list}.new");
    remove(&folder.entry(&temporary))?;
    let file = create(folder, &temporary, text)?;

    // Dovecot reads the keywords again only if the file's time is another second.
    if let Some(about) = folder.metadata(list)?
        && let Some(later) = about.modified()?.checked_add(Duration::from_secs(1))
    {
        file.set_modified(SystemTime::now().max(later))?;
    }

    file.sync_all()?;
    std::fs::rename(folder.entry(&temporary), folder.entry(list))
}

fn take_lock(folder: &OpenFolder, lock: &str) -> io::Result<()> {
    let started = Instant::now();
    while started.elapsed() < LOCK_TIMEOUT {
        match create(folder, lock, b"") {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map(drop),
        }

        if let Some(about) = folder.metadata(lock)?
            && about.modified()?.elapsed().unwrap_or_else(|ahead| ahead.duration()) > LOCK_STALE_AGE
        {
            remove(&folder.entry(lock))?;
        }
        std::thread::sleep(LOCK_POLL_INTERVAL);
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("the mail server has held `{lock}` for 5 minutes")))
}

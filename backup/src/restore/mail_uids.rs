//! Keeps the numbers that mail programs remember right when mailboxes go back in time. Dovecot's lists of UIDs and its
//! indexes never go back with the messages. A folder continues the present ones, and Dovecot then finds that messages
//! have come, gone and changed, as on any day. A folder without present ones starts anew, with a new UIDVALIDITY.

use super::maildir::KEYWORDS;
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::{REWOUND, remove};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::time::SystemTime;
use thermidor_model::restore_part::MAILDIR;
use thermidor_model::rewind::{first_uid, next_uid_validity};

const UID_LIST: &str = "dovecot-uidlist";
const INDEX: &str = "dovecot.index";
/// The files with what mail programs have been told about a folder. Dovecot fills its caches again.
const LISTS: [&str; 4] = [UID_LIST, INDEX, "dovecot.index.log", "dovecot.index.log.2"];
/// An account's last UIDVALIDITY follows this prefix in the name of an empty file. The file that has just the prefix as
/// its name is a hint.
const COUNTER: &str = "dovecot-uidvalidity";
/// Dovecot's cache of the state of all folders of an account.
const OVERVIEW: &str = "dovecot.list.index";

/// How many keywords of a folder have a letter in the messages' names. Further ones are only in the folder's index.
pub(super) const LETTERS: usize = 26;
/// The subfolder that keeps the lists of a folder with further keywords, until the mail container has put those
/// keywords back.
const FORMER_LISTS: &str = "dovecot-former";

/// How much of a small file is read, in bytes. The files that are read here are shorter.
const READ_MAX: u64 = 64 << 10;

/// The mailboxes that mail programs have seen last, as the root of their volume.
#[derive(Clone, Copy)]
pub enum PresentMail<'a> {
    /// The older mailboxes will take their place. The mail server is stopped.
    Replaced(&'a OpenFolder),
    /// Some folders of an account will be replaced, and the rest of it stays. The mail server is stopped.
    PartlyReplaced(&'a OpenFolder),
    /// The older mailboxes will be merged into them. The mail server may run.
    MergedInto(&'a OpenFolder),
    Lost,
}

/// Prepares older mailboxes for use, durably. `boxes` is the folder of the accounts, below `older` and below the
/// present root. The call can be repeated, also after an interruption, for as long as no mail server has used the
/// mailboxes.
pub fn prepare_mailboxes(
    older: &OpenFolder,
    boxes: &Path,
    present: PresentMail<'_>,
    now_s: u64,
) -> io::Result<()> {
    let Some(accounts) = older.folder(boxes)? else { return Ok(()) };
    for account in accounts.names()? {
        let path = boxes.join(account).join(MAILDIR);
        let Some(mailbox) = older.folder(&path)? else { continue };
        let in_use = match present {
            PresentMail::Replaced(root)
            | PresentMail::PartlyReplaced(root)
            | PresentMail::MergedInto(root) => root.folder(&path)?,
            PresentMail::Lost => None,
        };
        prepare_account(&mailbox, in_use.as_ref(), present, now_s).map_err(|e| {
            io::Error::new(e.kind(), format!("can't prepare the UIDs of {}: {e}", path.display()))
        })?;
    }

    Ok(rustix::fs::syncfs(older.as_file())?)
}

/// Lets all folders of a volume start anew, once for each `mark` of a time that the volume went back. Returns whether
/// that was still to do. The mail server must be stopped.
pub fn renew_mailboxes(root: &Path, boxes: &Path, mark: u64, now_s: u64) -> io::Result<bool> {
    let root = OpenFolder::open(root)?;
    let mark = format!("{mark}\n");
    if read_small(&root, REWOUND)? == mark.as_bytes() {
        return Ok(false);
    }

    prepare_mailboxes(&root, boxes, PresentMail::Lost, now_s)?;
    remove(&root.entry(REWOUND))?;
    create(&root, REWOUND, mark.as_bytes())?.sync_all()?;
    root.as_file().sync_all()?;
    Ok(true)
}

fn prepare_account(
    mailbox: &OpenFolder,
    in_use: Option<&OpenFolder>,
    present: PresentMail<'_>,
    now_s: u64,
) -> io::Result<()> {
    let is_merged = matches!(present, PresentMail::MergedInto(_));
    let account_stays = is_merged || matches!(present, PresentMail::PartlyReplaced(_));
    let mut last_validity = read_counter(mailbox)?;
    if let Some(in_use) = in_use {
        last_validity = last_validity.max(read_counter(in_use)?);
    }
    let first = next_uid_validity(last_validity, changed_s(mailbox)?, now_s, rand::random());

    let mut renewed = 0;
    let subfolders = mailbox.names()?.into_iter().filter(|name| name.as_bytes().starts_with(b"."));
    for name in std::iter::once(OsString::new()).chain(subfolders) {
        let Some(folder) = mailbox.folder(&name)? else { continue };
        keep_further_keywords(&folder)?;
        remove_lists(&folder)?;
        let Some(messages) = folder.folder("cur")? else { continue };

        let present = match in_use {
            Some(in_use) => in_use.folder(&name)?,
            None => None,
        };
        let goes_on = match present {
            Some(present) if is_merged => present.metadata("cur")?.is_some(),
            Some(present) => continue_lists(&present, &folder, &messages)?,
            None => false,
        };

        if !goes_on {
            // Each folder has its own value, since one may be renamed to the name of another.
            start_anew(&folder, first + renewed)?;
            renewed += 1;
        }
    }

    remove_all(mailbox, &names_with_prefix(mailbox, OVERVIEW)?)?;

    // The counter is kept in the mailbox that will be in use.
    let last = if renewed > 0 { first + renewed - 1 } else { last_validity };
    match in_use {
        Some(in_use) if account_stays => {
            if renewed > 0 {
                set_counter(in_use, last)?;
            }
            remove_all(mailbox, &names_with_prefix(mailbox, COUNTER)?)
        }
        _ if last > 0 => set_counter(mailbox, last),
        _ => Ok(()),
    }
}

/// Copies the present lists of a folder, and returns whether there are any. Damage to them may be why a person
/// restores, so a failure only lets the folder start anew.
fn continue_lists(present: &OpenFolder, folder: &OpenFolder, messages: &OpenFolder) -> io::Result<bool> {
    if !has_lists(present)? {
        return Ok(false);
    }
    if let Err(e) = copy_lists(present, folder) {
        tracing::warn!("a mail folder gets a new UIDVALIDITY, because its present UIDs can't be copied: {e}");
        remove_lists(folder)?;
        return Ok(false);
    }

    // Dovecot reads a folder again only if its time differs from the one in the index.
    messages.as_file().set_modified(SystemTime::now())?;
    Ok(true)
}

fn has_lists(folder: &OpenFolder) -> io::Result<bool> {
    Ok(folder.metadata(UID_LIST)?.is_some() && !names_with_prefix(folder, INDEX)?.is_empty())
}

fn copy_lists(from: &OpenFolder, to: &OpenFolder) -> io::Result<()> {
    for name in LISTS {
        if from.metadata(name)?.is_some() {
            io::copy(&mut from.file(name, false)?, &mut create(to, name, b"")?)?;
        }
    }
    Ok(())
}

fn remove_lists(folder: &OpenFolder) -> io::Result<()> {
    remove_all(folder, &names_with_prefix(folder, UID_LIST)?)?;
    remove_all(folder, &names_with_prefix(folder, INDEX)?)
}

/// Writes a new list of UIDs, which numbers the messages in the order of their arrival. Otherwise a delivery would give
/// its own message the first number.
fn start_anew(folder: &OpenFolder, validity: u32) -> io::Result<()> {
    let mut messages = BTreeSet::new();
    for part in [folder.folder("cur")?, folder.folder("new")?].iter().flatten() {
        let names = part.names()?;
        let unique_parts = names.iter().filter_map(|name| name.to_str()?.split(':').next());
        let listable =
            unique_parts.filter(|name| !name.is_empty() && !name.starts_with('.') && !name.contains('\n'));
        messages.extend(listable.map(|name| (arrival(name), name.to_owned())));
    }

    let first = first_uid(validity) as usize;
    let mut list = format!("3 V{validity} N{} G{:032x}\n", first + messages.len(), rand::random::<u128>());
    list.extend((first..).zip(messages).map(|(uid, (_, name))| format!("{uid} :{name}\n")));
    create(folder, UID_LIST, list.as_bytes()).map(drop)
}

/// The seconds and microseconds with which a name like `1700000000.M42P7.host` begins.
fn arrival(name: &str) -> [Option<u64>; 2] {
    let mut numbers = name.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    [numbers.next(), numbers.next()]
}

/// Keeps a folder's own lists if it may have keywords that are nowhere else.
fn keep_further_keywords(folder: &OpenFolder) -> io::Result<()> {
    let keywords = read_small(folder, KEYWORDS)?.iter().filter(|byte| **byte == b'\n').count();
    // If lists are kept already, this is a repetition, and the lists here are not the folder's own.
    if keywords < LETTERS || !has_lists(folder)? || folder.metadata(FORMER_LISTS)?.is_some() {
        return Ok(());
    }

    let temporary = format!("{FORMER_LISTS}.new");
    remove(&folder.entry(&temporary))?;
    DirBuilder::new().mode(0o700).create(folder.entry(&temporary))?;
    let former = folder.existing_folder(&temporary)?;
    give_to_owner(folder, former.as_file())?;
    copy_lists(folder, &former)?;

    rustix::fs::syncfs(former.as_file())?;
    std::fs::rename(folder.entry(&temporary), folder.entry(FORMER_LISTS))?;
    folder.as_file().sync_all()
}

/// The last UIDVALIDITY that an account has given to a folder; 0 if none is recorded.
fn read_counter(mailbox: &OpenFolder) -> io::Result<u32> {
    let value = |name: &OsString| u32::from_str_radix(name.to_str()?.rsplit_once('.')?.1, 16).ok();
    Ok(names_with_prefix(mailbox, COUNTER)?.iter().filter_map(value).max().unwrap_or(0))
}

/// Records an account's last UIDVALIDITY. Dovecot may run meanwhile: it looks for the highest value when the one that
/// it expects is gone.
fn set_counter(mailbox: &OpenFolder, value: u32) -> io::Result<()> {
    let name = format!("{COUNTER}.{value:08x}");
    let (same, others): (Vec<_>, Vec<_>) =
        names_with_prefix(mailbox, COUNTER)?.into_iter().partition(|known| known == name.as_str());
    if same.is_empty() {
        create(mailbox, &name, b"")?;
    }
    remove_all(mailbox, &others)
}

/// When an account's inbox last changed, in seconds since the Unix epoch.
fn changed_s(mailbox: &OpenFolder) -> io::Result<u64> {
    let inbox = [mailbox.metadata("new")?, mailbox.metadata("cur")?];
    Ok(inbox.iter().flatten().filter_map(|about| u64::try_from(about.mtime()).ok()).max().unwrap_or(0))
}

/// The names in a folder that begin with `prefix`.
fn names_with_prefix(folder: &OpenFolder, prefix: &str) -> io::Result<Vec<OsString>> {
    let mut names = folder.names()?;
    names.retain(|name| name.as_bytes().starts_with(prefix.as_bytes()));
    Ok(names)
}

fn remove_all(folder: &OpenFolder, names: &[OsString]) -> io::Result<()> {
    names.iter().try_for_each(|name| remove(&folder.entry(name)))
}

/// The beginning of a file; nothing if there is no regular file of this name.
fn read_small(folder: &OpenFolder, name: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if folder.metadata(name)?.is_some_and(|about| about.is_file()) {
        folder.file(name, false)?.take(READ_MAX).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Creates a file that belongs to the owner of its folder.
pub(super) fn create(folder: &OpenFolder, name: &str, content: &[u8]) -> io::Result<File> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(folder.entry(name))?;
    give_to_owner(folder, &file)?;
    file.write_all(content)?;
    Ok(file)
}

fn give_to_owner(folder: &OpenFolder, file: &File) -> io::Result<()> {
    let owner = folder.as_file().metadata()?;
    fchown(file, Some(owner.uid()), Some(owner.gid()))
}

//! Merges restored files into the present ones: missing files are added, and existing ones stay unchanged. In a Maildir
//! the unique part of a file's name identifies a message, whatever its flags are now, so no message appears twice.
//! A database's files are left alone, unless all of them are missing.

use super::backed_up_databases::{NamedDatabase, may_come_back};
use super::mail_lists::{KeywordLetters, SUBSCRIPTIONS, subscribe_missing};
use super::maildir;
use super::staging::MERGING;
use crate::volume_files::databases::{CopySide, Database, databases_among};
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::is_not_service_data;
use rustix::fs::{RenameFlags, renameat_with};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The longest name of a file, in bytes.
const NAME_MAX: usize = 255;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeResult {
    pub added: u64,
    /// How many of the added files are messages.
    pub messages: u64,
    /// How many files existed already.
    pub existing: u64,
    /// How many files existed with other content. The restored ones were stored beside them.
    pub beside: u64,
    /// Databases that were not touched, by their paths from the merged folder.
    pub left_alone: BTreeSet<NamedDatabase>,
}

impl std::ops::AddAssign for MergeResult {
    fn add_assign(&mut self, other: Self) {
        self.left_alone.extend(other.left_alone);
        self.added += other.added;
        self.messages += other.messages;
        self.existing += other.existing;
        self.beside += other.beside;
    }
}

/// A name in a folder.
type NameInFolder<'a> = (&'a OpenFolder, &'a OsStr);

/// Merges `from` into `into`, on the same file system. A restored file that differs is stored beside the present one,
/// with `label` in its name. The service may run meanwhile; an interrupted merge can be repeated.
pub fn merge(from: &OpenFolder, into: &OpenFolder, label: &str) -> io::Result<MergeResult> {
    // A name must not become durable before its content: a repeated merge would take the empty file for the message.
    rustix::fs::syncfs(from.as_file())?;

    let mut result = MergeResult::default();
    let mut current_path = PathBuf::new();
    // A restore that is cancelled must not delete its files while they move.
    let _merging = MERGING.read();
    match merge_folder(from, into, label, &mut current_path, &mut result) {
        Ok(()) => Ok(result),
        Err(e) => Err(io::Error::new(e.kind(), format!("can't merge /{}: {e}", current_path.display()))),
    }
}

/// Merges one folder and all below it. After an error, `current_path` is the path of what has failed.
fn merge_folder(
    from: &OpenFolder,
    into: &OpenFolder,
    label: &str,
    current_path: &mut PathBuf,
    result: &mut MergeResult,
) -> io::Result<()> {
    let is_maildir = maildir::is_maildir(into)?;
    if is_maildir {
        // This comes before the folders move: a repeated merge would no longer see which were missing.
        subscribe_missing(from, into)?;
    }

    let mut names = from.names()?;
    names.retain(|name| !is_not_service_data(name));

    // The service may have created a database since the files were chosen.
    let mut changed = false;
    for database in databases_of(from, into, &names)? {
        names.retain(|name| !database.has(name));
        if may_come_back(&database) && add_database(&database, from, into)? {
            result.added += database.sides[1].members.len() as u64;
            changed = true;
        } else {
            result.left_alone.insert(NamedDatabase::of(&database, current_path));
        }
    }

    for name in &names {
        let new = (from, name.as_os_str());
        let old = (into, name.as_os_str());
        let folder = from.folder(name)?;
        let holds_messages = folder.is_some() && maildir::has_messages(name);
        if is_maildir && (holds_messages || maildir::is_index(name) || name == "tmp") {
            continue;
        }

        current_path.push(name);
        if into.metadata(name)?.is_none() {
            result.added += count_files(new)?;
            if let Some(folder) = &folder {
                result.messages += count_messages(folder)?;
            }
            rename(new, old)?;
            changed = true;
        } else if let Some((folder, present)) = folder.zip(into.folder(name)?) {
            merge_folder(&folder, &present, label, current_path, result)?;
        } else if (is_maildir && name == SUBSCRIPTIONS) || is_same(new, old)? {
            result.existing += 1;
        } else {
            changed |= put_beside(new, into, label, result)?;
        }
        current_path.pop();
    }

    if is_maildir {
        merge_messages(from, into, result)?;
    }
    if changed {
        into.as_file().sync_all()?;
    }
    Ok(())
}

fn databases_of(
    mut from: &OpenFolder,
    mut into: &OpenFolder,
    names: &[OsString],
) -> io::Result<Vec<Database>> {
    let mut sides = [CopySide::read(&mut into, Path::new(""))?, CopySide::read(&mut from, Path::new(""))?];
    databases_among(&mut sides, names.iter().map(OsString::as_os_str))
}

/// Moves a database of one file in. Its logs go first, so that no program opens it without them. Returns `false` if the
/// service has been quicker with a database of that name.
fn add_database(database: &Database, from: &OpenFolder, into: &OpenFolder) -> io::Result<bool> {
    let restored = &database.sides[1];
    let logs = restored.members.iter().filter(|name| !database.is_anchor(name));
    let mut moved: Vec<(&OsString, u64)> = Vec::new();
    for name in logs.chain(&restored.anchor) {
        if database.is_anchor(name) && !moved.is_empty() {
            into.as_file().sync_all()?;
        }

        let inode = from.hold(name)?.metadata.ino();
        match renameat_with(from.as_file(), name, into.as_file(), name, RenameFlags::NOREPLACE) {
            Ok(()) => moved.push((name, inode)),
            Err(Errno::EXIST) => {
                // Take back the logs that were moved, unless the service has replaced them.
                for (name, inode) in moved {
                    if into.metadata(name)?.is_some_and(|about| about.ino() == inode) {
                        rename((into, name), (from, name))?;
                    }
                }
                return Ok(false);
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(true)
}

fn rename((from, name): NameInFolder<'_>, (into, new_name): NameInFolder<'_>) -> io::Result<()> {
    std::fs::rename(from.entry(name), into.entry(new_name))
}

/// Number of files at or below a name.
fn count_files((above, name): NameInFolder<'_>) -> io::Result<u64> {
    let Some(folder) = above.folder(name)? else { return Ok(1) };
    folder.names()?.iter().map(|name| count_files((&folder, name))).sum()
}

fn count_messages(folder: &OpenFolder) -> io::Result<u64> {
    let mut count = if maildir::is_maildir(folder)? { maildir::messages(folder)?.len() as u64 } else { 0 };
    for name in folder.names()?.iter().filter(|name| !maildir::has_messages(name)) {
        if let Some(subfolder) = folder.folder(name)? {
            count += count_messages(&subfolder)?;
        }
    }
    Ok(count)
}

/// A name with an ending. If that is too long, the name loses its last characters.
pub(super) fn with_ending(name: &OsStr, ending: &str) -> OsString {
    let length_max = name.len().min(NAME_MAX - ending.len());
    let kept = name
        .to_str()
        .and_then(|text| (0..=length_max).rfind(|end| text.is_char_boundary(*end)))
        .unwrap_or(length_max);
    OsStr::from_bytes(&[&name.as_bytes()[..kept], ending.as_bytes()].concat()).to_owned()
}

/// Stores a restored entry under a free name with `label` in it. Returns whether `into` has changed.
fn put_beside(
    new: NameInFolder<'_>,
    into: &OpenFolder,
    label: &str,
    result: &mut MergeResult,
) -> io::Result<bool> {
    for number in 0_u32.. {
        let suffix = if number == 0 { String::new() } else { format!("-{number}") };
        let name = with_ending(new.1, &format!(".restored-{label}{suffix}"));
        if into.metadata(&name)?.is_none() {
            result.beside += count_files(new)?;
            rename(new, (into, &name))?;
            return Ok(true);
        }

        // An interrupted run or an earlier restore may have stored the same file.
        if is_same(new, (into, &name))? {
            result.beside += 1;
            return Ok(false);
        }
    }
    Ok(false)
}

/// Whether two names are equal files or equal links.
fn is_same((one, name): NameInFolder<'_>, (other, other_name): NameInFolder<'_>) -> io::Result<bool> {
    let Some((a, b)) = one.metadata(name)?.zip(other.metadata(other_name)?) else { return Ok(false) };
    if a.is_symlink() && b.is_symlink() {
        return Ok(std::fs::read_link(one.entry(name))? == std::fs::read_link(other.entry(other_name))?);
    }
    if !a.is_file() || !b.is_file() || a.len() != b.len() {
        return Ok(false);
    }

    let mut a = one.file(name, false)?.take(a.len());
    let mut b = other.file(other_name, false)?.take(b.len());
    let mut left = vec![0; 64 << 10];
    let mut right = vec![0; 64 << 10];
    loop {
        let read = a.read(&mut left)?;
        if read == 0 {
            return Ok(true);
        }
        if b.read_exact(&mut right[..read]).is_err() || left[..read] != right[..read] {
            return Ok(false);
        }
    }
}

fn merge_messages(from: &OpenFolder, into: &OpenFolder, result: &mut MergeResult) -> io::Result<()> {
    let mut known = maildir::messages(into)?;
    for folder in ["cur", "new"] {
        let Some(source) = from.folder(folder)? else { continue };
        let target = into.existing_folder(folder)?;
        let (missing, existing): (Vec<OsString>, Vec<OsString>) =
            source.names()?.into_iter().partition(|name| known.insert(maildir::message_id(name).to_vec()));
        result.existing += existing.len() as u64;

        let letters = KeywordLetters::assign(from, into, &missing)?;
        for name in missing {
            rename((&source, &name), (&target, &letters.renamed(&name)))?;
            result.added += 1;
            result.messages += 1;
        }
        target.as_file().sync_all()?;
    }
    Ok(())
}

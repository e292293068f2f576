//! Exchanges a volume's files with restored ones by renaming the entries of its root, or those of one path. A journal
//! records the progress. Each phase is durable before the next one starts, and can be repeated after an interruption at
//! any point.

use super::replaced_part::ReplacedPart;
use super::staging::ensure_staging;
use crate::volume_files::volume_root::{
    BEFORE, EARLIER, JOURNAL, JOURNAL_NEW, REPLACED, STAGING, is_folder, is_not_service_data, is_there,
    remove,
};
use serde::{Deserialize, Serialize};
use std::ffi::{OsStr, OsString};
use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{read_if_there, sync_dir, write_atomic};

/// Called before each step that changes something. Tests use it to stop there, like a crash.
pub(super) type Step<'a> = &'a mut dyn FnMut() -> io::Result<()>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExchangeResult {
    /// Whether there were earlier files, which are kept.
    pub earlier: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// The kept files become the ones to use, for an undo.
    Turn,
    /// The present files are moved aside.
    Out,
    /// The files to use are moved in.
    In,
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Journal {
    /// 2 if it has a `part`, which a reader must not overlook; otherwise 1.
    version: u32,
    /// Number of the restore. Early versions did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restore: Option<u64>,
    turn: u32,
    phase: Phase,
    /// The part that is exchanged; `None` if all files are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    part: Option<ReplacedPart>,
}

impl Journal {
    /// The folder with the files that are set aside, as a path from the root.
    fn aside(&self) -> PathBuf {
        match self.part {
            Some(_) => Path::new(BEFORE).join(REPLACED),
            None => BEFORE.into(),
        }
    }

    /// The whole path of the folder with the files that are set aside, if that folder exists.
    fn aside_in(&self, root: &Path) -> io::Result<Option<PathBuf>> {
        let aside = root.join(self.aside());
        Ok((is_folder(&root.join(BEFORE))? && is_folder(&aside)?).then_some(aside))
    }

    fn is_finished(&self) -> bool {
        self.phase == Phase::Done
    }

    /// Whether the journal is about this restore. A journal without a number counts as its own, unless it is finished
    /// and restored files are waiting: these came later.
    fn belongs_to(&self, restore: u64, root: &Path, restored: &Path) -> io::Result<bool> {
        match self.restore {
            Some(number) => Ok(number == restore),
            None if !self.is_finished() => Ok(true),
            None => Ok(match source(root, restored) {
                Ok(waiting) => data_names(&waiting)?.is_empty(),
                Err(_) => true,
            }),
        }
    }
}

/// Whether no exchange of this restore has begun, and no other is interrupted.
pub(super) fn can_begin(root: &Path, restore: u64, restored: &Path) -> io::Result<bool> {
    match read_journal(root)? {
        Some(journal) => Ok(journal.is_finished() && !journal.belongs_to(restore, root, restored)?),
        None => Ok(true),
    }
}

/// Whether this restore has something to exchange: restored files, or an exchange that has started. A volume that is
/// not in the snapshot has neither and stays unchanged.
pub fn has_restored(root: &Path, restore: u64, restored: &Path) -> io::Result<bool> {
    let is_begun = match read_journal(root)? {
        Some(journal) => journal.belongs_to(restore, root, restored)?,
        None => false,
    };
    Ok(is_begun || source(root, restored).is_ok())
}

/// Exchanges files for a restore. Turn 0 uses the restored files (`restored` is their path below the staging folder)
/// and keeps the present ones; each later turn brings back the files that the previous turn has kept. A finished turn
/// is not repeated, and an interrupted one is completed. Nothing else may use the volume meanwhile.
pub fn exchange(root: &Path, restore: u64, turn: u32, restored: &Path) -> io::Result<ExchangeResult> {
    exchange_in_steps(root, restore, turn, restored, None, &mut || Ok(()))
}

/// Like [`exchange`], for the file or folder at one `path` from the root, with all other files of its database. The
/// rest of the volume stays.
pub fn exchange_part(
    root: &Path,
    restore: u64,
    turn: u32,
    restored: &Path,
    path: &Path,
) -> io::Result<ExchangeResult> {
    exchange_in_steps(root, restore, turn, restored, Some(path), &mut || Ok(()))
}

/// The folder with the files that a finished exchange has set aside, at their paths from the root.
pub(super) fn set_aside_folder(root: &Path) -> io::Result<Option<PathBuf>> {
    match read_journal(root)? {
        Some(journal) if journal.is_finished() => journal.aside_in(root),
        _ => Ok(None),
    }
}

/// Deletes the files that a finished exchange has set aside, but not those that were set aside before it.
pub(super) fn delete_set_aside(root: &Path) -> io::Result<()> {
    let before = root.join(BEFORE);
    if read_journal(root)?.is_some_and(|journal| journal.part.is_some()) && is_folder(&before)? {
        remove(&before.join(REPLACED))?;
        if !data_names(&before)?.is_empty() {
            return sync_dir(&before);
        }
    }

    if !is_folder(&before)? || !data_names(&before)?.iter().any(|name| is_earlier_set(name)) {
        return remove(&before);
    }

    for name in data_names(&before)?.iter().filter(|name| !is_earlier_set(name)) {
        remove(&before.join(name))?;
    }
    sync_dir(&before)
}

/// Whether this is the name of an earlier set of files. A second such set has a number after its name.
fn is_earlier_set(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(EARLIER.as_bytes())
}

/// The folder with the files that a turn of [`exchange`] will put in use; `None` if that turn has begun or can't begin.
/// Until then both they and the present files are complete.
pub fn next_files(root: &Path, restore: u64, turn: u32, restored: &Path) -> io::Result<Option<PathBuf>> {
    let last = match read_journal(root)? {
        Some(journal) if !journal.is_finished() => return Ok(None),
        Some(journal) if journal.belongs_to(restore, root, restored)? => Some(journal),
        _ => None,
    };
    match last {
        None if turn == 0 => source(root, restored).map(Some),
        Some(last) if last.turn < turn => last.aside_in(root),
        _ => Ok(None),
    }
}

/// Completes an interrupted exchange of any restore, so that no service starts with half of the files moved. Returns
/// whether there was one. Nothing else may use the volume meanwhile.
pub fn finish(root: &Path, restored: &Path) -> io::Result<bool> {
    match read_journal(root)?.filter(|journal| !journal.is_finished()) {
        Some(journal) => {
            continue_exchange(root, journal, restored, &mut || Ok(()))?;
            Ok(true)
        }
        None => Ok(false),
    }
}

/// Fails while an exchange is interrupted: the folders beside the data then contain data too.
pub(super) fn ensure_no_interrupted_exchange(root: &Path) -> io::Result<()> {
    match read_journal(root)?.filter(|journal| !journal.is_finished()) {
        Some(_) => Err(io::Error::other(format!(
            "an exchange of files in {} was interrupted: it will be completed when the service starts",
            root.display()
        ))),
        None => Ok(()),
    }
}

pub(super) fn exchange_in_steps(
    root: &Path,
    restore: u64,
    turn: u32,
    restored: &Path,
    path: Option<&Path>,
    step: Step<'_>,
) -> io::Result<ExchangeResult> {
    let known = read_journal(root)?;
    let is_own = match &known {
        Some(journal) => journal.belongs_to(restore, root, restored)?,
        None => false,
    };

    // Continue this turn's journal, or begin a new one.
    let journal = match known {
        Some(journal) if is_own && journal.turn == turn => journal,
        Some(journal) if !journal.is_finished() || (is_own && journal.turn > turn) => {
            return Err(io::Error::other(format!(
                "turn {} of the exchange of files in {} is not complete: turn {turn} can't start",
                journal.turn,
                root.display()
            )));
        }
        _ if turn > 0 && !is_own => {
            return Err(io::Error::other("there are no earlier files to put back"));
        }
        last => {
            let (phase, part) = match last {
                Some(last) if turn > 0 => (Phase::Turn, part_to_turn_back(root, &last)?),
                _ => (Phase::Out, prepare_first_turn(root, restored, path)?),
            };
            let version = if part.is_some() { 2 } else { 1 };
            let journal = Journal { version, restore: Some(restore), turn, phase, part };
            step()?;
            write_journal(root, &journal)?;
            journal
        }
    };

    continue_exchange(root, journal, restored, step)
}

/// Makes room for the files that will be set aside, and returns what a `path` stands for.
fn prepare_first_turn(root: &Path, restored: &Path, path: Option<&Path>) -> io::Result<Option<ReplacedPart>> {
    // Nothing is moved aside if there are no restored files.
    let next = source(root, restored)?;
    let before = root.join(BEFORE);

    match path {
        Some(_) if is_folder(&before)? => remove(&before.join(REPLACED))?,
        _ => remove(&before)?,
    }

    // The restored files must be durable before the present ones are moved.
    rustix::fs::syncfs(File::open(root)?)?;
    path.map(|path| ReplacedPart::plan(root, &next, path)).transpose()
}

/// Plans the next turn of a replaced part anew. The service has run since the last turn, so a database may have another
/// log by now.
fn part_to_turn_back(root: &Path, last: &Journal) -> io::Result<Option<ReplacedPart>> {
    let Some(part) = &last.part else { return Ok(None) };
    let aside =
        last.aside_in(root)?.ok_or_else(|| io::Error::other("there are no earlier files to put back"))?;
    ReplacedPart::plan(root, &aside, &part.path).map(Some)
}

/// Runs the phases that the journal has left, and records each one when it is done.
fn continue_exchange(
    root: &Path,
    mut journal: Journal,
    restored: &Path,
    step: Step<'_>,
) -> io::Result<ExchangeResult> {
    let restored = if journal.turn == 0 { restored } else { Path::new("") };
    while journal.phase != Phase::Done {
        journal.phase = match journal.phase {
            Phase::Turn => {
                turn_back(root, &journal, step)?;
                Phase::Out
            }
            Phase::Out => {
                match &journal.part {
                    Some(part) => part.move_out(root, &journal.aside(), step)?,
                    None => move_out(root, step)?,
                }
                Phase::In
            }
            Phase::In => {
                let source = source(root, restored)?;
                match &journal.part {
                    Some(part) => part.move_in(root, &source, step)?,
                    None => move_in(root, &source, step)?,
                }
                Phase::Done
            }
            Phase::Done => Phase::Done,
        };
        step()?;
        write_journal(root, &journal)?;
    }

    step()?;
    remove(&root.join(STAGING))?;
    sync_dir(root)?;

    let aside = root.join(journal.aside());
    let earlier = match &journal.part {
        Some(part) => part.is_in(&aside)?,
        None => std::fs::read_dir(aside)?.next().is_some(),
    };
    Ok(ExchangeResult { earlier })
}

/// The folder with the files to move in. No part of its path may be a link, since a service may have created one. Fails
/// if it does not exist.
pub fn source(root: &Path, restored: &Path) -> io::Result<PathBuf> {
    let mut path = root.join(STAGING);
    let mut parts = restored.components();
    loop {
        if !is_folder(&path)? {
            let text = format!("there are no restored files in {}", path.display());
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        match parts.next() {
            Some(std::path::Component::Normal(part)) => path.push(part),
            None => return Ok(path),
            Some(_) => return Err(io::Error::other("the path must not contain `..`")),
        }
    }
}

fn turn_back(root: &Path, journal: &Journal, step: Step<'_>) -> io::Result<()> {
    let staging_dir = root.join(STAGING);
    if let Some(aside) = journal.aside_in(root)? {
        step()?;
        remove(&staging_dir)?;
        step()?;
        std::fs::rename(&aside, &staging_dir)?;
    } else {
        ensure_staging(root)?;
    }
    sync_dir(root)
}

fn move_out(root: &Path, step: Step<'_>) -> io::Result<()> {
    let before = root.join(BEFORE);
    if !is_folder(&before)? {
        step()?;
        remove(&before)?;
        DirBuilder::new().mode(0o700).create(&before)?;
    }

    for name in data_names(root)? {
        step()?;
        // An empty folder must not take the name. Anything else stays.
        drop(std::fs::remove_dir(before.join(&name)));
        std::fs::rename(root.join(&name), free_place(&before, &name)?)?;
    }

    copy_owner(root, &before)?;
    sync_dir(&before)?;
    sync_dir(root)
}

fn move_in(root: &Path, source: &Path, step: Step<'_>) -> io::Result<()> {
    for name in data_names(source)? {
        step()?;
        let to = if is_earlier_set(&name) { root.join(BEFORE) } else { root.to_owned() };
        put_in_place(&source.join(&name), &to, &name)?;
    }

    copy_owner(source, root)?;
    sync_dir(&root.join(BEFORE))?;
    sync_dir(source)?;
    sync_dir(root)
}

/// Moves an entry into `root`. A container that was created while the exchange was interrupted may have left empty
/// folders for its mounts. They must not take the name: the service would start without its files.
pub(super) fn put_in_place(entry: &Path, root: &Path, name: &OsStr) -> io::Result<()> {
    let place = root.join(name);
    if !has_files(&place)? {
        remove(&place)?;
    }
    std::fs::rename(entry, free_place(root, name)?)
}

/// Whether a restore has restored or set-aside files in a folder.
pub fn has_restore_entries(root: &Path) -> io::Result<bool> {
    Ok(root.is_dir() && (is_there(&root.join(STAGING))? || is_there(&root.join(JOURNAL))?))
}

/// Whether a folder has any file apart from those of a restore.
pub fn has_data(root: &Path) -> io::Result<bool> {
    for name in data_names(root)? {
        if has_files(&root.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether anything but folders is at or below a path.
fn has_files(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(e),
        Ok(metadata) if metadata.is_dir() => {}
        Ok(_) => return Ok(true),
    }

    for entry in std::fs::read_dir(path)? {
        if has_files(&entry?.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Names of the data in a folder.
fn data_names(dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names: Vec<_> = std::fs::read_dir(dir)?.map(|e| Ok(e?.file_name())).collect::<io::Result<_>>()?;
    names.retain(|name| !is_not_service_data(name));
    Ok(names)
}

/// The new path of an entry. Its own name is free, unless a service has run while half of the files were moved.
pub(super) fn free_place(dir: &Path, name: &OsStr) -> io::Result<PathBuf> {
    let mut place = dir.join(name);
    let mut number = 0_u32;
    while is_there(&place)? {
        number += 1;
        let mut other = name.to_owned();
        other.push(format!(".other-{number}"));
        place = dir.join(other);
    }
    Ok(place)
}

/// Copies a folder's owner and permissions. The root of a volume thus gets those that belong to its files.
pub(super) fn copy_owner(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.metadata()?;
    chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    std::fs::set_permissions(to, Permissions::from_mode(metadata.mode() & 0o7777))
}

fn read_journal(root: &Path) -> io::Result<Option<Journal>> {
    let path = root.join(JOURNAL);
    let Some(bytes) = read_if_there(&path)? else { return Ok(None) };
    let journal: Journal = serde_json::from_slice(&bytes)
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {e}", path.display())))?;

    match journal.version {
        1 | 2 => Ok(Some(journal)),
        newer => Err(io::Error::other(format!(
            "{} has version {newer}: install the newer thermidor",
            path.display()
        ))),
    }
}

fn write_journal(root: &Path, journal: &Journal) -> io::Result<()> {
    // A service may have created a folder there.
    remove(&root.join(JOURNAL_NEW))?;
    write_atomic(&root.join(JOURNAL), &serde_json::to_vec(journal)?)
}

//! Carries out a [`LiveOrder`] in a volume. The app may change anything there at any moment, so no link is followed.

use super::database_upload::place_database;
use crate::attributes::{FileAttributes, FileTime, RawPath};
use crate::entry_version::{EntryVersion, link_target, modified};
use crate::live_orders::{
    BYTES_MAX, ENTRIES_MAX, ListedEntry, ListedKind, LiveOrder, LiveResponse, PlacedBody, Placement,
    StagedChunk, WantedChunk,
};
use crate::volume_files::{create_new_file, make_folder, open_file, read_chunk, sync_volume, write_sparsely};
use crate::{delivery, placing};
use anyhow::{Context as _, bail, ensure};
use rustix::fs::{RawDir, RenameFlags, SeekFrom};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::mem::MaybeUninit;
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use thermidor_backup::volume_files::databases::{FileTree, has_companions};
use thermidor_backup::volume_files::{OpenFolder, remove};
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::spec::APP_RECORDS;

/// The folder in [`APP_RECORDS`] that has a folder for each upload.
const UPLOADS: &str = "uploads";

/// A file in an upload's folder whose length is the number of the last step that was staged. It shows if a restore has
/// taken staged files away.
const STEP: &str = "step";

/// An upload that has been idle for so long counts as abandoned by the command that began it.
const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(900);

/// So many files are requested from the disk at once. A large folder is not in the page cache.
const READ_AHEAD_FILES: usize = 64;

/// The most bytes of a file that are written between two flushes. The app's replies wait for all that is unwritten.
const UNFLUSHED_MAX: u64 = 32 << 20;

/// Carries out an order. `is_stopped` says that nothing of the app runs, or will start by itself.
pub fn handle_order(
    mut root: &OpenFolder,
    order: LiveOrder,
    bytes: &[u8],
    is_stopped: bool,
) -> anyhow::Result<LiveResponse> {
    Ok(match order {
        LiveOrder::ImageVolumes => bail!("only the container engine knows the volumes of images"),
        LiveOrder::Facts => {
            discard_abandoned(root)?;
            let space = rustix::fs::fstatvfs(root.as_file())?;
            LiveResponse::Facts { free_bytes: space.f_bavail * space.f_frsize, filled: filled(root)? }
        }
        LiveOrder::Versions(paths) => {
            let all = paths.iter().map(|path| EntryVersion::at(root, path.as_path()));
            LiveResponse::Versions(all.collect::<io::Result<_>>()?)
        }
        LiveOrder::Conflict { path, source } => {
            LiveResponse::Conflict(delivery::conflict(root, path.as_path(), &source)?)
        }
        LiveOrder::Resolve { path, source } => {
            delivery::resolve_conflict(root, path.as_path(), source)?;
            LiveResponse::Done
        }
        LiveOrder::Entry(path) => LiveResponse::Entry(entry(root, path.as_path())?),
        LiveOrder::List { path, from } => {
            let is_root = path.as_path().as_os_str().is_empty();
            list(&root.existing_folder(path.as_path())?, from, is_root)?
        }
        LiveOrder::Read(chunks) => {
            let total = chunks.iter().fold(0, |sum, chunk| chunk.length.saturating_add(sum));
            ensure!(total <= BYTES_MAX, "{total} bytes are too many for one answer");
            LiveResponse::Chunks(read_all(root, &chunks)?)
        }
        LiveOrder::Head(path) => LiveResponse::Head(root.head(path.as_path())?),
        LiveOrder::IsStopped => LiveResponse::IsStopped(is_stopped),
        LiveOrder::Stage { upload, step, chunks } => {
            let staging = staging(root, upload, step.saturating_sub(1))?;
            stage(&staging, &chunks, bytes)?;
            open_or_create(&staging, STEP)?.set_len(step)?;
            sync_volume(root)?;
            LiveResponse::Done
        }
        LiveOrder::Place { upload, step, entries } => {
            let staging = staging(root, upload, step)?;
            let placed = entries.iter().map(|it| {
                place(root, &staging, it)
                    .with_context(|| format!("can't put {:?} into the volume", it.path.as_path()))
            });
            let placed = placed.collect::<anyhow::Result<_>>()?;
            sync_volume(root)?;
            LiveResponse::Placed(placed)
        }
        LiveOrder::PlaceDatabase { upload, step, placement } => {
            let is_placed = place_database(root, &staging(root, upload, step)?, &placement, is_stopped)?;
            sync_volume(root)?;
            LiveResponse::Placed(vec![is_placed])
        }
        LiveOrder::Discard { upload } => {
            if let Some(all) = root.folder(uploads())? {
                remove(&all.entry(upload.to_string()))?;
            }
            LiveResponse::Done
        }
    })
}

/// Removes the folders of uploads while none is under way. A service sees the root of its volume, and some programs
/// refuse a folder with entries that they don't know.
pub fn remove_idle_uploads(root: &OpenFolder) -> io::Result<()> {
    let Some(records) = root.folder(APP_RECORDS)? else { return Ok(()) };
    for folder in [records.entry(UPLOADS), root.entry(APP_RECORDS)] {
        match fs::remove_dir(folder) {
            Err(e) if !matches!(e.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) => {
                return Err(e);
            }
            _ => {}
        }
    }
    Ok(())
}

pub(super) fn uploads() -> PathBuf {
    Path::new(APP_RECORDS).join(UPLOADS)
}

fn discard_abandoned(root: &OpenFolder) -> io::Result<()> {
    let Some(all) = root.folder(uploads())? else { return Ok(()) };
    for name in all.names()? {
        let last = all.hold(Path::new(&name).join(STEP)).or_else(|_| all.hold(&name))?;
        if last.metadata.modified()?.elapsed().is_ok_and(|idle| idle > UPLOAD_IDLE_TIMEOUT) {
            remove(&all.entry(name))?;
        }
    }
    Ok(())
}

/// Returns when data was last copied into the volume, or else when the app first started.
fn filled(root: &OpenFolder) -> io::Result<Option<FileTime>> {
    let Some(records) = root.folder(APP_RECORDS)? else { return Ok(None) };
    if let Some(about) = records.metadata(placing::RECORD)? {
        return Ok(Some(modified(&about)));
    }

    // Not every file system knows when a folder was created.
    let created =
        records.as_file().metadata()?.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Ok(created.map(|at| (at.as_secs() as i64, at.subsec_nanos().into())))
}

fn entry(folder: &OpenFolder, path: &Path) -> io::Result<Option<ListedEntry>> {
    let about = match folder.hold(path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(e) if Errno::from_io_error(&e) == Some(Errno::LOOP) => {
            return Err(io::Error::other(
                "the path leads through a link, which is not followed: give the real path",
            ));
        }
        held => held?.metadata,
    };

    let kind = match about.file_type() {
        kind if kind.is_dir() => ListedKind::Folder,
        kind if kind.is_file() => ListedKind::File { size: about.len(), inode: about.ino() },
        kind if kind.is_symlink() => ListedKind::Link(link_target(folder, path)?),
        _ => ListedKind::Special,
    };
    let name = RawPath::of(path.file_name().unwrap_or_default());
    Ok(Some(ListedEntry { name, kind, attributes: FileAttributes::plain(&about) }))
}

/// Lists a folder from the file system's own position, so that a large folder is read only once. At the root of a
/// volume, which a service mounts, the folders of Thermidor and of the file system are left out.
fn list(folder: &OpenFolder, from: u64, is_root: bool) -> io::Result<LiveResponse> {
    rustix::fs::seek(folder.as_file(), SeekFrom::Start(from))?;
    let mut buffer = [MaybeUninit::uninit(); 8192];
    let mut names = RawDir::new(folder.as_file(), &mut buffer);

    let mut entries = Vec::new();
    while let Some(dir_entry) = names.next().transpose()? {
        let name = dir_entry.file_name().to_bytes();
        let is_foreign = is_root && (name.starts_with(APP_RECORDS.as_bytes()) || name == b"lost+found");
        if !matches!(name, b"." | b"..") && !is_foreign {
            entries.extend(entry(folder, Path::new(OsStr::from_bytes(name)))?);
        }
        if entries.len() == ENTRIES_MAX {
            return Ok(LiveResponse::Listed { entries, next: Some(dir_entry.next_entry_cookie()) });
        }
    }
    Ok(LiveResponse::Listed { entries, next: None })
}

fn read_all(root: &OpenFolder, chunks: &[WantedChunk]) -> io::Result<Vec<Option<SharedBytes>>> {
    let mut all = Vec::new();
    for batch in chunks.chunks(READ_AHEAD_FILES) {
        let files: Vec<_> = batch.iter().map(|chunk| open_ahead(root, chunk)).collect::<io::Result<_>>()?;
        for (file, chunk) in files.iter().zip(batch) {
            all.push(file.as_ref().map_or(Ok(None), |file| read(file, chunk))?);
        }
    }
    Ok(all)
}

/// Opens a chunk's file unless it was replaced, and lets the kernel begin to read.
fn open_ahead(root: &OpenFolder, chunk: &WantedChunk) -> io::Result<Option<File>> {
    let held = match root.hold(chunk.path.as_path()) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        held => held?,
    };
    if !held.metadata.is_file() || held.metadata.ino() != chunk.inode {
        return Ok(None);
    }

    let file = open_file(&held)?;
    rustix::fs::fadvise(&file, chunk.offset, NonZeroU64::new(chunk.length), rustix::fs::Advice::WillNeed)?;
    Ok(Some(file))
}

fn read(file: &File, chunk: &WantedChunk) -> io::Result<Option<SharedBytes>> {
    let bytes = read_chunk(file, chunk.offset, chunk.length)?;
    let is_whole = bytes.len() as u64 == chunk.length && modified(&file.metadata()?) == chunk.modified;
    Ok(is_whole.then(|| bytes.into()))
}

/// Opens the folder of an upload, and fails unless the upload has reached `step`.
fn staging(root: &OpenFolder, upload: u64, step: u64) -> anyhow::Result<OpenFolder> {
    let folder = make_folder(root, &uploads().join(upload.to_string()))?;
    rustix::fs::fchmod(folder.as_file(), rustix::fs::Mode::RWXU).map_err(io::Error::from)?;
    let reached = folder.metadata(STEP)?.map_or(0, |about| about.len());
    ensure!(reached >= step, "the volume no longer has the beginning of this copy: run the command again");
    Ok(folder)
}

fn open_or_create(staging: &OpenFolder, name: &str) -> io::Result<File> {
    match create_new_file(staging, OsStr::new(name)) {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => staging.file(name, true),
        created => created,
    }
}

fn stage(staging: &OpenFolder, chunks: &[StagedChunk], mut bytes: &[u8]) -> anyhow::Result<()> {
    for chunk in chunks {
        let now = bytes.split_off(..usize::try_from(chunk.length)?).context("the request lacks bytes")?;
        write_sparsely(&open_or_create(staging, &chunk.number.to_string())?, chunk.offset, now)?;
    }
    Ok(())
}

/// Opens a folder. One that is missing is created with the owner and mode of the one above it.
pub(super) fn folder_like_parent(root: &OpenFolder, path: &Path) -> anyhow::Result<OpenFolder> {
    if let Some(folder) = root.folder(path)? {
        return Ok(folder);
    }

    let (above, name) = path.parent().zip(path.file_name()).context("it has no name")?;
    let above = folder_like_parent(root, above)?;
    ensure!(above.metadata(name)?.is_none(), "{name:?} is a file or a link there, not a folder");
    let folder = make_folder(&above, Path::new(name))?;
    let like = FileAttributes::plain(&above.as_file().metadata()?);
    like.give_to(&folder.hold("")?, like.modified)?;
    Ok(folder)
}

/// Copies a file and returns its length. The last part is not flushed.
fn copy_with_flushes(from: &File, to: &mut File) -> io::Result<u64> {
    let mut length = 0;
    loop {
        let copied = io::copy(&mut from.take(UNFLUSHED_MAX), to)?;
        length += copied;
        if copied < UNFLUSHED_MAX {
            return Ok(length);
        }
        to.sync_data()?;
    }
}

/// Moves a staged entry to its place. Returns `false` if what the app has there must stay.
fn place(root: &OpenFolder, staging: &OpenFolder, placement: &Placement) -> anyhow::Result<bool> {
    let path = placement.path.as_path();
    let staged = match &placement.body {
        PlacedBody::Staged(number) => number.to_string(),
        PlacedBody::Folder if root.folder(path)?.is_some() => return Ok(true),
        body => {
            let next = staging.entry("next");
            remove(&next)?;
            match body {
                PlacedBody::Link(target) => std::os::unix::fs::symlink(target.as_path(), next)?,
                _ => fs::create_dir(next)?,
            }
            "next".to_owned()
        }
    };

    // A file that is no longer staged was placed by an earlier attempt.
    let new = match staging.hold(&staged) {
        Err(e) if e.kind() == ErrorKind::NotFound && matches!(placement.body, PlacedBody::Staged(_)) => {
            return Ok(true);
        }
        held => held?,
    };

    if let Some(expected) = &placement.terms.expected
        && !EntryVersion::at(root, path)?.is_same(expected)
    {
        return Ok(false);
    }

    let (above, name) = path.parent().zip(path.file_name()).context("it has no name")?;
    let folder = folder_like_parent(root, above)?;
    let present = folder.metadata(name)?;
    if let Some(present) = &present {
        ensure!(!present.is_dir(), "the app has a folder there");
        ensure!(!matches!(placement.body, PlacedBody::Folder), "the app has a file or a link there");
        // The file may be a database for which the app has begun a log since the sender looked.
        if has_companions(&folder, name)? {
            return Ok(false);
        }
    }

    let attributes = placed_attributes(placement, present.as_ref(), folder.as_file().metadata()?);

    // A part that mounts this very file would not see a renamed one, so it is overwritten in place.
    if placement.terms.is_mounted && present.is_some() {
        let held = folder.hold(name)?;
        ensure!(held.metadata.is_file(), "it is not a file there");
        let mut file = File::options().write(true).open(held.path())?;
        let length = copy_with_flushes(&staging.file(&staged, false)?, &mut file)?;
        file.set_len(length)?;
        attributes.give_to(&held, attributes.modified)?;
        file.sync_all()?;
        remove(&staging.entry(staged))?;
        return Ok(true);
    }

    attributes.give_to(&new, attributes.modified)?;
    let is_new = placement.terms.expected == Some(EntryVersion::Absent);
    let flags = if is_new { RenameFlags::NOREPLACE } else { RenameFlags::empty() };
    match rustix::fs::renameat_with(staging.as_file(), staged.as_str(), folder.as_file(), name, flags) {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        Err(e) => Err(io::Error::from(e).into()),
    }
}

/// Returns the attributes that an entry gets in `folder`, where it replaces `present`.
fn placed_attributes(
    placement: &Placement,
    present: Option<&fs::Metadata>,
    folder: fs::Metadata,
) -> FileAttributes {
    let Placement { attributes, terms, body, .. } = placement;
    let model = present.or((folder.uid() != 0).then_some(&folder));
    let owner = match model {
        Some(model) if !terms.keeps_owner => (model.uid(), model.gid()),
        _ => attributes.owner,
    };

    let mode = match present {
        Some(replaced) if terms.inherits_mode && replaced.is_file() => replaced.mode() & 0o7777,
        _ => attributes.mode,
    };

    // As with chown, whoever wrote the file must not get the rights of its new owner.
    let keeps_set_id = owner == attributes.owner || matches!(body, PlacedBody::Folder);
    let mode = if keeps_set_id { mode } else { mode & !0o6000 };
    FileAttributes { owner, mode, ..attributes.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_file_that_needs_a_flush_on_the_way_arrives_whole() {
        let from = tempfile::tempfile().unwrap();
        let mut to = tempfile::tempfile().unwrap();
        from.write_all_at(b"across", UNFLUSHED_MAX - 3).unwrap();
        assert_eq!(copy_with_flushes(&from, &mut to).unwrap(), UNFLUSHED_MAX + 3);
        assert_eq!(read_chunk(&to, UNFLUSHED_MAX - 3, 100).unwrap(), b"across");
    }
}

//! The receiving end of a copy: a folder among the volume's records, which no part sees. It has no memory but its files.
//! A file has its stamp only once its bytes are durable, so whatever a pulled plug leaves is compared again.

use super::placing;
use super::protocol::{
    CHUNK_MAX, CopyOrder, CopyResponse, FileChunk, FileStamp, MESSAGE_MAX, OfferedEntry, OfferedKind,
    PresentCopy,
};
use super::volume_files::{create_new_file, make_folder, parent_of, read_chunk, records, sync_volume};
use anyhow::{Context as _, ensure};
use rustix::fs::{FallocateFlags, FileType, Mode};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use thermidor_backup::volume_files::{OpenFolder, remove};
use thermidor_model::spec::Arrival;

/// What the home knows of the app.
pub struct AwaitedContents {
    pub awaited: BTreeSet<String>,
    pub settled: BTreeMap<String, Arrival>,
}

/// Carries out an order in the volume with this root.
pub fn handle_order(
    root: &OpenFolder,
    app: &AwaitedContents,
    order: CopyOrder,
    bytes: &[u8],
) -> anyhow::Result<CopyResponse> {
    let staging = || anyhow::Ok(make_folder(&records(root)?, Path::new(placing::STAGING))?);
    match order {
        CopyOrder::Live(order) => {
            // An app that waits for its data does not run.
            crate::live::volume_end::handle_order(root, order, bytes, true).map(CopyResponse::Live)
        }
        CopyOrder::Begin => {
            let arrived = placing::arrived(root)?;
            Ok(CopyResponse::Awaited(app.awaited.difference(&arrived).cloned().collect()))
        }
        CopyOrder::Offer(entries) => {
            let staging = staging()?;
            let mut copies = Vec::new();
            for entry in &entries {
                copies.extend(create(&staging, entry).with_context(|| unwritable(entry.path.as_path()))?);
            }
            Ok(CopyResponse::Files(copies))
        }
        CopyOrder::Hash { path, chunks } => {
            let file = staging()?.file(path.as_path(), false).with_context(|| unwritable(path.as_path()))?;
            let mut hashes = Vec::new();
            for (offset, length) in chunks {
                ensure!(length <= MESSAGE_MAX as u64, "a piece of {length} bytes is too large");
                hashes.push(blake3::hash(&read_chunk(&file, offset, length)?).to_hex().to_string());
            }
            Ok(CopyResponse::Hashes(hashes))
        }
        CopyOrder::Write(chunks) => {
            let staging = staging()?;
            let mut rest = bytes;
            for chunk in &chunks {
                let length = if chunk.is_hole { 0 } else { usize::try_from(chunk.length)? };
                let (now, later) = rest.split_at_checked(length).context("the request lacks bytes")?;
                write(&staging, chunk, now).with_context(|| unwritable(chunk.path.as_path()))?;
                rest = later;
            }
            Ok(CopyResponse::Done)
        }
        CopyOrder::Seal(entries) => {
            let staging = staging()?;
            sync_volume(root)?;
            for entry in &entries {
                let path = entry.path.as_path();
                let given =
                    staging.hold(path).and_then(|held| entry.attributes.give_to(&held, entry.accessed));
                given.with_context(|| unwritable(path))?;
            }
            Ok(CopyResponse::Done)
        }
        CopyOrder::Finish { paths, contents, .. } => {
            ensure!(contents.is_subset(&app.awaited), "the app was changed meanwhile: run the command again");
            placing::finish(root, paths, contents, app.settled.keys().cloned().collect())
                .map(CopyResponse::Placed)
        }
    }
}

fn unwritable(path: &Path) -> String {
    format!("can't copy {} into the volume", path.display())
}

/// Creates an offered entry in the staging folder. For a file, returns what was there.
fn create(staging: &OpenFolder, entry: &OfferedEntry) -> io::Result<Option<PresentCopy>> {
    let (folder, name) = parent_of(staging, entry.path.as_path())?;
    let path = folder.entry(name);
    let present = folder.metadata(name)?;

    match &entry.kind {
        OfferedKind::File(stamp) => return create_file(&folder, name, present, stamp).map(Some),
        OfferedKind::Folder { after, names, is_last } => {
            if present.is_some_and(|about| !about.is_dir()) {
                remove(&path)?;
            }
            let below = make_folder(&folder, Path::new(name))?;

            let after = after.as_ref().map(|name| name.as_path().as_os_str());
            let names: Vec<&OsStr> = names.iter().map(|name| name.as_path().as_os_str()).collect();
            let is_in_range =
                |name: &OsStr| Some(name) > after && (*is_last || Some(name) < names.last().copied());

            // The names are read unsorted and one by one, because a folder may have millions of them.
            for present in fs::read_dir(below.entry("."))? {
                let name = present?.file_name();
                if is_in_range(&name) && names.binary_search(&name.as_os_str()).is_err() {
                    remove(&below.entry(&name))?;
                }
            }
        }
        OfferedKind::Link(target) => {
            if !fs::read_link(&path).is_ok_and(|present| present.as_os_str() == target.as_path().as_os_str())
            {
                remove(&path)?;
                std::os::unix::fs::symlink(target.as_path(), &path)?;
            }
        }
        OfferedKind::HardLink(first) => {
            let (beside, first) = parent_of(staging, first.as_path())?;
            if present.map(|about| about.ino()) != beside.metadata(first)?.map(|about| about.ino()) {
                remove(&path)?;
                fs::hard_link(beside.entry(first), &path)?;
            }
        }
        OfferedKind::Pipe => {
            remove(&path)?;
            rustix::fs::mknodat(folder.as_file(), name, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        }
        OfferedKind::Nothing => remove(&path)?,
    }
    Ok(None)
}

fn create_file(
    folder: &OpenFolder,
    name: &OsStr,
    present: Option<fs::Metadata>,
    stamp: &FileStamp,
) -> io::Result<PresentCopy> {
    let is_taken = present.is_some();
    match present.filter(fs::Metadata::is_file) {
        Some(about) if FileStamp::of_copy(&about) == *stamp => Ok(PresentCopy::Same),
        // A copy with several names is not reused, because another of them may belong to another file by now.
        Some(about) if about.nlink() == 1 && about.len().min(stamp.size) > CHUNK_MAX => {
            folder.file(name, true)?.set_len(stamp.size)?;
            Ok(PresentCopy::Other)
        }
        _ => {
            if is_taken {
                remove(&folder.entry(name))?;
            }
            create_new_file(folder, name)?.set_len(stamp.size)?;
            Ok(PresentCopy::Blank)
        }
    }
}

fn write(staging: &OpenFolder, chunk: &FileChunk, bytes: &[u8]) -> io::Result<()> {
    let file = staging.file(chunk.path.as_path(), true)?;
    if !chunk.is_hole {
        return file.write_all_at(bytes, chunk.offset);
    }
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(rustix::fs::fallocate(&file, hole, chunk.offset, chunk.length)?)
}

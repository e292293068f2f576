//! Finishes a copy into an app's volume: moves the files from the staging folder to their places, but never over
//! existing data. The plan is recorded first, so whoever has the volume next can complete it.

use super::attributes::FileAttributes;
use super::volume_files::{is_vacant, parent_of, read_record, records, write_record};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use thermidor_backup::volume_files::databases::{CopySide, databases_among};
use thermidor_backup::volume_files::{OpenFolder, remove};
use thermidor_model::spec::APP_RECORDS;

/// The name of the staging folder in [`APP_RECORDS`].
pub const STAGING: &str = "incoming";

/// The name of the file in [`APP_RECORDS`] that has the [`CopyRecord`].
pub const RECORD: &str = "copied.json";

#[derive(Default, Serialize, Deserialize)]
pub struct CopyRecord {
    /// Contents that are complete, in their places or in the staging folder.
    pub arrived: BTreeSet<String>,
    /// The paths that are still to be moved.
    pub to_place: Vec<String>,
    /// Paths that must stay as they are meanwhile.
    pub settled: BTreeSet<String>,
}

/// Returns the contents that were copied into this volume. First completes the moves of an interrupted [`finish`].
pub fn arrived(root: &OpenFolder) -> anyhow::Result<BTreeSet<String>> {
    let mut record: CopyRecord = read_record(root, RECORD)?;
    place_all(root, &mut record)?;
    Ok(record.arrived)
}

/// Returns the `contents` that were never copied into the files that the volume has now, each with whether it is
/// vacant. Writes nothing.
pub fn never_copied<'a>(root: &OpenFolder, contents: &[&'a str]) -> anyhow::Result<Vec<(&'a str, bool)>> {
    let mut all = Vec::new();
    // Without records the volume is not mounted, or its app has not started yet.
    if contents.is_empty() || root.folder(APP_RECORDS)?.is_none() {
        return Ok(all);
    }

    let record: CopyRecord = read_record(root, RECORD)?;
    for &at in contents {
        let path = Path::new(at);
        let Some((above, name)) = path.parent().zip(path.file_name()) else { continue };
        if !record.arrived.iter().any(|folder| path.starts_with(folder)) {
            all.push((at, root.folder(above)?.map_or(Ok(true), |folder| is_vacant(&folder, name))?));
        }
    }
    Ok(all)
}

/// Records the plan and moves the staged `paths` to their places. Returns those where the volume had data already.
pub fn finish(
    root: &OpenFolder,
    paths: Vec<String>,
    contents: BTreeSet<String>,
    mut settled: BTreeSet<String>,
) -> anyhow::Result<Vec<String>> {
    let is_content = |path: &String| !Path::new(path).starts_with(APP_RECORDS);
    ensure!(paths.iter().all(is_content), "nothing is copied to {APP_RECORDS}");

    let mut arrived = arrived(root)?;
    settled.extend(arrived.iter().cloned());
    arrived.extend(contents);
    let mut record = CopyRecord { arrived, to_place: paths, settled };
    write_record(root, RECORD, &record)?;
    place_all(root, &mut record)
}

/// Deletes what copies have left that were never finished.
pub fn discard_staging(root: &OpenFolder) -> anyhow::Result<()> {
    arrived(root)?;
    let Some(records) = root.folder(APP_RECORDS)? else { return Ok(()) };
    remove(&records.entry(STAGING)).context("can't delete the rest of a copy")
}

fn place_all(root: &OpenFolder, record: &mut CopyRecord) -> anyhow::Result<Vec<String>> {
    let mut kept = Vec::new();
    if record.to_place.is_empty() {
        return Ok(kept);
    }

    if let Some(staging) = records(root)?.folder(STAGING)? {
        for path in &record.to_place {
            let placed = place(root, &staging, Path::new(path), &record.settled, &mut kept);
            placed.with_context(|| format!("can't move {path} to its place"))?;
        }
    }

    record.to_place.clear();
    write_record(root, RECORD, record)?;
    Ok(kept)
}

/// Leaves out the entries of a folder that belong to a database of which the volume has files already.
fn without_present_databases(
    mut root: &OpenFolder,
    mut staging: &OpenFolder,
    folder: &Path,
    mut names: Vec<OsString>,
    settled: &BTreeSet<String>,
    kept: &mut Vec<String>,
) -> io::Result<Vec<OsString>> {
    let present = root.existing_folder(folder)?;
    let is_settled = |path: &Path| settled.iter().any(|below| Path::new(below).starts_with(path));

    let mut sides = [CopySide::read(&mut root, folder)?, CopySide::read(&mut staging, folder)?];
    for database in databases_among(&mut sides, names.clone().iter().map(OsString::as_os_str))? {
        // Only what was settled counts: the rest may have been moved by an attempt that was interrupted.
        let mut has_data = false;
        for name in database.sides[0].members.iter().filter(|name| is_settled(&folder.join(name))) {
            has_data |= !is_vacant(&present, name)?;
        }
        if has_data {
            names.retain(|name| !database.has(name));
            kept.push(database.path_in(folder).display().to_string());
        }
    }
    Ok(names)
}

/// Moves a staged path to its place if that is vacant, and otherwise adds it to `kept`. A folder that has a settled
/// path below it is merged entry by entry.
fn place(
    root: &OpenFolder,
    staging: &OpenFolder,
    path: &Path,
    settled: &BTreeSet<String>,
    kept: &mut Vec<String>,
) -> io::Result<()> {
    let (from, name) = parent_of(staging, path)?;
    if from.metadata(name)?.is_none() || settled.iter().any(|folder| path.starts_with(folder)) {
        return Ok(());
    }

    let (to, _) = parent_of(root, path)?;
    let leads_to_settled = settled.iter().any(|below| Path::new(below).starts_with(path));
    match (from.folder(name)?, to.folder(name)?) {
        (Some(staged), Some(_)) if leads_to_settled => {
            let attributes = FileAttributes::of(&from.hold(name)?)?;
            for below in without_present_databases(root, staging, path, staged.names()?, settled, kept)? {
                place(root, staging, &path.join(below), settled, kept)?;
            }
            attributes.give_to(&to.hold(name)?, attributes.modified)
        }
        _ if is_vacant(&to, name)? => {
            remove(&to.entry(name))?;
            std::fs::rename(from.entry(name), to.entry(name))
        }
        _ => {
            kept.push(path.display().to_string());
            Ok(())
        }
    }
}

//! Puts the files that travel with `apply` into the volume. A record has what was delivered, so three things are
//! compared: a file is replaced only if its source has changed and the app has not changed it.

use super::archive::{ArchivedEntry, EntryBody, FileArchive};
use super::attributes::{FileAttributes, RawPath};
use super::entry_version::EntryVersion;
use super::placing::discard_staging;
use super::volume_files::{is_vacant, parent_of, read_chunk, read_record, records, write_record};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::databases::has_companions;
use thermidor_backup::volume_files::{OpenFolder, remove};
use thermidor_model::apply::CONTEXT_MAX_BYTES;
use thermidor_model::spec::{APP_RECORDS, AppSpec, Arrival};

const RECORD: &str = "delivered.json";

/// The files that the app has changed and whose sources have changed too. It is read often, so it is a file of its own.
const KEPT: &str = "kept.json";

/// The name, among the records, of a file before it is moved to its place.
const NEXT: &str = "next";

#[derive(Default, Serialize, Deserialize)]
struct DeliveryRecord {
    /// The [`Delivery::version`] that was delivered last, or empty before the first delivery.
    version: String,
    /// Each entry as it was in its source then.
    entries: Vec<(RawPath, EntryHashes)>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct EntryHashes {
    body: String,
    attributes: String,
    /// The owner and mode of a file. Records of earlier versions lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access: Option<((u32, u32), u32)>,
}

#[derive(Clone)]
pub struct Delivery {
    contents: BTreeMap<PathBuf, Arrival>,
    /// Configs and secrets that the Compose file spells out.
    texts: BTreeMap<PathBuf, String>,
    /// A hash that changes whenever anything that is to be delivered does.
    version: String,
}

pub(crate) fn hash_of(value: &impl Serialize) -> io::Result<String> {
    Ok(blake3::hash(&serde_json::to_vec(value)?).to_hex().to_string())
}

/// The paths of the files that were not delivered, because the app has changed them.
pub fn kept_files(root: &OpenFolder) -> anyhow::Result<Vec<String>> {
    read_record(root, KEPT)
}

/// Returns the app's version of a file and the mode that was last delivered, if both the app and the source have
/// changed the file.
pub(crate) fn conflict(
    root: &OpenFolder,
    path: &Path,
    source: &str,
) -> anyhow::Result<Option<(EntryVersion, Option<u32>)>> {
    let record: DeliveryRecord = read_record(root, RECORD)?;
    let known = record.entries.iter().find(|(at, _)| at.as_path() == path).map(|(_, known)| known);
    let is_delivered = |hash: &str| known.is_some_and(|known| known.body == hash);
    if record.version.is_empty() || is_delivered(source) {
        return Ok(None);
    }

    let in_app = EntryVersion::at(root, path)?;
    if !matches!(in_app, EntryVersion::File { .. }) || (known.is_none() && in_app.size() == 0) {
        return Ok(None);
    }

    let (folder, name) = parent_of(root, path)?;
    let differs =
        body_hash(&folder, name)?.is_some_and(|present| present != source && !is_delivered(&present));
    let mode = known.and_then(|known| known.access).map(|(_, mode)| mode);
    Ok(differs.then_some((in_app, mode)))
}

/// Counts a source as delivered once `apply` has written it over the app's version.
pub(crate) fn resolve_conflict(root: &OpenFolder, path: &Path, source: String) -> anyhow::Result<()> {
    let mut record: DeliveryRecord = read_record(root, RECORD)?;
    match record.entries.iter_mut().find(|(at, _)| at.as_path() == path) {
        Some((_, known)) => known.body = source,
        None => {
            let hashes = EntryHashes { body: source, attributes: String::new(), access: None };
            record.entries.push((RawPath::of(path), hashes));
        }
    }
    write_record(root, RECORD, &record)?;

    let mut kept = kept_files(root)?;
    kept.retain(|other| Path::new(other) != path);
    write_record(root, KEPT, &kept)
}

impl Delivery {
    pub fn of(app: &AppSpec, texts: BTreeMap<PathBuf, String>) -> io::Result<Self> {
        let contents = app.contents.iter().map(|(at, content)| (at.into(), content.arrival)).collect();
        Ok(Self { version: hash_of(&(&app.files_hash, &texts))?, contents, texts })
    }

    fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.contents.iter().filter(|(_, arrival)| arrival.is_file()).map(|(at, _)| at)
    }

    /// Whether the volume has everything, as after a move. That needs no archive, and writes nothing.
    pub fn is_done(&self, root: &OpenFolder) -> anyhow::Result<bool> {
        discard_staging(root)?;
        let is_current = read_record::<DeliveryRecord>(root, RECORD)?.version == self.version;
        Ok(is_current && kept_files(root)?.is_empty() && self.files().all(|at| root.hold(at).is_ok()))
    }

    /// Puts the archive and the texts into the volume. This can be repeated after an interruption at any point.
    pub fn deliver(&self, root: &OpenFolder, mut archive: FileArchive) -> anyhow::Result<()> {
        for (at, text) in &self.texts {
            // Compose makes these files read-only too.
            let attributes = FileAttributes { mode: 0o444, ..FileAttributes::default() };
            let body = EntryBody::File(text.clone().into_bytes().into());
            archive.0.insert(at.clone(), ArchivedEntry { body, attributes });
        }

        let record: DeliveryRecord = read_record(root, RECORD)?;
        let is_first = record.version.is_empty();
        let mut known: BTreeMap<PathBuf, EntryHashes> =
            record.entries.into_iter().map(|(path, hashes)| (path.as_path().to_owned(), hashes)).collect();

        let undeliverable = |path: &Path| format!("can't put {} into its volume", path.display());
        for path in self.withdrawn(&known, &archive) {
            let Some(hashes) = known.remove(&path) else { continue };
            withdraw(root, &path, &hashes).with_context(|| undeliverable(&path))?;
        }

        let records = records(root)?;
        let mut kept = Vec::new();
        for (path, entry) in &archive.0 {
            ensure!(!path.starts_with(APP_RECORDS), "nothing is delivered to {APP_RECORDS}");
            let access = matches!(entry.body, EntryBody::File(_))
                .then_some((entry.attributes.owner, entry.attributes.mode));
            let hashes =
                EntryHashes { body: hash_of(&entry.body)?, attributes: hash_of(&entry.attributes)?, access };
            let is_mounted = self.contents.contains_key(path);
            let delivery =
                EntryDelivery { path, entry, hashes: &hashes, known: known.get(path), is_mounted, is_first };
            match delivery.carry_out(root, &records) {
                Ok(true) => drop(known.insert(path.clone(), hashes)),
                Ok(false) => kept.push(path.display().to_string()),
                // The app has put a link or a file where its folder was.
                Err(e) if e.kind() == ErrorKind::NotADirectory => kept.push(path.display().to_string()),
                Err(e) => return Err(e).with_context(|| undeliverable(path)),
            }
        }

        for at in self.files() {
            create_if_missing(root, at).with_context(|| undeliverable(at))?;
        }

        if kept != kept_files(root)? {
            write_record(root, KEPT, &kept)?;
        }
        let entries = known.into_iter().map(|(path, hashes)| (RawPath::of(path), hashes)).collect();
        write_record(root, RECORD, &DeliveryRecord { version: self.version.clone(), entries })
    }

    /// What was deleted from a folder of settings that is still mounted, each before the folder that has it, and
    /// the configs and secrets that the Compose file no longer spells out.
    fn withdrawn(&self, known: &BTreeMap<PathBuf, EntryHashes>, archive: &FileArchive) -> Vec<PathBuf> {
        let is_in_settings = |path: &Path| {
            let nearest = path.ancestors().find_map(|folder| self.contents.get_key_value(folder));
            nearest.is_some_and(|(at, arrival)| {
                *arrival == Arrival::SettingsFolder && archive.0.contains_key(at)
            })
        };
        let is_former_text = |path: &Path| {
            (path.starts_with("secrets") || path.starts_with("configs")) && !self.contents.contains_key(path)
        };
        known
            .keys()
            .rev()
            .filter(|path| !archive.0.contains_key(*path) && (is_in_settings(path) || is_former_text(path)))
            .cloned()
            .collect()
    }
}

struct EntryDelivery<'a> {
    path: &'a Path,
    entry: &'a ArchivedEntry,
    hashes: &'a EntryHashes,
    known: Option<&'a EntryHashes>,
    /// Whether a part mounts the entry, and so does not start without it.
    is_mounted: bool,
    /// Whether this is the first delivery, before the app has run.
    is_first: bool,
}

impl EntryDelivery<'_> {
    /// Returns `false` if the app's version stays although the source has changed.
    fn carry_out(&self, root: &OpenFolder, records: &OpenFolder) -> io::Result<bool> {
        let is_known = self
            .known
            .is_some_and(|it| it.body == self.hashes.body && it.attributes == self.hashes.attributes);
        if is_known && (!self.is_mounted || root.hold(self.path).is_ok()) {
            return Ok(true);
        }

        let (folder, name) = parent_of(root, self.path)?;
        let present = body_hash(&folder, name)?;
        let delivered = self.known.map(|known| &known.body);
        let is_unused = match &present {
            None => true,
            Some(present) if *present == self.hashes.body => {
                self.attributes(&folder, name)?
                    .give_to(&folder.hold(name)?, self.entry.attributes.modified)?;
                return Ok(true);
            }
            Some(_) if delivered.is_none() || folder.folder(name)?.is_some() => is_vacant(&folder, name)?,
            Some(present) => Some(present) == delivered,
        };

        // A database looks unchanged while the app's latest changes are in its log.
        if is_unused && !has_companions(&folder, name)? {
            self.replace(&folder, name, records)?;
            return Ok(true);
        }
        // Before the first start the file has come with a copy, which is newer than the archive.
        Ok(self.is_first || delivered == Some(&self.hashes.body))
    }

    /// A file keeps the owner and mode that the app has given it, unless those of its source have changed.
    fn attributes(&self, folder: &OpenFolder, name: &OsStr) -> io::Result<FileAttributes> {
        let mut attributes = self.entry.attributes.clone();
        let is_unchanged =
            self.known.is_some_and(|it| it.access.is_some() && it.access == self.hashes.access);
        if let Some(about) = folder.metadata(name)?
            && is_unchanged
            && about.is_file()
        {
            let present = FileAttributes::plain(&about);
            attributes.owner = present.owner;
            attributes.mode = present.mode;
        }
        Ok(attributes)
    }

    fn replace(&self, folder: &OpenFolder, name: &OsStr, records: &OpenFolder) -> io::Result<()> {
        let next = records.entry(NEXT);
        remove(&next)?;
        let opened = match &self.entry.body {
            EntryBody::Folder => {
                fs::create_dir(&next)?;
                None
            }
            EntryBody::Link(target) => {
                std::os::unix::fs::symlink(target.as_path(), &next)?;
                None
            }
            EntryBody::File(bytes) => {
                let mut file = File::create_new(&next)?;
                file.set_permissions(Permissions::from_mode(0o600))?;
                file.write_all(bytes)?;
                Some(file)
            }
        };

        self.attributes(folder, name)?.give_to(&records.hold(NEXT)?, self.entry.attributes.modified)?;
        if let Some(file) = opened {
            file.sync_all()?;
        }

        if self.entry.body == EntryBody::Folder || folder.folder(name)?.is_some() {
            remove(&folder.entry(name))?;
        }
        fs::rename(next, folder.entry(name))
    }
}

/// Returns the hash of the body that an entry would have in an archive, or `None` if there is no such entry.
fn body_hash(folder: &OpenFolder, name: &OsStr) -> io::Result<Option<String>> {
    let body = match folder.metadata(name)? {
        None => return Ok(None),
        Some(about) if about.is_dir() => EntryBody::Folder,
        Some(about) if about.is_symlink() => EntryBody::Link(RawPath::of(fs::read_link(folder.entry(name))?)),
        Some(about) if about.is_file() && about.len() <= CONTEXT_MAX_BYTES as u64 => {
            EntryBody::File(read_chunk(&folder.file(name, false)?, 0, about.len())?.into())
        }
        Some(_) => return Ok(Some("no archive has that".into())),
    };
    hash_of(&body).map(Some)
}

/// Deletes an entry that is as it was delivered, and a folder only if it is empty.
fn withdraw(root: &OpenFolder, path: &Path, delivered: &EntryHashes) -> io::Result<()> {
    let Some((above, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    let Some(folder) = root.folder(above)? else { return Ok(()) };
    let has_entries =
        folder.folder(name)?.map(|below| below.names()).transpose()?.is_some_and(|all| !all.is_empty());
    if !has_entries && body_hash(&folder, name)?.as_ref() == Some(&delivered.body) {
        remove(&folder.entry(name))?;
    }
    Ok(())
}

/// Creates an empty file where one that was to be copied is missing, as after a start without data.
fn create_if_missing(root: &OpenFolder, at: &Path) -> io::Result<()> {
    let (folder, name) = parent_of(root, at)?;
    if folder.metadata(name)?.is_none() {
        File::create_new(folder.entry(name))?.set_permissions(Permissions::from_mode(0o644))?;
    }
    Ok(())
}

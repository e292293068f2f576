//! The files of an app that travel with `apply`. The same files give the same bytes.

use super::attributes::{FileAttributes, RawPath};
use super::source::{DataSource, WalkStep};
use super::volume_files::{open_file, read_chunk};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_host::advised::Advised;
use thermidor_model::base64_bytes::SharedBytes;

const VERSION: u32 = 1;

/// The entries that travel with `apply`, by their paths in the volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileArchive(pub BTreeMap<PathBuf, ArchivedEntry>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedEntry {
    pub body: EntryBody,
    pub attributes: FileAttributes,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryBody {
    Folder,
    File(SharedBytes),
    Link(RawPath),
}

#[derive(Serialize, Deserialize)]
struct PackedArchive {
    version: u32,
    entries: Vec<(RawPath, ArchivedEntry)>,
}

#[derive(Debug, thiserror::Error)]
#[error("it is too large")]
struct TooLargeToTravel;

impl FileArchive {
    /// Reads a source. Returns `None` if it would take more than `room` bytes when packed. Entries that are neither
    /// file, folder nor link are added to `skipped`.
    pub fn read(
        source: &DataSource,
        room: usize,
        skipped: &mut Vec<PathBuf>,
    ) -> anyhow::Result<Option<Self>> {
        let open = source.open()?;
        let mut archive = Self::default();
        let mut size = 0;
        let mut special_files = Vec::new();

        let walked = open.walk(&mut |step| {
            let (WalkStep::Enter(entry, _) | WalkStep::Other(entry)) = step else { return Ok(()) };
            let Some(held) = open.hold(entry)? else { return Ok(()) };
            let unreadable = || open.unreadable(entry);
            let body = if held.metadata.is_dir() {
                EntryBody::Folder
            } else if held.metadata.is_file() {
                ensure!(held.metadata.len() <= room as u64, TooLargeToTravel);
                let bytes = open_file(&held).and_then(|file| read_chunk(&file, 0, held.metadata.len()));
                EntryBody::File(bytes.with_context(unreadable)?.into())
            } else if let Some(target) = open.link_target(entry)? {
                EntryBody::Link(RawPath::of(target))
            } else {
                special_files.push(open.shown(entry));
                return Ok(());
            };

            let archived =
                ArchivedEntry { body, attributes: FileAttributes::of(&held).with_context(unreadable)? };
            size += serde_json::to_vec(&(RawPath::of(&entry.at), &archived))?.len() + 1;
            ensure!(size <= room, TooLargeToTravel);
            archive.0.insert(entry.at.clone(), archived);
            Ok(())
        });

        match walked {
            Err(e) if e.is::<TooLargeToTravel>() => Ok(None),
            Err(e) => Err(e),
            Ok(()) => {
                skipped.extend(special_files);
                Ok(Some(archive))
            }
        }
    }

    /// The entries that a source fills.
    pub fn of_source(&self, source: &DataSource) -> Self {
        let is_own = |path: &Path| {
            path.starts_with(&source.at) && !source.left_out.iter().any(|p| path.starts_with(p))
        };
        Self(
            self.0
                .iter()
                .filter(|(path, _)| is_own(path))
                .map(|(path, e)| (path.clone(), e.clone()))
                .collect(),
        )
    }

    /// Takes back changes of nothing but a time, which `touch` or a new checkout makes: they would restart the app.
    pub fn keep_times_of(&mut self, former: &Self) {
        for (path, entry) in &mut self.0 {
            let Some(before) = former.0.get(path) else { continue };
            let attributes =
                FileAttributes { modified: before.attributes.modified, ..entry.attributes.clone() };
            if entry.body == before.body && attributes == before.attributes {
                entry.attributes = attributes;
            }
        }
    }

    pub fn pack(&self) -> serde_json::Result<Vec<u8>> {
        let entries = self.0.iter().map(|(path, entry)| (RawPath::of(path), entry.clone())).collect();
        serde_json::to_vec(&PackedArchive { version: VERSION, entries })
    }

    pub fn unpack(bytes: &[u8]) -> anyhow::Result<Self> {
        let packed: PackedArchive =
            serde_json::from_slice(bytes).context("its archive of files is unreadable")?;
        ensure!(
            packed.version == VERSION,
            Advised::new("its archive of files is from a newer version", "upgrade the radiator")
        );
        Ok(Self(packed.entries.into_iter().map(|(path, entry)| (path.as_path().to_owned(), entry)).collect()))
    }
}

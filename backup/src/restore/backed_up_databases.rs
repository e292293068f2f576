//! The databases in a backup: which of their files a restore takes, and which it leaves alone.

use super::contents::Contents;
use super::selection::{Child, children, parts};
use crate::restic::ResticError;
use crate::restic::reader::{EntryKind, ReadSession};
use crate::vault::BlobName;
use crate::volume_files::databases::{CopySide, Database, FileTree, HEAD_BYTES, TreeEntry, TreeListing};
use crate::volume_files::databases::{
    database_around, database_filling, database_with, databases_among, folder_databases,
};
use crate::volume_files::open_folder::OpenFolder;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The file in a staging folder that lists the databases that were not fetched for a merge.
const LEFT_ALONE: &str = "left-alone.json";

/// A database as people know it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamedDatabase {
    /// The path of the database's main file, or of its folder.
    pub path: String,
    pub engine: String,
}

impl NamedDatabase {
    pub(super) fn of(database: &Database, folder: &Path) -> Self {
        Self {
            path: database.path_in(folder).to_string_lossy().into_owned(),
            engine: database.engine().into(),
        }
    }
}

/// A database to which a path leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseAtPath {
    pub database: NamedDatabase,
    /// Whether the path is only a part of the database, such as a log or a table.
    pub is_part: bool,
    /// Whether the database's log or some of its tables are kept in another place than the rest.
    pub is_split: bool,
}

impl DatabaseAtPath {
    fn new(tree: &mut dyn FileTree, folder: &Path, database: &Database, is_part: bool) -> io::Result<Self> {
        let is_split = database.is_split(tree, folder)?;
        Ok(Self { database: NamedDatabase::of(database, folder), is_part, is_split })
    }
}

/// The database of which a path is a file, or a folder.
pub fn database_owning(tree: &mut dyn FileTree, path: &Path) -> io::Result<Option<DatabaseAtPath>> {
    let Some((folder, database)) = database_around(tree, Path::new(""), path)? else { return Ok(None) };
    let below = path.strip_prefix(&folder).map_err(io::Error::other)?;
    let is_part = below.iter().count() > 1 || !database.is_anchor(below.as_os_str());
    DatabaseAtPath::new(tree, &folder, &database, is_part).map(Some)
}

/// Like [`database_owning`], but also finds the database whose own folder the path is.
fn database_at(tree: &mut dyn FileTree, path: &Path) -> io::Result<Option<DatabaseAtPath>> {
    if let Some(database) = database_owning(tree, path)? {
        return Ok(Some(database));
    }
    let own = database_filling(CopySide::read(tree, path)?)?;
    own.map(|database| DatabaseAtPath::new(tree, path, &database, false)).transpose()
}

impl Contents {
    /// The database that is at a path of these snapshots, or around it.
    pub async fn database_at(
        &self,
        trees: &[BlobName],
        path: &str,
    ) -> Result<Option<DatabaseAtPath>, ResticError> {
        let trees = trees.to_vec();
        let path = PathBuf::from_iter(parts(path));
        let work = move |session: &mut ReadSession| {
            let entries = children(session, &trees, false, &mut None)?;
            let mut tree = SnapshotFolder { session, entries: &entries, reads_single_files: true };
            database_at(&mut tree, &path).map_err(|e| restic_error(&path, e))
        };
        self.reader.on_own_thread(work).await
    }

    /// A database in or below a folder of these snapshots that keeps some of its files in a second folder.
    pub async fn split_database_in(
        &self,
        trees: &[BlobName],
        folder: &str,
    ) -> Result<Option<NamedDatabase>, ResticError> {
        let trees = trees.to_vec();
        let folder = PathBuf::from_iter(parts(folder));
        let work = move |session: &mut ReadSession| {
            let entries = children(session, &trees, false, &mut None)?;
            let mut tree = SnapshotFolder { session, entries: &entries, reads_single_files: false };
            let inside = tree.entries_of(&folder).map_err(|e| restic_error(&folder, e))?.into_owned();
            split_database_among(session, &inside, &folder).map_err(|e| restic_error(&folder, e))
        };
        self.reader.on_own_thread(work).await
    }
}

fn split_database_among(
    session: &mut ReadSession,
    entries: &[Child],
    folder: &Path,
) -> io::Result<Option<NamedDatabase>> {
    session.ensure_wanted().map_err(io::Error::other)?;

    let mut tree = SnapshotFolder { session, entries, reads_single_files: false };
    let here = Path::new("");
    let databases = folder_databases(&mut [CopySide::read(&mut tree, here)?])?;
    for database in &databases {
        if database.is_split(&mut tree, here)? {
            return Ok(Some(NamedDatabase::of(database, folder)));
        }
    }

    // The log's folder inside a whole database would look like half of one.
    for Child { entry, trees } in entries {
        if entry.kind == EntryKind::Dir && !databases.iter().any(|database| database.has(&entry.name)) {
            let inside = children(session, trees, false, &mut None).map_err(io::Error::other)?;
            if let Some(database) = split_database_among(session, &inside, &folder.join(&entry.name))? {
                return Ok(Some(database));
            }
        }
    }
    Ok(None)
}

/// A folder in one or more snapshots. Damaged parts count as empty here; the restore itself reports them.
struct SnapshotFolder<'a> {
    session: &'a mut ReadSession,
    entries: &'a [Child],
    reads_single_files: bool,
}

impl<'a> SnapshotFolder<'a> {
    fn entries_of(&mut self, folder: &Path) -> io::Result<Cow<'a, [Child]>> {
        let mut entries = Cow::Borrowed(self.entries);
        for name in folder {
            let trees = entries.iter().find(|child| child.entry.name == name).map(|child| &child.trees[..]);
            let inside = children(self.session, trees.unwrap_or_default(), false, &mut None);
            entries = Cow::Owned(inside.map_err(io::Error::other)?);
        }
        Ok(entries)
    }
}

impl FileTree for SnapshotFolder<'_> {
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing> {
        let listed = |Child { entry, .. }: &Child| {
            let kind = match entry.kind {
                EntryKind::Dir => TreeEntry::Folder,
                EntryKind::File => TreeEntry::File { size: entry.size, inode: entry.inode, modified: (0, 0) },
                _ => TreeEntry::Other,
            };
            (entry.name.clone(), kind)
        };
        Ok(self.entries_of(folder)?.iter().map(listed).collect())
    }

    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>> {
        let entries = self.entries_of(file.parent().unwrap_or(file))?;
        let child = entries.iter().find(|child| Some(child.entry.name.as_os_str()) == file.file_name());
        let Some(first_blob) = child.and_then(|child| child.entry.content.first()) else {
            return Ok(Vec::new());
        };

        match self.session.blob(*first_blob) {
            Ok(blob) => Ok(blob[..blob.len().min(HEAD_BYTES)].to_vec()),
            Err(ResticError::Damaged(_)) => Ok(Vec::new()),
            Err(e) => Err(io::Error::other(e)),
        }
    }

    fn reads_single_files(&self) -> bool {
        self.reads_single_files
    }
}

fn restic_error(path: &Path, error: io::Error) -> ResticError {
    error.downcast().unwrap_or_else(|error| ResticError::of_file(path, error))
}

/// What a merge does with the databases of a folder.
#[derive(Default)]
pub(super) struct MergedDatabases {
    pub left_alone: Vec<Database>,
    /// The databases that the merge brings back. Each has the files of one snapshot.
    pub coming_back: Vec<Database>,
}

/// A folder that a restore passes through.
pub(super) struct RestoredFolder<'a> {
    pub session: &'a mut ReadSession,
    pub path: &'a Path,
    /// The folder's versions, the newest first.
    pub trees: &'a [BlobName],
}

impl RestoredFolder<'_> {
    /// The database to which the entry `name` of the folder's `entries` belongs.
    pub fn database_with(
        &mut self,
        entries: &[Child],
        name: &OsStr,
    ) -> Result<Option<Database>, ResticError> {
        let mut backup = SnapshotFolder { session: self.session, entries, reads_single_files: false };
        let database =
            CopySide::read(&mut backup, Path::new("")).and_then(|side| database_with(&mut [side], name));
        database.map_err(|e| restic_error(self.path, e))
    }

    /// Takes the databases that a merge must leave alone out of the entries. If `wanted` is set, it is the only entry
    /// that the restore is about.
    pub fn prepare_merge(
        &mut self,
        entries: &mut Vec<Child>,
        wanted: Option<&OsStr>,
        present: Option<&OpenFolder>,
    ) -> Result<MergedDatabases, ResticError> {
        let databases = self.databases(entries, wanted, present).map_err(|e| restic_error(self.path, e))?;
        let mut merged = MergedDatabases::default();
        for database in databases {
            // A folder that is missing comes back in one step, with all that it has. Half a database would meet its
            // other half, which may be newer.
            let comes_back = wanted.is_none()
                && (present.is_none() || may_come_back(&database))
                && !self.is_split(entries, &database)?;

            if !comes_back {
                entries.retain(|child| !database.has(&child.entry.name));
                merged.left_alone.push(database);
                continue;
            }

            if self.trees.len() > 1 {
                entries.retain(|child| !database.has(&child.entry.name));
                entries.extend(self.newest_files(&database)?);
            }
            merged.coming_back.push(database);
        }
        Ok(merged)
    }

    fn is_split(&mut self, entries: &[Child], database: &Database) -> Result<bool, ResticError> {
        let mut backup = SnapshotFolder { session: self.session, entries, reads_single_files: false };
        database.is_split(&mut backup, Path::new("")).map_err(|e| restic_error(self.path, e))
    }

    fn databases(
        &mut self,
        entries: &[Child],
        wanted: Option<&OsStr>,
        mut present: Option<&OpenFolder>,
    ) -> io::Result<Vec<Database>> {
        let mut backup = SnapshotFolder { session: self.session, entries, reads_single_files: false };
        let mut sides = Vec::new();
        if let Some(present) = &mut present {
            sides.push(CopySide::read(present, Path::new(""))?);
        }
        sides.push(CopySide::read(&mut backup, Path::new(""))?);

        let names = entries.iter().map(|child| child.entry.name.as_os_str());
        databases_among(&mut sides, names.filter(|name| wanted.is_none_or(|wanted| wanted == *name)))
    }

    /// The files of a database in the newest snapshot that has it.
    fn newest_files(&mut self, database: &Database) -> Result<Vec<Child>, ResticError> {
        for tree in self.trees {
            let mut entries = children(self.session, &[*tree], false, &mut None)?;
            entries.retain(|child| database.has(&child.entry.name));
            if entries.iter().any(|child| database.is_anchor(&child.entry.name)) {
                return Ok(entries);
            }
        }
        Ok(Vec::new())
    }
}

/// Whether a merge may add a database to a folder that exists. The database's sides are the present files and the
/// restored ones.
///
/// No file of the database may be left. And since the service runs, the database must appear in one step: a main file
/// does, after its logs, but a server could start on half of its many files.
pub(super) fn may_come_back(database: &Database) -> bool {
    let [present, restored] = &database.sides[..] else { return false };
    database.is_file() && present.members.is_empty() && restored.anchor.is_some()
}

pub(super) fn record_left_alone(staging: &OpenFolder, databases: &BTreeSet<NamedDatabase>) -> io::Result<()> {
    if databases.is_empty() {
        return Ok(());
    }
    let record = std::fs::File::create_new(staging.entry(LEFT_ALONE))?;
    Ok(serde_json::to_writer(record, databases)?)
}

/// The databases that were not fetched into a staging folder, because the merge would leave them alone.
pub fn left_alone(staging: &OpenFolder) -> io::Result<BTreeSet<NamedDatabase>> {
    match staging.file(LEFT_ALONE, false) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        record => Ok(serde_json::from_reader(io::BufReader::new(record?))?),
    }
}

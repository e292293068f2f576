//! What is in a backup: the names in a folder, how large a path is, and how much space its restore needs.

use super::backed_up_databases::{NamedDatabase, RestoredFolder};
use super::maildir::KEYWORDS;
use super::selection::{Child, Selection, Visitor, children, narrow, parts, walk};
use crate::restic::reader::{Entry, EntryKind, ReadSession};
use crate::restic::{ContentSize, Reader, ResticError};
use crate::vault::BlobName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// restic cuts a long run of zeros into blobs of this length.
pub(super) const ZEROS_LENGTH: usize = 512 << 10;
pub(super) static ZEROS: [u8; ZEROS_LENGTH] = [0; ZEROS_LENGTH];
static ZEROS_ID: LazyLock<BlobName> = LazyLock::new(|| BlobName::of(&ZEROS));

/// Whether a blob is restored as a hole, which takes no space.
pub(super) fn is_hole(blob: BlobName) -> bool {
    blob == *ZEROS_ID
}

/// A key that all names of one file have in common; `None` if the file has only one name. The content counts too,
/// since an inode's number may belong to another file in another snapshot.
pub(super) fn hard_link_key(file: &Entry) -> Option<BlobName> {
    let is_linked = file.kind == EntryKind::File && file.links > 1;
    is_linked
        .then(|| BlobName::of(format!("{} {} {:?}", file.device_id, file.inode, file.content).as_bytes()))
}

/// The size of a path as a listing shows it: each name of a file counts, and so do holes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSize {
    /// The number of files, folders and links.
    pub entries: u64,
    /// The number of regular files.
    pub files: u64,
    pub bytes: u64,
}

impl ListedSize {
    fn add(&mut self, other: Self) {
        self.entries += other.entries;
        self.files += other.files;
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// What a restore writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NeededSpace {
    /// Inodes and bytes: a file with several names counts once, and holes do not count.
    pub size: ContentSize,
    /// The number of names of files and links that the restore is about, and of databases that a merge will report
    /// instead.
    pub names: u64,
    /// Whether a folder can't be read, or the index lacks a chunk of a file. What is missing is not counted.
    pub is_damaged: bool,
}

/// The backups in one repository.
#[derive(Clone)]
pub struct Contents {
    pub(super) reader: Reader,
    /// How many chunks and entries a restore collects before it downloads them. It holds two such batches at most.
    pub batch: usize,
    /// Sizes of the folders seen so far. Snapshots share most of theirs.
    sizes: Arc<Mutex<HashMap<BlobName, ListedSize>>>,
}

impl Contents {
    pub fn new(reader: Reader) -> Self {
        Self { reader, batch: 10_000, sizes: Arc::default() }
    }

    /// The size of a path in the snapshot with this root folder; zero if nothing is there. A file of a database stands
    /// for all of the database's files, because most of its rows may be in its log.
    pub async fn size(&self, tree: BlobName, path: &str) -> Result<ListedSize, ResticError> {
        let (size, damage) = self.measure(tree, path).await?;
        unless_damaged(size, damage)
    }

    /// Like [`Self::size`], but leaves out the content of damaged folders and does not fail because of them.
    pub async fn readable_size(&self, tree: BlobName, path: &str) -> Result<ListedSize, ResticError> {
        Ok(self.measure(tree, path).await?.0)
    }

    async fn measure(&self, tree: BlobName, path: &str) -> Result<(ListedSize, Option<String>), ResticError> {
        let path = path.to_owned();
        let sizes = self.sizes.clone();
        let work = move |session: &mut ReadSession| {
            let mut damage = None;
            let entries = match database_files(session, tree, &path)? {
                Some(files) => files,
                None => find(session, &[tree], &path, &mut damage)?,
            };
            Ok((size_of(session, entries, &sizes, &mut damage)?, damage))
        };
        self.reader.on_own_thread(work).await
    }

    /// Whether any of these snapshots has something at a path. Fails if only a damaged one may have.
    pub async fn has(&self, trees: &[BlobName], path: &str) -> Result<bool, ResticError> {
        let trees = trees.to_vec();
        let path = path.to_owned();
        let work = move |session: &mut ReadSession| {
            let mut damage = None;
            let entries = find(session, &trees, &path, &mut damage)?;
            if entries.is_empty() { unless_damaged(false, damage) } else { Ok(true) }
        };
        self.reader.on_own_thread(work).await
    }

    /// The names in a folder of these snapshots; none if there is no such folder. Fails if only a damaged snapshot may
    /// have any.
    pub async fn names(&self, trees: &[BlobName], folder: &str) -> Result<Vec<String>, ResticError> {
        let mut trees = trees.to_vec();
        let folder = folder.to_owned();
        let work = move |session: &mut ReadSession| {
            let mut damage = None;
            for name in parts(&folder) {
                let entries = children(session, &trees, false, &mut damage)?;
                let subfolder = entries.into_iter().find(|child| child.entry.name == name);
                trees = subfolder.map(|child| child.trees).unwrap_or_default();
            }

            let entries = children(session, &trees, false, &mut damage)?;
            let names = entries.iter().map(|child| child.entry.name.to_string_lossy().into_owned()).collect();
            if entries.is_empty() { unless_damaged(names, damage) } else { Ok(names) }
        };
        self.reader.on_own_thread(work).await
    }

    /// The space that a restore needs.
    pub async fn needed_space(&self, selection: &Selection) -> Result<NeededSpace, ResticError> {
        let selection = selection.clone();
        let work = move |session: &mut ReadSession| {
            let needed = NeededSpace::default();
            let mut counter = SpaceCounter { session: session.another(), needed, linked: HashSet::new() };
            walk(session, &selection, &mut counter)?;
            Ok(counter.needed)
        };
        self.reader.on_own_thread(work).await
    }
}

fn unless_damaged<T>(value: T, damage: Option<String>) -> Result<T, ResticError> {
    match damage {
        Some(reason) => Err(ResticError::Damaged(reason)),
        None => Ok(value),
    }
}

/// The entries that a path stands for.
fn find(
    session: &mut ReadSession,
    trees: &[BlobName],
    path: &str,
    damage: &mut Option<String>,
) -> Result<Vec<Child>, ResticError> {
    let parts = parts(path);
    let mut entries = children(session, trees, false, damage)?;
    for depth in 0..parts.len() {
        if depth > 0 {
            let trees = entries.pop().map(|folder| folder.trees).unwrap_or_default();
            entries = children(session, &trees, false, damage)?;
        }
        narrow(&mut entries, &parts[depth..]);
    }
    Ok(entries)
}

/// The files of the database to which the last name of a path belongs.
fn database_files(
    session: &mut ReadSession,
    tree: BlobName,
    path: &str,
) -> Result<Option<Vec<Child>>, ResticError> {
    let Some((folder, name)) = path.rsplit_once('/') else { return Ok(None) };
    let trees = find(session, &[tree], folder, &mut None)?.pop().map(|child| child.trees).unwrap_or_default();
    let mut entries = children(session, &trees, false, &mut None)?;

    let mut folder = RestoredFolder { session, path: Path::new(folder), trees: &trees };
    let Some(database) = folder.database_with(&entries, name.as_ref())? else { return Ok(None) };
    entries.retain(|child| database.has(&child.entry.name));
    Ok(Some(entries))
}

/// The size of these entries and all below them. `sizes` caches the sizes of undamaged folders.
fn size_of(
    session: &mut ReadSession,
    entries: Vec<Child>,
    sizes: &Mutex<HashMap<BlobName, ListedSize>>,
    damage: &mut Option<String>,
) -> Result<ListedSize, ResticError> {
    let mut total = ListedSize::default();
    for Child { entry, .. } in entries {
        let is_file = entry.kind == EntryKind::File;
        total.add(ListedSize {
            entries: 1,
            files: is_file.into(),
            bytes: if is_file { entry.size } else { 0 },
        });

        let Some(tree) = entry.subtree else { continue };
        let known = sizes.lock().get(&tree).copied();
        if let Some(below) = known {
            total.add(below);
            continue;
        }

        let mut damage_below = None;
        let inside = children(session, &[tree], false, &mut damage_below)?;
        let below = size_of(session, inside, sizes, &mut damage_below)?;
        match damage_below {
            None => {
                sizes.lock().insert(tree, below);
            }
            Some(reason) => *damage = Some(reason),
        }
        total.add(below);
    }
    Ok(total)
}

struct SpaceCounter {
    session: ReadSession,
    needed: NeededSpace,
    linked: HashSet<BlobName>,
}

impl Visitor for SpaceCounter {
    fn enter(&mut self, _: &Path) -> Result<(), ResticError> {
        self.needed.size.files += 1;
        Ok(())
    }

    fn damaged_folder(&mut self, _: &Path, _: String) {
        self.needed.is_damaged = true;
    }

    fn left_alone(&mut self, _: NamedDatabase) {
        self.needed.names += 1;
    }

    fn visit(&mut self, _: &Path, entry: Entry) -> Result<(), ResticError> {
        self.needed.names += u64::from(entry.name != KEYWORDS);
        if hard_link_key(&entry).is_some_and(|key| !self.linked.insert(key)) {
            return Ok(());
        }

        self.needed.size.files += 1;
        for blob in entry.content.into_iter().filter(|blob| !is_hole(*blob)) {
            match self.session.locate(blob) {
                Err(ResticError::Damaged(_)) => self.needed.is_damaged = true,
                located => self.needed.size.bytes += located?.size(),
            }
        }
        Ok(())
    }
}

//! What is in a backup: the names in a folder, how large a path is, and how much space its restore needs.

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

/// What all names of one file have in common; `None` if it has only one. The content counts too, since an inode's
/// number may belong to another file in another snapshot.
pub(super) fn hard_link_key(file: &Entry) -> Option<BlobName> {
    let is_linked = file.kind == EntryKind::File && file.links > 1;
    is_linked
        .then(|| BlobName::of(format!("{} {} {:?}", file.device_id, file.inode, file.content).as_bytes()))
}

/// The size of a path as a listing shows it: each name of a file counts, and so do holes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSize {
    /// Files, folders and links.
    pub entries: u64,
    /// Regular files.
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
    /// Names of files and links that the restore is about.
    pub names: u64,
}

/// The backups in one repository.
#[derive(Clone)]
pub struct Contents {
    pub(super) reader: Reader,
    /// Pieces and entries that a restore collects before it downloads them; this limits its memory.
    pub batch: usize,
    /// Sizes of the folders seen so far. Snapshots share most of theirs.
    sizes: Arc<Mutex<HashMap<BlobName, ListedSize>>>,
}

impl Contents {
    pub fn new(reader: Reader) -> Self {
        Self { reader, batch: 20_000, sizes: Arc::default() }
    }

    /// The size of a path in the snapshot with this root folder; zero if nothing is there.
    pub async fn size(&self, tree: BlobName, path: &str) -> Result<ListedSize, ResticError> {
        let (path, sizes) = (path.to_owned(), self.sizes.clone());
        let work = move |session: &mut ReadSession| {
            let found = find(session, &[tree], &path)?;
            size_of(session, found, &sizes)
        };
        self.reader.on_own_thread(work).await
    }

    /// Whether any of these snapshots has something at a path.
    pub async fn has(&self, trees: &[BlobName], path: &str) -> Result<bool, ResticError> {
        let (trees, path) = (trees.to_vec(), path.to_owned());
        self.reader.on_own_thread(move |session| Ok(!find(session, &trees, &path)?.is_empty())).await
    }

    /// The names in a folder of these snapshots; none if there is no such folder.
    pub async fn names(&self, trees: &[BlobName], folder: &str) -> Result<Vec<String>, ResticError> {
        let (mut trees, folder) = (trees.to_vec(), folder.to_owned());
        let work = move |session: &mut ReadSession| {
            for name in parts(&folder) {
                let found =
                    children(session, &trees, false)?.into_iter().find(|child| child.entry.name == name);
                trees = found.map(|child| child.trees).unwrap_or_default();
            }
            let entries = children(session, &trees, false)?;
            Ok(entries.iter().map(|child| child.entry.name.to_string_lossy().into_owned()).collect())
        };
        self.reader.on_own_thread(work).await
    }

    /// The space that a restore needs. Fails if the index lacks any of its blobs.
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

/// The entries that a path stands for.
fn find(session: &mut ReadSession, trees: &[BlobName], path: &str) -> Result<Vec<Child>, ResticError> {
    let (parts, mut found) = (parts(path), children(session, trees, false)?);
    for depth in 0..parts.len() {
        if depth > 0 {
            let trees = found.pop().map(|folder| folder.trees).unwrap_or_default();
            found = children(session, &trees, false)?;
        }
        narrow(&mut found, &parts[depth..]);
    }
    Ok(found)
}

fn size_of(
    session: &mut ReadSession,
    entries: Vec<Child>,
    sizes: &Mutex<HashMap<BlobName, ListedSize>>,
) -> Result<ListedSize, ResticError> {
    let mut all = ListedSize::default();
    for Child { entry, .. } in entries {
        let is_file = entry.kind == EntryKind::File;
        all.add(ListedSize {
            entries: 1,
            files: is_file.into(),
            bytes: if is_file { entry.size } else { 0 },
        });
        let Some(tree) = entry.subtree else { continue };
        let known = sizes.lock().get(&tree).copied();
        let below = match known {
            Some(size) => size,
            None => {
                let inside = children(session, &[tree], false)?;
                size_of(session, inside, sizes)?
            }
        };
        sizes.lock().insert(tree, below);
        all.add(below);
    }
    Ok(all)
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

    fn visit(&mut self, _: &Path, entry: Entry) -> Result<(), ResticError> {
        self.needed.names += u64::from(entry.name != KEYWORDS);
        if hard_link_key(&entry).is_some_and(|key| !self.linked.insert(key)) {
            return Ok(());
        }
        self.needed.size.files += 1;
        for blob in entry.content.into_iter().filter(|blob| !is_hole(*blob)) {
            self.needed.size.bytes += self.session.locate(blob)?.size();
        }
        Ok(())
    }
}

//! Which entries of a backup a restore needs, and a walk through them.

use super::backed_up_databases::{NamedDatabase, RestoredFolder};
use super::maildir::{self, KEYWORDS, MessageIds};
use crate::restic::ResticError;
use crate::restic::reader::{Entry, EntryKind, ReadSession};
use crate::vault::BlobName;
use crate::volume_files::databases::Database;
use crate::volume_files::open_folder::OpenFolder;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// What to restore.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The root folders of snapshots, the newest first. Each file is taken from the newest one that has it.
    pub trees: Vec<BlobName>,
    /// A file or folder, as a path from the root; empty for everything. A file of a database stands for all of them.
    pub path: String,
    /// The files with which the restored ones will be merged. What the merge would drop is left out.
    pub present: Option<PresentFiles>,
}

#[derive(Debug, Clone)]
pub struct PresentFiles {
    /// The root of a volume.
    pub root: PathBuf,
    /// The same folder in the snapshots.
    pub in_snapshot: PathBuf,
    /// Whether only deleted files are wanted: none whose name exists, and no message that was moved to another folder.
    pub only_deleted: bool,
}

/// Receives the selected entries, with their paths from the root. A folder's content comes between `enter` and `leave`.
pub(super) trait Visitor {
    /// The next folder, or the root, has these entries and no others.
    fn content(&mut self, _path: &Path, _entries: &[Child]) -> Result<(), ResticError> {
        Ok(())
    }

    fn enter(&mut self, path: &Path) -> Result<(), ResticError>;

    /// The list of a folder's entries is damaged in a snapshot. The walk goes on with what the others have.
    fn damaged_folder(&mut self, path: &Path, reason: String);

    /// A database is left out, because a merge must not touch it. Its path is relative to the volume's root.
    fn left_alone(&mut self, database: NamedDatabase);

    fn leave(&mut self, _path: &Path, _folder: Entry) -> Result<(), ResticError> {
        Ok(())
    }

    /// An entry that is not a folder.
    fn visit(&mut self, path: &Path, entry: Entry) -> Result<(), ResticError>;
}

/// An entry of a folder in one or more snapshots.
#[derive(Clone)]
pub(super) struct Child {
    /// The entry as it is in the newest snapshot that has it.
    pub entry: Entry,
    /// If the entry is a folder, its different versions, the newest first.
    pub trees: Vec<BlobName>,
}

/// The entries of a folder, sorted. With `are_messages`, names that differ only in their flags are the same. A
/// version of the folder that is damaged is left out, and the reason is put into `damage`.
pub(super) fn children(
    session: &mut ReadSession,
    trees: &[BlobName],
    are_messages: bool,
    damage: &mut Option<String>,
) -> Result<Vec<Child>, ResticError> {
    let mut all: BTreeMap<Vec<u8>, Child> = BTreeMap::new();
    for tree in trees {
        let entries = match session.tree(*tree) {
            Err(ResticError::Damaged(reason)) => {
                damage.get_or_insert(reason);
                continue;
            }
            entries => entries?,
        };

        for entry in entries {
            let key = if are_messages { maildir::message_id(&entry.name) } else { entry.name.as_bytes() };
            let subtree = entry.subtree;
            let child = all.entry(key.to_vec()).or_insert(Child { entry, trees: Vec::new() });
            if let Some(subtree) = subtree
                && !child.trees.contains(&subtree)
            {
                child.trees.push(subtree);
            }
        }
    }
    Ok(all.into_values().collect())
}

fn is_maildir(entries: &[Child]) -> bool {
    let has = |part| entries.iter().any(|c| c.entry.kind == EntryKind::Dir && c.entry.name == part);
    maildir::PARTS.into_iter().all(has)
}

/// The names in a path.
pub(super) fn parts(path: &str) -> Vec<&OsStr> {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).map(OsStr::new).collect()
}

/// Keeps the entries of a folder that are at, or on the way to, a path below it.
pub(super) fn narrow(entries: &mut Vec<Child>, path: &[&OsStr]) {
    match path {
        [] => {}
        [last] if is_maildir(entries) => entries.retain(|child| maildir::belongs_to(&child.entry.name, last)),
        [last] => entries.retain(|child| child.entry.name == *last),
        [next, ..] => entries.retain(|child| child.entry.name == *next && child.entry.kind == EntryKind::Dir),
    }
}

/// Passes everything that is selected to a visitor.
pub(super) fn walk(
    session: &mut ReadSession,
    selection: &Selection,
    visitor: &mut impl Visitor,
) -> Result<(), ResticError> {
    let wanted = &parts(&selection.path);
    let root = Level {
        path: Path::new(""),
        trees: &selection.trees,
        wanted,
        present: None,
        kept: None,
        has_messages: false,
        is_in_database: false,
    };

    let mut walk = Walk { session, merged: selection.present.as_ref(), visitor };
    let entries = walk.children(root.path, &selection.trees, false)?;
    walk.folder(root, entries)
}

struct Walk<'a, V> {
    session: &'a mut ReadSession,
    merged: Option<&'a PresentFiles>,
    visitor: &'a mut V,
}

/// A folder on the walk.
struct Level<'a> {
    path: &'a Path,
    /// The folder's versions, the newest first.
    trees: &'a [BlobName],
    /// The rest of the selected path.
    wanted: &'a [&'a OsStr],
    /// The present folder into which this one will be merged, if that exists.
    present: Option<OpenFolder>,
    /// The messages that are not deleted, inside a mailbox of which only deleted messages are wanted.
    kept: Option<&'a MessageIds>,
    /// Whether the folder's entries are messages.
    has_messages: bool,
    /// Whether the folder is part of a database that comes back as a whole.
    is_in_database: bool,
}

impl<V: Visitor> Walk<'_, V> {
    fn children(
        &mut self,
        path: &Path,
        trees: &[BlobName],
        are_messages: bool,
    ) -> Result<Vec<Child>, ResticError> {
        let mut damage = None;
        let entries = children(self.session, trees, are_messages, &mut damage)?;
        if let Some(reason) = damage {
            self.visitor.damaged_folder(path, reason);
        }
        Ok(entries)
    }

    /// Keeps the entries of a folder that are wanted, and of a database either all or none. Returns the rest of the
    /// selected path, and the databases that a merge brings back.
    fn select<'w>(
        &mut self,
        level: &Level<'w>,
        entries: &mut Vec<Child>,
    ) -> Result<(&'w [&'w OsStr], Vec<Database>), ResticError> {
        let Level { path, trees, wanted, ref present, .. } = *level;
        let mut folder = RestoredFolder { session: self.session, path, trees };
        let next = wanted.first().copied();
        let mut coming_back = Vec::new();

        match (self.merged, next) {
            _ if level.is_in_database => {}
            // Messages are no database, and may be a million files.
            _ if level.has_messages => {}
            (Some(merged), _) => {
                let in_volume = path.strip_prefix(&merged.in_snapshot).unwrap_or(path);
                let databases = folder.prepare_merge(entries, next, present.as_ref())?;
                coming_back = databases.coming_back;
                for database in databases.left_alone {
                    self.visitor.left_alone(NamedDatabase::of(&database, in_volume));
                }
            }
            (None, Some(next)) => {
                if let Some(database) = folder.database_with(entries, next)? {
                    entries.retain(|child| database.has(&child.entry.name));
                    return Ok((&[], coming_back));
                }
            }
            (None, None) => {}
        }

        narrow(entries, wanted);
        Ok((wanted, coming_back))
    }

    /// Passes the selected `entries` of a folder, and all below them, to the visitor.
    fn folder(&mut self, mut level: Level<'_>, mut entries: Vec<Child>) -> Result<(), ResticError> {
        let path = level.path;
        let failed = |e| ResticError::of_file(path, e);
        if let Some(merged) = self.merged.filter(|merged| merged.in_snapshot == path) {
            level.present = Some(OpenFolder::open(&merged.root).map_err(failed)?);
        }

        let only_deleted = self.merged.is_some_and(|merged| merged.only_deleted);
        let is_mail = self.merged.is_some() && is_maildir(&entries);
        let (wanted, databases) = self.select(&level, &mut entries)?;
        let Level { present, kept, is_in_database, .. } = level;

        // Leave out what a merge would drop. `known` has the messages that need not be restored into this Maildir.
        let mut known = MessageIds::new();
        let mut undeleted = None;
        if let Some(present) = &present {
            if is_mail && maildir::is_maildir(present).map_err(failed)? {
                known = maildir::messages(present).map_err(failed)?;
                entries.retain(|child| child.entry.name == KEYWORDS || !maildir::is_index(&child.entry.name));
                if only_deleted && kept.is_none() {
                    undeleted = Some(maildir::undeleted_messages(present).map_err(failed)?);
                }
            }
            if only_deleted {
                entries = without_present(entries, present, is_mail).map_err(failed)?;
            }
        }
        let kept = kept.or(undeleted.as_ref());

        self.visitor.content(path, &entries)?;
        for Child { entry, trees } in entries {
            self.session.ensure_wanted()?;
            let path = path.join(&entry.name);
            if entry.kind != EntryKind::Dir {
                self.visitor.visit(&path, entry)?;
                continue;
            }

            let wanted = wanted.get(1..).unwrap_or_default();
            let has_messages = is_mail && maildir::has_messages(&entry.name);
            // `tmp` has only deliveries that were under way.
            let trees = if is_mail && entry.name == "tmp" { &[] } else { trees.as_slice() };
            let mut inside = self.children(&path, trees, has_messages)?;
            if has_messages {
                inside.retain(|child| {
                    let id = maildir::message_id(&child.entry.name);
                    !kept.is_some_and(|kept| kept.contains(id)) && known.insert(id.to_vec())
                });
            }

            let present = match &present {
                Some(present) => present.folder(&entry.name).map_err(failed)?,
                None => None,
            };
            self.visitor.enter(&path)?;
            let is_in_database = is_in_database || databases.iter().any(|database| database.has(&entry.name));
            let level = Level { path: &path, trees, wanted, present, kept, has_messages, is_in_database };
            self.folder(level, inside)?;
            self.visitor.leave(&path, entry)?;
        }
        Ok(())
    }
}

/// Leaves out what exists now, except folders, which may lack something, and the list that explains flags.
fn without_present(entries: Vec<Child>, present: &OpenFolder, is_mail: bool) -> std::io::Result<Vec<Child>> {
    let mut missing = Vec::new();
    for child in entries {
        let is_needed = match present.metadata(&child.entry.name)? {
            None => true,
            Some(about) if about.is_dir() => child.entry.kind == EntryKind::Dir,
            Some(_) => is_mail && child.entry.name == KEYWORDS,
        };
        if is_needed {
            missing.push(child);
        }
    }
    Ok(missing)
}

//! How `cp` treats a database, in both directions. All of its files are copied from one moment into a hidden folder, and
//! then take the place of all that the destination has of it. A copy that can't do that is refused before it begins.

use super::container_paths::joined;
use super::copy_out::DEPTH_MAX;
use crate::volume_files::parent_of;
use anyhow::ensure;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_backup::volume_files::databases::{CopySide, Database, FileTree, TreeEntry};
use thermidor_backup::volume_files::databases::{database_around, database_with, databases_among};

/// More than the step in which the kernel counts the times of files, so that a later write gets a later time.
const FILE_TIME_STEP: Duration = Duration::from_millis(20);

/// A marker in the hidden folder, which says that the former files are out of the way.
const CLEARED: &str = "cleared";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseRefusal {
    #[error(
        "{} would be mixed into the {engine} database {}, whose files only work together",
        .path.display(), .database.display()
    )]
    Mixed { path: PathBuf, engine: &'static str, database: PathBuf },
    #[error("{} is a database ({engine}) that the app may be using", .path.display())]
    AppRuns { path: PathBuf, engine: &'static str },
    #[error("{} belongs to a database ({engine}) that a program here has open", .path.display())]
    OpenHere { path: PathBuf, engine: &'static str },
    #[error("{} belongs to a database ({engine}) that keeps some of its files in another folder", .path.display())]
    Split { path: PathBuf, engine: &'static str },
    #[error(
        "{} is a database ({engine}), and its file {} could not belong to a copy of that name",
        .path.display(), .member.display()
    )]
    UnfitName { path: PathBuf, engine: &'static str, member: OsString },
}

/// One end of a copy: the file or folder that is copied, or the path that it gets.
pub(super) struct CopyEnd<'a> {
    pub tree: &'a mut dyn FileTree,
    /// The path in that tree.
    pub path: &'a Path,
}

/// A database that is copied as a whole.
#[derive(Debug)]
pub(super) struct DatabaseCopy {
    /// The folders that have it, at the source and at the destination.
    pub from: PathBuf,
    pub to: PathBuf,
    database: Database,
    /// The name of the database's anchor at the source.
    anchor: OsString,
    /// For a database of one file, all names that its files may have, with the names of their copies. Otherwise empty.
    renamed: BTreeMap<OsString, OsString>,
    /// The paths that give way at the destination, the anchor first. They need not exist.
    pub replaced: Vec<PathBuf>,
    /// Whether any of the `replaced` paths exists.
    pub is_there: bool,
}

/// A database's files at one moment. Two that are equal show that nothing has written to it in between.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DatabaseState {
    /// The entries to copy, each with the path of its copy; the anchor last.
    pub members: Vec<(PathBuf, PathBuf)>,
    stamps: Vec<(PathBuf, TreeEntry)>,
}

/// The databases of a copy, by their folders at the source.
#[derive(Debug, Default)]
pub(super) struct DatabaseCopies(BTreeMap<PathBuf, Vec<DatabaseCopy>>);

impl DatabaseCopies {
    /// Finds the databases of a copy, and changes nothing. Paths at the destination are shown below `shown_root`.
    pub fn plan(
        source: CopyEnd<'_>,
        is_folder: bool,
        destination: CopyEnd<'_>,
        shown_root: &Path,
    ) -> anyhow::Result<Self> {
        let from = source.path;
        let to = destination.path;
        let mut planner = Planner {
            source: source.tree,
            destination: destination.tree,
            shown_root,
            copies: Self::default(),
        };

        let top = if to.has_root() { Path::new("/") } else { Path::new("") };
        let around = database_around(planner.destination, top, to)?;
        match around {
            Some((folder, present)) if is_folder || to.parent() != Some(&folder) => {
                return Err(planner.mixed(to, &present, &folder).into());
            }
            _ if is_folder => planner.plan_folder(from, to, true)?,
            present => planner.plan_file(from, to, present.map(|(_, database)| database))?,
        }

        planner.ensure_no_half()?;
        Ok(planner.copies)
    }

    pub fn iter(&self) -> impl Iterator<Item = &DatabaseCopy> {
        self.0.values().flatten()
    }

    /// The database of which a path at the source is a part.
    pub fn around(&self, path: &Path) -> Option<&DatabaseCopy> {
        path.ancestors().find_map(|entry| {
            let copies = self.0.get(entry.parent()?)?;
            let name = entry.file_name()?;
            copies.iter().find(|copy| copy.has(name))
        })
    }
}

struct Planner<'a, 'b> {
    source: &'a mut dyn FileTree,
    destination: &'b mut dyn FileTree,
    shown_root: &'a Path,
    copies: DatabaseCopies,
}

impl Planner<'_, '_> {
    fn mixed(&self, path: &Path, present: &Database, folder: &Path) -> DatabaseRefusal {
        let database = joined(self.shown_root, &present.path_in(folder));
        DatabaseRefusal::Mixed { path: joined(self.shown_root, path), engine: present.engine(), database }
    }

    /// A database that lies in two folders is only copied with both.
    fn ensure_no_half(&mut self) -> anyhow::Result<()> {
        let mut halves = Vec::new();
        for copy in self.copies.iter() {
            if copy.database.is_split(self.source, &copy.from)? {
                halves.push(copy);
            }
        }

        let is_alone =
            |half: &DatabaseCopy| halves.iter().filter(|it| it.engine() == half.engine()).count() == 1;
        match halves.iter().find(|half| is_alone(half)) {
            Some(half) => {
                Err(DatabaseRefusal::Split { path: half.source_path(), engine: half.engine() }.into())
            }
            None => Ok(()),
        }
    }

    /// Unless it `may_exist`, the destination is not asked for the folder.
    fn plan_folder(&mut self, from: &Path, to: &Path, may_exist: bool) -> anyhow::Result<()> {
        ensure!(
            from.iter().count() <= DEPTH_MAX,
            "{} has more than {DEPTH_MAX} levels of folders",
            from.display()
        );

        let source = CopySide::read(self.source, from)?;
        let mut entries = source.entries.clone();
        let destination = if may_exist {
            CopySide::read(self.destination, to)?
        } else {
            CopySide::missing(self.destination, to)
        };

        let mut sides = [source, destination];
        let databases = databases_among(&mut sides, entries.keys().map(OsString::as_os_str))?;
        let [_, CopySide { entries: present_entries, .. }] = sides;

        for database in databases {
            let copied = &database.sides[0];
            let present = &database.sides[1];
            let Some(anchor) = copied.anchor.clone() else {
                // Leftovers are ordinary files, as long as they meet no database.
                match copied.members.first() {
                    Some(name) if present.anchor.is_some() || !present.members.is_subset(&copied.members) => {
                        return Err(self.mixed(&to.join(name), &database, to).into());
                    }
                    _ => continue,
                }
            };

            // What gives way is deleted. So it must be a database, and not only have such a name; and a dump of Redis
            // does not stand for its log.
            let is_one_file = copied.members.len() == 1 && entries.get(&anchor) != Some(&TreeEntry::Folder);
            let is_kept = |name: &&OsString| present.anchor.is_none() || (is_one_file && **name != anchor);
            if !database.is_file()
                && let Some(name) = present.members.iter().find(is_kept)
            {
                return Err(self.mixed(&to.join(name), &database, to).into());
            }

            entries.retain(|name, _| !database.has(name));
            let renamed = database.names_if_called(&anchor);
            let present = database.with_side(1);
            self.add(DatabaseCopy::new((from, to), database, anchor, renamed, Some(present)));
        }

        for (name, _) in entries.iter().filter(|(_, entry)| **entry == TreeEntry::Folder) {
            self.plan_folder(&from.join(name), &to.join(name), present_entries.contains_key(name))?;
        }
        Ok(())
    }

    /// `present` is the database to which the file's new name belongs at the destination.
    fn plan_file(&mut self, from: &Path, to: &Path, present: Option<Database>) -> anyhow::Result<()> {
        let (from_folder, name) = split(from);
        let (to_folder, new_name) = split(to);
        let copied = database_with(&mut [CopySide::read(self.source, from_folder)?], name)?;
        let listing = self.destination.list(to_folder)?;

        // The destination's other files may not show what they are, as with an encrypted database.
        if let Some(copied) = copied.as_ref().filter(|it| !it.is_anchor(name) && it.has(new_name))
            && listing.keys().any(|other| other != new_name && copied.has(other))
        {
            return Err(self.mixed(to, copied, to_folder).into());
        }

        // One file of a folder's database stands for the whole only if there is no other, as with a dump of Redis.
        let copied =
            copied.filter(|it| it.is_anchor(name) && (it.is_file() || it.sides[0].members.len() == 1));

        let (database, renamed) = match (copied, &present) {
            (None, None) => return Ok(()),
            (_, Some(present)) if !present.is_anchor(new_name) => {
                return Err(self.mixed(to, present, to_folder).into());
            }
            (Some(copied), Some(present)) if !present.is_file() && copied.engine() != present.engine() => {
                return Err(self.mixed(to, present, to_folder).into());
            }
            (_, Some(present))
                if !present.is_file() && present.sides[0].members.iter().any(|it| it != new_name) =>
            {
                return Err(self.mixed(to, present, to_folder).into());
            }
            (Some(copied), _) if copied.is_file() => {
                let renamed = copied.names_if_called(new_name);
                if let Some(member) = copied.sides[0].members.iter().find(|it| !renamed.contains_key(*it)) {
                    let member = member.clone();
                    anyhow::bail!(DatabaseRefusal::UnfitName {
                        path: from.into(),
                        engine: copied.engine(),
                        member
                    });
                }
                (copied, renamed)
            }
            (Some(database), _) => (database, [(name.to_owned(), new_name.to_owned())].into()),
            // Whatever replaces a database must not get its log.
            (None, Some(present)) => (present.clone(), [(name.to_owned(), new_name.to_owned())].into()),
        };
        let mut copy =
            DatabaseCopy::new((from_folder, to_folder), database, name.to_owned(), renamed, present);

        // A log may be all that the destination has, and not show what it is.
        copy.is_there |= copy.renamed.values().any(|name| listing.contains_key(name));
        self.add(copy);
        Ok(())
    }

    fn add(&mut self, copy: DatabaseCopy) {
        self.copies.0.entry(copy.from.clone()).or_default().push(copy);
    }
}

impl DatabaseCopy {
    /// `present` has the destination as its only side.
    fn new(
        (from, to): (&Path, &Path),
        database: Database,
        anchor: OsString,
        renamed: BTreeMap<OsString, OsString>,
        present: Option<Database>,
    ) -> Self {
        let mut names: BTreeSet<&OsString> = renamed.values().collect();
        names.extend(present.iter().flat_map(|present| &present.sides[0].members));
        let mut names = Vec::from_iter(names);

        let is_anchor = |name: &OsString| {
            renamed.get(&anchor) == Some(name) || present.as_ref().is_some_and(|it| it.is_anchor(name))
        };
        names.sort_by_key(|name| !is_anchor(name));
        let replaced = names.into_iter().map(|name| to.join(name)).collect();

        let is_there = present.is_some_and(|present| !present.sides[0].members.is_empty());
        Self { from: from.into(), to: to.into(), database, anchor, renamed, replaced, is_there }
    }

    pub fn engine(&self) -> &'static str {
        self.database.engine()
    }

    /// Returns the database's own folder at the source, or else its anchor.
    pub fn source_path(&self) -> PathBuf {
        if self.has_own_folder() { self.from.clone() } else { self.from.join(&self.anchor) }
    }

    /// Returns the database's own folder at the destination, or else its anchor.
    pub fn destination_path(&self) -> PathBuf {
        let anchor = self.renamed.get(&self.anchor).unwrap_or(&self.anchor);
        if self.has_own_folder() { self.to.clone() } else { self.to.join(anchor) }
    }

    fn has_own_folder(&self) -> bool {
        self.renamed.is_empty() && self.database.fills_folder()
    }

    /// Whether it is one file that meets nothing, so that an inbox can deliver it like any other.
    pub fn is_plain_file(&self) -> bool {
        !self.is_there && self.database.sides[0].members.len() == 1
    }

    fn has(&self, name: &OsStr) -> bool {
        if self.renamed.is_empty() { self.database.has(name) } else { self.renamed.contains_key(name) }
    }

    /// Lets `copy` read the files. Returns them, unless something has written to the database meanwhile or `copy` says so.
    pub fn read_at_rest<Tree: FileTree>(
        &self,
        source: &mut Tree,
        copy: impl FnOnce(&mut Tree, &DatabaseState) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Option<DatabaseState>> {
        let before = self.state(source)?;
        std::thread::sleep(FILE_TIME_STEP);
        let is_whole = !before.members.is_empty() && copy(source, &before)? && self.state(source)? == before;
        Ok(is_whole.then_some(before))
    }

    /// Lists the database's files. The state has no members if the database is gone.
    fn state(&self, source: &mut dyn FileTree) -> io::Result<DatabaseState> {
        let mut stamps =
            Vec::from_iter(source.list(&self.from)?.into_iter().filter(|(name, _)| self.has(name)));
        let is_anchor = |name: &OsString| {
            if self.renamed.is_empty() { self.database.is_anchor(name) } else { *name == self.anchor }
        };
        stamps.sort_by_key(|(name, _)| is_anchor(name));
        if !stamps.last().is_some_and(|(name, _)| is_anchor(name)) {
            stamps.clear();
        }

        let with_copy = |name| (self.from.join(name), self.to.join(self.renamed.get(name).unwrap_or(name)));
        let members = stamps.iter().map(|(name, _)| with_copy(name)).collect();

        // A change anywhere below a folder of the database counts too.
        let mut stamps =
            Vec::from_iter(stamps.into_iter().map(|(name, entry)| (self.from.join(name), entry)));
        let mut next = 0;
        while let Some((path, entry)) = stamps.get(next).cloned() {
            if entry == TreeEntry::Folder {
                stamps.extend(source.list(&path)?.into_iter().map(|(name, entry)| (path.join(name), entry)));
            }
            next += 1;
        }
        Ok(DatabaseState { members, stamps })
    }
}

fn split(path: &Path) -> (&Path, &OsStr) {
    (path.parent().unwrap_or(path), path.file_name().unwrap_or_default())
}

/// Whether [`put_in_place`] has cleared the way, so that what is there now is its own work.
pub(super) fn has_begun(hidden: &OpenFolder) -> io::Result<bool> {
    Ok(hidden.metadata(CLEARED)?.is_some())
}

/// Moves the `replaced` paths below `root` into the `hidden` folder, and then its entries 0, 1, … to their `places`. At
/// no moment are there files of both, and there is an anchor only while all others are there. It can be repeated.
pub(super) fn put_in_place(
    root: &OpenFolder,
    hidden: &OpenFolder,
    replaced: &[PathBuf],
    places: &[PathBuf],
) -> io::Result<()> {
    if !has_begun(hidden)? {
        for (number, path) in replaced.iter().enumerate() {
            let (above, name) = split(path);
            let Some(folder) = root.folder(above)? else { continue };
            if folder.metadata(name)?.is_some() {
                std::fs::rename(folder.entry(name), hidden.entry(format!("former-{number}")))?;
                folder.as_file().sync_all()?;
            }
        }
        std::fs::File::create(hidden.entry(CLEARED))?;
        hidden.as_file().sync_all()?;
    }

    for (number, path) in places.iter().enumerate() {
        if hidden.metadata(number.to_string())?.is_some() {
            let (folder, name) = parent_of(root, path)?;
            std::fs::rename(hidden.entry(number.to_string()), folder.entry(name))?;
            folder.as_file().sync_all()?;
        }
    }
    Ok(())
}

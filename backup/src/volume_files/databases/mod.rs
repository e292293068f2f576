//! The one rule that says which files are a database. A database's files only make sense together, so whatever copies
//! files checks here first, and then takes all of them from one time, or none.
//!
//! A copy has a source and a destination, and either may be the only one that shows what the files are: a log may lie
//! beside a damaged database, or beside none. So the rule looks at the same folder on all *sides* at once.

mod engines;
mod file_tree;

pub use engines::HEAD_BYTES;
pub use file_tree::{FileTree, TreeEntry, TreeListing};

use super::open_folder::OpenFolder;
use engines::{
    FILE_ENGINES, FOLDER_ENGINES, FileEngine, FolderEngine, is_incidental, matches_any, may_be_database,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

/// A database among the entries of one folder.
#[derive(Debug, Clone)]
pub struct Database {
    layout: Layout,
    /// The files that each side has of the database, in the order in which the sides were given.
    pub sides: Vec<DatabaseFiles>,
}

#[derive(Debug, Clone)]
enum Layout {
    /// A database of one file, with the name of that main file.
    File(&'static FileEngine, OsString),
    Folder(&'static FolderEngine),
}

/// The entries that one side has of a database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DatabaseFiles {
    pub members: BTreeSet<OsString>,
    /// The member by which the engine finds the database. Without it the others are only leftovers.
    pub anchor: Option<OsString>,
    /// Whether the folder has nothing else but settings.
    pub fills_folder: bool,
}

impl Database {
    /// The name of the database's engine, for people.
    pub fn engine(&self) -> &'static str {
        match self.layout {
            Layout::File(engine, _) => engine.name,
            Layout::Folder(engine) => engine.name,
        }
    }

    /// Whether an entry of this name belongs to the database, or would if it existed.
    pub fn has(&self, name: &OsStr) -> bool {
        match &self.layout {
            Layout::File(engine, main) => {
                name == main || engine.companions_of(main).any(|companion| companion == name)
            }
            Layout::Folder(engine) => {
                engine.is_member(name) || self.sides.iter().any(|side| side.members.contains(name))
            }
        }
    }

    /// Whether this name stands for the whole database, unlike that of a log or a table.
    pub fn is_anchor(&self, name: &OsStr) -> bool {
        match &self.layout {
            Layout::File(_, main) => name == main,
            Layout::Folder(engine) => engine.is_anchor(name),
        }
    }

    /// Whether the database is one file with its logs.
    pub fn is_file(&self) -> bool {
        matches!(self.layout, Layout::File(..))
    }

    /// Whether the folder is the database's own.
    pub fn fills_folder(&self) -> bool {
        !self.is_file() && self.sides.iter().all(|side| side.fills_folder)
    }

    /// Whether a part of the database is not in its folder, because a link or a mount leads elsewhere.
    pub fn is_split(&self, tree: &mut dyn FileTree, folder: &Path) -> io::Result<bool> {
        let Layout::Folder(engine) = self.layout else { return Ok(false) };
        for name in engine.link_folders.split_ascii_whitespace() {
            if tree.list(&folder.join(name))?.values().any(|entry| *entry == TreeEntry::Other) {
                return Ok(true);
            }
        }

        let Some((needing, needed)) = engine.needs else { return Ok(false) };
        let entries = tree.list(folder)?;
        for (name, entry) in entries.iter().filter(|(name, _)| matches_any(needed, name)) {
            if matches!(entry, TreeEntry::File { .. }) || !tree.list(&folder.join(name))?.is_empty() {
                return Ok(false);
            }
        }
        Ok(entries.keys().any(|name| matches_any(needing, name)))
    }

    /// The path by which people know the database, given the folder that it is in.
    pub fn path_in(&self, folder: &Path) -> PathBuf {
        let anchor = match &self.layout {
            Layout::File(_, main) => Some(main),
            Layout::Folder(_) if self.fills_folder() => None,
            Layout::Folder(_) => self.sides.iter().rev().find_map(|side| side.anchor.as_ref()),
        };
        anchor.map_or_else(|| folder.to_owned(), |anchor| folder.join(anchor))
    }

    /// Returns this database with only one of its sides.
    pub fn with_side(&self, side: usize) -> Self {
        Self { layout: self.layout.clone(), sides: vec![self.sides[side].clone()] }
    }

    /// All names that a database of one file may have, each with its name in a copy whose main file is `renamed`.
    pub fn names_if_called(&self, renamed: &OsStr) -> BTreeMap<OsString, OsString> {
        let Layout::File(engine, main) = &self.layout else { return BTreeMap::new() };
        let companions = engine
            .companions
            .iter()
            .filter_map(|companion| companion.name_for(main).zip(companion.name_for(renamed)));
        companions.chain([(main.clone(), renamed.to_owned())]).collect()
    }
}

/// A folder on one side of a copy. It need not exist.
pub struct CopySide<'a> {
    tree: &'a mut dyn FileTree,
    folder: &'a Path,
    pub entries: TreeListing,
}

impl<'a> CopySide<'a> {
    pub fn read(tree: &'a mut dyn FileTree, folder: &'a Path) -> io::Result<Self> {
        Ok(Self { entries: tree.list(folder)?, tree, folder })
    }

    /// A folder that is known not to exist.
    pub fn missing(tree: &'a mut dyn FileTree, folder: &'a Path) -> Self {
        Self { entries: TreeListing::new(), tree, folder }
    }

    fn head(&mut self, name: &OsStr) -> io::Result<Vec<u8>> {
        match self.entries.get(name) {
            Some(TreeEntry::File { size, .. }) if *size > 0 => self.tree.head(&self.folder.join(name)),
            _ => Ok(Vec::new()),
        }
    }

    fn files_of(&mut self, engine: &FolderEngine) -> io::Result<DatabaseFiles> {
        let anchor = engine.anchor_among(self.entries.keys()).cloned();
        let mut files = DatabaseFiles { anchor, fills_folder: true, ..DatabaseFiles::default() };

        for (name, entry) in &self.entries {
            let mut is_member = engine.is_member(name);
            let may_be_schema = *entry == TreeEntry::Folder && !engine.in_subfolders.is_empty();
            if !is_member && may_be_schema && !is_incidental(name) {
                let inside = self.tree.list(&self.folder.join(name))?;
                is_member = inside.keys().any(|name| matches_any(engine.in_subfolders, name));
            }
            if is_member {
                files.members.insert(name.clone());
            } else if !is_incidental(name) {
                files.fills_folder = false;
            }
        }
        Ok(files)
    }
}

/// Returns the databases of a folder to which any of the `wanted` names belongs. Pass the side that is cheapest to
/// read first.
pub fn databases_among<'n>(
    sides: &mut [CopySide<'_>],
    wanted: impl IntoIterator<Item = &'n OsStr>,
) -> io::Result<Vec<Database>> {
    let mut known = folder_databases(sides)?;
    let mut databases = Vec::<Database>::new();
    let mut covered = BTreeSet::new();

    for name in wanted {
        if covered.contains(name) {
            continue;
        }
        let database = match known.iter().position(|database| database.has(name)) {
            Some(position) => Some(known.remove(position)),
            None => file_database_with(sides, name)?,
        };
        if let Some(database) = database {
            covered.extend(database.sides.iter().flat_map(|side| side.members.iter().cloned()));
            databases.push(database);
        }
    }
    Ok(databases)
}

/// The database to which one name belongs.
pub fn database_with(sides: &mut [CopySide<'_>], name: &OsStr) -> io::Result<Option<Database>> {
    Ok(databases_among(sides, [name])?.pop())
}

/// The database whose own folder this is.
pub(crate) fn database_filling(side: CopySide<'_>) -> io::Result<Option<Database>> {
    Ok(folder_databases(&mut [side])?.into_iter().find(Database::fills_folder))
}

/// The outermost database to which a path belongs, and the folder that has it. The search begins at `top`.
pub fn database_around(
    tree: &mut dyn FileTree,
    top: &Path,
    path: &Path,
) -> io::Result<Option<(PathBuf, Database)>> {
    let mut folder = top.to_owned();
    for name in path.strip_prefix(top).map_err(io::Error::other)? {
        if let Some(database) = database_with(&mut [CopySide::read(tree, &folder)?], name)? {
            return Ok(Some((folder, database)));
        }
        folder.push(name);
    }
    Ok(None)
}

/// Whether a file can't be replaced by itself, because it is a database with a log beside it.
pub fn has_companions(mut folder: &OpenFolder, name: &OsStr) -> io::Result<bool> {
    // Most files have no such neighbour, and then the folder need not be listed.
    let mut has_neighbour = false;
    for companion in FILE_ENGINES.iter().flat_map(|engine| engine.companions_of(name)) {
        has_neighbour |= folder.metadata(companion)?.is_some();
    }

    if !has_neighbour {
        return Ok(false);
    }

    let database = database_with(&mut [CopySide::read(&mut folder, Path::new(""))?], name)?;
    Ok(database.is_some_and(|database| database.sides[0].members.len() > 1))
}

/// The databases of many files that a folder has on any side.
pub(crate) fn folder_databases(sides: &mut [CopySide<'_>]) -> io::Result<Vec<Database>> {
    let mut all = Vec::new();
    for engine in &FOLDER_ENGINES {
        if sides.iter().any(|side| engine.anchor_among(side.entries.keys()).is_some()) {
            let sides = sides.iter_mut().map(|side| side.files_of(engine)).collect::<io::Result<_>>()?;
            all.push(Database { layout: Layout::Folder(engine), sides });
        }
    }
    Ok(all)
}

/// The database of one file of which a name is the main file or a companion.
fn file_database_with(sides: &mut [CopySide<'_>], name: &OsStr) -> io::Result<Option<Database>> {
    // A log may begin like a database, so it is first taken for a companion.
    for engine in &FILE_ENGINES {
        for main in engine.companions.iter().filter_map(|companion| companion.main_of(name)) {
            if shows_engine(sides, engine, &main)? {
                return Ok(Some(file_database(sides, engine, main)));
            }
        }
    }

    // The name may be that of a main file with a companion beside it.
    for engine in &FILE_ENGINES {
        let exists = |name: OsString| sides.iter().any(|side| side.entries.contains_key(&name));
        if engine.companions_of(name).any(exists) && shows_engine(sides, engine, name)? {
            return Ok(Some(file_database(sides, engine, name.to_owned())));
        }
    }

    // Otherwise only the file's own content can show that it is a database.
    for position in 0..sides.len() {
        let side = &mut sides[position];
        let Some(TreeEntry::File { size, .. }) = side.entries.get(name) else { continue };
        if may_be_database(name, *size) && side.tree.reads_single_files() {
            let head = side.head(name)?;
            if let Some(engine) = FILE_ENGINES.iter().find(|engine| engine.is_main_file(&head)) {
                return Ok(Some(file_database(sides, engine, name.to_owned())));
            }
        }
    }
    Ok(None)
}

/// Whether the content of a main file or of its log is that of an engine, on any side.
fn shows_engine(sides: &mut [CopySide<'_>], engine: &FileEngine, main: &OsStr) -> io::Result<bool> {
    for side in sides {
        if engine.is_main_file(&side.head(main)?) {
            return Ok(true);
        }
        if !engine.has_log_magic() {
            continue;
        }
        for log in engine.companions_of(main) {
            if engine.is_log(&side.head(&log)?) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn file_database(sides: &[CopySide<'_>], engine: &'static FileEngine, main: OsString) -> Database {
    let files_of = |side: &CopySide<'_>| {
        let names = engine.companions_of(&main).chain([main.clone()]);
        let members: BTreeSet<_> = names.filter(|name| side.entries.contains_key(name)).collect();
        DatabaseFiles { anchor: members.get(&main).cloned(), members, fills_folder: false }
    };
    let sides = sides.iter().map(files_of).collect();
    Database { layout: Layout::File(engine, main), sides }
}

#[cfg(test)]
pub(crate) mod tests;

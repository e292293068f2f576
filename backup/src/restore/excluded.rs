//! What `exclude:` leaves out is in no backup, so after an exchange it moves from the files that are set aside to those in
//! use. Each step is a rename that replaces nothing, and all can be repeated after an interruption.

use super::databases::{CopySide, Database, TreeEntry, TreeListing, databases_among};
use super::open_folder::OpenFolder;
use super::swap::{copy_owner, set_aside_folder};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

/// The beginning of the names that Thermidor itself uses at a volume's root.
const OWN_PREFIX: &str = ".thermidor-";

/// Puts back what the last exchange has set aside although it matches `patterns`, which are for `VOLUME/PATH`. Returns
/// the paths that stay aside, such as the log of a database that was exchanged. Nothing else may use the volume meanwhile.
pub fn put_back_excluded(root: &Path, volume: &str, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let patterns = Patterns::of_volume(volume, patterns);
    let Some(aside) = set_aside_folder(root)?.filter(|_| patterns.may_match()) else { return Ok(Vec::new()) };
    let (aside, in_use) = (OpenFolder::open(&aside)?, OpenFolder::open(root)?);
    let top = Visit { folder: PathBuf::new(), patterns, is_in_database: false };
    let mut walk = ExcludedSearch { aside, in_use, pending: vec![top], left: Vec::new() };

    while let Some(visit) = walk.pending.pop() {
        // The service waits, and must not do so for ever because of one folder.
        if let Err(e) = walk.visit(&visit) {
            tracing::warn!(
                "can't put back the excluded files of {}: {e}",
                root.join(&visit.folder).display()
            );
            walk.left.push(visit.folder);
        }
    }
    rustix::fs::syncfs(walk.in_use.as_file())?;
    walk.left.sort();
    Ok(walk.left)
}

/// The files and folders below `volumes` that a backup takes although `patterns` may match them or their content: a
/// database is left out whole, or not at all.
pub(crate) fn parts_of_kept_databases(volumes: &Path, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let patterns = Patterns(patterns.iter().map(String::as_str).collect());
    if !patterns.may_match() {
        return Ok(Vec::new());
    }

    let root = OpenFolder::open(volumes)?;
    let (mut pending, mut parts) = (vec![(PathBuf::new(), patterns)], Vec::new());
    while let Some((folder, patterns)) = pending.pop() {
        let mut tree = &root;
        let is_volume = folder.iter().count() == 1;
        let found = CopySide::read(&mut tree, &folder).and_then(|side| {
            let entries = patterns.concerned(&side.entries, is_volume);
            Ok((databases_among(&mut [side], entries.keys().map(OsString::as_os_str))?, entries))
        });
        let (mut databases, entries) = match found {
            Ok(found) => found,
            // restic reports what it can't read, and saves the rest.
            Err(e) => {
                tracing::warn!("can't look for databases in {}: {e}", volumes.join(&folder).display());
                continue;
            }
        };

        databases.retain(|database| is_backed_up_whole(database, &patterns));
        for name in entries.into_keys() {
            let below = patterns.below(&name);
            if databases.iter().any(|database| database.has(&name)) {
                parts.push(folder.join(name));
            } else if !below.has_matched() {
                pending.push((folder.join(name), below));
            }
        }
    }
    parts.sort();
    Ok(parts)
}

/// Whether the patterns spare the main file of a database on its first side, or any part if it has no main file.
fn is_backed_up_whole(database: &Database, patterns: &Patterns<'_>) -> bool {
    let (files, is_spared) = (&database.sides[0], |name: &OsString| !patterns.below(name).has_matched());
    match &files.anchor {
        Some(main) if database.is_file() => is_spared(main),
        Some(_) => files.members.iter().any(is_spared),
        None => false,
    }
}

/// What remains of each pattern at some path. An empty one has matched that path, or a folder above it.
pub(super) struct Patterns<'a>(BTreeSet<&'a str>);

impl<'a> Patterns<'a> {
    /// At the root of a volume. The patterns are for `VOLUME/PATH`.
    pub fn of_volume(volume: &str, patterns: &'a [String]) -> Self {
        Self(patterns.iter().map(String::as_str).collect()).below(volume.as_ref())
    }

    pub fn below(&self, name: &OsStr) -> Self {
        let name = Vec::from_iter(name.to_string_lossy().chars());
        let (mut pending, mut remaining) = (Vec::from_iter(self.0.iter().copied()), BTreeSet::new());
        while let Some(pattern) = pending.pop() {
            match pattern.split_once('/').unwrap_or((pattern, "")) {
                ("", "") => remaining.extend([""]),
                ("**", rest) => {
                    remaining.insert(pattern);
                    pending.push(rest);
                }
                (first, rest) => {
                    remaining.extend(name_matches(&Vec::from_iter(first.chars()), &name).then_some(rest));
                }
            }
        }
        Self(remaining)
    }

    /// The entries that match, and the folders in which something may.
    fn concerned(&self, entries: &TreeListing, is_volume_root: bool) -> TreeListing {
        let mut entries = entries.clone();
        entries.retain(|name, entry| {
            let below = self.below(name);
            !is_own(name, is_volume_root)
                && (below.has_matched() || (*entry == TreeEntry::Folder && below.may_match()))
        });
        entries
    }

    /// The entries that a backup takes.
    pub fn spared(&self, entries: &TreeListing, is_volume_root: bool) -> TreeListing {
        let mut entries = entries.clone();
        entries.retain(|name, _| !is_own(name, is_volume_root) && !self.below(name).has_matched());
        entries
    }

    fn has_matched(&self) -> bool {
        self.0.contains("")
    }

    fn may_match(&self) -> bool {
        !self.0.is_empty()
    }
}

fn is_own(name: &OsStr, is_volume_root: bool) -> bool {
    is_volume_root && name.to_string_lossy().starts_with(OWN_PREFIX)
}

fn name_matches(pattern: &[char], name: &[char]) -> bool {
    match pattern {
        [] => name.is_empty(),
        ['*', rest @ ..] => (0..=name.len()).any(|skipped| name_matches(rest, &name[skipped..])),
        [wanted, rest @ ..] => {
            name.first().is_some_and(|it| it == wanted || *wanted == '?') && name_matches(rest, &name[1..])
        }
    }
}

/// A folder that may have excluded files.
struct Visit<'a> {
    folder: PathBuf,
    patterns: Patterns<'a>,
    /// It belongs to a database that stays aside.
    is_in_database: bool,
}

struct ExcludedSearch<'a> {
    aside: OpenFolder,
    in_use: OpenFolder,
    pending: Vec<Visit<'a>>,
    left: Vec<PathBuf>,
}

impl<'a> ExcludedSearch<'a> {
    fn visit(&mut self, visit: &Visit<'a>) -> io::Result<()> {
        let Visit { folder, patterns, is_in_database } = visit;
        let (mut aside, mut in_use) = (&self.aside, &self.in_use);
        let mut sides = [CopySide::read(&mut aside, folder)?, CopySide::read(&mut in_use, folder)?];
        let mut entries = patterns.concerned(&sides[0].entries, folder.as_os_str().is_empty());
        let databases = databases_among(&mut sides, entries.keys().map(OsString::as_os_str))?;
        for database in databases.iter().filter(|it| is_backed_up_whole(it, patterns)) {
            entries.retain(|name, _| !database.has(name));
        }
        let staying = Vec::from_iter(databases.iter().filter(|it| !can_move_whole(it, patterns)));

        let mut moving = Vec::new();
        for (name, entry) in entries {
            let (path, patterns) = (folder.join(&name), patterns.below(&name));
            let is_in_database = *is_in_database || staying.iter().any(|database| database.has(&name));
            match (entry, sides[1].entries.get(&name)) {
                _ if patterns.has_matched() && is_in_database => self.left.push(path),
                (_, None) if patterns.has_matched() => moving.push(name),
                (TreeEntry::Folder, other)
                    if !patterns.has_matched() || other == Some(&TreeEntry::Folder) =>
                {
                    self.pending.push(Visit { folder: path, patterns, is_in_database });
                }
                // The backup is older than the exclusion.
                _ => self.left.push(path),
            }
        }

        // Anchors go last, so that the next attempt completes a database that is half moved.
        moving.sort_by_key(|name| databases.iter().any(|database| database.is_anchor(name)));
        self.move_back(folder, &moving)
    }

    fn move_back(&self, folder: &Path, names: &[OsString]) -> io::Result<()> {
        if names.is_empty() {
            return Ok(());
        }

        let (mut from, mut to) = (self.aside.existing_folder("")?, self.in_use.existing_folder("")?);
        for name in folder {
            from = from.existing_folder(name)?;
            if to.about(name)?.is_none() {
                std::fs::create_dir(to.entry(name))?;
                copy_owner(&from.entry(""), &to.existing_folder(name)?.entry(""))?;
            }
            to = to.existing_folder(name)?;
        }
        names.iter().try_for_each(|name| std::fs::rename(from.entry(name), to.entry(name)))
    }
}

/// Whether all of a database is excluded, and the files in use have no other of its name.
fn can_move_whole(database: &Database, patterns: &Patterns<'_>) -> bool {
    let (aside, in_use) = (&database.sides[0], &database.sides[1]);
    in_use.anchor.is_none()
        && aside.members.is_disjoint(&in_use.members)
        && aside.members.union(&in_use.members).all(|name| patterns.below(name).has_matched())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::{delete_kept_files, exchange, exchange_part, new_staging};

    /// Each file begins like a database of SQLite, and ends with its time.
    fn write(root: &Path, files: &str, time: &str) {
        for path in files.split(' ').map(|file| root.join(file)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let is_database = path.extension().is_some_and(|it| it == "db");
            let head = if is_database { "SQLite format 3\0" } else { "" };
            std::fs::write(path, format!("{head}{time:>4080}")).unwrap();
        }
    }

    fn volume(present: &str, restored: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), present, "now");
        write(&new_staging(dir.path()).unwrap(), restored, "then");
        dir
    }

    /// Does it twice, as after an interruption.
    fn put_back(root: &Path, patterns: &str) -> Vec<PathBuf> {
        let patterns = Vec::from_iter(patterns.split(' ').map(str::to_owned));
        let left = put_back_excluded(root, "box", &patterns).unwrap();
        assert_eq!(put_back_excluded(root, "box", &patterns).unwrap(), left);
        left
    }

    fn times(root: &Path, files: &str) -> String {
        let time = |file| match std::fs::read_to_string(root.join(file)) {
            Ok(text) => text.rsplit(' ').next().unwrap().to_owned(),
            Err(_) => "-".to_owned(),
        };
        Vec::from_iter(files.split(' ').map(time)).join(" ")
    }

    #[test]
    fn excluded_files_stay_in_place_through_every_turn() {
        let files = "a films/long new/thumbs/b x.tmp new/b new/films/c";
        let dir = volume(files, "a films/short");
        for (turn, expected) in
            [(0, "then now now now - -"), (1, "now now now now now now"), (2, "then now now now - -")]
        {
            exchange(dir.path(), 1, turn, Path::new("")).unwrap();
            assert!(put_back(dir.path(), "box/films/l* */**/thumbs */**/?.tmp other/new").is_empty());
            assert_eq!(times(dir.path(), files), expected);
        }

        delete_kept_files(dir.path()).unwrap();
        assert_eq!(times(dir.path(), files), "then now now now - -");
    }

    #[test]
    fn they_also_stay_in_a_folder_that_is_replaced() {
        let files = "album/a album/thumbs/a other";
        let dir = volume(files, "album/a");
        exchange_part(dir.path(), 1, 0, Path::new(""), Path::new("album")).unwrap();
        assert!(put_back(dir.path(), "*/**/thumbs").is_empty());

        delete_kept_files(dir.path()).unwrap();
        assert_eq!(times(dir.path(), files), "then now now");
    }

    #[test]
    fn a_database_stays_in_place_whole_or_not_at_all() {
        let postgres = "pg/PG_VERSION pg/global/pg_control pg/base/1/2 pg/pg_wal/1";
        for (present, restored, patterns, expected, left) in [
            ("a.db a.db-wal", "other", "box/a.db*", "now now", ""),
            ("a.db a.db-wal", "a.db", "*/**/*-wal", "then -", ""),
            ("a.db a.db-wal", "a.db-wal", "box/a.db", "- then", "a.db"),
            ("a.db a.db-wal", "a.db", "box/a.db*", "then -", "a.db a.db-wal"),
            (postgres, "other", "box/pg/*", "now now now now", ""),
            (postgres, "pg/PG_VERSION pg/global/pg_control", "box/pg/pg_wal/*", "then then - -", ""),
        ] {
            let dir = volume(present, restored);
            exchange(dir.path(), 1, 0, Path::new("")).unwrap();
            let left = Vec::from_iter(left.split_whitespace().map(PathBuf::from));
            assert_eq!(put_back(dir.path(), patterns), left, "{patterns}");
            assert_eq!(times(dir.path(), present), expected, "{patterns}");
        }
    }

    #[test]
    fn a_backup_leaves_a_database_out_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let files = "app.log a.db a.db-wal level/CURRENT level/MANIFEST-000002 level/000003.log level/debug.log \
                     my/ibdata1 my/ib_logfile0 pg/PG_VERSION pg/base/1/2 pg/pg_wal/1";
        write(&dir.path().join("box"), files, "now");
        for (pattern, kept) in [
            ("*/**/*.log", "level/000003.log pg/base pg/pg_wal"),
            ("box/*-wal", "a.db-wal"),
            ("box/my/*log*", "my/ib_logfile0"),
            ("box/level/C*", "level/CURRENT"),
            ("box/pg/pg_wal/*", "pg/pg_wal"),
            ("box/a.db*", ""),
            ("box/level/*", ""),
            ("*/pg", ""),
        ] {
            let kept = Vec::from_iter(kept.split_whitespace().map(|path| Path::new("box").join(path)));
            assert_eq!(
                parts_of_kept_databases(dir.path(), &[pattern.to_owned()]).unwrap(),
                kept,
                "{pattern}"
            );
        }
    }
}

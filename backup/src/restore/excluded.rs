//! What `exclude:` leaves out is in no backup, so after an exchange it moves from the files that are set aside to those
//! in use. Each step is a rename that replaces nothing, and all can be repeated after an interruption.

use super::swap::{copy_owner, set_aside_folder};
use crate::volume_files::databases::{CopySide, Database, TreeEntry, databases_among};
use crate::volume_files::exclusions::{Patterns, is_backed_up_whole};
use crate::volume_files::open_folder::OpenFolder;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Puts back what the last exchange has set aside although it matches `patterns`, which are for `VOLUME/PATH`. Returns
/// the paths that stay aside, such as the log of a database that was exchanged. Nothing else may use the volume
/// meanwhile.
pub fn put_back_excluded(root: &Path, volume: &str, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let patterns = Patterns::of_volume(volume, patterns);
    let Some(aside) = set_aside_folder(root)? else { return Ok(Vec::new()) };
    if !patterns.may_match() {
        return Ok(Vec::new());
    }

    let aside = OpenFolder::open(&aside)?;
    let in_use = OpenFolder::open(root)?;
    let top = Visit { folder: PathBuf::new(), patterns, is_in_database: false };
    let mut walk = ExcludedSearch { aside, in_use, pending: vec![top], left_aside: Vec::new() };

    while let Some(visit) = walk.pending.pop() {
        // The service waits, and must not do so for ever because of one folder.
        if let Err(e) = walk.visit(&visit) {
            tracing::warn!(
                "can't put back the excluded files of {}: {e}",
                root.join(&visit.folder).display()
            );
            walk.left_aside.push(visit.folder);
        }
    }

    rustix::fs::syncfs(walk.in_use.as_file())?;
    walk.left_aside.sort();
    Ok(walk.left_aside)
}

/// A folder that may have excluded files.
struct Visit<'a> {
    folder: PathBuf,
    patterns: Patterns<'a>,
    /// Whether the folder belongs to a database that stays aside.
    is_in_database: bool,
}

struct ExcludedSearch<'a> {
    aside: OpenFolder,
    in_use: OpenFolder,
    pending: Vec<Visit<'a>>,
    left_aside: Vec<PathBuf>,
}

impl<'a> ExcludedSearch<'a> {
    fn visit(&mut self, visit: &Visit<'a>) -> io::Result<()> {
        let Visit { folder, patterns, is_in_database } = visit;
        let mut aside = &self.aside;
        let mut in_use = &self.in_use;
        let mut sides = [CopySide::read(&mut aside, folder)?, CopySide::read(&mut in_use, folder)?];
        let mut entries = patterns.concerned(&sides[0].entries, folder.as_os_str().is_empty());

        let databases = databases_among(&mut sides, entries.keys().map(OsString::as_os_str))?;
        for database in databases.iter().filter(|database| is_backed_up_whole(database, patterns)) {
            entries.retain(|name, _| !database.has(name));
        }
        let staying: Vec<_> =
            databases.iter().filter(|database| !can_move_whole(database, patterns)).collect();

        let mut moving = Vec::new();
        for (name, entry) in entries {
            let path = folder.join(&name);
            let patterns = patterns.below(&name);
            let is_in_database = *is_in_database || staying.iter().any(|database| database.has(&name));
            match (entry, sides[1].entries.get(&name)) {
                _ if patterns.has_matched() && is_in_database => self.left_aside.push(path),
                (_, None) if patterns.has_matched() => moving.push(name),
                (TreeEntry::Folder, other)
                    if !patterns.has_matched() || other == Some(&TreeEntry::Folder) =>
                {
                    self.pending.push(Visit { folder: path, patterns, is_in_database });
                }
                // The backup is older than the exclusion.
                _ => self.left_aside.push(path),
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

        let mut from = self.aside.existing_folder("")?;
        let mut to = self.in_use.existing_folder("")?;
        for name in folder {
            from = from.existing_folder(name)?;
            if to.metadata(name)?.is_none() {
                std::fs::create_dir(to.entry(name))?;
                copy_owner(&from.entry(""), &to.existing_folder(name)?.entry(""))?;
            }
            to = to.existing_folder(name)?;
        }

        names.iter().try_for_each(|name| std::fs::rename(from.entry(name), to.entry(name)))
    }
}

/// Whether all of a database is excluded, and the files in use have no other database of its name.
fn can_move_whole(database: &Database, patterns: &Patterns<'_>) -> bool {
    let aside = &database.sides[0];
    let in_use = &database.sides[1];
    in_use.anchor.is_none()
        && aside.members.is_disjoint(&in_use.members)
        && aside.members.union(&in_use.members).all(|name| patterns.below(name).has_matched())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::{delete_kept_files, exchange, exchange_part, new_staging};
    use crate::volume_files::exclusions::parts_of_kept_databases;

    /// Writes files that end with `time`. Those named `*.db` begin like a database of SQLite.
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

    /// Puts the excluded files back twice, as after an interruption.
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

//! Which files of a volume the patterns of `exclude:` leave out of a backup.

use super::databases::{CopySide, Database, TreeEntry, TreeListing, databases_among};
use super::open_folder::OpenFolder;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

/// The beginning of the names that Thermidor itself uses at a volume's root.
const OWN_PREFIX: &str = ".thermidor-";

/// The files and folders below `volumes` that a backup takes although `patterns` may match them or their content: a
/// database is left out whole, or not at all.
pub(crate) fn parts_of_kept_databases(volumes: &Path, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let patterns = Patterns(patterns.iter().map(String::as_str).collect());
    if !patterns.may_match() {
        return Ok(Vec::new());
    }

    let root = OpenFolder::open(volumes)?;
    let mut pending = vec![(PathBuf::new(), patterns)];
    let mut parts = Vec::new();
    while let Some((folder, patterns)) = pending.pop() {
        let mut tree = &root;
        let is_volume = folder.iter().count() == 1;
        let scanned = CopySide::read(&mut tree, &folder).and_then(|side| {
            let entries = patterns.concerned(&side.entries, is_volume);
            Ok((databases_among(&mut [side], entries.keys().map(OsString::as_os_str))?, entries))
        });
        let (mut databases, entries) = match scanned {
            Ok(scanned) => scanned,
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
pub(crate) fn is_backed_up_whole(database: &Database, patterns: &Patterns<'_>) -> bool {
    let files = &database.sides[0];
    let is_spared = |name: &OsString| !patterns.below(name).has_matched();
    match &files.anchor {
        Some(main) if database.is_file() => is_spared(main),
        Some(_) => files.members.iter().any(is_spared),
        None => false,
    }
}

/// What remains of each pattern at some path. An empty one has matched that path, or a folder above it.
pub(crate) struct Patterns<'a>(BTreeSet<&'a str>);

impl<'a> Patterns<'a> {
    /// Returns what remains of the patterns at the root of a volume. They are written for `VOLUME/PATH`.
    pub fn of_volume(volume: &str, patterns: &'a [String]) -> Self {
        Self(patterns.iter().map(String::as_str).collect()).below(volume.as_ref())
    }

    /// Returns what remains of the patterns at the entry `name`.
    pub fn below(&self, name: &OsStr) -> Self {
        let name: Vec<_> = name.to_string_lossy().chars().collect();
        let mut pending: Vec<_> = self.0.iter().copied().collect();
        let mut remaining = BTreeSet::new();

        while let Some(pattern) = pending.pop() {
            match pattern.split_once('/').unwrap_or((pattern, "")) {
                ("", "") => {
                    remaining.insert("");
                }
                ("**", rest) => {
                    remaining.insert(pattern);
                    pending.push(rest);
                }
                (first, rest) => {
                    let first: Vec<_> = first.chars().collect();
                    if name_matches(&first, &name) {
                        remaining.insert(rest);
                    }
                }
            }
        }
        Self(remaining)
    }

    /// Returns the entries that match, and the folders in which something may match.
    pub fn concerned(&self, entries: &TreeListing, is_volume_root: bool) -> TreeListing {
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

    pub fn has_matched(&self) -> bool {
        self.0.contains("")
    }

    pub fn may_match(&self) -> bool {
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
            name.first().is_some_and(|letter| letter == wanted || *wanted == '?')
                && name_matches(rest, &name[1..])
        }
    }
}

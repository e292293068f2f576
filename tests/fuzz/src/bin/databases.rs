//! The files of an app, among which databases are recognised. Each part of an input is a path, a line break, and the
//! first bytes of that file.

#![no_main]

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use thermidor_backup::volume_files::databases::{
    CopySide, FileTree, HEAD_BYTES, TreeEntry, TreeListing, databases_among,
};
use thermidor_fuzz::{literals, parts, seed};

/// The longest name that a file system takes.
const NAME_MAX: usize = 255;

struct Files<'a>(BTreeMap<PathBuf, &'a [u8]>);

impl FileTree for Files<'_> {
    fn list(&mut self, folder: &Path) -> io::Result<TreeListing> {
        let mut listing = TreeListing::new();
        for path in self.0.keys().filter_map(|path| path.strip_prefix(folder).ok()) {
            let mut names = path.iter();
            let Some(name) = names.next() else { continue };
            let file = TreeEntry::File { size: 4096, inode: 0, modified: (0, 0) };
            listing.insert(name.to_owned(), if names.next().is_some() { TreeEntry::Folder } else { file });
        }
        Ok(listing)
    }

    fn head(&mut self, file: &Path) -> io::Result<Vec<u8>> {
        Ok(self.0[file].iter().copied().take(HEAD_BYTES).collect())
    }
}

fn file_of(part: &[u8]) -> Option<(PathBuf, &[u8])> {
    let end = part.iter().position(|byte| *byte == b'\n')?;
    let is_valid = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && name.len() <= NAME_MAX;
    let path = &part[..end];
    path.split(|byte| *byte == b'/').all(is_valid).then(|| (OsStr::from_bytes(path).into(), &part[end + 1..]))
}

libfuzzer_sys::fuzz_target!(init: seeds(), |input: &[u8]| {
    let mut files = Files(parts(input).into_iter().filter_map(file_of).collect());
    let top = Path::new("");
    let mut sides = [CopySide::read(&mut files, top).unwrap()];
    let names: Vec<OsString> = sides[0].entries.keys().cloned().collect();

    for database in databases_among(&mut sides, names.iter().map(OsString::as_os_str)).unwrap() {
        // A file that a copy would miss, or put over another, would spoil the database.
        let members = &database.sides[0].members;
        assert!(members.iter().all(|name| names.contains(name) && database.has(name)), "{database:?}");
        if database.is_file()
            && let Some(anchor) = &database.sides[0].anchor
        {
            let copied = database.names_if_called(anchor);
            assert!(members.iter().all(|name| copied.get(name) == Some(name)), "{database:?}");
        }
        database.is_split(&mut files, top).unwrap();
    }
});

fn seeds() {
    let page =
        |name: &str, offset: usize, magic: &[u8]| [name.as_bytes(), b"\n", &vec![0; offset], magic].concat();
    seed(&[page("a.db", 0, b"SQLite format 3\0"), page("a.db-wal", 0, b"\x37\x7f\x06\x82")]);
    seed(&[page("a.db", 32, b"** This is a LiteDB file **"), page("a-log.db", 0, b"x")]);
    seed(&[page("a.script", 0, b"SET DATABASE UNIQUE NAME"), page("a.log", 0, b"x")]);
    seed(&[page("a", 8, b"DUCK"), page("a.wal", 0, b"x")]);
    seed(&[page("a", 16, &0xBEEF_C0DE_u32.to_le_bytes()), page("a-lock", 0, b"x")]);
    for names in literals("backup/src/volume_files/databases/tests.rs") {
        seed(&Vec::from_iter(names.split_whitespace().map(|name| page(name, 0, b"x"))));
    }
}

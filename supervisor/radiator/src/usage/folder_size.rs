//! Counts the space that a folder takes on its disk, while programs go on changing it.

use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use thermidor_host::mountinfo;

/// The unit in which the kernel counts a file's blocks.
const BLOCK_BYTES: u64 = 512;

/// Returns the bytes that a file, or a folder with its contents, takes on its disk. This function blocks.
pub(super) fn of(path: &Path) -> io::Result<u64> {
    without(path, &[])
}

/// Like [`of`], but leaves out the `skipped` paths. What is mounted below `path` is never touched, because it may hang.
pub(super) fn without(path: &Path, skipped: &[PathBuf]) -> io::Result<u64> {
    let root = path.canonicalize()?;
    let mut skipped: HashSet<PathBuf> =
        skipped.iter().filter_map(|it| it.strip_prefix(path).ok()).map(|below| root.join(below)).collect();
    skipped.extend(mountinfo::all()?.into_iter().map(|mount| mount.point));
    skipped.remove(&root);

    let mut bytes = 0;
    let mut linked = HashSet::new();
    let mut pending = vec![root];
    while let Some(path) = pending.pop() {
        let mut count = || -> io::Result<()> {
            let metadata = path.symlink_metadata()?;
            if metadata.is_dir() || metadata.nlink() == 1 || linked.insert(metadata.ino()) {
                bytes += metadata.blocks() * BLOCK_BYTES;
            }
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    let below = entry?.path();
                    if !skipped.contains(&below) {
                        pending.push(below);
                    }
                }
            }
            Ok(())
        };
        match count() {
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            counted => counted?,
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_links_and_skipped_folders_take_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("below")).unwrap();
        for file in ["photo", "below/film"] {
            let mut noise = vec![0; 1 << 20];
            blake3::Hasher::new().finalize_xof().fill(&mut noise);
            fs::write(at(file), noise).unwrap();
        }
        fs::hard_link(at("photo"), at("same")).unwrap();
        std::os::unix::fs::symlink(at("below"), at("link")).unwrap();
        fs::File::create(at("sparse")).unwrap().set_len(1 << 30).unwrap();

        assert_eq!(of(dir.path()).unwrap() >> 20, 2);
        assert_eq!(without(dir.path(), &[at("below")]).unwrap() >> 20, 1);
        assert_eq!(of(&at("photo")).unwrap() >> 20, 1);
    }
}

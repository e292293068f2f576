//! Packs the folder of `build:` so that the same files give the same bytes on every machine.

use super::dockerignore::Dockerignore;
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use thermidor_model::apply::CONTEXT_MAX_BYTES;

/// A tar archive has a header of this size for each entry, and pads each file to a multiple of it.
const BLOCK_BYTES: u64 = 512;

/// Returns an uncompressed tar of a folder, sorted, without times or owners, and without `.git` and what
/// `.dockerignore` names. Refuses anything but folders, regular files and links. More than [`CONTEXT_MAX_BYTES`] is
/// refused before a file is read.
pub fn pack_context(folder: &Path) -> io::Result<Vec<u8>> {
    let mut listing = ContextListing::default();
    listing.add(folder, Path::new(""), &Dockerignore::read(folder)?)?;

    let mut builder = tar::Builder::new(Vec::new());
    builder.follow_symlinks(false);
    pack(&mut builder, folder, &listing.entries)?;
    let packed = builder.into_inner()?;

    // Long names and the end of the archive take room too.
    if packed.len() > CONTEXT_MAX_BYTES { Err(listing.too_large()) } else { Ok(packed) }
}

/// What is to be packed.
#[derive(Default)]
struct ContextListing {
    entries: Vec<(PathBuf, Metadata)>,
    bytes: u64,
    /// The size of each file and folder at the top of the context.
    bytes_below: BTreeMap<PathBuf, u64>,
}

impl ContextListing {
    fn add(&mut self, root: &Path, below: &Path, ignore: &Dockerignore) -> io::Result<()> {
        let mut names = std::fs::read_dir(root.join(below))?
            .map(|entry| entry.map(|e| e.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();

        for name in names.into_iter().filter(|n| n != ".git" && n != thermidor_model::spec::SHELL_FILE) {
            let path = below.join(&name);
            let meta = root.join(&path).symlink_metadata()?;
            let is_dir = meta.is_dir();
            let is_excluded = ignore.excludes(&path);
            if !is_excluded {
                let content_bytes = if meta.is_file() { meta.len().next_multiple_of(BLOCK_BYTES) } else { 0 };
                let bytes = BLOCK_BYTES + content_bytes;
                self.bytes += bytes;
                *self.bytes_below.entry(path.iter().take(1).collect()).or_default() += bytes;
                if self.bytes > CONTEXT_MAX_BYTES as u64 {
                    return Err(self.too_large());
                }
                self.entries.push((path.clone(), meta));
            }

            // Something below an excluded folder may be taken back in.
            if is_dir && (!is_excluded || ignore.has_exceptions()) {
                self.add(root, &path, ignore)?;
            }
        }
        Ok(())
    }

    fn too_large(&self) -> io::Error {
        let largest = self.bytes_below.iter().max_by_key(|(_, bytes)| **bytes);
        let largest = largest.map(|(path, _)| path.display().to_string()).unwrap_or_default();
        let limit_mib = CONTEXT_MAX_BYTES >> 20;
        let message =
            format!("it is larger than the limit of {limit_mib} MiB, mostly because of `{largest}`");
        io::Error::new(io::ErrorKind::FileTooLarge, message)
    }
}

fn pack(builder: &mut tar::Builder<Vec<u8>>, root: &Path, entries: &[(PathBuf, Metadata)]) -> io::Result<()> {
    for (path, meta) in entries {
        let full = root.join(path);
        let mut header = tar::Header::new_gnu();
        header.set_mode(if meta.permissions().mode() & 0o111 != 0 { 0o755 } else { 0o644 });
        header.set_mtime(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);

        if meta.is_dir() {
            header.set_entry_type(tar::EntryType::Directory);
            header.set_mode(0o755);
            builder.append_data(&mut header, path, io::empty())?;
        } else if meta.is_symlink() {
            header.set_entry_type(tar::EntryType::Symlink);
            builder.append_link(&mut header, path, std::fs::read_link(&full)?)?;
        } else if meta.is_file() {
            // The file may have grown since it was listed.
            let mut bytes = Vec::new();
            File::open(&full)?.take(meta.len()).read_to_end(&mut bytes)?;
            header.set_size(bytes.len() as u64);
            builder.append_data(&mut header, path, bytes.as_slice())?;
        } else {
            return Err(io::Error::other(format!(
                "can't pack {}: it is not a file, folder or link",
                full.display()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_context_does_not_depend_on_file_times() {
        let make = || {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(dir.path().join("sub")).unwrap();
            std::fs::create_dir_all(dir.path().join(".git")).unwrap();
            std::fs::write(dir.path().join("sub/b"), "b").unwrap();
            std::fs::write(dir.path().join("Dockerfile"), "FROM x").unwrap();
            std::os::unix::fs::symlink("sub/b", dir.path().join("link")).unwrap();
            (pack_context(dir.path()).unwrap(), dir)
        };

        let (one, _kept) = make();
        assert_eq!(one, make().0);

        let mut archive = tar::Archive::new(one.as_slice());
        let names: Vec<_> =
            archive.entries().unwrap().map(|e| e.unwrap().path().unwrap().display().to_string()).collect();
        assert_eq!(names, ["Dockerfile", "link", "sub", "sub/b"].map(String::from));
        assert!(pack_context(Path::new("/nonexistent")).is_err());
    }

    #[test]
    fn a_large_folder_is_named_without_being_read_and_can_be_ignored() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("data/films")).unwrap();
        std::fs::write(dir.path().join("Dockerfile"), "FROM x").unwrap();
        File::create(dir.path().join("data/films/long")).unwrap().set_len(1 << 40).unwrap();

        let refused = pack_context(dir.path()).unwrap_err();
        assert_eq!(refused.to_string(), "it is larger than the limit of 4 MiB, mostly because of `data`");

        std::fs::write(dir.path().join(".dockerignore"), "data\n").unwrap();
        pack_context(dir.path()).unwrap();
    }
}

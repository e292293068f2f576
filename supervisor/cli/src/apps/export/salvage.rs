//! Completes the copy of a damaged volume. `cp` goes on after an error, but it leaves out every folder that it can't list
//! to the end, and keeps half a file under the name of the whole.

use anyhow::{Context as _, ensure};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use thermidor_volume::repair::damaged_folder::FolderListing;

/// How many names one run of `cp` gets.
const NAMES_AT_ONCE: usize = 200;
/// What can't be read is left out in pieces of this size.
const PIECE_BYTES: usize = 4096;

/// A file or folder that is not in the copy as a whole.
#[derive(Debug)]
pub(super) struct Unreadable {
    /// From the root of the volume.
    pub path: PathBuf,
    pub error: io::Error,
    pub saved: Saved,
}

#[derive(Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Saved {
    #[display("it is missing")]
    Nothing,
    #[display("files of this folder are missing")]
    SomeEntries,
    #[display("what is readable has the ending .damaged")]
    SomePieces,
}

/// Adds what is readable to a copy that has failed, and returns the rest. Fails if something readable can't be copied,
/// as on a full disk.
pub(super) async fn complete_copy(source: &Path, copy: &Path) -> anyhow::Result<Vec<Unreadable>> {
    let mut unreadable = Vec::new();
    let mut folders = vec![PathBuf::new()];
    let mut seen_folders = std::collections::HashSet::new();

    while let Some(folder) = folders.pop() {
        // Lets Ctrl-C end the command.
        tokio::task::yield_now().await;
        let (from, to) = (source.join(&folder), copy.join(&folder));
        let listing = FolderListing::read(&from);
        if let Some(error) = listing.error {
            unreadable.push(Unreadable { path: folder.clone(), error, saved: Saved::SomeEntries });
        }

        let missing =
            Vec::from_iter(listing.names.iter().filter(|name| to.join(name).symlink_metadata().is_err()));
        for names in missing.chunks(NAMES_AT_ONCE) {
            let mut cp = tokio::process::Command::new("cp");
            cp.args(["--archive", "--reflink=auto", "--target-directory"]).arg(&to).arg("--");
            // Its verdict is of no use: each entry is checked below.
            cp.args(names.iter().map(|name| from.join(name))).kill_on_drop(true).output().await?;
        }

        for name in &listing.names {
            let path = folder.join(name);
            let original = match from.join(name).symlink_metadata() {
                Ok(original) => original,
                Err(error) => {
                    unreadable.push(Unreadable { path, error, saved: Saved::Nothing });
                    continue;
                }
            };
            let is_copied =
                to.join(name).symlink_metadata().is_ok_and(|copied| is_copy_of(&original, &copied));
            if original.is_dir() {
                ensure!(is_copied, "can't copy {} with its owner and mode", path.display());
                // Damage may have made a folder its own ancestor.
                folders.extend(seen_folders.insert(original.ino()).then_some(path));
            } else if !is_copied {
                let found = save_pieces(&from.join(name), &original, &to.join(name));
                let found = found.with_context(|| format!("can't copy {}", path.display()))?;
                let (error, saved) =
                    found.with_context(|| format!("can't copy {} as it is", path.display()))?;
                unreadable.push(Unreadable { path, error, saved });
            }
        }
    }
    unreadable.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(unreadable)
}

/// `cp` sets owner, mode and time only after the last byte.
fn is_copy_of(original: &Metadata, copy: &Metadata) -> bool {
    let owner_and_mode = |about: &Metadata| (about.uid(), about.gid(), about.mode());
    let has_content = original.is_dir() || (original.len(), original.mtime()) == (copy.len(), copy.mtime());
    owner_and_mode(original) == owner_and_mode(copy) && has_content
}

/// Replaces a failed copy with `NAME.damaged`, which has zeros for what can't be read. Returns the first error of
/// reading; `None` if the original is not to blame.
fn save_pieces(from: &Path, original: &Metadata, to: &Path) -> io::Result<Option<(io::Error, Saved)>> {
    thermidor_host::durable_file::remove_if_there(to)?;
    if !original.is_file() {
        let error = if original.is_symlink() { fs::read_link(from).err() } else { None };
        return Ok(error.map(|error| (error, Saved::Nothing)));
    }
    let file = match File::open(from) {
        Ok(file) => file,
        Err(error) => return Ok(Some((error, Saved::Nothing))),
    };

    let marked =
        File::options().write(true).create_new(true).mode(0o000).open(to.with_added_extension("damaged"))?;
    let mut first_error = None;
    for offset in (0..original.len()).step_by(PIECE_BYTES) {
        let mut piece = [0; PIECE_BYTES];
        match file.read_at(&mut piece, offset) {
            Ok(length) if piece.iter().any(|byte| *byte != 0) => {
                marked.write_all_at(&piece[..length], offset)?
            }
            Ok(_) => {}
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    marked.set_len(original.len())?;
    Ok(first_error.map(|error| (error, Saved::SomePieces)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use thermidor_volume::host_path::copy_folder;

    /// An ext4 with a large folder of which one block is destroyed, a destroyed inode, and a file with a destroyed list of
    /// extents. `in-block` has the number of names that were in that block.
    const DAMAGED_EXT4: &str = r#"
        mkdir -p files/cur mnt
        for n in $(seq 600); do echo "letter $n" >files/cur/a-letter-with-a-long-name-$n; done
        echo gone >files/note
        for n in $(seq 0 19); do echo piece | dd of=files/film bs=64k seek=$n conv=notrunc status=none; done
        mkfs.ext4 -q -b 1024 -d files image 16m
        e2fsck -fyD image >/dev/null || [ $? = 1 ]
        ask() { debugfs -R "$1" image 2>/dev/null; }
        destroy() { head -c $2 /dev/urandom | dd of=image bs=1 seek=$1 conv=notrunc status=none; }
        block=$(ask "bmap /cur 5")
        dd if=image bs=1024 skip=$block count=1 status=none | grep -ao 'a-letter-with-a-long-name' | wc -l >in-block
        destroy $((block * 1024)) 1024
        set -- $(ask "imap /note" | sed -n 's/.*block \([0-9]*\), offset \(.*\)/\1 \2/p')
        destroy $(($1 * 1024 + $2)) 128
        destroy $(($(ask "stat /film" | sed -n 's/.*(ETB0):\([0-9]*\).*/\1/p') * 1024)) 1024
        mount -o loop,ro image mnt"#;

    #[tokio::test]
    async fn everything_readable_of_a_damaged_file_system_is_saved_and_the_rest_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let shell = |script: &str| {
            let ran = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
            assert!(ran.status.success(), "{ran:?}");
        };
        shell(DAMAGED_EXT4);
        let (source, copy) = (dir.path().join("mnt"), dir.path().join("copy"));
        let plain = copy_folder(&source, &copy).await;
        let unreadable = complete_copy(&source, &copy).await;
        shell("umount mnt");

        assert!(plain.is_err());
        let unreadable = unreadable.unwrap();
        let named = Vec::from_iter(unreadable.iter().map(|it| it.path.to_str().unwrap()));
        assert_eq!(named, ["cur", "film", "note"]);
        assert!(!copy.join("film").exists() && !copy.join("note").exists());
        let in_block: usize =
            fs::read_to_string(dir.path().join("in-block")).unwrap().trim().parse().unwrap();
        let is_saved = |n: &usize| {
            let letter = fs::read_to_string(copy.join(format!("cur/a-letter-with-a-long-name-{n}")));
            letter.is_ok_and(|text| text == format!("letter {n}\n"))
        };
        assert_eq!((1..=600).filter(is_saved).count(), 600 - in_block);
    }

    #[tokio::test]
    async fn a_readable_file_that_was_not_copied_whole_is_an_error_and_no_damage() {
        let (source, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(source.path().join("letter"), "all of it").unwrap();
        fs::write(copy.path().join("letter"), "all").unwrap();
        let error = complete_copy(source.path(), copy.path()).await.unwrap_err();
        assert_eq!(error.to_string(), "can't copy letter as it is");
    }
}

//! What an update that has gone back leaves in a volume: the files that were written while the new version ran.

use super::staging::discard_restored;
use super::swap::{can_begin, free_place};
use crate::volume_files::open_folder::OpenFolder;
use crate::volume_files::volume_root::{BEFORE, EARLIER, JOURNAL, JOURNAL_NEW, is_folder, is_there, remove};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use thermidor_host::durable_file::{names_in, sync_dir};

/// Ends an exchange for good. Of the files that it has set aside, only those stay that are not also in use.
pub fn keep_only_changes(root: &Path) -> io::Result<()> {
    discard_restored(root)?;
    let open = OpenFolder::open(root)?;
    if let Some(aside) = open.folder(BEFORE)?
        && remove_shared(&aside, Some(&open))?
    {
        fs::remove_dir(open.entry(BEFORE))?;
    }

    remove(&root.join(JOURNAL_NEW))?;
    remove(&root.join(JOURNAL))?;
    sync_dir(root)?;
    move_up_earlier(root)
}

/// Lets the earlier set of files take the place of a newer set that has no files. No journal may describe the newer set
/// any more.
pub(super) fn move_up_earlier(root: &Path) -> io::Result<()> {
    let aside = root.join(BEFORE);
    let between = root.join(EARLIER);
    let has_only_earlier = is_folder(&aside)? && names_in(&aside)? == [EARLIER];
    if has_only_earlier && is_folder(&aside.join(EARLIER))? && !is_there(&between)? {
        fs::rename(aside.join(EARLIER), &between)?;
        fs::rename(&between, &aside)?;
        sync_dir(root)?;
    }
    Ok(())
}

/// How many sets of files are set aside in a volume, each one inside the next newer one.
pub fn count_sets_aside(root: &Path) -> io::Result<usize> {
    let mut folder = root.join(BEFORE);
    let mut count = 0;
    while is_folder(&folder)? {
        folder.push(EARLIER);
        count += 1;
    }
    Ok(count)
}

/// Removes the second names of files that are in use, and empty folders. Returns whether nothing is left.
fn remove_shared(aside: &OpenFolder, in_use: Option<&OpenFolder>) -> io::Result<bool> {
    let Some(in_use) = in_use else { return Ok(aside.names()?.is_empty()) };
    for name in aside.names()? {
        if let Some(below) = aside.folder(&name)? {
            if remove_shared(&below, in_use.folder(&name)?.as_ref())? {
                fs::remove_dir(aside.entry(&name))?;
            }
        } else if aside.metadata(&name)?.zip(in_use.metadata(&name)?).is_some_and(|(a, b)| a.ino() == b.ino())
        {
            fs::remove_file(aside.entry(&name))?;
        }
    }
    Ok(aside.names()?.is_empty())
}

/// Lets the exchange that follows set aside again what an earlier exchange has left, which it would otherwise delete.
/// Does nothing once the exchange that follows has begun.
pub fn carry_set_aside(root: &Path, restore: u64, restored: &Path) -> io::Result<()> {
    if !can_begin(root, restore, restored)? || !is_folder(&root.join(BEFORE))? {
        return Ok(());
    }
    fs::rename(root.join(BEFORE), free_place(root, EARLIER.as_ref())?)?;
    sync_dir(root)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::staging::{delete_kept_files, new_staging};
    use crate::restore::swap::exchange;

    /// Goes back to a snapshot that has only `box/old`.
    fn go_back(root: &Path, number: u64) {
        let staged = new_staging(root).unwrap().join("box");
        fs::create_dir(&staged).unwrap();
        fs::hard_link(root.join("box/old"), staged.join("old")).unwrap();
        for _ in 0..2 {
            carry_set_aside(root, number, Path::new("")).unwrap();
            exchange(root, number, 0, Path::new("")).unwrap();
        }
        keep_only_changes(root).unwrap();
    }

    #[test]
    fn what_was_written_stays_aside_also_through_the_next_going_back() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let aside = dir.path().join(BEFORE);
        fs::create_dir(root.join("box")).unwrap();
        fs::write(root.join("box/old"), "old").unwrap();

        go_back(root, 1);
        assert!(!aside.exists(), "nothing was written");

        for (number, text) in [(2, "first"), (3, "second")] {
            fs::write(root.join("box/new"), text).unwrap();
            go_back(root, number);
        }

        // Nothing was written before this one, so it adds no set.
        go_back(root, 4);
        assert_eq!(count_sets_aside(root).unwrap(), 2);

        // The restore of one path ends with this call.
        delete_kept_files(root).unwrap();
        let read = |folder: &Path| fs::read_to_string(folder.join("box/new")).unwrap();
        assert_eq!([read(&aside.join(EARLIER)), read(&aside)], ["first", "second"]);
        assert!(!root.join("box/new").exists() && !root.join(EARLIER).exists());
        assert_eq!(root.join("box/old").metadata().unwrap().nlink(), 1);
    }

    #[test]
    fn a_second_restore_keeps_what_an_undecided_one_has_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let aside = dir.path().join(BEFORE);
        fs::write(root.join("notes"), "newest").unwrap();
        for (number, text) in [(1, "first"), (2, "second")] {
            fs::write(new_staging(root).unwrap().join("notes"), text).unwrap();
            for _ in 0..2 {
                carry_set_aside(root, number, Path::new("")).unwrap();
                exchange(root, number, 0, Path::new("")).unwrap();
            }
        }

        let read = |folder: &Path| fs::read_to_string(folder.join("notes")).unwrap();
        assert_eq!([read(&aside.join(EARLIER)), read(&aside), read(root)], ["newest", "first", "second"]);

        // The decision about the second restore is not about the files from before the first.
        exchange(root, 2, 1, Path::new("")).unwrap();
        assert_eq!([read(&aside.join(EARLIER)), read(&aside), read(root)], ["newest", "second", "first"]);
        for _ in 0..2 {
            delete_kept_files(root).unwrap();
            assert_eq!([read(&aside), read(root)], ["newest", "first"]);
        }
    }
}

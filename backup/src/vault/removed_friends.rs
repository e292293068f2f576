//! The data of removed friends. It is counted, and deleted only after a person has ordered that. A rename first moves
//! the folder out of the way, then the files are removed one by one; after a crash the next sweep goes on.

use super::Vault;
use super::blob_store::make_dir;
use crate::volume_files::volume_root::{is_there, metadata_if_there};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use thermidor_host::durable_file::{entries_in, sync_dir};
use thermidor_model::name::HomeName;

/// The folder that holds the folders that wait to be removed, each named `FRIEND.NUMBER`.
const GONE: &str = "gone";

/// Why a home's data is not deleted.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("this home is still a friend: only the data of removed friends can be deleted")]
    Lent,
    #[error("its folder can't be moved out of the way")]
    Io(#[from] io::Error),
}

impl Vault {
    /// Moves a home's folder out of the way, durably. From then on nobody can read it, and `purge` frees the space.
    /// Returns whether there was a folder; refused while space is lent to the home. Blocks on the disk.
    pub fn remove_friend_data(&self, friend: &HomeName) -> Result<bool, RemovalError> {
        // The lock is held to the end, so that no space is lent to the home meanwhile.
        let spaces = self.0.spaces.write();
        if spaces.contains_key(friend) {
            return Err(RemovalError::Lent);
        }

        let friends = self.0.root.join("friends");
        let source = friends.join(friend.as_str());
        if !is_there(&source)? {
            return Ok(false);
        }

        let gone = self.0.root.join(GONE);
        make_dir(&gone)?;
        let mut number = 0u64;
        let mut target = gone.join(format!("{friend}.{number}"));
        while is_there(&target)? {
            number += 1;
            target = gone.join(format!("{friend}.{number}"));
        }

        fs::rename(&source, &target)?;
        sync_dir(&gone)?;
        sync_dir(&friends)?;
        Ok(true)
    }

    /// Removes at most `files` files of the folders that were moved out of the way; returns whether nothing is left.
    /// Blocks on the disk.
    pub fn purge(&self, files: usize) -> io::Result<bool> {
        let gone = self.0.root.join(GONE);
        if !is_there(&gone)? {
            return Ok(true);
        }

        let mut budget = files;
        for entry in fs::read_dir(&gone)? {
            if !remove_some(&entry?.path(), &mut budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the bytes of each home that is no longer a friend, including data that is being deleted. Visits every
    /// file.
    pub fn removed_data_sizes(&self) -> io::Result<BTreeMap<HomeName, u64>> {
        let mut sizes = BTreeMap::new();
        for folder in ["friends", GONE] {
            for entry in entries_in(&self.0.root.join(folder))? {
                let name = entry.file_name();
                let name = name.to_str().and_then(|name| HomeName::new(name.split('.').next()?).ok());
                let Some(name) = name.filter(|name| folder == GONE || self.usage(name).is_none()) else {
                    continue;
                };
                *sizes.entry(name).or_default() += bytes_in(&entry.path())?;
            }
        }
        Ok(sizes)
    }
}

/// Removes a path as long as `files` allows; returns whether all of it is gone. Never follows a link.
fn remove_some(path: &Path, files: &mut usize) -> io::Result<bool> {
    if !fs::symlink_metadata(path)?.is_dir() {
        if *files == 0 {
            return Ok(false);
        }
        *files -= 1;
        fs::remove_file(path)?;
        return Ok(true);
    }

    for entry in fs::read_dir(path)? {
        if !remove_some(&entry?.path(), files)? {
            return Ok(false);
        }
    }
    fs::remove_dir(path)?;
    Ok(true)
}

/// Bytes of all files below a path; files that vanish meanwhile count as 0.
fn bytes_in(path: &Path) -> io::Result<u64> {
    let Some(metadata) = metadata_if_there(path)? else { return Ok(0) };
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    let mut bytes = 0;
    for entry in entries_in(path)? {
        bytes += bytes_in(&entry.path())?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::super::{Terms, VaultSettings};
    use super::*;
    use std::path::PathBuf;

    fn home(name: &str) -> HomeName {
        HomeName::new(name).unwrap()
    }

    fn open(root: &Path) -> Vault {
        Vault::open(root, VaultSettings::new(home("alice"))).unwrap()
    }

    /// Creates seven files of three bytes each, as if bob had left them.
    fn leave_data(vault: &Vault, root: &Path) -> PathBuf {
        vault.lend(&home("bob"), Terms::new(1 << 20)).unwrap();
        let data = fill(root);
        vault.close(&home("bob"));
        data
    }

    fn fill(root: &Path) -> PathBuf {
        let data = root.join("friends/bob/repo/data");
        fs::create_dir_all(data.join("00")).unwrap();
        for n in 0..7 {
            fs::write(data.join("00").join(n.to_string()), "abc").unwrap();
        }
        data
    }

    fn removed_sizes(vault: &Vault) -> Vec<(String, u64)> {
        vault
            .removed_data_sizes()
            .unwrap()
            .into_iter()
            .map(|(name, bytes)| (name.to_string(), bytes))
            .collect()
    }

    #[test]
    fn data_of_a_removed_friend_is_counted_and_deleted_only_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let vault = open(dir.path());
        assert_eq!(removed_sizes(&vault), []);

        let data = leave_data(&vault, dir.path());
        assert_eq!(removed_sizes(&vault), [("bob".into(), 21)]);
        assert!(vault.purge(100).unwrap() && data.join("00/3").exists(), "nobody has ordered the deletion");

        assert!(vault.remove_friend_data(&home("bob")).unwrap());
        assert!(!dir.path().join("friends/bob").exists());
        assert_eq!(removed_sizes(&vault), [("bob".into(), 21)], "it takes room until it is swept");
        assert!(!vault.remove_friend_data(&home("bob")).unwrap(), "there is nothing left");

        assert!(vault.purge(100).unwrap());
        assert_eq!(removed_sizes(&vault), []);
    }

    #[test]
    fn the_data_of_a_current_friend_is_never_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let vault = open(dir.path());
        vault.lend(&home("bob"), Terms::new(1 << 20)).unwrap();
        let data = fill(dir.path());
        assert!(matches!(vault.remove_friend_data(&home("bob")), Err(RemovalError::Lent)));
        assert!(data.join("00/3").exists());
        assert_eq!(removed_sizes(&vault), []);
    }

    #[test]
    fn an_interrupted_deletion_of_friend_data_is_finished_later() {
        // The process crashes after every possible number of files.
        for files in 0..=7 {
            let dir = tempfile::tempdir().unwrap();
            let vault = open(dir.path());
            leave_data(&vault, dir.path());

            assert!(vault.remove_friend_data(&home("bob")).unwrap());
            assert_eq!(vault.purge(files).unwrap(), files == 7, "{files}");
            assert_eq!(
                removed_sizes(&vault).iter().map(|(_, bytes)| bytes).sum::<u64>(),
                21 - 3 * files as u64
            );
            drop(vault);

            let vault = open(dir.path());
            // The same home has come back and is removed again.
            leave_data(&vault, dir.path());
            assert!(vault.purge(100).unwrap());
            assert_eq!(removed_sizes(&vault), [("bob".into(), 21)], "what is new is not touched");
            assert!(vault.remove_friend_data(&home("bob")).unwrap() && vault.purge(100).unwrap());
            assert_eq!(removed_sizes(&vault), []);
        }
    }

    #[test]
    fn data_of_a_friend_removed_twice_is_deleted_completely() {
        let dir = tempfile::tempdir().unwrap();
        let vault = open(dir.path());
        for _ in 0..2 {
            leave_data(&vault, dir.path());
            assert!(vault.remove_friend_data(&home("bob")).unwrap());
        }

        assert_eq!(removed_sizes(&vault), [("bob".into(), 42)]);
        assert!(vault.purge(100).unwrap());
        assert_eq!(removed_sizes(&vault), []);
    }

    #[test]
    fn a_link_is_removed_and_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let vault = open(dir.path());
        let data = leave_data(&vault, dir.path());
        let elsewhere = dir.path().join("elsewhere");
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("mine"), "x").unwrap();
        std::os::unix::fs::symlink(&elsewhere, data.join("link")).unwrap();

        assert!(vault.remove_friend_data(&home("bob")).unwrap() && vault.purge(100).unwrap());
        assert!(elsewhere.join("mine").exists());
    }
}

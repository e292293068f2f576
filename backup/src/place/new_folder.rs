//! Makes sure that the folder of a new place for backups is not on a disk that the radiator itself uses.

use super::error::PlaceError;
use super::files::TOP;
use super::folder_access::make_folder;
use crate::volume_files::OpenFolder;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use thermidor_host::mountinfo;

/// Creates the folder of a new place, unless it would be in memory or share a disk with one of `own_folders`, as an
/// empty mount point does. Returns the device or network share that the folder is on.
pub fn prepare_folder(address: &str, own_folders: &[&Path]) -> Result<String, PlaceError> {
    let top = Path::new(address).join(TOP);
    let existing = top.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
    let mount =
        mountinfo::mount_containing(&existing)?.ok_or_else(|| PlaceError::NotMounted(address.into()))?;

    let mut is_own = matches!(mount.kind.as_str(), "tmpfs" | "ramfs" | "devtmpfs" | "autofs");
    for folder in own_folders.iter().filter(|folder| folder.exists()) {
        is_own |= mountinfo::mount_containing(&folder.canonicalize()?)?
            .is_some_and(|own| !disks_of(&own.source).is_disjoint(&disks_of(&mount.source)));
    }
    if is_own {
        return Err(PlaceError::Failed(format!(
            "no disk or share is mounted at {address} on this radiator, and a backup on its own disk would be lost with it"
        )));
    }

    let deepest_existing = top.ancestors().find(|path| path.exists()).unwrap_or(&top);
    let below = top.strip_prefix(deepest_existing).unwrap_or(&top);
    make_folder(&OpenFolder::open(&existing)?, &below.to_string_lossy())?;
    Ok(mount.source)
}

/// Returns the disks that a mount's source is on. A source that is not a block device stands for itself.
fn disks_of(source: &str) -> BTreeSet<PathBuf> {
    let device = Path::new(source).canonicalize().ok().filter(|path| path.starts_with("/dev"));
    match device.as_deref().and_then(Path::file_name) {
        Some(name) => disks_below(&Path::new("/sys/class/block").join(name)),
        // The datasets of a ZFS pool share its disks.
        None if !source.starts_with('/') => Path::new(source).iter().take(1).map(PathBuf::from).collect(),
        None => [source.into()].into(),
    }
}

/// Follows a device of sysfs through partitions, LVM, LUKS and RAID.
fn disks_below(device: &Path) -> BTreeSet<PathBuf> {
    let mut device = device.canonicalize().unwrap_or_else(|_| device.into());
    if device.join("partition").exists() {
        device.pop();
    }

    let parts = device.join("slaves").read_dir().into_iter().flatten().flatten();
    let below = BTreeSet::from_iter(parts.flat_map(|part| disks_below(&part.path())));
    if below.is_empty() { [device].into() } else { below }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_logical_volumes_lead_to_their_disk() {
        let sys = tempfile::tempdir().unwrap();
        let at = |path: &str| sys.path().join(path);
        for path in ["sda/sda1/partition", "sda/sda2/partition", "sdb/slaves", "dm-0/slaves"] {
            std::fs::create_dir_all(at(path)).unwrap();
        }
        std::os::unix::fs::symlink("../../sda/sda2", at("dm-0/slaves/sda2")).unwrap();
        assert_eq!(disks_below(&at("dm-0")), disks_below(&at("sda/sda1")));
        assert_eq!(disks_of("rpool/ROOT/debian"), disks_of("rpool/home"));
        assert!(disks_below(&at("sdb")).is_disjoint(&disks_below(&at("dm-0"))));
    }
}

//! A folder as a tie-breaker. It must be on an NFS or SMB share, which each radiator has mounted itself.

use super::error::TieError;
use crate::place::{FolderStore, PlaceError, Store};
use parking_lot::Mutex;
use std::net::IpAddr;

const SHARE_TYPES: [&str; 4] = ["nfs", "nfs4", "cifs", "smb3"];

pub(super) struct MountedShare {
    path: String,
    pub folder: FolderStore,
    /// The same folder as a `Store`.
    pub store: Store,
    addresses: Mutex<Vec<IpAddr>>,
}

impl MountedShare {
    pub async fn open(path: &str) -> Result<Self, TieError> {
        let folder = FolderStore::here(path);
        let store = Store::Folder(folder.clone());
        let share = Self { path: path.to_owned(), folder, store, addresses: Mutex::default() };
        share.locate().await?;
        Ok(share)
    }

    /// Fails unless the folder is still on a share.
    pub async fn locate(&self) -> Result<(), TieError> {
        let device = self.folder.device().await?;
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        let mounts = tokio::fs::read("/proc/self/mountinfo").await.map_err(PlaceError::from)?;
        *self.addresses.lock() = share_server(&self.path, &device, &String::from_utf8_lossy(&mounts))?;
        Ok(())
    }

    pub fn addresses(&self) -> Vec<IpAddr> {
        self.addresses.lock().clone()
    }
}

/// Returns the addresses of the server behind a path's device, if that device is a share that can break a tie.
fn share_server(path: &str, device: &str, mountinfo: &str) -> Result<Vec<IpAddr>, TieError> {
    let options = share_options(device, mountinfo).ok_or_else(|| TieError::NoShare(path.to_owned()))?;
    if options.contains(&"nostrictsync") {
        return Err(TieError::Unsynced(path.to_owned()));
    }
    Ok(server_of(&options))
}

/// Returns the options with which a device is mounted, or `None` if it is not a share.
fn share_options<'a>(device: &str, mountinfo: &'a str) -> Option<Vec<&'a str>> {
    let line = mountinfo.lines().find(|line| line.split(' ').nth(2) == Some(device))?;
    let (_, file_system) = line.split_once(" - ")?;
    let (kind, _) = file_system.split_once(' ')?;
    let (_, options) = file_system.rsplit_once(' ')?;
    SHARE_TYPES.contains(&kind).then(|| options.split(',').collect())
}

/// The addresses at which the kernel reaches a share's server, whose name may be unknown to DNS.
fn server_of(options: &[&str]) -> Vec<IpAddr> {
    let addresses = options.iter().filter_map(|option| option.strip_prefix("addr="));
    addresses.filter_map(|address| address.split('%').next()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vault::BlobName;

    #[test]
    fn only_nfs_and_smb_are_shares_and_the_kernel_tells_their_server() {
        let mounts = "\
            30 1 8:17 / /mnt/usb rw shared:1 - ext4 /dev/sdb1 rw\n\
            31 1 0:51 / /mnt/nfs rw shared:2 - nfs4 nas:/backups rw,clientaddr=192.0.2.1,addr=192.0.2.7\n\
            32 1 0:52 / /mnt/smb rw - cifs //NAS/backups rw,addr=fe80::7%2,soft\n\
            33 1 0:53 / /mnt/ssh rw - fuse.sshfs nas:/backups rw\n\
            34 1 0:54 / /mnt/fast rw - cifs //NAS/backups rw,addr=192.0.2.7,nostrictsync\n";
        let at = |address: &str| vec![address.parse::<IpAddr>().unwrap()];
        let server = |device| share_server("/mnt", device, mounts);

        assert_eq!(server("0:51").unwrap(), at("192.0.2.7"));
        assert_eq!(server("0:52").unwrap(), at("fe80::7"));
        for device in ["8:17", "0:53", "0:5"] {
            assert!(matches!(server(device), Err(TieError::NoShare(_))), "{device}");
        }
        assert!(matches!(server("0:54"), Err(TieError::Unsynced(_))));
    }

    #[tokio::test]
    async fn a_local_folder_is_refused_and_a_reservation_keeps_its_first_content() {
        let disk = tempfile::tempdir().unwrap();
        std::fs::create_dir(disk.path().join(crate::place::TOP)).unwrap();
        let path = disk.path().to_str().unwrap();
        assert!(matches!(MountedShare::open(path).await, Err(TieError::NoShare(_))));

        let folder = FolderStore::here(path);
        let name = BlobName::of(b"reservation");
        assert_eq!(folder.create_round_file_once(name, b"first").await.unwrap(), b"first");
        assert_eq!(folder.create_round_file_once(name, b"second").await.unwrap(), b"first");
        assert!(Store::Folder(folder).round_files().await.unwrap().contains(&name));
    }
}

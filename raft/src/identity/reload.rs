//! Replacing a member's identity files, by exchanging two folders at once, and reloading them in the processes that
//! have read the old ones.

use super::{Credentials, Identity, IdentityError, identity_dir, io_error};
use crate::members_file;
use crate::rpc::addresses::Addresses;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;
use thermidor_host::durable_file;
use thermidor_host::folder_watch::{FolderWatch, POLL_INTERVAL};

/// The folder in which an identity with new keys is prepared.
pub(crate) fn prepared_dir(data: &Path) -> PathBuf {
    identity_dir(data).with_extension("next")
}

/// Replaces the current identity by the prepared one, and deletes the old keys.
pub(crate) fn adopt(data: &Path) -> Result<Identity, IdentityError> {
    let next = prepared_dir(data);
    let current = identity_dir(data);
    renameat_with(CWD, &next, CWD, &current, RenameFlags::EXCHANGE)
        .map_err(|e| io_error(&current)(io::Error::from(e)))?;
    durable_file::sync_dir(data).map_err(io_error(data))?;

    let identity = Identity::load(data)?;
    durable_file::remove_dir_if_there(&next).map_err(io_error(&next))?;
    Ok(identity)
}

impl Identity {
    /// Trusts the members that this radiator's daemon wrote to its files, and uses the addresses there. This is for
    /// processes that run beside the daemon. A separate thread reloads the files when they change, for as long as these
    /// credentials are in use; if it can't, it tries again.
    pub fn follow_files(&self, data: &Path) -> Result<(), IdentityError> {
        let watch = FolderWatch::new(data);
        let seen = stamps(data);

        let trusted = members_file::trusted_keys(data, &self.authority_pem);
        self.credentials().set_trusted(trusted.map_err(io_error(&data.join("members.json")))?)?;
        let addresses = self.addresses().clone();
        addresses.set(members_file::read(data).map_err(io_error(&data.join("members.json")))?);

        let credentials = Arc::downgrade(self.credentials());
        let data = data.to_path_buf();
        std::thread::Builder::new()
            .name("papers".into())
            .spawn(move || reload_on_change(&credentials, &addresses, &data, &watch, seen))
            .map(drop)
            .map_err(|e| IdentityError::Io("can't start the thread that reloads the identity".into(), e))
    }
}

/// The time and the inode of each file: two versions may have the same time.
type Stamps = [Option<(SystemTime, u64)>; 2];

fn stamps(data: &Path) -> Stamps {
    let stamp = |path: PathBuf| std::fs::metadata(path).and_then(|m| Ok((m.modified()?, m.ino()))).ok();
    [stamp(data.join("members.json")), stamp(identity_dir(data).join("member.pem"))]
}

fn reload_on_change(
    credentials: &Weak<Credentials>,
    addresses: &Addresses,
    data: &Path,
    watch: &FolderWatch,
    mut seen: Stamps,
) {
    loop {
        if stamps(data) == seen {
            watch.wait()
        } else {
            std::thread::sleep(POLL_INTERVAL)
        }
        let Some(credentials) = credentials.upgrade() else { return };

        let current = stamps(data);
        if current == seen {
            continue;
        }

        let reloaded = Identity::load(data).and_then(|identity| {
            let trusted = members_file::trusted_keys(data, &identity.authority_pem);
            credentials.set_trusted(trusted.map_err(io_error(&data.join("members.json")))?)?;
            addresses.set(members_file::read(data).map_err(io_error(&data.join("members.json")))?);
            credentials.set_own(identity.certified.clone());
            Ok(())
        });
        match reloaded {
            Ok(()) => seen = current,
            Err(e) => tracing::warn!(error = %e, "can't reload the home's members or keys; trying again"),
        }
    }
}

//! Replacing a member's identity files, by exchanging two folders at once, and reloading them in the processes that
//! have read the old ones.

use super::{Credentials, Identity, IdentityError, dir_of, io_error};
use crate::members_file;
use crate::rpc::addresses::Addresses;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;
use thermidor_host::durable_file;
use thermidor_host::folder_watch::{FolderWatch, POLL_EVERY};

/// The folder in which an identity with new keys is prepared.
pub(crate) fn prepared_dir(data: &Path) -> PathBuf {
    dir_of(data).with_extension("next")
}

/// Replaces the current identity by the prepared one, and deletes the old keys.
pub(crate) fn adopt(data: &Path) -> Result<Identity, IdentityError> {
    let next = prepared_dir(data);
    let place = dir_of(data);
    renameat_with(CWD, &next, CWD, &place, RenameFlags::EXCHANGE)
        .map_err(|e| io_error(&place)(io::Error::from(e)))?;
    durable_file::sync_dir(data).map_err(io_error(data))?;
    let identity = Identity::load(data)?;
    durable_file::remove_dir_if_there(&next).map_err(io_error(&next))?;
    Ok(identity)
}

impl Identity {
    /// For processes that run beside the daemon: trusts the members that this radiator's daemon wrote to its files, looks
    /// for them at the addresses there, and follows changes of those for as long as these credentials are in use. A
    /// separate thread reads the files; if it can't, it tries again.
    pub fn follow_files(&self, data: &Path) -> Result<(), IdentityError> {
        let watch = FolderWatch::new(data);
        let seen = stamps(data);
        let known = |authority_pem: &str| {
            members_file::known(data, authority_pem).map_err(io_error(&data.join("members.json")))
        };
        self.credentials().set_trusted(known(&self.authority_pem)?)?;
        let addresses = self.addresses().clone();
        addresses.set(members_file::read(data).map_err(io_error(&data.join("members.json")))?);
        let credentials = Arc::downgrade(self.credentials());
        let data = data.to_path_buf();
        std::thread::Builder::new()
            .name("papers".into())
            .spawn(move || look(&credentials, &addresses, &data, &watch, seen))
            .map(drop)
            .map_err(|e| IdentityError::Io("can't start the thread that reloads the identity".into(), e))
    }
}

/// The time and the inode of each file: two versions may have the same time.
type Stamps = [Option<(SystemTime, u64)>; 2];

fn stamps(data: &Path) -> Stamps {
    let at = |path: PathBuf| std::fs::metadata(path).and_then(|m| Ok((m.modified()?, m.ino()))).ok();
    [at(data.join("members.json")), at(dir_of(data).join("member.pem"))]
}

fn look(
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
            std::thread::sleep(POLL_EVERY)
        }
        let Some(credentials) = credentials.upgrade() else { return };
        let now = stamps(data);
        if now == seen {
            continue;
        }
        let taken = Identity::load(data).and_then(|identity| {
            let known = members_file::known(data, &identity.authority_pem);
            credentials.set_trusted(known.map_err(io_error(&data.join("members.json")))?)?;
            addresses.set(members_file::read(data).map_err(io_error(&data.join("members.json")))?);
            credentials.set_own(identity.certified.clone());
            Ok(())
        });
        match taken {
            Ok(()) => seen = now,
            Err(e) => tracing::warn!(error = %e, "can't reload the home's members or keys; trying again"),
        }
    }
}

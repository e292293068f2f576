//! The files of an installation, in `DATA/upgrade`. They let it go on after a power cut.

use super::health::MemberHealth;
use anyhow::{Context as _, Result};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::path::PathBuf;
use thermidor_api::upgrade::Installation;
use thermidor_host::durable_file::{read_if_there, write_atomic};
use thermidor_host::paths::Paths;

/// The last installation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallationRecord {
    pub installation: Installation,
    /// How long a version may take to become healthy, s.
    pub patience_s: u64,
    /// The highest feature level that the previous version understands.
    pub feature_level: u32,
    /// What worked before; `None`: nothing was changed yet.
    pub before: Option<MemberHealth>,
    /// Whether the home has an event about its result.
    pub reported: bool,
}

pub fn folder(paths: &Paths) -> PathBuf {
    paths.data.join("upgrade")
}

pub fn new_package(paths: &Paths) -> PathBuf {
    folder(paths).join("new.deb")
}

pub fn previous_package(paths: &Paths) -> PathBuf {
    folder(paths).join("previous.deb")
}

/// A copy of the program that began the installation, which ends it too.
pub fn previous_program(paths: &Paths) -> PathBuf {
    folder(paths).join("thermidor")
}

/// What the installer, apt and dpkg printed.
pub fn log(paths: &Paths) -> PathBuf {
    folder(paths).join("log")
}

impl InstallationRecord {
    fn path(paths: &Paths) -> PathBuf {
        folder(paths).join("installation.json")
    }

    pub fn read(paths: &Paths) -> Result<Option<Self>> {
        let path = Self::path(paths);
        let read =
            || anyhow::Ok(read_if_there(&path)?.map(|text| serde_json::from_slice(&text)).transpose()?);
        read().with_context(|| format!("can't read {}", path.display()))
    }

    pub fn write(&self, paths: &Paths) -> Result<()> {
        let path = Self::path(paths);
        write_atomic(&path, &serde_json::to_vec(self)?)
            .with_context(|| format!("can't write {}", path.display()))
    }
}

fn lock_file(paths: &Paths) -> PathBuf {
    paths.run.join("installer.lock")
}

/// Waits until no other installer runs. This process counts as the installer until the file is closed.
pub fn lock(paths: &Paths) -> std::io::Result<File> {
    let file = File::create(lock_file(paths))?;
    flock(&file, FlockOperation::LockExclusive)?;
    Ok(file)
}

pub fn installer_runs(paths: &Paths) -> bool {
    File::open(lock_file(paths)).is_ok_and(|file| flock(file, FlockOperation::NonBlockingLockShared).is_err())
}

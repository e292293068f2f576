//! A home runs one version. Members of different versions refuse each other's requests, except for the few that lead
//! from one version to the next. DESIGN.md has the rules.

mod replay;
pub(crate) mod trial;

pub use crate::storage::reading::{committed_version, rehearse};
pub use replay::replay_main;
pub use trial::Standing;

use crate::codec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file;
use thermidor_model::NodeId;
use thermidor_model::state::FORMAT;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[display("{format}.{round}")]
pub struct Version {
    /// The format of the state. Each release has its own.
    pub format: u32,
    /// How often the home has switched between programs of this format.
    pub round: u32,
}

impl Version {
    /// Stands for all releases up to 0.2.0, which name no version, and whose logs only `migrate` replays.
    pub const FROZEN: Self = Self { format: thermidor_migrate::LAST_FROZEN, round: 0 };

    /// The version of this program when it runs on that data folder.
    pub fn of_this_program(data: &Path) -> io::Result<Self> {
        let written = VersionFile::read(data)?.map(|file| file.version);
        Ok(written.filter(|version| version.format == FORMAT).unwrap_or(Self { format: FORMAT, round: 0 }))
    }

    /// The version after a switch to a program of that format.
    pub fn next(self, format: u32) -> Self {
        Self { format, round: if format == self.format { self.round + 1 } else { 0 } }
    }

    pub(crate) fn frozen() -> Self {
        Self::FROZEN
    }

    pub(crate) fn is_frozen(&self) -> bool {
        *self == Self::FROZEN
    }
}

/// Which version the processes of this machine have when they start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionFile {
    pub version: Version,
    /// The members that must be ready before the home begins with this version.
    pub participants: BTreeSet<NodeId>,
}

impl VersionFile {
    fn path(data: &Path) -> PathBuf {
        data.join("version.json")
    }

    pub fn read(data: &Path) -> io::Result<Option<Self>> {
        let path = Self::path(data);
        let read =
            || Ok(durable_file::read_if_there(&path)?.map(|bytes| codec::decode(&bytes)).transpose()?);
        read().map_err(|e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display())))
    }

    pub fn write(&self, data: &Path) -> io::Result<()> {
        durable_file::write_atomic(&Self::path(data), &codec::encode(self)?)
    }

    pub fn remove(data: &Path) -> io::Result<()> {
        durable_file::remove_if_there(&Self::path(data))?;
        durable_file::sync_dir(data)
    }
}

/// Returns the path of the copy of the program that writes the log. The next release has that copy replay the log.
pub fn kept_program(data: &Path) -> PathBuf {
    data.join("program")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_counted_within_one_format() {
        let data = tempfile::tempdir().unwrap();
        let with_file = |version| {
            VersionFile { version, participants: BTreeSet::new() }.write(data.path()).unwrap();
            Version::of_this_program(data.path()).unwrap()
        };
        let first = Version::of_this_program(data.path()).unwrap();
        assert_eq!(first, Version::FROZEN.next(FORMAT));
        assert_eq!(with_file(first.next(FORMAT)), Version { format: FORMAT, round: 1 });
        assert_eq!(with_file(Version { format: FORMAT - 1, round: 7 }), first, "it was replaced by hand");
    }
}

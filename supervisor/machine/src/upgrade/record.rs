//! The files of an upgrade, in `DATA/upgrade`. They let it go on after a power cut. The staged and the running program
//! both read them, so only optional fields may be added.

use super::dpkg;
use anyhow::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use thermidor_api::upgrade::{Phase, Progress};
use thermidor_host::durable_file::{make_dir, read_if_there, write_atomic};
use thermidor_host::paths::Paths;
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::version::Version;

/// The last switch on this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchRecord {
    pub progress: Progress,
    pub locations: ProgramLocations,
    /// The version of the package that ran before, if it was one.
    pub previous: Option<String>,
    /// Whether the staged program is the one that runs. Then there is nothing to do unless the other members are ahead.
    pub runs_already: bool,
    pub from: Version,
    pub to: Version,
    /// How long the services may take to stop, in seconds.
    #[serde(rename = "patience_s")]
    pub stop_timeout_s: u64,
    /// The members that switch together.
    pub participants: BTreeSet<NodeId>,
    /// The names of all members. They are kept here because a daemon on trial does not report them.
    #[serde(default)]
    pub names: BTreeMap<NodeId, String>,
    /// The services that no person had stopped, until they are started again.
    pub services: BTreeMap<ServiceName, PausedService>,
    /// Whether the home has an event about the result of this switch.
    pub reported: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramLocations {
    pub staged: PathBuf,
    /// The file that the units run.
    pub installed: PathBuf,
    /// The socket of the container engine.
    pub engine: PathBuf,
}

/// A service that is stopped for the switch, and started afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedService {
    /// The service's epoch before the stop. If it has a higher one, it may have been started, and stopped by a person.
    pub epoch: u64,
    /// Mail stops last and starts first.
    pub is_mail: bool,
    /// The parts to start, if a person had stopped others.
    pub parts: Option<BTreeSet<String>>,
}

/// An order to install [`new_package`]. It is removed when apt has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallOrder {
    pub version: String,
    #[serde(rename = "patience_s")]
    pub stop_timeout_s: u64,
    pub left_out: BTreeSet<String>,
}

pub fn folder(paths: &Paths) -> PathBuf {
    paths.data.join("upgrade")
}

pub fn new_package(paths: &Paths) -> PathBuf {
    folder(paths).join("new.deb")
}

/// The package of the version that runs, for members that were off. dpkg may have a later one by the time they return.
pub fn running_package(paths: &Paths) -> PathBuf {
    folder(paths).join("running.deb")
}

/// Returns the path of the file with the switcher's output.
pub fn log(paths: &Paths) -> PathBuf {
    folder(paths).join("log")
}

impl ProgramLocations {
    pub fn of_package(engine: &Path) -> Self {
        Self { staged: dpkg::STAGED_PROGRAM.into(), installed: dpkg::PROGRAM.into(), engine: engine.into() }
    }
}

impl SwitchRecord {
    pub fn read(paths: &Paths) -> Result<Option<Self>> {
        read_json(&paths.switch_record())
    }

    pub fn write(&self, paths: &Paths) -> Result<()> {
        write_json(paths, &paths.switch_record(), self)
    }

    /// The version of the package that this machine runs while its processes have that version.
    pub fn package_at(&self, version: Version) -> Option<&String> {
        if version >= self.to { self.progress.release.package.as_ref() } else { self.previous.as_ref() }
    }

    /// Whether the home must do without its tie-breaker now. While the tie-breaker is armed both radiators vote, so
    /// neither could be left out.
    pub fn disarms_tie_breaker(&self) -> bool {
        let Progress { phase, left_out, .. } = &self.progress;
        phase.is_under_way() || (*phase == Phase::Ready && !left_out.is_empty())
    }
}

impl InstallOrder {
    pub fn path(paths: &Paths) -> PathBuf {
        folder(paths).join("order.json")
    }

    pub fn read(paths: &Paths) -> Result<Option<Self>> {
        read_json(&Self::path(paths))
    }

    pub fn write(&self, paths: &Paths) -> Result<()> {
        write_json(paths, &Self::path(paths), self)
    }
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let read = || anyhow::Ok(read_if_there(path)?.map(|text| serde_json::from_slice(&text)).transpose()?);
    read().with_context(|| format!("can't read {}", path.display()))
}

pub(super) fn write_json(paths: &Paths, path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(value)?;
    let write = || {
        make_dir(&folder(paths))?;
        write_atomic(path, &bytes)
    };
    write().with_context(|| format!("can't write {}", path.display()))
}

//! The steps of `thermidor upgrade`, and what members report to one another about a switch of versions. Programs of
//! different releases exchange these, from 0.2.0 on, so only optional fields may be added.

use crate::CommandError;
use crate::format::listed;
use crate::response::requests;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;
use thermidor_host::paths::Paths;

/// The error of a step for a member that can't be reached.
pub const NO_ANSWER: &str = "it does not answer";

requests! {
    /// What a member is asked to do.
    #[serde(rename_all = "kebab-case")]
    pub enum UpgradeStep {
        /// What is installed and what runs.
        Inspect -> Software,
        /// Stores a part of a package file of the machine on which the command runs. The answer is the next offset.
        Receive { file: PathBuf, offset: u64 } -> u64,
        /// Starts to install the package that was received, which stages its program.
        Install {
            /// BLAKE3 of the package, hex.
            hash: String,
            /// How long the services may take to stop.
            #[serde(rename = "patience_s")]
            stop_timeout_s: u64,
            /// The members for which the home does not wait.
            #[serde(default)]
            left_out: BTreeSet<String>,
        } -> (),
        /// Tells a member for its `status` that a staged version waits.
        Announce { release: Release, obstacle: Obstacle } -> (),
        /// Records the result of the last switch as an event, unless that was done.
        Report -> (),
    }
}

/// The Thermidor of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Software {
    /// What dpkg has installed, which may only be staged; `None` if the program does not come from the package.
    pub package: Option<InstalledPackage>,
    /// The release that the member's daemon runs. Version 0.2.0 does not report it.
    #[serde(default)]
    pub running: Option<Release>,
    /// Set while apt installs a package that was sent. 0.2.0 keeps it afterwards.
    pub installation: Option<Installation>,
    /// The member's last switch. Read it with [`Self::progress`], because 0.2.0 has it elsewhere.
    #[serde(default)]
    pub switch: Option<Progress>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledPackage {
    pub version: String,
    pub architecture: String,
    /// Whether `apt-mark hold` keeps it at this version.
    pub held: bool,
    /// Whether dpkg has finished installing it.
    pub complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installation {
    pub version: String,
    /// The version before.
    pub previous: String,
    pub stage: InstallationStage,
}

/// Only 0.2.0 has other stages than the first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstallationStage {
    Installing,
    RollingBack {
        #[serde(rename = "why")]
        reason: String,
    },
    Done,
    RolledBack {
        #[serde(rename = "why")]
        reason: String,
    },
    Failed {
        #[serde(rename = "why")]
        reason: String,
        rollback: String,
    },
}

/// A program, whatever its architecture is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub commit: String,
    /// The version of its package, if it came in one.
    pub package: Option<String>,
}

/// How far a member is with the switch to a staged program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub release: Release,
    pub phase: Phase,
    /// The members for which this member does not wait.
    pub left_out: BTreeSet<String>,
    /// Why it stays [`Phase::Ready`].
    pub obstacle: Option<Obstacle>,
}

/// The phases of a switch on one member, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The staged program migrates a copy of the state and builds its images.
    Rehearsing,
    /// It waits for the other members.
    Ready,
    /// It has recorded which services run. None is stopped before all participants have done that.
    Armed,
    Stopping,
    /// The new program runs, and the home has not begun with it.
    Trial,
    /// The home has begun with the new program. The services are still to be started.
    Starting,
    Done,
    /// The previous program runs again. The services are still to be started.
    Returning {
        #[serde(rename = "why")]
        reason: String,
    },
    Failed {
        #[serde(rename = "why")]
        reason: String,
    },
}

/// Why the home does not switch yet. It names members, or else a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    NotStaged(Vec<String>),
    FailedOn(Vec<String>),
    NotReady(Vec<String>),
    NoMajority,
    /// Too few of the members that would switch have this service's data.
    DataElsewhere(String),
    /// A restore, an update or a command works on this service.
    Busy(String),
}

impl Software {
    /// Returns the member's last switch. Version 0.2.0 shows only its record of an installation, so the switcher puts
    /// the progress into that record.
    pub fn progress(&self) -> Option<Progress> {
        let carried = || serde_json::from_str(&self.installation.as_ref()?.previous).ok();
        self.switch.clone().or_else(carried)
    }

    /// Whether apt, or the installer of 0.2.0, is at work.
    pub fn is_installing(&self) -> bool {
        self.installation.as_ref().is_some_and(|installation| !installation.is_over())
    }
}

impl Installation {
    pub fn is_over(&self) -> bool {
        !matches!(self.stage, InstallationStage::Installing | InstallationStage::RollingBack { .. })
    }

    /// The record from which [`Software::progress`] reads this progress.
    pub fn carrying(progress: &Progress) -> serde_json::Result<Self> {
        let previous = serde_json::to_string(progress)?;
        Ok(Self { version: progress.release.to_string(), previous, stage: InstallationStage::Done })
    }
}

impl Release {
    /// Whether both are the same program. Members with and without the package may share a home.
    pub fn matches(&self, other: &Self) -> bool {
        let packages = self.package.as_ref().zip(other.package.as_ref());
        self.commit == other.commit && packages.is_none_or(|(own, others)| own == others)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.package.as_ref().unwrap_or(&self.commit))
    }
}

impl Phase {
    pub fn is_over(&self) -> bool {
        matches!(self, Self::Done | Self::Failed { .. })
    }

    /// Whether services may be stopped because of the switch.
    pub fn is_under_way(&self) -> bool {
        !self.is_over() && !matches!(self, Self::Rehearsing | Self::Ready)
    }

    /// Why the member has given this version up.
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Returning { reason } | Self::Failed { reason } => Some(reason),
            _ => None,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rehearsing => f.write_str("checks the data and builds the images"),
            Self::Ready => f.write_str("is ready"),
            Self::Armed | Self::Stopping => f.write_str("stops the services"),
            Self::Trial => f.write_str("starts the new version"),
            Self::Starting => f.write_str("starts the services"),
            Self::Done => f.write_str("runs the new version"),
            Self::Returning { reason } => write!(f, "goes back to the previous version: {reason}"),
            Self::Failed { reason } => write!(f, "keeps the previous version: {reason}"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotStaged(members) => write!(f, "it is not installed on {}", listed(members)),
            Self::FailedOn(members) => write!(f, "it has failed on {}", listed(members)),
            Self::NotReady(members) => {
                write!(f, "the new version is still being prepared on {}", listed(members))
            }
            Self::NoMajority => f.write_str("too few voters are on and have it"),
            Self::DataElsewhere(service) => {
                write!(f, "too few of the members that have it hold the data of {service}")
            }
            Self::Busy(service) => write!(f, "a restore, an update or a command works on {service}"),
        }
    }
}

/// Fails while this machine switches between versions. Its daemon restarts then, and the services that ran are
/// started again.
pub fn ensure_not_switching(paths: &Paths) -> Result<(), CommandError> {
    #[derive(Deserialize)]
    struct Record {
        progress: Progress,
    }

    let path = paths.switch_record();
    let unreadable = |error: &dyn fmt::Display| {
        CommandError::new(format!("can't read {}: {error}", path.display()))
            .with_hint("it records the last switch of versions. If none is under way, delete it")
    };
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        // Most machines have no record, and only root can read one.
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(()),
        Err(e) => return Err(unreadable(&e)),
    };

    let Record { progress } = serde_json::from_slice(&bytes).map_err(|e| unreadable(&e))?;
    if !progress.phase.is_under_way() {
        return Ok(());
    }

    let text =
        format!("the home is switching to version {}: this machine {}", progress.release, progress.phase);
    Err(CommandError::new(text)
        .with_hint("try again in a minute. If it takes longer, `journalctl -u 'thermidor*'` shows why"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_finds_no_daemon_during_a_switch_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let paths = Paths { data: folder.path().into(), run: folder.path().into() };
        std::fs::create_dir(folder.path().join("upgrade")).unwrap();
        let error_in = |phase| {
            let release = Release { commit: "abc".into(), package: Some("2.0".into()) };
            let progress = Progress { release, phase, left_out: BTreeSet::new(), obstacle: None };
            std::fs::write(paths.switch_record(), serde_json::json!({ "progress": progress }).to_string())
                .unwrap();
            crate::client::call(&paths, crate::request::Status).unwrap_err().to_string()
        };

        assert_eq!(
            error_in(Phase::Trial),
            "the home is switching to version 2.0: this machine starts the new version"
        );
        assert!(
            !error_in(Phase::Ready).contains("switching") && !error_in(Phase::Done).contains("switching")
        );

        std::fs::write(paths.switch_record(), "{").unwrap();
        assert!(ensure_not_switching(&paths).unwrap_err().to_string().starts_with("can't read"));
        std::fs::remove_file(paths.switch_record()).unwrap();
        ensure_not_switching(&paths).unwrap();
    }

    #[test]
    fn the_progress_of_a_member_with_the_rolling_installer_is_read_from_its_record() {
        let answer = |previous: &str| -> Software {
            let installation = serde_json::json!({ "version": "2.0", "previous": previous, "stage": "done" });
            let answer = serde_json::json!({ "package": null, "outdated": [], "installation": installation });
            serde_json::from_value(answer).unwrap()
        };
        assert_eq!(answer("0.2.0").progress(), None);

        let release = Release { commit: "abc".into(), package: Some("2.0".into()) };
        let progress = Progress { release, phase: Phase::Ready, left_out: BTreeSet::new(), obstacle: None };
        assert_eq!(answer(&Installation::carrying(&progress).unwrap().previous).progress(), Some(progress));
    }
}

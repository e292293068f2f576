//! The steps of `thermidor upgrade`. The command and the daemons run different versions meanwhile, so only optional
//! fields may be added here.

use crate::answer::requests;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use thermidor_model::telemetry::Readiness;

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
        /// Starts to install the package that was received; [`Software::installation`] shows how that goes.
        Install {
            /// BLAKE3 of the package, hex.
            hash: String,
            /// How long the new version may take to become healthy, s.
            patience_s: u64,
        } -> (),
        /// Restarts the first of [`Software::outdated`].
        RestartOutdated -> (),
        /// Records the result of the last installation as an event, unless that was done.
        Report -> (),
    }
}

/// The Thermidor of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Software {
    /// `None`: its program does not come from the package.
    pub package: Option<InstalledPackage>,
    /// What still runs a program that was replaced: `the daemon`, `the guard`, `the ingress`, names of services.
    /// A service is listed only once it could start again at once.
    pub outdated: Vec<String>,
    /// The services that can't change to this version yet, mostly because their new image is missing, and why.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unready: BTreeMap<String, Readiness>,
    /// The ids of the processes `daemon`, `guard` and `ingress` that run.
    pub processes: BTreeMap<String, i32>,
    /// The last installation by `thermidor upgrade`.
    pub installation: Option<Installation>,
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstallationStage {
    /// The new version is being installed, or is on trial.
    Installing,
    /// The new version failed, and the previous one is being put back.
    RollingBack {
        why: String,
    },
    Done,
    /// The previous version runs, as before.
    RolledBack {
        why: String,
    },
    /// Neither version became healthy.
    Failed {
        why: String,
        rollback: String,
    },
}

impl Software {
    /// The unready services whose first attempt is still under way, and what is being done.
    pub fn preparing(&self) -> impl Iterator<Item = (&String, &String)> {
        self.unready.iter().filter_map(|(service, ready)| match ready {
            Readiness::Preparing(what) => Some((service, what)),
            _ => None,
        })
    }

    /// Those for which an attempt has failed, and why.
    pub fn failed(&self) -> impl Iterator<Item = (&String, &String)> {
        self.unready.iter().filter_map(|(service, ready)| match ready {
            Readiness::Failed(why) => Some((service, why)),
            _ => None,
        })
    }
}

impl Installation {
    pub fn is_over(&self) -> bool {
        !matches!(self.stage, InstallationStage::Installing | InstallationStage::RollingBack { .. })
    }

    /// One sentence about it on this member.
    pub fn describe(&self, member: &str) -> String {
        let Self { version, previous, stage } = self;
        match stage {
            InstallationStage::Installing => format!("{member} is installing version {version}"),
            InstallationStage::RollingBack { why } => {
                format!("version {version} failed on {member} ({why}); it is going back to {previous}")
            }
            InstallationStage::Done => format!("{member} was upgraded from version {previous} to {version}"),
            InstallationStage::RolledBack { why } => {
                format!("version {version} failed on {member} ({why}); it runs {previous} again")
            }
            InstallationStage::Failed { why, rollback } => format!(
                "version {version} failed on {member} ({why}), and going back to {previous} failed too ({rollback})"
            ),
        }
    }
}

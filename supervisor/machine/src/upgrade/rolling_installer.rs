//! The switcher beside a daemon of 0.2.0 or older. Such a daemon knows only its installer's record: it shows that
//! record to the other members, and notifies the home of a failure in it.

use super::home;
use super::record::{self, SwitchRecord, read_json, write_json};
use crate::membership::is_locked;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use thermidor_api::upgrade::{Installation, InstallationStage, Phase};
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::paths::Paths;
use thermidor_raft::version::Version;

#[derive(Serialize, Deserialize)]
struct InstallationRecord {
    installation: Installation,
    #[serde(rename = "patience_s")]
    stop_timeout_s: u64,
    feature_level: u32,
    reported: bool,
}

fn path(paths: &Paths) -> PathBuf {
    record::folder(paths).join("installation.json")
}

/// Whether the old daemon's installer runs, or will go on after a power cut. It would take a restart for a failure.
pub fn is_at_work(paths: &Paths) -> bool {
    let last = read_json::<InstallationRecord>(&path(paths)).ok().flatten();
    is_locked(&paths.run.join("installer.lock")) || last.is_some_and(|last| !last.installation.is_over())
}

/// Writes the switch's progress into the installer's record, so that an old daemon shows it.
pub fn publish(paths: &Paths, switch: &SwitchRecord) -> Result<()> {
    if switch.from != Version::FROZEN || is_at_work(paths) {
        return Ok(());
    }

    match &switch.progress.phase {
        Phase::Done => return Ok(remove_if_there(&path(paths)).map(drop)?),
        Phase::Failed { reason } if !switch.reported => {
            let failure = Installation {
                version: switch.progress.release.to_string(),
                previous: switch.previous.clone().unwrap_or_else(|| "the previous version".into()),
                stage: InstallationStage::RolledBack { reason: reason.clone() },
            };
            write(paths, failure, false)?;
            // If this fails the record stays, and the daemon reports it later.
            home::report(paths)?;
        }
        _ => {}
    }

    write(paths, Installation::carrying(&switch.progress)?, true)
}

fn write(paths: &Paths, installation: Installation, reported: bool) -> Result<()> {
    let feature_level = Version::FROZEN.format;
    write_json(
        paths,
        &path(paths),
        &InstallationRecord { installation, stop_timeout_s: 0, feature_level, reported },
    )
}

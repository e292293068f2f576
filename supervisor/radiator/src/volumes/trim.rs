//! Frees the blocks that a volume's file system no longer uses, on request, on the radiator where it is mounted.

use super::super::command_support::find_volume;
use super::OrderError;
use crate::member_call::{MemberCall, call};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::status::Trimmed;
use thermidor_host::paths::Paths;
use thermidor_model::{State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::VolumeControl;

const TRIM_TIMEOUT: Duration = Duration::from_secs(50);

/// A request to trim a volume. The response is the number of bytes that were freed.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrimVolume(VolumeName);

impl MemberCall for TrimVolume {
    const NAME: &'static str = "trim";
    type Response = u64;
}

/// Handles the request of another member.
pub async fn handle(paths: &Paths, TrimVolume(volume): TrimVolume) -> Result<u64, OrderError> {
    Ok(VolumeControl::new(&paths.run, volume).trim().await?)
}

/// Trims a volume and returns a [`Trimmed`].
pub async fn trim(node: &Node, state: &State, volume: &VolumeName) -> Result<Trimmed, CommandError> {
    let record = find_volume(state, volume)?;
    if record.driver.is_folder() {
        let reason = format!("{volume} is {}: deleting a file there frees its space at once", record.driver);
        return Err(CommandError::new(reason));
    }
    let Some(active) = record.active else {
        return Err(CommandError::advised(
            format!("{volume} is not mounted, because its service is not running"),
            ": ",
            "see `thermidor status`",
        ));
    };

    let radiator = state.name_of(active);
    let freed = call(node, active, &TrimVolume(volume.clone()), TRIM_TIMEOUT).await;
    let bytes = freed.map_err(|e| CommandError::from(e).context(&radiator))?;
    Ok(Trimmed { radiator, bytes })
}

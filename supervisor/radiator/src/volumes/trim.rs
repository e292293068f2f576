//! Frees the blocks that a volume's file system no longer uses, on request, on the radiator where it is mounted.

use super::super::command_support::find_volume;
use bytes::Bytes;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::status::Trimmed;
use thermidor_host::paths::Paths;
use thermidor_model::{State, VolumeName};
use thermidor_raft::Node;
use thermidor_volume::control::{ControlError, VolumeControl};

/// How long the caller waits before it gets a time-out error.
const TRIM_MAX: Duration = Duration::from_secs(50);

/// Answers a request of another member: the bytes that were freed.
pub async fn answer(paths: &Paths, body: Bytes) -> Result<Bytes, String> {
    let volume: VolumeName = serde_json::from_slice(&body).map_err(|e| e.to_string())?;
    let bytes = VolumeControl::new(&paths.run, volume).trim().await.map_err(|e| match e {
        ControlError::Refused { why, .. } => why.to_string(),
        other => other.to_string(),
    })?;
    serde_json::to_vec(&bytes).map(Bytes::from).map_err(|e| e.to_string())
}

/// Trims a volume and returns a [`Trimmed`].
pub async fn trim(node: &Node, state: &State, volume: &VolumeName) -> Result<Trimmed, CommandError> {
    let record = find_volume(state, volume)?;
    if record.driver.is_folder() {
        let why = format!("{volume} is {}: deleting a file there frees its space at once", record.driver);
        return Err(CommandError::new(why));
    }
    let Some(active) = record.active else {
        return Err(CommandError::new(format!(
            "{volume} is not mounted, because its service is not running: see `thermidor status`"
        )));
    };
    let radiator = state.name_of(active);
    let refused = |words: String| CommandError::new(format!("{radiator}: {words}"));
    let asked = serde_json::to_vec(volume).map_err(|e| refused(e.to_string()))?;
    let said = node.call(active, "trim", asked.into(), TRIM_MAX).await;
    let said = said.map_err(|e| refused(e.to_string()))?;
    let bytes = serde_json::from_slice(&said).map_err(|e| refused(e.to_string()))?;
    Ok(Trimmed { radiator, bytes })
}

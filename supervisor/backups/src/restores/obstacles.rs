//! The errors of a restore that are told apart by their type, first when they are recorded and then by the web page.

use super::find_snapshot::ChoiceNeeded;
use thermidor_backup::restic::ResticError;
use thermidor_model::name::HomeName;
use thermidor_model::restore::Obstacle;
use thermidor_model::restore_result::SearchSummary;

/// The wanted backup is, or may be, at places that can't be asked.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct PlacesAway {
    pub places: Vec<HomeName>,
    pub message: String,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoRoom(pub String);

/// All backups were searched, and they have nothing that is missing here. The restore then ends successfully.
#[derive(Debug, thiserror::Error)]
#[error("nothing was missing")]
pub(super) struct NothingMissing(pub SearchSummary);

pub(super) fn obstacle_of(error: &anyhow::Error) -> Option<Obstacle> {
    if let Some(PlacesAway { places, .. }) = error.downcast_ref() {
        (!places.is_empty()).then(|| Obstacle::Places(places.clone()))
    } else if error.is::<NoRoom>() {
        Some(Obstacle::Room)
    } else if error.is::<ChoiceNeeded>() {
        Some(Obstacle::Choice)
    } else {
        matches!(error.downcast_ref(), Some(ResticError::Damaged(_))).then_some(Obstacle::Damage)
    }
}

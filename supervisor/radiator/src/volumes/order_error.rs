//! Why a volume's process has not carried out what a person has asked for.

use thermidor_volume::control::{ControlError, Refused};

#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    /// The person has named the volume, so the text does not repeat it.
    #[error("{0}")]
    Refused(Refused),
    #[error("{0}")]
    Unreached(ControlError),
}

impl From<ControlError> for OrderError {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Refused { why, .. } => Self::Refused(why),
            other => Self::Unreached(other),
        }
    }
}

//! The errors that several commands of a radiator have.

use thermidor_api::CommandError;
use thermidor_volume::control::{ControlError, Refused};

pub(crate) fn not_on_a_witness() -> CommandError {
    CommandError::advised("a witness only votes", ": ", "run this on a radiator")
}

/// Converts the error of an order to a volume's process. The command has named the volume already.
pub(crate) fn order_error(error: ControlError) -> CommandError {
    match error {
        ControlError::Refused { reason: Refused::Advised { text, hint }, .. } => {
            CommandError::advised(text, ": ", hint)
        }
        ControlError::Refused { reason, .. } => CommandError::new(reason.to_string()),
        other => CommandError::new(other.to_string()),
    }
}

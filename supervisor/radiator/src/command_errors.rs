//! The errors that several commands of a radiator have.

use thermidor_api::CommandError;

pub(crate) fn not_on_a_witness() -> CommandError {
    CommandError::advised("a witness only votes", ": ", "run this on a radiator")
}

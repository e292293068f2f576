//! The sentences for events about restores and recoveries.

use super::Wording;
use thermidor_model::event::RestoreEvent;

pub(super) fn wording(event: &RestoreEvent) -> Wording {
    match *event {}
}

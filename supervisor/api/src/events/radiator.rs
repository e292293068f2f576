//! The sentences for events about what a radiator observes on its own machine.

use super::Wording;
use thermidor_model::event::RadiatorEvent;

pub(super) fn wording(event: &RadiatorEvent) -> Wording {
    match *event {}
}

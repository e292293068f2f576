//! The sentences for events about heating.

use super::Wording;
use thermidor_model::event::HeatEvent;

pub(super) fn wording(event: &HeatEvent) -> Wording {
    match *event {}
}

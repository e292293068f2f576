//! The sentences for events about updates of services and of Thermidor.

use super::Wording;
use thermidor_model::event::UpdateEvent;

pub(super) fn wording(event: &UpdateEvent) -> Wording {
    match *event {}
}

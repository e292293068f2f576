//! The sentences for events about where services run.

use super::Wording;
use thermidor_model::event::ServiceEvent;

pub(super) fn wording(event: &ServiceEvent) -> Wording {
    match *event {}
}

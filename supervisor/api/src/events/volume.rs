//! The sentences for events about volumes and their replicas.

use super::Wording;
use thermidor_model::event::VolumeEvent;

pub(super) fn wording(event: &VolumeEvent) -> Wording {
    match *event {}
}

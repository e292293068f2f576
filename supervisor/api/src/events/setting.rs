//! The sentences for events about what the household sets by hand: modes, targets and the heat.

use super::Wording;
use thermidor_model::event::SettingEvent;

pub(super) fn wording(event: &SettingEvent) -> Wording {
    match *event {}
}

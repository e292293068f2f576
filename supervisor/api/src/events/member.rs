//! The sentences for events about the home's members, keys and declaration.

use super::Wording;
use thermidor_model::event::MemberEvent;

pub(super) fn wording(event: &MemberEvent) -> Wording {
    match *event {}
}

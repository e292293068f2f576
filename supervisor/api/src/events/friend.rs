//! The sentences for events about friends and the recovery kit.

use super::Wording;
use thermidor_model::event::FriendEvent;

pub(super) fn wording(event: &FriendEvent) -> Wording {
    match *event {}
}

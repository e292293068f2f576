//! The sentences for events about mail.

use super::Wording;
use thermidor_model::event::MailEvent;

pub(super) fn wording(event: &MailEvent) -> Wording {
    match *event {}
}

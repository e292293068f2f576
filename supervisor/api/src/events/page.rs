//! The sentences for events about the web page.

use super::Wording;
use thermidor_model::event::PageEvent;

pub(super) fn wording(event: &PageEvent) -> Wording {
    match *event {}
}

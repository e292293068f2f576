//! The sentences for events about sites, their names and their certificates.

use super::Wording;
use thermidor_model::event::SiteEvent;

pub(super) fn wording(event: &SiteEvent) -> Wording {
    match *event {}
}

//! The sentences for events about backups.

use super::Wording;
use thermidor_model::event::BackupEvent;

pub(super) fn wording(event: &BackupEvent) -> Wording {
    match *event {}
}

//! What the daily deletion must keep of a subject's backups.

use super::wanted::declared;
use thermidor_api::format::timestamp;
use thermidor_backup::restic::RetentionPolicy;
use thermidor_model::backup::{HOME_EVERY_MS, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::state::State;

pub(super) fn policy(state: &State, subject: &Subject, at: &HomeName) -> RetentionPolicy {
    let awaits_export =
        *subject != Subject::HomeItself && !state.backup_record(&Subject::HomeItself, at).old_keys.is_empty();
    RetentionPolicy {
        before: lost_at(state, subject).and_then(timestamp),
        pause_max_ms: state.is_place(at).then(|| longest_pause_ms(state, subject)),
        old_keys: state.is_place(at) && (awaits_export || state.accepts_only_old_kit(at)),
        ..RetentionPolicy::default()
    }
}

/// The longest time between two backups that the schedule explains. `windows:` may add a day.
fn longest_pause_ms(state: &State, subject: &Subject) -> u64 {
    let own = declared(state).find(|(name, _)| name.as_str() == subject.as_str());
    own.map_or(HOME_EVERY_MS, |(_, spec)| spec.every_ms) + 24 * 3_600_000
}

/// Until when backups contained what a service has not got back since the home was recovered.
pub(super) fn lost_at(state: &State, subject: &Subject) -> Option<UnixMs> {
    let Subject::Service(service) = subject else { return None };
    state.unrestored_since(service)
}

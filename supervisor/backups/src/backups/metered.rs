//! How much the test restores from a bucket may download. They can all fall on one day, for which Backblaze gives 1
//! GB, and the backups of that day need the rest.

use super::wanted::declared;
use thermidor_model::backup::Subject;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::state::State;

/// The smallest services are restored as a whole, as long as they have at most this many bytes together.
const WHOLE_SERVICES_MAX: u64 = 256 << 20;
/// Of each other service, random files of this many bytes are restored.
const SAMPLE_MAX: u64 = 16 << 20;

/// Returns how many bytes a test restore may download, or `None` if the place is no bucket.
pub(super) fn test_restore_budget(state: &State, subject: &Subject, place: &HomeName) -> Option<u64> {
    let PlaceKind::S3 { .. } = state.backup_place(place)?.address.kind() else { return None };
    let sized =
        |subject: Subject| (state.backup_record(&subject, place).size.map_or(0, |size| size.bytes), subject);

    let own = sized(subject.clone());
    let at_place = declared(state).filter(|(_, backup)| backup.to.contains(place));
    let sizes = at_place.map(|(service, _)| sized(Subject::Service(service.clone())));
    let with_smaller: u64 = sizes.filter(|other| *other <= own).map(|(bytes, _)| bytes).sum();

    // A service that is restored as a whole has some room for files that restic counts differently.
    Some(if with_smaller <= WHOLE_SERVICES_MAX { own.0 + SAMPLE_MAX } else { SAMPLE_MAX })
}

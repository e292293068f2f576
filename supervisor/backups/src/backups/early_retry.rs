//! Notices that the cause of a failed backup has ended, so that the next attempt need not wait for up to six hours.
//!
//! Only what is harmless to repeat is probed. A refused login is not, because a server may ban whoever keeps trying.

use super::Backups;
use super::wanted::{backup_candidates, wanted_backups};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_backup::place::PlaceError;
use thermidor_backup::schedule::JobKey;
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_host::clock::unix_ms;
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::State;
use thermidor_model::backup::{BackupFailure, BackupRecord, FailureEnds, Subject};
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::place_fault::PlaceFault;
use thermidor_worker::{Stopped, Worker};

const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// Free space that grows by less than this many bytes is noise.
const ROOM_STEP: u64 = 64 << 20;
/// The same threshold for this radiator's disk, which many programs write to.
const OWN_ROOM_STEP: u64 = 1 << 30;

/// When causes of failures were last seen to end.
#[derive(Debug, Default)]
pub struct EndedCauses {
    at_places: BTreeMap<HomeName, UnixMs>,
    /// When this radiator's disk last gained room.
    here: Option<UnixMs>,
}

impl EndedCauses {
    /// Ends the retry delays of the failures that are older than a change which may have helped.
    pub(super) fn end_retry_delays(
        &self,
        state: &State,
        records: &mut BTreeMap<JobKey, BackupRecord>,
        now: UnixMs,
    ) {
        for ((_, place), record) in records {
            let changes = [state.applied_ms, self.here, self.at_places.get(place).copied()];
            // A change that a wrong clock has dated in the future would end every delay until then.
            let Some(changed) = changes.into_iter().flatten().filter(|at| *at <= now).max() else { continue };

            // A test that has found the backup bad would fetch everything again for the same result.
            let test = record.test_restore.as_mut().and_then(|test| test.failure.as_mut());
            let test = test.filter(|failure| failure.ends == FailureEnds::ByItself);
            for failure in record.failure.iter_mut().chain(test).filter(|failure| failure.at < changed) {
                // The retry delay counts from this time.
                failure.at = 0;
            }
        }
    }
}

/// What earlier probes of a place or a disk have found.
#[derive(Debug, Default)]
struct ProbeHistory {
    /// The least free space since the last improvement. `None` if the place could not be used.
    room: Option<u64>,
    /// Whether the place has failed in a way that must not be repeated, as by refusing the login.
    has_other_fault: bool,
}

impl ProbeHistory {
    /// Records the free space, which is `None` if the place can't be used. Returns whether that is a reason to try
    /// again. Only a change is, so that a place which responds and still fails is not tried all the time.
    fn has_improved(&mut self, room: Option<u64>, step: u64) -> bool {
        let has_improved =
            room.is_some_and(|now| self.room.is_none_or(|least| now > least.saturating_add(step)));
        self.room = if has_improved { room } else { self.room.min(room) };
        has_improved
    }
}

/// Probes this radiator's disk and the places at which backups fail, and records each improvement in the queue.
pub(super) struct EarlyRetryProber {
    backups: Backups,
    places: BTreeMap<HomeName, ProbeHistory>,
    own_disk: ProbeHistory,
}

impl EarlyRetryProber {
    pub fn new(backups: Backups) -> Self {
        Self { backups, places: BTreeMap::new(), own_disk: ProbeHistory::default() }
    }

    fn probe_own_disk(&mut self) {
        match DiskSpace::of(&self.backups.paths.data) {
            Ok(space) => {
                let is_known = self.own_disk.room.is_some();
                if self.own_disk.has_improved(Some(space.free), OWN_ROOM_STEP) && is_known {
                    self.backups.queue.lock().ended_causes.here = Some(unix_ms());
                }
            }
            Err(e) => tracing::debug!("can't read the free space for backups: {e}"),
        }
    }

    async fn probe_place(&mut self, place: &HomeName) {
        let probed = self.places.entry(place.clone()).or_default();
        if probed.has_other_fault {
            return;
        }

        let room = free_bytes_at(&self.backups, place).await.unwrap_or_else(|e| {
            tracing::debug!(%place, "it still can't be used: {e:#}");
            let fault = e.chain().find_map(|cause| cause.downcast_ref::<PlaceError>()?.fault());
            probed.has_other_fault = fault.is_some_and(|fault| !is_harmless_to_repeat(fault));
            None
        });

        // A real attempt records that other fault, so that `status` names it.
        if probed.has_improved(room, ROOM_STEP) || probed.has_other_fault {
            self.backups.queue.lock().ended_causes.at_places.insert(place.clone(), unix_ms());
        }
    }
}

impl Worker for EarlyRetryProber {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "backup-early-retry"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let node = self.backups.node.clone();
        let state = node.state().borrow();
        let busy: BTreeSet<_> =
            self.backups.queue.lock().running.keys().map(|(_, place)| place.clone()).collect();

        // A task frees what it has used when it ends, which is no news.
        if busy.is_empty() {
            self.probe_own_disk();
        }

        let leader = node.leadership().borrow().leader;
        let is_mine = |subject: &Subject| {
            backup_candidates(&state, subject, leader, &BTreeSet::new()).contains(&node.id())
        };
        let failing = worth_probing(&state, is_mine);
        self.places.retain(|place, _| failing.contains(place));
        for place in failing.difference(&busy) {
            self.probe_place(place).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        // A shared tick could come early, and probes connect to other people's servers.
        tokio::time::sleep(PROBE_INTERVAL).await;
        Ok(())
    }
}

/// The places and friends at which a backup that this radiator may make waits for something that a probe can see.
fn worth_probing(state: &State, is_mine: impl Fn(&Subject) -> bool) -> BTreeSet<HomeName> {
    let mut places = BTreeSet::new();
    for schedule in wanted_backups(state).into_iter().filter(|schedule| is_mine(&schedule.subject)) {
        for place in schedule.friends.iter().filter(|place| !state.is_spread(place)) {
            // Looking for a disk that is away in turn would keep the one in its place from sleeping.
            let is_away = |disk| state.is_away_in_turn(&schedule.subject, disk);
            let is_replaced = is_away(place) && !state.disks_in_turn(place).into_iter().all(is_away);

            let failure = state.backup_record(&schedule.subject, place).failure;
            if !is_replaced && failure.is_some_and(|failure| can_be_probed(&failure, state.is_place(place))) {
                places.insert(place.clone());
            }
        }
    }
    places
}

fn can_be_probed(failure: &BackupFailure, is_place: bool) -> bool {
    match failure.place_fault {
        _ if failure.lacks_room() => true,
        Some(fault) => is_harmless_to_repeat(fault),
        None => !is_place && (failure.ends == FailureEnds::ByItself || failure.last_is_transient),
    }
}

fn is_harmless_to_repeat(fault: PlaceFault) -> bool {
    matches!(
        fault,
        PlaceFault::NotMounted | PlaceFault::RadiatorSilent | PlaceFault::Unreachable | PlaceFault::Full
    )
}

/// Returns the free bytes at a place, or 0 if they are unknown. Returns `None` if it accepts no backups yet.
async fn free_bytes_at(backups: &Backups, place: &HomeName) -> anyhow::Result<Option<u64>> {
    let connection = connect_to_vault(&backups.node, place).await?;
    if connection.read_only {
        return Ok(None);
    }
    Ok(Some(connection.free_bytes().await?.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::super::place_tests::{failed, home_with, unplugged};
    use super::super::wanted::records;
    use super::super::wanted::tests::home;
    use super::*;
    use thermidor_backup::place::PlaceError;
    use thermidor_backup::schedule::decide;

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn a_failed_backup_is_due_at_once_after_a_change_that_may_have_helped() {
        let is_due = |applied_ms, causes: EndedCauses| {
            let mut state = home_with(&[("far", "sftp:m@nas:/b")]);
            failed(&mut state, "far", NOW - 1000, &PlaceError::OtherHostKey);
            state.applied_ms = applied_ms;
            let mut records = records(&state);
            causes.end_retry_delays(&state, &mut records, NOW);
            let zone = thermidor_host::time_zone::get();
            decide(&wanted_backups(&state), &records, &BTreeSet::new(), 0, NOW, &zone)
                .iter()
                .all(|it| it.at <= NOW)
        };
        let back = |place, at| EndedCauses { at_places: [(home(place), at)].into(), here: None };

        assert!(is_due(Some(NOW), EndedCauses::default()));
        assert!(is_due(None, back("far", NOW)));
        assert!(is_due(None, EndedCauses { here: Some(NOW), ..EndedCauses::default() }));
        assert!(!is_due(Some(NOW - 2000), back("far", NOW - 2000)), "it has failed since");
        assert!(!is_due(Some(NOW + 5000), back("near", NOW)));
    }

    #[test]
    fn only_a_return_or_new_room_is_a_reason_to_try_again() {
        let mut probed = ProbeHistory::default();
        let found = [None, Some(50), Some(50), Some(5), Some(12), Some(40), None, Some(40)];
        let reasons = found.map(|room| probed.has_improved(room, 10));
        assert_eq!(reasons, [false, true, false, false, false, true, false, true]);
    }

    #[test]
    fn a_refused_login_is_not_probed() {
        let silent = PlaceError::RadiatorSilent { radiator: "cave".into(), path: "/mnt/usb".into() };
        for (error, count) in
            [(unplugged(), 1), (silent, 1), (PlaceError::Full, 1), (PlaceError::Denied("403".into()), 0)]
        {
            let mut state = home_with(&[("far", "/mnt/usb")]);
            failed(&mut state, "far", NOW, &error);
            assert_eq!(worth_probing(&state, |_| true).len(), count, "{error}");
        }
    }
}

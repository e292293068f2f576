//! Compares the replicas before e2fsck changes anything. If they agree on all that it reads, it would do the same on
//! each of them, so none has better metadata. The files' contents are left to the weekly search for bit rot.

use super::rehearsal::{Rehearsal, rehearse};
use super::{Repair, unfinished};
use crate::health::Obstacle;
use crate::primary::PrimaryView;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};
use thermidor_host::error_chain::chain;
use thermidor_model::scrub::ScrubRecord;
use thermidor_replication::PrimaryEvent;

/// How long the service stays down for a comparison that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// If so many rehearsals have each led to further bad blocks here, the disk has many, and everything is compared.
const REHEARSALS_MAX: usize = 8;

pub(super) struct Comparison {
    /// The extents in which the replicas still differ.
    pub differing: Vec<u64>,
    /// The bytes that e2fsck will overwrite, or why that is unknown.
    pub changes: Result<Vec<Range<u64>>, String>,
}

impl Repair<'_> {
    /// Repairs from other replicas what the evidence allows. `is_full` is how e2fsck will run.
    pub(super) fn compare_replicas(&self, is_full: bool) -> Result<Comparison, Obstacle> {
        let record = self.wait_for(|| self.primary.view().scrub).map_err(unfinished)?;
        if self.primary.view().in_sync.len() < 2 {
            return Ok(Comparison { differing: Vec::new(), changes: self.expected_changes(is_full) });
        }

        for _ in 0..REHEARSALS_MAX {
            let repairs = self.primary.view().own_repairs;
            let Ok(Rehearsal { mut extents, changes }) = self.rehearse(is_full) else { break };

            // Earlier findings may be out of date.
            extents.extend(record.open.keys());
            let record = self.compare_extents(extents)?;
            if record.open_more > 0 {
                // The record has no room for all findings, and only a pass counts them anew.
                break;
            }

            // A block that has come from another replica may lead e2fsck to further ones.
            if self.primary.view().own_repairs == repairs {
                return Ok(Comparison { differing: differing_extents(record), changes: Ok(changes) });
            }
        }

        let differing = differing_extents(self.compare_everything()?);
        Ok(Comparison { differing, changes: self.expected_changes(is_full) })
    }

    fn rehearse(&self, is_full: bool) -> Result<Rehearsal, String> {
        rehearse(self.image, self.primary, &self.attachment.paths, is_full)
            .map_err(|e| format!("a trial run of e2fsck has failed: {}", chain(&e)))
            .inspect_err(|reason| tracing::warn!(reason, "can't tell what the repair will touch"))
    }

    fn expected_changes(&self, is_full: bool) -> Result<Vec<Range<u64>>, String> {
        self.rehearse(is_full).map(|rehearsal| rehearsal.changes)
    }

    fn compare_extents(&self, extents: BTreeSet<u64>) -> Result<ScrubRecord, Obstacle> {
        tracing::info!(extents = extents.len(), "comparing the replicas' metadata");
        let before = self.primary.view().spot_check.requested;
        self.primary.enqueue(PrimaryEvent::SpotCheck(extents));
        self.wait_for_comparison(|view, _| {
            if view.spot_check.requested > before && view.spot_check.extents_left == 0 {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(view.spot_check.extents_left)
        })
    }

    /// Runs a whole pass of the search for bit rot.
    fn compare_everything(&self) -> Result<ScrubRecord, Obstacle> {
        let before = self.wait_for(|| self.primary.view().scrub).map_err(unfinished)?.pass;
        self.wait_for_comparison(|_, record| {
            // The event is ignored until a pass that a person has asked for has ended.
            if record.pass == before || (record.running && !record.is_requested) {
                self.primary.enqueue(PrimaryEvent::Check);
            }
            if record.pass > before && !record.running {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(record.next)
        })
    }

    /// Until the comparison has ended, `progress` returns a number that changes as it goes on.
    fn wait_for_comparison(
        &self,
        progress: impl Fn(&PrimaryView, &ScrubRecord) -> ControlFlow<(), u64>,
    ) -> Result<ScrubRecord, Obstacle> {
        let mut last_progress = 0;
        let mut last_change = Instant::now();
        let ended = self.wait_for(|| {
            let view = self.primary.view();
            let record = view.scrub.as_ref()?;
            let ControlFlow::Continue(now) = progress(&view, record) else { return Some(Ok(record.clone())) };
            if now != last_progress {
                last_progress = now;
                last_change = Instant::now();
            }

            if self.primary.since_last_pause(last_change.elapsed()) > STALL_TIMEOUT {
                return Some(Err(Obstacle::Unfinished("a replica is resyncing, or its disk hangs".into())));
            }
            None
        });
        ended.map_err(unfinished)?
    }
}

fn differing_extents(record: ScrubRecord) -> Vec<u64> {
    record.open.into_iter().filter(|(_, found)| found.groups.len() > 1).map(|(extent, _)| extent).collect()
}

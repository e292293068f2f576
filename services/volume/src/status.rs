//! Builds the status of a volume process.

use super::activity::Activity;
use super::control::{ReplicaView, Status};
use super::health::Health;
use super::io_threads::FULL;
use super::role::{Process, Role};
use std::collections::BTreeMap;
use thermidor_model::telemetry::{ReplicaState, ResyncProgress};
use thermidor_replication::EXTENT_BYTES;

/// The message for an in-sync replica whose disk was reset to an older state.
const OUTDATED: &str =
    "the disk was reset to an older state: missing data is copied from the other replicas first";

impl Process {
    /// A request that has waited through a pause is no sign of a stall.
    pub(super) fn activity(&self) -> Activity {
        let mut activity = self.requests.activity();
        if let Role::Primary { primary, .. } = &self.state.lock().role {
            activity.longest_wait = primary.since_last_pause(activity.longest_wait);
        }
        activity
    }

    pub(super) fn status(&self) -> Status {
        let state = self.state.lock();
        let image = state.disk.as_ref().map(|(_, disk)| disk.image());
        let mut status = Status {
            pid: std::process::id(),
            state: ReplicaState::Waiting,
            epoch: image.map_or(0, |i| i.header().image.epoch),
            mounted: None,
            behind_bytes: 0,
            used_bytes: image.and_then(|i| i.used_bytes().ok()).unwrap_or(0),
            size_bytes: image.map_or(0, |i| i.size_bytes()),
            replicas: BTreeMap::new(),
            set_version: state.configured.as_ref().map_or(0, |c| c.record.set_version),
            in_sync: state.configured.as_ref().map_or_else(Default::default, |c| c.record.in_sync.clone()),
            fenced: state.fenced.clone(),
            snapshots: vec![],
            scrub: None,
            short: None,
            unproved: image.is_some_and(|i| !i.is_known_current()),
            torn: image.is_some_and(|i| i.header().image.torn),
            disk_full: false,
            blocked_port: state.blocked_port.clone(),
            health: Health::default(),
        };
        match &state.role {
            Role::Unconfigured => {}
            Role::Ending(epoch) => (status.state, status.epoch) = (ReplicaState::Active, *epoch),
            Role::Idle(words) => status.state = ReplicaState::Failed(words.clone()),
            Role::Full => {
                status.state = ReplicaState::Failed(FULL.into());
                status.disk_full = true;
            }
            Role::Secondary(secondary) => {
                let view = secondary.view();
                status.short = view.short;
                status.state = match view {
                    _ if view.outdated && !view.connected && status.in_sync.contains(&self.options.node) => {
                        ReplicaState::Failed(OUTDATED.into())
                    }
                    _ if view.failed.is_some() => ReplicaState::Failed(view.failed.unwrap_or_default()),
                    _ if view.connected && view.torn => ReplicaState::Resyncing,
                    _ if view.connected => ReplicaState::Following,
                    _ => ReplicaState::Waiting,
                };
            }
            Role::Primary { primary, epoch, attached, .. } => {
                status.state = ReplicaState::Active;
                status.short = self.not_grown.lock().clone();
                status.epoch = *epoch;
                status.mounted = attached.as_ref().filter(|a| !a.is_gone()).map(|_| self.places.mount());
                let view = primary.view();
                let repair = self.repair.lock();
                status.health.damage = repair.damage.clone();
                status.health.checked = repair.checked;
                status.health.has_stale_cache =
                    attached.is_some() && view.own_repairs > repair.repairs_at_mount;
                status.fenced = view.fenced;
                status.in_sync = view.in_sync;
                status.scrub = view.scrub;
                for (node, progress) in view.progress {
                    let behind_bytes = progress.extents_left * EXTENT_BYTES;
                    status.behind_bytes = status.behind_bytes.max(behind_bytes);
                    let connected = progress.connected;
                    let counted = progress.counted;
                    let resync = progress.grade.map(|grade| ResyncProgress {
                        grade,
                        extents_done: progress.extents_total.saturating_sub(progress.extents_left),
                        extents_total: progress.extents_total,
                        extents_copied: progress.extents_copied,
                        bytes_per_s: progress.bytes_per_s,
                        seconds_left: progress.seconds_left,
                    });
                    let view = ReplicaView { connected, counted, behind_bytes, resync };
                    status.replicas.insert(node, view);
                }
            }
        }
        if state.disk.as_ref().is_some_and(|(_, disk)| disk.is_full()) && status.state != ReplicaState::Active
        {
            // While it is in the in-sync set it is reported as failed; otherwise it waits for free space.
            let counts = status.in_sync.contains(&self.options.node);
            status.short = Some(FULL.into());
            status.disk_full = true;
            status.state = if counts { ReplicaState::Failed(FULL.into()) } else { ReplicaState::Waiting };
        }
        if let ReplicaState::Failed(words) = &mut status.state
            && state.has_failed()
            && state.is_last(self.options.node)
        {
            let command = format!("`thermidor volume check {}`", self.options.name);
            *words = format!(
                "{words}; no other replica has all data: {command} shows whether this one can be used"
            );
        }
        drop(state);
        status.snapshots = self.snapshot_views();
        let mut of_repairs = Vec::from_iter(status.snapshots.iter().filter(|it| it.before_repair));
        of_repairs.sort_by_key(|it| it.taken_ms);
        status.health.snapshots = of_repairs.iter().map(|it| it.name.clone()).collect();
        status.health.given_up =
            of_repairs.iter().filter_map(|it| Some((it.name.clone(), it.lost.clone()?))).collect();
        status
    }
}

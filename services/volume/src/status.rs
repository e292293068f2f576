//! Builds the status of a volume process.

use super::activity::Activity;
use super::control::{ReplicaView, Status};
use super::health::Health;
use super::io_threads::DISK_FULL_MESSAGE;
use super::role::{Process, Role, RoleState};
use std::collections::BTreeMap;
use thermidor_model::telemetry::{ReplicaState, ResyncProgress};
use thermidor_replication::{EXTENT_BYTES, Progress};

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
            growth_error: None,
            unproved: image.is_some_and(|i| !i.is_known_current()),
            torn: image.is_some_and(|i| i.header().image.torn),
            disk_full: false,
            blocked_port: state.blocked_port.clone(),
            health: Health::default(),
        };

        self.add_role(&mut status, &state.role);
        self.add_disk_problems(&mut status, &state);
        drop(state);

        self.add_snapshots(&mut status);
        status
    }

    fn add_role(&self, status: &mut Status, role: &Role) {
        match role {
            Role::Unconfigured => {}
            Role::Ending(epoch) => {
                status.state = ReplicaState::Active;
                status.epoch = *epoch;
            }
            Role::Idle(message) => status.state = ReplicaState::Failed(message.clone()),
            Role::Full => {
                status.state = ReplicaState::Failed(DISK_FULL_MESSAGE.into());
                status.disk_full = true;
            }
            Role::Secondary(secondary) => {
                let view = secondary.view();
                status.growth_error = view.growth_error;
                let is_in_sync = status.in_sync.contains(&self.options.node);
                status.state = if view.outdated && !view.connected && is_in_sync {
                    ReplicaState::Failed(OUTDATED.into())
                } else if let Some(reason) = view.failed {
                    ReplicaState::Failed(reason)
                } else if view.connected && view.torn {
                    ReplicaState::Resyncing
                } else if view.connected {
                    ReplicaState::Following
                } else {
                    ReplicaState::Waiting
                };
            }
            Role::Primary { primary, epoch, attached, .. } => {
                status.state = ReplicaState::Active;
                status.growth_error = self.not_grown.lock().clone();
                status.epoch = *epoch;
                status.mounted = attached.as_ref().filter(|a| !a.is_gone()).map(|_| self.paths.mount());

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
                    let replica = replica_view(&progress);
                    status.behind_bytes = status.behind_bytes.max(replica.behind_bytes);
                    status.replicas.insert(node, replica);
                }
            }
        }
    }

    /// Reports a full disk, and tells a person what to do if the last copy has failed.
    fn add_disk_problems(&self, status: &mut Status, state: &RoleState) {
        let is_full = state.disk.as_ref().is_some_and(|(_, disk)| disk.is_full());
        if is_full && status.state != ReplicaState::Active {
            // A replica in the in-sync set is reported as failed; any other waits for free space.
            let is_in_sync = status.in_sync.contains(&self.options.node);
            status.growth_error = Some(DISK_FULL_MESSAGE.into());
            status.disk_full = true;
            status.state = if is_in_sync {
                ReplicaState::Failed(DISK_FULL_MESSAGE.into())
            } else {
                ReplicaState::Waiting
            };
        }

        if let ReplicaState::Failed(message) = &mut status.state
            && state.has_failed()
            && state.is_last(self.options.node)
        {
            let command = format!("`thermidor volume check {}`", self.options.name);
            *message = format!(
                "{message}; no other replica has all data: {command} shows whether this one can be used"
            );
        }
    }

    /// Call this without the lock of `state`, which it takes itself.
    fn add_snapshots(&self, status: &mut Status) {
        status.snapshots = self.snapshot_views();

        let mut of_repairs: Vec<_> = status.snapshots.iter().filter(|it| it.before_repair).collect();
        of_repairs.sort_by_key(|it| it.taken_ms);
        status.health.snapshots = of_repairs.iter().map(|it| it.name.clone()).collect();
        status.health.given_up =
            of_repairs.iter().filter_map(|it| Some((it.name.clone(), it.lost.clone()?))).collect();
    }
}

fn replica_view(progress: &Progress) -> ReplicaView {
    let resync = progress.grade.map(|grade| ResyncProgress {
        grade,
        extents_done: progress.extents_total.saturating_sub(progress.extents_left),
        extents_total: progress.extents_total,
        extents_copied: progress.extents_copied,
        bytes_per_s: progress.bytes_per_s,
        seconds_left: progress.seconds_left,
    });
    ReplicaView {
        connected: progress.connected,
        counted: progress.counted,
        behind_bytes: progress.extents_left * EXTENT_BYTES,
        resync,
    }
}

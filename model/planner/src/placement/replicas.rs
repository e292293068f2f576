//! Decides which radiators hold replicas. A plan has at most one command for each volume, because a command must name
//! the volume's current `set_version`, and raises it.

use super::feasible::feasible;
use super::rank::rank;
use super::view::{View, within};
use super::{Action, DAY_MS, REPLICA_RETRY_DELAY_MAX_MS, REPLICA_RETRY_DELAY_MS};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use thermidor_model::host_needs::has_needs;
use thermidor_model::placement::NoRoom;
use thermidor_model::restore::RestoreStage;
use thermidor_model::spec::{ServiceSpec, VolumeDriver};
use thermidor_model::state::Volume;
use thermidor_model::telemetry::{Readiness, ReplicaState};
use thermidor_model::{Command, NodeId, ReplicaId, ServiceName, State, VolumeName};
use thermidor_model::{Problem, ProblemCode};

/// A new replica needs free space for the volume and this fraction (1/16) more.
const ROOM_BESIDE_SHARE: u64 = 16;

/// A new replica needs room for this many files: its image, and the files beside it.
const FILES_MIN: u64 = 16;

/// Decides about every declared volume's replicas. A volume whose service is activated in this plan waits for the next
/// plan: each of the two commands would make the other stale.
pub(super) fn reconcile(view: &View<'_>, actions: &mut Vec<Action>) {
    let activated: BTreeSet<ServiceName> = actions
        .iter()
        .filter_map(|action| match action {
            Action::Propose(Command::Activate { service, .. }) => Some(service.clone()),
            _ => None,
        })
        .collect();

    let mut disks_with_new_replica = BTreeSet::new();
    for (name, volume) in view.state.volumes.iter().filter(|(_, v)| !activated.contains(&v.service)) {
        let Some(declared) = DeclaredVolume::of(view, name, volume) else { continue };
        // A shared folder that can't be reached is tried again: there is no replica to create again.
        let broken = if volume.driver.is_folder() { None } else { declared.remove_broken() };
        let command = broken.or_else(|| declared.add_missing()).or_else(|| declared.remove_surplus());

        // How much space a new replica will take is known only in the next plan, so a disk gets one at a time.
        let must_wait = match &command {
            Some(Command::AddReplica { node, .. }) => {
                let reports_free_space = view.report(*node).is_some_and(|r| r.disk_free_bytes.is_some());
                reports_free_space && !disks_with_new_replica.insert(*node)
            }
            _ => false,
        };
        if !must_wait && let Some(command) = command {
            actions.push(Action::Propose(command));
        }
    }
}

/// The identity of a new replica. A plan has no randomness, so it is a hash of what makes this replica unique: the home
/// (by its authority), generation, volume, member, set version and event number. Set version or event number grows
/// before the same member can get another replica of the same volume.
pub fn replica_id(state: &State, volume: &VolumeName, node: NodeId, set_version: u64) -> ReplicaId {
    let mut hasher = blake3::Hasher::new();
    hasher.update(state.authority_pem.as_bytes());
    hasher.update(&[0]);
    hasher.update(volume.as_str().as_bytes());
    for number in [state.generation, node, set_version, state.next_event] {
        hasher.update(&number.to_le_bytes());
    }

    let mut id = [0; 8];
    hasher.finalize_xof().fill(&mut id);
    ReplicaId(u64::from_le_bytes(id))
}

/// Warnings about disks that are too small for replicas that the home lacks and can create nowhere else.
pub(super) fn small_disks(view: &View<'_>) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (name, volume) in &view.state.volumes {
        let Some(declared) = DeclaredVolume::of(view, name, volume) else { continue };
        if !declared.lacks_replicas() || !declared.candidates(false).is_empty() {
            continue;
        }

        let small = view.radiators().filter(|(id, _)| declared.may_hold(*id)).filter_map(|(id, member)| {
            let shortage = why_too_small(view, name, volume, id)?;
            let radiator = &member.name;
            let has_spare = view.state.spare_images.iter().any(|i| i.node == id && i.volume == *name);
            let room = if has_spare {
                format!("Make room there (its data folder has an earlier replica in volumes/{name})")
            } else {
                "Make room there".into()
            };
            let text = format!("{radiator}'s disk is too small for another replica of {name}: {shortage}");
            let hint = format!("{room}, or lower `replicas` of {name} in home.yaml");
            Some(Problem::new(ProblemCode::DiskTooSmall, text).advise(". ", hint))
        });
        warnings.extend(small);
    }
    warnings
}

/// Why a radiator's disk is too small for a replica that it does not hold yet. Space that other unfinished replicas
/// there still need does not count as free.
pub(super) fn why_too_small(
    view: &View<'_>,
    name: &VolumeName,
    volume: &Volume,
    node: NodeId,
) -> Option<NoRoom> {
    if volume.driver.is_folder() || volume.replicas.contains_key(&node) {
        return None;
    }
    let report = view.report(node)?;
    if report.disk_free_files.is_some_and(|files| files < FILES_MIN) {
        return Some(NoRoom::Files);
    }

    let reusable = report.reusable_bytes.get(name).copied().unwrap_or(0);
    let free = report.disk_free_bytes?.saturating_add(reusable).saturating_sub(view.load(node).awaited_bytes);
    let used = view.used_bytes(name, volume);
    // The volume grows while it is copied.
    let needed = used + used / ROOM_BESIDE_SHARE;
    (free < needed).then(|| NoRoom::Bytes {
        volume: name.clone(),
        needed_mib: needed.div_ceil(1 << 20),
        free_mib: free >> 20,
    })
}

/// Within this time every radiator has sent a new report.
const REPORT_DELAY_MAX_MS: u64 = 3_000;

/// A volume that home.yaml declares, with the spec of its service.
struct DeclaredVolume<'a> {
    view: &'a View<'a>,
    name: &'a VolumeName,
    volume: &'a Volume,
    spec: &'a ServiceSpec,
}

impl<'a> DeclaredVolume<'a> {
    /// Returns `None` if home.yaml does not declare the volume.
    fn of(view: &'a View<'a>, name: &'a VolumeName, volume: &'a Volume) -> Option<Self> {
        let spec = view.spec.services.get(&volume.service)?;
        if !view.spec.volumes.contains_key(name) {
            return None;
        }
        Some(Self { view, name, volume, spec })
    }
}

impl DeclaredVolume<'_> {
    fn state_on(&self, node: NodeId) -> Option<&ReplicaState> {
        Some(&self.view.report(node)?.replicas.get(self.name)?.state)
    }

    fn failed_on(&self, node: NodeId) -> bool {
        matches!(self.state_on(node), Some(ReplicaState::Failed(_)))
    }

    fn service(&self) -> &ServiceName {
        &self.volume.service
    }

    /// Whether another in-sync replica is reachable, well and known to be current. No replica is dropped otherwise: after
    /// a power cut, the other disk may be the older one.
    fn has_current_copy_besides(&self, node: NodeId) -> bool {
        // Without an entry in the report, the replica's process has not checked the disk yet.
        let proved =
            |n| self.view.report(n).and_then(|r| r.replicas.get(self.name)).is_some_and(|r| !r.unproved);
        let is_healthy = |n| self.view.is_reachable(n) && !self.failed_on(n) && proved(n);
        self.volume.in_sync.iter().any(|n| *n != node && is_healthy(*n))
    }

    /// A failed replica leaves the in-sync set, then the volume; `add_missing` then creates a new one.
    fn remove_broken(&self) -> Option<Command> {
        let volume = self.volume;
        let node = *volume.replicas.keys().find(|n| {
            let dispensable = volume.active != Some(**n) && !volume.passed_over.contains_key(*n);
            let broken = dispensable && self.failed_on(**n) && self.has_current_copy_besides(**n);
            broken && !self.left_set_just_now(**n) && !self.is_worth_waiting_for(**n)
        })?;

        Some(if volume.in_sync.contains(&node) {
            Command::DropFromSet {
                volume: self.name.clone(),
                epoch: volume.epoch,
                set_was: volume.set_version,
                node,
                passed_over_at: None,
            }
        } else {
            self.remove(node)
        })
    }

    /// Whether an in-sync replica only waits for room, and the service may run nowhere else where its data is. Out of
    /// the set it could never return: only a radiator that runs the service can resync it.
    fn is_worth_waiting_for(&self, node: NodeId) -> bool {
        let replica = self.view.report(node).and_then(|report| report.replicas.get(self.name));
        replica.is_some_and(|replica| replica.disk_full)
            && self.volume.in_sync.iter().filter(|n| self.is_allowed(**n)).eq([&node])
    }

    /// Whether the replica left the in-sync set so recently that its radiator's last report may be older than that.
    /// Outside of the set, a full disk or an old image is no reason to delete the replica.
    fn left_set_just_now(&self, node: NodeId) -> bool {
        let known_ms = self.view.observed.known.set_ms(self.name, self.volume);
        !self.volume.in_sync.contains(&node) && known_ms < REPORT_DELAY_MAX_MS
    }

    fn remove(&self, node: NodeId) -> Command {
        Command::RemoveReplica { volume: self.name.clone(), set_was: self.volume.set_version, node }
    }

    fn is_allowed(&self, node: NodeId) -> bool {
        let member = self.view.state.members.get(&node);
        member.is_some_and(|m| self.view.forbidden(self.spec, m).is_none())
    }

    /// Whether a person has asked for all of the volume's data to be replaced by a backup.
    fn awaits_whole_restore(&self) -> bool {
        let restore = self.view.state.restores.get(&self.volume.service);
        restore
            .is_some_and(|it| it.options.path.is_none() && matches!(it.stage, RestoreStage::Filling { .. }))
    }

    /// Whether a replica can count towards `replicas_wanted`.
    fn is_counted(&self, node: NodeId) -> bool {
        // A folder on another radiator would be empty, and would count as in sync.
        if self.volume.driver == VolumeDriver::Local && self.volume.epoch > 0 && !self.awaits_whole_restore()
        {
            return true;
        }

        // A replica is passed over if the volume was served again without it after the whole home was off. Its image
        // stays, because it may have later writes. But it can't become a replica that counts.
        let passed_over = self.volume.passed_over.get(&node);
        if passed_over.is_some_and(|other| other.is_later || self.failed_on(node)) {
            return false;
        }

        let view = self.view;
        let is_active = self.volume.active == Some(node);
        // A new leader has not had reports from all radiators yet, so it counts those that are missing.
        let is_new_leader = view.observed.leading_ms < view.state.timing.forget_after_ms;
        let is_there = is_active
            || view.silence_ms(node) <= view.state.timing.forget_after_ms.max(1)
            || (is_new_leader && !view.observed.silent_ms.contains_key(&node));
        // A folder stays where it is. A replica on a radiator that the service must leave needs a successor first.
        is_there && (self.is_allowed(node) || (is_active && self.volume.driver.is_folder()))
    }

    fn counted(&self) -> Vec<NodeId> {
        self.volume.replicas.keys().copied().filter(|n| self.is_counted(*n)).collect()
    }

    fn lacks_replicas(&self) -> bool {
        self.counted().len() < self.volume.replicas_wanted as usize
    }

    /// Whether a radiator may get a replica, as far as people decide that.
    fn may_hold(&self, node: NodeId) -> bool {
        self.is_allowed(node) && !self.view.state.is_powered_off(node)
    }

    /// Whether this is a new volume that may have yet to get the data of the service's former container, which happens
    /// before its next start. A second replica would let a failover start the service without that data.
    fn awaits_former_data(&self) -> bool {
        let state = self.view.state;
        let service = self.service();
        let volume = self.volume;
        let Some(last_run) = state.last_runs.get(service) else { return false };

        let has_only_first_replica =
            volume.set_version == 1 && volume.replicas.contains_key(&last_run.radiator);
        if !has_only_first_replica {
            return false;
        }
        // The service would wait for the replica, and the replica for the service.
        if volume.stops_its_service() {
            return false;
        }

        let instance = self.view.report(last_run.radiator).and_then(|report| report.instances.get(service));
        let has_started = instance.zip(state.services.get(service)).is_some_and(|(instance, placed)| {
            instance.epoch == placed.epoch && (instance.running || instance.ended_by_itself)
        });
        // An older volume has data of its own, which needs a replica most when its service can't start.
        let is_first_activation = volume.epoch == 1 && volume.active.is_some();
        volume.epoch == 0 || (is_first_activation && !has_started)
    }

    fn add_missing(&self) -> Option<Command> {
        let view = self.view;
        let volume = self.volume;
        if !self.lacks_replicas() || self.awaits_former_data() {
            return None;
        }
        let is_first = volume.replicas.is_empty() && volume.epoch == 0;
        if is_first && !view.enough_reports(self.service()) {
            return None;
        }

        let node = self.candidates(is_first).into_iter().next()?;
        let id = replica_id(view.state, self.name, node, volume.set_version);
        Some(Command::AddReplica { volume: self.name.clone(), set_was: volume.set_version, node, id })
    }

    /// Radiators that could take a replica, the best first. The first replica is in sync automatically, so the service
    /// starts there: it goes where the service is wanted most, and where its other volumes are. Further replicas go to
    /// radiators that are on: one to a tank, for the summer, the others to those with the fewest replicas.
    fn candidates(&self, is_first: bool) -> Vec<NodeId> {
        let view = self.view;
        let mut able: Vec<NodeId> = view
            .radiators()
            .filter(|(id, _)| {
                !self.volume.replicas.contains_key(id)
                    && self.may_hold(*id)
                    && view.is_reachable(*id)
                    && !self.failed_on(*id)
                    && !self.was_removed_recently(*id)
                    && why_too_small(view, self.name, self.volume, *id).is_none()
            })
            .map(|(id, _)| id)
            .collect();

        let siblings = self.radiators_with_other_volumes();
        let lacks_siblings = |n: NodeId| siblings.as_ref().is_some_and(|s| !s.contains(&n));
        if is_first {
            able.retain(|n| !lacks_siblings(*n) && self.meets_needs(*n));
            self.sort_for_first_replica(&mut able);
        } else {
            self.sort_for_further_replica(&mut able, lacks_siblings);
        }
        able
    }

    fn sort_for_first_replica(&self, candidates: &mut [NodeId]) {
        // A running service gets the volume where it runs. If its volumes were on different radiators, none could
        // run it.
        let active = self.view.state.active_radiator(self.service());
        let elsewhere = |n: NodeId| active.is_some_and(|a| a != n);

        candidates.sort_by_cached_key(|n| {
            (
                elsewhere(*n),
                self.never_ready(*n),
                self.nearness_to_group(*n),
                rank(self.view, self.service(), self.spec, *n),
            )
        });
    }

    fn sort_for_further_replica(&self, candidates: &mut [NodeId], lacks_siblings: impl Fn(NodeId) -> bool) {
        let view = self.view;
        let replica_count =
            |n: NodeId| view.state.volumes.values().filter(|v| v.replicas.contains_key(&n)).count();
        let is_off = |n: NodeId| view.state.members.get(&n).is_some_and(|m| m.off.is_some());
        let is_tank = |n: NodeId| view.heats_water(n) && view.heat(n).is_some();
        let lacks_tank = !self.volume.replicas.keys().any(|n| is_tank(*n));
        let lacks_needs = |n: NodeId| view.lack(self.service(), n).is_some();

        candidates.sort_by_key(|n| {
            (
                is_off(*n),
                lacks_siblings(*n),
                lacks_needs(*n),
                self.nearness_to_group(*n),
                !(lacks_tank && is_tank(*n)),
                replica_count(*n),
                *n,
            )
        });
    }

    /// A sort key that prefers the radiator where the app's group is active, then the one with most of its replicas. A
    /// group can only move as one to a radiator that has them all.
    fn nearness_to_group(&self, node: NodeId) -> Reverse<(usize, usize)> {
        let view = self.view;
        let volumes =
            view.group_of(self.service()).iter().filter_map(|app| view.state.volumes.get(app.as_str()));
        let active = view.group_load(self.service(), node).map_or(0, |load| load.services);
        Reverse((active, volumes.filter(|volume| volume.replicas.contains_key(&node)).count()))
    }

    /// Whether a radiator is known to have the devices and paths that an app needs. A first replica elsewhere would stay
    /// the only one in sync: only a radiator that runs the app resyncs the others.
    fn meets_needs(&self, node: NodeId) -> bool {
        let readiness = self.view.report(node).and_then(|report| report.images.get(self.service()));
        self.spec.app.as_deref().is_none_or(|app| !has_needs(app)) || readiness == Some(&Readiness::Ready)
    }

    /// Whether the service can't run on a radiator for a lasting reason other than this volume.
    fn never_ready(&self, node: NodeId) -> bool {
        let report = self.view.report(node);
        let readiness = report.and_then(|r| r.images.get(self.service()));
        matches!(readiness, Some(Readiness::Failed(_)))
            || feasible(self.view, self.service(), self.spec, node).is_err_and(|o| !o.is_transient)
    }

    /// Whether the volume's last replica on a radiator was removed recently. Without this backoff a disk that keeps
    /// failing would be written all the time.
    ///
    /// Only removals since home.yaml was last applied count: a person who wants a replica again need not wait, whether
    /// the home or an earlier home.yaml had removed it. Nor do removals from before the radiator joined, since it may
    /// have another disk.
    fn was_removed_recently(&self, node: NodeId) -> bool {
        let view = self.view;
        let removals = view.state.replica_removals(self.name, node);
        let mut today = removals.into_iter().rev().take_while(|at_ms| within(view.now, *at_ms, DAY_MS));
        let Some(last_ms) = today.next() else { return false };
        // Each further removal in the last 24 hours quadruples the delay.
        let backoff_ms = today
            .fold(REPLICA_RETRY_DELAY_MS, |backoff_ms, _| (backoff_ms * 4).min(REPLICA_RETRY_DELAY_MAX_MS));
        within(view.now, last_ms, backoff_ms)
    }

    /// The radiators that hold all other volumes of the service. Returns `None` if no other volume has replicas.
    fn radiators_with_other_volumes(&self) -> Option<BTreeSet<NodeId>> {
        let others = self.view.state.volumes_of(self.service());
        let mut sets = others
            .filter(|(name, v)| *name != self.name && !v.replicas.is_empty())
            .map(|(_, v)| v.in_sync.clone());
        let first = sets.next()?;
        Some(sets.fold(first, |all, set| all.intersection(&set).copied().collect()))
    }

    /// Removes one replica too many: first one that home.yaml excludes, then one not in sync, then one about to lose
    /// power.
    fn remove_surplus(&self) -> Option<Command> {
        let view = self.view;
        let volume = self.volume;
        let wanted = volume.replicas_wanted as usize;
        let in_sync_wanted = (wanted as u32).min(volume.durability.max(1)) as usize;
        // A replica that was passed over may be the only one with the latest writes.
        let passed_over = |n: NodeId| volume.passed_over.contains_key(&n);
        if volume.replicas.keys().filter(|n| !passed_over(**n)).count() <= wanted {
            return None;
        }

        let is_healthy = |n: NodeId| view.is_reachable(n) && !self.failed_on(n);
        let others_in_sync =
            |n: NodeId| volume.in_sync.iter().filter(|m| **m != n && is_healthy(**m)).count();
        // A replica that is being made to replace another one is not the one too many.
        let counted = self.counted();
        let is_needed = |n: &NodeId| counted.len() <= wanted && counted.contains(n);

        let node = volume
            .replicas
            .keys()
            .copied()
            .filter(|n| !is_needed(n))
            .filter(|n| volume.active != Some(*n) && !passed_over(*n) && others_in_sync(*n) >= in_sync_wanted)
            .max_by_key(|n| {
                let away = view.state.is_powered_off(*n);
                (!self.is_allowed(*n), !volume.in_sync.contains(n), away, *n)
            })?;
        Some(self.remove(node))
    }
}

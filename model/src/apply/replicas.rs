//! Replicas and in-sync sets. Every command names the epoch and the set version it was computed from.

use super::{Applied, advise, invalid, refuse, stale};
use crate::command::{Outcome, Refusal};
use crate::name::{NodeId, ReplicaId, ServiceName, UnixMs, VolumeName};
use crate::replica::Position;
use crate::state::{PassedOver, RemovedImage, Role, State, Turn, Volume, Weight};
use std::collections::BTreeMap;

impl State {
    fn volume_at(&self, name: &VolumeName, epoch: Option<u64>, set_was: u64) -> Result<&Volume, Refusal> {
        match self.volumes.get(name) {
            None => refuse(self.unknown_volume(name)),
            Some(v) if epoch.is_some_and(|e| e != v.epoch) => {
                stale(format!("{name} is in epoch {}", v.epoch))
            }
            Some(v) if v.set_version != set_was => {
                stale(format!("the in-sync set of {name} is version {} by now", v.set_version))
            }
            Some(v) => Ok(v),
        }
    }

    /// Changes a volume, raises its set version, and records an event that describes the new state. A failure
    /// counts only if that event is mailed.
    fn change_set(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        turn: Option<Turn>,
        change: impl FnOnce(&mut Volume),
        words: impl FnOnce(&Self, &Volume) -> (Weight, String),
    ) -> Applied {
        let Some(volume) = self.volumes.get_mut(name) else { return stale("gone") };
        change(volume);
        volume.set_version += 1;
        let version = volume.set_version;
        let (weight, text) = words(self, &self.volumes[name]);
        let turn = turn.filter(|turn| *turn == Turn::Recovery || weight == Weight::Mail);
        self.record_turn(at, weight, &format!("volume/{name}"), text, turn);
        if turn == Some(Turn::Recovery) && weight == Weight::Mail {
            self.memory.degraded.remove(name);
        } else if turn == Some(Turn::Failure) {
            self.memory.degraded.insert(name.clone());
        }
        Ok(Outcome::Set(version))
    }

    pub(super) fn add_replica(
        &mut self,
        name: &VolumeName,
        set_was: u64,
        node: NodeId,
        id: ReplicaId,
    ) -> Applied {
        let volume = self.volume_at(name, None, set_was)?;
        if volume.replicas.contains_key(&node) {
            return stale(format!("{} holds a replica of {name} already", self.name_of(node)));
        }
        if self.volumes.values().any(|v| v.replicas.values().any(|known| *known == id)) {
            return invalid(format!("replica {id} is in use"));
        }
        if !self.members.get(&node).is_some_and(|m| m.role == Role::Radiator) {
            return invalid(format!("{} is not a radiator", self.name_of(node)));
        }
        let Some(volume) = self.volumes.get_mut(name) else { return stale("gone") };
        let first = volume.replicas.is_empty() && volume.epoch == 0;
        volume.replicas.insert(node, id);
        volume.set_version += 1;
        // A shared folder shows every radiator what the others wrote.
        if first || volume.driver.is_folder() {
            volume.in_sync.insert(node);
        }
        Ok(Outcome::Set(volume.set_version))
    }

    /// Removes all replicas of the chosen volumes that are empty, and returns their images. The planner then creates
    /// new ones.
    pub(super) fn drop_empty_replicas(&mut self, is_chosen: impl Fn(&Volume) -> bool) -> Vec<RemovedImage> {
        let mut images = Vec::new();
        for (name, volume) in self.volumes.iter_mut().filter(|(_, v)| v.is_empty() && is_chosen(v)) {
            images.extend(volume.images(name));
            volume.replicas.clear();
            volume.in_sync.clear();
            volume.set_version += 1;
        }
        images
    }

    /// Lists images that stay on their radiators until the volume is deleted. A shared folder has one copy for all.
    pub(super) fn list_spare_images(&mut self, images: Vec<RemovedImage>) {
        self.spare_images.extend(images.into_iter().filter(|image| !image.driver.is_folder()));
    }

    pub(super) fn remove_replica(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        set_was: u64,
        node: NodeId,
    ) -> Applied {
        let volume = self.volume_at(name, None, set_was)?;
        if !volume.replicas.contains_key(&node) {
            return stale(format!("{} holds no replica of {name}", self.name_of(node)));
        }
        if volume.active == Some(node) {
            return invalid(format!("{name} is active on {}: move its service first", self.name_of(node)));
        }
        if volume.is_only_on(node) {
            return invalid(format!("{} holds the last in-sync replica of {name}", self.name_of(node)));
        }
        // A replica that is not in sync has nothing that the others lack: its image is deleted, as a new one may need
        // the space.
        let is_spare = volume.in_sync.contains(&node);
        let image: Vec<_> = volume.images(name).filter(|image| image.node == node).collect();
        match is_spare {
            true => self.list_spare_images(image),
            false => self.removed_images.extend(image),
        }
        let remove = |volume: &mut Volume| {
            volume.lose_replica(node);
        };
        self.memory.note_replica_removal(name, node, at);
        let text = format!("{} no longer keeps a copy of {name}", self.name_of(node));
        self.change_set(at, name, None, remove, |_, _| (Weight::Note, text))
    }

    pub(super) fn join_set(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        epoch: u64,
        set_was: u64,
        node: NodeId,
        id: ReplicaId,
    ) -> Applied {
        let volume = self.volume_at(name, Some(epoch), set_was)?;
        if volume.replicas.get(&node) != Some(&id) {
            return stale(format!("replica {id} of {name} is not the one on {}", self.name_of(node)));
        }
        let insert = |volume: &mut Volume| {
            volume.in_sync.insert(node);
            volume.passed_over.remove(&node);
        };
        self.change_set(at, name, Some(Turn::Recovery), insert, |state, volume| {
            let there = volume.in_sync.len() as u32;
            let text = format!(
                "{name} is in sync on {} ({there} of {} replicas)",
                state.name_of(node),
                volume.replicas_wanted
            );
            // Enough replicas again is worth a mail, but not while a new volume gets its first ones.
            let last = state.last_told(&format!("volume/{name}"));
            let was_told = state.memory.degraded.contains(name)
                || last.is_some_and(|event| event.weight == Weight::Mail);
            let fixed = there == volume.durability && (volume.set_version > 8 || was_told);
            (if fixed { Weight::Mail } else { Weight::Note }, text)
        })
    }

    pub(super) fn drop_from_set(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        epoch: u64,
        set_was: u64,
        node: NodeId,
        passed_over_at: Option<Position>,
    ) -> Applied {
        let volume = self.volume_at(name, Some(epoch), set_was)?;
        if !volume.in_sync.contains(&node) {
            let Some(position) = passed_over_at.filter(|_| volume.replicas.contains_key(&node)) else {
                return stale(format!("{} is not in sync for {name}", self.name_of(node)));
            };
            return self.record_later_writes(at, name, node, position);
        }
        if volume.active == Some(node) {
            return invalid(format!("{name} is active on {}: move its service first", self.name_of(node)));
        }
        if volume.in_sync.len() == 1 {
            return invalid(format!("{} holds the last in-sync replica of {name}", self.name_of(node)));
        }
        let left = self.leave_set(at, name, node);
        if let Some(volume) = self.volumes.get_mut(name)
            && let Some(at) = passed_over_at
        {
            volume.passed_over.insert(node, PassedOver { at, epoch, is_later: false });
        }
        left
    }

    /// A replica that was passed over is back, with later writes than those that are served: a person has to decide.
    /// The set does not change.
    fn record_later_writes(&mut self, now: UnixMs, name: &VolumeName, node: NodeId, at: Position) -> Applied {
        let Some(volume) = self.volumes.get_mut(name) else { return stale("gone") };
        let (epoch, version) = (volume.epoch, volume.set_version);
        let known = volume.passed_over.entry(node).or_insert(PassedOver { at, epoch, is_later: false });
        if std::mem::replace(&mut known.is_later, true) {
            return Ok(Outcome::Set(version));
        }
        let active = volume.active.map_or_else(String::new, |active| self.name_of(active).to_string());
        self.note_rewind(now, name);
        let text = format!(
            "{here} holds later writes of {name} than {active} had when it started without {here}. Both copies are kept. \
             To drop those writes, run `thermidor volume promote {name} {active} --accept-loss`. To use {here}'s copy \
             instead, remove {service} from home.yaml, run `thermidor apply home.yaml`, then promote {here}",
            here = self.name_of(node),
            service = self.volumes[name].service,
        );
        self.record_event(now, Weight::Mail, &format!("volume/{name}"), text);
        Ok(Outcome::Set(version))
    }

    /// After a failover the old active is unreachable. The new active's first flush would wait for it, so the command
    /// that makes the new one active also drops the old one from the in-sync sets.
    pub(super) fn leave_sets(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        lost: NodeId,
    ) -> Result<(), Refusal> {
        let of_service = |v: &Volume| {
            v.service == *service
                && v.active.is_some()
                && !v.driver.is_folder()
                && v.in_sync.contains(&lost)
                && v.in_sync.len() > 1
        };
        let names: Vec<_> =
            self.volumes.iter().filter(|(_, v)| of_service(v)).map(|(name, _)| name.clone()).collect();
        names.iter().try_for_each(|name| self.leave_set(at, name, lost).map(drop))
    }

    fn leave_set(&mut self, at: UnixMs, name: &VolumeName, node: NodeId) -> Applied {
        let remove = |volume: &mut Volume| {
            volume.in_sync.remove(&node);
        };
        self.change_set(at, name, Some(Turn::Failure), remove, |state, volume| {
            let (left, durability) = (volume.in_sync.len() as u32, volume.durability);
            let (there, wanted) = (state.name_of(node), volume.replicas_wanted);
            let text = format!(
                "the copy of {name} on {there} is out of date, which leaves {left} of {wanted} copies"
            );
            if left < durability {
                return (Weight::Mail, format!("{text}, below its durability of {durability}"));
            }
            (Weight::Note, text)
        })
    }

    pub(super) fn promote(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        epoch: u64,
        set_was: u64,
        node: NodeId,
        positions: &BTreeMap<VolumeName, Position>,
    ) -> Applied {
        let volume = self.volume_at(name, Some(epoch), set_was)?;
        if !volume.replicas.contains_key(&node) {
            return invalid(format!("{} holds no replica of {name}", self.name_of(node)));
        }
        if volume.driver.is_folder() {
            return invalid(format!("{name} is {}: it has no older replica", volume.driver));
        }
        if volume.in_sync.contains(&node) && !volume.passed_over.is_empty() {
            return self.remove_passed_over(at, name, node);
        }
        if let Some(active) = volume.active {
            let there = self.name_of(active);
            return advise(
                format!("{name} is active on {there}: nothing needs promoting"),
                ". ",
                format!("if {there} has just failed, try again in ten seconds"),
            );
        }
        if volume.in_sync.contains(&node) {
            return invalid(format!("{} is in sync for {name}: nothing needs promoting", self.name_of(node)));
        }
        let left = self.left_behind_clause(name, node);
        let others = volume.images(name).filter(|image| image.node != node).collect();
        self.list_spare_images(others);
        self.note_rewind(at, name);
        self.keep_former_images(name);
        self.check_backups_for_promotion(at, name, node, positions);
        // The other replicas may hold newer writes and no longer belong to this history, so they are removed. When they
        // are created again, each finds a foreign image on its disk and sets that aside.
        let only = |volume: &mut Volume| {
            volume.replicas.retain(|holder, _| *holder == node);
            volume.in_sync = [node].into();
            volume.passed_over.clear();
        };
        self.change_set(at, name, None, only, |state, _| {
            let here = state.name_of(node);
            let text = format!(
                "{name}: the older replica on {here} was promoted by command; later writes are lost{left}"
            );
            (Weight::Mail, text)
        })
    }

    /// A person chose the in-sync replicas: those that were passed over are removed. When they are created again, their
    /// old images are set aside.
    fn remove_passed_over(&mut self, at: UnixMs, name: &VolumeName, node: NodeId) -> Applied {
        let left = self.left_behind_clause(name, node);
        if let Some(volume) = self.volumes.get(name) {
            let is_given_up = |image: &RemovedImage| volume.passed_over.contains_key(&image.node);
            let given_up = volume.images(name).filter(is_given_up).collect();
            // Writes that are known to be missing were noted when they became known.
            let is_noted = volume.passed_over.values().any(|other| other.is_later);
            self.list_spare_images(given_up);
            if !is_noted {
                self.note_rewind(at, name);
            }
        }
        self.keep_former_images(name);
        let only_others = |volume: &mut Volume| {
            let given_up = std::mem::take(&mut volume.passed_over);
            volume.replicas.retain(|holder, _| !given_up.contains_key(holder));
        };
        self.change_set(at, name, None, only_others, |state, _| {
            let here = state.name_of(node);
            (Weight::Mail, format!("{name}: a person chose to continue with the copy on {here}{left}"))
        })
    }

    /// Where the writes stay that a replica lacks when it is promoted: the images of the replicas that are removed for
    /// it. A radiator that gets a new replica of the volume renames its old image.
    pub fn images_with_missing_writes(&self, name: &VolumeName, promoted: NodeId) -> Option<String> {
        let volume = self.volumes.get(name)?;
        let is_later = |node: &NodeId| match volume.in_sync.contains(&promoted) {
            true => volume.passed_over.contains_key(node),
            false => volume.in_sync.contains(node) || volume.passed_over.contains_key(node),
        };
        let kept = volume.replicas.iter().filter(|(node, _)| **node != promoted && is_later(node));
        let file = |(node, id): (&NodeId, &ReplicaId)| {
            format!("{} (`volumes/{name}/image.{id}.aside`)", self.name_of(*node))
        };
        let kept = kept.map(file).collect::<Vec<_>>().join(" and of ");
        (!kept.is_empty()).then(|| {
            format!(
                "a later copy stays in the data folder of {kept}, named just `image` until its radiator gets a new \
                 replica"
            )
        })
    }

    /// The same as the end of a sentence.
    fn left_behind_clause(&self, name: &VolumeName, promoted: NodeId) -> String {
        self.images_with_missing_writes(name, promoted).map(|left| format!("; {left}")).unwrap_or_default()
    }
}

//! Applies the commands that change a volume's replicas and its in-sync set. Each command names the version of the
//! set that it was computed from (`set_was`), most also the epoch, and is refused if they have changed since.
//!
//! A replica is *passed over* if the volume was served again without it, although it may have later writes.

use super::{Applied, refuse};
use crate::command::{Outcome, Refusal};
use crate::event::{LaterImage, VolumeEvent};
use crate::name::{NodeId, ReplicaId, ServiceName, UnixMs, VolumeName};
use crate::refusal::VolumeRefusal;
use crate::replica::Position;
use crate::state::{PassedOver, RemovedImage, Role, State, Volume};
use std::collections::BTreeMap;

impl State {
    /// Returns a volume, or a refusal if it is unknown or has changed since a command was computed.
    fn volume_at(&self, name: &VolumeName, epoch: Option<u64>, set_was: u64) -> Result<&Volume, Refusal> {
        match self.volumes.get(name) {
            None => refuse(self.unknown_volume(name)),
            Some(v) if epoch.is_some_and(|e| e != v.epoch) => {
                refuse(VolumeRefusal::OtherEpoch { volume: name.clone(), epoch: v.epoch })
            }
            Some(v) if v.set_version != set_was => {
                refuse(VolumeRefusal::OtherSet { volume: name.clone(), version: v.set_version })
            }
            Some(v) => Ok(v),
        }
    }

    /// Changes a volume, raises its set version, and records the event that the change returns.
    fn change_set(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        change: impl FnOnce(&mut Volume) -> VolumeEvent,
    ) -> Applied {
        let Some(volume) = self.volumes.get_mut(name) else { return refuse(self.unknown_volume(name)) };
        let event = change(volume);
        volume.set_version += 1;
        let version = volume.set_version;
        self.record(at, event);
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
            return refuse(VolumeRefusal::ReplicaExists {
                volume: name.clone(),
                radiator: self.name_of(node),
            });
        }
        if self.volumes.values().any(|v| v.replicas.values().any(|known| *known == id)) {
            return refuse(VolumeRefusal::IdInUse { id });
        }
        if !self.members.get(&node).is_some_and(|m| m.role == Role::Radiator) {
            return refuse(VolumeRefusal::NoRadiator { name: self.name_of(node) });
        }

        let Some(volume) = self.volumes.get_mut(name) else { return refuse(self.unknown_volume(name)) };
        // The first replica of a volume that was never served has nothing to catch up with.
        let is_first = volume.replicas.is_empty() && volume.epoch == 0;
        volume.replicas.insert(node, id);
        volume.set_version += 1;
        // A shared folder shows every radiator what the others wrote.
        if is_first || volume.driver.is_folder() {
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
            return refuse(VolumeRefusal::ReplicaGone { volume: name.clone(), radiator: self.name_of(node) });
        }
        if volume.active == Some(node) {
            return refuse(VolumeRefusal::Active { volume: name.clone(), radiator: self.name_of(node) });
        }
        if volume.is_only_on(node) {
            return refuse(VolumeRefusal::LastInSync { volume: name.clone(), radiator: self.name_of(node) });
        }

        // A replica that is not in sync has nothing that the others lack. Its image is deleted, as a new one may need
        // the space.
        let is_spare = volume.in_sync.contains(&node);
        let images: Vec<_> = volume.images(name).filter(|image| image.node == node).collect();
        if is_spare {
            self.list_spare_images(images);
        } else {
            self.removed_images.extend(images);
        }

        self.memory.record_replica_removal(name, node, at);
        let radiator = self.name_of(node);
        self.change_set(at, name, |volume| {
            volume.lose_replica(node);
            VolumeEvent::ReplicaRemoved { volume: name.clone(), radiator }
        })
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
            return refuse(VolumeRefusal::OtherReplica {
                volume: name.clone(),
                radiator: self.name_of(node),
                id,
            });
        }

        let radiator = self.name_of(node);
        self.change_set(at, name, |volume| {
            volume.in_sync.insert(node);
            volume.passed_over.remove(&node);
            VolumeEvent::InSync {
                volume: name.clone(),
                radiator,
                copies: volume.in_sync.len() as u32,
                wanted: volume.replicas_wanted,
            }
        })
    }

    /// Drops a replica from the in-sync set. If it is passed over, `passed_over_at` is the position of the image that
    /// is served instead. For a replica that is outside the set already, such a position reports that it has later
    /// writes.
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
            return match passed_over_at {
                Some(position) if volume.replicas.contains_key(&node) => {
                    self.record_later_writes(at, name, node, position)
                }
                _ => refuse(VolumeRefusal::NotInSync { volume: name.clone(), radiator: self.name_of(node) }),
            };
        }

        if volume.active == Some(node) {
            return refuse(VolumeRefusal::Active { volume: name.clone(), radiator: self.name_of(node) });
        }
        if volume.in_sync.len() == 1 {
            return refuse(VolumeRefusal::LastInSync { volume: name.clone(), radiator: self.name_of(node) });
        }

        let outcome = self.leave_set(at, name, node);
        if let Some(volume) = self.volumes.get_mut(name)
            && let Some(at) = passed_over_at
        {
            volume.passed_over.insert(node, PassedOver { at, epoch, is_later: false });
        }
        outcome
    }

    /// Records that a replica that was passed over is back, with later writes than those that are served. A person has
    /// to decide. The set does not change.
    fn record_later_writes(&mut self, now: UnixMs, name: &VolumeName, node: NodeId, at: Position) -> Applied {
        let Some(volume) = self.volumes.get_mut(name) else { return refuse(self.unknown_volume(name)) };
        let epoch = volume.epoch;
        let version = volume.set_version;
        let known = volume.passed_over.entry(node).or_insert(PassedOver { at, epoch, is_later: false });
        if std::mem::replace(&mut known.is_later, true) {
            return Ok(Outcome::Set(version));
        }

        let service = volume.service.clone();
        let active = volume.active.map_or_else(String::new, |active| self.name_of(active));
        self.record_rewind(now, name);
        let radiator = self.name_of(node);
        self.record(now, VolumeEvent::HasLaterWrites { volume: name.clone(), service, radiator, active });
        Ok(Outcome::Set(version))
    }

    /// Drops the old active, `lost`, from the in-sync sets of a service's volumes after a failover. It is unreachable,
    /// and the new active's first flush would wait for it.
    pub(super) fn leave_sets(
        &mut self,
        at: UnixMs,
        service: &ServiceName,
        lost: NodeId,
    ) -> Result<(), Refusal> {
        let must_leave = |v: &Volume| {
            v.service == *service
                && v.active.is_some()
                && !v.driver.is_folder()
                && v.in_sync.contains(&lost)
                && v.in_sync.len() > 1
        };

        let names: Vec<_> =
            self.volumes.iter().filter(|(_, v)| must_leave(v)).map(|(name, _)| name.clone()).collect();
        for name in &names {
            self.leave_set(at, name, lost)?;
        }
        Ok(())
    }

    fn leave_set(&mut self, at: UnixMs, name: &VolumeName, node: NodeId) -> Applied {
        let radiator = self.name_of(node);
        self.change_set(at, name, |volume| {
            volume.in_sync.remove(&node);
            VolumeEvent::OutOfDate {
                volume: name.clone(),
                radiator,
                copies: volume.in_sync.len() as u32,
                wanted: volume.replicas_wanted,
            }
        })
    }

    /// Continues a volume from the replica on `node`, which a person has chosen. If that replica is not in sync, all
    /// others are removed. If it is, only those that were passed over are.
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
            return refuse(VolumeRefusal::PromotedWithoutReplica {
                volume: name.clone(),
                radiator: self.name_of(node),
            });
        }
        if volume.driver.is_folder() {
            return refuse(VolumeRefusal::PromotedFolder {
                volume: name.clone(),
                driver: volume.driver.clone(),
            });
        }
        if volume.in_sync.contains(&node) && !volume.passed_over.is_empty() {
            return self.remove_passed_over(at, name, node);
        }

        if let Some(active) = volume.active {
            return refuse(VolumeRefusal::PromotedWhileActive {
                volume: name.clone(),
                active: self.name_of(active),
            });
        }
        if volume.in_sync.contains(&node) {
            return refuse(VolumeRefusal::PromotedInSync {
                volume: name.clone(),
                radiator: self.name_of(node),
            });
        }

        let later = self.images_with_missing_writes(name, node);
        let radiator = self.name_of(node);
        let others = volume.images(name).filter(|image| image.node != node).collect();
        self.list_spare_images(others);
        self.record_rewind(at, name);
        self.keep_former_images(name);
        self.check_backups_for_promotion(at, name, node, positions);

        // The other replicas may hold newer writes and no longer belong to this history, so they are removed. When they
        // are created again, each finds a foreign image on its disk and sets that aside.
        self.change_set(at, name, |volume| {
            volume.replicas.retain(|holder, _| *holder == node);
            volume.in_sync = [node].into();
            volume.passed_over.clear();
            VolumeEvent::Promoted { volume: name.clone(), radiator, later }
        })
    }

    /// Removes the replicas that were passed over, because a person has chosen the in-sync ones. When they are created
    /// again, their old images are set aside.
    fn remove_passed_over(&mut self, at: UnixMs, name: &VolumeName, node: NodeId) -> Applied {
        let later = self.images_with_missing_writes(name, node);
        let radiator = self.name_of(node);
        if let Some(volume) = self.volumes.get(name) {
            let is_given_up = |image: &RemovedImage| volume.passed_over.contains_key(&image.node);
            let given_up = volume.images(name).filter(is_given_up).collect();
            // Writes that are known to be missing were recorded when they became known.
            let is_recorded = volume.passed_over.values().any(|other| other.is_later);
            self.list_spare_images(given_up);
            if !is_recorded {
                self.record_rewind(at, name);
            }
        }

        self.keep_former_images(name);
        self.change_set(at, name, |volume| {
            let given_up = std::mem::take(&mut volume.passed_over);
            volume.replicas.retain(|holder, _| !given_up.contains_key(holder));
            VolumeEvent::Confirmed { volume: name.clone(), radiator, later }
        })
    }

    /// Returns the images that keep the writes which a promoted replica lacks. They belong to the replicas that the
    /// promotion removes. A radiator that gets a new replica of the volume renames its old image.
    pub fn images_with_missing_writes(&self, name: &VolumeName, promoted: NodeId) -> Vec<LaterImage> {
        let Some(volume) = self.volumes.get(name) else { return Vec::new() };
        let is_later = |node: &NodeId| {
            if volume.in_sync.contains(&promoted) {
                volume.passed_over.contains_key(node)
            } else {
                volume.in_sync.contains(node) || volume.passed_over.contains_key(node)
            }
        };
        let kept = volume.replicas.iter().filter(|(node, _)| **node != promoted && is_later(node));
        kept.map(|(node, id)| LaterImage { radiator: self.name_of(*node), id: *id }).collect()
    }
}

//! `thermidor volume rm`: the state drops the volume at once. Each radiator then deletes its image and reports that; a
//! radiator that is away does so when it returns.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::VolumeEvent;
use crate::name::{NodeId, ReplicaId, ServiceName, UnixMs, VolumeName};
use crate::refusal::VolumeRefusal;
use crate::state::{RemovedImage, State};
use std::collections::BTreeSet;

impl State {
    /// Returns the refusal to delete a volume, if a service uses it.
    pub fn use_of_volume(&self, name: &VolumeName) -> Option<VolumeRefusal> {
        if let Some(service) = self.service_of_volume(name) {
            return Some(VolumeRefusal::Declared { volume: name.clone(), service: service.clone() });
        }

        let volume = self.volumes.get(name)?;
        let radiator = self.name_of(volume.active?);
        let service = self.declared_service(&volume.service).map(|_| volume.service.clone());
        Some(VolumeRefusal::Attached { volume: name.clone(), radiator, service })
    }

    pub(super) fn remove_volume(&mut self, at: UnixMs, name: &VolumeName) -> Applied {
        if !self.volumes.contains_key(name) {
            return refuse(self.unknown_volume(name));
        }
        if let Some(refusal) = self.use_of_volume(name) {
            return refuse(refusal);
        }

        let Some(volume) = self.volumes.remove(name) else { return refuse(self.unknown_volume(name)) };
        self.forget_left_accounts(&volume.service);
        self.keep_former_images(name);
        self.rewound.remove(name);
        self.end_history(at, name);

        let spares = self.spare_images.extract_if(.., |image| image.volume == *name).collect::<Vec<_>>();
        let images: Vec<_> = volume.images(name).chain(spares).collect();
        let nodes: BTreeSet<NodeId> = images.iter().map(|image| image.node).collect();
        let holders: Vec<String> = nodes.into_iter().map(|node| self.name_of(node)).collect();
        self.removed_images.extend(images);

        self.record(at, VolumeEvent::Deleted { volume: name.clone(), holders });
        Ok(Outcome::Done)
    }

    /// The accounts of a mail service that left home.yaml are kept as long as it has a volume.
    fn forget_left_accounts(&mut self, service: &ServiceName) {
        let is_declared = self.spec().is_some_and(|s| s.services.contains_key(service));
        if !is_declared && !self.volumes.values().any(|v| v.service == *service) {
            self.mail_accounts.remove(service);
            if self.mail.remove(service).is_some() {
                self.forget_unused_mail_secrets();
            }
        }
    }

    /// Records that a radiator has deleted an image.
    pub(super) fn record_image_removal(
        &mut self,
        at: UnixMs,
        name: &VolumeName,
        node: NodeId,
        id: ReplicaId,
    ) -> Applied {
        let is_this_image = |r: &RemovedImage| r.node == node && r.id == id;
        if !self.removed_images.iter().any(is_this_image) {
            return refuse(VolumeRefusal::NothingToRemove { radiator: self.name_of(node), id });
        }

        self.removed_images.retain(|r| !is_this_image(r));
        self.record(at, VolumeEvent::ImageRemoved { volume: name.clone(), radiator: self.name_of(node) });
        Ok(Outcome::Done)
    }

    /// Forgets the images of former members, because nobody can delete them.
    pub(super) fn forget_removals(&mut self) {
        let members = &self.members;
        self.removed_images.retain(|r| members.contains_key(&r.node));
        self.spare_images.retain(|r| members.contains_key(&r.node));
    }
}

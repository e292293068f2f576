//! An update that `apply` begins by changing an image. The new declaration counts at once, but its containers start only
//! after the snapshot. The update keeps the former declaration of the service, and going back puts that in force again.

use super::super::{Applied, refuse};
use crate::command::Outcome;
use crate::event::UpdateEvent;
use crate::image_name::{is_same_image, is_same_repository};
use crate::name::{ServiceName, UnixMs};
use crate::refusal::UpdateRefusal;
use crate::spec::{HomeSpec, PartName, ServiceSpec};
use crate::state::{ImageVersion, State};
use crate::update::{
    AppliedChange, FormerService, ImageChange, NoUpdate, TIMEOUT_DEFAULT_S, UPDATE_LIMIT_MAX_S, Update,
    UpdateEnd, UpdateOptions, UpdateStage, WAIT_DEFAULT_S, WHOLE_SERVICE,
};
use crate::update_cause::{UpdateCause, UpdateCauses};
use crate::way_back::WayBack;
use std::collections::{BTreeMap, BTreeSet};

/// Returns each `image:` by part, or under [`WHOLE_SERVICE`]. A part without an image has an empty string.
fn images(service: &ServiceSpec) -> BTreeMap<&str, &str> {
    let part_images =
        service.app.iter().flat_map(|app| &app.parts).map(|(name, it)| (name.as_str(), &it.image));
    let whole = service.app.is_none().then_some((WHOLE_SERVICE, &service.image));
    part_images.chain(whole).map(|(part, image)| (part, image.as_deref().unwrap_or_default())).collect()
}

/// Lists the images that differ between two declarations of a service. A new part with a new image counts too, if it
/// has another tag of an image of the app, or replaces a part.
fn image_changes(was: &ServiceSpec, now: &ServiceSpec) -> Vec<ImageChange> {
    let old_images = images(was);
    let new_images = images(now);
    let is_among = |image: &str, all: &BTreeMap<&str, &str>| all.values().any(|it| is_same_image(it, image));
    let replaced =
        old_images.iter().find(|(part, old)| !new_images.contains_key(*part) && !is_among(old, &new_images));

    let change = |(part, new): (&&str, &&str)| {
        let old = match old_images.get(part) {
            Some(old) => old,
            None if is_among(new, &old_images) => return None,
            None => old_images
                .values()
                .find(|old| is_same_repository(old, new))
                .or(replaced.map(|(_, old)| old))?,
        };
        let part = (*part).to_owned();
        let old = (*old).to_owned();
        let new = (*new).to_owned();
        (!is_same_image(&old, &new)).then_some(ImageChange { part, old, new })
    };
    new_images.iter().filter_map(change).collect()
}

/// A new image may have further folders in the unnamed volume, or be the first to need that volume.
pub(super) fn has_same_volumes(was: &ServiceSpec, now: &ServiceSpec) -> bool {
    let [old, new] = [was, now]
        .map(|service| service.volumes.iter().filter(|mount| !mount.is_unnamed).map(|mount| &mount.volume));
    old.eq(new) && was.unnamed_volume().is_none_or(|volume| Some(volume) == now.unnamed_volume())
}

/// Takes from a service the ports and sites that others have got since it had them.
fn drop_taken_ports_and_sites(service: &mut ServiceSpec, others: &HomeSpec) {
    let all = || others.services.values();
    let tcp = all().flat_map(|other| &other.ports).map(|port| port.published);
    let tcp: BTreeSet<u16> = tcp.chain(others.sites().map(|(_, site)| site.inner_port)).collect();
    let part_ports =
        all().flat_map(|other| &other.app).flat_map(|app| app.parts.values()).flat_map(|it| &it.ports);
    let udp: BTreeSet<u16> = part_ports.filter(|port| port.udp).map(|port| port.published).collect();

    service.ports.retain(|port| !tcp.contains(&port.published));
    for part in service.app.iter_mut().flat_map(|app| app.parts.values_mut()) {
        part.ports.retain(|port| {
            let taken = if port.udp { &udp } else { &tcp };
            !taken.contains(&port.published)
        });
    }

    let is_taken = |address: String| others.sites().any(|(_, site)| site.address() == address);
    service.web.retain(|site| !tcp.contains(&site.inner_port) && !is_taken(site.address()));
}

impl State {
    /// Returns the images that a declaration changes, for the services that may have written data.
    pub fn changed_images(&self, spec: &HomeSpec) -> BTreeMap<ServiceName, Vec<ImageChange>> {
        let of_service = |(name, now): (&ServiceName, &ServiceSpec)| {
            let declared = self.spec()?.services.get(name).filter(|declared| *declared != now)?;
            let has_run = self.services.get(name)?.epoch > 0 && !self.awaits_first_data(name);
            let last_run = self.not_yet_replaced(name).map_or(declared, |it| &it.spec);
            let changes = image_changes(last_run, now);
            (has_run && !changes.is_empty()).then(|| (name.clone(), changes))
        };
        spec.services.iter().filter_map(of_service).collect()
    }

    /// Returns the new names of the services that get other images as they are renamed. They begin no update.
    pub fn renamed_with_other_images(&self, spec: &HomeSpec) -> Vec<ServiceName> {
        let has_others = |(old, new): &(ServiceName, ServiceName)| {
            let both =
                self.spec().and_then(|declared| declared.services.get(old)).zip(spec.services.get(new));
            both.is_some_and(|(was, now)| !image_changes(was, now).is_empty())
        };
        self.renamed(spec).into_iter().filter(has_others).map(|(_, new)| new).collect()
    }

    /// Returns why a service would start with other images at once, without an update.
    pub fn no_update_reason(&self, name: &ServiceName, now: &ServiceSpec) -> Option<NoUpdate> {
        let was = self.spec()?.services.get(name)?;
        if was.recipe.is_some() || now.recipe.is_some() {
            Some(NoUpdate::Recipe)
        } else if self.restores.contains_key(name) {
            Some(NoUpdate::Restore)
        } else if !has_same_volumes(was, now) || was.app.is_some() != now.app.is_some() {
            Some(NoUpdate::OtherVolumes)
        } else {
            self.why_no_snapshots(name).map(NoUpdate::NoSnapshot)
        }
    }

    /// Returns the services, as they were declared, to which an update may go back once `spec` is in force.
    pub fn ways_back(&self, spec: &HomeSpec) -> Vec<&ServiceSpec> {
        let changed =
            self.changed_images(spec).into_keys().filter_map(|name| self.spec()?.services.get(&name));
        changed.chain(self.former_services().map(|(_, former)| &former.spec)).collect()
    }

    /// Returns the declarations that `update --undo` or `restore --undo` would put in force.
    pub(crate) fn former_services(&self) -> impl Iterator<Item = (&ServiceName, &FormerService)> {
        let of_updates = self.updates.iter().filter_map(|(name, update)| Some((name, update.former()?)));
        let of_restores = self.restores.iter().filter_map(|(name, restore)| {
            let of_undecided = restore.undecided.as_ref().and_then(|it| it.declaration.as_deref());
            Some((name, restore.declaration.as_deref().or(of_undecided)?))
        });
        of_updates.chain(of_restores)
    }

    /// Returns the [`HomeSpec::context_hashes`] of the declarations to which an update may go back.
    pub(crate) fn former_context_hashes(&self) -> BTreeSet<(ServiceName, String)> {
        let former = self.former_services().map(|(name, former)| (name.clone(), former.spec.clone()));
        let services: BTreeMap<ServiceName, ServiceSpec> = former.collect();
        match self.spec() {
            Some(spec) if !services.is_empty() => HomeSpec { services, ..spec.clone() }.context_hashes(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns the declaration that has run last, if a later one still waits for its snapshot.
    pub fn not_yet_replaced(&self, name: &ServiceName) -> Option<&FormerService> {
        self.updates.get(name).filter(|update| update.stage.is_before_the_switch())?.former()
    }

    /// Begins an update for each service whose images `spec` changes. The former declaration must still be in force.
    pub(in crate::apply) fn begin_applied_updates(&mut self, at: UnixMs, spec: &HomeSpec) {
        let mut changed = self.changed_images(spec);
        // A snapshot that is no longer the way back is dropped.
        for update in self.updates.values_mut().filter(|it| it.way_back(at) != Some(WayBack::Snapshot)) {
            if update.awaits_undo() {
                update.drop_snapshot();
            }
        }

        for (name, now) in &spec.services {
            let declared = self.spec().and_then(|spec| spec.services.get(name));
            let Some(declared) = declared.filter(|declared| *declared != now).cloned() else { continue };

            // An earlier update by `apply` gives way to this declaration.
            let waiting = self.not_yet_replaced(name).cloned();
            let images = changed.remove(name);
            if let Some(former) = &waiting {
                self.set_agreed_versions(name, former.versions.clone());
            }
            let end = if images.is_some() { UpdateEnd::StaysNew } else { UpdateEnd::Unchanged };
            if waiting.is_some() || images.is_some() {
                self.end_applied_update(name, end, UpdateCause::Redeclared);
            }

            let Some(images) = images else { continue };
            if self.no_update_reason(name, now).is_some() {
                // No snapshot fits the images that follow.
                if let Some(update) = self.updates.get_mut(name) {
                    update.drop_ended_snapshots();
                }
                continue;
            }

            let former = waiting
                .unwrap_or_else(|| FormerService { spec: declared, versions: self.agreed_versions(name) });
            self.begin_applied_update(at, name, images, former);
        }
    }

    fn begin_applied_update(
        &mut self,
        at: UnixMs,
        name: &ServiceName,
        images: Vec<ImageChange>,
        former: FormerService,
    ) {
        let begun = UpdateEvent::BegunByApply { service: name.clone(), changes: images.clone() };
        // Nobody may be there when a stopped service is started.
        let rolls_back = !self.overrides.stopped.contains(name);

        self.restores_begun += 1;
        let update = Update {
            number: self.restores_begun,
            options: UpdateOptions {
                changes: BTreeMap::new(),
                wait_s: WAIT_DEFAULT_S,
                timeout_s: TIMEOUT_DEFAULT_S,
            },
            stage: UpdateStage::Fetching,
            since_ms: at,
            snapshot: None,
            keeps_data: false,
            causes: UpdateCauses::default(),
            applied: Some(AppliedChange { images, rolls_back, former: Some(Box::new(former)) }),
            undo: self.first_undo_record(name),
        };
        self.updates.insert(name.clone(), update);
        self.record(at, begun);
    }

    fn agreed_versions(&self, name: &ServiceName) -> BTreeMap<PartName, ImageVersion> {
        self.part_versions.get(name).cloned().unwrap_or_default()
    }

    fn set_agreed_versions(&mut self, name: &ServiceName, versions: BTreeMap<PartName, ImageVersion>) {
        self.part_versions.remove(name);
        if !versions.is_empty() {
            self.part_versions.insert(name.clone(), versions);
        }
    }

    /// Puts the former declaration in force once an update goes back, and forgets it once the update never will.
    pub(super) fn follow_applied_update(&mut self, name: &ServiceName) {
        let Some(update) = self.updates.get_mut(name) else { return };
        let goes_back =
            update.stage == UpdateStage::Swapping || update.stage.end() == Some(UpdateEnd::Unchanged);
        if !goes_back
            && (update.stage.end().is_none() || update.awaits_undo() || update.has_backup_to_return_to())
        {
            return;
        }

        let former = update.applied.as_mut().and_then(|applied| applied.former.take());
        if goes_back && let Some(former) = former {
            self.exchange_declaration(name, *former);
        }
    }

    /// Puts a service's former declaration in force, and returns the one that it replaces. Does nothing and returns
    /// `None` if the service has other volumes by now.
    pub(in crate::apply) fn exchange_declaration(
        &mut self,
        name: &ServiceName,
        FormerService { spec, versions }: FormerService,
    ) -> Option<Box<FormerService>> {
        let now = self.declared_service(name).filter(|now| has_same_volumes(&spec, now))?.clone();
        let replaced = FormerService { spec: now.clone(), versions: self.agreed_versions(name) };
        let declared = self.declared.as_mut()?;
        declared.spec.services.remove(name);

        // These settings stay as they are declared now.
        let ServiceSpec {
            heat,
            place,
            backup,
            lan,
            internet,
            hold_replies,
            own_network,
            disposable,
            app,
            ..
        } = now;
        let mut service =
            ServiceSpec { heat, place, backup, lan, internet, hold_replies, own_network, disposable, ..spec };
        if let Some((app, applied)) = service.app.as_mut().zip(app) {
            app.sync_writes = applied.sync_writes;
        }
        drop_taken_ports_and_sites(&mut service, &declared.spec);

        declared.spec.services.insert(name.clone(), service);
        declared.revision += 1;
        self.set_agreed_versions(name, versions);
        Some(Box::new(replaced))
    }

    /// Ends an update that `apply` has begun. The present declaration stays, and only a backup leads back.
    fn end_applied_update(&mut self, name: &ServiceName, end: UpdateEnd, cause: UpdateCause) {
        let Some(update) = self.updates.get_mut(name).filter(|update| update.gives_way()) else { return };
        if update.stage.end().is_none() {
            update.causes = cause.into();
        }
        update.stage = UpdateStage::Over(update.stage.end().unwrap_or(end));
        update.drop_snapshot();
    }

    /// Ends the updates that have given way to a command which going back could not undo.
    pub(in crate::apply) fn end_overtaken_updates(&mut self) {
        let overtaken = |(name, update): (&ServiceName, &Update)| {
            let former = update.former();
            if !update.gives_way() || (former.is_none() && update.stage.is_over()) {
                return None;
            }
            let cause = match self.spec().and_then(|spec| spec.services.get(name)) {
                None => UpdateCause::Undeclared,
                Some(_) if self.restores.contains_key(name) => UpdateCause::RestoreBegun,
                Some(now) if former.is_some_and(|it| !has_same_volumes(&it.spec, now)) => {
                    UpdateCause::OtherVolumes
                }
                Some(_) if !update.stage.is_before_the_switch() && self.awaits_data(name) => {
                    UpdateCause::MoreData
                }
                Some(_) => return None,
            };
            Some((name.clone(), cause))
        };

        for (name, cause) in self.updates.iter().filter_map(overtaken).collect::<Vec<_>>() {
            self.end_applied_update(&name, UpdateEnd::StaysNew, cause);
        }
    }

    /// Sets the limits within which the update goes back by itself. An update that is decided already stays as it is.
    pub(super) fn watch_update(&mut self, name: &ServiceName, wait_s: u64, timeout_s: u64) -> Applied {
        if wait_s.max(timeout_s) > UPDATE_LIMIT_MAX_S {
            return refuse(UpdateRefusal::LimitTooLong);
        }
        let Some(Update { applied: Some(applied), options, stage, .. }) = self.updates.get_mut(name) else {
            return refuse(UpdateRefusal::NotApplied { service: name.clone() });
        };
        if stage.end().is_none() {
            applied.rolls_back = true;
            options.wait_s = wait_s;
            options.timeout_s = timeout_s;
        }
        Ok(Outcome::Done)
    }

    /// Lets the new images start without a snapshot.
    pub(super) fn waive_update(&mut self, name: &ServiceName) -> Applied {
        // The snapshot may have been quicker than this order.
        if let Some(Update { applied: Some(applied), stage: UpdateStage::Trying, .. }) =
            self.updates.get_mut(name)
        {
            applied.rolls_back = false;
        }

        let can_waive =
            |update: &Update| update.gives_way() && update.stage.end() != Some(UpdateEnd::Unchanged);
        if !self.updates.get(name).is_some_and(can_waive) {
            return refuse(UpdateRefusal::AwaitsNoSnapshot { service: name.clone() });
        }
        self.end_applied_update(name, UpdateEnd::StaysNew, UpdateCause::SnapshotWaived);
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests;

//! Creates an app's networks and containers before they are needed, so that a failover only has to start them.

use super::folders::{file_sources, image_volumes, place_holders, plain, remove_holders};
use super::held_parts::gets_holder;
use super::needs::unknown_folder;
use super::plan::{AppPlan, PartPlan, short_hash};
use super::request::NewPart;
use super::trust::add_trusted_roots;
use super::wiring::{PartWiring, wire};
use crate::docker::container_spec::with_digest;
use crate::docker::inspect::quoted;
use crate::docker::lifecycle::{not_prepared, planned_mounts};
use crate::docker::network_holder::LABEL_HOLDER;
use crate::docker::{ContainerStatus, Engine, EngineError, ImageSource, PREVIOUS_IMAGE};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::app_data::{UNNAMED, is_within};
use thermidor_model::spec::{MountSource, PartName};
use thermidor_model::telemetry::Readiness;

/// From this version of the API on, a MAC address belongs to a network and not to the container.
const MAC_BY_NETWORK: (usize, usize) = (1, 44);

/// A part's image, as this radiator has it.
pub(super) struct LocalImage {
    name: String,
    config: Value,
}

impl Engine {
    /// Prepares an app or a service to start here: gets its images, and creates what has changed of its networks and containers. May
    /// take as long as a build does. Problems are returned as a state, not as an error.
    pub async fn prepare(&self, plan: &AppPlan) -> Readiness {
        self.prepare_locked(plan, std::future::ready(())).await
    }

    /// Like [`Self::prepare`], but holds what `lock_volumes` returns while folders are created in the app's
    /// volumes. It is not held during a download.
    pub async fn prepare_locked(&self, plan: &AppPlan, lock_volumes: impl Future) -> Readiness {
        readiness(self.try_prepare(plan, lock_volumes).await)
    }

    pub(in crate::docker) async fn try_prepare(
        &self,
        plan: &AppPlan,
        lock_volumes: impl Future,
    ) -> Result<Readiness, EngineError> {
        let service = &plan.service;
        if let Some(found) = self.find(service).await?
            && self.is_current(&found, plan).await
        {
            // Earlier versions have left folders in the mountpoint.
            if let Some(volume) = &plan.volume {
                crate::docker::subpath::clear_unmounted(&volume.folder);
            }
            return Ok(Readiness::Ready);
        }

        if let Some(reason) = unknown_folder(plan) {
            return Ok(Readiness::Preparing(reason));
        }
        self.check_needs(plan).await?;
        for part in plan.parts.values() {
            self.ensure_image(&part.container.image).await?;
        }

        // The locks are taken in the same order as in a start.
        let _volumes = lock_volumes.await;
        let _app_lock = self.apps.lock(self.container(service)).await;
        let found = self.find(service).await?;
        if let Some(found) = found.as_ref().filter(|found| found.running) {
            let is_current = self.is_current(found, plan).await;
            return Ok(if is_current { Readiness::Ready } else { older_one_runs() });
        }

        self.mark_test_restore().await?;
        match self.renew_parts(plan, found.map(|found| found.parts).unwrap_or_default()).await {
            // The engine responds with 403 while other apps have yet to leave a shared network that has changed.
            Err(e) if e.is_status(403) && plan.networks.values().any(|network| network.shared.is_some()) => {
                Ok(Readiness::Preparing(e.to_string()))
            }
            Err(e) if e.is_status(409) || e.is_name_in_use() => Ok(Readiness::Preparing(e.to_string())),
            Err(e) => Err(e),
            Ok(()) => Ok(Readiness::Ready),
        }
    }

    /// Removes the containers that are stale or wired differently, and creates those that are missing.
    async fn renew_parts(
        &self,
        plan: &AppPlan,
        before: BTreeMap<PartName, ContainerStatus>,
    ) -> Result<(), EngineError> {
        let mut found = self.found_parts(&plan.service).await?;
        let mut stale = BTreeSet::new();
        let mut replaced = Vec::new();
        for (name, status) in before {
            match plan.parts.get(&name) {
                Some(part) if self.is_part_current(&status, plan, part).await => continue,
                // While a new image is on trial, the service may need either one again.
                Some(part) if status.plan_hash == plan.part_hash(part) => {
                    let versions = [Some(status.image_version.as_str()), part.container.image.version()];
                    if !versions.contains(&Some(PREVIOUS_IMAGE)) {
                        replaced.push(status);
                    }
                }
                _ => {}
            }
            stale.insert(name);
        }
        let one_offs = found.iter().filter(|part| part.one_off_epoch().is_some());
        stale.extend(one_offs.map(|part| part.name.clone()));

        // Stale containers go before the networks change, because Podman removes no network that a container uses.
        self.remove_with_sharers(&plan.service, &mut found, stale).await?;

        let networks = self.ensure_app_networks(plan).await?;
        let facts = self.facts().await?;
        let wirings = wire(plan, &networks, facts.is_podman)?;
        let rewired = found.iter().filter(|part| {
            wirings.get(&part.name).is_none_or(|wiring| short_hash(wiring) != part.label.wiring)
                || (part.inspected.label(LABEL_HOLDER).is_some() && !gets_holder(plan, &part.name))
        });
        let rewired: BTreeSet<PartName> = rewired.map(|part| part.name.clone()).collect();
        self.remove_with_sharers(&plan.service, &mut found, rewired).await?;

        let mut ids: BTreeMap<PartName, String> =
            found.into_iter().map(|part| (part.name, part.inspected.id)).collect();
        while let Some(name) = next_to_create(plan, &ids)? {
            let part = &plan.parts[name];
            let wiring = &wirings[name];
            let (new, image) = self.new_part(plan, name, part, wiring, &ids).await?;
            let id = self.create_part(&new, &image, name, |_| {}).await?;
            ids.insert(name.clone(), id);
        }

        for older in replaced {
            self.remove_replaced_image(older);
        }
        Ok(())
    }

    /// Collects what [`Self::create_part`] needs. `ids` has the ids of the app's containers that exist already.
    pub(super) async fn new_part<'a>(
        &self,
        plan: &'a AppPlan,
        name: &'a str,
        part: &'a PartPlan,
        wiring: &'a PartWiring,
        ids: &'a BTreeMap<PartName, String>,
    ) -> Result<(NewPart<'a>, LocalImage), EngineError> {
        let configured = self.config.cgroup_parent.as_deref();
        let group = self.facts().await?.group_of_app(&self.app_id(&plan.service), configured);
        // The weight of a restore test only counts beside other containers.
        let cgroup_parent = if self.is_trial { configured.map(String::from) } else { Some(group) };

        let image = self.local_name(&part.container.image).await?;
        let config = self.image_facts(&image).await?.config.clone();
        let image = self.name_with_tag(&part.container.image, image).await?;
        let image = LocalImage { name: image, config };

        let mut binds = part.container.mounts.clone();
        let mut lent = Vec::new();
        for (lender, _) in &part.spec.volumes_from {
            let found = self.container_of_part(&plan.service, lender).await?;
            lent.push(planned_mounts(&found.ok_or_else(|| not_prepared(lender))?)?);
        }
        binds.extend(image_volumes(plan, name, part, &image.config["Volumes"], &lent));
        Ok((NewPart { plan, name, part, binds, wiring, ids, cgroup_parent }, image))
    }

    /// Creates a container under the name of that part, with the request as `adjust` leaves it. Returns its id.
    pub(super) async fn create_part(
        &self,
        new: &NewPart<'_>,
        image: &LocalImage,
        part: &str,
        adjust: impl FnOnce(&mut Value),
    ) -> Result<String, EngineError> {
        let service = &new.plan.service;
        let options = &new.part.spec.options;
        let client = self.client().await?;
        let name = self.part_container(service, part);
        let what = format!("create {name}");
        let version = client.client_version();
        let api = format!("/v{}.{}", version.major_version, version.minor_version);

        self.create_remote_volumes(new, &api).await?;

        let mut body = self.part_body(new)?;
        // A container is created with its first network. It joins the others afterwards, unless it gets a network
        // holder: an idle container that has joined all of them, and whose network namespace it shares.
        let further: Vec<_> = new
            .wiring
            .endpoints
            .iter()
            .skip(1)
            .map(|endpoint| (endpoint.network.clone(), endpoint.settings(new.further_name(endpoint))))
            .collect();
        let has_holder =
            gets_holder(new.plan, part) && self.give_holder(service, &name, &mut body, &further).await?;

        let mut body = serde_json::to_value(body)
            .map_err(|e| EngineError::Garbled { what: what.clone(), reason: e.to_string() })?;
        body["Image"] = json!(image.name);
        add_trusted_roots(&mut body, new, &image.config);
        adjust(&mut body);
        if options.mac_address.is_some() && (version.major_version, version.minor_version) < MAC_BY_NETWORK {
            body["MacAddress"] = json!(options.mac_address);
        }

        let mut path = format!("{api}/containers/create?name={}", quoted(&name));
        if let Some(platform) = &options.platform {
            path = format!("{path}&platform={}", quoted(platform));
        }

        // The sources of all mounts must exist while the engine creates the container.
        let _folders = self.lock_shared_folders(new.plan).await;
        let binds = new.binds.clone();
        let files = file_sources(new.plan);
        let placeholders = blocking(move || place_holders(&binds, &files)).await?;
        let created = self.create_with_log_driver(new, &what, &path, body).await;
        blocking(move || remove_holders(&placeholders)).await?;
        let created = created?;

        for warning in created["Warnings"].as_array().into_iter().flatten() {
            tracing::warn!(%service, part = new.name, "{warning}");
        }
        let no_id = || EngineError::Garbled { what: what.clone(), reason: "it has no id".into() };
        let id = created["Id"].as_str().ok_or_else(no_id)?.to_owned();
        if !has_holder {
            self.join_networks(&id, &name, &further).await?;
        }
        Ok(id)
    }

    /// Creates the engine's records of the volumes of other machines that a part mounts.
    async fn create_remote_volumes(&self, new: &NewPart<'_>, api: &str) -> Result<(), EngineError> {
        for mount in &new.part.spec.mounts {
            if let MountSource::Remote { name, options } = &mount.source {
                let name = self.remote_volume(&new.plan.service, name, options);
                let volume = json!({ "Name": name, "Driver": "local", "DriverOpts": options });
                let what = format!("create the volume {name}");
                let path = format!("{api}/volumes/create");
                self.post::<IgnoredAny>(&what, &path, &volume).await?;
            }
        }
        Ok(())
    }
}

fn readiness(result: Result<Readiness, EngineError>) -> Readiness {
    match result {
        Ok(ready) => ready,
        // An engine that is still starting, or busy, says nothing about the service.
        Err(e) if e.is_temporary() => Readiness::Preparing(e.to_string()),
        Err(e) => Readiness::Failed(e.failure()),
    }
}

fn older_one_runs() -> Readiness {
    Readiness::Preparing(
        "a container with older settings still runs: the new one is created once it has stopped".into(),
    )
}

/// Returns a part that has no container yet, while the parts whose name spaces or volumes it shares have one.
fn next_to_create<'a>(
    plan: &'a AppPlan,
    ids: &BTreeMap<PartName, String>,
) -> Result<Option<&'a PartName>, EngineError> {
    let missing = || plan.parts.iter().filter(|(name, _)| !ids.contains_key(*name));
    if let Some((name, _)) = missing().find(|(_, part)| part.owners().all(|owner| ids.contains_key(owner))) {
        return Ok(Some(name));
    }
    match missing().next() {
        Some((name, _)) => Err(EngineError::Unfit(format!(
            "{name} shares a name space or volumes with a part that can't be created"
        ))),
        None => Ok(None),
    }
}

impl Engine {
    /// The paths that an image declares as volumes, which no Compose file shows. Returns `None` if the image is not on
    /// this machine.
    pub async fn volumes_of_image(&self, image: &str) -> Result<Option<Vec<String>>, EngineError> {
        // Not every engine takes a tag beside a digest.
        let name = match image.split_once('@') {
            Some((_, digest)) => with_digest(image, digest),
            None => image.to_owned(),
        };

        let Some((_, found)) = self.find_image(&name).await? else { return Ok(None) };
        self.declared_volumes(&found.id).await.map(Some)
    }

    /// The folders that an image on this machine declares as volumes, as absolute paths without `.` and `..`.
    pub async fn folders_of_image(&self, image: &ImageSource) -> Result<BTreeSet<String>, EngineError> {
        let volumes = self.declared_volumes(&self.local_name(image).await?).await?;
        Ok(volumes.iter().map(|path| format!("/{}", plain(path).display())).collect())
    }

    async fn declared_volumes(&self, image: &str) -> Result<Vec<String>, EngineError> {
        let facts = self.image_facts(image).await?;
        let volumes = facts.config["Volumes"].as_object().into_iter().flatten();
        Ok(volumes.map(|(path, _)| path.clone()).collect())
    }

    /// Maps the paths of unnamed volumes to their places in the app's volume, for each part that has a container here.
    pub async fn unnamed_volumes(
        &self,
        app: &ServiceName,
    ) -> Result<BTreeMap<PartName, BTreeMap<String, String>>, EngineError> {
        let mut all = BTreeMap::new();
        for part in self.found_parts(app).await? {
            let places = planned_mounts(&part.inspected)?
                .into_iter()
                .filter_map(|bind| Some((bind.path, bind.subpath?)));
            all.insert(part.name, places.filter(|(_, at)| is_within(at, UNNAMED)).collect());
        }
        Ok(all)
    }
}

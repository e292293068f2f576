//! The daemon's share of `thermidor export`: it says where a service's data is, and what runs on it.

use crate::container_specs::ContainerSpecs;
use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_api::CommandError;
use thermidor_api::export::{ExportPlan, ExportResponse, ExportSource};
use thermidor_api::sources::SOURCES_MAX_BYTES;
use thermidor_model::name::HomeName;
use thermidor_model::restore::RestoreStage;
use thermidor_model::spec::{
    AppPort, AppSpec, EngineOptions, EnvValue, HomeSpec, MountSource, PartMount, PartNetwork, PartSpec,
    Restart, ServiceSpec, VolumeDriver,
};
use thermidor_model::state::Volume;
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_model::{RadiatorName, ServiceName, State, VolumeName};
use thermidor_services::docker::{ContainerSpec, ImageSource};
use thermidor_volume::host_path::Folder;
use tracing::warn;

/// The project of each service that has left home.yaml and still has a volume.
pub type RemovedProjects = BTreeMap<ServiceName, ExportedProject>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ExportedProject {
    pub app: AppSpec,
    /// The warnings about its sites, which no Compose file has.
    sites: Vec<String>,
}

impl ContainerSpecs {
    /// Responds to an export request. `current` is the state that the leader has confirmed. Without a majority `local`
    /// is used, because the data must still get out.
    pub async fn handle_export(
        &self,
        current: Option<&State>,
        local: &State,
        name: &ServiceName,
    ) -> Result<ExportResponse, CommandError> {
        let state = current.unwrap_or(local);
        if !state.services.contains_key(name) && state.volumes_of(name).next().is_none() {
            return Err(state.unknown_service(name).into());
        }
        if let Some(radiator) = still_ending_on(state, name) {
            return Ok(ExportResponse::Ending { radiator });
        }

        match self.export_plan(state, name).await {
            Ok(plan) => Ok(ExportResponse::Ready { plan: Box::new(plan), is_current: current.is_some() }),
            Err(e) => Err(CommandError::from(e).context(format!("can't export {name}"))),
        }
    }

    async fn export_plan(&self, state: &State, name: &ServiceName) -> anyhow::Result<ExportPlan> {
        let declared = state.declared_service(name);
        let project = match declared {
            Some(spec) => self.project(state, name, spec)?,
            None => self.sealed.removed_projects(state)?.remove(name),
        };

        let mut warnings = project_warnings(state, name, declared, project.as_ref());
        let project = project.map(|it| it.app);

        // In the middle of an update, the data would not fit the images.
        ensure!(
            !state.awaits_snapshot(name),
            CommandError::advised(
                "its new version has not started yet",
                ": ",
                format!("wait for that, or run `thermidor update {name} --cancel`")
            )
        );
        if let Some(reason) = state.blocked_by_update(name) {
            bail!(CommandError::advised(format!("it {reason}"), ": ", "wait until that is done"));
        }

        let mut owners = project.as_ref().map(AppSpec::shared_folders).unwrap_or_default();
        owners.insert(name);
        let home = state.home.clone().context("this home is not created yet")?;
        let mut volumes = BTreeMap::new();
        for owner in owners {
            let is_restored = state.restores.get(owner).is_none_or(|it| it.stage == RestoreStage::Swapped);
            ensure!(
                is_restored,
                CommandError::advised(format!("{owner} is being restored"), ": ", "wait until that is done")
            );
            ensure!(!state.awaits_first_data(owner), "{owner} still waits for its data");
            if owner != name && !state.volumes.contains_key(owner.as_str()) {
                warnings.push(format!("the shared folder {owner} is left out, because it was deleted"));
            }
            for (volume, record) in state.volumes_of(owner) {
                volumes.insert(volume.clone(), self.source(state, &home, volume, record).await?);
            }
        }

        let radiator = RadiatorName::new(state.name_of(self.node.id()))?;
        Ok(ExportPlan { home, radiator, volumes, project, warnings })
    }

    async fn source(
        &self,
        state: &State,
        home: &HomeName,
        name: &VolumeName,
        volume: &Volume,
    ) -> anyhow::Result<ExportSource> {
        ensure!(volume.epoch > 0, "volume {name} has never been used");
        if !volume.in_sync.contains(&self.node.id()) && !matches!(volume.driver, VolumeDriver::Shared { .. })
        {
            let holders = Vec::from_iter(volume.in_sync.iter().map(|node| state.name_of(*node))).join(" or ");
            let text = format!("this radiator has no up-to-date copy of volume {name}");
            bail!(CommandError::advised(text, ": ", format!("run this on {holders}")));
        }

        if !volume.driver.is_folder() {
            return Ok(ExportSource::Snapshot {
                idle_epoch: volume.active.is_none().then_some(volume.epoch),
            });
        }

        if volume.active.is_some() {
            let text = format!("volume {name} is in use, and only replicated volumes have snapshots");
            bail!(CommandError::advised(
                text,
                ": ",
                format!("run `thermidor stop {}` first", volume.service)
            ));
        }

        let folder =
            Folder::new(self.paths.volume(name.as_str()), home.clone(), name.clone(), &volume.driver);
        folder.check(false).await?.usable?;
        Ok(ExportSource::Folder { path: folder.path(), epoch: volume.epoch })
    }

    /// Returns the removed projects that the home keeps once `new` is declared. No failure here may keep a person from
    /// applying `new`.
    pub fn removed_after(&self, state: &State, new: &HomeSpec) -> RemovedProjects {
        let is_kept =
            |name: &ServiceName| !new.services.contains_key(name) && state.volumes_of(name).next().is_some();
        let earlier = self.sealed.removed_projects(state);
        let mut all = earlier
            .inspect_err(|e| warn!("can't open the projects of removed apps: {e:#}"))
            .unwrap_or_default();
        all.retain(|name, _| is_kept(name));

        for (name, spec) in
            state.spec().into_iter().flat_map(|home| &home.services).filter(|(name, _)| is_kept(name))
        {
            let fitting = self.project(state, name, spec).and_then(|project| {
                ensure!(
                    serde_json::to_vec(&(&all, &project))?.len() <= SOURCES_MAX_BYTES / 2,
                    "it does not fit"
                );
                Ok(project)
            });
            match fitting {
                Ok(project) => all.extend(project.map(|project| (name.clone(), project))),
                Err(e) => warn!(service = %name, "can't keep its project for an export: {e:#}"),
            }
        }
        all
    }

    /// Returns a service as a Compose project. A recipe has none, because its container needs the daemon. Nor has a
    /// shared folder.
    fn project(
        &self,
        state: &State,
        name: &ServiceName,
        spec: &ServiceSpec,
    ) -> anyhow::Result<Option<ExportedProject>> {
        if spec.recipe.is_some() || spec.app.as_ref().is_some_and(|app| app.is_folder) {
            return Ok(None);
        }

        let mut app = self.planned_app(name, spec)?;
        // An app can be removed before its new images have ever run.
        for (part, ran) in state.not_yet_replaced(name).into_iter().flat_map(|former| &former.versions) {
            let part = if part == WHOLE_SERVICE { name.as_str() } else { part };
            if let Some(part) = app.parts.get_mut(part)
                && ran.version.starts_with("sha256:")
            {
                part.image =
                    Some(pinned(&ImageSource::pull(&ran.image).at_version(Some(ran.version.clone()))));
            }
        }

        let sites = spec.web.iter().map(|site| {
            let part = site.part.as_deref().unwrap_or(name.as_str());
            format!("the site {} is left out: it leads to port {} of {part}", site.name, site.port)
        });
        Ok(Some(ExportedProject { app, sites: sites.collect() }))
    }

    fn planned_app(&self, name: &ServiceName, spec: &ServiceSpec) -> anyhow::Result<AppSpec> {
        let plan = self.plan_of(name)?;
        let Some(app) = &spec.app else {
            let container = plan.service_container().context("it has just become an app")?.clone();
            let part = with_runtime_settings(service_as_part(spec, &container), container);
            return Ok(AppSpec { parts: [(name.to_string(), part)].into(), ..AppSpec::default() });
        };

        let mut project = AppSpec { contents: BTreeMap::new(), ..AppSpec::clone(app) };
        for (all, plans) in [(&mut project.parts, plan.parts), (&mut project.on_demand, plan.on_demand)] {
            for (part_name, mut part) in plans {
                for mount in &mut part.spec.mounts {
                    if let MountSource::Volume { at, .. } = &mut mount.source {
                        *at = format!("{name}/{at}");
                    }
                }
                all.insert(part_name, with_runtime_settings(part.spec, part.container));
            }
        }
        Ok(project)
    }
}

/// The warnings about what the export of a service lacks.
fn project_warnings(
    state: &State,
    name: &ServiceName,
    declared: Option<&ServiceSpec>,
    project: Option<&ExportedProject>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    match (declared, project) {
        (Some(_), _) if !state.overrides.stopped.contains(name) => warnings.push(format!(
            "{name} is not stopped, so the export lacks its later writes. To move it out for good, run \
             `thermidor stop {name}` and export it again"
        )),
        (None, None) => warnings.push(format!(
            "the home has kept only the data of {name}, so the export has no Compose file, secrets or image \
             versions. If it was an app, put it back into home.yaml and export it again"
        )),
        _ => {}
    }
    warnings.extend(project.iter().flat_map(|it| it.sites.clone()));
    warnings
}

/// The radiator on which a stopped or removed service may still write. It stays the active until it has detached the
/// volumes, and from then on each replica in sync has all writes.
fn still_ending_on(state: &State, name: &ServiceName) -> Option<String> {
    let active = state.active_radiator(name)?;
    let is_declared = state.declared_service(name).is_some();
    (!is_declared || state.overrides.stopped.contains(name)).then(|| state.name_of(active))
}

fn pinned(image: &ImageSource) -> String {
    match image {
        // The tag tells a person what to update to.
        ImageSource::Pull { reference, version: Some(digest), .. } if !reference.contains('@') => {
            format!("{reference}@{digest}")
        }
        image => image.reference(),
    }
}

fn with_runtime_settings(mut part: PartSpec, container: ContainerSpec) -> PartSpec {
    part.image = Some(pinned(&container.image));
    part.environment =
        container.environment.into_iter().map(|(name, value)| (name, EnvValue::Plain(value))).collect();
    // Some programs, such as RabbitMQ, find their data by the host's name.
    if matches!(part.network, PartNetwork::Joined(_)) && part.options.uts.is_none() {
        part.options.hostname = Some(container.hostname);
    }
    part
}

/// Describes a plain service as a part of an app. The values that may be sealed in `spec` come from `container`.
fn service_as_part(spec: &ServiceSpec, container: &ContainerSpec) -> PartSpec {
    let ports =
        spec.ports.iter().map(|it| AppPort { published: it.published, target: it.target, udp: false });
    let mounts = spec.volumes.iter().map(|mount| {
        let at = format!("{}/{}", mount.volume, mount.subpath.as_deref().unwrap_or_default());
        PartMount {
            source: MountSource::Volume { at, seed: true },
            path: mount.path.clone(),
            read_only: mount.read_only,
        }
    });
    PartSpec {
        command: container.command.clone(),
        entrypoint: container.entrypoint.clone(),
        healthcheck: container.healthcheck.clone(),
        ports: ports.collect(),
        mounts: mounts.collect(),
        restart: if spec.restart { Restart::Always } else { Restart::No },
        network: PartNetwork::Joined(BTreeMap::new()),
        stop_grace_s: spec.stop_grace_s,
        options: EngineOptions {
            user: spec.user.clone(),
            working_dir: spec.working_dir.clone(),
            init: spec.init,
            memory_max_bytes: spec.memory_max_bytes,
            cpus_max: spec.cpus_max,
            ..EngineOptions::default()
        },
        ..PartSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::build_contexts::BuildContexts;
    use std::sync::Arc;
    use thermidor_model::state::ImageVersion;
    use thermidor_model::testing::declare;
    use thermidor_model::update::{AppliedChange, FormerService, Update, UpdateOptions, UpdateStage};
    use thermidor_testing::small_home::SmallHome;

    const HOME: &str = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\n";
    const NOTES: &str = "services: { notes: { image: 'n:1', environment: { PW: warm }, volumes: [ 'text:/text' ],\n \
                         ports: [ '8080:80' ], web: notes.lan }, web: { recipe: web } }\n\
                         volumes: { text: { size: 1g } }";

    fn parsed(more: &str) -> HomeSpec {
        let text = format!("{HOME}{more}");
        thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files).unwrap().0
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_service_is_exported_from_a_current_copy_also_after_its_removal() {
        let home = SmallHome::new().await;
        let notes = ServiceName::new("notes").unwrap();
        let contexts = BuildContexts::new(home.node.clone(), &home.paths);
        let specs = ContainerSpecs::new(
            home.node.clone(),
            home.paths.clone(),
            contexts,
            Arc::new(|_, _, _, _| Ok(())),
        );

        home.apply(declare(&home.state(), parsed(NOTES))).await;
        let mut state = State::clone(&home.state());
        let me = home.node.id();
        for (holder, driver, reason) in [
            (me + 1, VolumeDriver::Replicated, "no up-to-date copy"),
            (me, VolumeDriver::Local, "stop notes"),
        ] {
            let volume = state.volumes.get_mut("text").unwrap();
            volume.epoch = 1;
            volume.active = Some(holder);
            volume.in_sync = [holder].into();
            volume.driver = driver;
            assert!(
                specs.export_plan(&state, &notes).await.is_err_and(|e| e.to_string().contains(reason)),
                "{reason}"
            );
        }

        state.volumes.get_mut("text").unwrap().driver = VolumeDriver::Replicated;
        for (active, idle_epoch) in [(None, Some(1)), (Some(me), None)] {
            state.volumes.get_mut("text").unwrap().active = active;
            let plan = specs.export_plan(&state, &notes).await.unwrap();
            assert_eq!(plan.volumes["text"].idle_epoch(), idle_epoch);
        }

        let project = specs.export_plan(&state, &notes).await.unwrap().project.unwrap();
        assert_eq!(project.parts["notes"].environment["PW"], EnvValue::Plain("warm".into()));
        assert_eq!(
            project.parts["notes"].mounts[0].source,
            MountSource::Volume { at: "text/".into(), seed: true }
        );

        let mut stopping = state.clone();
        let mut leaving = state.clone();
        stopping.overrides.stopped.insert(notes.clone());
        leaving.declared.as_mut().unwrap().spec = parsed("");
        for mut ending in [stopping, leaving] {
            ending.services.get_mut(&notes).unwrap().active = Some(me);
            let answer = specs.handle_export(Some(&ending), &state, &notes).await;
            assert!(matches!(answer, Ok(ExportResponse::Ending { .. })));
        }
        let without_leader = specs.handle_export(None, &state, &notes).await;
        assert!(matches!(without_leader, Ok(ExportResponse::Ready { is_current: false, .. })));

        let mut without = parsed("");
        let mut updating = state.clone();
        let ran = ImageVersion { image: "n:0".into(), version: "sha256:ab".into() };
        let former = FormerService {
            spec: parsed(NOTES).services[&notes].clone(),
            versions: [(WHOLE_SERVICE.into(), ran)].into(),
        };
        let update = Update {
            number: 1,
            options: UpdateOptions { changes: BTreeMap::new(), wait_s: 1, timeout_s: 1 },
            stage: UpdateStage::Fetching,
            since_ms: 0,
            snapshot: None,
            keeps_data: false,
            undo: Default::default(),
            causes: Default::default(),
            applied: Some(AppliedChange { images: vec![], rolls_back: true, former: Some(Box::new(former)) }),
        };

        for (stage, reason) in [(UpdateStage::Swapping, "is put back"), (UpdateStage::Fetching, "--cancel")] {
            updating.updates.insert(notes.clone(), Update { stage, ..update.clone() });
            assert!(
                specs.export_plan(&updating, &notes).await.is_err_and(|e| e.to_string().contains(reason)),
                "{reason}"
            );
        }
        let image = &specs.removed_after(&updating, &without)[&notes].app.parts["notes"].image;
        assert_eq!(image.as_deref(), Some("n:0@sha256:ab"));

        let removed = specs.removed_after(&state, &without);
        state.declared.as_mut().unwrap().spec = without.clone();
        let by_earlier_version = specs.export_plan(&state, &notes).await.unwrap();
        assert!(by_earlier_version.warnings[0].contains("only the data"));

        state.secrets = specs
            .sealed
            .seal(&state, &mut String::new(), &mut without, Some(&Default::default()), &removed)
            .unwrap();
        let plan = specs.export_plan(&state, &notes).await.unwrap();
        assert_eq!(plan.project, Some(project));
        assert_eq!(plan.warnings, ["the site notes.lan is left out: it leads to port 80 of notes"]);

        state.volumes.clear();
        assert!(specs.removed_after(&state, &without).is_empty());
    }

    #[test]
    fn an_image_is_pinned_to_the_version_that_runs() {
        let running = |image: &str| pinned(&ImageSource::pull(image).at_version(Some("sha256:ab".into())));
        assert_eq!(running("nas:5000/db:1"), "nas:5000/db:1@sha256:ab");
        assert_eq!(running("db@sha256:ab"), "db@sha256:ab");
        assert_eq!(pinned(&ImageSource::pull("db")), "db:latest");
    }
}

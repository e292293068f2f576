//! The configuration of each container: what home.yaml declares, with this radiator's folders, secrets and images.

use crate::failures::failure_of;
use crate::home_keys;
use crate::images::build_contexts::BuildContexts;
use crate::images::image_trial::{ImageTrial, ImageTrials};
use crate::ingress::web_config::{WrittenRoots, roots_for_parts};
use crate::sealed_declaration::SealedDeclaration;
use anyhow::Context as _;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::paths::{Paths, this_program};
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::spec::{RecipeSpec, SecretName, ServiceSpec};
use thermidor_model::state::State;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{ServiceName, VolumeName};
use thermidor_network::{LanPrefix, lan_prefixes};
use thermidor_raft::Node;
use thermidor_services::docker::{AppPlan, ContainerSpec, PREVIOUS_IMAGE};
use thermidor_services::recipe::{self, ResolveInputs, VolumePlace};

/// The plan of each declared service and app, or why there is none.
pub type Plans = BTreeMap<ServiceName, Result<AppPlan, Failure>>;

/// What the configurations depend on beside the state: [`BuildContexts::changes`], and for a web server the LAN.
type PlanInputs = (u64, Option<BTreeSet<LanPrefix>>);

/// The configurations for one applied state.
type CachedPlans = (Arc<State>, PlanInputs, Arc<Plans>);

/// Writes the files that the container of a recipe reads, into a folder.
pub type WriteFiles = dyn Fn(&State, &ServiceName, &RecipeSpec, &Path) -> anyhow::Result<()> + Send + Sync;

/// Computes the configurations, once for each applied state. Cheap to clone.
#[derive(Clone)]
pub struct ContainerSpecs {
    pub(super) node: Node,
    pub(super) paths: Paths,
    pub build_contexts: BuildContexts,
    pub sealed: SealedDeclaration,
    plans: Arc<Mutex<Option<CachedPlans>>>,
    roots: Arc<Mutex<WrittenRoots>>,
    trials: Arc<ImageTrials>,
    write_files: Arc<WriteFiles>,
}

impl ContainerSpecs {
    pub fn new(
        node: Node,
        paths: Paths,
        build_contexts: BuildContexts,
        write_files: Arc<WriteFiles>,
    ) -> Self {
        let sealed = SealedDeclaration::new(node.clone());
        let trials = Arc::new(ImageTrials::new(paths.clone()));
        Self {
            node,
            paths,
            build_contexts,
            sealed,
            plans: Arc::default(),
            roots: Arc::default(),
            trials,
            write_files,
        }
    }

    /// The plans for the present state.
    pub fn plans(&self) -> Arc<Plans> {
        let state = self.node.state().borrow();
        let mut cached = self.plans.lock();
        // An error is ignored here, because writing the web server's files reports it.
        let lan = state.spec().and_then(|home| home.web_server()).and_then(|_| lan_prefixes().ok());
        let changes = (self.build_contexts.changes(), lan);
        if let Some((_, _, plans)) =
            cached.as_ref().filter(|(of, at, _)| Arc::ptr_eq(of, &state) && *at == changes)
        {
            return plans.clone();
        }

        let mut plans = Plans::new();
        for (name, spec) in state.spec().into_iter().flat_map(|home| &home.services) {
            plans.insert(name.clone(), self.plan(&state, name, spec).map_err(|e| failure_of(&e)));
        }

        let apps: Vec<&mut AppPlan> =
            plans.values_mut().flatten().filter(|plan| !plan.is_service()).collect();
        if !apps.is_empty() {
            let roots = self.roots.lock().folder(&state, || roots_for_parts(&self.node, &state, &self.paths));
            apps.into_iter().for_each(|plan| plan.trusted_roots.clone_from(&roots));
        }

        let plans = Arc::new(plans);
        *cached = Some((state, changes, plans.clone()));
        plans
    }

    /// The plan of one service or app for the present state.
    pub fn plan_of(&self, name: &ServiceName) -> anyhow::Result<AppPlan> {
        Ok(self.plans().get(name).context("it is not declared in home.yaml")?.clone()?)
    }

    /// Where a service's volumes are on this radiator.
    fn places(&self, spec: &ServiceSpec) -> anyhow::Result<BTreeMap<VolumeName, VolumePlace>> {
        let place = |volume: &VolumeName| {
            let mount = self.paths.volume(volume.as_str()).join("mnt");
            (volume.clone(), VolumePlace { folder: mount.clone(), mountpoint: Some(mount) })
        };
        let volumes: BTreeMap<_, _> = spec.volumes.iter().map(|m| place(&m.volume)).collect();
        // Docker creates no container without its mountpoints. That a volume is really mounted there is checked at the
        // start.
        for place in volumes.values() {
            std::fs::create_dir_all(&place.folder).with_context(|| place.folder.display().to_string())?;
        }
        Ok(volumes)
    }

    /// Plans a service or an app on its volumes, and writes the files that a recipe's container reads.
    fn plan(&self, state: &State, name: &ServiceName, spec: &ServiceSpec) -> anyhow::Result<AppPlan> {
        let mut places = self.places(spec)?;
        let folders = spec.app.iter().flat_map(|app| app.shared_folders());
        for folder in folders.filter_map(|folder| state.declared_service(folder)) {
            places.extend(self.places(folder)?);
        }

        let config = self.paths.service(name.as_str()).join("config");
        let run = run_folder(&self.paths, name);
        if spec.app.is_none() {
            std::fs::create_dir_all(&config).with_context(|| config.display().to_string())?;
        }
        if matches!(spec.recipe, Some(RecipeSpec::Vault(_))) {
            std::fs::create_dir_all(&run).with_context(|| run.display().to_string())?;
        }
        if let Some(recipe) = &spec.recipe {
            self.write_files(state, name, recipe, &config)?;
        }

        let mut plan = self.plan_on(state, name, spec, &places, [&config, &run])?;
        plan.leave_out_subnets(|network| state.network_awaits_import(name, network));
        let project = state.spec().and_then(|home| home.unique_project(spec.app.as_deref()?));
        Ok(AppPlan { project, host_folders: state.least_in_host_folders(name, self.node.id()), ..plan })
    }

    pub fn write_files(
        &self,
        state: &State,
        name: &ServiceName,
        recipe: &RecipeSpec,
        folder: &Path,
    ) -> anyhow::Result<()> {
        (self.write_files)(state, name, recipe, folder)
    }

    /// Plans a service or an app on these volumes, with these folders for its files and its sockets.
    pub fn plan_on(
        &self,
        state: &State,
        name: &ServiceName,
        spec: &ServiceSpec,
        volumes: &BTreeMap<VolumeName, VolumePlace>,
        [config, run]: [&Path; 2],
    ) -> anyhow::Result<AppPlan> {
        let spec = &self.sealed.service(state, spec)?;
        let of_parts = spec.app.iter().flat_map(|app| app.all_parts()).map(|part| &part.build);
        let mut packed = BTreeMap::new();
        for hash in of_parts.chain([&spec.build]).filter_map(|build| build.as_ref()?.hash.as_deref()) {
            packed.insert(hash, self.build_contexts.for_build(state, hash)?);
        }

        let inputs = ResolveInputs {
            volumes,
            config,
            run,
            program: &this_program()?,
            secret: &|secret| self.secret(state, secret),
            context: &|hash| packed.get(hash).cloned().flatten(),
        };
        let Some(app) = spec.app.as_deref() else {
            return Ok(AppPlan::of_service(self.service_container(state, name, spec, &inputs)?));
        };

        let app = &state.spec().map_or_else(|| app.clone(), |home| home.on_shared_networks(app));
        let version = |part: &str, image: &str| state.agreed_version(name, part, image).map(str::to_owned);
        Ok(recipe::app::resolve(name, spec, app, &inputs, &version)?)
    }

    fn service_container(
        &self,
        state: &State,
        name: &ServiceName,
        spec: &ServiceSpec,
        inputs: &ResolveInputs<'_>,
    ) -> anyhow::Result<ContainerSpec> {
        let mut plan = recipe::resolve(name, spec, inputs)?;

        // A vault reads the home's name only at its start, so a renamed home needs another container.
        if matches!(spec.recipe, Some(RecipeSpec::Vault(_)))
            && let Some(home) = &state.home
            && *home != self.node.identity().own.home
        {
            plan.environment.insert("THERMIDOR_HOME_NAME".into(), home.to_string());
        }
        // Mail folders get their new numbers at a start, so mail that runs needs another container.
        if let Some(rewound) = state.mail_rewound(name) {
            plan.environment.insert("THERMIDOR_REWOUND".into(), rewound.to_string());
        }

        let version = state.image_version(name, &plan.image.name()).map(str::to_owned);
        plan.image = plan.image.at_version(version);
        if self.image_trial(name).is_some_and(|trial| trial.rejection_reason(&plan.image).is_some()) {
            plan.image = plan.image.at_version(Some(PREVIOUS_IMAGE.to_owned()));
        }
        Ok(plan)
    }

    pub(crate) fn image_trial(&self, service: &ServiceName) -> Option<ImageTrial> {
        self.trials.get(service)
    }

    /// Stores or ends a service's trial, and discards the cached configurations. Blocks.
    pub(crate) fn set_image_trial(&self, service: &ServiceName, trial: Option<ImageTrial>) {
        self.trials.set(service, trial);
        *self.plans.lock() = None;
    }

    pub(crate) fn secret(&self, state: &State, name: &SecretName) -> Option<String> {
        home_keys::open_if_set(&self.node, state, name)
    }
}

/// The folder for the sockets between the daemon and a service's container.
pub fn run_folder(paths: &Paths, service: &ServiceName) -> PathBuf {
    paths.run.join("services").join(service.as_str())
}

/// The containers of the services among these plans.
pub fn service_containers(plans: &Plans) -> impl Iterator<Item = &ContainerSpec> {
    plans.values().flatten().filter_map(AppPlan::service_container)
}

/// The readiness of a service that can't be planned for this reason.
pub(crate) fn readiness_without_plan(failure: &Failure) -> Readiness {
    if failure.kind == FailureKind::Awaited {
        Readiness::Preparing(failure.text.clone())
    } else {
        Readiness::Failed(failure.clone())
    }
}

//! This radiator's containers: whether each service is ready to start, and what runs.

mod fallback;
mod network_holders;
mod replacement;

use super::container_specs::{AppPlans, ContainerPlans, ContainerSpecs};
use super::guard_client::GuardConnection;
use super::lease_page::GuardLeasePage;
use super::observed::{ObservedContainer, SharedObserved, uptime_ms};
use super::own_volumes;
use super::service_hooks::ServiceHooks;
use super::shared_listing::{ListingEnd, SharedListing, list_after_events};
use crate::build_contexts::ON_ITS_WAY;
use anyhow::{Context as _, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::clock::{boottime_ns, unix_ms};
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_host::ticks::{next_tick, within};
use thermidor_machine::guard::FenceRegistry;
use thermidor_model::host_needs::is_lack;
use thermidor_model::spec::PartName;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{ServiceName, State};
use thermidor_network::Firewall;
use thermidor_raft::Node;
use thermidor_services::docker::{AppPlan, ContainerSpec, ContainerStatus, Engine, EngineError, cgroup_of};
use tokio::time::sleep_until;
use tracing::{debug, info, warn};

/// How often the engine is asked, beside its events and changes of the home's state.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// How often each container is inspected while none runs; in between the engine is only asked which there are.
const STANDBY_EVERY: Duration = Duration::from_secs(30);

/// How often the engine is asked while it does not answer.
const TROUBLE_EVERY: Duration = Duration::from_millis(500);

/// Least time between two requests after changes of the state: a busy home applies hundreds of commands a second.
const APPLIED_EVERY: Duration = Duration::from_millis(200);

/// How far back events are requested when the connection for them is opened again, s.
const EVENTS_BACK_S: u64 = 1;

/// How long after a failure the image is requested again.
const IMAGE_AGAIN: Duration = Duration::from_secs(10);

/// How soon the engine is asked again when it did not answer or was busy.
const ENGINE_AGAIN: Duration = Duration::from_millis(500);

/// How long to wait before the events are requested again.
const EVENTS_AGAIN: Duration = Duration::from_secs(1);

/// How long killing through the control group may take before the engine is asked to kill.
pub(super) const KILL_MAX: Duration = Duration::from_millis(500);

/// The configuration of a service or of an app.
#[derive(Clone, Copy)]
enum Planned<'a> {
    Service(&'a ContainerSpec),
    App(&'a AppPlan),
}

impl<'a> Planned<'a> {
    /// `None`: it is not declared.
    fn of(
        plans: &'a (Arc<ContainerPlans>, Arc<AppPlans>),
        name: &ServiceName,
    ) -> Option<Result<Self, &'a String>> {
        let service = plans.0.get(name).map(|plan| plan.as_ref().map(Self::Service));
        service.or_else(|| Some(plans.1.get(name)?.as_ref().map(Self::App)))
    }

    fn hash(self) -> String {
        match self {
            Self::Service(plan) => plan.hash(),
            Self::App(plan) => plan.hash(),
        }
    }

    fn images(self) -> String {
        match self {
            Self::Service(plan) => plan.image.reference(),
            Self::App(plan) => {
                plan.parts.values().map(|part| part.container.image.reference() + " ").collect()
            }
        }
    }

    async fn prepare(self, containers: &Containers) -> Readiness {
        let Containers { engine, shared, .. } = containers;
        match self {
            Self::Service(plan) => match containers.remember_previous_image(plan).await {
                Ok(()) => engine.prepare_locked(plan, || shared.no_start(&plan.service)).await,
                Err(e) if e.is_temporary() => Readiness::Preparing(e.to_string()),
                Err(e) => Readiness::Failed(e.to_string()),
            },
            Self::App(plan) => {
                let lock_volumes = async {
                    let mut held = vec![shared.no_start(&plan.service).await];
                    for folder in plan.shared_folders() {
                        held.push(shared.no_start(folder).await);
                    }
                    held
                };
                engine.prepare_app_locked(plan, lock_volumes).await
            }
        }
    }

    async fn is_current(self, engine: &Engine, found: &ContainerStatus) -> bool {
        match self {
            Self::Service(plan) => engine.is_current(found, plan).await,
            Self::App(plan) => engine.is_app_current(found, plan).await,
        }
    }

    async fn parts_to_replace(self, engine: &Engine, found: &ContainerStatus) -> Option<BTreeSet<PartName>> {
        let (Self::App(plan), true) = (self, found.running) else { return None };
        let parts = engine.parts_to_replace(found, plan).await;
        let parts = parts.inspect_err(|e| debug!(service = %found.service, "all its parts start again: {e}"));
        parts.ok().filter(|parts| !parts.is_empty())
    }

    /// Which devices or paths of an app this radiator lacks. Other errors show when it is prepared.
    async fn lack(self, engine: &Engine) -> Option<String> {
        let Self::App(plan) = self else { return None };
        match engine.check_needs(plan).await {
            Err(EngineError::Unfit(why)) if is_lack(&why) => Some(why),
            _ => None,
        }
    }

    async fn has_images(self, engine: &Engine) -> Result<bool, EngineError> {
        match self {
            Self::Service(plan) => engine.has_image(&plan.image).await,
            Self::App(plan) => engine.has_app_images(plan).await,
        }
    }
}

/// The containers of this radiator's services. Cheap to clone.
#[derive(Clone)]
pub struct Containers {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub specs: ContainerSpecs,
    pub firewall: Arc<tokio::sync::Mutex<Firewall>>,
    pub listing: Arc<SharedListing>,
    pub guard: GuardConnection,
    /// The guard's lease page.
    pub page: Arc<GuardLeasePage>,
    pub shared: SharedObserved,
    pub hooks: ServiceHooks,
}

impl Containers {
    /// Gets the image and creates the container.
    pub async fn prepare(&self, service: &ServiceName) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut state = self.node.state();
        self.engine.allow_network_holders(network_holders::chosen(&state.borrow_and_update()));
        let plans = self.specs.all_plans();
        let ready = match Planned::of(&plans, service) {
            Some(Ok(plan)) => {
                // No trouble of this radiator: the leader says so if none has what the app needs.
                if let Some(lack) = plan.lack(&self.engine).await {
                    self.note_readiness(service, Readiness::Failed(lack));
                    tokio::time::sleep(LOOK_EVERY).await;
                    return Ok(());
                }
                let image = plan.images();
                // An older container may start meanwhile.
                let is_current = self.shared.lock().containers.get(service).is_some_and(|seen| seen.current);
                if !is_current && !self.has_stand_in(service) {
                    let meanwhile = self.shared.lock().services.edit(service).readiness_during_try(&image);
                    self.note_readiness(service, meanwhile);
                }
                let ready = plan.prepare(self).await;
                self.shared.lock().services.edit(service).note_try(&image, &ready);
                ready
            }
            Some(Err(why)) => readiness_without_plan(why),
            None => Readiness::Failed("it is not declared in home.yaml".into()),
        };
        if self.has_stand_in(service) {
            // It may have been replaced by now.
            self.refresh().await;
        }
        if !self.has_stand_in(service) {
            self.note_readiness(service, ready.clone());
            self.refresh().await;
        }
        if let Readiness::Preparing(_) = ready {
            tokio::time::sleep(ENGINE_AGAIN).await;
        }
        if let Readiness::Failed(why) = ready {
            // A build begins again each time.
            let pause = IMAGE_AGAIN.max(4 * began.elapsed());
            // A correction of home.yaml ends the wait, also one that came during the build.
            tokio::select! {
                _ = tokio::time::sleep(pause) => {}
                _ = state.changed() => {}
            }
            bail!("{why}");
        }
        Ok(())
    }

    fn has_stand_in(&self, service: &ServiceName) -> bool {
        self.shared.lock().services.of(service).has_stand_in
    }

    fn note_readiness(&self, service: &ServiceName, ready: Readiness) {
        let before = self.shared.lock().services.edit(service).readiness.replace(ready.clone());
        if before.as_ref() != Some(&ready) {
            debug!(%service, ?ready, "readiness");
            self.shared.report_now.notify_one();
        }
    }

    /// Asks the engine which containers there are.
    pub async fn refresh(&self) {
        self.listing.request(self.list()).await;
    }

    async fn list(&self) -> ListingEnd {
        let revision = self.node.state().borrow().declared.as_ref().map_or(0, |declared| declared.revision);
        let plans = self.specs.all_plans();
        let asked = Instant::now();
        let listed = match self.engine.list().await {
            Ok(listed) => listed,
            Err(e) => {
                self.note_engine_failure(&e);
                let is_slow = matches!(e, EngineError::Slow { .. });
                return if is_slow { ListingEnd::TimedOut } else { ListingEnd::Answered };
            }
        };
        let state = self.node.state().borrow();
        self.engine.allow_network_holders(network_holders::chosen(&state));
        let mut awaiting = BTreeSet::new();
        let mut current = BTreeSet::new();
        let mut stand_ins = BTreeSet::new();
        let mut lacking = BTreeMap::new();
        let mut to_replace = BTreeMap::new();
        for found in &listed {
            let Some(Ok(plan)) = Planned::of(&plans, &found.service) else { continue };
            let mut is_current = plan.is_current(&self.engine, found).await;
            if !is_current && let Some(parts) = plan.parts_to_replace(&self.engine, found).await {
                to_replace.insert(found.service.clone(), parts);
                is_current = true;
            }
            let stands_in = !is_current && self.may_stand_in(&state, plan, found).await;
            if !is_current && (found.running || stands_in) {
                // What runs is not stopped for an image of which the engine says nothing.
                if !plan.has_images(&self.engine).await.is_ok_and(|there| there) {
                    awaiting.insert(found.service.clone());
                    stand_ins.extend(stands_in.then(|| found.service.clone()));
                    is_current = stands_in && !found.running;
                } else {
                    // The image may have arrived between the two questions, and be the one that runs.
                    is_current = plan.is_current(&self.engine, found).await;
                }
            }
            if found.running
                && let Some(lack) = plan.lack(&self.engine).await
            {
                lacking.insert(found.service.clone(), Readiness::Failed(lack));
            }
            if is_current {
                current.insert(found.service.clone());
            }
        }
        let identities = self.image_identities(&listed).await;
        let mut seen: BTreeMap<ServiceName, ObservedContainer> = listed
            .into_iter()
            .map(|found| {
                let current = match Planned::of(&plans, &found.service) {
                    Some(Ok(_)) => current.contains(&found.service),
                    // The container cannot be configured (a secret is missing): that must not stop one that runs.
                    Some(Err(_)) => found.running,
                    None => false,
                };
                let (ip, awaits_image) = (found.address, awaiting.contains(&found.service));
                (found.service.clone(), ObservedContainer { found, current, awaits_image, ip })
            })
            .collect();
        let mut found = self.shared.lock();
        found.keep_later_starts(&mut seen, asked);
        found.keep_early_ends(&mut seen);
        for (service, container) in &seen {
            let readiness = match Planned::of(&plans, service) {
                Some(Err(why)) => readiness_without_plan(why),
                _ if container.current || stand_ins.contains(service) => Readiness::Ready,
                _ => continue,
            };
            found.services.edit(service).readiness = Some(readiness);
        }
        for (service, readiness) in lacking {
            found.services.edit(&service).readiness = Some(readiness);
        }
        for (service, record) in found.services.iter_mut() {
            record.has_stand_in = stand_ins.contains(service);
        }
        found.image_identities = identities;
        let summary = |s: &BTreeMap<ServiceName, ObservedContainer>| {
            let summary = |(n, s): (&ServiceName, &ObservedContainer)| {
                let is = (s.current, s.awaits_image);
                (n.clone(), s.found.running, s.found.epoch, is, s.ip, s.found.parts.clone())
            };
            s.iter().map(summary).collect::<Vec<_>>()
        };
        let matched =
            current.into_iter().filter(|it| !to_replace.contains_key(it)).map(|it| (it, revision)).collect();
        found.services.replace(|it| &mut it.matched_revision, matched);
        let has_other_parts = found.services.replace(|it| &mut it.parts_to_replace, to_replace);
        let news =
            has_other_parts || summary(&found.containers) != summary(&seen) || found.engine_trouble.is_some();
        found.apps.note_list_time(asked.elapsed());
        found.update_containers(seen, Instant::now());
        drop(found);
        if news {
            self.announce_change();
        }
        ListingEnd::Answered
    }

    async fn image_identities(&self, listed: &[ContainerStatus]) -> BTreeMap<String, String> {
        let mut identities = BTreeMap::new();
        for found in listed.iter().filter(|found| found.parts.is_empty()) {
            match self.engine.image_identity(&found.image).await {
                Ok(identity) => identities.extend(identity.map(|identity| (found.image.clone(), identity))),
                Err(e) => debug!(service = %found.service, "only the id of its image is compared: {e}"),
            }
        }
        identities
    }

    /// Stores what the engine has answered to a start, so that clients get through before other containers have started.
    pub async fn note_started(&self, started: &ContainerStatus) {
        let runs = self.shared.lock().note_running(started, Instant::now());
        if runs { self.announce_change() } else { self.refresh().await }
    }

    /// Decides again about the parts of the apps that are active here.
    pub fn follow_apps(&self) {
        let state = self.node.state().borrow();
        if self.shared.lock().follow_apps(&state, self.node.id(), uptime_ms()) {
            self.shared.report_now.notify_one();
        }
    }

    /// Whether what runs here under that name is an app. home.yaml may say otherwise by now.
    pub fn runs_as_app(&self, service: &ServiceName) -> bool {
        let state = self.node.state().borrow();
        self.shared.lock().containers.get(service).is_some_and(|seen| is_app(&state, &seen.found))
    }

    /// Kills what the guard would kill for a service.
    pub async fn kill_registered(&self, service: &ServiceName) -> anyhow::Result<()> {
        let (run_dir, name) = (self.paths.run.clone(), service.clone());
        let ended = tokio::task::spawn_blocking(move || {
            let registry = FenceRegistry::read(&run_dir)?;
            let registered = registry.services.get(&name);
            anyhow::Ok(
                registered
                    .map_or(Ok(()), |registered| registered.place.kill(slowness::stretched(KILL_MAX)))?,
            )
        });
        ended.await?
    }

    pub(super) fn announce_change(&self) {
        self.shared.containers_changed.send_modify(|n| *n += 1);
        self.shared.wake.notify_one();
        self.shared.report_now.notify_one();
    }

    /// Stores that the engine does not answer, and what still runs according to the kernel.
    pub fn note_engine_failure(&self, why: &EngineError) {
        if self.shared.lock().containers.is_empty() {
            let registered = self.registered_containers();
            self.shared.lock().containers = registered;
        }
        let state = self.node.state().borrow();
        let is_alive = |found: &ContainerStatus| self.lives(&state, found);
        if self.shared.lock().note_engine_failure(why.to_string(), Instant::now(), is_alive) {
            self.shared.containers_changed.send_modify(|n| *n += 1);
            self.shared.wake.notify_one();
            self.shared.report_now.notify_one();
        }
    }

    /// Whether a container or an app still runs, or may. The kernel knows that while the engine is away.
    fn lives(&self, state: &State, found: &ContainerStatus) -> bool {
        let group = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
        let mut pids = found.pid.into_iter().chain(found.parts.values().filter_map(|part| part.pid));
        if pids.any(|pid| group(pid).is_ok_and(|path| path.contains(&found.id))) {
            return true;
        }
        if !is_app(state, found) {
            return false;
        }
        // It may have parts that were never listed.
        let Ok(registry) = FenceRegistry::read(&self.paths.run) else { return true };
        registry.services.get(&found.service).is_some_and(|known| !known.place.is_empty().unwrap_or(false))
    }

    /// What runs of the services that are active here, as the guard knows it: a daemon that starts while the engine is
    /// away has never listed a container.
    fn registered_containers(&self) -> BTreeMap<ServiceName, ObservedContainer> {
        let Ok(registry) = FenceRegistry::read(&self.paths.run) else { return BTreeMap::new() };
        let state = self.node.state().borrow();
        let active = state.services.iter().filter(|(_, service)| service.active == Some(self.node.id()));
        let container = |service: &ServiceName| {
            let known = registry.services.get(service);
            // The last folder of its control group names it, as its id does.
            let id = known.and_then(|known| known.place.cgroup()?.file_name()?.to_str());
            let found = ContainerStatus {
                service: service.clone(),
                id: id.unwrap_or_default().to_owned(),
                epoch: known.map_or(0, |known| known.epoch),
                plan_hash: String::new(),
                image: String::new(),
                image_version: String::new(),
                running: known.is_some_and(|known| !known.place.is_empty().unwrap_or(false)),
                pid: known.and_then(|known| known.pid),
                exit_code: None,
                oom: false,
                started_at: None,
                healthy: None,
                address: None,
                error: String::new(),
                folders: state
                    .declared_app(service)
                    .into_iter()
                    .flat_map(|app| app.shared_folders())
                    .cloned()
                    .collect(),
                is_cut_off: false,
                unkept: vec![],
                addresses: vec![],
                parts: Default::default(),
            };
            ObservedContainer { found, current: true, awaits_image: false, ip: None }
        };
        active.map(|(service, _)| (service.clone(), container(service))).collect()
    }

    /// Registers the container with the guard before it starts in this epoch.
    pub async fn register_container(&self, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
        let id = self.shared.lock().containers.get(service).map(|s| s.found.id.clone());
        self.guard.register_container(service, epoch, id.context("the service has no container here")?).await
    }

    pub fn has_lease(&self, service: &ServiceName, epoch: u64) -> bool {
        self.page.held(service.as_str(), boottime_ns()).is_some_and(|held| held.epoch == epoch)
    }

    /// Registers the running container's control group with the guard: what to kill when the lease of this epoch ends.
    pub async fn register_cgroup(&self, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
        let pid = {
            let found = self.shared.lock();
            found
                .containers
                .get(service)
                .filter(|s| s.found.running && s.found.epoch == epoch)
                .and_then(|s| s.found.pid)
        };
        let pid = pid.context("the container ended right after its start")?;
        let cgroup = cgroup_of(pid).with_context(|| format!("control group of process {pid}"))?;
        self.guard.register_cgroup(service, epoch, cgroup.folder().to_path_buf(), Some(pid)).await
    }
}

/// The readiness of a service whose container can't be configured for this reason.
fn readiness_without_plan(why: &str) -> Readiness {
    if why == ON_ITS_WAY { Readiness::Preparing(why.to_owned()) } else { Readiness::Failed(why.to_owned()) }
}

/// Whether this is an app as a whole. What is known only from the guard has neither parts nor an image.
fn is_app(state: &State, found: &ContainerStatus) -> bool {
    let declared = || state.spec()?.services.get(&found.service)?.app.as_ref();
    !found.parts.is_empty() || (found.image.is_empty() && declared().is_some())
}

/// Watches for as long as the daemon lives: on events of the engine, on changes of the state, and periodically.
pub async fn run(containers: Containers) {
    adopt(&containers).await;
    tokio::spawn(follow_events(containers.clone()));
    tokio::spawn(fallback::run(containers.clone()));
    tokio::spawn(network_holders::run(containers.clone()));
    let mut state = containers.node.state();
    loop {
        state.borrow_and_update();
        containers.refresh().await;
        remove_strays(&containers).await;
        let rested_at = within(APPLIED_EVERY);
        tokio::select! {
            () = until_refresh_is_due(&containers) => {}
            changed = state.changed() => match changed {
                Ok(()) => sleep_until(rested_at).await,
                Err(_) => return,
            },
        }
    }
}

/// Returns when the containers have to be inspected although no event has come.
async fn until_refresh_is_due(containers: &Containers) {
    let began = Instant::now();
    loop {
        let troubled = containers.shared.lock().engine_trouble.is_some();
        let every = if troubled { TROUBLE_EVERY } else { slowness::stretched_less(LOOK_EVERY) };
        sleep_until(next_tick(every)).await;
        let state = containers.node.state().borrow();
        let standbys = containers.shared.lock().standbys(&state, containers.node.id());
        let Some(standbys) = standbys.filter(|_| began.elapsed() < STANDBY_EVERY) else { return };
        match containers.engine.services().await {
            Ok(listed) if listed == standbys => {}
            Ok(_) => return,
            Err(e) => return containers.note_engine_failure(&e),
        }
    }
}

/// Registers containers from before this daemon's start with the guard again.
async fn adopt(containers: &Containers) {
    containers.refresh().await;
    let running: Vec<(ServiceName, u64)> = {
        let found = containers.shared.lock();
        found
            .containers
            .iter()
            .filter(|(_, s)| s.found.running)
            .map(|(n, s)| (n.clone(), s.found.epoch))
            .collect()
    };
    for (service, epoch) in running {
        match containers.register_cgroup(&service, epoch).await {
            Ok(()) => info!(%service, epoch, "the service kept running while the daemon was down"),
            Err(e) => {
                warn!(%service, epoch, "the service still runs, but the guard refuses it: {e:#}");
            }
        }
    }
}

async fn follow_events(containers: Containers) {
    loop {
        // Starts a little in the past, so that no event is lost between this request and the next.
        let since_s = (unix_ms() / 1000).saturating_sub(EVENTS_BACK_S);
        containers.refresh().await;
        match containers.engine.events(since_s).await {
            Ok(events) => {
                let why = list_after_events(events, || containers.refresh()).await;
                debug!("lost the engine's event stream: {why}");
                // The engine may have stopped, and its containers with it.
                containers.refresh().await;
            }
            Err(e) => debug!("can't follow the engine's events: {e}"),
        }
        tokio::time::sleep(EVENTS_AGAIN).await;
    }
}

/// Removes stopped containers of services that are no longer declared, unless they lead to data.
async fn remove_strays(containers: &Containers) {
    let state = containers.node.state().borrow();
    let strays = own_volumes::strays_without_data(&containers.shared.lock(), &state);
    for service in strays {
        match containers.engine.remove_unless_it_has_data(&service).await {
            Ok(()) => info!(%service, "removed its container: the service is no longer declared"),
            Err(e) => warn!(%service, "can't remove the container of a removed service: {e}"),
        }
    }
}

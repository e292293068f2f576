//! This radiator's containers, and the loop that watches them.

mod completions;
mod fallback;
mod layers;
mod listing;
mod network_holders;
mod prepare;
mod registration;
mod replacement;
pub(crate) mod unnamed_volumes;

use super::container_specs::ContainerSpecs;
use super::guard_client::GuardConnection;
use super::lease_page::GuardLeasePage;
use super::observed::{SharedObserved, uptime_ms};
use super::shared_listing::{SharedListing, list_after_events};
use crate::apps::app_files::watch_adopted_jobs;
use anyhow::Context as _;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_host::ticks::{next_tick, within};
use thermidor_model::spec::ServiceSpec;
use thermidor_model::{ServiceName, State, VolumeName};
use thermidor_network::Firewall;
use thermidor_raft::{Node, StateWatch};
use thermidor_services::docker::{ContainerEvent, ContainerStatus, Engine, EngineError};
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::time::sleep_until;
use tracing::{debug, info, warn};

/// How often the engine is asked, beside its events and changes of the home's state.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How often each container is inspected while none runs; in between the engine is only asked which there are.
const STANDBY_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// How often the engine is asked while it does not answer.
const ENGINE_DOWN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The least time between two requests after changes of the state: a busy home applies hundreds of commands a second.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// How far back events are requested when the connection for them is opened again.
const EVENTS_BACK_S: u64 = 1;

/// How long to wait before the events are requested again.
const EVENTS_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long killing through the control group may take before the engine is asked to kill.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_millis(500);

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
    /// Stores what the engine has answered to a start, so that clients get through before other containers have started.
    pub async fn record_started(&self, started: &ContainerStatus) {
        let is_running = self.shared.lock().record_running(started, Instant::now());
        if is_running { self.announce_change() } else { self.refresh().await }
    }

    /// Decides again about the parts of the apps that are active here.
    pub fn follow_apps(&self) {
        let state = self.node.state().borrow();
        if self.shared.lock().follow_apps(&state, self.node.id(), uptime_ms()) {
            self.shared.request_report();
        }
    }

    /// Starts containers through [`ServiceHooks::around_start`].
    pub(crate) fn around_start<'a>(
        &'a self,
        state: &'a State,
        service: &'a ServiceName,
        start: HookWork<'a>,
    ) -> HookWork<'a> {
        (self.hooks.around_start)(&self.paths, &self.shared, state, service, start)
    }

    pub(super) fn announce_change(&self) {
        self.shared.announce_container_change();
    }

    /// Stores that the engine does not answer, and what still runs according to the kernel.
    pub fn record_engine_failure(&self, error: &EngineError) {
        if self.shared.lock().containers().is_empty() {
            let registered = self.registered_containers();
            self.shared.lock().assume_containers(registered);
        }

        let is_alive = |found: &ContainerStatus| self.is_alive(found);
        if self.shared.lock().record_engine_failure(error.to_string(), Instant::now(), is_alive) {
            self.announce_change();
        }
    }
}

/// Starts the workers that watch the containers.
pub fn spawn_workers(workers: &Workers, containers: Containers) {
    workers.spawn(ContainerMonitor::new(workers.clone(), containers));
}

/// Lists the containers when the state changes, and periodically.
struct ContainerMonitor {
    workers: Workers,
    containers: Containers,
    states: StateWatch,
    watches_jobs: bool,
}

impl ContainerMonitor {
    fn new(workers: Workers, containers: Containers) -> Self {
        Self { states: containers.node.state(), watches_jobs: false, workers, containers }
    }
}

impl Worker for ContainerMonitor {
    fn name(&self) -> &'static str {
        "containers"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    /// The other workers must not begin before the containers of an earlier daemon are adopted.
    async fn start(&mut self) {
        let containers = &self.containers;
        containers.adopt().await;

        self.workers.spawn(EngineEventFollower::new(containers.clone()));
        self.workers.spawn(fallback::ImageFallback::new(containers.clone()));
        self.workers.spawn(network_holders::NetworkHolderKeeper::new(containers.clone()));
        self.workers.spawn(completions::CompletionRecorder::new(containers.clone()));
        self.workers.spawn(layers::RunRecorder::new(containers.clone()));
        self.workers.spawn(unnamed_volumes::UnnamedVolumeAdder::new(containers.clone()));
        self.workers.spawn(layers::LayerMonitor::new(containers.clone()));
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let applied = self.states.borrow_and_update();
        self.containers.refresh().await;

        // A daemon that has just started may not know its home yet.
        if !self.watches_jobs && applied.spec().is_some() {
            watch_adopted_jobs(&self.containers, &applied);
            self.watches_jobs = true;
        }

        remove_strays(&self.containers).await;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let earliest_refresh = within(REFRESH_INTERVAL_MIN);
        tokio::select! {
            () = until_refresh_is_due(&self.containers) => {}
            changed = self.states.changed() => {
                changed?;
                sleep_until(earliest_refresh).await;
            }
        }
        Ok(())
    }
}

/// Returns when the containers have to be inspected although no event has come.
async fn until_refresh_is_due(containers: &Containers) {
    let began = Instant::now();
    loop {
        let is_engine_down = containers.shared.lock().is_engine_down();
        let interval =
            if is_engine_down { ENGINE_DOWN_POLL_INTERVAL } else { slowness::stretched_less(POLL_INTERVAL) };
        sleep_until(next_tick(interval)).await;

        let state = containers.node.state().borrow();
        let standbys = containers.shared.lock().standbys(&state, containers.node.id());
        let Some(standbys) = standbys else { return };
        if began.elapsed() >= STANDBY_POLL_INTERVAL {
            return;
        }
        match containers.engine.services().await {
            Ok(listed) if listed == standbys => {}
            Ok(_) => return,
            Err(e) => return containers.record_engine_failure(&e),
        }
    }
}

/// Lists the containers after the engine's events. A round opens the stream of events, which is then followed until it ends.
struct EngineEventFollower {
    containers: Containers,
    events: Option<BoxStream<'static, Result<ContainerEvent, EngineError>>>,
}

impl EngineEventFollower {
    fn new(containers: Containers) -> Self {
        Self { events: None, containers }
    }
}

impl Worker for EngineEventFollower {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "engine-events"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        // Starts a little in the past, so that no event is lost between this request and the next.
        let since_s = (unix_ms() / 1000).saturating_sub(EVENTS_BACK_S);
        self.containers.refresh().await;

        let events =
            self.containers.engine.events(since_s).await.context("can't follow the engine's events")?;
        self.events = Some(events.boxed());
        self.containers.shared.lock().record_event_stream(true);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let containers = &self.containers;
        if let Some(events) = self.events.take() {
            let error = list_after_events(events, || containers.refresh()).await;
            containers.shared.lock().record_event_stream(false);
            debug!("lost the engine's event stream: {error}");
            // The engine may have stopped, and its containers with it.
            containers.refresh().await;
        }

        tokio::time::sleep(EVENTS_RETRY_DELAY).await;
        Ok(())
    }
}

/// Removes stopped containers of services that are no longer declared. What they have outside their volumes is set aside.
async fn remove_strays(containers: &Containers) {
    let state = containers.node.state().borrow();
    let strays: Vec<ServiceName> = {
        let observed = containers.shared.lock();
        let stopped = observed.containers().iter().filter(|(_, seen)| !seen.status.running);
        stopped.map(|(name, _)| name.clone()).filter(|name| !state.services.contains_key(name)).collect()
    };
    for service in strays {
        match containers.engine.remove(&service).await {
            Ok(()) => info!(%service, "removed its container: the service is no longer declared"),
            Err(e) => warn!(%service, "can't remove the container of a removed service: {e}"),
        }
    }
}

pub type HookWork<'a> = BoxFuture<'a, anyhow::Result<()>>;

/// Yields what is left of the grace period, or `None` if the service gets all of it.
pub type StopRequest<'a> = BoxFuture<'a, Option<Duration>>;

/// What features do when a service starts or stops, or its volumes are detached. The daemon passes these hooks in.
#[derive(Clone, Copy)]
pub struct ServiceHooks {
    /// Wraps the start of a service. The last argument starts the containers.
    pub around_start:
        for<'a> fn(&'a Paths, &'a SharedObserved, &'a State, &'a ServiceName, HookWork<'a>) -> HookWork<'a>,
    /// May ask a service to shut down before it gets a signal. The last argument is the id of its first process.
    pub before_stop: for<'a> fn(&'a Containers, &'a ServiceName, &'a ServiceSpec, u32) -> StopRequest<'a>,
    pub before_detach: for<'a> fn(&'a Paths, &'a VolumeName) -> HookWork<'a>,
}

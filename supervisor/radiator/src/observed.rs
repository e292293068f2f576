//! The observed state of this radiator: several tasks write it, the reconciler reads it. They reach it only
//! through methods, which the submodules have by topic.

mod apps;
mod completion;
mod crashes;
mod engine;
mod guard;
mod lifecycle;
mod network;
mod pauses;
mod preparation;
mod probes;
mod report;
mod service;
mod shutdown;
mod steps;
mod volumes;
mod wakeups;

pub use apps::{AppRuns, seen_parts, uptime_ms};
pub use crashes::{Crash, CrashFeed};
pub use engine::ListingFindings;
pub use service::{BackupHold, CopySession, FailedPreparation, ServiceRecord, ServiceRecords, StartState};

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;
use thermidor_ingress::LeavingAddress;
use thermidor_model::failure::{Failure, FailureKind};
use thermidor_model::reconcile::{Actual, Container, Device};
use thermidor_model::telemetry::{
    ENGINE_RESTART_TIMEOUT_MS, Instance, MissingGuard, Readiness, ReplicaReport,
};
use thermidor_model::tie_breaker::TieReport;
use thermidor_model::{NodeId, Problem, ProblemCode, ServiceName, State, VolumeName};
use thermidor_services::docker;
use tokio::sync::{Notify, mpsc, watch};

/// How long the engine may be away, for an upgrade for example, before services whose containers ended with it move.
const ENGINE_RESTART_TIMEOUT: Duration = Duration::from_millis(ENGINE_RESTART_TIMEOUT_MS);

/// A service's container as last observed.
#[derive(Debug, Clone)]
pub struct ObservedContainer {
    /// What the engine reports.
    pub status: docker::ContainerStatus,
    /// Whether the container matches the present declaration.
    pub is_current: bool,
    /// Whether the container runs as it was declared before, because the new image is not here yet.
    pub awaits_image: bool,
}

/// Everything that is known of this radiator.
#[derive(Debug, Default)]
pub struct Observed {
    /// The engine's last list.
    containers: BTreeMap<ServiceName, ObservedContainer>,
    services: ServiceRecords,
    /// Why the engine does not answer, or `None` if it does.
    engine_error: Option<String>,

    /// When the packages in the built images of recipes were installed, in Unix milliseconds, by the image's id.
    packages_installed_ms: BTreeMap<String, u64>,
    /// A hash of the contents of each service's image, by the image's id.
    image_identities: BTreeMap<String, String>,

    devices: BTreeMap<VolumeName, Device>,
    /// The state of each replica, for the report.
    replicas: BTreeMap<VolumeName, ReplicaReport>,
    file_systems: BTreeMap<VolumeName, thermidor_volume::health::Health>,
    /// Why replicas are smaller than their volumes should be, or can't be reached.
    shortfalls: BTreeMap<VolumeName, String>,
    /// The disk that holds the volumes.
    disk: Option<DiskSpace>,
    /// The space on that disk that new replicas already occupy.
    reusable_bytes: BTreeMap<VolumeName, u64>,
    /// A warning about a full disk.
    disk_problem: Option<Problem>,
    /// Warnings about volumes that are full, or nearly, and about files that apps have kept there.
    full_volumes: Vec<Problem>,

    /// Why the firewall's rules can't be loaded, or what they have refused.
    network_problems: Vec<String>,
    missing_rules: Option<crate::networks::MissingRules>,
    /// A warning that no ingress runs.
    ingress_problem: Option<String>,
    /// What is wrong with the guard.
    guard_problem: Option<String>,
    /// Why the guard can't add or remove the floating address.
    address_error: Option<String>,
    /// Set while the guard does not answer.
    missing_guard: Option<MissingGuard>,

    /// When the handover began, if the machine is shutting down. The time is in the future while the handover waits.
    shutdown_began: Option<Instant>,
    /// `None` if the home has no tie-breaker, or it has not been probed yet.
    tie: Option<TieReport>,
    /// The daemon is about to end, so the tie-breaker must not be armed.
    is_ending: bool,

    /// Whether services are starting, so that other work for the engine should wait.
    is_busy_with_starts: bool,
    apps: AppRuns,
    crashes: CrashFeed,
    /// The data that former containers had outside their volumes.
    set_aside: Vec<docker::SetAside>,
    /// What the features have found wrong here.
    feature_problems: BTreeMap<ProblemCode, Vec<Problem>>,

    /// Since when the engine does not answer.
    engine_away_since: Option<Instant>,
    /// Whether the engine has ever answered this daemon.
    has_engine_answered: bool,
    /// Whether the engine has never answered but may still be starting, as after a boot.
    is_engine_starting: bool,
}

/// The observed state as the tasks of one daemon share it. Each task locks it for a moment only.
#[derive(Clone, Default)]
pub struct SharedObserved {
    observed: Arc<Mutex<Observed>>,
    /// Wakes the reconciler.
    wake: Arc<Notify>,
    /// Wakes the reporter.
    report_now: Arc<Notify>,
    /// Wakes the task that asks the guard for its status: the lease page has changed.
    leases_changed: Arc<Notify>,
    /// Counts how often the containers have changed.
    containers_changed: watch::Sender<u64>,
    /// The floating address while the ingress is to drain it.
    leaving_address: watch::Sender<Option<LeavingAddress>>,
}

impl SharedObserved {
    /// Begins with the runs of apps that the previous daemon has left.
    pub fn new(apps: AppRuns) -> Self {
        let observed = Observed { apps, ..Observed::default() };
        Self { observed: Arc::new(Mutex::new(observed)), ..Self::default() }
    }

    /// Takes the service's start lock. It is held during a start, while a restore exchanges the service's files, and
    /// while a new container needs folders among them. An app's lock is taken before the locks of its shared folders,
    /// which are taken in the order of their names.
    pub async fn lock_start(&self, service: &ServiceName) -> tokio::sync::OwnedMutexGuard<u64> {
        let starts = self.lock().services.edit(service).start_lock.clone();
        starts.lock_owned().await
    }

    /// The daemon holds this lock while it writes to an app's volume.
    pub fn copy_lock(&self, app: &ServiceName) -> Arc<tokio::sync::Mutex<CopySession>> {
        self.lock().services.edit(app).copy_lock.clone()
    }

    /// Locks the observed state, to read or to write.
    pub fn lock(&self) -> MutexGuard<'_, Observed> {
        // Every writer leaves it consistent, so a panic elsewhere does not spoil it.
        self.observed.lock()
    }
}

impl Observed {
    /// Returns the crashes from now on. There is one listener.
    pub fn listen_for_crashes(&mut self) -> mpsc::Receiver<Crash> {
        self.crashes.listen()
    }

    /// How long the engine has not answered, or 0 if it answers.
    pub fn engine_away_ms(&self, now: Instant) -> u64 {
        self.engine_away_since.map_or(0, |since| now.duration_since(since).as_millis() as u64)
    }

    /// Whether a service could start here.
    pub fn readiness(&self, service: &ServiceName, now: Instant) -> Readiness {
        if let Some(missing) = self.missing_rules.as_ref().filter(|it| it.confined.contains(service.as_str()))
        {
            return Readiness::Failed(missing.failure());
        }

        let known = || self.services.of(service).readiness.clone();
        match self.engine_away_since.map(|since| now.duration_since(since)) {
            None => known().unwrap_or(Readiness::Preparing("not checked yet".into())),
            Some(away) if away < ENGINE_RESTART_TIMEOUT || self.is_engine_starting => {
                Readiness::Preparing("the container engine does not answer".into())
            }
            Some(_) => {
                Readiness::Failed(Failure::new(FailureKind::Engine, "the container engine does not answer"))
            }
        }
    }

    /// Whether the service's container ran when it was last seen.
    pub fn is_running(&self, service: &ServiceName) -> bool {
        self.containers.get(service).is_some_and(|seen| seen.status.running)
    }

    /// Whether the service's container is as declared, and has been started.
    pub fn has_started_as_declared(&self, service: &ServiceName) -> bool {
        self.containers.get(service).is_some_and(|seen| seen.is_current && seen.status.started_at.is_some())
    }

    pub fn has_run_for(&self, service: &ServiceName, time: Duration) -> bool {
        self.is_running(service) && self.services.of(service).changed_at.is_some_and(|at| at.elapsed() > time)
    }

    /// Returns the observed state in the form that `reconcile` takes.
    pub fn actual(&self, leases: BTreeMap<ServiceName, u64>, now: Instant) -> Actual {
        let container = |s: &ObservedContainer| Container {
            running: s.status.running,
            epoch: s.status.epoch,
            current: s.is_current,
        };
        let awaiting = self.containers.iter().filter(|(_, seen)| seen.awaits_image);
        let only_commands =
            self.containers.iter().filter(|(_, seen)| seen.status.running && !seen.status.main().running);

        Actual {
            containers: self.containers.iter().map(|(n, s)| (n.clone(), container(s))).collect(),
            engine_answers: self.engine_error.is_none(),
            devices: self.devices.clone(),
            leases,
            paused: self.services.select(|it| it.paused_lease.map(|lease| lease.epoch)),
            fenced: self.services.select(|it| it.fenced),
            lacks_guard: self.missing_guard.is_some(),
            backing_off: self.services.names_where(|it| it.backoff_end(now).is_some()),
            ended_by_itself: self.services.names_where(|it| it.ended_by_itself),
            awaiting_image: awaiting.map(|(name, _)| name.clone()).collect(),
            stopped_for_backup: self.services.names_where(ServiceRecord::is_stopped_for_backup),
            used_folders: self.used_folders().map(|(app, folders)| (app.clone(), folders.clone())).collect(),
            to_restart: self.services.names_where(|it| it.needs_restart),
            only_commands: only_commands.map(|(name, _)| name.clone()).collect(),
            apps: self.apps.due(),
        }
    }

    /// When the first backoff of a service or a part ends.
    pub fn next_retry(&self, now: Instant) -> Option<Instant> {
        let of_part = self.apps.next_retry_ms().map(|ms| now + Duration::from_millis(ms));
        self.services.select(|it| it.backoff_end(now)).into_values().chain(of_part).min()
    }

    /// The services that have a container here, sorted, if all of these are ready and only wait.
    pub fn standbys(&self, state: &State, node: NodeId) -> Option<Vec<ServiceName>> {
        let is_active = state.services.values().any(|service| service.active == Some(node));
        let waits = |seen: &ObservedContainer| seen.is_current && !seen.awaits_image && !seen.status.running;
        let all_wait = !is_active && self.engine_error.is_none() && self.containers.values().all(waits);
        all_wait.then(|| self.containers.keys().cloned().collect())
    }

    /// The address at which the ingress reaches a service that runs here.
    pub fn backend(&self, service: &ServiceName) -> Option<std::net::IpAddr> {
        self.containers.get(service).filter(|s| s.status.running).and_then(|s| s.status.address)
    }

    /// The folders of each app that runs, or may since the engine last listed it.
    fn used_folders(&self) -> impl Iterator<Item = (&ServiceName, &BTreeSet<ServiceName>)> {
        let running = self
            .containers
            .iter()
            .filter(|(app, seen)| seen.status.running || self.services.of(app).start.may_run_unlisted());
        running.map(|(app, seen)| (app, &seen.status.folders)).filter(|(_, folders)| !folders.is_empty())
    }

    /// Whether a container may be using the volume of a service, an app or a shared folder.
    pub fn is_in_use(&self, name: &ServiceName) -> bool {
        self.is_running(name) || self.used_folders().any(|(_, folders)| folders.contains(name))
    }

    /// Whether apps may use a shared folder here.
    pub fn is_folder_open(&self, state: &State, node: NodeId, folder: &ServiceName) -> bool {
        let attached = state.volumes.get(folder.as_str()).map(|volume| Device::Attached(volume.epoch));
        state.why_folder_is_closed(folder, node).is_none()
            && attached.is_some_and(|attached| self.devices.get(folder.as_str()) == Some(&attached))
    }

    /// Returns a shared folder's instance for the report. A folder counts as running while it is open.
    pub fn folder_instance(&self, state: &State, node: NodeId, folder: &ServiceName) -> Option<Instance> {
        let placed = state
            .services
            .get(folder)
            .filter(|it| it.active == Some(node) && state.is_shared_folder(folder))?;

        let running = self.is_folder_open(state, node, folder);
        Some(Instance {
            epoch: placed.epoch,
            running,
            healthy: running.then_some(true),
            detail: self.services.of(folder).step_error.as_ref().map(Failure::to_string).unwrap_or_default(),
            ..Instance::default()
        })
    }
}

#[cfg(test)]
mod tests;

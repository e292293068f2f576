//! The observed state of this radiator: several tasks write it, the reconciler reads it.

mod apps;
mod early_end;
mod folders;
mod started;

pub use apps::{AppRuns, seen_parts, uptime_ms};

use super::probe_health::Health;
use super::silence::NoAnswer;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::disk_space::DiskSpace;
use thermidor_ingress::LeavingAddress;
use thermidor_model::folder_look::FolderLook;
use thermidor_model::reconcile::{Actual, Container, Device};
use thermidor_model::spec::PartName;
use thermidor_model::telemetry::{
    ENGINE_AWAY_MAX_MS, ENGINE_RESTART_MAX_MS, Instance, MissingGuard, Readiness, ReplicaReport, Serving,
};
use thermidor_model::{NodeId, Problem, ProblemCode, ProblemSubject, ServiceName, State, VolumeName};
use thermidor_services::docker;
use tokio::sync::{Notify, watch};

/// First and longest pause before a container that ended is started again.
const REST_FIRST: Duration = Duration::from_millis(500);
const REST_MAX: Duration = Duration::from_secs(30);

/// How long a container must run before its earlier ends are forgotten.
const STEADY: Duration = Duration::from_secs(60);

/// How long the engine may be away, for an upgrade for example, before services whose containers ended with it move.
const ENGINE_AWAY_MAX: Duration = Duration::from_millis(ENGINE_RESTART_MAX_MS);

/// A service's container as last observed.
#[derive(Debug, Clone)]
pub struct ObservedContainer {
    /// What the engine reports.
    pub found: docker::ContainerStatus,
    /// Whether it matches the present declaration.
    pub current: bool,
    /// It runs as declared before, because the new image is not here yet.
    pub awaits_image: bool,
    /// Its address on the engine's network while it runs.
    pub ip: Option<std::net::IpAddr>,
}

/// How often and why a service has ended here without being stopped.
#[derive(Debug, Clone)]
struct CrashHistory {
    epoch: u64,
    count: u32,
    rest_until: Instant,
    last: Instant,
    detail: String,
}

/// The volume's epoch and the number of the copy that may write to it.
pub type CopySession = Option<(u64, u64)>;

/// Everything that is known of this radiator.
#[derive(Debug, Default)]
pub struct Observed {
    pub containers: BTreeMap<ServiceName, ObservedContainer>,
    /// Why the engine does not answer; `None` if it does.
    pub engine_trouble: Option<String>,
    /// Whether each service could start here.
    pub readiness: BTreeMap<ServiceName, Readiness>,
    /// Services whose older container may start here until their image has arrived.
    pub stand_ins: BTreeSet<ServiceName>,
    /// When the packages in the built images of recipes were installed, by the image's id, Unix ms.
    pub packages_installed_ms: BTreeMap<String, u64>,
    /// A hash of the contents of each service's image, by the image's id.
    pub image_identities: BTreeMap<String, String>,
    /// What is in those folders of apps that the home does not know yet.
    pub host_folders: BTreeMap<ServiceName, BTreeMap<String, Option<FolderLook>>>,
    pub devices: BTreeMap<VolumeName, Device>,
    /// Replicas, for the report.
    pub replicas: BTreeMap<VolumeName, ReplicaReport>,
    pub file_systems: BTreeMap<VolumeName, thermidor_volume::health::Health>,
    /// Why replicas are smaller than their volumes should be, or can't be reached.
    pub short: BTreeMap<VolumeName, String>,
    /// Locked while a service starts; counts the starts that have covered the folders of a restore.
    pub covered_starts: BTreeMap<ServiceName, std::sync::Arc<tokio::sync::Mutex<u64>>>,
    /// Locked while the daemon writes to an app's volume.
    pub copy_sessions: BTreeMap<ServiceName, Arc<tokio::sync::Mutex<CopySession>>>,
    /// Epochs that the guard has fenced.
    pub fenced: BTreeMap<ServiceName, u64>,
    /// The disk that holds the volumes.
    pub disk: Option<DiskSpace>,
    /// Space there that new replicas have already, bytes.
    pub reusable_bytes: BTreeMap<VolumeName, u64>,
    /// A warning about a full disk.
    pub space_trouble: Option<Problem>,
    /// Warnings about volumes that are full, or nearly, and about files that apps have kept there.
    pub full_volumes: Vec<Problem>,
    /// That the firewall's rules can't be loaded, or what they have refused.
    pub network_troubles: Vec<String>,
    /// That no ingress runs.
    pub ingress_trouble: Option<String>,
    /// What is wrong with the guard.
    pub guard_trouble: Option<String>,
    /// Why the guard can't add or remove the floating address.
    pub address_trouble: Option<String>,
    /// Set while the guard does not answer.
    pub missing_guard: Option<MissingGuard>,
    /// When the handover began, if its machine is shutting down. That is in the future while it has to wait.
    pub shutdown_began: Option<Instant>,
    /// Probes of the services that are active here.
    pub probes: BTreeMap<ServiceName, Health>,
    /// Whether services are starting, so that other work for the engine should wait.
    pub is_busy_with_starts: bool,
    /// Services that are being stopped on purpose.
    pub stopping: BTreeSet<ServiceName>,
    /// Services that must not run while a backup captures their volumes.
    pub stopped_for_backup: BTreeSet<ServiceName>,
    /// Services that are frozen meanwhile.
    pub paused_for_backup: BTreeSet<ServiceName>,
    pub crawlers: BTreeMap<ServiceName, thermidor_model::telemetry::CrawlerReport>,
    /// Services whose clients get no answer.
    pub silences: BTreeMap<ServiceName, NoAnswer>,
    /// Those that are to be stopped for that reason, until they are.
    pub to_restart: BTreeSet<ServiceName>,
    /// Why the last step of each service failed.
    pub step_troubles: BTreeMap<ServiceName, String>,
    /// Why this radiator does not get the build contexts of these services.
    pub missing_contexts: BTreeMap<ServiceName, String>,
    pub apps: AppRuns,
    /// How often each app was stopped or killed here.
    pub app_stops: BTreeMap<ServiceName, u64>,
    /// The parts that get a new container while their app keeps running, and counts as current.
    pub parts_to_replace: BTreeMap<ServiceName, BTreeSet<PartName>>,
    /// The revision of home.yaml that the containers of each service were last found to match.
    pub matched_revisions: BTreeMap<ServiceName, u64>,
    /// The parts whose clients have to wait, each with a random number for its start.
    pub closed_gates: BTreeMap<(ServiceName, PartName), u64>,
    /// What the features have found wrong here.
    feature_problems: BTreeMap<ProblemCode, Vec<Problem>>,
    ends: BTreeMap<ServiceName, CrashHistory>,
    /// When each container was first seen, or seen to start or stop.
    changed_at: BTreeMap<ServiceName, Instant>,
    /// Services whose container has ended by itself, and was not started or replaced since.
    ended_by_itself: BTreeSet<ServiceName>,
    /// The image with which each service could not be prepared last, and why.
    failed_tries: BTreeMap<ServiceName, (String, String)>,
    /// The services whose present try follows one that has failed with the same image.
    pub retried_images: BTreeSet<ServiceName>,
    /// Since when the engine does not answer.
    engine_away_since: Option<Instant>,
    /// Services that the engine was asked to start since it last listed its containers: they may run.
    starting: BTreeSet<ServiceName>,
    /// Those of them whose request is not answered yet.
    start_asked: BTreeSet<ServiceName>,
    /// When each container was last stored as the engine described it after a start.
    seen_started: BTreeMap<ServiceName, Instant>,
    /// The start times of containers whose end the engine has not listed yet.
    early_ends: BTreeMap<ServiceName, Option<String>>,
}

/// Shared by the tasks of one daemon; each locks it for a moment only.
#[derive(Clone)]
pub struct SharedObserved {
    found: Arc<Mutex<Observed>>,
    pub tracker: crate::problem_tracker::ProblemTracker,
    /// Wakes the reconciler.
    pub wake: Arc<Notify>,
    /// Has a report sent now.
    pub report_now: Arc<Notify>,
    /// Wakes the task that asks the guard for its status: the lease page has changed.
    pub leases_changed: Arc<Notify>,
    /// Counts how often the containers have changed.
    pub containers_changed: watch::Sender<u64>,
    /// The floating address while the ingress is to drain it.
    pub leaving_address: watch::Sender<Option<LeavingAddress>>,
}

impl Default for SharedObserved {
    fn default() -> Self {
        Self {
            found: Arc::default(),
            tracker: Default::default(),
            wake: Arc::default(),
            report_now: Arc::default(),
            leases_changed: Arc::default(),
            containers_changed: watch::Sender::new(0),
            leaving_address: watch::Sender::new(None),
        }
    }
}

impl SharedObserved {
    /// Held during a start, while a restore exchanges the service's files, and while a new container needs folders among
    /// them. An app's is taken before those of its shared folders, and these in the order of their names.
    pub async fn no_start(&self, service: &ServiceName) -> tokio::sync::OwnedMutexGuard<u64> {
        let starts = self.lock().covered_starts.entry(service.clone()).or_default().clone();
        starts.lock_owned().await
    }

    /// Locks the observed state, to read or to write.
    pub fn lock(&self) -> MutexGuard<'_, Observed> {
        // Every writer leaves it consistent, so a panic elsewhere does not spoil it.
        self.found.lock()
    }
}

impl Observed {
    /// Stores what the engine lists, and notes which containers have ended without being stopped.
    pub fn update_containers(&mut self, seen: BTreeMap<ServiceName, ObservedContainer>, now: Instant) {
        // The ends of parts are counted in their app's run.
        for (service, before) in self.containers.iter().filter(|(_, before)| before.found.parts.is_empty()) {
            let after = seen.get(service).map(|a| &a.found);
            if after.is_none_or(|a| a.running || a.epoch != before.found.epoch) {
                self.ended_by_itself.remove(service);
            }
            if has_ended(&before.found, after) && !self.stopping.contains(service) {
                // An engine that was away may have ended it, in stopping or in starting.
                if after.is_some() && self.engine_away_since.is_none() {
                    self.ended_by_itself.insert(service.clone());
                }
                let detail = after.map_or("its container was removed".into(), last_words);
                let epoch = after.map_or(before.found.epoch, |a| a.epoch);
                note_end(&mut self.ends, service, epoch, detail, now);
            }
        }
        let runs_on = |service: &ServiceName| match (self.containers.get(service), seen.get(service)) {
            (Some(before), Some(after)) => after.found.running && before.found.epoch == after.found.epoch,
            _ => false,
        };
        self.to_restart.retain(runs_on);
        self.silences.retain(|service, _| runs_on(service));
        let changed_at = |(service, after): (&ServiceName, &ObservedContainer)| {
            let run = |it: &ObservedContainer| (it.found.running, it.found.started_at.clone());
            let is_same = self.containers.get(service).is_some_and(|before| run(before) == run(after));
            (service.clone(), self.changed_at.get(service).copied().filter(|_| is_same).unwrap_or(now))
        };
        self.changed_at = seen.iter().map(changed_at).collect();
        self.containers = seen;
        self.engine_trouble = None;
        self.engine_away_since = None;
        // The list may be from before the engine began a start, and the next one may have to wait for its end.
        self.starting.clone_from(&self.start_asked);
    }

    /// The engine is asked to start a service.
    pub fn note_start(&mut self, service: &ServiceName) {
        self.starting.insert(service.clone());
        self.start_asked.insert(service.clone());
    }

    pub fn is_start_asked(&self, service: &ServiceName) -> bool {
        self.start_asked.contains(service)
    }

    /// That request was answered, or its time is over.
    pub fn note_start_returned(&mut self, service: &ServiceName) {
        self.start_asked.remove(service);
    }

    /// The engine does not answer. `lives` returns whether a container's first process still runs. Returns whether
    /// anything is new.
    pub fn note_engine_failure(
        &mut self,
        why: String,
        now: Instant,
        lives: impl Fn(&docker::ContainerStatus) -> bool,
    ) -> bool {
        self.engine_away_since.get_or_insert(now);
        self.apps.note_gap();
        if self.engine_away_ms(now) >= ENGINE_AWAY_MAX_MS {
            // A start that the engine has not begun by now is no reason to wait for it.
            let containers = &self.containers;
            self.starting.retain(|name| containers.get(name).is_none_or(|c| lives(&c.found)));
        }
        let mut news = self.engine_trouble.replace(why).is_none();
        for container in self.containers.values_mut().filter(|c| c.found.running) {
            container.found.running = lives(&container.found);
            news |= !container.found.running;
            container.found.parts.values_mut().for_each(|part| part.running = part.running && lives(part));
        }
        news
    }

    /// A container was ended without the engine, which may not report that for long.
    pub fn set_ended(&mut self, service: &ServiceName) {
        if let Some(container) = self.containers.get_mut(service) {
            container.found.running = false;
        }
    }

    /// How long the engine has not answered, ms; 0: it answers.
    pub fn engine_away_ms(&self, now: Instant) -> u64 {
        self.engine_away_since.map_or(0, |since| now.duration_since(since).as_millis() as u64)
    }

    /// Whether a service could start here.
    pub fn readiness(&self, service: &ServiceName, now: Instant) -> Readiness {
        let known = || self.readiness.get(service).cloned();
        match self.engine_away_since.map(|since| now.duration_since(since)) {
            None => known().unwrap_or(Readiness::Preparing("not checked yet".into())),
            Some(away) if away < ENGINE_AWAY_MAX => {
                Readiness::Preparing("the container engine does not answer".into())
            }
            Some(_) => Readiness::Failed("the container engine does not answer".into()),
        }
    }

    /// Notes how a try to prepare a service with this image has ended.
    pub fn note_try(&mut self, service: &ServiceName, image: &str, ready: &Readiness) {
        self.retried_images.remove(service);
        match ready {
            Readiness::Ready => drop(self.failed_tries.remove(service)),
            Readiness::Preparing(_) => {}
            Readiness::Failed(why) => {
                self.failed_tries.insert(service.clone(), (image.to_owned(), why.clone()));
            }
        }
    }

    pub fn has_failed_to_prepare(&self, service: &ServiceName) -> bool {
        self.failed_tries.contains_key(service)
    }

    pub fn has_run_for(&self, service: &ServiceName, time: Duration) -> bool {
        self.containers.get(service).is_some_and(|seen| seen.found.running)
            && self.changed_at.get(service).is_some_and(|at| at.elapsed() > time)
    }

    /// The readiness while the next try is under way. A build may take minutes to fail again in the same way.
    pub fn readiness_during_try(&mut self, service: &ServiceName, image: &str) -> Readiness {
        let what = "its image is being downloaded or built";
        Readiness::Preparing(match self.failed_tries.get(service) {
            Some((failed, why)) if failed == image => {
                self.retried_images.insert(service.clone());
                format!("{what} again (the last try failed: {why})")
            }
            _ => {
                self.retried_images.remove(service);
                what.to_owned()
            }
        })
    }

    /// The readiness while this image is missing: failed from the first failed try on, also during the next ones.
    pub fn readiness_without_image(&mut self, service: &ServiceName, image: &str) -> Readiness {
        match self.failed_tries.get(service) {
            Some((failed, why)) if failed == image => Readiness::Failed(why.clone()),
            _ => self.readiness_during_try(service, image),
        }
    }

    /// Notes that the engine cannot start it. This counts like a container that ends at once: the pauses get longer,
    /// and then the service goes elsewhere.
    pub fn note_failed_start(&mut self, service: &ServiceName, epoch: u64, why: String, now: Instant) {
        note_end(&mut self.ends, service, epoch, why, now);
    }

    /// The guard does not answer. Returns whether that is new.
    pub fn note_missing_guard(&mut self, why: String) -> bool {
        self.guard_trouble = Some(why);
        let news = self.missing_guard.is_none();
        if news {
            self.missing_guard = Some(MissingGuard::default());
        }
        news
    }

    /// Nothing of a service runs here any more, and the guard is not there to give its lease back. Returns whether that
    /// is new.
    pub fn note_end_unguarded(&mut self, service: &ServiceName, epoch: u64) -> bool {
        let Some(missing) = &mut self.missing_guard else { return false };
        missing.ended.insert(service.clone(), epoch) != Some(epoch)
    }

    /// Forgets how a service ended here when it is placed again.
    pub fn reset_backoff(&mut self, service: &ServiceName, epoch: u64) {
        if self.ends.get(service).is_some_and(|e| e.epoch != epoch) {
            self.ends.remove(service);
        }
    }

    /// The same when it gets another image.
    pub fn forget_ends(&mut self, service: &ServiceName) {
        self.ends.remove(service);
    }

    /// The input of `reconcile`.
    pub fn actual(&self, leases: BTreeMap<ServiceName, u64>, now: Instant) -> Actual {
        let container = |s: &ObservedContainer| Container {
            running: s.found.running,
            epoch: s.found.epoch,
            current: s.current,
        };
        let awaiting = self.containers.iter().filter(|(_, seen)| seen.awaits_image);
        Actual {
            containers: self.containers.iter().map(|(n, s)| (n.clone(), container(s))).collect(),
            engine_answers: self.engine_trouble.is_none(),
            devices: self.devices.clone(),
            leases,
            fenced: self.fenced.clone(),
            lacks_guard: self.missing_guard.is_some(),
            resting: self.ends.iter().filter(|(_, e)| e.rest_until > now).map(|(n, _)| n.clone()).collect(),
            ended_by_itself: self.ended_by_itself.clone(),
            awaiting_image: awaiting.map(|(name, _)| name.clone()).collect(),
            stopped_for_backup: self.stopped_for_backup.clone(),
            used_folders: self.used_folders().map(|(app, folders)| (app.clone(), folders.clone())).collect(),
            to_restart: self.to_restart.clone(),
            apps: self.apps.due(),
        }
    }

    /// When the first of the paused services may be started again.
    pub fn next_retry(&self, now: Instant) -> Option<Instant> {
        let of_part = self.apps.next_pause_ms().map(|ms| now + Duration::from_millis(ms));
        self.ends.values().map(|e| e.rest_until).filter(|until| *until > now).chain(of_part).min()
    }

    /// The services that have a container here, sorted, if all of these are ready and only wait.
    pub fn standbys(&self, state: &State, node: NodeId) -> Option<Vec<ServiceName>> {
        let is_active = state.services.values().any(|service| service.active == Some(node));
        let waits = |seen: &ObservedContainer| seen.current && !seen.awaits_image && !seen.found.running;
        let all_wait = !is_active && self.engine_trouble.is_none() && self.containers.values().all(waits);
        all_wait.then(|| self.containers.keys().cloned().collect())
    }

    /// The address at which the ingress reaches a service that runs here.
    pub fn backend(&self, service: &ServiceName) -> Option<std::net::IpAddr> {
        self.containers.get(service).filter(|s| s.found.running).and_then(|s| s.ip)
    }

    /// A service's instance for the report.
    pub fn instance(&self, service: &ServiceName, now: Instant) -> Option<Instance> {
        let mut instance = self.instance_by_engine_and_probe(service, now)?;
        let unchanged = self.changed_at.get(service).map(|at| now.duration_since(*at)).unwrap_or_default();
        instance.serving = Serving {
            revision: Some(self.matched_revisions.get(service).copied().unwrap_or(0)),
            awaits_answer: self.probes.get(service).is_some_and(Health::is_awaited),
            held_for_backup: self.paused_for_backup.contains(service)
                || self.stopped_for_backup.contains(service),
            has_succeeded: self
                .containers
                .get(service)
                .is_some_and(|seen| !seen.found.running && seen.found.exit_code == Some(0)),
            unchanged_ms: unchanged.as_millis() as u64,
            crawler: self.crawlers.get(service).copied(),
        };
        match self.silences.get(service).filter(|_| instance.running && instance.healthy != Some(false)) {
            None => {}
            Some(NoAnswer::SinceStart(_)) if !instance.detail.is_empty() => {
                instance.serving.awaits_answer = true
            }
            Some(NoAnswer::SinceStart(why)) => {
                (instance.serving.awaits_answer, instance.detail) = (true, why.clone())
            }
            Some(NoAnswer::Fallen(why)) => (instance.healthy, instance.detail) = (Some(false), why.clone()),
        }
        Some(instance)
    }

    fn instance_by_engine_and_probe(&self, service: &ServiceName, now: Instant) -> Option<Instance> {
        if self.engine_away_since.is_some() && self.starting.contains(service) {
            return None;
        }
        let seen = self.containers.get(service)?;
        let trouble = self.step_troubles.get(service);
        if let Some(instance) = self.apps.instance(&seen.found, trouble) {
            return Some(instance);
        }
        let ends = self.ends.get(service).filter(|e| e.epoch == seen.found.epoch || !seen.found.running);
        let steady = ends.is_some_and(|e| seen.found.running && now.duration_since(e.last) > STEADY);
        let health = self.probes.get(service).filter(|h| seen.found.running && h.is_about(&seen.found));
        let detail =
            ends.map(|e| e.detail.clone()).or(health.and_then(Health::last_error)).or(trouble.cloned());
        Some(Instance {
            epoch: seen.found.epoch,
            running: seen.found.running,
            healthy: health.and_then(Health::healthy),
            ended_count: ends.filter(|_| !steady).map_or(0, |e| e.count),
            ended_by_itself: self.ended_by_itself.contains(service),
            serving: Default::default(),
            detail: detail.unwrap_or_default(),
            parts: BTreeMap::new(),
        })
    }

    /// Replaces what a feature reports of this radiator under one code.
    pub fn set_troubles(&mut self, code: ProblemCode, texts: impl IntoIterator<Item = String>) {
        let problems = texts.into_iter().map(|text| Problem::new(code.clone(), text)).collect();
        self.set_problems(code, problems);
    }

    /// The same for problems that may have a subject of their own.
    pub fn set_problems(&mut self, code: ProblemCode, problems: Vec<Problem>) {
        self.feature_problems.insert(code, problems);
    }

    /// Everything that is wrong on this radiator, which is the subject of what has no other.
    pub fn problems(&self, radiator: &ProblemSubject) -> Vec<Problem> {
        let own = |code: ProblemCode, texts: &[String]| -> Vec<Problem> {
            texts.iter().map(|text| Problem::new(code.clone(), text).about(radiator.clone())).collect()
        };
        let mut all = own(ProblemCode::Engine, self.engine_trouble.as_slice());
        all.extend(own(ProblemCode::Guard, self.guard_trouble.as_slice()));
        all.extend(own(ProblemCode::Ingress, self.ingress_trouble.as_slice()));
        all.extend(self.space_trouble.clone().map(|problem| problem.about(radiator.clone())));
        all.extend(self.full_volumes.iter().cloned());
        all.extend(own(ProblemCode::Network, &self.network_troubles));
        all.extend(self.short.iter().map(|(volume, why)| {
            Problem::new(ProblemCode::ReplicaShort, format!("volume {volume}: {why}")).about(volume)
        }));
        let untold =
            self.missing_contexts.iter().filter(|(name, why)| self.step_troubles.get(*name) != Some(*why));
        all.extend(self.step_troubles.iter().chain(untold).map(|(service, why)| {
            Problem::new(ProblemCode::StepFailed, format!("{service}: {why}")).about(service)
        }));
        all.extend(self.feature_problems.values().flatten().cloned().map(|problem| match problem.subject {
            ProblemSubject::Home => problem.about(radiator.clone()),
            _ => problem,
        }));
        all
    }
}

/// Whether it ended between two observations, even if it also started between them.
fn has_ended(before: &docker::ContainerStatus, after: Option<&docker::ContainerStatus>) -> bool {
    match after {
        None => before.running,
        Some(after) => {
            let started_since = after.started_at.is_some() && after.started_at != before.started_at;
            !after.running && (before.running || started_since)
        }
    }
}

fn note_end(
    ends: &mut BTreeMap<ServiceName, CrashHistory>,
    service: &ServiceName,
    epoch: u64,
    detail: String,
    now: Instant,
) {
    let known = ends.get(service).filter(|e| e.epoch == epoch && now.duration_since(e.last) < STEADY * 5);
    let count = known.map_or(1, |e| e.count + 1);
    let rest = REST_FIRST.saturating_mul(1 << count.min(10).saturating_sub(1)).min(REST_MAX);
    ends.insert(service.clone(), CrashHistory { epoch, count, rest_until: now + rest, last: now, detail });
}

fn last_words(found: &docker::ContainerStatus) -> String {
    match (found.oom, found.exit_code) {
        (true, _) => "ran out of memory: raise mem_limit".into(),
        (_, Some(code)) => format!("ended with code {code}"),
        (_, None) => "ended".into(),
    }
}

#[cfg(test)]
mod tests;

//! The record of a service's life on this radiator.

use crate::health::probe_health::Health;
use crate::health::silence::NoAnswer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::PageLease;
use thermidor_model::failure::Failure;
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::spec::PartName;
use thermidor_model::telemetry::{CrawlerReport, Readiness};
use thermidor_model::{Backoff, ServiceName};
use tokio::sync::Mutex;

/// The first and the longest backoff before a container that has ended is started again.
pub(super) const RESTART_BACKOFF: Backoff = Backoff::from_millis(500, 30_000);

/// How long a container must run before its earlier crashes are forgotten.
pub(super) const STEADY_RUN_TIME: Duration = Duration::from_secs(60);

/// The volume's epoch and the number of the copy that may write to it.
pub type CopySession = Option<(u64, u64)>;

/// How far the last request to start a service has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StartState {
    /// No request is open, and the listed container shows what runs.
    #[default]
    Settled,
    /// The engine has not answered the request yet.
    Requested,
    /// The request has returned, but the engine has not listed its containers since.
    Returned,
    /// The request is still open, but the home no longer waits for its outcome.
    Overdue,
}

impl StartState {
    pub fn is_request_open(self) -> bool {
        matches!(self, Self::Requested | Self::Overdue)
    }

    /// Whether the service may run although the last list does not show that.
    pub(super) fn may_run_unlisted(self) -> bool {
        matches!(self, Self::Requested | Self::Returned)
    }

    pub fn record_request(&mut self) {
        *self = Self::Requested;
    }

    /// Records that the request was answered, or has timed out.
    pub fn record_return(&mut self) {
        *self = if self.may_run_unlisted() { Self::Returned } else { Self::Settled };
    }

    /// A list settles no open request, because it may be from before the engine began that start.
    pub(super) fn record_list(&mut self) {
        *self = if self.is_request_open() { Self::Requested } else { Self::Settled };
    }

    pub(super) fn stop_waiting(&mut self) {
        *self = if self.is_request_open() { Self::Overdue } else { Self::Settled };
    }
}

/// What a backup does to a service while it captures the service's volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupHold {
    Paused,
    Stopped,
}

/// How often and why a service has ended here without being stopped.
#[derive(Debug)]
pub(super) struct CrashHistory {
    pub epoch: u64,
    pub count: u32,
    pub backoff_until: Instant,
    pub last: Instant,
    pub detail: String,
}

/// The last attempt to prepare a service has failed with this image.
#[derive(Debug)]
pub struct FailedPreparation {
    image: String,
    failure: Failure,
    /// Another attempt with the same image is under way.
    pub is_retrying: bool,
}

/// What this daemon knows of a service, an app or a shared folder, apart from what the engine lists.
#[derive(Debug, Default)]
pub struct ServiceRecord {
    /// Whether the service could start here, as last checked.
    pub(super) readiness: Option<Readiness>,
    pub(super) failed_preparation: Option<FailedPreparation>,
    /// Why this radiator does not get the service's build context.
    pub(super) missing_context: Option<Failure>,
    /// What is in those folders of an app that the home does not know yet.
    pub(super) host_folders: Option<BTreeMap<String, Option<FolderObservation>>>,
    /// An older container may start until the new image has arrived.
    pub(super) has_stand_in: bool,
    /// These parts get a new container while their app keeps running, and counts as current.
    pub(super) parts_to_replace: Option<BTreeSet<PartName>>,
    /// The revision of home.yaml that the containers matched in the last list.
    pub(super) matched_revision: Option<u64>,
    /// What the service's containers have outside their volumes, or `None` if that is unknown.
    pub(super) layers: Option<thermidor_services::docker::LayerFindings>,

    pub(super) start: StartState,
    /// When the engine's answer to a start was last stored.
    pub(super) seen_started: Option<Instant>,
    /// When the container was first seen, or seen to start or stop.
    pub(super) changed_at: Option<Instant>,
    /// The clients of these parts have to wait. A random number identifies each part's start.
    pub(super) closed_gates: BTreeMap<PartName, u64>,
    /// Why the reconciler's last step has failed.
    pub(super) step_error: Option<Failure>,

    pub(super) probe: Option<Health>,
    pub(super) silence: Option<NoAnswer>,
    pub(super) crawler: Option<CrawlerReport>,

    pub(super) backup_hold: Option<BackupHold>,
    /// Its lease has run out and may still be renewed, so the guard keeps it frozen.
    pub(super) paused_lease: Option<PageLease>,
    /// The total length of the lease's pauses that are over.
    pub(super) past_pauses: Duration,
    /// When the service last resumed after a pause of its lease.
    pub(super) resumed_at: Option<Instant>,
    /// The epoch that the guard has fenced.
    pub(super) fenced: Option<u64>,
    /// The service is to be stopped and started again. This holds until its present run ends.
    pub(super) needs_restart: bool,
    /// The daemon has begun to stop or kill the service. This holds until it starts the service again.
    pub(super) is_stopping: bool,
    /// How often it was stopped or killed here.
    pub(super) stop_count: u64,
    /// The start time of a container whose end the engine has not listed yet.
    pub(super) early_end: Option<Option<String>>,
    /// The container has ended by itself, and was not started or replaced since.
    pub(super) ended_by_itself: bool,
    pub(super) crashes: Option<CrashHistory>,

    /// The number counts the starts that have covered the folders of a restore.
    pub(super) start_lock: Arc<Mutex<u64>>,
    pub(super) copy_lock: Arc<Mutex<CopySession>>,
}

impl ServiceRecord {
    /// Whether the service could start here, as last checked.
    pub fn readiness(&self) -> Option<&Readiness> {
        self.readiness.as_ref()
    }

    /// Whether the last attempt to prepare the service has failed.
    pub fn has_failed_preparation(&self) -> bool {
        self.failed_preparation.is_some()
    }

    /// Whether an older container may start until the new image has arrived.
    pub fn has_stand_in(&self) -> bool {
        self.has_stand_in
    }

    /// What its containers have outside their volumes, or `None` if that is unknown.
    pub fn layers(&self) -> Option<&thermidor_services::docker::LayerFindings> {
        self.layers.as_ref()
    }

    /// Whether the engine has yet to answer a request to start it.
    pub fn is_start_request_open(&self) -> bool {
        self.start.is_request_open()
    }

    /// Whether the clients of this part have to wait.
    pub fn is_gate_closed(&self, part: &PartName) -> bool {
        self.closed_gates.contains_key(part)
    }

    /// Why the reconciler's last step has failed.
    pub fn step_error(&self) -> Option<&Failure> {
        self.step_error.as_ref()
    }

    /// The service's health according to its probes.
    pub fn probe(&self) -> Option<&Health> {
        self.probe.as_ref()
    }

    /// Its lease, if that has run out and may still be renewed.
    pub fn paused_lease(&self) -> Option<PageLease> {
        self.paused_lease
    }

    /// Whether it is to be stopped and started again.
    pub fn needs_restart(&self) -> bool {
        self.needs_restart
    }

    /// Whether the daemon has begun to stop or kill it, and has not started it since.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// How often it was stopped or killed here.
    pub fn stop_count(&self) -> u64 {
        self.stop_count
    }

    /// Whether it is frozen, for a backup or for its lease.
    pub fn is_paused(&self) -> bool {
        self.backup_hold == Some(BackupHold::Paused) || self.paused_lease.is_some()
    }

    pub fn is_stopped_for_backup(&self) -> bool {
        self.backup_hold == Some(BackupHold::Stopped)
    }

    /// Whether this radiator itself keeps the service from answering.
    pub fn is_held(&self) -> bool {
        self.is_stopping || self.is_paused()
    }

    /// Records how an attempt to prepare the service with this image has ended.
    pub fn record_attempt(&mut self, image: &str, ready: &Readiness) {
        self.failed_preparation = match ready {
            Readiness::Ready => None,
            Readiness::Preparing(_) => self
                .failed_preparation
                .take()
                .map(|failed| FailedPreparation { is_retrying: false, ..failed }),
            Readiness::Failed(failure) => Some(FailedPreparation {
                image: image.to_owned(),
                failure: failure.clone(),
                is_retrying: false,
            }),
        };
    }

    /// The readiness while the next attempt is under way. A build may take minutes to fail again in the same way.
    pub fn readiness_during_attempt(&mut self, image: &str) -> Readiness {
        let what = "its image is being downloaded or built";
        if let Some(failed) = &mut self.failed_preparation {
            failed.is_retrying = failed.image == image;
            if failed.is_retrying {
                return Readiness::Preparing(format!(
                    "{what} again (the last try failed: {})",
                    failed.failure
                ));
            }
        }
        Readiness::Preparing(what.to_owned())
    }

    /// The readiness while this image is missing. After one failed attempt it stays failed, also during the next ones.
    pub fn readiness_without_image(&mut self, image: &str) -> Readiness {
        match &self.failed_preparation {
            Some(failed) if failed.image == image => Readiness::Failed(failed.failure.clone()),
            _ => self.readiness_during_attempt(image),
        }
    }

    /// Records that the container has ended unasked, or that the engine can't start it. The backoff grows, and in the
    /// end the service moves.
    pub fn record_crash(&mut self, epoch: u64, detail: String, now: Instant) {
        let known = self
            .crashes
            .take()
            .filter(|it| it.epoch == epoch && now.duration_since(it.last) < STEADY_RUN_TIME * 5);
        let count = known.map_or(1, |it| it.count + 1);
        let backoff = RESTART_BACKOFF.delay(count);
        self.crashes = Some(CrashHistory { epoch, count, backoff_until: now + backoff, last: now, detail });
    }

    /// Forgets the crashes of another epoch: the service was placed again.
    pub fn reset_backoff(&mut self, epoch: u64) {
        self.crashes.take_if(|it| it.epoch != epoch);
    }

    /// Lets a service with `restart: no` start again in this epoch.
    pub fn forget_end(&mut self) {
        self.ended_by_itself = false;
    }

    pub fn forget_crashes(&mut self) {
        self.crashes = None;
    }

    /// When the service may start again, if it has to wait.
    pub(super) fn backoff_end(&self, now: Instant) -> Option<Instant> {
        self.crashes.as_ref().map(|it| it.backoff_until).filter(|until| *until > now)
    }
}

/// The records of all services. None is ever removed, because a task may hold one of its locks.
#[derive(Debug, Default)]
pub struct ServiceRecords {
    by_name: BTreeMap<ServiceName, ServiceRecord>,
    blank: ServiceRecord,
}

impl ServiceRecords {
    /// A service of which nothing is known has a blank record.
    pub(super) fn of(&self, name: &ServiceName) -> &ServiceRecord {
        self.by_name.get(name).unwrap_or(&self.blank)
    }

    pub(super) fn edit(&mut self, name: &ServiceName) -> &mut ServiceRecord {
        self.by_name.entry(name.clone()).or_default()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&ServiceName, &mut ServiceRecord)> {
        self.by_name.iter_mut()
    }

    pub(super) fn names_where(&self, predicate: impl Fn(&ServiceRecord) -> bool) -> BTreeSet<ServiceName> {
        self.by_name.iter().filter(|(_, record)| predicate(record)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns a value of each service that has one.
    pub(super) fn select<T>(&self, value: impl Fn(&ServiceRecord) -> Option<T>) -> BTreeMap<ServiceName, T> {
        self.by_name.iter().filter_map(|(name, record)| value(record).map(|it| (name.clone(), it))).collect()
    }

    /// Sets a field of the given services, and clears it for all others. Returns whether anything has changed.
    pub(super) fn replace<T: PartialEq>(
        &mut self,
        field: fn(&mut ServiceRecord) -> &mut Option<T>,
        values: BTreeMap<ServiceName, T>,
    ) -> bool {
        let taken =
            self.iter_mut().filter_map(|(name, record)| field(record).take().map(|it| (name.clone(), it)));
        let has_changed = taken.collect::<BTreeMap<_, _>>() != values;
        for (name, value) in values {
            *field(self.edit(&name)) = Some(value);
        }
        has_changed
    }
}

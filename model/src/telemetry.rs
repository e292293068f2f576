//! What radiators report to the leader, and the leader's summary for the planner. All of it is kept only in memory.

use crate::app_start::PartReport;
use crate::failure::Failure;
use crate::folder_observation::FolderObservation;
use crate::known_since::KnownSince;
use crate::name::{NodeId, ServiceName, UnixMs, VolumeName};
use crate::problem::Problem;
use crate::replica::ResyncMode;
use crate::spec::{PartName, ServiceSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A radiator's report to the leader, sent every `report_ms` and after events.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub node: NodeId,
    /// The heat demand, which is negative if it is too warm. `None` if there is no sensor or its reading is too old.
    pub demand_w: Option<f64>,
    /// The temperature of the radiator's room or tank.
    pub temperature_c: Option<f64>,
    /// The target temperature.
    pub target_c: Option<f64>,
    /// The electric power that the radiator draws now.
    pub power_w: f64,
    /// The share of each service in `power_w`.
    pub service_w: BTreeMap<ServiceName, f64>,
    pub memory_free_bytes: u64,
    pub cores: u32,
    /// The free space on the disk with the volumes, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The size of the disk with the volumes, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_size_bytes: Option<u64>,
    /// How long the container engine has not responded, or 0 if it responds.
    #[serde(default)]
    pub engine_away_ms: u64,
    /// How many more files fit on the disk with the volumes. `None` if that is unknown, or without limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_files: Option<u64>,
    /// The disk space that a new replica of each volume has already, in an image from an earlier membership.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reusable_bytes: BTreeMap<VolumeName, u64>,
    /// Whether each service could start here.
    pub images: BTreeMap<ServiceName, Readiness>,
    /// The id of each service's image here, unless the image is built, or the home has agreed on its version.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unagreed_images: BTreeMap<ServiceName, String>,
    /// A hash of the contents of each of `unagreed_images`. Engines with different stores give one image different ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_identities: BTreeMap<ServiceName, String>,
    /// Services that keep an older container here, because their new image has not arrived.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_images: BTreeSet<ServiceName>,
    /// Services that the radiator prepares once more, after a failure.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retried_images: BTreeSet<ServiceName>,
    /// The age of the packages in the image of each recipe that is built and runs here, by the radiator's own clock.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_age_days: BTreeMap<ServiceName, u64>,
    /// What the radiator finds in the folders of apps that the home does not know yet, or `None` for a missing path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_folders: BTreeMap<ServiceName, BTreeMap<String, Option<FolderObservation>>>,
    /// The services that their containers keep from leaving this radiator for heat.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub layer_ties: BTreeMap<ServiceName, crate::layer::LayerTie>,
    /// The radiator's containers, by service.
    pub instances: BTreeMap<ServiceName, Instance>,
    /// The radiator's replicas. A replica whose process does not respond, or that has no image yet, is left out.
    pub replicas: BTreeMap<VolumeName, ReplicaReport>,
    /// Last probe of each service that runs here.
    #[serde(default)]
    pub probes: BTreeMap<ServiceName, ProbeReport>,
    /// Set while the radiator's guard does not respond. Nothing can start here then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_guard: Option<MissingGuard>,
    /// How long the machine has been shutting down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_ms: Option<u64>,
    /// Why the radiator can't add or remove the floating address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "address_trouble")]
    pub address_error: Option<String>,
    /// Services with a published port that its ingress can't open.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blocked_ports: BTreeMap<ServiceName, BlockedPort>,
    /// The thermostat's report, or `None` until it has decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heat: Option<crate::heat::HeatReport>,
    /// The report on the tie-breaker, or `None` if the home has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie: Option<crate::tie_breaker::TieReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

/// The port of a service that has been blocked on a radiator for the longest time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedPort {
    pub port: u16,
    /// What blocks the port, as a text for people.
    #[serde(rename = "why")]
    pub error: String,
    /// How long the radiator's daemon has seen the port blocked.
    pub blocked_ms: u64,
}

impl BlockedPort {
    /// Returns a text such as "port 25 is not open on bureau: exim4 (process 812) uses it".
    pub fn describe(&self, radiator: &str) -> String {
        self.hindrance(radiator).to_string()
    }

    pub fn hindrance(&self, radiator: &str) -> crate::placement::Hindrance {
        crate::placement::Hindrance::PortBlocked {
            radiator: radiator.to_owned(),
            port: self.port,
            error: self.error.clone(),
        }
    }
}

/// What a radiator's daemon has done in place of a guard that does not respond.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingGuard {
    /// Services of which nothing runs there any more, with the epoch that ended. Their leases were not given back.
    pub ended: BTreeMap<ServiceName, u64>,
}

/// The result of a service's last probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ProbeReport {
    /// Whether the service works, after the second try that follows a failure; `None`: unknown.
    pub healthy: Option<bool>,
    /// How long ago it ended, ms.
    pub age_ms: u64,
    /// The last error; empty: none.
    pub trouble: String,
    /// The steps that succeeded, in order.
    pub legs: Vec<ProbeLeg>,
    /// The service has answered, but refused the message: with 452, for example.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_refusal: bool,
}

/// A step of a probe, with its duration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ProbeLeg {
    pub name: String,
    pub took_ms: u64,
}

/// Whether a service could start on a radiator at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The image is present and the container created.
    Ready,
    /// Not yet, and what is being done.
    Preparing(String),
    Failed(Failure),
}

/// A service's instance on a radiator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The epoch in which it was started.
    pub epoch: u64,
    pub running: bool,
    /// The result of Docker's health check or the recipe's probe, if it is known.
    pub healthy: Option<bool>,
    /// How often it crashed since the service was placed here.
    pub ended_count: u32,
    /// Whether the instance ran and ended in its epoch, and neither the radiator nor the engine's end stopped it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended_by_itself: bool,
    #[serde(default)]
    pub serving: Serving,
    /// The last reason: exit code, out of memory, the probe's error.
    pub detail: String,
    /// Whether `detail` only repeats the states of `parts`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detail_repeats_parts: bool,
    /// The parts of an app. Only its active reports them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<PartName, PartReport>,
}

/// What the clients of an instance find, beyond its health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Serving {
    /// Whether the instance has not responded since its start.
    #[serde(rename = "awaits_answer")]
    pub awaits_response: bool,
    /// Whether the instance is paused or stopped while a backup captures its volumes.
    pub held_for_backup: bool,
    /// Whether the container has ended with code 0.
    pub has_succeeded: bool,
    /// The time since the radiator last saw the instance start or stop.
    pub unchanged_ms: u64,
    /// The last revision of home.yaml that the containers were found to match, or 0 if they are to be replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crawler: Option<CrawlerReport>,
}

/// What YaCy says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CrawlerReport {
    pub documents: u64,
    /// Pages that it has yet to load.
    pub queue: u64,
    pub paused: Option<CrawlerPause>,
    /// In the public network, whether other peers reach it; `None`: it is in no network, or does not know yet.
    pub is_senior: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CrawlerPause {
    NoHeatWanted,
    LittleSpace,
    /// By a person in YaCy's pages, or by YaCy for lack of memory.
    InYacy,
}

impl Instance {
    /// Whether the radiator does not start the instance again in this epoch, because of `restart: no`. An app's
    /// radiator has already checked the `restart` of each part.
    pub fn stays_ended(&self, spec: &ServiceSpec, epoch: u64) -> bool {
        self.ended_by_itself && self.epoch == epoch && (!spec.restart || spec.app.is_some())
    }
}

/// A replica on a radiator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The epoch in its header.
    pub epoch: u64,
    pub state: ReplicaState,
    /// Bytes left to resync; 0 on the primary.
    pub behind_bytes: u64,
    /// The space that the replica takes on the disk.
    pub used_bytes: u64,
    /// The length of the replica's device if it can't grow to the volume's size, and otherwise 0.
    #[serde(default)]
    pub not_grown_bytes: u64,
    /// The progress and findings of the scrub. Only the primary reports them.
    #[serde(default, rename = "examination")]
    pub scrub: Option<crate::scrub::ScrubRecord>,
    /// The resyncs of the other replicas. Only the primary reports them.
    #[serde(default, rename = "catch_ups")]
    pub resyncs: BTreeMap<NodeId, ResyncProgress>,
    /// Whether the image was opened and has not been primary or secondary since, so that its state may be old.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unproved: bool,
    /// Whether the replica's resync has not ended, so that it can't serve alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub torn: bool,
    /// Whether the replica has stopped because its disk is full. It has its data, and works again once there is room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
}

/// The progress of a resync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ResyncProgress {
    pub grade: ResyncMode,
    /// Extents of 1 MiB, compared or copied.
    pub extents_done: u64,
    pub extents_total: u64,
    /// Those of `extents_done` that were copied.
    pub extents_copied: u64,
    pub bytes_per_s: u64,
    /// Estimated time left, s; `None`: unknown yet.
    pub seconds_left: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    Active,
    Following,
    #[serde(rename = "CatchingUp")]
    Resyncing,
    /// No primary is connected.
    Waiting,
    /// The replica's process does not respond, or its image is missing, foreign or failed. The text gives the reason.
    Failed(String),
}

/// A response that ends a blackout counts from when its request was sent, which may be this much earlier.
const RESPONSE_AGE_MAX_MS: u64 = 2_000;

/// Everything that the planner uses in addition to the state.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observed {
    pub leader: NodeId,
    /// The last reports of the members that responded within two seconds.
    pub reports: BTreeMap<NodeId, Report>,
    /// The time since each member last responded in any way. A member that has not within `leading_ms` is missing.
    pub silent_ms: BTreeMap<NodeId, u64>,
    pub leases: BTreeMap<ServiceName, LeaseState>,
    /// The floating address's lease.
    pub address_lease: LeaseState,
    /// Whether the floating address was released or barred in its current epoch, so that no radiator can hold it in
    /// that epoch again.
    pub address_given_back: bool,
    /// Current voters of the Raft group, with the stand-in of an armed tie-breaker.
    pub voters: std::collections::BTreeSet<NodeId>,
    /// Whether this leader has won the tie-breaker's round, and so responds for the stand-in.
    pub has_won_round: bool,
    /// Whether an upgrade is being prepared, so that the tie-breaker disarms.
    pub is_upgrading: bool,
    /// How long this member has been leader without a blackout.
    pub leading_ms: u64,
    /// Whether a blackout has just ended, or still lasts. Silent members lose nothing meanwhile.
    pub is_in_grace: bool,
    /// How long this leader has known what the state says now.
    pub known: KnownSince,
    /// Members that were away for long, and have not responded steadily since.
    pub on_probation: BTreeSet<NodeId>,
}

impl Observed {
    /// Forgets the silences from before a blackout that ended `ended_ms` ago, because they were not the members' doing.
    /// A new leader knows as little, so every wait for a silent member begins again.
    pub fn count_from_blackout(&mut self, ended_ms: u64) {
        self.leading_ms = ended_ms;
        self.silent_ms.retain(|_, silent_ms| *silent_ms <= ended_ms + RESPONSE_AGE_MAX_MS);
    }

    /// Whether the stand-in of a tie-breaker is among the voters.
    pub fn has_stand_in(&self) -> bool {
        self.voters.iter().any(|voter| crate::tie_breaker::round_of(*voter).is_some())
    }

    /// Returns how long a radiator has been shutting down.
    pub fn shutdown_ms(&self, node: NodeId) -> Option<u64> {
        self.reports.get(&node)?.shutdown_ms
    }
}

/// Whether a lease may be held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// The lease was granted too recently, or by an earlier leader that this leader can't know about yet.
    #[default]
    MayBeHeld,
    /// The lease has run out, but its holder is given time to renew it.
    Paused,
    /// No radiator can hold the lease, and none is waited for.
    Ended,
}

/// The guard's request to the leader, sent every `renew_ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub node: NodeId,
    /// The epochs of services that were stopped or fenced. The leader need not wait for these leases.
    pub returned: BTreeMap<ServiceName, u64>,
    /// The released epoch of the floating address.
    pub returned_address: Option<u64>,
    /// The epoch in which the floating address is held here now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_address: Option<u64>,
    /// The epochs of services that are paused here. The response says which of them are lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paused: BTreeMap<ServiceName, u64>,
    /// The epoch of the floating address, if its lease is paused here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_address: Option<u64>,
    /// Whether the radiator's daemon responded within `daemon_absent_timeout_ms`. Otherwise nothing is granted.
    pub daemon_alive: bool,
    /// The latest notice that the guard has obeyed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<ExtensionNotice>,
}

/// The leader's response to a [`LeaseRequest`], after a quorum round that began when it had the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// Granted services, with their epoch.
    pub services: BTreeMap<ServiceName, u64>,
    /// The epoch of the floating address, if granted.
    pub address: Option<u64>,
    /// The paused epochs of the request that no leader will grant again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost: BTreeMap<ServiceName, u64>,
    /// The paused epoch of the floating address, if no leader will grant it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_address: Option<u64>,
    /// The length of the leases, counted from when the request was *sent*.
    pub lease_ms: u64,
    /// Members and their addresses, so that a guard whose daemon is down can find the next leader.
    pub members: BTreeMap<NodeId, std::net::SocketAddr>,
    /// The leader's wall clock.
    pub at_ms: UnixMs,
    /// The notice of an extension. Unless the extension is over, the leases last `Timing::extended_lease_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<ExtensionNotice>,
}

/// A leader's notice to a guard about extended leases, which the guard repeats. A later notice is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExtensionNotice {
    pub number: u64,
    pub is_over: bool,
}

/// How often an instance may crash before another radiator is tried.
pub const CRASHES_MAX: u32 = 5;

/// How long the container engine may fail to respond before a service leaves the radiator, although its container still
/// runs there. An upgrade of the engine takes less, and must move nothing.
pub const ENGINE_AWAY_TIMEOUT_MS: u64 = 60_000;

/// How long the container engine may fail to respond before a service whose container has ended leaves the radiator.
pub const ENGINE_RESTART_TIMEOUT_MS: u64 = 10_000;

//! What radiators report to the leader, and the leader's summary for the planner. Only kept in memory.

use crate::app_start::PartReport;
use crate::failure::Failure;
use crate::folder_look::FolderLook;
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
    /// Heat demand, W. Negative if it is too warm; `None`: unknown, because there is no sensor or its reading is too
    /// old.
    pub demand_w: Option<f64>,
    /// Of its room or tank, °C.
    pub temperature_c: Option<f64>,
    /// Target temperature, °C.
    pub target_c: Option<f64>,
    /// Current electric power, W.
    pub power_w: f64,
    /// Share of each service in that power, W.
    pub service_w: BTreeMap<ServiceName, f64>,
    pub memory_free_bytes: u64,
    pub cores: u32,
    /// Free space on the disk with its volumes, bytes; `None`: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Size of that disk, bytes; `None`: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_size_bytes: Option<u64>,
    /// How long its container engine has not answered, ms; 0: it answers.
    #[serde(default)]
    pub engine_away_ms: u64,
    /// How many more files fit on that disk; `None`: unknown, or without limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_files: Option<u64>,
    /// Space on that disk that a new replica of a volume has already, in an image from an earlier membership; bytes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reusable_bytes: BTreeMap<VolumeName, u64>,
    /// Whether each service could start here.
    pub images: BTreeMap<ServiceName, Readiness>,
    /// The id of each service's image here, unless that is built, or the home has agreed on its version.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unagreed_images: BTreeMap<ServiceName, String>,
    /// For those images, a hash of their contents: engines with different stores give one image different ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_identities: BTreeMap<ServiceName, String>,
    /// Services that keep an older container here, because their new image has not arrived.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_images: BTreeSet<ServiceName>,
    /// Services that it prepares once more, after a failure.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retried_images: BTreeSet<ServiceName>,
    /// Age of the packages in the image of each recipe that is built here and runs here, by its own clock, days.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_age_days: BTreeMap<ServiceName, u64>,
    /// What it finds in those folders of apps that the home does not know yet; `None`: the path is missing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_folders: BTreeMap<ServiceName, BTreeMap<String, Option<FolderLook>>>,
    /// The services that its containers keep from leaving it for heat.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub layer_ties: BTreeMap<ServiceName, crate::layer::LayerTie>,
    /// Its containers, by service.
    pub instances: BTreeMap<ServiceName, Instance>,
    /// Its replicas. One whose process does not answer, or that has no image yet, is left out.
    pub replicas: BTreeMap<VolumeName, ReplicaReport>,
    /// Last probe of each service that runs here.
    #[serde(default)]
    pub probes: BTreeMap<ServiceName, ProbeReport>,
    /// Set while its guard does not answer: nothing can start here then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_guard: Option<MissingGuard>,
    /// How long its machine has been shutting down, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_ms: Option<u64>,
    /// Why it can't add or remove the floating address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address_trouble: Option<String>,
    /// Services with a published port that its ingress can't open.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blocked_ports: BTreeMap<ServiceName, BlockedPort>,
    /// `None` until its thermostat has decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heat: Option<crate::heat::HeatReport>,
    /// `None` without a tie-breaker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie: Option<crate::tie_breaker::TieReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

/// Of a service's ports that are not open on a radiator, the one that has been so for longest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedPort {
    pub port: u16,
    /// What is in its way, for people.
    pub why: String,
    /// How long the radiator's daemon has seen that, ms.
    pub blocked_ms: u64,
}

impl BlockedPort {
    /// "port 25 is not open on bureau: exim4 (process 812) uses it".
    pub fn describe(&self, radiator: &str) -> String {
        self.hindrance(radiator).to_string()
    }

    pub fn hindrance(&self, radiator: &str) -> crate::placement::Hindrance {
        crate::placement::Hindrance::PortBlocked {
            radiator: radiator.to_owned(),
            port: self.port,
            error: self.why.clone(),
        }
    }
}

/// What a radiator's daemon has done in place of a guard that does not answer.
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
    /// Docker's health check or the recipe's probe; `None`: unknown.
    pub healthy: Option<bool>,
    /// How often it crashed since the service was placed here.
    pub ended_count: u32,
    /// It ran and ended in its epoch, and neither the radiator nor the engine's end stopped it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended_by_itself: bool,
    #[serde(default)]
    pub serving: Serving,
    /// The last reason: exit code, out of memory, the probe's error.
    pub detail: String,
    /// Whether `detail` only repeats the states of `parts`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detail_repeats_parts: bool,
    /// Of an app, on its active.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<PartName, PartReport>,
}

/// What the clients of an instance find, beyond its health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Serving {
    /// It has not answered since its start.
    pub awaits_answer: bool,
    /// It is paused or stopped while a backup captures its volumes.
    pub held_for_backup: bool,
    /// Its container has ended with code 0.
    pub has_succeeded: bool,
    /// Since its radiator last saw it start or stop, ms.
    pub unchanged_ms: u64,
    /// The last revision of home.yaml that its containers were found to match; 0: they are to be replaced.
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
    /// Whether its radiator does not start it again in this epoch, because of `restart: no`. An app's radiator has
    /// already asked the `restart` of each part.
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
    /// Space on the disk, bytes.
    pub used_bytes: u64,
    /// Length of its device, bytes, if it can't grow to the volume's size; otherwise 0.
    #[serde(default)]
    pub not_grown_bytes: u64,
    /// On the primary: progress and findings of the search for bit rot.
    #[serde(default, rename = "examination")]
    pub scrub: Option<crate::scrub::ScrubRecord>,
    /// On the primary: resyncs of other replicas.
    #[serde(default, rename = "catch_ups")]
    pub resyncs: BTreeMap<NodeId, ResyncProgress>,
    /// Its image was opened and has not been primary or secondary since: the disk may have an old state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unproved: bool,
    /// Its resync has not ended, so it can't serve alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub torn: bool,
    /// It has stopped because its disk is full: it has its data, and works again once there is room.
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
    /// Its process does not answer, or the image is missing, foreign or failed; and why.
    Failed(String),
}

/// An answer that ends a blackout counts from when its request was sent, which may be so much earlier, ms.
const ANSWER_AGE_MAX_MS: u64 = 2_000;

/// Everything that the planner uses in addition to the state.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Observed {
    pub leader: NodeId,
    /// Last reports of members that answered within two seconds.
    pub reports: BTreeMap<NodeId, Report>,
    /// Time since each member last answered in any way, ms; missing: not within `leading_ms`.
    pub silent_ms: BTreeMap<NodeId, u64>,
    pub leases: BTreeMap<ServiceName, LeaseState>,
    /// The floating address's lease.
    pub address_lease: LeaseState,
    /// The floating address was released or barred in its current epoch, so no radiator can hold it in that epoch again.
    pub address_given_back: bool,
    /// Current voters of the Raft group, with the stand-in of an armed tie-breaker.
    pub voters: std::collections::BTreeSet<NodeId>,
    /// This leader answers for that stand-in.
    pub has_won_round: bool,
    /// An upgrade is being prepared, so the tie-breaker disarms.
    pub is_upgrading: bool,
    /// How long this member has been leader without a blackout, ms.
    pub leading_ms: u64,
    /// A blackout has just ended, or still lasts: silent members lose nothing.
    pub is_in_grace: bool,
    /// How long it has known what the state says now.
    pub known: KnownSince,
    /// Members that were away for long, and have not answered steadily since.
    pub on_probation: BTreeSet<NodeId>,
}

impl Observed {
    /// Forgets the silences from before a blackout that ended so long ago: they were not the members' doing. A new leader
    /// knows as little, so every wait for a silent member begins again.
    pub fn count_from_blackout(&mut self, ended_ms: u64) {
        self.leading_ms = ended_ms;
        self.silent_ms.retain(|_, silent_ms| *silent_ms <= ended_ms + ANSWER_AGE_MAX_MS);
    }

    /// Whether the stand-in of a tie-breaker is among the voters.
    pub fn has_stand_in(&self) -> bool {
        self.voters.iter().any(|voter| crate::tie_breaker::round_of(*voter).is_some())
    }

    /// How long a radiator has been shutting down, ms.
    pub fn shutdown_ms(&self, node: NodeId) -> Option<u64> {
        self.reports.get(&node)?.shutdown_ms
    }
}

/// Whether a lease may be held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseState {
    /// It may: it was granted too recently, or by an earlier leader that this one can't know about yet.
    #[default]
    MayBeHeld,
    /// It has run out, but its holder is given time to renew it.
    Paused,
    /// No radiator can hold it, and none is waited for.
    Ended,
}

/// The guard's request to the leader, sent every `renew_ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub node: NodeId,
    /// Epochs of services that were stopped or fenced: the leader need not wait for these leases.
    pub returned: BTreeMap<ServiceName, u64>,
    /// The released epoch of the floating address.
    pub returned_address: Option<u64>,
    /// The epoch in which the floating address is held here now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_address: Option<u64>,
    /// Epochs of services that are paused here. The answer says which of them are lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paused: BTreeMap<ServiceName, u64>,
    /// The same for the floating address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_address: Option<u64>,
    /// Whether the radiator's daemon answered within `daemon_absent_max_ms`. Without it nothing is granted.
    pub daemon_alive: bool,
    /// The latest notice that the guard has obeyed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<ExtensionNotice>,
}

/// The leader's answer, after a quorum round that began when it had the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// Granted services, with their epoch.
    pub services: BTreeMap<ServiceName, u64>,
    /// The epoch of the floating address, if granted.
    pub address: Option<u64>,
    /// The paused epochs of the request that no leader will grant again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost: BTreeMap<ServiceName, u64>,
    /// The same for the floating address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_address: Option<u64>,
    /// Length of the leases, counted from when the request was *sent*, ms.
    pub lease_ms: u64,
    /// Members and their addresses, so that a guard whose daemon is down can find the next leader.
    pub members: BTreeMap<NodeId, std::net::SocketAddr>,
    /// The leader's wall clock.
    pub at_ms: UnixMs,
    /// Unless it is over, the leases last `Timing::extended_lease_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extension: Option<ExtensionNotice>,
}

/// What a leader tells a guard about extended leases, and the guard repeats. A later notice is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExtensionNotice {
    pub number: u64,
    pub is_over: bool,
}

/// How often an instance may crash before another radiator is tried.
pub const CRASHES_MAX: u32 = 5;

/// After so long without an answer from the container engine, a service leaves a radiator although its container still
/// runs there, ms. An upgrade of the engine takes less, and must move nothing.
pub const ENGINE_AWAY_MAX_MS: u64 = 60_000;

/// The same for a service whose container has ended meanwhile, ms.
pub const ENGINE_RESTART_MAX_MS: u64 = 10_000;

//! The state of a home as `-o json` prints it. Fields may be added; renaming or removing one raises [`VERSION`].

pub use super::leader_view::LeaderView;
pub use super::recovery::{KitLine, KitPrint, KitReplaced, RestoreLine};
use super::scrub::ScrubStatus;
use crate::states::{ReplicaCondition, ServiceState, VolumeState};
use crate::verdict::Verdict;
pub use apps::{AppLine, PartLine, app_obstacles};
pub use no_majority::MissingVoters;
pub use radiators::{RadiatorLine, has_filler};
pub use replica_disks::LARGE_WRITE_BYTES;
use serde::{Deserialize, Serialize};
pub use snapshots::{SnapshotLine, SnapshotList};
use thermidor_host::clock::unix_ms;
use thermidor_model::heat::{Mode, ModeOverride};
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{Problem, sentences_of};
use thermidor_model::spec::{OnDegraded, ServiceSpec, VolumeDriver};
use thermidor_model::state::{Phase, Service, State, Volume};
use thermidor_model::superseded::NewerGeneration;
use thermidor_model::telemetry::{
    CrawlerReport, Instance, ProbeReport, Readiness, ReplicaState, ResyncProgress,
};
use thermidor_model::{NodeId, ServiceName};
use thermidor_planner::placement::Reason;
use thermidor_services::recipe::publications::publications;
pub use tie_breaker::TieBreakerStatus;

/// The version of every JSON view.
pub const VERSION: u32 = 1;

/// The state of the whole home, as `status` shows it.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct HomeStatus {
    /// [`VERSION`].
    pub version: u32,
    pub home: String,
    pub generation: u64,
    /// Whether a majority answers.
    pub quorum: bool,
    pub leader: Option<String>,
    /// The floating address and the radiator that holds it.
    pub address: Option<AddressLine>,
    /// The mode in force, unless that is `home`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ModeOverride>,
    /// `None`: home.yaml names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_breaker: Option<TieBreakerStatus>,
    /// Whether the home has a sensor or a source of heat. Otherwise no screen shows heat or watts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub heats: bool,
    pub radiators: Vec<RadiatorLine>,
    pub services: Vec<ServiceLine>,
    pub volumes: Vec<VolumeLine>,

    #[serde(default)]
    pub backups: Vec<super::backups::ServiceBackupStatus>,
    /// The recovery kit, once there is one.
    #[serde(default)]
    pub kit: Option<KitLine>,
    #[serde(default)]
    pub restores: Vec<RestoreLine>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updates: Vec<super::updates::UpdateLine>,
    /// A newer generation of this home that exists elsewhere.
    #[serde(default)]
    pub outlived: Option<NewerGenerationLine>,
    /// Why the home refuses this machine; `None`: it does not, as far as that is known.
    #[serde(default)]
    pub refused: Option<String>,
    /// The sentences of `problems`.
    pub warnings: Vec<String>,
    /// What the user should know or do.
    #[serde(default)]
    pub problems: Vec<Problem>,
    /// The daemon adds it last. Read it with [`Verdict::in_status`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// Without a quorum: for how long this member has had no leader, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaderless_ms: Option<u64>,
    /// Without a quorum: the voters that this member can't reach are a majority, or may have won a tie, and may
    /// work without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub others_may_lead: bool,
    /// Without a quorum: the only voter, if this member can't reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_voter: Option<String>,
    /// The keys of `notify:` whose secret URL leads to the home itself. Only the daemon knows them.
    #[serde(skip)]
    pub own_secret_channels: Vec<&'static str>,
}

/// A newer generation of this home, elsewhere.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct NewerGenerationLine {
    pub generation: u64,
    /// When it was created, by its own clock, Unix ms; `None`: unknown.
    pub since_ms: Option<UnixMs>,
    /// The friend whose vault passed the message on.
    pub from: String,
    /// When the message arrived here, Unix ms.
    pub heard_ms: UnixMs,
    /// Whether this home's services are stopped because of it; `thermidor resume` restarts them.
    pub stands_down: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct AddressLine {
    pub address: String,
    pub holder: Option<String>,
    /// Why the radiator that should hold it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ServiceLine {
    pub name: String,
    /// The radiator on which it runs or starts.
    pub active: Option<String>,
    pub state: ServiceState,
    pub epoch: u64,
    /// Since when that radiator is the active one, Unix ms.
    pub since_ms: UnixMs,
    /// Radiators that have its image, and so could start it at once.
    pub ready: Vec<String>,
    pub reason: String,
    /// The power that it uses, W.
    #[serde(default)]
    pub power_w: Option<f64>,
    /// Its last message: how it ended, or what its probe missed.
    #[serde(default)]
    pub detail: String,
    /// The result of the last probe; `None`: it has no probe, or no result yet.
    #[serde(default)]
    pub probe: Option<ProbeReport>,
    /// Of a YaCy that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crawler: Option<CrawlerReport>,
    /// Whether it was stopped by command, or has ended with `restart: no`.
    #[serde(default)]
    pub down_on_purpose: bool,
    /// It is a job, and has exited with code 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub completed: bool,
    /// Its container runs, and its probe has not succeeded yet, or its port is not open yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_answer: bool,
    /// It is paused or stopped while a backup captures its volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held_for_backup: bool,
    /// Without a quorum: it is frozen on the radiator that answers, and goes on if its lease is renewed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// A radiator tries again to get its image, after a failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retries_image: bool,
    /// The home was recovered, and has not started it since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub just_recovered: bool,
    /// Its containers may still be those of an earlier home.yaml.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// Since its container last started or stopped, ms; only for the daemon's verdict.
    #[serde(skip)]
    pub unchanged_ms: u64,
    /// It has clients outside the home.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ports: bool,
    /// Another radiator could take it over now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_fail_over: bool,
    /// `None` for a service that is no app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppLine>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct VolumeLine {
    pub name: String,
    pub service: String,
    pub state: VolumeState,
    pub epoch: u64,
    /// Size of the device, bytes.
    pub size_bytes: u64,
    /// The size that the device has, if it can't grow to `size_bytes`, bytes.
    #[serde(default)]
    pub not_grown_bytes: Option<u64>,
    /// The volume is degraded with fewer in-sync replicas than this.
    pub durability: u32,
    /// Its `replicas` in home.yaml.
    #[serde(default)]
    pub replicas_wanted: u32,
    /// The radiator with the primary replica.
    pub active: Option<String>,
    pub replicas: Vec<ReplicaLine>,
    /// The comparison of its replicas; `None`: the radiator with the primary does not answer.
    #[serde(default)]
    pub check: Option<ScrubStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ReplicaLine {
    pub radiator: String,
    /// Whether it holds every acknowledged write.
    pub in_sync: bool,
    pub state: ReplicaCondition,
    /// Bytes that it still lacks.
    pub behind_bytes: u64,
    /// Space that it uses on disk, bytes.
    pub used_bytes: u64,
    /// The progress of its resync, while one runs.
    #[serde(default, rename = "catch_up")]
    pub resync: Option<ResyncProgress>,
}

/// The result of `volume trim`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Trimmed {
    /// The radiator on which the volume is mounted.
    pub radiator: String,
    /// Unused bytes of its file system.
    pub bytes: u64,
}

/// Why a service runs where it does.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Explanation {
    /// [`VERSION`].
    pub version: u32,
    pub service: String,
    /// The planner's sentence, and the rank of every radiator.
    pub reason: Reason,
    /// Of an app that has an active: the name of each part's container there.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub containers: std::collections::BTreeMap<String, String>,
    /// Of an app: what keeps it from working, in sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub obstacles: Vec<String>,
}

/// The output of `ls` and `show`.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Listing<T> {
    /// [`VERSION`].
    pub version: u32,
    pub items: Vec<T>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountLine {
    /// `marie@example.org`
    pub address: String,
    /// Other local parts whose mail it receives.
    pub aliases: Vec<String>,
    /// `home.yaml`, or `command line`.
    pub from: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// Known while mail runs, if any account has a quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct EventLine {
    /// [`VERSION`].
    pub version: u32,
    pub number: u64,
    /// Unix ms.
    pub at_ms: UnixMs,
    /// Whether it is mailed.
    pub mailed: bool,
    pub text: String,
    pub summary: String,
}

impl HomeStatus {
    /// Builds the status from the state as applied on this member and, if a leader has answered, from its view.
    pub fn of(state: &State, leader: Option<&LeaderView>) -> Self {
        let address = address_line(state, leader);
        let volumes: Vec<_> =
            state.volumes.iter().map(|(n, v)| volume_line(state, leader, n.as_str(), v)).collect();
        let services: Vec<_> =
            state.services.iter().map(|(n, s)| service_line(state, leader, n, s)).collect();

        let mut home = Self {
            version: VERSION,
            home: state.home.as_ref().map(|h| h.to_string()).unwrap_or_default(),
            generation: state.generation,
            quorum: leader.is_some(),
            leader: leader.map(|l| state.name_of(l.leader)),
            address,
            mode: Some(state.mode_at(unix_ms())).filter(|set| set.mode != Mode::Home),
            tie_breaker: TieBreakerStatus::of(state, leader),
            heats: state.spec().is_some_and(|spec| spec.heats()),
            radiators: radiators::radiator_lines(state, leader),
            services,
            volumes,
            kit: super::recovery::kit_line(state),
            restores: super::recovery::restore_lines(state),
            updates: super::updates::update_lines(state, unix_ms()),
            backups: Vec::new(),
            outlived: state.newer_generation.as_ref().map(outlived_line),
            refused: None,
            warnings: Vec::new(),
            problems: Vec::new(),
            verdict: None,
            leaderless_ms: None,
            others_may_lead: false,
            missing_voter: None,
            own_secret_channels: Vec::new(),
        };

        home.add_problems(problems::of_home(state, leader, &home));
        home
    }

    pub fn add_problems(&mut self, problems: impl IntoIterator<Item = Problem>) {
        self.problems.extend(problems);
        self.warnings = sentences_of(&self.problems);
    }
}

fn address_line(state: &State, leader: Option<&LeaderView>) -> Option<AddressLine> {
    let declared = state.spec()?.address?;
    let trouble = state.address.holder.and_then(|node| {
        let reason = leader?.reports.get(&node)?.address_error.as_ref()?;
        let member = state.members.get(&node)?;
        Some(format!("{} ({}) can't add it: {reason}", member.name, member.address.ip()))
    });

    let holder = if trouble.is_none() { state.address.holder } else { None };
    Some(AddressLine {
        address: format!("{}/{}", declared.ip, declared.prefix),
        holder: holder.map(|node| state.name_of(node)),
        trouble,
    })
}

fn outlived_line(known: &NewerGeneration) -> NewerGenerationLine {
    NewerGenerationLine {
        generation: known.generation,
        since_ms: (known.since_ms > 0).then_some(known.since_ms),
        from: known.from.to_string(),
        heard_ms: known.received_ms,
        stands_down: known.overruled_ms.is_none(),
    }
}

/// Why clients of the floating address don't reach a service, wherever it runs.
fn blocked_at_address(state: &State, leader: &LeaderView, name: &ServiceName) -> Option<String> {
    let holder = state.address.holder?;
    let blocked = leader.reports.get(&holder)?.blocked_ports.get(name)?;
    Some(blocked.describe(&format!("{}, which has the floating address", state.name_of(holder))))
}

/// Decides a service's state from its `instance` on the active radiator.
fn service_state(
    state: &State,
    name: &ServiceName,
    service: &Service,
    instance: Option<&Instance>,
    facts: ServiceFacts,
) -> ServiceState {
    let degraded = state.volumes_of(name).any(|(_, volume)| volume.stops_its_service());

    match (service.active, service.phase, instance) {
        (None, ..) => ServiceState::Down,
        // Without a leader no lease is renewed.
        _ if !facts.has_leader => ServiceState::Down,
        (_, Phase::Stop { .. }, _) => ServiceState::Stops,
        _ if state.overrides.stopped.contains(name) && state.is_held(name) => ServiceState::Down,
        (_, _, Some(Instance { running: true, epoch, healthy, .. })) if *epoch == service.epoch => {
            match healthy {
                _ if instance.is_some_and(apps::is_unsteady) => ServiceState::Sick,
                None if instance.is_some_and(apps::is_coming_up) => ServiceState::Starts,
                Some(false) => ServiceState::Sick,
                _ if facts.is_blocked => ServiceState::Sick,
                _ => ServiceState::Runs,
            }
        }
        _ if facts.stays_ended => ServiceState::Down,
        _ if degraded || state.awaits_data(name) || state.awaited_folder_text(name).is_some() => {
            ServiceState::Waits
        }
        _ => ServiceState::Starts,
    }
}

/// What decides a service's state besides the replicated state and its instance.
#[derive(Clone, Copy)]
struct ServiceFacts {
    has_leader: bool,
    /// Whether one of its ports is blocked on the radiator with the floating address.
    is_blocked: bool,
    /// Whether it has ended, and is not started again.
    stays_ended: bool,
}

fn service_line(
    state: &State,
    leader: Option<&LeaderView>,
    name: &ServiceName,
    service: &Service,
) -> ServiceLine {
    let instance = service.active.and_then(|n| leader?.reports.get(&n)?.instances.get(name));
    let declared = state.declared_service(name);
    let stays_ended = instance.zip(declared).is_some_and(|(i, spec)| i.stays_ended(spec, service.epoch));
    let blocked = leader.and_then(|leader| blocked_at_address(state, leader, name));
    let facts = ServiceFacts { has_leader: leader.is_some(), is_blocked: blocked.is_some(), stays_ended };
    let condition = service_state(state, name, service, instance, facts);

    let ready = leader.into_iter().flat_map(|l| &l.reports);
    let ready = ready.filter(|(_, r)| r.images.get(name) == Some(&Readiness::Ready));
    let reason = leader.and_then(|l| l.reasons.get(name));
    let probe = service.active.and_then(|n| leader?.reports.get(&n)?.probes.get(name));

    let ranks = reason.into_iter().flat_map(|reason| &reason.ranks);
    let has_successor = ranks.filter(|it| it.rank.is_some()).any(|it| Some(it.node) != service.active);
    let needs_every_replica = |volume: &Volume| {
        volume.on_degraded == OnDegraded::Stop && volume.in_sync.len() <= volume.durability as usize
    };

    let is_up = instance.is_some_and(|it| it.running && it.healthy != Some(false));
    let detail = match blocked {
        Some(blocked) if is_up => blocked,
        _ => instance.map(|it| it.detail.clone()).unwrap_or_default(),
    };

    ServiceLine {
        name: name.to_string(),
        active: service.active.map(|n| state.name_of(n)),
        state: condition,
        epoch: service.epoch,
        since_ms: service.since_ms,
        ready: ready.map(|(n, _)| state.name_of(*n)).collect(),
        reason: reason.map(|r| r.sentence.clone()).unwrap_or_default(),
        power_w: service.active.and_then(|n| leader?.reports.get(&n)?.service_w.get(name)).copied(),
        detail,
        probe: probe.cloned(),
        crawler: instance.filter(|it| it.running).and_then(|it| it.serving.crawler),
        down_on_purpose: stays_ended || state.overrides.stopped.contains(name),
        completed: stays_ended
            && declared.is_some_and(ServiceSpec::is_job)
            && instance.is_some_and(|it| it.serving.has_succeeded),
        awaits_answer: instance.filter(|it| it.running).is_some_and(|it| {
            it.serving.awaits_response
                || apps::may_still_crash(state, name, it)
                || (it.healthy.is_none() && probe.is_none() && declared.is_some_and(ServiceSpec::is_probed))
        }),
        held_for_backup: instance.is_some_and(|it| it.serving.held_for_backup),
        paused: false,
        retries_image: leader
            .is_some_and(|it| it.reports.values().any(|report| missing_image::is_retrying(report, name))),
        just_recovered: service.epoch > 0
            && service.active.is_none()
            && service.since_ms == state.generation_ms,
        outdated: instance
            .and_then(|it| it.serving.revision)
            .zip(state.declared.as_ref())
            .is_some_and(|(matched, declared)| matched < declared.revision),
        unchanged_ms: instance.map_or(0, |it| it.serving.unchanged_ms),
        has_ports: declared.is_some_and(|spec| !publications(spec).is_empty()),
        can_fail_over: has_successor
            && !state.volumes_of(name).any(|(_, volume)| needs_every_replica(volume)),
        app: apps::line(state, name, instance),
    }
}

fn volume_line(state: &State, leader: Option<&LeaderView>, name: &str, volume: &Volume) -> VolumeLine {
    let replica_report =
        |node: &NodeId| leader.and_then(|l| l.reports.get(node)).and_then(|r| r.replicas.get(name));
    let active_report = volume.active.as_ref().and_then(replica_report);

    let replicas = volume.replicas.keys().map(|node| {
        let report = replica_report(node);
        ReplicaLine {
            radiator: state.name_of(*node),
            in_sync: volume.in_sync.contains(node),
            state: match report.map(|r| &r.state) {
                None => ReplicaCondition::NotHeard,
                Some(ReplicaState::Active) => ReplicaCondition::Active,
                Some(ReplicaState::Following) => ReplicaCondition::Following,
                Some(ReplicaState::Resyncing) => ReplicaCondition::CatchingUp,
                Some(ReplicaState::Waiting) => ReplicaCondition::Waiting,
                Some(ReplicaState::Failed(reason)) => ReplicaCondition::Failed(reason.clone()),
            },
            behind_bytes: report.map_or(0, |r| r.behind_bytes),
            used_bytes: report.map_or(0, |r| r.used_bytes),
            resync: active_report.and_then(|r| r.resyncs.get(node)).copied(),
        }
    });

    let scrub = active_report.and_then(|r| r.scrub.as_ref());
    let in_sync = volume.in_sync.len() as u32;
    let condition = match in_sync {
        0 => VolumeState::New,
        _ if volume.driver == VolumeDriver::Local => VolumeState::OnOneRadiatorOnly,
        _ if volume.driver.is_folder() => VolumeState::Shared,
        n if n < volume.durability => VolumeState::Degraded,
        n if n < volume.replicas_wanted => VolumeState::Behind,
        _ => VolumeState::Whole,
    };

    VolumeLine {
        name: name.into(),
        service: volume.service.to_string(),
        state: condition,
        epoch: volume.epoch,
        size_bytes: volume.size_bytes,
        not_grown_bytes: leader.and_then(|leader| leader.undersized_bytes(name, volume)),
        durability: volume.durability,
        replicas_wanted: volume.replicas_wanted,
        active: volume.active.map(|n| state.name_of(n)),
        replicas: replicas.collect(),
        check: scrub.map(|record| ScrubStatus::of(state, volume, record)),
    }
}

/// The result of `leave --stolen`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RemovedStolenRadiator {
    /// The version of this structure.
    pub version: u32,
    /// Names of the secrets that can be read from the stolen disk.
    pub secrets: Vec<String>,
    /// The apps and services whose variables can be read from it.
    #[serde(default)]
    pub variables_of: Vec<String>,
    /// Members that do not have the new keys yet.
    pub waits_for: Vec<String>,
    /// Whether the secrets are sealed under the new home key.
    pub sealed_anew: bool,
}

/// Members that do not have the home's current keys yet.
pub fn members_without_keys(state: &State) -> Vec<String> {
    if state.keys.number == 0 {
        return Vec::new();
    }
    let missing = state.members.iter().filter(|(id, _)| !state.keys.holders.contains(id));
    missing.map(|(_, member)| member.name.to_string()).collect()
}

mod apps;
mod behind;
mod missing_image;
mod no_majority;
mod problems;
mod radiators;
mod replica_disks;
mod service_down;
mod snapshots;
#[cfg(test)]
pub(crate) mod tests;
mod tie_breaker;

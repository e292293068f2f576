//! The state of a home as `-o json` prints it. Fields may be added; renaming or removing one raises [`VERSION`].

pub use super::leader_view::LeaderView;
pub use super::recovery::{KitLine, KitPrint, KitReplaced, RestoreLine};
use super::scrub::ScrubStatus;
use crate::format::timestamp;
pub use apps::{AppLine, PartLine, app_obstacles};
pub use no_majority::MissingVoters;
pub use radiators::{RadiatorLine, has_filler};
use serde::{Deserialize, Serialize};
pub use snapshots::{SnapshotLine, SnapshotList};
use thermidor_host::clock::unix_ms;
use thermidor_model::heat::{Mode, ModeOverride};
use thermidor_model::mail::home_address::{NO_FLOATING_ADDRESS, lacks_floating_address};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::VolumeDriver;
use thermidor_model::state::{FEATURE_LEVEL, Phase, Service, State, Volume};
use thermidor_model::superseded::NewerGeneration;
use thermidor_model::telemetry::{Instance, ProbeReport, Readiness, ReplicaState, ResyncProgress};
use thermidor_model::{NodeId, ServiceName};
use thermidor_planner::placement::Reason;

/// The first warning without a leader.
const NO_QUORUM: &str = "no quorum: this is the last state known here, and may be out of date";

/// Version of every view.
pub const VERSION: u32 = 1;

/// The state of the whole home, as `status` shows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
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
    /// Sentences about what the user should know or do.
    pub warnings: Vec<String>,
}

/// A newer generation of this home, elsewhere.
#[derive(Debug, Clone, Serialize, Deserialize)]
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

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AddressLine {
    pub address: String,
    pub holder: Option<String>,
    /// Why the radiator that should hold it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServiceLine {
    pub name: String,
    /// The radiator on which it runs or starts.
    pub active: Option<String>,
    /// `runs`, `starts`, `stops`, `sick`, `waits`, `down`.
    pub state: String,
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
    /// Whether it was stopped by command, or has ended with `restart: no`; `None`: the daemon's version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_on_purpose: Option<bool>,
    /// `None` for a service that is no app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppLine>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VolumeLine {
    pub name: String,
    pub service: String,
    /// `whole`, `behind`, `degraded`, `new`, `shared`, `on one radiator only`.
    pub state: String,
    pub epoch: u64,
    /// Size of the device, bytes.
    pub size_bytes: u64,
    /// The size that the device has, if it can't grow to `size_bytes`, bytes.
    #[serde(default)]
    pub not_grown_bytes: Option<u64>,
    /// The volume is degraded with fewer in-sync replicas than this.
    pub durability: u32,
    /// The radiator with the primary replica.
    pub active: Option<String>,
    pub replicas: Vec<ReplicaLine>,
    /// The comparison of its replicas; `None`: the radiator with the primary does not answer.
    #[serde(default)]
    pub check: Option<ScrubStatus>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReplicaLine {
    pub radiator: String,
    /// Whether it holds every acknowledged write.
    pub in_sync: bool,
    /// `active`, `following`, `catching up`, `waiting`, `failed: ...`, `not heard`.
    pub state: String,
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
#[derive(Debug, Clone, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Serialize, Deserialize)]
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

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EventLine {
    /// [`VERSION`].
    pub version: u32,
    pub number: u64,
    /// Unix ms.
    pub at_ms: UnixMs,
    /// Whether it is mailed.
    pub mailed: bool,
    pub text: String,
}

impl HomeStatus {
    /// From the state as applied here and, if a leader answered, what it knows.
    pub fn of(state: &State, leader: Option<&LeaderView>) -> Self {
        let mut warnings: Vec<String> = leader.and_then(|l| l.warning.clone()).into_iter().collect();
        if leader.is_none() {
            warnings.insert(0, NO_QUORUM.into());
        }
        if state.spec().is_none() {
            warnings.push(
                "no home.yaml was applied yet: run `thermidor add mail` or `thermidor apply home.yaml`"
                    .into(),
            );
        }
        warnings.extend(leader.and_then(|l| older_words(state, l)));
        let address = address_line(state, leader);
        warnings.extend(address.as_ref().and_then(|line| {
            Some(format!("the address {} is not there: {}", line.address, line.trouble.as_ref()?))
        }));
        warnings.extend(keys_missing(state));
        let secrets = state.secrets.keys().map(String::as_str).collect();
        warnings.extend(state.spec().into_iter().flat_map(|spec| spec.missing_secrets(&secrets)));
        warnings.extend(state.own_certificate_warnings());
        warnings.extend(state.spec().is_some_and(lacks_floating_address).then(|| NO_FLOATING_ADDRESS.into()));
        warnings.extend(super::recovery::kit_claims(state));
        if let Some(words) = outlived_words(state) {
            warnings.insert(0, words);
        }
        let volumes: Vec<_> =
            state.volumes.iter().map(|(n, v)| volume_line(state, leader, n.as_str(), v)).collect();
        // Without an epoch it has never held data.
        let has_data =
            |v: &&VolumeLine| state.volumes.get(v.name.as_str()).is_some_and(|volume| volume.epoch > 0);
        warnings.extend(volumes.iter().filter(|v| v.state == "degraded").filter(has_data).map(|v| {
            let below =
                format!("{} has fewer in-sync replicas than its durability of {}", v.name, v.durability);
            match state.volumes.get(v.name.as_str()).filter(|volume| volume.stops_its_service()) {
                Some(volume) => {
                    format!(
                        "{below}: {} is stopped until it has enough again (on_degraded: stop)",
                        volume.service
                    )
                }
                None => format!("{below}: if another radiator fails, data may be lost"),
            }
        }));
        warnings
            .extend(state.volumes.iter().filter_map(|(name, volume)| behind::warning(state, name, volume)));
        warnings.extend(leader.into_iter().flat_map(|l| l.small_disks.iter().cloned()));
        let services: Vec<_> =
            state.services.iter().map(|(n, s)| service_line(state, leader, n, s)).collect();
        warnings.extend(services.iter().filter_map(sick_words));
        warnings.extend(services.iter().flat_map(|s| apps::warnings(&s.name, s.app.as_ref())));
        warnings.extend(state.services.keys().filter_map(|name| apps::lack_warning(state, leader?, name)));
        warnings.extend(state.services.keys().filter_map(|name| down_words(leader?, name)));
        warnings.extend(state.services.iter().filter_map(|(name, s)| ended_words(state, leader?, name, s)));
        warnings
            .extend(state.services.keys().filter_map(|name| different_images::warning(state, leader?, name)));
        let awaiting = |name: &ServiceName| Some(format!("{name} {}", state.awaited_data_text(name)?));
        warnings.extend(state.services.keys().filter_map(awaiting));
        warnings.extend(state.services.keys().filter_map(|name| old_image::warning(state, leader?, name)));
        let missing = |name| Some(missing_image::warnings(state, leader?, name));
        warnings.extend(state.services.keys().filter_map(missing).flatten());
        let differ = |v: &VolumeLine| {
            let words = v.check.iter().flat_map(|c| c.differences.clone());
            words.map(|words| format!("{}: {words}", v.name)).collect::<Vec<_>>()
        };
        warnings.extend(volumes.iter().flat_map(differ));
        Self {
            version: VERSION,
            home: state.home.as_ref().map(|h| h.to_string()).unwrap_or_default(),
            generation: state.generation,
            quorum: leader.is_some(),
            leader: leader.map(|l| state.name_of(l.leader)),
            address,
            mode: Some(state.mode_at(unix_ms())).filter(|set| set.mode != Mode::Home),
            radiators: radiators::radiator_lines(state, leader),
            services,
            volumes,
            kit: super::recovery::kit_line(state),
            restores: super::recovery::restore_lines(state),
            updates: super::updates::update_lines(state, unix_ms()),
            backups: Vec::new(),
            outlived: state.outlived.as_ref().map(outlived_line),
            refused: None,
            warnings,
        }
    }
}

fn address_line(state: &State, leader: Option<&LeaderView>) -> Option<AddressLine> {
    let declared = state.spec()?.address?;
    let trouble = state.address.holder.and_then(|node| {
        let why = leader?.reports.get(&node)?.address_trouble.as_ref()?;
        let member = state.members.get(&node)?;
        Some(format!("{} ({}) can't add it: {why}", member.name, member.address.ip()))
    });
    Some(AddressLine {
        address: format!("{}/{}", declared.ip, declared.prefix),
        holder: state.address.holder.filter(|_| trouble.is_none()).map(|node| state.name_of(node)),
        trouble,
    })
}

fn outlived_line(known: &NewerGeneration) -> NewerGenerationLine {
    NewerGenerationLine {
        generation: known.generation,
        since_ms: (known.since_ms > 0).then_some(known.since_ms),
        from: known.from.to_string(),
        heard_ms: known.heard_ms,
        stands_down: known.overruled_ms.is_none(),
    }
}

/// Which radiators still have to be upgraded, as far as that is known: an older leader can't say.
fn older_words(state: &State, leader: &LeaderView) -> Option<String> {
    let names: Vec<String> = leader.older.iter().map(|node| state.name_of(*node)).collect();
    let Some((last, first)) = names.split_last() else {
        let words = "the home still works like an older version of thermidor, until every member has been on with the \
                     new one: `thermidor upgrade` shows who is missing, and `thermidor leave` removes one that is gone";
        return (state.home.is_some() && state.feature_level < FEATURE_LEVEL).then(|| words.into());
    };
    let (names, run) = match first {
        [] => (last.clone(), "runs"),
        _ => (format!("{} and {last}", first.join(", ")), "run"),
    };
    Some(format!(
        "{names} {run} an older version of thermidor: install the new one there. What it adds is used once all have it"
    ))
}

/// The warning about a newer generation of this home.
fn outlived_words(state: &State) -> Option<String> {
    let known = state.outlived.as_ref()?;
    let home = state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    let since = timestamp(known.since_ms).filter(|_| known.since_ms > 0).map_or_else(String::new, |time| {
        format!(" ({})", time.to_zoned(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M"))
    });
    let what = known.description(&home);
    Some(match known.overruled_ms {
        None => format!("{what}{since}: its services are stopped here, its data is kept; {}", known.next()),
        Some(_) => format!(
            "{what}{since}; its services run here because somebody ran `thermidor resume`. Friends that confirmed the \
             newer generation accept no backups from here: pair with them again"
        ),
    })
}

/// The warning about a service whose probe fails.
fn sick_words(service: &ServiceLine) -> Option<String> {
    let probe = service.probe.as_ref().filter(|probe| probe.healthy == Some(false))?;
    let at = service.active.as_ref().map(|radiator| format!(" on {radiator}")).unwrap_or_default();
    Some(format!("{} runs{at} but is sick: {}", service.name, probe.trouble))
}

/// The warning about a service that no radiator can run.
fn down_words(leader: &LeaderView, name: &ServiceName) -> Option<String> {
    let reason = leader.reasons.get(name)?;
    let remedy = reason.remedy.as_ref()?;
    let gap = if remedy.is_empty() { "" } else { ". " };
    Some(format!("{}{gap}{remedy}", reason.sentence))
}

/// The warning about a service that has ended where it should run.
fn ended_words(state: &State, leader: &LeaderView, name: &ServiceName, service: &Service) -> Option<String> {
    let active = service.active.filter(|_| service.phase == Phase::Run)?;
    let instance = leader.reports.get(&active)?.instances.get(name)?;
    if instance.running || instance.ended_count == 0 || !instance.parts.is_empty() {
        return None;
    }
    let then = match instance.stays_ended(state.spec()?.services.get(name)?, service.epoch) {
        true => {
            format!("it stays ended (`restart: no`) until `thermidor service stop {name}` and then `start`")
        }
        false => "it is started again".into(),
    };
    let (here, detail) = (state.name_of(active), &instance.detail);
    Some(format!("{name} has ended on {here} ({detail}); {then}. `thermidor logs {name}` may show why"))
}

/// Why clients of the floating address don't reach a service, wherever it runs.
fn blocked_at_address(state: &State, leader: &LeaderView, name: &ServiceName) -> Option<String> {
    let holder = state.address.holder?;
    let blocked = leader.reports.get(&holder)?.blocked_ports.get(name)?;
    Some(blocked.describe(&format!("{}, which has the floating address", state.name_of(holder))))
}

fn service_line(
    state: &State,
    leader: Option<&LeaderView>,
    name: &ServiceName,
    service: &Service,
) -> ServiceLine {
    let instance = service.active.and_then(|n| leader?.reports.get(&n)?.instances.get(name));
    let degraded = state.volumes_of(name).any(|(_, volume)| volume.stops_its_service());
    let declared = state.spec().and_then(|spec| spec.services.get(name));
    let stays_ended = instance.zip(declared).is_some_and(|(i, spec)| i.stays_ended(spec, service.epoch));
    let blocked = leader.and_then(|leader| blocked_at_address(state, leader, name));
    let state_word = match (service.active, service.phase, instance) {
        (None, ..) => "down",
        (_, Phase::Stop { .. }, _) => "stops",
        (_, _, Some(Instance { running: true, epoch, healthy, .. })) if *epoch == service.epoch => {
            match healthy {
                _ if instance.is_some_and(apps::is_unsteady) => "sick",
                None if instance.is_some_and(apps::is_coming_up) => "starts",
                Some(false) => "sick",
                _ if blocked.is_some() => "sick",
                _ => "runs",
            }
        }
        _ if stays_ended => "down",
        _ if degraded || state.awaits_data(name) => "waits",
        _ => "starts",
    };
    let ready = leader.into_iter().flat_map(|l| &l.reports);
    let ready = ready.filter(|(_, r)| r.images.get(name) == Some(&Readiness::Ready));
    let reason = leader.and_then(|l| l.reasons.get(name));
    ServiceLine {
        name: name.to_string(),
        active: service.active.map(|n| state.name_of(n)),
        state: state_word.into(),
        epoch: service.epoch,
        since_ms: service.since_ms,
        ready: ready.map(|(n, _)| state.name_of(*n)).collect(),
        reason: reason.map(|r| r.sentence.clone()).unwrap_or_default(),
        power_w: service.active.and_then(|n| leader?.reports.get(&n)?.service_w.get(name)).copied(),
        detail: blocked
            .filter(|_| instance.is_some_and(|i| i.running && i.healthy != Some(false)))
            .or_else(|| instance.map(|i| i.detail.clone()))
            .unwrap_or_default(),
        probe: service.active.and_then(|n| leader?.reports.get(&n)?.probes.get(name)).cloned(),
        down_on_purpose: Some(stays_ended || state.overrides.stopped.contains(name)),
        app: apps::line(state, name, instance),
    }
}

fn volume_line(state: &State, leader: Option<&LeaderView>, name: &str, volume: &Volume) -> VolumeLine {
    let of = |node: &NodeId| leader.and_then(|l| l.reports.get(node)).and_then(|r| r.replicas.get(name));
    let served = volume.active.as_ref().and_then(of);
    let replicas = volume.replicas.keys().map(|node| {
        let report = of(node);
        ReplicaLine {
            radiator: state.name_of(*node),
            in_sync: volume.in_sync.contains(node),
            state: match report.map(|r| &r.state) {
                None => "not heard".into(),
                Some(ReplicaState::Active) => "active".into(),
                Some(ReplicaState::Following) => "following".into(),
                Some(ReplicaState::Resyncing) => "catching up".into(),
                Some(ReplicaState::Waiting) => "waiting".into(),
                Some(ReplicaState::Failed(why)) => format!("failed: {why}"),
            },
            behind_bytes: report.map_or(0, |r| r.behind_bytes),
            used_bytes: report.map_or(0, |r| r.used_bytes),
            resync: served.and_then(|r| r.resyncs.get(node)).copied(),
        }
    });
    let report = volume.active.and_then(|node| leader?.reports.get(&node)?.replicas.get(name));
    let scrub = report.and_then(|r| r.scrub.as_ref());
    let in_sync = volume.in_sync.len() as u32;
    let state_word = match in_sync {
        0 => "new",
        _ if volume.driver == VolumeDriver::Local => "on one radiator only",
        _ if volume.driver.is_folder() => "shared",
        n if n < volume.durability => "degraded",
        n if n < volume.replicas_wanted => "behind",
        _ => "whole",
    };
    VolumeLine {
        name: name.into(),
        service: volume.service.to_string(),
        state: state_word.into(),
        epoch: volume.epoch,
        size_bytes: volume.size_bytes,
        not_grown_bytes: leader.and_then(|leader| leader.undersized_bytes(name, volume)),
        durability: volume.durability,
        active: volume.active.map(|n| state.name_of(n)),
        replicas: replicas.collect(),
        check: scrub.map(|record| ScrubStatus::of(state, volume, record)),
    }
}

/// The result of `leave --stolen`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RemovedStolenRadiator {
    /// Version of this structure.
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
    let missing = state.members.iter().filter(|(id, _)| !state.keys.holders.contains(id));
    missing.filter(|_| state.keys.number > 0).map(|(_, m)| m.name.to_string()).collect()
}

/// The warning about an unfinished change of the home's keys.
fn keys_missing(state: &State) -> Option<String> {
    let missing = members_without_keys(state).join(", ");
    match (state.keys.is_rotating_keys(), missing.is_empty()) {
        (true, true) => Some(
            "the home's keys are being replaced: all members have the new ones, and the secrets are still sealed under \
             the old one"
                .into(),
        ),
        (true, false) => Some(format!(
            "the home's keys are being replaced: the secrets are still sealed under the old one; without the new keys: \
             {missing}"
        )),
        (false, false) => Some(format!("without the home's new keys until they are switched on: {missing}")),
        (false, true) => None,
    }
}

mod apps;
mod behind;
mod different_images;
mod missing_image;
mod no_majority;
mod old_image;
mod radiators;
mod snapshots;
#[cfg(test)]
mod tests;

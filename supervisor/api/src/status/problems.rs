//! The problems that follow from the state and from what the leader knows, in the order in which `status` shows them.

use super::{
    HomeStatus, ServiceLine, VolumeLine, apps, behind, members_without_keys, missing_image, service_down,
    tie_breaker,
};
use crate::format::{listed, timestamp};
use crate::leader_view::LeaderView;
use crate::recovery::RestoreLine;
use crate::states::VolumeState;
use std::collections::BTreeMap;
use thermidor_model::mail::home_address::{lacks_floating_address, no_floating_address};
use thermidor_model::problem::Delays;
use thermidor_model::state::{Phase, Service, State};
use thermidor_model::superseded::{SUPERSEDED_HINT, newer_copy_text};
use thermidor_model::{Problem, ProblemCode, ProblemSubject, ServiceName};

/// How many digits of an image's id `docker images` shows.
const IMAGE_ID_DIGITS: usize = 12;
/// An image that is older than this gets a warning.
const IMAGE_AGE_MAX_DAYS: u64 = 90;

pub(super) fn of_home(state: &State, leader: Option<&LeaderView>, home: &HomeStatus) -> Vec<Problem> {
    // The home as a whole.
    let mut all = Vec::from_iter(outlived(state));
    all.extend(match leader {
        Some(leader) => leader.warning.as_ref().map(|text| Problem::new(ProblemCode::Voters, text)),
        None => Some(Problem::new(
            ProblemCode::NoQuorum,
            "no majority: this is the last state known here, and may be out of date",
        )),
    });
    if state.spec().is_none() {
        all.push(Problem::new(ProblemCode::NotDeclared, "no home.yaml was applied yet").advise(
            ": ",
            "run `thermidor add mail`, `thermidor add ./PROJECT` or `thermidor apply home.yaml`",
        ));
    }
    all.extend(leader.and_then(|leader| older_members(state, leader)));
    all.extend(leader.and_then(|leader| tie_breaker::problem(state, leader)));
    all.extend(home.address.as_ref().and_then(|line| {
        let text = format!("the address {} is not there: {}", line.address, line.trouble.as_ref()?);
        let hint = "give `address:` in home.yaml an unused address of the radiators' network, or take it out, with \
                    `thermidor edit`";
        Some(Problem::new(ProblemCode::FloatingAddressMissing, text).advise(": ", hint).without_command())
    }));

    // Keys, secrets and settings.
    all.extend(keys_missing(state).map(|text| Problem::new(ProblemCode::KeysMissing, text)));
    let secrets = state.secrets.keys().map(String::as_str).collect();
    all.extend(state.spec().into_iter().flat_map(|spec| spec.missing_secrets(&secrets)));
    all.extend(state.own_certificate_warnings());
    if state.spec().is_some_and(lacks_floating_address) {
        all.push(no_floating_address());
    }
    all.extend(crate::recovery::kit_claims(state));

    // Volumes, restores, services and disks.
    all.extend(home.volumes.iter().filter_map(|line| degraded(state, line)));
    all.extend(state.volumes.iter().filter_map(|(name, volume)| behind::warning(state, name, volume)));
    all.extend(state.volumes.iter().filter_map(|(name, volume)| behind::without_place(state, name, volume)));
    all.extend(home.restores.iter().filter_map(stuck_restore));
    all.extend(state.backup_check_problems());
    all.extend(leader.into_iter().flat_map(|leader| leader.small_disks.clone()));
    all.extend(of_services(state, leader, &home.services));
    all.extend(leader.into_iter().flat_map(|leader| differences(state, leader)));
    all.extend(leader.into_iter().flat_map(|leader| crate::repair::failing_disks(state, leader)));
    all
}

fn of_services(state: &State, leader: Option<&LeaderView>, lines: &[ServiceLine]) -> Vec<Problem> {
    let names = || state.services.keys();
    let mut all: Vec<Problem> = lines.iter().filter_map(failing_probe).collect();
    all.extend(lines.iter().flat_map(|line| apps::warnings(&line.name, line.app.as_ref())));
    all.extend(names().filter_map(|name| apps::lack_warning(state, leader?, name)));
    all.extend(names().filter_map(|name| service_down::problem(state, leader?, name)));

    let has_completed =
        |name: &ServiceName| lines.iter().any(|line| line.completed && line.name == name.as_str());
    let unfinished = state.services.iter().filter(|(name, _)| !has_completed(name));
    all.extend(unfinished.filter_map(|(name, service)| unexpected_end(state, leader?, name, service)));

    all.extend(names().filter_map(|name| different_images(state, leader?, name)));
    all.extend(names().filter_map(|name| state.awaited_data_problem(name)));
    all.extend(state.sharing_problems());
    all.extend(names().filter_map(|name| old_image(state, leader?, name)));
    all.extend(names().filter_map(|name| Some(missing_image::warnings(state, leader?, name))).flatten());
    all
}

/// The members that were off during an upgrade, and are refused until they have its version.
fn older_members(state: &State, leader: &LeaderView) -> Option<Problem> {
    let names: Vec<String> = leader.older.iter().map(|node| state.name_of(*node)).collect();
    let (runs, takes) = match names.len() {
        0 => return None,
        1 => ("runs", "takes"),
        _ => ("run", "take"),
    };
    let text =
        format!("{} {runs} an older version of thermidor, and {takes} no part in the home", listed(&names));
    let hint = "if that has not changed after five minutes, install the home's version there";
    Some(Problem::new(ProblemCode::OlderMember, text).advise(": ", hint))
}

/// Returns the problem that a newer generation of this home exists.
fn outlived(state: &State) -> Option<Problem> {
    let known = state.newer_generation.as_ref()?;
    let since = match timestamp(known.since_ms) {
        Some(time) if known.since_ms > 0 => {
            format!(
                " ({})",
                time.to_zoned_datetime(thermidor_host::time_zone::get()).strftime("%Y-%m-%d %H:%M")
            )
        }
        _ => String::new(),
    };

    let problem = |more: &str| {
        let what = newer_copy_text(state.home.as_ref(), &known.from);
        Problem::new(ProblemCode::Superseded, format!("{what}{since}{more}")).notified_after(Delays::SHORT)
    };
    let overruled = "; its services run here because somebody ran `thermidor resume`. Friends that confirmed the newer \
                     copy accept no backups from here";
    Some(match known.overruled_ms {
        None => problem(": its services are stopped here, its data is kept")
            .advise("; ", SUPERSEDED_HINT)
            .without_command(),
        Some(_) => problem(overruled).advise(": ", "pair with them again"),
    })
}

/// Describes an unfinished change of the home's keys.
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

fn degraded(state: &State, line: &VolumeLine) -> Option<Problem> {
    // A volume without an epoch has never held data.
    let (name, volume) =
        state.volumes.get_key_value(line.name.as_str()).filter(|(_, volume)| volume.epoch > 0)?;

    let mut text = format!(
        "{name} has only {} of the {} up-to-date copies that it needs",
        volume.in_sync.len(),
        line.durability
    );
    if volume.stops_its_service() {
        text += &format!(", so {} is stopped", volume.service);
    }
    let problem = Problem::new(ProblemCode::VolumeDegraded, text).about(name);

    // The usual remedy is to switch a radiator on, but those of a lost home must stay unplugged.
    let joined = state.radiators().count();
    let hint = "add a radiator with `thermidor invite`, or accept the risk and lower `durability:` with `thermidor edit`";
    let problem =
        if joined < line.durability as usize { problem.with_hint(hint).without_command() } else { problem };
    (line.state == VolumeState::Degraded).then_some(problem)
}

fn differences(state: &State, leader: &LeaderView) -> Vec<Problem> {
    let mut all = Vec::new();
    for (name, volume) in &state.volumes {
        let record =
            volume.active.and_then(|node| leader.reports.get(&node)?.replicas.get(name)?.scrub.as_ref());
        let problems = record.into_iter().flat_map(|record| crate::scrub::differences(state, record));
        all.extend(
            problems
                .map(|problem| Problem { text: format!("{name}: {}", problem.text), ..problem }.about(name)),
        );
    }
    all
}

fn stuck_restore(restore: &RestoreLine) -> Option<Problem> {
    let RestoreLine { service, trouble, .. } = restore;
    let problem =
        Problem::new(ProblemCode::RestoreStuck, format!("the restore of {service} is stuck: {trouble}"));
    (!trouble.is_empty()).then(|| problem.about(ProblemSubject::Service { name: service.clone() }))
}

/// Returns the problem of a service whose probe fails.
fn failing_probe(service: &ServiceLine) -> Option<Problem> {
    let probe = service.probe.as_ref().filter(|probe| probe.healthy == Some(false))?;
    let at = service.active.as_ref().map(|radiator| format!(" on {radiator}")).unwrap_or_default();
    let text = format!("{} runs{at} but is unhealthy: {}", service.name, probe.trouble);
    Some(
        Problem::new(ProblemCode::ServiceSick, text)
            .about(ProblemSubject::Service { name: service.name.clone() }),
    )
}

/// Returns the problem of a service that has ended where it should run.
fn unexpected_end(
    state: &State,
    leader: &LeaderView,
    name: &ServiceName,
    service: &Service,
) -> Option<Problem> {
    let active = service.active?;
    if service.phase != Phase::Run {
        return None;
    }
    let instance = leader.reports.get(&active)?.instances.get(name)?;
    if instance.running || instance.ended_count == 0 || !instance.parts.is_empty() {
        return None;
    }

    let stays_ended = instance.stays_ended(state.declared_service(name)?, service.epoch);
    let then = if stays_ended {
        format!("it stays ended (`restart: no`) until `thermidor service restart {name}`")
    } else {
        "it is started again".into()
    };
    let text = format!("{name} has ended on {} ({}); {then}", state.name_of(active), instance.detail);
    let mut problem = Problem::new(ProblemCode::ServiceEnded, text).about(name);
    if stays_ended && instance.serving.has_succeeded {
        problem.severity = thermidor_model::problem::Severity::Notice;
    }
    Some(problem.advise(". ", format!("`thermidor logs {name}` may show why")))
}

/// Returns the warning about radiators that have different images under one name. The home can't agree on a version
/// of an image that no registry has.
/// can't agree on a version.
fn different_images(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<Problem> {
    let mut holders: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut first_ids = BTreeMap::new();
    for (node, report) in &leader.reports {
        if let Some(id) = report.unagreed_images.get(service) {
            // One image has other ids in containerd's store than in the classic one.
            let identity = report.image_identities.get(service);
            let id = identity.map_or(id, |identity| *first_ids.entry(identity).or_insert(id));
            holders.entry(id.trim_start_matches("sha256:")).or_default().push(state.name_of(*node));
        }
    }
    if holders.len() < 2 {
        return None;
    }

    let each: Vec<String> = holders
        .iter()
        .map(|(id, names)| format!("{} on {}", id.get(..IMAGE_ID_DIGITS).unwrap_or(*id), names.join(" and ")))
        .collect();
    let text = format!("the radiators have different images of {service}: {}", each.join(", "));
    let hint = "load one image with a new tag on each, and name that tag in home.yaml";
    Some(Problem::new(ProblemCode::ImagesDiffer, text).about(service).advise(". ", hint))
}

/// The warning about a recipe whose image was built long ago, and so lacks security updates.
fn old_image(state: &State, leader: &LeaderView, service: &ServiceName) -> Option<Problem> {
    let active = state.active_radiator(service)?;
    let days = *leader.reports.get(&active)?.image_age_days.get(service)?;
    (days > IMAGE_AGE_MAX_DAYS).then(|| {
        let here = state.name_of(active);
        let text = format!("the image of {service} on {here} has had no security updates for {days} days");
        Problem::new(ProblemCode::ImageOld, text).about(service).advise(": ", "run `thermidor apply --pull`")
    })
}

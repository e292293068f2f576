//! Whether a service could start on a radiator now.

use super::host_folders::awaited_report;
use super::replicas::why_too_small;
use super::view::View;
use thermidor_model::failure::FailureKind;
use thermidor_model::host_needs::accept_hint;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, RadiatorName, ServiceName};

/// Starts a guard that does not run, on its radiator.
pub const START_GUARD: &str = "systemctl start thermidor-guard";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// For a list such as "bureau: image is being built".
    pub words: String,
    /// Whether waiting may be enough.
    pub passing: bool,
    pub remedy: Remedy,
}

/// What helps against an obstacle. If several radiators have one, the first of these is the nearest way out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remedy {
    StartGuard(RadiatorName),
    Wait,
    /// Its image or its settings.
    Correct(FailureKind),
    /// A radiator's report about a folder under `host:`.
    Report,
    /// A device or a path of the radiator.
    Provide {
        has_folders: bool,
    },
    /// A replica that is unusable.
    Replica,
    Room,
    SwitchOn(RadiatorName),
    Allow,
}

impl Remedy {
    pub fn describe(&self, service: &ServiceName) -> String {
        match self {
            Self::StartGuard(radiator) => format!("Run `{START_GUARD}` on {radiator}"),
            Self::Wait => "It starts automatically as soon as a radiator can run it".into(),
            Self::Correct(kind) => {
                let mut hint = kind.hint().unwrap_or_else(|| {
                    "if a Compose file is wrong, correct it and run `thermidor apply home.yaml`; for home.yaml itself, \
                     use `thermidor edit`"
                        .into()
                });
                hint[..1].make_ascii_uppercase();
                hint
            }
            Self::Report => format!(
                "It starts once all radiators have reported. If one stays away, run `thermidor service accept-folders \
                 {service}` on the radiator whose folder is the right one"
            ),
            Self::Provide { has_folders } => {
                let hint = if *has_folders { format!(". {}", accept_hint(service)) } else { String::new() };
                format!(
                    "Plug the device in, or mount the folder, on a radiator: {service} then starts there{hint}"
                )
            }
            Self::Replica => "`thermidor volume ls` shows the other replicas".into(),
            Self::Room => "Make room on a disk".into(),
            Self::SwitchOn(radiator) => format!("Run `thermidor on {radiator}`"),
            Self::Allow => {
                format!("Allow {service} a radiator in home.yaml, with `thermidor edit`")
            }
        }
    }
}

fn lasting_obstacle<T>(words: impl Into<String>, remedy: Remedy) -> Result<T, Obstacle> {
    Err(Obstacle { words: words.into(), passing: false, remedy })
}

fn passing_obstacle<T>(words: impl Into<String>) -> Result<T, Obstacle> {
    Err(Obstacle { words: words.into(), passing: true, remedy: Remedy::Wait })
}

/// Whether the service could be started on a radiator at once. Whether it *should* is for the rank to decide: a service
/// on a radiator that is off, or where it kept crashing, is better than none.
pub(super) fn feasible(
    view: &View<'_>,
    service: &ServiceName,
    spec: &ServiceSpec,
    node: NodeId,
) -> Result<(), Obstacle> {
    let Some(member) = view.state.members.get(&node) else {
        return lasting_obstacle("it left the home", Remedy::Allow);
    };
    if let Some(words) = view.forbidden(spec, member) {
        return lasting_obstacle(words, Remedy::Allow);
    }
    if member.is_powered_off() {
        return lasting_obstacle("it is being powered off", Remedy::SwitchOn(member.name.clone()));
    }
    if view.is_shutting_down(node) {
        return lasting_obstacle("it is shutting down", Remedy::Wait);
    }
    if let Some(words) = view.lack(service, node) {
        let has_folders = view.state.host_folders_of(service).values().any(Option::is_some);
        return lasting_obstacle(words, Remedy::Provide { has_folders });
    }
    if let Some(words) = awaited_report(view, service, spec) {
        return Err(Obstacle { words, passing: true, remedy: Remedy::Report });
    }
    let mut volumes = view.state.volumes_of(service);
    if let Some((name, volume)) = volumes.find(|(_, v)| v.service != *service && v.active.is_some()) {
        return passing_obstacle(format!("{name} is still in use by {}", volume.service));
    }
    let small = view.state.volumes_of(service).find_map(|(name, v)| {
        let why = why_too_small(view, name, v, node)?;
        Some(format!("its disk is too small for {name}: {why}"))
    });
    if let Some(words) = small {
        return lasting_obstacle(words, Remedy::Room);
    }
    if let Some((name, _)) = view.state.volumes_of(service).find(|(_, v)| !v.replicas.contains_key(&node)) {
        return passing_obstacle(format!("no replica of {name}"));
    }
    let behind: Vec<&str> = view
        .state
        .volumes_of(service)
        .filter(|(_, v)| !v.in_sync.contains(&node))
        .map(|(name, _)| name.as_str())
        .collect();
    if !behind.is_empty() {
        return passing_obstacle(format!("not in sync for {}", behind.join(", ")));
    }
    let Some(report) = view.report(node).filter(|_| view.is_reachable(node)) else {
        return passing_obstacle("no recent report");
    };
    if view.lacks_guard(node) {
        let remedy = Remedy::StartGuard(member.name.clone());
        return Err(Obstacle { words: "its guard does not answer".into(), passing: true, remedy });
    }
    if let Some(words) = view.broken_volume(service, node) {
        return lasting_obstacle(words, Remedy::Replica);
    }
    // A replica that is declared but has not been reported yet may have no image, or one that is not its own.
    let unready = view.state.volumes_of(service).find(|(name, _)| !report.replicas.contains_key(*name));
    if let Some((name, _)) = unready {
        return passing_obstacle(format!("volume {name} is not ready"));
    }
    match report.images.get(service) {
        Some(Readiness::Ready) => {}
        Some(Readiness::Preparing(what)) => return passing_obstacle(what.clone()),
        Some(Readiness::Failed(why)) => {
            return lasting_obstacle(&why.text, Remedy::Correct(why.kind.clone()));
        }
        None => return passing_obstacle("its container image is not ready"),
    }
    match spec.memory_max_bytes {
        Some(wanted) if report.memory_free_bytes < wanted && !report.instances.contains_key(service) => {
            passing_obstacle(format!(
                "{} MiB of memory are free, but {service} may take {} MiB",
                report.memory_free_bytes >> 20,
                wanted >> 20
            ))
        }
        _ => Ok(()),
    }
}

/// The same for a move that a person asks for. The service would not stay where one of its ports is not open.
pub(super) fn feasible_on_request(
    view: &View<'_>,
    service: &ServiceName,
    spec: &ServiceSpec,
    node: NodeId,
) -> Result<(), Obstacle> {
    feasible(view, service, spec, node)?;
    let Some(blocked) = view.blocked_port(service, node) else { return Ok(()) };
    let words = blocked.describe(&view.name(node));
    Err(Obstacle { words, passing: !view.has_lasted(blocked), remedy: Remedy::Wait })
}

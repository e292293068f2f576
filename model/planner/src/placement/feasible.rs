//! Whether a service could start on a radiator now.

use super::host_folders::awaited_report;
use super::replicas::why_too_small;
use super::view::View;
use thermidor_model::failure::FailureKind;
use thermidor_model::host_needs::accept_hint;
use thermidor_model::placement::Hindrance;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, RadiatorName, ServiceName};

/// Starts a guard that does not run, on its radiator.
pub const START_GUARD: &str = "systemctl start thermidor-guard";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub hindrance: Hindrance,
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

fn lasting_obstacle<T>(hindrance: Hindrance, remedy: Remedy) -> Result<T, Obstacle> {
    Err(Obstacle { hindrance, passing: false, remedy })
}

fn passing_obstacle<T>(hindrance: Hindrance) -> Result<T, Obstacle> {
    Err(Obstacle { hindrance, passing: true, remedy: Remedy::Wait })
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
        return lasting_obstacle(Hindrance::Left, Remedy::Allow);
    };
    if let Some(exclusion) = view.forbidden(spec, member) {
        return lasting_obstacle(Hindrance::Excluded(exclusion), Remedy::Allow);
    }
    if member.is_powered_off() {
        return lasting_obstacle(Hindrance::PoweredOff, Remedy::SwitchOn(member.name.clone()));
    }
    if view.is_shutting_down(node) {
        return lasting_obstacle(Hindrance::ShuttingDown, Remedy::Wait);
    }
    if let Some(error) = view.lack(service, node) {
        let has_folders = view.state.host_folders_of(service).values().any(Option::is_some);
        return lasting_obstacle(
            Hindrance::Lacks { error: error.to_owned() },
            Remedy::Provide { has_folders },
        );
    }
    if let Some(hindrance) = awaited_report(view, service, spec) {
        return Err(Obstacle { hindrance, passing: true, remedy: Remedy::Report });
    }
    let mut volumes = view.state.volumes_of(service);
    if let Some((name, volume)) = volumes.find(|(_, v)| v.service != *service && v.active.is_some()) {
        return passing_obstacle(Hindrance::VolumeInUse { volume: name.clone(), by: volume.service.clone() });
    }
    let small = view.state.volumes_of(service).find_map(|(name, v)| {
        let room = why_too_small(view, name, v, node)?;
        Some(Hindrance::DiskTooSmall { volume: name.clone(), room })
    });
    if let Some(hindrance) = small {
        return lasting_obstacle(hindrance, Remedy::Room);
    }
    if let Some((name, _)) = view.state.volumes_of(service).find(|(_, v)| !v.replicas.contains_key(&node)) {
        return passing_obstacle(Hindrance::NoReplica { volume: name.clone() });
    }
    let behind: Vec<_> = view
        .state
        .volumes_of(service)
        .filter(|(_, v)| !v.in_sync.contains(&node))
        .map(|(name, _)| name.clone())
        .collect();
    if !behind.is_empty() {
        return passing_obstacle(Hindrance::Behind { volumes: behind });
    }
    let Some(report) = view.report(node).filter(|_| view.is_reachable(node)) else {
        return passing_obstacle(Hindrance::NoReport);
    };
    if view.lacks_guard(node) {
        let remedy = Remedy::StartGuard(member.name.clone());
        return Err(Obstacle { hindrance: Hindrance::NoGuard, passing: true, remedy });
    }
    if let Some(broken) = view.broken_volume(service, node) {
        return lasting_obstacle(Hindrance::BrokenVolume(broken), Remedy::Replica);
    }
    // A replica that is declared but has not been reported yet may have no image, or one that is not its own.
    let unready = view.state.volumes_of(service).find(|(name, _)| !report.replicas.contains_key(*name));
    if let Some((name, _)) = unready {
        return passing_obstacle(Hindrance::VolumeNotReady { volume: name.clone() });
    }
    match report.images.get(service) {
        Some(Readiness::Ready) => {}
        Some(Readiness::Preparing(what)) => {
            return passing_obstacle(Hindrance::ImagePreparing { step: what.clone() });
        }
        Some(Readiness::Failed(why)) => {
            return lasting_obstacle(
                Hindrance::ImageFailed { error: why.text.clone() },
                Remedy::Correct(why.kind.clone()),
            );
        }
        None => return passing_obstacle(Hindrance::ImageNotReady),
    }
    match spec.memory_max_bytes {
        Some(wanted) if report.memory_free_bytes < wanted && !report.instances.contains_key(service) => {
            passing_obstacle(Hindrance::Memory {
                service: service.clone(),
                free_mib: report.memory_free_bytes >> 20,
                wanted_mib: wanted >> 20,
            })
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
    let hindrance = blocked.hindrance(&view.name(node));
    Err(Obstacle { hindrance, passing: !view.has_lasted(blocked), remedy: Remedy::Wait })
}

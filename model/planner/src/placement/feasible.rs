//! Whether a service could start on a radiator now.

use super::host_folders::awaited_report;
use super::replicas::why_too_small;
use super::view::View;
use thermidor_model::failure::FailureKind;
use thermidor_model::host_needs::accept_hint;
use thermidor_model::placement::Hindrance;
use thermidor_model::spec::ServiceSpec;
use thermidor_model::state::Member;
use thermidor_model::telemetry::{Readiness, Report};
use thermidor_model::{NodeId, RadiatorName, ServiceName};

/// The command that starts a radiator's guard.
pub const START_GUARD: &str = "systemctl start thermidor-guard";

#[derive(Debug, Clone, PartialEq, Eq)]
/// What keeps a service from starting on a radiator.
pub(super) struct Obstacle {
    pub hindrance: Hindrance,
    /// Whether waiting may be enough.
    pub is_transient: bool,
    pub remedy: Remedy,
}

/// What helps against an obstacle. If several radiators have obstacles, the earliest variant is the nearest way out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remedy {
    StartGuard(RadiatorName),
    Wait,
    /// Correct the service's image or its settings.
    Correct(FailureKind),
    /// Wait for a radiator's report about a folder under `host:`.
    Report,
    /// Provide a device or a path that the radiator lacks.
    Provide {
        has_folders: bool,
    },
    /// Use another replica, because this one is unusable.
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
    Err(Obstacle { hindrance, is_transient: false, remedy })
}

fn transient_obstacle<T>(hindrance: Hindrance) -> Result<T, Obstacle> {
    Err(Obstacle { hindrance, is_transient: true, remedy: Remedy::Wait })
}

/// Whether the service could be started on a radiator at once. Whether it *should* is for the rank to decide: a service
/// on a radiator that is off, or where it kept crashing, is better than none.
pub(super) fn feasible(
    view: &View<'_>,
    service: &ServiceName,
    spec: &ServiceSpec,
    node: NodeId,
) -> Result<(), Obstacle> {
    let member = available_member(view, spec, node)?;

    if let Some(error) = view.lack(service, node) {
        let has_folders = view.state.host_folders_of(service).values().any(Option::is_some);
        return lasting_obstacle(
            Hindrance::Lacks { error: error.to_owned() },
            Remedy::Provide { has_folders },
        );
    }
    if let Some(hindrance) = awaited_report(view, service, spec) {
        return Err(Obstacle { hindrance, is_transient: true, remedy: Remedy::Report });
    }

    check_volumes(view, service, node)?;

    let report = match view.report(node) {
        Some(report) if view.is_reachable(node) => report,
        _ => return transient_obstacle(Hindrance::NoReport),
    };
    if view.lacks_guard(node) {
        let remedy = Remedy::StartGuard(member.name.clone());
        return Err(Obstacle { hindrance: Hindrance::NoGuard, is_transient: true, remedy });
    }
    check_report(view, service, spec, node, report)
}

/// Returns the member, unless home.yaml excludes it or it is going away.
fn available_member<'a>(view: &View<'a>, spec: &ServiceSpec, node: NodeId) -> Result<&'a Member, Obstacle> {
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
    Ok(member)
}

/// Checks that no other service uses the service's volumes, and that the radiator has all of them in sync.
fn check_volumes(view: &View<'_>, service: &ServiceName, node: NodeId) -> Result<(), Obstacle> {
    let mut volumes = view.state.volumes_of(service);
    if let Some((name, volume)) = volumes.find(|(_, v)| v.service != *service && v.active.is_some()) {
        return transient_obstacle(Hindrance::VolumeInUse {
            volume: name.clone(),
            by: volume.service.clone(),
        });
    }

    let too_small = view.state.volumes_of(service).find_map(|(name, v)| {
        let room = why_too_small(view, name, v, node)?;
        Some(Hindrance::DiskTooSmall { volume: name.clone(), room })
    });
    if let Some(hindrance) = too_small {
        return lasting_obstacle(hindrance, Remedy::Room);
    }

    if let Some((name, _)) = view.state.volumes_of(service).find(|(_, v)| !v.replicas.contains_key(&node)) {
        return transient_obstacle(Hindrance::NoReplica { volume: name.clone() });
    }
    let behind: Vec<_> = view
        .state
        .volumes_of(service)
        .filter(|(_, v)| !v.in_sync.contains(&node))
        .map(|(name, _)| name.clone())
        .collect();
    if !behind.is_empty() {
        return transient_obstacle(Hindrance::Behind { volumes: behind });
    }
    Ok(())
}

/// Checks what a radiator reports about the service's replicas and image, and about its free memory.
fn check_report(
    view: &View<'_>,
    service: &ServiceName,
    spec: &ServiceSpec,
    node: NodeId,
    report: &Report,
) -> Result<(), Obstacle> {
    if let Some(broken) = view.broken_volume(service, node) {
        return lasting_obstacle(Hindrance::BrokenVolume(broken), Remedy::Replica);
    }

    // A replica that is declared but has not been reported yet may have no image, or one that is not its own.
    let unready = view.state.volumes_of(service).find(|(name, _)| !report.replicas.contains_key(*name));
    if let Some((name, _)) = unready {
        return transient_obstacle(Hindrance::VolumeNotReady { volume: name.clone() });
    }

    match report.images.get(service) {
        Some(Readiness::Ready) => {}
        Some(Readiness::Preparing(step)) => {
            return transient_obstacle(Hindrance::ImagePreparing { step: step.clone() });
        }
        Some(Readiness::Failed(failure)) => {
            return lasting_obstacle(
                Hindrance::ImageFailed { error: failure.text.clone() },
                Remedy::Correct(failure.kind.clone()),
            );
        }
        None => return transient_obstacle(Hindrance::ImageNotReady),
    }

    match spec.memory_max_bytes {
        Some(wanted) if report.memory_free_bytes < wanted && !report.instances.contains_key(service) => {
            transient_obstacle(Hindrance::Memory {
                service: service.clone(),
                free_mib: report.memory_free_bytes >> 20,
                wanted_mib: wanted >> 20,
            })
        }
        _ => Ok(()),
    }
}

/// Like [`feasible`], for a move that a person requests. The service would not stay where a port is not open.
pub(super) fn feasible_on_request(
    view: &View<'_>,
    service: &ServiceName,
    spec: &ServiceSpec,
    node: NodeId,
) -> Result<(), Obstacle> {
    feasible(view, service, spec, node)?;
    let Some(blocked) = view.blocked_port(service, node) else { return Ok(()) };
    let hindrance = blocked.hindrance(&view.name(node));
    Err(Obstacle { hindrance, is_transient: !view.has_lasted(blocked), remedy: Remedy::Wait })
}

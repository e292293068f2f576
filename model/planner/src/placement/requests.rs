//! What will come of a person's `move` or `off`, so that the command can say it at once.

use super::Now;
use super::feasible::{Remedy, feasible_on_request};
use super::site::{folders_of, obstacle_of_group};
use super::view::{View, is_avoided};
use thermidor_model::placement::{Confinement, Hindrance};
use thermidor_model::spec::VolumeDriver;
use thermidor_model::telemetry::Observed;
use thermidor_model::{NodeId, ServiceName, State};

/// Why a service can't move to a radiator now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveObstacle {
    /// The service moves once its image is there.
    Image(String),
    /// The next reports may show that the obstacle is gone.
    Passing {
        reason: String,
        hint: String,
    },
    Lasting {
        reason: String,
        hint: String,
    },
}

/// What keeps a service from moving to a radiator. Returns `None` if nothing does, or if the home refuses the command
/// itself, as it does for an unknown service.
pub fn move_obstacle(
    state: &State,
    observed: &Observed,
    now: Now,
    service: &ServiceName,
    to: NodeId,
) -> Option<MoveObstacle> {
    let home = state.spec()?;
    if state.superseded_by().is_some() {
        return None;
    }
    let view = View::new(state, observed, now, home);
    let spec = view.spec.services.get(service)?;
    let present = state.services.get(service)?;
    view.radiators().find(|(id, member)| *id == to && member.off.is_none())?;

    let lasting = |reason: String, hint: String| Some(MoveObstacle::Lasting { reason, hint });
    if state.overrides.stopped.contains(service) {
        return lasting(
            format!("{service} is stopped"),
            format!("run `thermidor service start {service}` first"),
        );
    }
    if present.active == Some(to) {
        return None;
    }
    let explain_hint = format!("`thermidor explain {service}` shows which radiators can run it");
    if present.active.is_some() && present.avoid.get(&to).is_some_and(|until| is_avoided(now, *until)) {
        return lasting("it kept crashing there a short while ago".into(), explain_hint);
    }

    let obstacle = feasible_on_request(&view, service, spec, to).err();
    let obstacle = obstacle.or_else(|| obstacle_of_group(&view, service, to))?;
    // Waiting does not bring a replica, and the home refuses such a move itself.
    if obstacle.is_transient
        && state.volumes_of(service).any(|(_, volume)| !volume.replicas.contains_key(&to))
    {
        return None;
    }

    let reason = obstacle.hindrance.to_string();
    let hint = match obstacle.remedy {
        Remedy::Allow => "change that in home.yaml, and run `thermidor apply home.yaml`".into(),
        Remedy::StartGuard(radiator) => format!("run `{}` on {radiator}", super::START_GUARD),
        _ => explain_hint,
    };
    let is_preparing = matches!(obstacle.hindrance, Hindrance::ImagePreparing { .. })
        && view.report(to).is_some_and(|report| report.engine_away_ms == 0);
    Some(if !obstacle.is_transient {
        MoveObstacle::Lasting { reason, hint }
    } else if is_preparing {
        MoveObstacle::Image(reason)
    } else {
        MoveObstacle::Passing { reason, hint }
    })
}

/// Why waiting will not take a service from this radiator to another.
pub(super) fn why_confined(view: &View<'_>, service: &ServiceName, node: NodeId) -> Option<Confinement> {
    why_confined_itself(view, service, node).or_else(|| {
        let folder = folders_of(view, service).find(|it| why_confined_itself(view, it, node).is_some())?;
        Some(Confinement::Folder { folder: folder.clone() })
    })
}

fn why_confined_itself(view: &View<'_>, service: &ServiceName, node: NodeId) -> Option<Confinement> {
    let spec = view.spec.services.get(service)?;
    let allowed =
        Vec::from_iter(view.radiators().filter(|(id, it)| *id != node && view.forbidden(spec, it).is_none()));
    if allowed.is_empty() {
        return Some(Confinement::NoOtherAllowed);
    }

    let mut volumes = view.state.volumes_of(service);
    if let Some((name, _)) =
        volumes.find(|(_, it)| it.driver == VolumeDriver::Local && it.in_sync.contains(&node))
    {
        return Some(Confinement::LocalVolume { volume: name.clone() });
    }

    let powered = Vec::from_iter(allowed.iter().filter(|(_, it)| !it.is_powered_off()).map(|(id, _)| *id));
    if powered.is_empty() {
        return Some(Confinement::OthersPoweredOff);
    }

    // Nothing says that a silent radiator has what the others lack.
    let (lacking, error) = powered.iter().find_map(|id| Some((*id, view.lack(service, *id)?)))?;
    let is_unable = |id: &NodeId| view.lack(service, *id).is_some() || !view.is_reachable(*id);
    powered
        .iter()
        .all(is_unable)
        .then(|| Confinement::OthersLack { radiator: view.name(lacking), error: error.to_owned() })
}

/// The services that will not leave a radiator after `off`, each with the reason. With `power_off` they stop, and their
/// groups go on without them. Otherwise they run on, and their groups stay too.
pub fn staying_services(
    state: &State,
    observed: &Observed,
    now: Now,
    node: NodeId,
    power_off: bool,
) -> Vec<(ServiceName, String)> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let view = View::new(state, observed, now, spec);

    let why_staying = |name: &ServiceName| {
        why_confined(&view, name, node).map(|reason| reason.to_string()).or_else(|| {
            let holds_it = |other: &ServiceName| {
                !power_off && state.is_active_on(other, node) && why_confined(&view, other, node).is_some()
            };
            let other = view.group_of(name).iter().copied().find(|other| holds_it(other))?;
            Some(format!("it stays with {other}"))
        })
    };

    let active_here = spec.services.keys().filter(|name| state.is_active_on(name, node));
    active_here.filter_map(|name| Some((name.clone(), why_staying(name)?))).collect()
}

/// What `off` warns of: services that have no other radiator to go to, and a heater that nothing will switch.
pub fn off_warnings(
    state: &State,
    observed: &Observed,
    now: Now,
    node: NodeId,
    power_off: bool,
) -> Vec<String> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let here = state.name_of(node);
    let warning = |(name, reason): (ServiceName, String)| {
        if power_off {
            format!("{name} stops until {here} is on again: {reason}")
        } else {
            format!("{name} goes on running on {here}: {reason}. `thermidor service stop {name}` stops it")
        }
    };

    let declared = state.members.get(&node).and_then(|member| spec.radiators.get(&member.name));
    let heater = (power_off && declared.is_some_and(|it| it.heating.element.is_some())).then(|| {
        format!("nothing switches the heater of {here} on while it has no power, not even against frost")
    });
    staying_services(state, observed, now, node, power_off).into_iter().map(warning).chain(heater).collect()
}

//! What will come of a person's `move` or `off`, so that the command can say it at once.

use super::Now;
use super::feasible::{Remedy, feasible_on_request};
use super::site::obstacle_of_group;
use super::view::{View, is_avoided};
use thermidor_model::spec::ServiceSpec;
use thermidor_model::telemetry::{Observed, Readiness};
use thermidor_model::{NodeId, ServiceName, State};

/// Why a service can't move to a radiator now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveObstacle {
    /// It moves once its image is there.
    Image(String),
    /// The next reports may show that it is over.
    Passing {
        why: String,
        hint: String,
    },
    Lasting {
        why: String,
        hint: String,
    },
}

/// What keeps a service from moving to a radiator. `None`: nothing, or something for which the home refuses the command
/// itself, such as an unknown service.
pub fn move_obstacle(
    state: &State,
    observed: &Observed,
    now: Now,
    service: &ServiceName,
    to: NodeId,
) -> Option<MoveObstacle> {
    let view = View::new(state, observed, now, state.spec().filter(|_| state.superseded_by().is_none())?);
    let (spec, present) = (view.spec.services.get(service)?, state.services.get(service)?);
    view.radiators().find(|(id, member)| *id == to && member.off.is_none())?;
    let lasting = |why: String, hint: String| Some(MoveObstacle::Lasting { why, hint });
    if state.overrides.stopped.contains(service) {
        return lasting(
            format!("{service} is stopped"),
            format!("run `thermidor service start {service}` first"),
        );
    }
    if present.active == Some(to) {
        return None;
    }
    let explain = format!("`thermidor explain {service}` shows which radiators can run it");
    if present.active.is_some() && present.avoid.get(&to).is_some_and(|until| is_avoided(now, *until)) {
        return lasting("it kept crashing there a short while ago".into(), explain);
    }
    let obstacle = feasible_on_request(&view, service, spec, to).err();
    let obstacle = obstacle.or_else(|| obstacle_of_group(&view, service, to))?;
    // Waiting does not bring a replica, and the home refuses such a move itself.
    if obstacle.passing && state.volumes_of(service).any(|(_, volume)| !volume.replicas.contains_key(&to)) {
        return None;
    }
    let why = obstacle.words;
    let hint = match obstacle.remedy {
        Remedy::Allow => "change that in home.yaml, and run `thermidor apply home.yaml`".into(),
        Remedy::StartGuard(radiator) => format!("run `{}` on {radiator}", super::START_GUARD),
        _ => explain,
    };
    let report = view.report(to);
    let is_preparing = report.is_some_and(|report| {
        report.engine_away_ms == 0
            && matches!(report.images.get(service), Some(Readiness::Preparing(what)) if *what == why)
    });
    Some(match obstacle.passing {
        true if is_preparing => MoveObstacle::Image(why),
        true => MoveObstacle::Passing { why, hint },
        false => MoveObstacle::Lasting { why, hint },
    })
}

/// Whether home.yaml allows a service no radiator of the home but this one.
pub(super) fn is_confined(view: &View<'_>, spec: &ServiceSpec, node: NodeId) -> bool {
    view.radiators().all(|(id, member)| id == node || view.forbidden(spec, member).is_some())
}

/// What `off` warns of: services that have no other radiator to go to, and a heater that nothing will switch.
pub fn off_warnings(state: &State, now: Now, node: NodeId, power_off: bool) -> Vec<String> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let observed = Observed::default();
    let view = View::new(state, &observed, now, spec);
    let here = view.name(node);
    let is_here = |name: &ServiceName| state.is_active_on(name, node);
    let confined =
        spec.services.iter().filter(|(name, service)| is_here(name) && is_confined(&view, service, node));
    let words = |(name, _): (&ServiceName, _)| match power_off {
        true => format!("{name} stops until {here} is on again: home.yaml allows it no other radiator"),
        false => format!(
            "{name} goes on running on {here}: home.yaml allows it no other radiator. Change its `place:`, or run \
             `thermidor service stop {name}`"
        ),
    };
    let declared = state.members.get(&node).and_then(|member| spec.radiators.get(&member.name));
    let heater = (power_off && declared.is_some_and(|it| it.heating.element.is_some())).then(|| {
        format!("nothing switches the heater of {here} on while it has no power, not even against frost")
    });
    confined.map(words).chain(heater).collect()
}

//! Whether the declared tie-breaker is armed, and what to do if it is not.

use crate::leader_view::LeaderView;
use serde::{Deserialize, Serialize};
use thermidor_model::name::HomeName;
use thermidor_model::tie_breaker::{TieStatus, Unarmed};
use thermidor_model::{NodeId, Problem, ProblemCode, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TieBreakerStatus {
    /// The backup place or friend that home.yaml names.
    pub place: String,
    /// Whether either of the two radiators may fail.
    pub armed: bool,
    /// Why it is not armed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "why")]
    pub reason: Option<String>,
    /// It is not armed, and the home is working on that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub arming: bool,
}

impl TieBreakerStatus {
    pub(super) fn of(state: &State, leader: Option<&LeaderView>) -> Option<Self> {
        let place = state.spec()?.tie_breaker.as_ref()?;
        let (reason, arming) = match leader.map(|leader| (leader, &leader.tie_breaker)) {
            None => (Some("the home has no leader".to_owned()), false),
            // The leader has not yet looked at this declaration.
            Some((_, None)) => (Some(unarmed_text(state, place, &Unarmed::Arming)), true),
            Some((_, Some(TieStatus::Armed))) => (None, false),
            Some((leader, Some(TieStatus::Disarmed(reason)))) => {
                let arming = *reason == Unarmed::Arming || is_catching_up(leader, reason);
                (Some(unarmed_text(state, place, reason)), arming)
            }
        };
        Some(Self { place: place.to_string(), armed: reason.is_none(), reason, arming })
    }
}

fn unarmed_text(state: &State, place: &HomeName, reason: &Unarmed) -> String {
    match reason {
        Unarmed::NoPlace => state
            .no_backups_reason(place)
            .map_or_else(|| format!("{place} can't be used"), |(reason, _)| reason),
        Unarmed::Upgrading => "an upgrade is being prepared".to_owned(),
        Unarmed::NotTwo => "it serves only while exactly two radiators are on".to_owned(),
        Unarmed::LacksData(node) => {
            format!("{} has no up-to-date copy of the principal service's data", state.name_of(*node))
        }
        Unarmed::PlaceUnreachable { node, error } => {
            format!("{} can't use {place}: {error}", state.name_of(*node))
        }
        Unarmed::Arming => format!("the radiators are getting ready to use {place}"),
    }
}

/// Whether the radiator that lacks data is receiving some.
fn is_catching_up(leader: &LeaderView, reason: &Unarmed) -> bool {
    let Unarmed::LacksData(node) = reason else { return false };
    let mut replicas = leader.reports.values().flat_map(|report| report.replicas.values());
    replicas.any(|replica| replica.resyncs.contains_key(node))
}

/// Returns the problem of a home of two whose tie-breaker does not protect it.
pub(super) fn problem(state: &State, leader: &LeaderView) -> Option<Problem> {
    let place = state.spec()?.tie_breaker.as_ref()?;
    let Some(TieStatus::Disarmed(reason)) = &leader.tie_breaker else { return None };
    if is_catching_up(leader, reason) {
        return None;
    }

    let text = format!("the tie-breaker is not armed: {}", unarmed_text(state, place, reason));
    let mut problem = Problem::new(ProblemCode::TieBreakerUnarmed, text);
    let hint = match reason {
        Unarmed::NotTwo | Unarmed::Upgrading => return None,
        Unarmed::NoPlace if !is_home_of_two(state, leader) => return None,
        Unarmed::NoPlace => state.no_backups_reason(place)?.1,
        Unarmed::LacksData(node) => {
            let lacking = state.volumes.iter().filter(|(_, volume)| !volume.in_sync.contains(node));
            problem = problem.affecting(lacking.map(|(name, _)| name));
            format!(
                "`thermidor volume ls` shows the copies. {} gets one only if it is under `radiators:` in home.yaml, has \
                 room for it, and the service runs",
                state.name_of(*node)
            )
        }
        Unarmed::PlaceUnreachable { .. } => {
            problem = problem.affecting(state.friends.contains_key(place).then_some(place));
            format!(
                "check that {place} is on and reachable, and test it with `thermidor add tie-breaker`. If it is gone, \
                 change `tie_breaker:` with `thermidor edit`"
            )
        }
        Unarmed::Arming => format!("if this lasts, test {place} with `thermidor add tie-breaker`"),
    };
    Some(problem.advise(". ", hint))
}

fn is_home_of_two(state: &State, leader: &LeaderView) -> bool {
    let is_on = |node: &&NodeId| state.is_radiator(**node) && !state.is_powered_off(**node);
    leader.voters.len() == 1 && leader.reports.keys().filter(is_on).count() == 2
}

//! The leader's decisions: what the home should do next, and why, in one sentence per service.
//!
//! [`plan`] is pure: the same state, reports and time give the same actions. The leader calls it several times a
//! second, so it proposes only what is due now. Every command names the epoch or set version it was computed from, so a
//! repeated or late one is refused.

mod explanation;
mod failover;
mod feasible;
mod floating_address;
mod heat_move;
mod host_folders;
mod layer_ties;
mod only_voter;
mod rank;
mod replicas;
mod requests;
mod service;
mod shutdown;
mod site;
mod time;
mod together;
mod view;
mod volume_change;

pub use failover::stop_for_promotion;
pub use feasible::START_GUARD;
pub use floating_address::moves_with_address;
pub(crate) use only_voter::main_radiator;
pub use rank::{Rank, worth_w};
pub use replicas::replica_id;
pub use requests::{MoveObstacle, move_obstacle, off_warnings, staying_services};
pub use shutdown::awaited_at_shutdown;
pub use time::{
    AVOID_MS, FIRST_START_WAIT_MS, Now, PORT_BLOCKED_TIMEOUT_MS, REPEATED_LOSS_MS,
    REPLICA_RETRY_DELAY_MAX_MS, REPLICA_RETRY_DELAY_MS, START_GRACE_MS, UNREACHABLE_TIMEOUT_MS,
};
pub(crate) use view::{is_handing_over, silence_ms};

use crate::voters;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::telemetry::Observed;
use thermidor_model::{Command, NodeId, RadiatorName, ServiceName, State};
use time::DAY_MS;
use view::View;

#[derive(Debug, Clone, Default, PartialEq)]
/// What the leader should do now, and the reason for each service.
pub struct Plan {
    /// The actions, in the order in which to carry them out.
    pub actions: Vec<Action>,
    pub reasons: BTreeMap<ServiceName, Reason>,
}

/// Why a service is where it is, or what is being done with it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Reason {
    /// The same sentence in the log and the command line.
    pub sentence: String,
    /// All radiators: first those that can run the service, the best first.
    pub ranks: Vec<RankedRadiator>,
    /// Set if no radiator can run the service: the sentence without the service's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacles: Option<String>,
    /// Set if no radiator can run the service: what a person can do; empty if it is no longer declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Whether that remedy is to wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passes: bool,
}

/// How suitable one radiator is for one service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RankedRadiator {
    pub node: NodeId,
    pub name: RadiatorName,
    /// Its rank; `None` where the service can't run there now.
    pub rank: Option<Rank>,
    /// What the rank depends on, or why the service can't run there.
    pub words: String,
}

/// Decides what the leader should do now.
pub fn plan(state: &State, observed: &Observed, now: Now) -> Plan {
    let mut plan = Plan::default();
    reconcile_members(state, observed, now, &mut plan.actions);

    let Some(spec) = state.spec() else { return plan };
    let view = View::new(state, observed, now, spec);
    if state.superseded_by().is_some() {
        service::stand_down(&view, &mut plan);
        return plan;
    }

    service::reconcile(&view, &mut plan);
    host_folders::reconcile(&view, &mut plan.actions);
    replicas::reconcile(&view, &mut plan.actions);
    floating_address::reconcile(&view, &mut plan.actions);
    plan
}

/// A quick check that takes a small part of a plan's time. If it returns false, [`plan`] moves no service for heat.
pub(crate) fn may_move_for_heat(state: &State, observed: &Observed, now: Now) -> bool {
    state.spec().is_some_and(|spec| heat_move::is_due(&View::new(state, observed, now, spec)))
}

/// Warnings about radiators whose disks are too small for replicas that the home lacks.
pub fn small_disks(state: &State, observed: &Observed, now: Now) -> Vec<thermidor_model::Problem> {
    let Some(spec) = state.spec() else { return Vec::new() };
    // A home that stands down creates no replicas.
    if state.superseded_by().is_some() {
        return Vec::new();
    }
    replicas::small_disks(&View::new(state, observed, now, spec))
}

/// Something for the leader to do.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a plan has few, and lives for one tick")]
pub enum Action {
    Propose(Command),
    SetVoters(BTreeSet<NodeId>),
    /// Hand leadership over to this voter.
    TransferLeader(NodeId),
}

/// Turns on the radiators whose `off --until` has passed, and changes the voters to those that `voters` chooses.
fn reconcile_members(state: &State, observed: &Observed, now: Now, actions: &mut Vec<Action>) {
    for (node, member) in &state.members {
        if member.off.and_then(|off| off.until_ms).is_some_and(|until| until <= now.unix_ms) {
            actions.push(Action::Propose(Command::On { node: *node }));
        }
    }

    let wanted = voters::voters(state, observed, &state.timing);
    if wanted == observed.voters || wanted.is_empty() {
        return;
    }

    // A leader that is to lose its vote first hands over to a voter that stays, if one is reachable.
    let heir = wanted
        .intersection(&observed.voters)
        .filter(|n| **n != observed.leader)
        .min_by_key(|n| silence_ms(observed, **n))
        .filter(|n| silence_ms(observed, **n) <= voters::REACHABLE_MS);
    match heir {
        Some(heir) if !wanted.contains(&observed.leader) => actions.push(Action::TransferLeader(*heir)),
        _ => actions.push(Action::SetVoters(wanted)),
    }
}

#[cfg(test)]
mod tests;

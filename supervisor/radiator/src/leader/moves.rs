//! `thermidor move` and `thermidor off`: what the planner will make of them is found out while the person waits.

use super::{Leader, now};
use crate::command_support::{ensure_clock_agrees, member, propose_command};
use std::time::{Duration, Instant};
use thermidor_api::leader_view::LeaderView;
use thermidor_api::{CommandError, Done, Warned};
use thermidor_host::clock::unix_ms;
use thermidor_model::state::Off;
use thermidor_model::telemetry::Observed;
use thermidor_model::{Command, NodeId, RadiatorName, ServiceName, State, VolumeName};
use thermidor_planner::placement::{
    MoveObstacle, move_obstacle, off_warnings, staying_services, stop_for_promotion,
};
use thermidor_raft::PeerCheck;

/// How long a move waits for an obstacle to pass: a new leader, or a radiator that has just started, needs a moment.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Leader {
    /// Asks for a move, unless the radiator can't take the service.
    pub async fn request_move(
        &self,
        service: ServiceName,
        radiator: &RadiatorName,
    ) -> Result<Warned<Done>, CommandError> {
        let began = Instant::now();
        loop {
            // Without a leader the command itself fails.
            let observed = self.query_observed().await;
            let state = self.node.state().borrow();
            let to = member(&state, radiator)?;
            let warnings = match observed.and_then(|seen| move_obstacle(&state, &seen, now(), &service, to)) {
                None => Vec::new(),
                Some(MoveObstacle::Image(reason)) => {
                    vec![format!("{service} moves only when {radiator} is ready: {reason}")]
                }
                Some(MoveObstacle::Passing { .. }) if began.elapsed() < OBSTACLE_TIMEOUT => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
                Some(MoveObstacle::Passing { reason, hint } | MoveObstacle::Lasting { reason, hint }) => {
                    let refused = CommandError::new(format!("{service} can't move to {radiator}: {reason}"));
                    return Err(refused.with_hint(hint));
                }
            };

            let done = propose_command(&self.node, Command::RequestMove { service, to }).await?;
            return Ok(Warned { response: done, warnings });
        }
    }

    /// Switches a radiator off, and names the services that can't leave it.
    pub async fn request_off(&self, radiator: &RadiatorName, off: Off) -> Result<Warned<Done>, CommandError> {
        let state = self.node.state().borrow();
        let node = member(&state, radiator)?;
        if off.until_ms.is_some() {
            ensure_clock_agrees(&self.node, "--until").await?;
        }

        let observed = self.query_observed().await.unwrap_or_default();
        let done = propose_command(&self.node, Command::Off { node, off }).await?;
        Ok(Warned { response: done, warnings: off_warnings(&state, &observed, now(), node, off.power_off) })
    }

    /// The services that would not leave a radiator if it were switched off.
    pub async fn staying_after_off(
        &self,
        radiator: &RadiatorName,
        power_off: bool,
    ) -> Result<Vec<ServiceName>, CommandError> {
        let observed = self.query_observed().await.unwrap_or_default();
        let state = self.node.state().borrow();
        let staying = staying_services(&state, &observed, now(), member(&state, radiator)?, power_off);
        Ok(staying.into_iter().map(|(name, _)| name).collect())
    }

    /// Ends the pause of a service on an unreachable radiator, so that an older replica of its volume can be promoted.
    pub async fn prepare_promotion(&self, volume: &VolumeName, to: NodeId) -> Result<(), CommandError> {
        let observed = self.query_observed().await;
        let mut states = self.node.state();
        let stop = observed.and_then(|seen| stop_for_promotion(&states.borrow(), &seen, volume, to));
        let Some(stop) = stop else { return Ok(()) };
        propose_command(&self.node, stop).await?;

        let is_free = |state: &State| state.volumes.get(volume).is_none_or(|it| it.active.is_none());
        if tokio::time::timeout(OBSTACLE_TIMEOUT, states.wait_for(|state| is_free(state))).await.is_err() {
            tracing::info!(%volume, "its service is not recorded as stopped yet, so the promotion will be refused");
        }
        Ok(())
    }

    /// Returns as much of what the planner sees as every member can ask for, or `None` if no leader responds.
    pub async fn query_observed(&self) -> Option<Observed> {
        let LeaderView { leader, reports, silent_ms, leading_ms, voters, .. } = self.query_view().await?;
        Some(Observed { leader, reports, silent_ms, leading_ms, voters, ..Observed::default() })
    }

    /// Whether the end of a member's `off --until` has come also by another clock than this one, if another answers.
    pub(super) async fn is_time_to_switch_on(&self, node: NodeId) -> bool {
        let until_ms = self.node.state().borrow().members.get(&node).and_then(|member| member.off?.until_ms);
        let peers = self.node.check_peers(&[]).await;
        let agrees = |peer: &PeerCheck| until_ms <= Some(unix_ms().saturating_add_signed(peer.ahead_ms));
        peers.is_empty() || peers.iter().any(agrees)
    }
}

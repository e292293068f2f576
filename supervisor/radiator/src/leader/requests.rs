//! Requests to the leader: how any member makes them, and how the one that leads answers.

use super::Leader;
use crate::command_support::COMMAND_TIMEOUT;
use crate::member_call::{Acknowledged, MemberCall, MemberError, call_leader};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::leader_view::LeaderView;
use thermidor_host::ticks::within;
use thermidor_model::lease::LeaseScope;
use thermidor_model::state::Role;
use thermidor_model::telemetry::{LeaseGrant, LeaseRequest, Report};
use thermidor_model::{NodeId, Refusal};
use thermidor_raft::{CallError, MembershipError};

/// The time limit for asking the leader what it knows.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the leader can't do what it is asked for.
#[derive(Debug, thiserror::Error)]
pub enum LeaderError {
    #[error("not the leader")]
    NotLeader,
    #[error("that leadership is over")]
    LeadershipOver,
    #[error("leadership changed meanwhile")]
    LeadershipChanged,
    /// The voters have not confirmed that this member still leads.
    #[error(transparent)]
    Unproven(CallError),
    #[error("no majority answers")]
    CutOff,
    #[error("a majority of the voters is silent")]
    VotersSilent,
    #[error("{0} may still run elsewhere")]
    LeaseHeld(LeaseScope),
    #[error("member {from} requested a lease in the name of member {named}")]
    ForeignLease { from: NodeId, named: NodeId },
    #[error("member {from} sent a report in the name of member {named}")]
    ForeignReport { from: NodeId, named: NodeId },
    #[error("a witness only votes: run this on a radiator")]
    OnAWitness,
    /// The home's state does not let the member leave.
    #[error(transparent)]
    Refused(Refusal),
    #[error(transparent)]
    Membership(MembershipError),
    /// Another member leads, and it has refused or does not answer.
    #[error(transparent)]
    Elsewhere(MemberError),
}

impl From<LeaderError> for CommandError {
    fn from(error: LeaderError) -> Self {
        match error {
            LeaderError::Refused(refusal) => refusal.into(),
            LeaderError::Membership(error) => error.into(),
            LeaderError::Elsewhere(error) => error.into(),
            other => Self::new(other.to_string()),
        }
    }
}

impl MemberCall for LeaseRequest {
    const NAME: &'static str = "lease";
    type Response = LeaseGrant;
}

impl MemberCall for Report {
    const NAME: &'static str = "report";
    type Response = Acknowledged;
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RemoveMember(NodeId);

impl MemberCall for RemoveMember {
    const NAME: &'static str = "leave";
    type Response = Acknowledged;
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowView;

impl MemberCall for ShowView {
    const NAME: &'static str = "view";
    type Response = LeaderView;
}

impl Leader {
    /// Returns what the leader knows, or `None` if no leader responds.
    pub async fn query_view(&self) -> Option<LeaderView> {
        if let Ok(view) = self.view() {
            return Some(view);
        }
        call_leader(&self.node, &ShowView, within(VIEW_TIMEOUT)).await.ok()
    }

    /// Removes a member. Only the leader does, because that changes the voters too.
    pub async fn request_removal(&self, member: NodeId) -> Result<(), LeaderError> {
        let state = self.node.state().borrow();
        let is_witness = |node: NodeId| state.members.get(&node).is_some_and(|m| m.role == Role::Witness);
        if is_witness(self.node.id()) && member != self.node.id() {
            return Err(LeaderError::OnAWitness);
        }

        let witness_leads = self.node.leadership().borrow().leader.is_some_and(is_witness);
        match self.remove_through_leader(member).await {
            // A witness that loses its vote by the removal can't finish it.
            Err(_) if witness_leads => self.remove_through_leader(member).await,
            done => done,
        }
    }

    async fn remove_through_leader(&self, member: NodeId) -> Result<(), LeaderError> {
        match self.remove_member(member).await {
            Err(_) if !self.node.leadership().borrow().is_me => {
                let response = call_leader(&self.node, &RemoveMember(member), within(COMMAND_TIMEOUT)).await;
                response.map(drop).map_err(LeaderError::Elsewhere)
            }
            done => done,
        }
    }

    /// Answers a guard that requests leases.
    pub async fn handle_lease_request(
        &self,
        from: NodeId,
        request: LeaseRequest,
    ) -> Result<LeaseGrant, LeaderError> {
        if request.node != from {
            return Err(LeaderError::ForeignLease { from, named: request.node });
        }
        self.grant(request).await
    }

    pub fn handle_report(&self, from: NodeId, report: Report) -> Result<Acknowledged, LeaderError> {
        if report.node != from {
            return Err(LeaderError::ForeignReport { from, named: report.node });
        }
        self.report(report)?;
        Ok(Acknowledged)
    }

    pub async fn handle_removal(
        &self,
        RemoveMember(member): RemoveMember,
    ) -> Result<Acknowledged, CommandError> {
        self.remove_member(member).await?;
        Ok(Acknowledged)
    }
}

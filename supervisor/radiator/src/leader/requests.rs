//! Requests to the leader: how any member makes them, and how the one that leads answers.

use super::Leader;
use crate::command_support::COMMAND_TIMEOUT;
use bytes::Bytes;
use std::time::Duration;
use thermidor_api::leader_view::LeaderView;
use thermidor_host::ticks::within;
use thermidor_model::NodeId;
use thermidor_model::state::Role;
use thermidor_model::telemetry::{LeaseRequest, Report};

/// Time limit for asking the leader what it knows.
const LOOK_MAX: Duration = Duration::from_secs(2);

impl Leader {
    /// What the leader knows; `None`: no leader answers.
    pub async fn ask_view(&self) -> Option<LeaderView> {
        if let Ok(view) = self.view() {
            return Some(view);
        }
        let bytes = self.node.call_leader("view", Bytes::new(), within(LOOK_MAX)).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Removes a member. Only the leader does, because that changes the voters too.
    pub async fn request_removal(&self, member: NodeId) -> Result<(), String> {
        let state = self.node.state().borrow().clone();
        let is_witness = |node: NodeId| state.members.get(&node).is_some_and(|m| m.role == Role::Witness);
        if is_witness(self.node.id()) && member != self.node.id() {
            return Err("a witness only votes: run this on a radiator".into());
        }
        let witness_leads = self.node.leadership().borrow().leader.is_some_and(is_witness);
        match self.ask_for_removal(member).await {
            // A witness that loses its vote by the removal can't finish it.
            Err(_) if witness_leads => self.ask_for_removal(member).await,
            done => done,
        }
    }

    async fn ask_for_removal(&self, member: NodeId) -> Result<(), String> {
        match self.remove_member(member).await {
            Err(why) if !self.node.leadership().borrow().is_me => {
                let body = serde_json::to_vec(&member).map_err(|e| format!("{why}: {e}"))?;
                let told = self.node.call_leader("leave", body.into(), within(COMMAND_TIMEOUT)).await;
                told.map(drop).map_err(|e| e.to_string())
            }
            done => done,
        }
    }

    /// Answers a guard that requests leases.
    pub async fn answer_lease(&self, from: NodeId, body: Bytes) -> Result<Bytes, String> {
        let request: LeaseRequest = serde_json::from_slice(&body).map_err(|e| e.to_string())?;
        if request.node != from {
            return Err(format!("member {from} requested a lease in the name of member {}", request.node));
        }
        let grant = self.grant(request).await?;
        serde_json::to_vec(&grant).map(Bytes::from).map_err(|e| e.to_string())
    }

    pub fn answer_report(&self, from: NodeId, body: Bytes) -> Result<Bytes, String> {
        let report: Report = serde_json::from_slice(&body).map_err(|e| e.to_string())?;
        if report.node != from {
            return Err(format!("member {from} sent a report in the name of member {}", report.node));
        }
        self.report(report).map(|()| Bytes::new())
    }

    pub async fn answer_removal(&self, body: Bytes) -> Result<Bytes, String> {
        let member = serde_json::from_slice(&body).map_err(|e| e.to_string())?;
        self.remove_member(member).await.map(|()| Bytes::new())
    }

    pub fn answer_view(&self) -> Result<Bytes, String> {
        serde_json::to_vec(&self.view()?).map(Bytes::from).map_err(|e| e.to_string())
    }
}

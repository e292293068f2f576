//! The leader's share in a tie-breaker: it opens and closes the rounds, and disarms for an upgrade.

use super::Leader;
use std::sync::atomic::Ordering;
use thermidor_model::State;
use thermidor_model::telemetry::Observed;
use thermidor_planner::placement::Action;
use thermidor_planner::voters;

impl Leader {
    /// Records whether this member is switching versions. The tie-breaker stays disarmed meanwhile.
    pub fn set_upgrading(&self, is_upgrading: bool) {
        self.is_upgrading.store(is_upgrading, Ordering::Relaxed);
    }

    pub(super) fn is_upgrading(&self) -> bool {
        self.is_upgrading.load(Ordering::Relaxed)
    }

    /// Whether this member has to keep any leader from arming the tie-breaker.
    pub(crate) fn gives_up_round(&self) -> bool {
        self.is_upgrading() || self.leaving.try_write().is_err()
    }

    /// Opens or closes a round, unless the voters are changing or are about to. The caller holds the turn for changes of
    /// the membership, so that no round is closed while its stand-in gets a vote.
    pub(super) fn tie_action(
        &self,
        state: &State,
        observed: &Observed,
        planned: &[Action],
    ) -> Option<Action> {
        let command = voters::tie_command(state, observed, rand::random())?;
        let is_settled = !planned.iter().any(|action| matches!(action, Action::SetVoters(_)))
            && !self.node.is_changing_voters()
            && self.node.leadership().borrow().voters == observed.voters;
        is_settled.then_some(Action::Propose(command))
    }
}

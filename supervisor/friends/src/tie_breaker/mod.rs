//! A radiator's part in the tie-breaker: a backup place or friend that decides which of two radiators goes on when
//! they lose each other. Both try to *claim* the open *round* there, and at most one wins.
//!
//! One worker talks to the place while all is well, and another claims the round when the other radiator, the
//! *partner*, falls silent. So a claim never waits for a probe.

mod ballots;
mod claim;
mod decisions;
mod notes;
mod place_test;
mod upkeep;

pub use claim::{LastClaim, claim_without_daemon};
pub use place_test::TestCall;

use ballots::Ballots;
use claim::{PartnerWatcher, TakeoverReporter};
use decisions::{Findings, Situation};
use notes::Notes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use thermidor_host::paths::Paths;
use thermidor_model::tie_breaker::round_of;
use thermidor_model::timing::Timing;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Leadership, Node};
use thermidor_worker::Workers;
use tokio::sync::{Notify, watch};
use tracing::warn;
use upkeep::PlaceKeeper;

/// What the tie-breaker's workers and the test of a place share on one radiator. Cheap to clone.
#[derive(Clone)]
pub struct TieBreaker {
    node: Node,
    leader: Leader,
    paths: Paths,
    shared: SharedObserved,
    ballots: Ballots,
    findings: Arc<Mutex<Findings>>,
    /// The number of the last round that this daemon has won.
    won: watch::Sender<Option<u64>>,
    passed_test: Arc<Mutex<place_test::PassedTest>>,
    /// Notified to have the declared place probed at once.
    probe_now: Arc<Notify>,
    started: Instant,
}

impl TieBreaker {
    pub fn new(node: Node, leader: Leader, paths: Paths, shared: SharedObserved) -> Self {
        let ballots = Ballots::new(node.clone());
        let won = watch::Sender::new(None);
        Self {
            node,
            leader,
            paths,
            shared,
            ballots,
            findings: Arc::default(),
            won,
            passed_test: Arc::default(),
            probe_now: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Starts the tie-breaker's workers. They have no timer while the home has no tie-breaker.
    pub fn spawn_workers(&self, workers: &Workers) {
        let notes = notes::read(&self.paths).unwrap_or_else(|e| {
            warn!("the tie-breaker's place has to be looked up again: {e:#}");
            Notes::default()
        });
        if let Some(note) = &notes.current {
            self.ballots.remember(&note.round.place, &note.addresses);
            self.findings.lock().spent = note.is_won.then_some(note.round.number);
        }

        // The reporter subscribes to wins before there can be one.
        workers.spawn(TakeoverReporter::new(self));
        // These two share a task, so that neither reports from a situation that is older than the other's.
        workers.spawn_together(PlaceKeeper::new(self.clone(), notes), PartnerWatcher::new(self.clone()));
    }

    fn situation(&self) -> Situation {
        let me = self.node.id();
        let state = self.node.state().borrow();
        let leadership = self.node.leadership().borrow().clone();
        let tie = self.node.tie().filter(|tie| !tie.is_won);
        Situation {
            me,
            round: state.tie_round.clone(),
            is_unarmed: leadership.leader.is_some() && !has_stand_in(&leadership),
            may_claim: state.may_claim(me),
            tie: tie.map(|tie| (tie.round, tie.partner_silent)),
            silence_max: Timing::ms(state.timing.election_max_ms),
            uptime: self.started.elapsed(),
        }
    }

    /// Changes the findings, and lets the leader know what that means.
    fn record(&self, change: impl FnOnce(&mut Findings)) {
        let situation = self.situation();
        let mut findings = self.findings.lock();
        change(&mut findings);
        let report = situation.report(&findings);
        self.shared.record_tie_report(report);
    }
}

/// Whether a round's stand-in, a voter without a process, is among the voters. That means that the round is armed.
fn has_stand_in(leadership: &Leadership) -> bool {
    leadership.voters.iter().any(|voter| round_of(*voter).is_some())
}

//! What each radiator does for the tie-breaker: it probes, prepares and claims rounds, and plays the stand-in of one that it
//! has won.

use super::place::File;
use super::{Mutant, World};
use std::collections::BTreeSet;
use thermidor_model::tie_breaker::{Round, TieReport, stand_in};
use thermidor_model::{NodeId, State};

const PROBE_INTERVAL_MS: u64 = 1_000;
const CLAIM_AFTER_MS: u64 = 300;
pub(super) const WRITE_TIMEOUT_MS: u64 = 1_000;
const CACHE_AGE_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct Claimant {
    pub misses_place: bool,
    pub report: Option<TieReport>,
    /// The last round that the radiator has won. It is stored on disk.
    pub won: Option<u64>,
    /// The last round that the radiator has prepared. It is stored on disk.
    prepared: Option<u64>,
    /// The last round that the radiator has tried to claim.
    tried: Option<u64>,
    write: Option<Write>,
    /// When the radiator and its partner last had the same leader.
    met_ms: u64,
}

/// The write of a claim.
#[derive(Clone, Copy)]
struct Write {
    round: u64,
    ends_ms: u64,
    is_confirmed: bool,
}

impl Claimant {
    pub fn restart(&mut self, now_ms: u64, mutant: Option<Mutant>) {
        let won = if mutant == Some(Mutant::DoesNotStoreWin) { None } else { self.won };
        *self = Self {
            misses_place: self.misses_place,
            won,
            prepared: self.prepared,
            met_ms: now_ms,
            ..Self::default()
        };
    }
}

impl World {
    /// The stand-in for which a machine answers.
    pub(super) fn stand_in_of(&self, node: NodeId) -> Option<NodeId> {
        let won = match self.mutant {
            Some(Mutant::LoserPlaysStandIn) => self.machines.values().filter_map(|it| it.claimant.won).max(),
            _ => self.machines[&node].claimant.won,
        };
        won.map(stand_in)
    }

    /// Records that a leader with this state has reached these members.
    pub(super) fn meet(&mut self, state: &State, reached: &BTreeSet<NodeId>) {
        let Some(round) = &state.tie_round else { return };
        let now_ms = self.now_ms;
        let pair = [round.preferred, round.other];
        if pair.iter().all(|node| reached.contains(node)) {
            for node in pair {
                self.at(node).claimant.met_ms = now_ms;
            }
        }
    }

    pub(super) fn roll_place_back(&mut self) {
        let keeps_round = self.mutant == Some(Mutant::PlaceLosesClaims);
        self.place.roll_back(|file| keeps_round && file == File::Armed);
    }

    pub(super) fn maintain_round(&mut self, node: NodeId) {
        let last = self.machines[&node].disk.last();
        let round = last.state.tie_round.as_ref();
        if self.now_ms.is_multiple_of(PROBE_INTERVAL_MS) {
            let report = self.probe(node, round);
            self.at(node).claimant.report = Some(report);
        }

        match round.filter(|round| self.gains_by_winning(node, round)) {
            Some(round) => self.claim(node, round),
            None => self.at(node).claimant.write = None,
        }
    }

    fn probe(&mut self, node: NodeId, round: Option<&Round>) -> TieReport {
        let claimant = &mut self.machines.get_mut(&node).unwrap().claimant;
        let spent_round = claimant.tried.max(claimant.won);
        if claimant.misses_place {
            return TieReport { error: Some("no answer".into()), spent_round, ..TieReport::default() };
        }
        let report = TieReport { reaches_place: true, spent_round, ..TieReport::default() };
        let Some(round) = round else { return report };

        let number = Some(round.number);
        if node == round.preferred && claimant.prepared != number {
            claimant.prepared = number;
            self.place.write(round.number, File::Armed, self.now_ms);
        }

        let files = self.place.list(round.number, self.now_ms);
        let is_lost = claimant.prepared == number && !files.contains(&File::Armed);
        if spent_round == number || is_lost || files.iter().any(|file| *file != File::Armed) {
            return TieReport { spent_round: number, ..report };
        }
        TieReport { ready_for: files.contains(&File::Armed).then_some(round.number), ..report }
    }

    fn gains_by_winning(&self, node: NodeId, round: &Round) -> bool {
        let machine = &self.machines[&node];
        let voter = stand_in(round.number);
        machine.claimant.won != Some(round.number)
            && machine.disk.last().voters.iter().any(|set| set.contains(&voter))
            && machine.disk.has_quorum(&[node, voter].into())
    }

    /// One step of a claim: a write, and a list once that is confirmed.
    fn claim(&mut self, node: NodeId, round: &Round) {
        let now_ms = self.now_ms;
        let number = round.number;
        let delay_ms = self.place.delay_ms;
        let claimant = &mut self.machines.get_mut(&node).unwrap().claimant;
        let write = claimant.write.filter(|write| write.round == number);
        if write.is_none() && now_ms < claimant.met_ms + CLAIM_AFTER_MS {
            return;
        }

        claimant.tried = Some(number);
        claimant.report.get_or_insert_default().spent_round = Some(number);
        if claimant.misses_place {
            return;
        }

        match write {
            None => {
                self.place.write(number, File::Claim(node), now_ms + delay_ms);
                let ends_ms = now_ms + delay_ms.min(WRITE_TIMEOUT_MS);
                claimant.write =
                    Some(Write { round: number, ends_ms, is_confirmed: delay_ms <= WRITE_TIMEOUT_MS });
            }
            Some(write) if now_ms < write.ends_ms => {}
            Some(write) if !write.is_confirmed && self.mutant != Some(Mutant::ListsAfterUnconfirmedWrite) => {
                claimant.write = None;
            }
            Some(_) => self.decide(node, round),
        }
    }

    /// If both have claimed, the preferred radiator lists until the other one has withdrawn.
    fn decide(&mut self, node: NodeId, round: &Round) {
        let age_ms = if self.mutant == Some(Mutant::PlaceListsFromCache) { CACHE_AGE_MS } else { 0 };
        let files = self.place.list(round.number, self.now_ms - age_ms);
        if !files.contains(&File::Armed) {
            return;
        }

        let is_preferred = node == round.preferred;
        let partner = if is_preferred { round.other } else { round.preferred };
        if !files.contains(&File::Claim(partner)) || (is_preferred && files.contains(&File::Withdrawn)) {
            self.at(node).claimant.won = Some(round.number);
        } else if !is_preferred {
            self.place.write(round.number, File::Withdrawn, self.now_ms + self.place.delay_ms);
        }
    }
}

//! A place that lets a home of two survive the loss of either radiator. Both vote, together with a *stand-in*: a voter
//! without a process. The radiator that wins the round at the place answers for it.

use crate::name::{HomeName, NodeId};
use crate::spec::BackupPlaceSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Above the number of every member, and still exact in JavaScript.
const FIRST_STAND_IN: NodeId = 1 << 52;

/// Each round has a stand-in of its own, so that an old win counts for nothing.
pub fn stand_in(round: u64) -> NodeId {
    FIRST_STAND_IN + round
}

/// The round of a stand-in; `None` for a member.
pub fn round_of(voter: NodeId) -> Option<u64> {
    voter.checked_sub(FIRST_STAND_IN)
}

/// Where a round is decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TiePlace {
    Friend(HomeName),
    Own { name: HomeName, spec: BackupPlaceSpec },
}

/// One arming of the tie-breaker. Nothing in it changes, because both radiators must claim at the same place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Never used again in this home.
    pub number: u64,
    /// Random, so that the files of a round can't be those of a rescued or recovered copy of the home.
    pub nonce: u64,
    /// It had the only vote, and wins if both claim at once.
    pub preferred: NodeId,
    pub other: NodeId,
    pub place: TiePlace,
}

impl Round {
    pub fn voters(&self) -> BTreeSet<NodeId> {
        [self.preferred, self.other, stand_in(self.number)].into()
    }
}

/// What a radiator tells the leader about the tie-breaker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieReport {
    /// Its last probe of the declared place has succeeded.
    pub reaches_place: bool,
    /// Why that probe has failed.
    pub trouble: Option<String>,
    /// It has found this round prepared at the place, without any claim, and is able to claim it.
    pub ready_for: Option<u64>,
    /// It has tried to claim this round, or has found a claim there, or no longer finds the round.
    pub has_spent: Option<u64>,
}

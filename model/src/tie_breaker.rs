//! A place that lets a home of two survive the loss of either radiator. Both vote, together with a *stand-in*: a voter
//! without a process. The radiator that wins the round at the place responds for the stand-in.

use crate::name::{HomeName, NodeId};
use crate::place_address::PlaceKind;
use crate::refusal::DeclarationRefusal;
use crate::spec::{BackupPlaceSpec, HomeSpec};
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The id of the first stand-in. It is above the number of every member, and still exact in JavaScript.
const FIRST_STAND_IN: NodeId = 1 << 52;

/// Returns the voter id of a round's stand-in. Each round has its own, so that an old win counts for nothing.
pub fn stand_in(round: u64) -> NodeId {
    FIRST_STAND_IN + round
}

/// Returns the round of a stand-in, or `None` if the voter is a member.
pub fn round_of(voter: NodeId) -> Option<u64> {
    voter.checked_sub(FIRST_STAND_IN)
}

/// Where a round is decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TiePlace {
    Friend(HomeName),
    Own { name: HomeName, spec: Box<BackupPlaceSpec> },
}

impl TiePlace {
    pub fn name(&self) -> &HomeName {
        match self {
            Self::Friend(name) | Self::Own { name, .. } => name,
        }
    }
}

/// One arming of the tie-breaker. Nothing in it changes, because both radiators must claim at the same place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The round's number, which is never used again in this home.
    pub number: u64,
    /// A random number, so that the files of a round can't be those of a rescued or recovered copy of the home.
    pub nonce: u64,
    /// The radiator that had the only vote. It wins if both claim at once.
    pub preferred: NodeId,
    pub other: NodeId,
    pub place: TiePlace,
}

impl Round {
    pub fn voters(&self) -> BTreeSet<NodeId> {
        [self.preferred, self.other, stand_in(self.number)].into()
    }
}

/// What a radiator reports to the leader about the tie-breaker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieReport {
    /// Whether the radiator's last probe of the declared place has succeeded.
    pub reaches_place: bool,
    /// Why the last probe has failed.
    #[serde(rename = "trouble")]
    pub error: Option<String>,
    /// The round that the radiator has found prepared at the place, without any claim, and is able to claim.
    pub ready_for: Option<u64>,
    /// The round that the radiator has tried to claim, or in which it has found a claim, or which it no longer finds.
    #[serde(rename = "has_spent")]
    pub spent_round: Option<u64>,
}

/// Whether a home with a tie-breaker survives the loss of either radiator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TieStatus {
    Armed,
    Disarmed(Unarmed),
}

/// Why a declared tie-breaker is not armed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unarmed {
    /// The friend that `tie_breaker:` names has no vault, or has to be confirmed again.
    NoPlace,
    Upgrading,
    /// The members that are on, and stay on, are not exactly two radiators.
    NotTwo,
    /// This radiator lacks the principal service's data.
    LacksData(NodeId),
    PlaceUnreachable {
        node: NodeId,
        #[serde(rename = "trouble")]
        error: String,
    },
    /// Nothing is in the way: a probe or the next round is awaited.
    Arming,
}

impl HomeSpec {
    /// Returns why the place in `tie_breaker:` can't be the tie-breaker. A friend that is the tie-breaker already may
    /// remain so without a vault.
    pub fn tie_breaker_refusal(&self, state: &State) -> Option<DeclarationRefusal> {
        let name = self.tie_breaker.as_ref()?;
        if let Some(place) = self.backup_places.get(name) {
            return matches!(place.address.kind(), PlaceKind::Sftp { .. })
                .then(|| DeclarationRefusal::TieBreakerOnSftp { name: name.clone() });
        }

        let is_unchanged = state.spec().is_some_and(|old| old.tie_breaker == self.tie_breaker);
        if is_unchanged && state.friends.contains_key(name) {
            return None;
        }
        let reason = state.not_lending_reason(name)?;
        Some(DeclarationRefusal::TieBreakerWithoutVault { name: name.clone(), reason })
    }
}

impl State {
    /// Returns the place that home.yaml names now. An open round may still have an earlier place.
    pub fn tie_place(&self) -> Option<TiePlace> {
        let name = self.spec()?.tie_breaker.as_ref()?;
        match self.backup_place(name) {
            Some(spec) => Some(TiePlace::Own { name: name.clone(), spec: spec.clone().into() }),
            None => self.not_lending_reason(name).is_none().then(|| TiePlace::Friend(name.clone())),
        }
    }

    /// Whether a member may claim a round, whose winner gets the only vote.
    pub fn may_claim(&self, node: NodeId) -> bool {
        self.is_radiator(node) && self.can_use_vote(node)
    }
}

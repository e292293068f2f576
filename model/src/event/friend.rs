//! Events about friends and the recovery kit.

use super::Weight;
use crate::backup::Subject;
use crate::gateway::GatewayOffer;
use crate::name::HomeName;
use crate::refusal::FriendRefusal;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FriendEvent {
    Paired {
        friend: HomeName,
        words: [String; 4],
    },
    /// The one guest who could use that code did not become a friend.
    PairingFailed {
        code_id: u64,
        #[serde(rename = "why")]
        reason: PairingFailure,
    },
    Confirmed {
        friend: HomeName,
    },
    Removed {
        friend: HomeName,
    },
    /// The vault deletes the backups of a former friend.
    DataDeleted {
        friend: HomeName,
    },
    /// A gateway has made an offer. `is_change` is set if the same gateway has made another offer before.
    GatewayOffered {
        offer: Box<GatewayOffer>,
        is_change: bool,
    },
    RecoveryClaimed {
        friend: HomeName,
        generation: u64,
    },
    RecoveryConfirmed {
        friend: HomeName,
    },
    /// A friend reports a new kit. `is_rival` is set if it has reported another new kit before, so that one of the two
    /// is a thief's.
    KitClaimed {
        friend: HomeName,
        words: [String; 4],
        is_rival: bool,
    },
    KitClaimConfirmed {
        friend: HomeName,
    },
    /// This home has another kit, which no friend knows.
    KitChanged,
    /// The kit was replaced. The old kit still opens the backups at the friends and places in `waiting`.
    KitReplaced {
        waiting: Vec<HomeName>,
        has_places: bool,
    },
    FriendAcceptedKit {
        friend: HomeName,
    },
    PlaceAcceptedKit {
        place: HomeName,
    },
    PlaceRemovedWithOldKit {
        place: HomeName,
    },
    /// Only these spread backups still need the old kit.
    OldKitStillNeeded {
        subjects: Vec<Subject>,
    },
    OldKitDropped {
        has_places: bool,
    },
    /// A radiator goes on with the vote of the tie-breaker.
    TieBroken {
        winner: String,
        other: String,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PairingFailure {
    WrongCode,
    /// The other home can't have a friend under these names.
    RefusedThere,
    RefusedHere(FriendRefusal),
}

impl FriendEvent {
    pub(super) fn weight(&self) -> Weight {
        match self {
            // The first claim of a kit is notified as a problem.
            Self::KitClaimed { is_rival: false, .. }
            | Self::GatewayOffered { is_change: false, .. }
            | Self::PairingFailed { .. }
            | Self::TieBroken { .. } => Weight::Note,
            _ => Weight::Mail,
        }
    }
}

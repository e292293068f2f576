//! Refusals of commands about friends and the recovery kit.

use crate::backup::Subject;
use crate::friends::{ADDRESSES_MAX, KIT_CLAIMS_MAX};
use crate::name::{HomeName, SPREAD};
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FriendRefusal {
    Unknown(HomeName),
    /// `--as` was given this home's own name.
    OwnName(HomeName),
    SameName(HomeName),
    NameOfPlace(HomeName),
    NameOfSpread,
    TooManyAddresses(HomeName),
    /// A home that pairs has the keys of the friend `known`.
    KnownKey {
        home: HomeName,
        known: HomeName,
    },
    OtherKey(HomeName),
    /// The friend has had another name for this home.
    OtherNameThere {
        friend: HomeName,
        before: HomeName,
    },
    InvitationExpired,
    CodeSpent,
    PairedAgain(HomeName),
    TieBreaker(HomeName),
    /// A spread backup would be lost with the friend.
    LastHolder {
        friend: HomeName,
        subject: Subject,
        needed: u8,
        others: usize,
    },
    TooManyPorts(HomeName),
    RecoveryNotClaimed(HomeName),
    HomeKeyChanged,
    FriendsChanged,
    NoKit,
    NoKitToReplace,
    OtherKit,
    SameKit,
    KitBeingReplaced,
    KitNotReplacing,
    KitNotAnnounced(HomeName),
    /// The last replacement waits for these friends and places.
    KitUnconfirmed(Vec<HomeName>),
    /// The last replacement waits for this spread backup.
    SpreadOnOldKit(Subject),
    KitOfSupersededHome,
    TooManyKitClaims(HomeName),
    KitNotClaimed(HomeName),
    KitClaimForged(HomeName),
    KitClaimOfOther {
        friend: HomeName,
        known: HomeName,
    },
}

impl FriendRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(
            self,
            Self::CodeSpent
                | Self::PairedAgain(_)
                | Self::RecoveryNotClaimed(_)
                | Self::HomeKeyChanged
                | Self::FriendsChanged
                | Self::NoKit
                | Self::OtherKit
                | Self::KitNotReplacing
                | Self::KitNotAnnounced(_)
                | Self::KitNotClaimed(_)
        )
    }

    pub fn problem(&self) -> Problem {
        let refused = |text: &str| Problem::new(ProblemCode::Refused, text);
        match self {
            Self::Unknown(home) => refused(&format!("there is no friend {home}"))
                .advise(": ", "`thermidor friend ls` lists all friends"),
            Self::OwnName(name) => {
                refused(&format!("{name} is this home's own name: `--as` takes a name for the other home"))
            }
            Self::SameName(home) => refused(&format!("both homes are called `{home}`, so each needs another name for the other")).advise(": ",
                "pair again, with `thermidor friend invite --as NAME` in one home and `thermidor friend accept CODE ADDRESS \
                 --as NAME` in the other"),
            Self::NameOfPlace(home) => refused(&format!("a place for backups is called {home}"))
                .advise(": ", "pair again, with `--as NAME` in that home"),
            Self::NameOfSpread => refused(&format!("`{SPREAD}` means this home's spread backups"))
                .advise(": ", "pair again, and give that home another name with `--as NAME`"),
            Self::TooManyAddresses(home) => {
                refused(&format!("{home} reports more than {ADDRESSES_MAX} addresses"))
            }
            Self::KnownKey { home, known } => refused(&format!("{home} shows the key of {known}")).advise(
                ": ",
                format!("pair again with `--as {known}`, or run `thermidor friend rm {known}` first"),
            ),
            Self::OtherKey(home) => {
                let hint = format!(
                    "if this is a second home of that name, pair again and give it another one here with `--as NAME`; \
                     only if it is the same one with another kit, run `thermidor friend rm {home}`"
                );
                refused(&format!("{home} is a friend already, with another key")).advise(". ", hint)
            }
            Self::OtherNameThere { friend, before } => {
                refused(&format!("{friend} knew this home as {before}, and the backups depend on that name"))
                    .advise(": ", format!("pair again, with `--as {before}` in the other home"))
            }

            Self::InvitationExpired => refused("the invitation has expired already"),
            Self::CodeSpent => refused("the code was used or replaced, or is too old"),
            Self::PairedAgain(home) => {
                refused(&format!("{home} was paired again meanwhile, with other words"))
            }

            Self::TieBreaker(home) => refused(&format!("{home} is the tie-breaker")).advise(
                ": ",
                "remove `tie_breaker:` from home.yaml, apply that, and try again a few seconds later",
            ),
            Self::LastHolder { friend, subject, needed, others } => {
                let text = format!(
                    "{friend} is one of the last friends with shares of {subject}: that backup needs {needed}, and of the \
                     others only {others} answer and have all of theirs"
                );
                let hint = format!(
                    "name other friends in its `spread:` and wait until they are filled; or give the backup up: remove \
                     `spread:`, and run `thermidor backup forget {subject} --at {SPREAD}`"
                );
                refused(&text).advise(". ", hint)
            }
            Self::TooManyPorts(via) => refused(&format!("the home can't record the offer of {via}")),
            Self::RecoveryNotClaimed(home) => refused(&format!("{home} has not reported this recovery")),

            Self::HomeKeyChanged => {
                refused("the home key has been changed meanwhile").advise(": ", "run the command again")
            }
            Self::FriendsChanged => refused("a friend was added or removed meanwhile"),
            Self::NoKit => refused("the home has no kit"),
            Self::NoKitToReplace => refused("there is no recovery kit to replace yet")
                .advise(": ", "`thermidor kit print` creates one"),
            Self::OtherKit => refused("the home has another kit by now"),
            Self::SameKit => refused("the home has this kit already"),
            Self::KitBeingReplaced => {
                refused("a kit is being replaced").advise(": ", "see `thermidor kit show`")
            }
            Self::KitNotReplacing => refused("this kit is not replacing another one"),
            Self::KitNotAnnounced(friend) => {
                refused(&format!("{friend} has not been asked to confirm this kit"))
            }
            Self::KitUnconfirmed(waiting) => {
                let who = Vec::from_iter(waiting.iter().map(HomeName::as_str)).join(", ");
                refused(&format!("the kit was replaced already, and {who} must confirm that first"))
                    .advise(": ", "see `thermidor kit show`")
            }
            Self::SpreadOnOldKit(subject) => refused(&format!(
                "the kit was replaced already, and does not open the spread backup of {subject} yet"
            ))
            .advise(": ", "`thermidor backup ls` shows which of its friends don't answer"),
            Self::KitOfSupersededHome => refused("this home was recovered elsewhere: replace the kit there"),

            Self::TooManyKitClaims(home) => refused(&format!(
                "{home} has reported more than {KIT_CLAIMS_MAX} new recovery kits"
            ))
            .advise(
                ": ",
                format!("ask its person, then run `thermidor friend rm {home}` in both homes and pair again"),
            ),
            Self::KitNotClaimed(home) => refused(&format!("{home} has reported no kit with those words")),
            Self::KitClaimForged(home) => refused(&format!(
                "{home} has reported two kits with the same words, so one of them is forged"
            ))
            .advise(": ", format!("run `thermidor friend rm {home}` in both homes and pair again")),
            Self::KitClaimOfOther { friend, known } => refused(&format!("{friend} shows the key of {known}"))
                .advise(": ", format!("run `thermidor friend rm {known}` first")),
        }
    }
}

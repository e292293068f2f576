//! What has happened in the home, as values. `thermidor_api::events` turns them into sentences where they are shown.

mod backup;
mod friend;
mod heat;
mod mail;
mod member;
mod outage;
mod page;
mod problem;
mod radiator;
mod restore;
mod service;
mod setting;
mod site;
mod update;
mod volume;

pub use backup::*;
pub use friend::*;
pub use heat::*;
pub use mail::*;
pub use member::*;
pub use outage::*;
pub use page::*;
pub use problem::*;
pub use radiator::*;
pub use restore::*;
pub use service::*;
pub use setting::*;
pub use site::*;
pub use update::*;
pub use volume::*;

use crate::name::UnixMs;
use serde::{Deserialize, Serialize};
use std::mem::discriminant;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    pub number: u64,
    pub at_ms: UnixMs,
    pub fact: Fact,
}

impl Event {
    pub fn is_routine(&self) -> bool {
        self.fact.weight() == Weight::Routine
    }
}

/// How much an event matters to the household.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Weight {
    /// The home has done its daily work, or what somebody asked for. Such events push out only one another.
    Routine,
    /// Somebody may look for the event weeks later, as for a crash or a repair.
    Note,
    /// The household is notified.
    Mail,
}

/// Defines [`Fact`] with one variant for each topic. A topic that is a struct also names the field with its enum.
macro_rules! facts {
    ($($topic:ident($event:ty $(, $kind:ident)?),)*) => {
        /// What an event says. It names radiators, and does not number them, because it may outlast a member.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Fact {
            $($topic($event),)*
            /// An event of a release that stored sentences.
            Migrated { weight: Weight, text: String },
        }

        impl Fact {
            pub fn weight(&self) -> Weight {
                match self {
                    $(Self::$topic(event) => event.weight(),)*
                    Self::Migrated { weight, .. } => *weight,
                }
            }

            /// Whether both are the same variant of the same topic, such as two crashes.
            pub(crate) fn is_same_kind(&self, other: &Self) -> bool {
                match (self, other) {
                    $((Self::$topic(one), Self::$topic(other)) => {
                        discriminant(&(*one)$(.$kind)?) == discriminant(&(*other)$(.$kind)?)
                    })*
                    _ => discriminant(self) == discriminant(other),
                }
            }
        }

        $(impl From<$event> for Fact {
            fn from(event: $event) -> Self {
                Self::$topic(event)
            }
        })*
    };
}

facts! {
    Member(MemberEvent),
    Service(ServiceEvent),
    Volume(VolumeEvent),
    Update(UpdateEvent),
    Radiator(RadiatorEvent),
    Backup(BackupEvent),
    Friend(FriendEvent),
    Restore(RestoreEvent),
    Mail(MailEvent, kind),
    Site(SiteEvent),
    Heat(HeatEvent),
    Setting(SettingEvent),
    Page(PageEvent),
    Outage(OutageEvent),
    Problem(ProblemEvent),
}

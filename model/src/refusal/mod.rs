//! Why a command has changed nothing, as a value. Whoever shows a refusal asks for its [`Refusal::problem`], which has
//! the code, the sentence and the hint for a terminal.

mod backup;
mod declaration;
mod friend;
mod heat;
mod mail;
mod member;
mod page;
mod plain;
mod restore;
mod service;
mod setting;
mod unknown_name;
mod update;
mod volume;

pub use backup::*;
pub use declaration::*;
pub use friend::*;
pub use heat::*;
pub use mail::*;
pub use member::*;
pub use page::*;
pub use restore::*;
pub use service::*;
pub use setting::*;
pub use unknown_name::*;
pub use update::*;
pub use volume::*;

use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Defines [`Refusal`] with one variant for each topic.
macro_rules! refusals {
    ($($topic:ident($refusal:ty),)*) => {
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Refusal {
            $($topic(Box<$refusal>),)*
        }

        impl Refusal {
            /// Whether the state from which the command was computed has changed, so that its proposer decides again.
            pub fn is_stale(&self) -> bool {
                match self {
                    $(Self::$topic(refusal) => refusal.is_stale(),)*
                }
            }

            pub fn problem(&self) -> Problem {
                let problem = match self {
                    $(Self::$topic(refusal) => refusal.problem(),)*
                };
                if self.is_stale() { Problem { code: ProblemCode::Stale, ..problem } } else { problem }
            }
        }

        $(impl From<$refusal> for Refusal {
            fn from(refusal: $refusal) -> Self {
                Self::$topic(Box::new(refusal))
            }
        })*
    };
}

refusals! {
    UnknownName(UnknownName),
    Member(MemberRefusal),
    Declaration(DeclarationRefusal),
    Service(ServiceRefusal),
    Volume(VolumeRefusal),
    Update(UpdateRefusal),
    Backup(BackupRefusal),
    Friend(FriendRefusal),
    Restore(RestoreRefusal),
    Mail(MailRefusal),
    Heat(HeatRefusal),
    Setting(SettingRefusal),
    Page(PageRefusal),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem().fmt(f)
    }
}

impl std::error::Error for Refusal {}

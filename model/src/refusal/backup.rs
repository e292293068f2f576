//! Refusals of commands about backups.

use crate::backup::Subject;
use crate::name::HomeName;
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BackupRefusal {
    RecordChanged {
        subject: Subject,
        place: HomeName,
    },
    /// A place of home.yaml has the name of a friend, or `spread`.
    PlaceNameTaken(HomeName),
}

impl BackupRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(self, Self::RecordChanged { .. })
    }

    pub(super) fn problem(&self) -> Problem {
        let text = match self {
            Self::RecordChanged { subject, place } => {
                format!("another radiator has reported the backup of {subject} to {place} meanwhile")
            }
            Self::PlaceNameTaken(name) => format!(
                "`backup_places.{name}`: that name belongs to a friend or to spread backups, so choose another one"
            ),
        };
        Problem::new(ProblemCode::Refused, text)
    }
}

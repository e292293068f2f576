//! Why an update has not ended well. The state holds these values, and they become text where they are shown.

use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
pub enum UpdateCause {
    /// The error of a step, or what a release that stored sentences has recorded.
    #[display("{error}")]
    Failed { error: String },
    #[display("{radiator}: {error}")]
    NotFetched { radiator: String, error: String },
    #[display("the radiators did not get the new images within {hours} hours")]
    FetchTimeout { hours: u64 },
    #[display("it can't be backed up first ({error})")]
    BackupFailed { error: String },
    #[display("its backup was not made within {minutes} minutes")]
    BackupTimeout { minutes: u64 },
    #[display("it was not stopped and ready for the switch {minutes} minutes after its grace period")]
    StopTimeout { minutes: u64 },
    #[display("the new version did not become healthy ({error})")]
    Unhealthy { error: String },
    #[display("the new version did not become healthy (it keeps starting again)")]
    KeepsRestarting,
    #[display("it could not be watched ({error})")]
    Unwatched { error: String },
    #[display("clients may have written to it, and going back would set that aside")]
    ClientsHaveWritten,
    #[display("it has no snapshot")]
    NoSnapshot,
    #[display("the copy of its snapshot is gone")]
    CopyGone,
    #[display("it has run too long to go back")]
    RanTooLong,
    #[display("the update was cancelled")]
    Cancelled,
    #[display("a person has asked for it")]
    Undone,
    #[display("it was applied without a snapshot")]
    SnapshotWaived,
    #[display("another declaration was applied")]
    Redeclared,
    #[display("it has left home.yaml")]
    Undeclared,
    #[display("a restore has begun")]
    RestoreBegun,
    #[display("it has other volumes")]
    OtherVolumes,
    #[display("it gets more data")]
    MoreData,
}

/// What has gone wrong in an update, in the order in which it happened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateCauses(pub Vec<UpdateCause>);

impl UpdateCauses {
    pub fn contains(&self, cause: &UpdateCause) -> bool {
        self.0.contains(cause)
    }

    pub fn and(mut self, later: impl Into<Self>) -> Self {
        self.0.extend(later.into().0);
        self
    }

    /// Whether the update would have gone on without the backup before it.
    pub fn lacks_backup(&self) -> bool {
        self.0.iter().any(|cause| {
            matches!(cause, UpdateCause::BackupFailed { .. } | UpdateCause::BackupTimeout { .. })
        })
    }
}

impl From<UpdateCause> for UpdateCauses {
    fn from(cause: UpdateCause) -> Self {
        Self(vec![cause])
    }
}

/// Quotes the error of a step.
impl From<&str> for UpdateCauses {
    fn from(error: &str) -> Self {
        UpdateCause::Failed { error: error.to_owned() }.into()
    }
}

impl fmt::Display for UpdateCauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<_> = self.0.iter().map(UpdateCause::to_string).collect();
        f.write_str(&texts.join("; "))
    }
}

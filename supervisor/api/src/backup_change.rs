//! The request of `backup forget` and `backup repair`.

use serde::{Deserialize, Serialize};
use thermidor_model::backup::Subject;
use thermidor_model::name::{HomeName, UnixMs};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    pub subject: Subject,
    /// `None`: every friend that has backups of it.
    pub at: Option<HomeName>,
    pub change: BackupChange,
    /// Only check the request, and name the friends.
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupChange {
    ForgetAll,
    /// Deletes the backups from before that time, except the newest.
    ForgetBefore(UnixMs),
    Repair,
}

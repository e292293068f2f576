//! Why a place can't be used.

use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use thermidor_model::name::HomeName;

/// It travels between radiators when a disk is plugged into another one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PlaceError {
    #[error("its disk is not mounted at {0}")]
    NotMounted(String),
    #[error("{radiator} does not answer, and no other radiator has its disk mounted at {path}")]
    RadiatorSilent { radiator: String, path: String },
    #[error("there are no backups at this address")]
    Unprepared,
    #[error("it has the backups of another home, or of another recovery kit")]
    Foreign,
    #[error("it has the backups of the place {0}")]
    OtherPlace(HomeName),
    #[error(
        "a recovered copy of this home has written there, so this one no longer does. If this is the real home, give \
         it a new folder with `thermidor add backup`"
    )]
    Superseded,
    #[error("it is full")]
    Full,
    #[error("it is read-only")]
    ReadOnly,
    #[error("it refuses the login, or its permissions are too narrow ({0})")]
    Denied(String),
    #[error("the server shows another key than those in `host_keys:`")]
    OtherHostKey,
    #[error("it has not answered for {0} s")]
    Silent(u64),
    #[error("rclone is not installed: run `apt install rclone` on each radiator")]
    NoRclone,
    #[error("a file is missing there")]
    NotFound,
    #[error("its disk can't read a file")]
    Unreadable,
    #[error("{0}")]
    Failed(String),
}

impl PlaceError {
    pub(super) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<io::Error> for PlaceError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::NotFound,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly,
            io::ErrorKind::PermissionDenied => Self::Denied(error.to_string()),
            _ => Self::Failed(format!("its disk reports an error: {error}")),
        }
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, PlaceError>>,
) -> Result<T, PlaceError> {
    tokio::time::timeout(limit, work).await.map_err(|_| PlaceError::Silent(limit.as_secs()))?
}

/// Turns a missing file or folder into `None`.
pub(super) fn if_there<T>(result: Result<T, PlaceError>) -> Result<Option<T>, PlaceError> {
    match result {
        Err(PlaceError::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

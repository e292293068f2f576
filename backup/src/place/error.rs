//! Why a place can't be used.

use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use thermidor_model::name::HomeName;
use thermidor_model::place_fault::PlaceFault;

/// Why a place can't be used. The error travels between radiators when a disk is plugged into another one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PlaceError {
    #[error("its disk is not mounted at {0}")]
    NotMounted(String),
    #[error("it is not at {path}, where the place {other} is instead")]
    OtherDisk { path: String, other: HomeName },
    /// The home has never had a backup there.
    #[error("{cause}. If it is a new place, `thermidor add backup --to {name}` prepares it")]
    NotSetUp { cause: Box<Self>, name: HomeName },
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
    #[error("the server shows another certificate than that in `certificate:`")]
    OtherCertificate,
    /// Holds the reason, as text that follows "the server's certificate".
    #[error("the server's certificate {0}")]
    UntrustedCertificate(String),
    /// Holds the provider's message.
    #[error("a cap of your account there is reached ({0})")]
    CapReached(String),
    #[error(
        "it lists its files but refuses to send them ({0}): a daily cap of your account is probably reached, unless the \
         key may not read"
    )]
    ReadsRefused(String),
    #[error("the bucket does not exist")]
    NoBucket,
    #[error("it can't be reached ({0})")]
    Unreachable(String),
    #[error("it has not answered for {0} s")]
    Silent(u64),
    #[error("ssh is not installed; it is in the package openssh-client")]
    NoSsh,
    #[error("the server does not support a request that backups need")]
    Unsupported,
    #[error("a file is missing there")]
    NotFound,
    #[error("its disk can't read a file")]
    Unreadable,
    #[error("{0}")]
    Failed(String),
}

impl PlaceError {
    /// Returns the kind of fault, or `None` if the error's own message says what to do.
    pub fn fault(&self) -> Option<PlaceFault> {
        Some(match self {
            Self::NotSetUp { .. } | Self::Superseded => return None,
            Self::NotMounted(_) | Self::OtherDisk { .. } => PlaceFault::NotMounted,
            Self::RadiatorSilent { .. } => PlaceFault::RadiatorSilent,
            Self::Unprepared | Self::Foreign | Self::OtherPlace(_) | Self::NoBucket => {
                PlaceFault::WrongContent
            }
            Self::Full => PlaceFault::Full,
            Self::ReadOnly => PlaceFault::ReadOnly,
            Self::Denied(_) => PlaceFault::LoginRefused,
            Self::OtherHostKey | Self::OtherCertificate | Self::UntrustedCertificate(_) => {
                PlaceFault::Untrusted
            }
            Self::CapReached(_) | Self::ReadsRefused(_) => PlaceFault::CapReached,
            Self::Unreachable(_) | Self::Silent(_) => PlaceFault::Unreachable,
            Self::NoSsh => PlaceFault::NoSsh,
            Self::Unsupported | Self::NotFound | Self::Unreadable | Self::Failed(_) => {
                PlaceFault::Malfunction
            }
        })
    }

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

pub(super) async fn with_timeout<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, PlaceError>>,
) -> Result<T, PlaceError> {
    tokio::time::timeout(timeout, work).await.map_err(|_| PlaceError::Silent(timeout.as_secs()))?
}

/// Turns a missing file or folder into `None`.
pub(super) fn if_exists<T>(result: Result<T, PlaceError>) -> Result<Option<T>, PlaceError> {
    match result {
        Err(PlaceError::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

//! Why a place can't break a tie, now or ever.

use crate::place::PlaceError;
use crate::vault::VaultClientError;
use std::io;
use std::time::Duration;
use thermidor_transport::DialError;

/// The text of each error is worded to follow the place's name and a colon.
#[derive(Debug, thiserror::Error)]
pub enum TieError {
    #[error("an SFTP server can't break a tie, because a power cut may lose a file that it has confirmed")]
    Sftp,
    #[error("{0} is not on an NFS or SMB share, and both radiators must reach the folder without each other")]
    NoShare(String),
    #[error(
        "{0} is mounted with `nostrictsync`, so a power cut may lose who has won: mount it without that option"
    )]
    Unsynced(String),
    #[error("its vault is too old to break a tie, so that home has to upgrade Thermidor first")]
    OldVault,
    #[error("its vault is read-only until its admin has confirmed this home's recovery")]
    Unconfirmed,
    #[error("it does not list a file that it has just stored")]
    StaleList,
    #[error("the address of {0} can't be looked up")]
    Lookup(String, #[source] io::Error),
    #[error("it has not answered for {} s", .0.as_secs())]
    Silent(Duration),
    #[error("this radiator is not one of the round's two")]
    NotInRound,
    #[error(transparent)]
    Place(#[from] PlaceError),
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Vault(#[from] VaultClientError),
}

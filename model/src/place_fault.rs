//! Why a place could not be used, as far as the remedy depends on it.

use crate::name::HomeName;
use crate::place_address::PlaceKind;
use crate::spec::BackupPlaceSpec;
use serde::{Deserialize, Serialize};

/// Why a place could not be used. It is recorded with a failed backup, whose text has the details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlaceFault {
    /// No radiator has the disk at its path.
    NotMounted,
    /// A radiator that may have the disk does not answer.
    RadiatorSilent,
    Unreachable,
    LoginRefused,
    /// The provider allows no more requests, downloads or storage.
    CapReached,
    /// The server's host key or certificate is not the trusted one.
    Untrusted,
    Full,
    ReadOnly,
    /// The address leads to no backups, or to those of another place or home.
    WrongContent,
    NoSsh,
    /// The disk or the server reports an error of its own.
    Malfunction,
}

impl PlaceFault {
    /// Returns what a person can do about the fault.
    pub fn remedy(self, name: &HomeName, place: &BackupPlaceSpec) -> String {
        let run = format!("`thermidor backup run --to {name}`");
        let step = match (self, place.address.kind()) {
            (Self::Untrusted, kind) => {
                let what = if matches!(kind, PlaceKind::Sftp { .. }) { "key" } else { "certificate" };
                return format!(
                    "if the server has got a new {what}, run `thermidor add backup --to {name}`, which shows it and accepts it"
                );
            }
            (Self::CapReached, _) => {
                return format!(
                    "raise the cap in your account there, then run {run}; a daily cap also ends by itself, at Backblaze at midnight GMT"
                );
            }
            (Self::WrongContent, _) => {
                return format!(
                    "put the backups back there and run {run}, or correct `backup_places.{name}.address`. If they are lost, \
                     `thermidor add backup --to ADDRESS --name NAME` begins anew"
                );
            }
            (Self::LoginRefused, PlaceKind::Folder(path)) => format!("allow root to write to {path}"),
            (Self::LoginRefused, _) => match &place.password {
                Some(secret) => format!(
                    "allow this login to read, write and delete there, or give the right one with `thermidor secret set {}`",
                    secret.0
                ),
                None => "allow reading and writing there without a login".to_owned(),
            },
            (Self::NotMounted, _) => format!("plug the disk in and mount it at {}", place.address),
            (Self::RadiatorSilent, _) => {
                "switch that radiator on, or mount the disk on another one".to_owned()
            }
            (Self::Unreachable, PlaceKind::Folder(_)) => {
                "check the cable or the share, and mount it again".to_owned()
            }
            (Self::Unreachable, _) => {
                "check that the server is on and can be reached from the radiators".to_owned()
            }
            (Self::Full, _) => "make room there".to_owned(),
            (Self::ReadOnly, _) => "check the disk for errors and mount it for writing".to_owned(),
            (Self::NoSsh, _) => "run `apt install openssh-client` on each radiator".to_owned(),
            (Self::Malfunction, PlaceKind::Folder(_)) => {
                "look for disk errors with `dmesg` where it is mounted".to_owned()
            }
            (Self::Malfunction, _) => "check the server's free space and read its log".to_owned(),
        };
        format!("{step}, then run {run}")
    }
}

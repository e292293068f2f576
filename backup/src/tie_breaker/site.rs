//! The kinds of place at which rounds are decided, each as one folder of small files.

use super::addresses::KnownAddresses;
use super::error::TieError;
use super::share::MountedShare;
use super::vault::FriendVault;
use crate::place::{PlaceError, Store};
use crate::restic::Secret;
use crate::vault::BlobName;
use reqwest::Url;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_transport::{OwnCertificate, Pin};

/// This is less than the time after which a server usually closes an idle connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(50);
/// Buckets are probed less often, because providers count requests.
const BUCKET_PROBE_INTERVAL: Duration = Duration::from_secs(300);

pub(super) enum Site {
    Share(Box<MountedShare>),
    /// A bucket or a rest-server.
    Server(Box<Store>, KnownAddresses),
    Friend(Box<FriendVault>),
}

impl Site {
    pub async fn of_place(place: &BackupPlaceSpec, password: Option<Secret>) -> Result<Self, TieError> {
        match place.address.kind() {
            PlaceKind::Sftp { .. } => Err(TieError::Sftp),
            PlaceKind::Folder(path) => Ok(Self::Share(Box::new(MountedShare::open(path).await?))),
            PlaceKind::S3 { endpoint: url, .. } | PlaceKind::Rest { url, .. } => {
                let url = Url::parse(url).map_err(|error| PlaceError::Failed(error.to_string()))?;
                let host = url.host_str().unwrap_or_default();
                let port = url.port_or_known_default().unwrap_or_default();
                let known = KnownAddresses::of(vec![format!("{host}:{port}")]);
                let store = Store::with_resolver(place, password, Some(Arc::new(known.clone()))).await?;
                Ok(Self::Server(Box::new(store), known))
            }
        }
    }

    pub fn of_friend(addresses: &[String], own: OwnCertificate, pin: Pin) -> Self {
        Self::Friend(Box::new(FriendVault::new(addresses, own, pin)))
    }

    pub fn probe_interval(&self) -> Duration {
        match self {
            Self::Server(store, _) if matches!(**store, Store::Bucket(_)) => BUCKET_PROBE_INTERVAL,
            _ => PROBE_INTERVAL,
        }
    }

    /// Finds out where the server is now.
    pub async fn locate(&self) -> Result<(), TieError> {
        match self {
            Self::Share(share) => share.locate().await,
            Self::Server(_, known) => known.refresh().await,
            Self::Friend(vault) => vault.known.refresh().await,
        }
    }

    pub fn addresses(&self) -> Vec<IpAddr> {
        match self {
            Self::Share(share) => share.addresses(),
            Self::Server(_, known) => known.ips(),
            Self::Friend(vault) => vault.known.ips(),
        }
    }

    pub fn assume_addresses(&self, addresses: &[IpAddr]) {
        match self {
            Self::Share(_) => {}
            Self::Server(_, known) => known.assume(addresses),
            Self::Friend(vault) => vault.known.assume(addresses),
        }
    }

    /// Stores a file under its hash.
    pub async fn write(&self, content: &[u8]) -> Result<(), TieError> {
        match self {
            Self::Share(share) => Ok(share.store.put_round_file(content).await?),
            Self::Server(store, _) => Ok(store.put_round_file(content).await?),
            Self::Friend(vault) => vault.write(content).await,
        }
    }

    pub async fn list(&self) -> Result<BTreeSet<BlobName>, TieError> {
        match self {
            Self::Share(share) => Ok(share.store.round_files().await?),
            Self::Server(store, _) => Ok(store.round_files().await?),
            Self::Friend(vault) => vault.list().await,
        }
    }

    pub async fn remove(&self, name: BlobName) -> Result<(), TieError> {
        match self {
            Self::Share(share) => Ok(share.store.remove_round_file(name).await?),
            Self::Server(store, _) => Ok(store.remove_round_file(name).await?),
            Self::Friend(vault) => vault.remove(name).await,
        }
    }

    /// On a share, creates a file unless it exists, and returns what it contains. Elsewhere, returns `content`.
    pub async fn reserve(&self, name: BlobName, content: &[u8]) -> Result<Vec<u8>, TieError> {
        match self {
            Self::Share(share) => Ok(share.folder.create_round_file_once(name, content).await?),
            Self::Server(..) | Self::Friend(_) => Ok(content.to_vec()),
        }
    }
}

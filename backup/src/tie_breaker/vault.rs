//! A friend's vault as a tie-breaker. One connection stays open, so a claim takes two round trips.

use super::addresses::KnownAddresses;
use super::error::TieError;
use crate::vault::{BlobKind, BlobName, Folder, VaultClient, VaultClientError};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_transport::{OwnCertificate, Pin, VaultStream, WithPort, dial_vault};

/// How long to wait for a connection, and for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct FriendVault {
    addresses: Vec<String>,
    pub known: KnownAddresses,
    own: OwnCertificate,
    pin: Pin,
    /// The open connection. A request takes it out, so that a request that hangs or is dropped holds up no other.
    idle: Mutex<Option<VaultClient>>,
}

#[derive(Clone, Copy)]
enum RoundRequest<'a> {
    Create,
    Write(&'a [u8]),
    List,
    Remove(BlobName),
}

impl FriendVault {
    pub fn new(addresses: &[String], own: OwnCertificate, pin: Pin) -> Self {
        let known =
            KnownAddresses::of(addresses.iter().map(|address| WithPort(address).to_string()).collect());
        Self { addresses: addresses.to_vec(), known, own, pin, idle: Mutex::default() }
    }

    pub async fn write(&self, content: &[u8]) -> Result<(), TieError> {
        if self.request(RoundRequest::Write(content)).await?.is_some() {
            return Ok(());
        }

        // To a vault of version 0.2.0 the folder's name is no valid path.
        self.request(RoundRequest::Create).await?.ok_or(TieError::OldVault)?;
        self.request(RoundRequest::Write(content)).await?.map(drop).ok_or(TieError::OldVault)
    }

    pub async fn list(&self) -> Result<BTreeSet<BlobName>, TieError> {
        Ok(self.request(RoundRequest::List).await?.unwrap_or_default())
    }

    pub async fn remove(&self, name: BlobName) -> Result<(), TieError> {
        self.request(RoundRequest::Remove(name)).await.map(drop)
    }

    /// Sends a request. Returns the listed names, if any, or `None` if the vault lacks the folder.
    async fn request(&self, request: RoundRequest<'_>) -> Result<Option<BTreeSet<BlobName>>, TieError> {
        let idle = self.idle.lock().take();
        if let Some(client) = idle {
            match self.request_with(client, request).await {
                Err(error) => tracing::debug!(%error, "connecting to the tie-breaker's vault again"),
                Ok(response) => return Ok(response),
            }
        }

        let client = self.connect().await?;
        Ok(self.request_with(client, request).await?)
    }

    async fn request_with(
        &self,
        mut client: VaultClient,
        request: RoundRequest<'_>,
    ) -> Result<Option<BTreeSet<BlobName>>, VaultClientError> {
        let folder = Folder::rounds();
        let no_names = |()| BTreeSet::new();
        let outcome = match request {
            RoundRequest::Create => client.create(&folder).await.map(no_names),
            RoundRequest::Write(content) => client.put_lock(&folder, content).await.map(no_names),
            RoundRequest::List => {
                let listing = client.listing_of(&folder, &[BlobKind::Locks]).await;
                listing.map(|listing| listing.names(BlobKind::Locks).collect())
            }
            RoundRequest::Remove(name) => client.remove_lock(&folder, name).await.map(no_names),
        };

        let response = match outcome {
            Err(error) if error.is_not_found() => None,
            outcome => Some(outcome?),
        };

        *self.idle.lock() = Some(client);
        Ok(response)
    }

    async fn connect(&self) -> Result<VaultClient, TieError> {
        let resolved = self.known.get().await?;
        let mut numeric = Vec::new();
        for address in &self.addresses {
            // A home behind a gateway has its name after a slash.
            let gateway_suffix = address.find('/').map_or("", |slash| &address[slash..]);
            let sockets = resolved.get(&WithPort(address).to_string()).into_iter().flatten();
            numeric.extend(sockets.map(|socket| format!("{socket}{gateway_suffix}")));
        }
        numeric.sort();

        let VaultStream { stream, welcome, .. } =
            dial_vault(&numeric, &self.own, self.pin, REQUEST_TIMEOUT).await?;
        // A read-only vault would confirm our files without storing them.
        if welcome.read_only {
            return Err(TieError::Unconfirmed);
        }
        Ok(VaultClient::handshake(stream, welcome.home, welcome.vault, REQUEST_TIMEOUT).await?)
    }
}

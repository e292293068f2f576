//! A friend's vault as a tie-breaker. One connection stays open, so a claim takes two round trips.

use super::addresses::KnownAddresses;
use super::error::TieError;
use crate::vault::{BlobKind, BlobName, Folder, VaultClient, VaultClientError};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_transport::{OwnCertificate, Pin, VaultStream, WithPort, dial_vault};

/// For a connection, and for an answer.
const PATIENCE: Duration = Duration::from_secs(15);

pub(super) struct FriendVault {
    addresses: Vec<String>,
    pub known: KnownAddresses,
    own: OwnCertificate,
    pin: Pin,
    /// Taken out during a request, so that one that hangs or is dropped holds up no other.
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
        let known = KnownAddresses::of(addresses.iter().map(|it| WithPort(it).to_string()).collect());
        Self { addresses: addresses.to_vec(), known, own, pin, idle: Mutex::default() }
    }

    pub async fn write(&self, content: &[u8]) -> Result<(), TieError> {
        if self.ask(RoundRequest::Write(content)).await?.is_some() {
            return Ok(());
        }
        // To a vault of version 0.2.0 the folder's name is no valid path.
        self.ask(RoundRequest::Create).await?.ok_or(TieError::OldVault)?;
        self.ask(RoundRequest::Write(content)).await?.map(drop).ok_or(TieError::OldVault)
    }

    pub async fn list(&self) -> Result<BTreeSet<BlobName>, TieError> {
        Ok(self.ask(RoundRequest::List).await?.unwrap_or_default())
    }

    pub async fn remove(&self, name: BlobName) -> Result<(), TieError> {
        self.ask(RoundRequest::Remove(name)).await.map(drop)
    }

    /// Returns the names of a list, or `None` if the vault lacks the folder.
    async fn ask(&self, request: RoundRequest<'_>) -> Result<Option<BTreeSet<BlobName>>, TieError> {
        let idle = self.idle.lock().take();
        if let Some(client) = idle {
            match self.ask_with(client, request).await {
                Err(error) => tracing::debug!(%error, "connecting to the tie-breaker's vault again"),
                Ok(answer) => return Ok(answer),
            }
        }
        let client = self.connect().await?;
        Ok(self.ask_with(client, request).await?)
    }

    async fn ask_with(
        &self,
        mut client: VaultClient,
        request: RoundRequest<'_>,
    ) -> Result<Option<BTreeSet<BlobName>>, VaultClientError> {
        let folder = Folder::rounds();
        let nothing = |()| BTreeSet::new();
        let outcome = match request {
            RoundRequest::Create => client.create(&folder).await.map(nothing),
            RoundRequest::Write(content) => client.put_lock(&folder, content).await.map(nothing),
            RoundRequest::List => {
                let listing = client.listing_of(&folder, &[BlobKind::Locks]).await;
                listing.map(|listing| listing.names(BlobKind::Locks).collect())
            }
            RoundRequest::Remove(name) => client.remove_lock(&folder, name).await.map(nothing),
        };
        let answer = match outcome {
            Err(error) if error.is_not_found() => None,
            outcome => Some(outcome?),
        };
        *self.idle.lock() = Some(client);
        Ok(answer)
    }

    async fn connect(&self) -> Result<VaultClient, TieError> {
        let found = self.known.get().await?;
        let mut numeric = Vec::new();
        for address in &self.addresses {
            // The name of a home behind a gateway.
            let behind = address.find('/').map_or("", |slash| &address[slash..]);
            let sockets = found.get(&WithPort(address).to_string()).into_iter().flatten();
            numeric.extend(sockets.map(|socket| format!("{socket}{behind}")));
        }
        numeric.sort();

        let VaultStream { stream, welcome, .. } = dial_vault(&numeric, &self.own, self.pin, PATIENCE).await?;
        // It would confirm our files without storing them.
        if welcome.read_only {
            return Err(TieError::Unconfirmed);
        }
        Ok(VaultClient::handshake(stream, welcome.home, welcome.vault, PATIENCE).await?)
    }
}

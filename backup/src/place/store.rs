//! What all kinds of place can do with files. A file appears complete or not at all.

use super::bucket::Bucket;
use super::error::{PlaceError, if_exists, with_timeout};
use super::files::{ChunkStream, NamesAndSizes, RepositoryFile};
use super::folder::FolderStore;
use super::folder_access::FolderAction;
use super::http::{self, HttpClient, REQUEST_TIMEOUT};
use super::rest::RestServer;
use super::sftp::{SftpFolder, SshLogin};
use crate::restic::Secret;
use crate::vault::{BlobKind, BlobName, SignedStatement};
use futures::{StreamExt, stream};
use reqwest::dns::Resolve;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::BackupPlaceSpec;

/// The timeout for the list of all packs, and for a head, which names them.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

pub enum Store {
    Folder(FolderStore),
    Sftp(SftpFolder),
    Bucket(Box<Bucket>),
    Rest(RestServer),
}

impl Store {
    /// Creates the store of a place. If the place is a folder, it is looked for on this machine.
    pub async fn of(place: &BackupPlaceSpec, password: Option<Secret>) -> Result<Self, PlaceError> {
        Self::with_resolver(place, password, None).await
    }

    /// Like [`Self::of`], with a resolver for the host of a bucket or a rest-server.
    pub(crate) async fn with_resolver(
        place: &BackupPlaceSpec,
        password: Option<Secret>,
        resolver: Option<Arc<dyn Resolve>>,
    ) -> Result<Self, PlaceError> {
        let password = password.unwrap_or_else(|| Secret::new(""));
        Ok(match place.address.kind() {
            PlaceKind::Folder(path) => Self::Folder(FolderStore::here(path)),
            PlaceKind::Sftp { user, host, port, path } => {
                let login = SshLogin {
                    user: user.clone(),
                    host: host.clone(),
                    port: *port,
                    secret: password,
                    host_keys: place.host_keys.clone(),
                };
                Self::Sftp(SftpFolder::new(login, path))
            }
            PlaceKind::S3 { key_id, endpoint, path, region } => {
                let client = HttpClient::to(place, resolver).await?;
                let bucket = Bucket::new(client, (key_id, endpoint, region.as_deref()), path, password);
                Self::Bucket(Box::new(bucket))
            }
            PlaceKind::Rest { user, url } => {
                let client = HttpClient::to(place, resolver).await?;
                let login = user.clone().map(|user| (user, password));
                Self::Rest(RestServer::new(client, url, login))
            }
        })
    }

    /// Lists the files of one kind. A folder that does not exist counts as empty.
    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let timeout = if kind == BlobKind::Data { LONG_TIMEOUT } else { REQUEST_TIMEOUT };
        let listed = with_timeout(timeout, async {
            match self {
                Self::Folder(store) => Ok(store
                    .perform(FolderAction::List { repository: repository.into(), kind })
                    .await?
                    .listed),
                Self::Sftp(store) => store.list(repository, kind).await,
                Self::Bucket(store) => store.list(repository, kind).await,
                Self::Rest(store) => store.list(repository, kind).await,
            }
        });
        if_exists(listed.await).map(Option::unwrap_or_default)
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        match self {
            Self::Folder(store) => Ok(store.perform(FolderAction::Size(file.clone())).await?.size),
            Self::Sftp(store) => with_timeout(REQUEST_TIMEOUT, store.size(file)).await,
            Self::Bucket(store) => with_timeout(LONG_TIMEOUT, store.size(file)).await,
            Self::Rest(store) => with_timeout(REQUEST_TIMEOUT, store.size(file)).await,
        }
    }

    pub(super) async fn read(
        &self,
        file: &RepositoryFile,
        range: Range<u64>,
    ) -> Result<ChunkStream, PlaceError> {
        match self {
            _ if range.is_empty() => Ok(stream::empty().boxed()),
            Self::Folder(store) => Ok(store.read(file, range)),
            Self::Sftp(store) => with_timeout(REQUEST_TIMEOUT, store.read(file, range)).await,
            // A bucket fetches a head as a whole.
            Self::Bucket(store) if file.blob.is_some_and(|(kind, _)| kind == BlobKind::Locks) => {
                with_timeout(LONG_TIMEOUT, store.read(file, range)).await
            }
            Self::Bucket(store) => with_timeout(REQUEST_TIMEOUT, store.read(file, range)).await,
            Self::Rest(store) => with_timeout(REQUEST_TIMEOUT, store.read(file, range)).await,
        }
    }

    /// Writes a file. There is no timeout, because restic is stopped when it makes no progress.
    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        match self {
            Self::Folder(store) => store.write(file, chunks).await,
            Self::Sftp(store) => store.write(file, size, chunks).await,
            Self::Bucket(store) => store.write(file, size, chunks).await,
            Self::Rest(store) => store.write(file, size, chunks).await,
        }
    }

    pub(super) async fn remove(&self, file: &RepositoryFile) -> Result<(), PlaceError> {
        let removed = match self {
            Self::Folder(store) => store.perform(FolderAction::Remove(file.clone())).await.map(drop),
            Self::Sftp(store) => with_timeout(REQUEST_TIMEOUT, store.remove(&file.path())).await,
            Self::Bucket(store) => with_timeout(REQUEST_TIMEOUT, store.remove(file)).await,
            Self::Rest(store) => with_timeout(REQUEST_TIMEOUT, store.remove(file)).await,
        };
        if_exists(removed).map(drop)
    }

    /// Makes a repository ready for uploads, and deletes those that were interrupted.
    pub(super) async fn prepare(&self, repository: &str) -> Result<(), PlaceError> {
        let cleaned = match self {
            Self::Folder(store) => store
                .perform(FolderAction::RemoveUnfinished { repository: repository.into() })
                .await
                .map(drop),
            Self::Sftp(store) => with_timeout(REQUEST_TIMEOUT, store.remove_unfinished(repository)).await,
            Self::Bucket(_) => Ok(()),
            Self::Rest(store) => {
                return if_exists(with_timeout(REQUEST_TIMEOUT, store.create(repository)).await).map(drop);
            }
        };

        // What stays only takes room. If the place itself is broken, the upload that follows says so.
        if let Err(error) = if_exists(cleaned) {
            tracing::warn!(repository, "can't delete interrupted uploads at a place for backups: {error}");
        }
        Ok(())
    }

    /// Returns the free space, or `None` if the place does not report it.
    pub async fn free_bytes(&self) -> Result<Option<u64>, PlaceError> {
        match self {
            Self::Folder(store) => {
                let free = store.perform(FolderAction::FreeBytes).await?.size;
                Ok((free < u64::MAX).then_some(free))
            }
            Self::Sftp(store) => with_timeout(REQUEST_TIMEOUT, store.free_bytes()).await,
            Self::Bucket(_) | Self::Rest(_) => Ok(None),
        }
    }

    pub(super) async fn is_append_only(&self, repository: &str) -> Result<bool, PlaceError> {
        match self {
            Self::Rest(store) => with_timeout(REQUEST_TIMEOUT, store.is_append_only(repository)).await,
            Self::Folder(_) | Self::Sftp(_) | Self::Bucket(_) => Ok(false),
        }
    }

    /// Whether the place is a bucket in which deleted files stay as old versions.
    pub async fn keeps_versions(&self) -> Result<bool, PlaceError> {
        match self {
            Self::Bucket(store) => with_timeout(REQUEST_TIMEOUT, store.keeps_versions()).await,
            Self::Folder(_) | Self::Sftp(_) | Self::Rest(_) => Ok(false),
        }
    }

    /// Stores a small file under its hash.
    pub(super) async fn put(
        &self,
        repository: &str,
        kind: BlobKind,
        content: Vec<u8>,
    ) -> Result<RepositoryFile, PlaceError> {
        let file = RepositoryFile::blob(repository, kind, BlobName::of(&content));
        let size = content.len() as u64;
        with_timeout(LONG_TIMEOUT, self.write(&file, size, stream::iter([Ok(content.into())]).boxed()))
            .await?;
        Ok(file)
    }

    /// Returns the files of a folder, each with its statement unless it is damaged. A claim has two copies, which
    /// differ by a final newline; once one is read intact, the other is skipped.
    pub(super) async fn statements(
        &self,
        repository: &str,
        kind: BlobKind,
    ) -> Result<Vec<(RepositoryFile, Option<SignedStatement>)>, PlaceError> {
        let mut all = Vec::new();
        let mut spare_copies = Vec::new();
        for (name, size) in self.list(repository, kind).await? {
            if spare_copies.contains(&name) {
                continue;
            }

            let file = RepositoryFile::blob(repository, kind, name);
            let content = match async { http::whole(self.read(&file, 0..size).await?).await }.await {
                Err(PlaceError::Unreadable) => Vec::new(),
                Err(PlaceError::NotFound) => {
                    return Err(PlaceError::failed("another task has just changed it"));
                }
                content => content?,
            };

            if BlobName::of(&content) != name {
                all.push((file, None));
                continue;
            }

            let text = content.trim_ascii_end();
            spare_copies.extend([BlobName::of(text), BlobName::of(&[text, b"\n"].concat())]);
            all.push((file, serde_json::from_slice(&content).ok()));
        }
        Ok(all)
    }
}

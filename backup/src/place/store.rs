//! What all kinds of place can do with files. A file appears complete or not at all.

use super::bucket::Bucket;
use super::error::{PlaceError, if_there, within};
use super::files::{NamesAndSizes, Pieces, RepositoryFile};
use super::folder::FolderStore;
use super::folder_access::FolderAction;
use super::http::{self, HttpClient, SILENCE};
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

/// For the list of all packs, and for a head, which names them.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

pub enum Store {
    Folder(FolderStore),
    Sftp(SftpFolder),
    Bucket(Box<Bucket>),
    Rest(RestServer),
}

impl Store {
    /// A folder is looked for on this machine.
    pub async fn of(place: &BackupPlaceSpec, password: Option<Secret>) -> Result<Self, PlaceError> {
        Self::with_resolver(place, password, None).await
    }

    /// The resolver finds a bucket or a rest-server.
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
                Self::Bucket(
                    Bucket::new(client, (key_id, endpoint, region.as_deref()), path, password).into(),
                )
            }
            PlaceKind::Rest { user, url } => Self::Rest(RestServer::new(
                HttpClient::to(place, resolver).await?,
                url,
                user.clone().zip(Some(password)),
            )),
        })
    }

    /// A folder that does not exist is empty.
    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let listed = within(if kind == BlobKind::Data { LONG_TIMEOUT } else { SILENCE }, async {
            match self {
                Self::Folder(it) => {
                    Ok(it.ask(FolderAction::List { repository: repository.into(), kind }).await?.listed)
                }
                Self::Sftp(it) => it.list(repository, kind).await,
                Self::Bucket(it) => it.list(repository, kind).await,
                Self::Rest(it) => it.list(repository, kind).await,
            }
        });
        if_there(listed.await).map(Option::unwrap_or_default)
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        match self {
            Self::Folder(it) => Ok(it.ask(FolderAction::Size(file.clone())).await?.size),
            Self::Sftp(it) => within(SILENCE, it.size(file)).await,
            Self::Bucket(it) => within(LONG_TIMEOUT, it.size(file)).await,
            Self::Rest(it) => within(SILENCE, it.size(file)).await,
        }
    }

    pub(super) async fn read(&self, file: &RepositoryFile, range: Range<u64>) -> Result<Pieces, PlaceError> {
        match self {
            _ if range.is_empty() => Ok(stream::empty().boxed()),
            Self::Folder(it) => Ok(it.read(file, range)),
            Self::Sftp(it) => within(SILENCE, it.read(file, range)).await,
            // It fetches a head as a whole.
            Self::Bucket(it) if file.blob.is_some_and(|(kind, _)| kind == BlobKind::Locks) => {
                within(LONG_TIMEOUT, it.read(file, range)).await
            }
            Self::Bucket(it) => within(SILENCE, it.read(file, range)).await,
            Self::Rest(it) => within(SILENCE, it.read(file, range)).await,
        }
    }

    /// It has no timeout: restic is stopped when it makes no progress.
    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        pieces: Pieces,
    ) -> Result<(), PlaceError> {
        match self {
            Self::Folder(it) => it.write(file, pieces).await,
            Self::Sftp(it) => it.write(file, size, pieces).await,
            Self::Bucket(it) => it.write(file, size, pieces).await,
            Self::Rest(it) => it.write(file, size, pieces).await,
        }
    }

    pub(super) async fn remove(&self, file: &RepositoryFile) -> Result<(), PlaceError> {
        let removed = match self {
            Self::Folder(it) => it.ask(FolderAction::Remove(file.clone())).await.map(drop),
            Self::Sftp(it) => within(SILENCE, it.remove(&file.path())).await,
            Self::Bucket(it) => within(SILENCE, it.remove(file)).await,
            Self::Rest(it) => within(SILENCE, it.remove(file)).await,
        };
        if_there(removed).map(drop)
    }

    /// Makes a repository ready for uploads, and deletes those that were interrupted.
    pub(super) async fn prepare(&self, repository: &str) -> Result<(), PlaceError> {
        let cleaned = match self {
            Self::Folder(it) => {
                it.ask(FolderAction::RemoveUnfinished { repository: repository.into() }).await.map(drop)
            }
            Self::Sftp(it) => within(SILENCE, it.remove_unfinished(repository)).await,
            Self::Bucket(_) => Ok(()),
            Self::Rest(it) => return if_there(within(SILENCE, it.create(repository)).await).map(drop),
        };

        // What stays only takes room. If the place itself is broken, the upload that follows says so.
        if let Err(error) = if_there(cleaned) {
            tracing::warn!(repository, "can't delete interrupted uploads at a place for backups: {error}");
        }
        Ok(())
    }

    /// `None`: the place does not tell.
    pub async fn free_bytes(&self) -> Result<Option<u64>, PlaceError> {
        match self {
            Self::Folder(it) => {
                Ok(Some(it.ask(FolderAction::FreeBytes).await?.size).filter(|free| *free < u64::MAX))
            }
            Self::Sftp(it) => within(SILENCE, it.free_bytes()).await,
            Self::Bucket(_) | Self::Rest(_) => Ok(None),
        }
    }

    pub(super) async fn is_append_only(&self, repository: &str) -> Result<bool, PlaceError> {
        match self {
            Self::Rest(it) => within(SILENCE, it.is_append_only(repository)).await,
            Self::Folder(_) | Self::Sftp(_) | Self::Bucket(_) => Ok(false),
        }
    }

    /// Whether it is a bucket in which deleted files stay as old versions.
    pub async fn keeps_versions(&self) -> Result<bool, PlaceError> {
        match self {
            Self::Bucket(it) => within(SILENCE, it.keeps_versions()).await,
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
        within(LONG_TIMEOUT, self.write(&file, size, stream::iter([Ok(content.into())]).boxed())).await?;
        Ok(file)
    }

    /// The files of a folder, each with the statement in it unless it is damaged. Of the two copies of a claim, which
    /// differ by a final newline, one intact one is enough.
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

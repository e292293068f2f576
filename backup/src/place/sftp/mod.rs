//! A place on an SFTP server. Such a server may allow only ten connections, so all tasks of a radiator share two: one
//! for large uploads, and one for the other requests, which would wait behind those on a slow line.

mod connection;
mod packet;
mod ssh;

pub(super) use ssh::SshLogin;

use super::error::{PlaceError, if_exists};
use super::files::{
    ChunkStream, NamesAndSizes, RepositoryFile, TOP, is_pack_folder, is_upload, unfinished_folder,
};
use crate::vault::{BlobKind, BlobName};
use bytes::{Bytes, BytesMut};
use connection::{Handle, SftpConnection};
use futures::{StreamExt, TryStreamExt, stream};
use packet::{
    Attributes, FOR_NEW_FILE, FOR_READING, FSYNC, Operation, POSIX_RENAME, Request, STATVFS, malformed,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

/// The size of one read or write, in bytes. Every server accepts that many.
const TRANSFER_BYTES: usize = 32 << 10;
/// How many reads or writes of one file may be on their way.
const CONCURRENT_TRANSFERS_MAX: usize = 32;
const CONCURRENT_LISTS_MAX: usize = 16;
/// The largest upload that uses the connection for requests, in bytes.
const SMALL_UPLOAD_MAX: u64 = 256 << 10;

/// The servers that some task uses.
static SERVERS: Mutex<Vec<Weak<SharedServer>>> = Mutex::new(Vec::new());

struct SharedServer {
    login: SshLogin,
    for_requests: SharedConnection,
    for_large_uploads: SharedConnection,
}

#[derive(Default)]
struct SharedConnection(tokio::sync::Mutex<Option<Arc<SftpConnection>>>);

impl SharedConnection {
    /// Returns the connection. It is opened when it is first needed, and again after it has ended.
    async fn get(&self, login: &SshLogin) -> Result<Arc<SftpConnection>, PlaceError> {
        let mut current = self.0.lock().await;
        match &*current {
            Some(connection) if connection.is_open() => Ok(connection.clone()),
            _ => Ok(current.insert(Arc::new(SftpConnection::open(login).await?)).clone()),
        }
    }
}

pub struct SftpFolder {
    server: Arc<SharedServer>,
    /// The folder with all repositories.
    top: String,
}

impl SftpFolder {
    pub(super) fn new(login: SshLogin, path: &str) -> Self {
        let mut servers = SERVERS.lock();
        servers.retain(|server| server.strong_count() > 0);

        let known = servers.iter().filter_map(Weak::upgrade).find(|server| server.login == login);
        let server = known.unwrap_or_else(|| {
            let server = Arc::new(SharedServer {
                login,
                for_requests: Default::default(),
                for_large_uploads: Default::default(),
            });
            servers.push(Arc::downgrade(&server));
            server
        });
        Self { server, top: Path::new(path).join(TOP).display().to_string() }
    }

    async fn connection(&self) -> Result<Arc<SftpConnection>, PlaceError> {
        self.server.for_requests.get(&self.server.login).await
    }

    fn path(&self, below: &str) -> String {
        format!("{}/{below}", self.top)
    }

    /// Lists the names in a folder, with their attributes.
    async fn entries(&self, folder: &str) -> Result<Vec<(String, Attributes)>, PlaceError> {
        let connection = self.connection().await?;
        let handle = connection.handle(Request::new(Operation::OpenFolder).string(self.path(folder))).await?;

        let mut entries = Vec::new();
        while let Some(mut response) = connection.call_for_more(handle.request(Operation::ReadFolder)).await?
        {
            for _ in 0..response.u32()? {
                let name = String::from_utf8_lossy(&response.string()?).into_owned();
                let _line_of_ls = response.string()?;
                entries.push((name, response.attributes()?));
            }
        }
        Ok(entries)
    }

    /// Lists the files in a folder that are named like ours and begin with `prefix`.
    async fn blobs_in(&self, folder: &str, prefix: &str) -> Result<NamesAndSizes, PlaceError> {
        let entries = self.entries(folder).await?.into_iter();
        let files = entries.filter(|(name, attributes)| name.starts_with(prefix) && !attributes.is_folder);
        Ok(files.filter_map(|(name, attributes)| Some((BlobName::parse(&name)?, attributes.size?))).collect())
    }

    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let folder = &format!("{repository}/{}", kind.as_str());
        if kind != BlobKind::Data {
            return self.blobs_in(folder, "").await;
        }

        let names = self.entries(folder).await?.into_iter().map(|(name, _)| name);
        let pack_folders = Vec::from_iter(names.filter(|name| is_pack_folder(name)));
        let packs_in = |name: String| async move {
            if_exists(self.blobs_in(&format!("{folder}/{name}"), &name).await).map(Option::unwrap_or_default)
        };
        stream::iter(pack_folders).map(packs_in).buffer_unordered(CONCURRENT_LISTS_MAX).try_concat().await
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let stat = Request::new(Operation::Stat).string(self.path(&file.path()));
        self.connection().await?.call(stat).await?.attributes()?.size.ok_or_else(malformed)
    }

    pub(super) async fn read(
        &self,
        file: &RepositoryFile,
        range: Range<u64>,
    ) -> Result<ChunkStream, PlaceError> {
        let open =
            Request::new(Operation::Open).string(self.path(&file.path())).u32(FOR_READING).no_attributes();
        let handle = Arc::new(self.connection().await?.handle(open).await?);

        let end = range.end;
        let chunk =
            move |offset: u64| read_chunk(handle.clone(), offset..end.min(offset + TRANSFER_BYTES as u64));
        Ok(stream::iter(range.step_by(TRANSFER_BYTES)).map(chunk).buffered(CONCURRENT_TRANSFERS_MAX).boxed())
    }

    /// Uploads a file, which gets its name only once it is complete.
    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        let SharedServer { login, for_requests, for_large_uploads } = &*self.server;
        let shared = if size > SMALL_UPLOAD_MAX { for_large_uploads } else { for_requests };
        let connection = shared.get(login).await?;
        let unfinished = self.path(&unfinished_folder(&file.repository));
        let upload = format!("{unfinished}/{:032x}", rand::random::<u128>());

        let create = || {
            connection.handle(Request::new(Operation::Open).string(&upload).u32(FOR_NEW_FILE).no_attributes())
        };
        let handle = match create().await {
            Ok(handle) => handle,
            Err(_) => {
                make_folder(&connection, &unfinished).await?;
                create().await?
            }
        };
        write_all(handle, chunks).await?;

        self.rename_upload(&upload, file, size).await?;
        self.sync_folder(&file.folder()).await
    }

    async fn rename_upload(&self, upload: &str, file: &RepositoryFile, size: u64) -> Result<(), PlaceError> {
        let connection = self.connection().await?;
        let target = self.path(&file.path());
        let rename = |request: Request| connection.call(request.string(upload).string(&target));
        let best_rename = || {
            if connection.offers(POSIX_RENAME) {
                Request::extended(POSIX_RENAME)
            } else {
                Request::new(Operation::Rename)
            }
        };

        if rename(best_rename()).await.is_ok() {
            return Ok(());
        }
        make_folder(&connection, &self.path(&file.folder())).await?;
        if rename(best_rename()).await.is_ok() {
            return Ok(());
        }

        // The plain rename replaces no file. A file of this name and size is the same, as after a lost response.
        match if_exists(self.size(file).await)? {
            Some(stored_size) if stored_size == size => {
                return connection.call(Request::new(Operation::Remove).string(upload)).await.map(drop);
            }
            Some(_) => self.remove(&file.path()).await?,
            None => {}
        }
        rename(Request::new(Operation::Rename)).await.map(drop)
    }

    /// Has a new name written to the disk. SFTP has no request for that, but OpenSSH opens a folder like a file.
    async fn sync_folder(&self, folder: &str) -> Result<(), PlaceError> {
        let connection = self.connection().await?;
        if !connection.offers(FSYNC) {
            return Ok(());
        }

        let open = Request::new(Operation::Open).string(self.path(folder)).u32(FOR_READING).no_attributes();
        match async { sync(&connection.handle(open).await?).await }.await {
            Err(refusal) if connection.is_open() => {
                tracing::debug!(folder, "an SFTP server can't sync a folder: {refusal}");
                Ok(())
            }
            synced => synced,
        }
    }

    pub(super) async fn remove(&self, path: &str) -> Result<(), PlaceError> {
        self.connection().await?.call(Request::new(Operation::Remove).string(self.path(path))).await.map(drop)
    }

    pub(super) async fn remove_unfinished(&self, repository: &str) -> Result<(), PlaceError> {
        let folder = unfinished_folder(repository);
        let mut outcome = Ok(());
        for (name, attributes) in self.entries(&folder).await? {
            if is_upload(&name) && !attributes.is_folder {
                outcome = outcome.and(self.remove(&format!("{folder}/{name}")).await);
            }
        }
        outcome
    }

    /// Returns the free space, or `None` if the server does not report it.
    pub(super) async fn free_bytes(&self) -> Result<Option<u64>, PlaceError> {
        let connection = self.connection().await?;
        if !connection.offers(STATVFS) {
            return Ok(None);
        }
        let Ok(mut response) = connection.call(Request::extended(STATVFS).string(&self.top)).await else {
            return Ok(None);
        };

        let _block_size = response.u64();
        let fragment_size = response.u64();
        let blocks = response.u64();
        let _free_for_root = response.u64();
        let free = response.u64();
        Ok(if blocks? == 0 { None } else { Some(free?.saturating_mul(fragment_size?)) })
    }
}

/// Reads a range of a file. This may take several requests, since a server may return less than was requested.
async fn read_chunk(file: Arc<Handle>, range: Range<u64>) -> Result<Bytes, PlaceError> {
    let mut content = BytesMut::new();
    let mut offset = range.start;
    while offset < range.end {
        let request = file.request(Operation::Read).u64(offset).u32((range.end - offset) as u32);
        let response = file.connection.call_for_more(request).await?;
        let chunk = response.ok_or(PlaceError::Unreadable)?.string()?;
        if chunk.is_empty() {
            return Err(malformed());
        }
        offset += chunk.len() as u64;
        content.extend_from_slice(&chunk);
    }
    Ok(content.freeze())
}

/// Fills a new file, has it written to the disk if the server can be asked to, and closes it.
async fn write_all(file: Handle, mut chunks: ChunkStream) -> Result<(), PlaceError> {
    let connection = file.connection.clone();
    let mut pending = VecDeque::new();
    let mut offset = 0;
    while let Some(chunk) = chunks.try_next().await? {
        for part in chunk.chunks(TRANSFER_BYTES) {
            let write = file.request(Operation::Write).u64(offset).string(part);
            pending.push_back(connection.send_write(write).await?);
            offset += part.len() as u64;

            if pending.len() >= CONCURRENT_TRANSFERS_MAX
                && let Some(oldest) = pending.pop_front()
            {
                connection.wait_for(oldest).await?.ok_or_else(malformed)?;
            }
        }
    }

    for write in pending {
        connection.wait_for(write).await?.ok_or_else(malformed)?;
    }

    if connection.offers(FSYNC) {
        match sync(&file).await {
            // A server may offer what its settings or its file system then refuse.
            Err(PlaceError::Denied(_) | PlaceError::Unsupported) => {}
            synced => synced?,
        }
    }
    file.close().await
}

async fn sync(handle: &Handle) -> Result<(), PlaceError> {
    handle.connection.call(Request::extended(FSYNC).string(handle.name())).await.map(drop)
}

/// Makes a folder, and those above it that are missing.
async fn make_folder(connection: &SftpConnection, path: &str) -> Result<(), PlaceError> {
    let exists = |path: String| async move {
        if_exists(connection.call(Request::new(Operation::Stat).string(path)).await)
            .map(|found| found.is_some())
    };

    let mut missing = Vec::new();
    let folders = Path::new(path).ancestors().filter(|folder| folder.file_name().is_some());
    for folder in Vec::from_iter(folders.map(|folder| folder.display().to_string())) {
        if exists(folder.clone()).await? {
            break;
        }
        missing.push(folder);
    }

    for folder in missing.into_iter().rev() {
        let made = connection.call(Request::new(Operation::MakeFolder).string(&folder).no_attributes()).await;
        // Another upload may have been faster.
        if made.is_err() && !exists(folder).await? {
            return made.map(drop);
        }
    }
    Ok(())
}

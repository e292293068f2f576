//! A place on an SFTP server. Such a server may allow only ten connections, so all tasks of a radiator share two: one
//! for large uploads, and one for the other requests, which would wait behind those on a slow line.

mod connection;
mod packet;
mod ssh;

pub(super) use ssh::SshLogin;

use super::error::{PlaceError, if_there};
use super::files::{
    NamesAndSizes, Pieces, RepositoryFile, TOP, is_pack_folder, is_upload, unfinished_folder,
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

/// The bytes of one read or write. Every server takes that many.
const CHUNK: usize = 32 << 10;
/// How many reads or writes of one file may be on their way.
const CHUNKS_AT_ONCE: usize = 32;
const FOLDERS_AT_ONCE: usize = 16;
/// In bytes.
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
    /// It is opened when it is first needed, and again after it has ended.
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

    /// The names in a folder, with what each is.
    async fn entries(&self, folder: &str) -> Result<Vec<(String, Attributes)>, PlaceError> {
        let connection = self.connection().await?;
        let handle = connection.handle(Request::new(Operation::OpenFolder).string(self.path(folder))).await?;

        let mut entries = Vec::new();
        while let Some(mut answer) = connection.ask_for_more(handle.request(Operation::ReadFolder)).await? {
            for _ in 0..answer.u32()? {
                let name = String::from_utf8_lossy(&answer.string()?).into_owned();
                let _line_of_ls = answer.string()?;
                entries.push((name, answer.attributes()?));
            }
        }
        Ok(entries)
    }

    /// The files in a folder that are named like ours and begin with `prefix`.
    async fn blobs_in(&self, folder: &str, prefix: &str) -> Result<NamesAndSizes, PlaceError> {
        let entries = self.entries(folder).await?.into_iter();
        let files = entries.filter(|(name, about)| name.starts_with(prefix) && !about.is_folder);
        Ok(files.filter_map(|(name, about)| Some((BlobName::read(&name)?, about.size?))).collect())
    }

    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let folder = &format!("{repository}/{}", kind.as_str());
        if kind != BlobKind::Data {
            return self.blobs_in(folder, "").await;
        }

        let names = self.entries(folder).await?.into_iter().map(|(name, _)| name);
        let pack_folders = Vec::from_iter(names.filter(|name| is_pack_folder(name)));
        let packs_in = |name: String| async move {
            if_there(self.blobs_in(&format!("{folder}/{name}"), &name).await).map(Option::unwrap_or_default)
        };
        stream::iter(pack_folders).map(packs_in).buffer_unordered(FOLDERS_AT_ONCE).try_concat().await
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let stat = Request::new(Operation::Stat).string(self.path(&file.path()));
        self.connection().await?.ask(stat).await?.attributes()?.size.ok_or_else(malformed)
    }

    pub(super) async fn read(&self, file: &RepositoryFile, range: Range<u64>) -> Result<Pieces, PlaceError> {
        let open =
            Request::new(Operation::Open).string(self.path(&file.path())).u32(FOR_READING).no_attributes();
        let handle = Arc::new(self.connection().await?.handle(open).await?);

        let end = range.end;
        let chunk = move |offset: u64| read_chunk(handle.clone(), offset..end.min(offset + CHUNK as u64));
        Ok(stream::iter(range.step_by(CHUNK)).map(chunk).buffered(CHUNKS_AT_ONCE).boxed())
    }

    /// The file gets its name only once it is complete.
    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        pieces: Pieces,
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
        write_all(handle, pieces).await?;

        self.give_name(&upload, file, size).await?;
        self.sync_folder(&file.folder()).await
    }

    async fn give_name(&self, upload: &str, file: &RepositoryFile, size: u64) -> Result<(), PlaceError> {
        let connection = self.connection().await?;
        let target = self.path(&file.path());
        let rename = |request: Request| connection.ask(request.string(upload).string(&target));
        let best = || {
            if connection.offers(POSIX_RENAME) {
                Request::extended(POSIX_RENAME)
            } else {
                Request::new(Operation::Rename)
            }
        };

        if rename(best()).await.is_ok() {
            return Ok(());
        }
        make_folder(&connection, &self.path(&file.folder())).await?;
        if rename(best()).await.is_ok() {
            return Ok(());
        }

        // The plain rename replaces no file. One of the same name and size is the same, as after a lost answer.
        match if_there(self.size(file).await)? {
            Some(there) if there == size => {
                return connection.ask(Request::new(Operation::Remove).string(upload)).await.map(drop);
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
        self.connection().await?.ask(Request::new(Operation::Remove).string(self.path(path))).await.map(drop)
    }

    pub(super) async fn remove_unfinished(&self, repository: &str) -> Result<(), PlaceError> {
        let folder = unfinished_folder(repository);
        let mut outcome = Ok(());
        for (name, about) in self.entries(&folder).await? {
            if is_upload(&name) && !about.is_folder {
                outcome = outcome.and(self.remove(&format!("{folder}/{name}")).await);
            }
        }
        outcome
    }

    /// Not every server tells that.
    pub(super) async fn free_bytes(&self) -> Result<Option<u64>, PlaceError> {
        let connection = self.connection().await?;
        if !connection.offers(STATVFS) {
            return Ok(None);
        }
        let Ok(mut answer) = connection.ask(Request::extended(STATVFS).string(&self.top)).await else {
            return Ok(None);
        };

        let [_block_size, fragment_size, blocks, _free_for_root, free] =
            std::array::from_fn(|_| answer.u64());
        Ok(if blocks? == 0 { None } else { Some(free?.saturating_mul(fragment_size?)) })
    }
}

/// A server may return less than it was asked for.
async fn read_chunk(file: Arc<Handle>, range: Range<u64>) -> Result<Bytes, PlaceError> {
    let mut content = BytesMut::new();
    let mut offset = range.start;
    while offset < range.end {
        let request = file.request(Operation::Read).u64(offset).u32((range.end - offset) as u32);
        let answer = file.connection.ask_for_more(request).await?;
        let piece = answer.ok_or(PlaceError::Unreadable)?.string()?;
        if piece.is_empty() {
            return Err(malformed());
        }
        offset += piece.len() as u64;
        content.extend_from_slice(&piece);
    }
    Ok(content.freeze())
}

/// Fills a new file, has it written to the disk if the server can be asked to, and closes it.
async fn write_all(file: Handle, mut pieces: Pieces) -> Result<(), PlaceError> {
    let connection = file.connection.clone();
    let mut unanswered = VecDeque::new();
    let mut offset = 0;
    while let Some(piece) = pieces.try_next().await? {
        for chunk in piece.chunks(CHUNK) {
            let write = file.request(Operation::Write).u64(offset).string(chunk);
            unanswered.push_back(connection.send_write(write).await?);
            offset += chunk.len() as u64;

            if unanswered.len() >= CHUNKS_AT_ONCE
                && let Some(oldest) = unanswered.pop_front()
            {
                connection.answer(oldest).await?.ok_or_else(malformed)?;
            }
        }
    }
    for write in unanswered {
        connection.answer(write).await?.ok_or_else(malformed)?;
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
    handle.connection.ask(Request::extended(FSYNC).string(handle.name())).await.map(drop)
}

/// Makes a folder, and those above it that are missing.
async fn make_folder(connection: &SftpConnection, path: &str) -> Result<(), PlaceError> {
    let exists = |path: String| async move {
        if_there(connection.ask(Request::new(Operation::Stat).string(path)).await)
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
        let made = connection.ask(Request::new(Operation::MakeFolder).string(&folder).no_attributes()).await;
        // Another upload may have been faster.
        if made.is_err() && !exists(folder).await? {
            return made.map(drop);
        }
    }
    Ok(())
}

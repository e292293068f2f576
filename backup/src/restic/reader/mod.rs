//! Reads the folders and blobs of a repository that restic has written. restic opens the repository and hands over its
//! master key; everything that is returned here was authenticated and matches its hash.

mod connection;
mod index;
mod master_key;
mod proof;
mod salvage;
mod tree;
mod writer;

pub(crate) use index::Location;
pub(super) use master_key::MasterKey;
pub(crate) use salvage::SalvagedTree;
pub(crate) use tree::{Entry, EntryKind};

use super::error::ResticError;
use super::repository::Repository;
use super::stall_detector::ResticTimeouts;
use crate::vault::BlobName;
use connection::{Connection, Route};
use index::Index;
use serde::Deserialize;
use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file::remove_if_there;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// The priority of the threads that read. It is that of any ordinary program, since a person waits for them. The
/// daemon's is higher.
const NICE: i32 = 0;
/// How many downloads from one vault run at the same time. restic makes as many.
const CONNECTIONS_MAX: usize = 5;
/// The largest index file that is read, in bytes; restic writes a few MiB.
const INDEX_MAX: u64 = 256 << 20;

/// An open repository. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    repository: Repository,
    timeouts: ResticTimeouts,
    key: Arc<MasterKey>,
    index: Arc<Index>,
    /// Folder for index files and for packs with folders, encrypted as they are in the vault.
    cache: PathBuf,
    /// restic's cache of this repository, which is searched first and never written.
    restic_cache: Option<PathBuf>,
    /// Further repositories, for the blobs that this one lacks.
    others: Vec<Reader>,
}

impl Reader {
    /// A reader with an empty index. `master_key` is the output of `restic cat masterkey`.
    pub(super) fn new(
        repository: &Repository,
        master_key: &str,
        cache: &Path,
        timeouts: ResticTimeouts,
    ) -> Result<Self, ResticError> {
        let key = MasterKey::parse(master_key);
        Ok(Self {
            repository: repository.clone(),
            timeouts,
            key: Arc::new(key.ok_or_else(|| ResticError::Unreadable("it printed no master key".into()))?),
            index: Arc::default(),
            cache: cache.to_owned(),
            restic_cache: None,
            others: Vec::new(),
        })
    }

    /// Makes the reader take what it can from restic's caches in the folder `caches`.
    pub(super) async fn with_restic_cache(self, caches: &Path) -> Result<Self, ResticError> {
        let id = self.on_own_thread(ReadSession::repository_id).await?;
        Ok(Self { restic_cache: Some(caches.join(id.to_string())), ..self })
    }

    /// Loads the index files that the repository has now, and skips damaged ones. The wanted snapshot may need nothing
    /// from them, and otherwise its blobs are reported as missing.
    pub(super) async fn with_present_index(self) -> Result<Self, ResticError> {
        let files = self.on_own_thread(|session| session.connection.list_index(&session.route)).await?;
        let (index, damage) = self.on_own_thread(move |session| session.load_index(&files)).await?;
        for error in damage {
            tracing::warn!(%error, "an index file is left out");
        }
        Ok(Self { index: Arc::new(index), ..self })
    }

    /// Loads these index files, given with their sizes. Fails if one is damaged.
    pub(super) async fn with_whole_index(self, files: Vec<(BlobName, u64)>) -> Result<Self, ResticError> {
        let (index, mut damage) = self.on_own_thread(move |session| session.load_index(&files)).await?;
        match damage.pop() {
            Some(error) => Err(error),
            None => Ok(Self { index: Arc::new(index), ..self }),
        }
    }

    /// Reads several repositories as one. A blob has the same name in each of them.
    pub fn joined(self, others: Vec<Self>) -> Self {
        Self { others, ..self }
    }

    fn session(&self, wanted: &watch::Receiver<()>) -> ReadSession {
        let repository = self.repository.clone();
        let timeouts = self.timeouts;
        let route = Route { repository, timeouts, runtime: Handle::current(), wanted: wanted.clone() };
        let others = self.others.iter().map(|other| other.session(wanted)).collect();
        ReadSession { reader: self.clone(), route, connection: Connection::default(), others }
    }

    /// Does work that blocks on a thread of normal priority. If the future is dropped, the work's next read fails.
    pub(crate) async fn on_own_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ReadSession) -> Result<T, ResticError> + Send + 'static,
    ) -> Result<T, ResticError> {
        let (_wanted_while_this_lives, wanted) = watch::channel(());
        let mut session = self.session(&wanted);
        let (result_sender, result) = oneshot::channel();

        let started = std::thread::Builder::new().name("restore".into()).spawn(move || {
            // On Linux this affects only the calling thread, and the threads that it starts.
            if let Err(error) = rustix::process::setpriority_process(None, NICE) {
                tracing::debug!(%error, "can't set the priority of a restore");
            }
            // The receiver may be gone, if nobody waits for the result any more.
            drop(result_sender.send(work(&mut session)));
        });
        started.map_err(|e| ResticError::Io("another thread".into(), e))?;

        result
            .await
            .map_err(|_| ResticError::Unreadable("reading the repository ended unexpectedly".into()))?
    }
}

/// One thread's access to a repository. Its methods block.
pub(crate) struct ReadSession {
    reader: Reader,
    route: Route,
    connection: Connection,
    others: Vec<ReadSession>,
}

impl ReadSession {
    /// Returns a session on the same repositories, for another thread.
    pub fn another(&self) -> Self {
        let others = self.others.iter().map(Self::another).collect();
        Self {
            reader: self.reader.clone(),
            route: self.route.clone(),
            connection: Connection::default(),
            others,
        }
    }

    /// How many downloads should run at the same time. Each needs memory for its largest blob.
    pub fn downloads_at_once(&self) -> usize {
        let is_spread = self.route.repository.folder.is_spread();
        let own = if is_spread { crate::vault::spread_format::READS_AT_ONCE } else { CONNECTIONS_MAX };
        self.others.iter().map(Self::downloads_at_once).fold(own, usize::min)
    }

    /// Fails once the result is no longer needed.
    pub fn ensure_wanted(&self) -> Result<(), ResticError> {
        self.route.ensure_wanted()
    }

    /// Where a blob is stored.
    pub fn locate(&self, id: BlobName) -> Result<Location, ResticError> {
        let mut all = std::iter::once(self).chain(&self.others);
        all.find_map(|session| session.reader.index.copies(id).first().copied())
            .ok_or_else(|| not_indexed_error(id))
    }

    /// The entries of a folder.
    pub fn tree(&mut self, id: BlobName) -> Result<Vec<Entry>, ResticError> {
        let json = self.tree_json(id)?;
        tree::parse(&json).map_err(|e| ResticError::Damaged(format!("folder {} is invalid: {e}", id.short())))
    }

    fn tree_json(&mut self, id: BlobName) -> Result<Vec<u8>, ResticError> {
        self.ensure_wanted()?;
        self.read_any_copy(id, |session, location| {
            let pack = session.reader.index.pack_of(location);
            let length = session.reader.index.tree_end(pack).ok_or_else(|| not_indexed_error(id))?;
            session.cached("data", pack, length, |session, file| {
                let mut stored = vec![0; location.length as usize];
                file.read_exact_at(&mut stored, location.offset.into()).ok()?;
                session.reader.decode(location, &mut stored)
            })
        })
    }

    /// The content of a blob, from any copy of it that is intact.
    pub fn blob(&mut self, id: BlobName) -> Result<Vec<u8>, ResticError> {
        self.read_any_copy(id, |session, location| {
            let mut blob = Vec::new();
            session.download_own_blobs(&[*location], |_, content| {
                blob = content;
                Ok(())
            })?;
            Ok(blob)
        })
    }

    /// Downloads blobs of one pack with one request, and passes on the position in `run` and the content of each. They
    /// must be in the order of their offsets and must not overlap.
    pub fn blobs(
        &mut self,
        run: &[Location],
        mut each: impl FnMut(usize, Vec<u8>) -> Result<(), ResticError>,
    ) -> Result<(), ResticError> {
        // Each repository numbers its packs for itself, so a run may have blobs of several.
        let has = |session: &Self, blob: &Location| session.reader.index.copies(blob.id).contains(blob);
        let holder = |blob: &Location| {
            if has(self, blob) { None } else { self.others.iter().position(|other| has(other, blob)) }
        };
        let parts = run.chunk_by(|one, next| holder(one) == holder(next));
        let parts: Vec<_> = parts.map(|part| (holder(&part[0]), part)).collect();

        let mut done = 0;
        for (holder, part) in parts {
            let session = match holder {
                Some(other) => &mut self.others[other],
                None => &mut *self,
            };
            session.download_own_blobs(part, |position, content| each(done + position, content))?;
            done += part.len();
        }
        Ok(())
    }

    /// Like [`Self::blobs`], for blobs that are all in this session's own repository.
    fn download_own_blobs(
        &mut self,
        run: &[Location],
        mut each: impl FnMut(usize, Vec<u8>) -> Result<(), ResticError>,
    ) -> Result<(), ResticError> {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { return Ok(()) };
        let path = format!("data/{}", self.reader.index.pack_of(first));
        let mut offset = u64::from(first.offset);
        let mut download = self.connection.download(&self.route, path.clone(), offset..last.end());

        for (position, location) in run.iter().enumerate() {
            self.route.ensure_wanted()?;
            download.take((u64::from(location.offset) - offset) as usize)?;
            let content = self.reader.decode(location, &mut download.take(location.length as usize)?);
            each(position, content.ok_or_else(|| changed_error(&path))?)?;
            offset = location.end();
        }
        Ok(())
    }

    /// Tries `read` on each copy of a blob, in this repository and then in the others, until one is not damaged.
    fn read_any_copy(
        &mut self,
        id: BlobName,
        mut read: impl FnMut(&mut Self, &Location) -> Result<Vec<u8>, ResticError>,
    ) -> Result<Vec<u8>, ResticError> {
        let index = self.reader.index.clone();
        let mut damage = not_indexed_error(id);
        for location in index.copies(id) {
            match read(self, location) {
                Err(error @ ResticError::Damaged(_)) => damage = error,
                result => return result,
            }
        }

        for other in &mut self.others {
            for location in other.reader.index.clone().copies(id) {
                match read(other, location) {
                    Err(error @ ResticError::Damaged(_)) => damage = error,
                    result => return result,
                }
            }
        }
        Err(damage)
    }

    fn repository_id(&mut self) -> Result<BlobName, ResticError> {
        #[derive(Deserialize)]
        struct Config {
            id: BlobName,
        }

        let mut stored = self.connection.read_whole(&self.route, "config")?.to_vec();
        let config = self.reader.key.decrypt(&mut stored).and_then(index::parse_json::<Config>);
        Ok(config.ok_or_else(|| changed_error("config"))?.id)
    }

    /// Loads these index files. Also returns an error for each damaged file, which is left out.
    fn load_index(&mut self, files: &[(BlobName, u64)]) -> Result<(Index, Vec<ResticError>), ResticError> {
        let cache = self.reader.cache.clone();
        std::fs::create_dir_all(&cache).map_err(|e| ResticError::of_file(&cache, e))?;
        let mut index = Index::default();
        let mut damage = Vec::new();

        for &(name, size) in files.iter().filter(|(_, size)| *size <= INDEX_MAX) {
            self.ensure_wanted()?;
            let added = self.cached("index", name, size, |session, file| {
                let mut content = vec![0; size as usize];
                file.read_exact_at(&mut content, 0).ok()?;
                index.add(session.reader.key.decrypt(&mut content)?)
            });
            match added {
                Err(error @ ResticError::Damaged(_)) => damage.push(error),
                added => added?,
            }
        }

        index.sort();

        // A view of the past does not show which files the repository uses now.
        if self.reader.repository.as_of.is_none() {
            let listed: HashSet<BlobName> = files.iter().map(|(name, _)| *name).collect();
            let is_used = |name| listed.contains(&name) || index.tree_end(name).is_some();
            remove_unused(&cache, is_used).map_err(|e| ResticError::of_file(&cache, e))?;
        }
        Ok((index, damage))
    }

    /// Reads the first `length` bytes of a file of the repository from the cache. They are downloaded if they are not
    /// there, or if `read` can't use them: the cache is never synced.
    fn cached<T>(
        &mut self,
        kind: &str,
        name: BlobName,
        length: u64,
        mut read: impl FnMut(&Self, &File) -> Option<T>,
    ) -> Result<T, ResticError> {
        let name_text = name.to_string();
        let own_path = self.reader.cache.join(&name_text);
        let restic_path = self
            .reader
            .restic_cache
            .as_ref()
            .map(|dir| dir.join(kind).join(&name_text[..2]).join(&name_text));
        for cached in restic_path.iter().chain([&own_path]) {
            if let Some(value) = File::open(cached).ok().and_then(|file| read(self, &file)) {
                return Ok(value);
            }
        }

        let path = format!("{kind}/{name}");
        let content = self.connection.download(&self.route, path.clone(), 0..length).take(length as usize)?;

        // The file is not truncated: another reader may be writing the same bytes, or reading them.
        let failed = |e| ResticError::of_file(&own_path, e);
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&own_path)
            .map_err(failed)?;
        file.write_all_at(&content, 0).map_err(failed)?;
        read(self, &file).ok_or_else(|| changed_error(&path))
    }
}

impl Reader {
    /// Decrypts and decompresses a blob. Returns `None` if its content does not match its name.
    fn decode(&self, location: &Location, stored: &mut [u8]) -> Option<Vec<u8>> {
        let plain = self.key.decrypt(stored)?;
        let content = match location.uncompressed {
            0 => plain.to_vec(),
            length => index::decompress(plain, length as usize)?,
        };
        (content.len() as u64 == location.size() && BlobName::of(&content) == location.id).then_some(content)
    }
}

/// Deletes cached files that the repository no longer has.
fn remove_unused(cache: &Path, is_used: impl Fn(BlobName) -> bool) -> io::Result<()> {
    for entry in std::fs::read_dir(cache)? {
        let entry = entry?;
        if entry.file_name().to_str().and_then(BlobName::parse).is_some_and(|name| !is_used(name)) {
            remove_if_there(&entry.path())?;
        }
    }
    Ok(())
}

fn not_indexed_error(id: BlobName) -> ResticError {
    ResticError::Damaged(format!("no index has blob {}", id.short()))
}

fn changed_error(path: &str) -> ResticError {
    ResticError::Damaged(format!("{path} was changed"))
}

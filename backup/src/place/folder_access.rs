//! What the radiator with a backup disk does on it. Each request stands alone, so any radiator can send it, and the
//! disk can be unmounted between two. It needs nothing that exFAT or a network share lacks, and follows no link.

use super::error::{PlaceError, if_exists, with_timeout};
use super::files::{NamesAndSizes, RepositoryFile, TOP, is_pack_folder, is_upload, unfinished_folder};
use crate::vault::verification::is_damage;
use crate::vault::{BlobKind, BlobName};
use crate::volume_files::OpenFolder;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::durable_file::remove_if_there;
use tokio::sync::{Semaphore, oneshot};

/// How many bytes of a file travel in one request.
pub(super) const CHUNK_BYTES: u64 = 512 << 10;
/// The most threads that work on one folder, and so the most that a hanging share can block.
const THREADS_MAX: usize = 16;

static THREADS: Mutex<BTreeMap<PathBuf, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// The names and contents of the files that [`create_once`] has created here, and has not written yet.
static UNWRITTEN: Mutex<BTreeSet<(String, Vec<u8>)>> = Mutex::new(BTreeSet::new());

#[derive(Debug, Serialize, Deserialize)]
pub struct FolderRequest {
    /// The file by which the right disk is recognised.
    pub(super) claim: Option<RepositoryFile>,
    pub(super) action: FolderAction,
    /// The bytes to write.
    #[serde(skip)]
    pub content: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FolderAction {
    List {
        repository: String,
        kind: BlobKind,
    },
    Size(RepositoryFile),
    Read {
        file: RepositoryFile,
        offset: u64,
        length: u64,
    },
    /// Adds to the upload of that number. The last chunk gives the file its name.
    Write {
        file: RepositoryFile,
        upload: u64,
        offset: u64,
        is_last: bool,
    },
    Remove(RepositoryFile),
    RemoveUnfinished {
        repository: String,
    },
    FreeBytes,
    /// Creates a small file unless the server has it, and responds with what it contains.
    CreateOnce(RepositoryFile),
    Device,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FolderResponse {
    pub(super) listed: NamesAndSizes,
    pub(super) size: u64,
    /// The bytes that were read.
    #[serde(skip)]
    pub content: Bytes,
}

impl FolderRequest {
    /// How long a request may take. A slow USB stick needs this long to write restic's five packs.
    pub const TIMEOUT: Duration = Duration::from_secs(110);

    /// Carries the request out on this machine, at the place with that address.
    pub async fn carry_out(self, address: &str) -> Result<FolderResponse, PlaceError> {
        self.carry_out_in(Path::new(address).join(TOP)).await
    }

    pub(super) async fn carry_out_in(self, top: PathBuf) -> Result<FolderResponse, PlaceError> {
        let threads =
            THREADS.lock().entry(top.clone()).or_insert_with(|| Semaphore::new(THREADS_MAX).into()).clone();

        with_timeout(Self::TIMEOUT, async {
            let permit = threads.acquire_owned().await.map_err(PlaceError::failed)?;
            let (sender, receiver) = oneshot::channel();
            // This is not `spawn_blocking`, because the runtime would wait for that thread when the daemon ends.
            std::thread::Builder::new().spawn(move || {
                let _nobody_waits = sender.send(self.run(&top));
                drop(permit);
            })?;
            receiver.await.map_err(PlaceError::failed)?
        })
        .await
    }

    fn run(self, path: &Path) -> Result<FolderResponse, PlaceError> {
        let not_mounted = || PlaceError::NotMounted(path.parent().unwrap_or(path).display().to_string());
        let top = if_exists(OpenFolder::open(path).map_err(Into::into))?.ok_or_else(not_mounted)?;
        if let Some(claim) = &self.claim {
            if_exists(top.hold(claim.path()).map_err(Into::into))?.ok_or_else(not_mounted)?;
        }

        let mut response = FolderResponse::default();
        let folder = |path: String| top.folder(path)?.ok_or(PlaceError::NotFound);
        match self.action {
            FolderAction::List { repository, kind } => {
                response.listed = list(&folder(format!("{repository}/{}", kind.as_str()))?, kind)?;
            }
            FolderAction::Size(file) => response.size = top.hold(file.path())?.metadata.len(),
            FolderAction::Read { file, offset, length } => {
                let mut chunk = vec![0; length.min(CHUNK_BYTES) as usize];
                match top.file(file.path(), false)?.read_exact_at(&mut chunk, offset) {
                    Err(error) if is_damage(&error) => return Err(PlaceError::Unreadable),
                    read => read?,
                }
                response.content = chunk.into();
            }
            FolderAction::Write { file, upload, offset, is_last } => {
                let unfinished = make_folder(&top, &unfinished_folder(&file.repository))?;
                let name = upload.to_string();
                let written = if offset == 0 {
                    File::create_new(unfinished.entry(&name))?
                } else {
                    unfinished.file(&name, true)?
                };
                written.write_all_at(&self.content, offset)?;
                if is_last {
                    let target = make_folder(&top, &file.folder())?;
                    finish_upload(written, &unfinished.entry(&name), &target, &file.name())?;
                }
            }
            FolderAction::Remove(file) => {
                let parent = folder(file.folder())?;
                fs::remove_file(parent.entry(file.name()))?;
                sync(&parent)?;
            }
            FolderAction::RemoveUnfinished { repository } => {
                remove_uploads(&folder(unfinished_folder(&repository))?)?;
            }
            FolderAction::FreeBytes => {
                // Some shares report no size at all.
                let space = DiskSpace::of_file(top.as_file())?;
                response.size = if space.size == 0 { u64::MAX } else { space.free };
            }
            FolderAction::CreateOnce(file) => {
                let parent = make_folder(&top, &file.folder())?;
                response.content = create_once(&parent, &file.name(), &self.content)?.into();
            }
            FolderAction::Device => response.size = top.as_file().metadata()?.dev(),
        }
        Ok(response)
    }
}

fn list(folder: &OpenFolder, kind: BlobKind) -> io::Result<NamesAndSizes> {
    if kind != BlobKind::Data {
        return blobs_in(folder, "");
    }

    let mut packs = Vec::new();
    for name in folder.names()?.iter().filter_map(|name| name.to_str()).filter(|name| is_pack_folder(name)) {
        if let Some(below) = folder.folder(name)? {
            packs.extend(blobs_in(&below, name)?);
        }
    }
    Ok(packs)
}

/// Lists the files in a folder that are named like ours and begin with `prefix`.
fn blobs_in(folder: &OpenFolder, prefix: &str) -> io::Result<NamesAndSizes> {
    let mut listed = Vec::new();
    for name in folder.names()? {
        if let Some(blob) = name.to_str().filter(|name| name.starts_with(prefix)).and_then(BlobName::parse) {
            listed.extend(
                folder
                    .metadata(&name)?
                    .filter(|metadata| metadata.is_file())
                    .map(|metadata| (blob, metadata.len())),
            );
        }
    }
    Ok(listed)
}

/// Tries to remove every unfinished upload, and returns the first error.
fn remove_uploads(unfinished: &OpenFolder) -> io::Result<()> {
    let mut outcome = Ok(());
    for name in unfinished.names()?.iter().filter(|name| name.to_str().is_some_and(is_upload)) {
        outcome = outcome.and(remove_if_there(&unfinished.entry(name)).map(drop));
    }
    outcome
}

/// Creates a file unless it exists, and returns its content. If the write fails, the creator's next call repeats it.
/// Nobody else can, because an empty file does not say whose it is.
fn create_once(folder: &OpenFolder, name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
    let own = (name.to_owned(), content.to_vec());
    let created = match File::create_new(folder.entry(name)) {
        Ok(created) => {
            UNWRITTEN.lock().insert(own.clone());
            created
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            let mut stored = Vec::new();
            folder.file(name, false)?.take(CHUNK_BYTES).read_to_end(&mut stored)?;
            // Other content means that the share has lost the file, and that somebody else has created it again.
            if !UNWRITTEN.lock().contains(&own) || !content.starts_with(&stored) {
                return Ok(stored);
            }
            folder.file(name, true)?
        }
        Err(error) => return Err(error),
    };

    created.write_all_at(content, 0)?;
    created.sync_all()?;
    sync(folder)?;
    UNWRITTEN.lock().remove(&own);
    Ok(content.to_vec())
}

fn finish_upload(written: File, from: &Path, into: &OpenFolder, name: &str) -> io::Result<()> {
    written.sync_all()?;
    // A proof must read the disk, and not the page cache.
    fadvise(&written, 0, None, Advice::DontNeed)?;
    // SMB renames no open file.
    drop(written);
    fs::rename(from, into.entry(name))?;
    sync(into)
}

pub(super) fn make_folder(top: &OpenFolder, path: &str) -> io::Result<OpenFolder> {
    if let Some(existing) = top.folder(path)? {
        return Ok(existing);
    }

    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let parent = if parent.is_empty() { top.existing_folder("")? } else { make_folder(top, parent)? };
    match fs::create_dir(parent.entry(name)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => sync(&parent)?,
    }
    parent.existing_folder(name)
}

/// Syncs a folder. It is no error that some network file systems can't.
fn sync(folder: &OpenFolder) -> io::Result<()> {
    match folder.as_file().sync_all() {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_creator_repeats_a_failed_write_and_never_over_other_content() {
        let disk = tempfile::tempdir().unwrap();
        let folder = OpenFolder::open(disk.path()).unwrap();
        for (name, stored, expected) in [("a", "", "mine"), ("b", "mi", "mine"), ("c", "theirs", "theirs")] {
            fs::write(disk.path().join(name), stored).unwrap();
            UNWRITTEN.lock().insert((name.to_owned(), b"mine".to_vec()));

            assert_eq!(create_once(&folder, name, b"theirs").unwrap(), stored.as_bytes());
            assert_eq!(create_once(&folder, name, b"mine").unwrap(), expected.as_bytes());
            assert_eq!(create_once(&folder, name, b"theirs").unwrap(), expected.as_bytes());
        }
    }
}

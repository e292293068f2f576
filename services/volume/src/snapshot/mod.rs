//! Read-only snapshots of one replica's image. A snapshot is taken between two operations of the write stream, so it
//! equals the state after a power loss: it contains every acknowledged write.
//!
//! A snapshot costs the volume only some time and spare disk space. If the disk becomes nearly full or too slow, or the
//! snapshot too old, the snapshot is given up and reports why.

mod before_repair;
mod commands;
mod copy_on_write;
mod metadata;
pub(crate) mod mount;
pub(crate) mod overlay;
mod purpose;

pub(crate) use before_repair::{needs_image, set_aside};
pub use copy_on_write::{CHUNK_BYTES, reserve_bytes};
pub(crate) use copy_on_write::{next_data, usable_space};
pub use metadata::{SnapshotMethod, folder};
pub use purpose::SnapshotPurpose;

use crate::image::header::DATA_OFFSET;
use copy_on_write::CopiedBlocks;
use metadata::{SnapshotMetadata, boot_id};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file::remove_dir_if_there;
use thermidor_model::{ReplicaId, SnapshotName};
use thermidor_replication::Op;

/// The limit of a replica's snapshots for each [`SnapshotPurpose`].
pub const SNAPSHOTS_MAX: usize = 4;
/// A snapshot this old is given up.
pub const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The reason for a snapshot whose files were emptied by an earlier process.
const EMPTIED_REASON: &str = "the disk became nearly full or too slow";
/// The limit of given-up snapshots that are still listed; older ones are deleted.
const LOST_MAX: usize = 8;

/// Why a snapshot command failed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the snapshot {0} already exists")]
    Taken(SnapshotName),
    #[error("there is no snapshot {0} here")]
    Unknown(SnapshotName),
    #[error("there are already {SNAPSHOTS_MAX} snapshots")]
    TooMany,
    #[error("the disk is nearly full: the rest is reserved for the volume itself")]
    Short,
    #[error("the disk needs {} MiB more free space", lacking_bytes.div_ceil(1 << 20))]
    NoRoomForRepair { lacking_bytes: u64 },
    #[error("the snapshot {name} was given up: {reason}")]
    Lost { name: SnapshotName, reason: String },
    #[error("can't use the snapshot's files in {path}")]
    Io { path: PathBuf, source: io::Error },
}

/// The status of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotView {
    pub name: SnapshotName,
    /// When the snapshot was taken, in Unix milliseconds.
    pub taken_ms: u64,
    #[serde(rename = "way")]
    pub method: SnapshotMethod,
    #[serde(default)]
    pub before_repair: bool,
    /// The volume's epoch when the snapshot was taken.
    pub epoch: u64,
    /// The size of the copied data, in bytes; 0 for a reflink, where the size is unknown.
    pub kept_bytes: u64,
    /// How long the volume's writes waited while the snapshot was taken, in microseconds.
    pub held_us: u64,
    /// Its mountpoint, if it is mounted.
    pub mounted: Option<PathBuf>,
    /// Why the snapshot was given up, if it was.
    pub lost: Option<String>,
}

/// Where a snapshot's data is read from.
#[derive(Debug)]
enum Bytes {
    /// A reflink or a copy of the whole image.
    Shared(File),
    /// The copied data, and the image itself.
    Kept { kept: CopiedBlocks, image: File },
    /// The snapshot was given up before this process started.
    Nothing,
}

/// The device as it was at one moment.
#[derive(Debug)]
pub struct Snapshot {
    dir: PathBuf,
    about: SnapshotMetadata,
    bytes: Bytes,
    lost: OnceLock<String>,
    /// Whether the snapshot was given up, and its space was freed.
    is_space_freed: AtomicBool,
}

impl Snapshot {
    fn new(dir: &Path, about: SnapshotMetadata, bytes: Bytes) -> Self {
        let is_space_freed = AtomicBool::new(about.lost.is_some());
        let lost = about.lost.clone().map_or_else(OnceLock::new, OnceLock::from);
        Self { dir: dir.into(), about, bytes, lost, is_space_freed }
    }

    pub fn name(&self) -> &SnapshotName {
        &self.about.name
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The size of the device, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.about.size_bytes
    }

    /// Why the snapshot was given up, if it was.
    pub fn lost(&self) -> Option<&str> {
        self.lost.get().map(String::as_str)
    }

    /// Reads the device as it was when the snapshot was taken.
    pub fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        match offset.checked_add(into.len() as u64) {
            Some(end) if end <= self.about.size_bytes => {}
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "outside of the device")),
        }

        match &self.bytes {
            Bytes::Shared(file) => file.read_exact_at(into, DATA_OFFSET + offset)?,
            Bytes::Kept { kept, image } => {
                kept.read(image, into, offset)?;
                if let Some(error) = kept.refusal() {
                    self.give_up(&format!("the disk has refused its data: {error}"));
                }
            }
            Bytes::Nothing => {}
        }

        // This is checked after the read: if the snapshot was given up meanwhile, the data may be newer.
        match self.lost() {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(reason.to_string())),
        }
    }

    /// The snapshot's status, without the mountpoint, which is known elsewhere.
    pub fn view(&self) -> SnapshotView {
        let kept_bytes = match (&self.bytes, self.lost()) {
            (Bytes::Kept { kept, .. }, None) => kept.kept_bytes(),
            (_, None) if self.about.before_repair => self.about.kept_max_bytes,
            _ => 0,
        };
        SnapshotView {
            name: self.about.name.clone(),
            taken_ms: self.about.taken_ms,
            method: self.about.method,
            before_repair: self.about.before_repair,
            epoch: self.about.epoch,
            kept_bytes,
            held_us: self.about.held_us,
            mounted: None,
            lost: self.lost().map(String::from),
        }
    }

    /// Gives the snapshot up: reads fail from now on. This is quick, because a write may be waiting;
    /// [`Self::free_space`] frees the space later.
    fn give_up(&self, reason: &str) {
        if self.lost.set(reason.to_string()).is_err() {
            return;
        }
        tracing::warn!(snapshot = %self.about.name, reason, "gave up a snapshot");
        if let Bytes::Kept { kept, .. } = &self.bytes
            && let Err(e) = kept.invalidate()
        {
            tracing::error!(snapshot = %self.about.name, error = %e, "can't empty the bitmap of a snapshot that was given up");
        }
    }

    /// Gives the snapshot up, and frees its space before it returns.
    fn give_up_at_once(&self, reason: &str) {
        self.give_up(reason);
        if let Err(e) = self.truncate() {
            tracing::warn!(snapshot = %self.about.name, error = %e, "can't free the space of a snapshot");
        }
    }

    /// The file that takes its space, if it has one.
    fn file(&self) -> Option<&File> {
        match &self.bytes {
            Bytes::Shared(file) => Some(file),
            Bytes::Kept { kept, .. } => Some(kept.file()),
            Bytes::Nothing => None,
        }
    }

    /// Whether it still uses disk space, even if it was just given up.
    fn uses_space(&self) -> bool {
        !self.is_space_freed.load(Ordering::Relaxed)
    }

    /// Frees the space of a snapshot that was given up.
    fn truncate(&self) -> io::Result<()> {
        self.file().map_or(Ok(()), |file| file.set_len(0))
    }

    /// Empties the file of a snapshot that was given up, and stores the reason. After a failure the next call retries.
    fn free_space(&self, reason: &str) {
        if self.is_space_freed.swap(true, Ordering::Relaxed) {
            return;
        }
        let marked = SnapshotMetadata { lost: Some(reason.to_string()), ..self.about.clone() };
        if let Err(e) = self.truncate().and_then(|()| marked.write(&self.dir)) {
            tracing::warn!(snapshot = %self.about.name, error = %e, "can't free the space of a snapshot yet");
            self.is_space_freed.store(false, Ordering::Relaxed);
        }
    }

    /// Copies the data that an operation will overwrite; gives the snapshot up if that fails.
    fn save_old_data(&self, op: &Op) {
        if let Bytes::Kept { kept, image } = &self.bytes
            && self.lost.get().is_none()
            && let Err(e) = kept.keep(image, op.offset, op.len)
        {
            self.give_up(&e.to_string());
        }
    }

    /// A durable snapshot that was given up must be so on the disk before the image changes. Otherwise a power cut
    /// would bring it back with newer data.
    fn ensure_loss_is_durable(&self) -> io::Result<()> {
        match &self.bytes {
            Bytes::Kept { kept, .. } if self.about.before_repair && self.lost().is_some() => {
                kept.invalidate()
            }
            _ => Ok(()),
        }
    }

    fn drop_if_old_or_large(&self, now_ms: u64) {
        if let Some(reason) = self.lost() {
            return self.free_space(reason);
        }

        // A snapshot from the far future was taken while the clock was ahead, and would otherwise stay for years. But
        // a reflink outlives a restart, after which it is the clock that may be behind.
        let age_ms = match self.bytes {
            Bytes::Shared(_) => now_ms.saturating_sub(self.about.taken_ms),
            _ => now_ms.abs_diff(self.about.taken_ms),
        };
        if age_ms > AGE_MAX.as_millis() as u64 && !self.about.before_repair {
            return self.give_up(&format!("it was older than {} hours", AGE_MAX.as_secs() / 3600));
        }

        let Some(file) = self.file() else { return };
        match usable_space(file) {
            Ok(0) => self.give_up("the disk became nearly full"),
            Ok(_) => {}
            Err(e) => {
                tracing::warn!(snapshot = %self.about.name, error = %e, "can't read the free space of the disk")
            }
        }
    }
}

/// The snapshots of one image.
#[derive(Debug, Default)]
pub struct Snapshots {
    /// The snapshots whose data must be kept, including those that are not committed yet. It is locked while the image
    /// changes, so that a snapshot is taken between two operations.
    gate: Mutex<Vec<Arc<Snapshot>>>,
    /// The snapshots that are listed: those that were committed or loaded, even if they were given up since.
    known: Mutex<BTreeMap<SnapshotName, Arc<Snapshot>>>,
}

/// The image of which a snapshot is taken.
pub struct Origin<'a> {
    pub dir: &'a Path,
    pub image: &'a File,
    pub replica: ReplicaId,
    /// The size of the device, in bytes.
    pub size_bytes: u64,
    pub epoch: u64,
}

impl Snapshots {
    /// Changes the image after copying the data that snapshots need. On a full disk the snapshots are given up to free
    /// space, and the change is tried again.
    pub fn change_image(&self, op: &Op, change: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let gate = self.gate.lock();
        before_repair::make_room(&gate, op.len);
        for snapshot in &*gate {
            snapshot.save_old_data(op);
            snapshot.ensure_loss_is_durable()?;
        }

        // The snapshots of repairs are given up last.
        let mut result = change();
        for is_of_repair in [false, true] {
            let is_full = result.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::StorageFull);
            let next = gate.iter().filter(|s| s.uses_space() && s.about.before_repair == is_of_repair);
            if is_full && next.clone().next().is_some() {
                next.for_each(|snapshot| snapshot.give_up_at_once("the disk became full"));
                result = change();
            }
        }
        result
    }

    /// Loads the snapshots from the disk, and gives up those that may be inexact.
    pub fn load(&self, origin: &Origin) -> io::Result<()> {
        let folder = folder(origin.dir);
        let entries = match std::fs::read_dir(&folder) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            other => other?,
        };

        for entry in entries {
            let dir = entry?.path();
            if !dir.is_dir() {
                continue;
            }

            let read = SnapshotMetadata::read(&dir);
            let unfinished = matches!(read, Ok(None));
            match read.and_then(|about| about.map(|about| load_or_give_up(&dir, about, origin)).transpose()) {
                Ok(Some(snapshot)) => {
                    let snapshot = Arc::new(snapshot);
                    self.gate.lock().push(snapshot.clone());
                    self.known.lock().insert(snapshot.name().clone(), snapshot);
                }
                // Its data is no longer copied, so it must never be used again.
                other => {
                    let reason = other.err().map(|e| e.to_string());
                    tracing::warn!(path = %dir.display(), unfinished, ?reason, "deleting an unusable snapshot");
                    SnapshotMetadata::remove(&dir)?;
                    std::fs::remove_dir_all(&dir)?;
                }
            }
        }
        Ok(())
    }

    /// All snapshots, by name.
    pub fn all(&self) -> Vec<Arc<Snapshot>> {
        self.known.lock().values().cloned().collect()
    }

    /// A snapshot that can be read.
    pub fn get(&self, name: &SnapshotName) -> Result<Arc<Snapshot>, SnapshotError> {
        let found = self.find(name)?;
        match found.lost() {
            None => Ok(found),
            Some(reason) => Err(SnapshotError::Lost { name: name.clone(), reason: reason.into() }),
        }
    }

    /// Takes a snapshot now. It becomes valid with [`Self::commit`]; otherwise it must be discarded.
    pub fn begin(&self, name: &SnapshotName, origin: &Origin) -> Result<Arc<Snapshot>, SnapshotError> {
        let dir = folder(origin.dir).join(name.as_str());
        let io = |source| SnapshotError::Io { path: dir.clone(), source };

        {
            let known = self.known.lock();
            let purpose = SnapshotPurpose::of(name);
            let counts = |it: &&Arc<Snapshot>| {
                it.lost().is_none() && !it.about.before_repair && SnapshotPurpose::of(it.name()) == purpose
            };
            match known.get(name) {
                Some(old) if old.lost().is_none() => return Err(SnapshotError::Taken(name.clone())),
                _ if known.values().filter(counts).count() >= SNAPSHOTS_MAX => {
                    return Err(SnapshotError::TooMany);
                }
                _ => {}
            }
        }

        let room = usable_space(origin.image).map_err(io)?;
        if room == 0 {
            return Err(SnapshotError::Short);
        }
        self.create(SnapshotMetadata::new(name.clone(), origin, room / 2).map_err(io)?, origin)
    }

    fn create(&self, about: SnapshotMetadata, origin: &Origin) -> Result<Arc<Snapshot>, SnapshotError> {
        let dir = folder(origin.dir).join(about.name.as_str());
        let io = |source| SnapshotError::Io { path: dir.clone(), source };
        self.forget(&about.name).map_err(io)?;
        // Leftovers in the folder belong to no valid snapshot.
        remove_dir_if_there(&dir).map_err(io)?;
        std::fs::create_dir_all(&dir).map_err(io)?;

        let begun = self.freeze(&dir, about, origin);
        if begun.is_err()
            && let Err(e) = std::fs::remove_dir_all(&dir)
        {
            tracing::warn!(path = %dir.display(), error = %e, "can't delete the rest of a failed snapshot");
        }
        begun.map_err(io)
    }

    fn freeze(&self, dir: &Path, mut about: SnapshotMetadata, origin: &Origin) -> io::Result<Arc<Snapshot>> {
        // Dirty data is written back now, so that the volume does not wait for it later.
        if let Err(e) = sync_image(origin.image) {
            tracing::warn!(error = %e, "can't write the image back before a snapshot");
        }

        // A reflink is tried first.
        let path = dir.join("bytes");
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        {
            let mut gate = self.gate.lock();
            let held = Instant::now();
            match rustix::fs::ioctl_ficlone(&file, origin.image) {
                Ok(()) => {
                    about.held_us = held.elapsed().as_micros() as u64;
                    return Ok(push(&mut gate, Snapshot::new(dir, about, Bytes::Shared(file))));
                }
                Err(e) => tracing::debug!(error = %e, "the file system has no reflinks: using copy-on-write"),
            }
        }

        std::fs::remove_file(&path)?;
        about.method = SnapshotMethod::CopyOnWrite;
        let kept = CopiedBlocks::create(&path, &dir.join("map"), &about)?;
        let snapshot = Snapshot::new(dir, about, Bytes::Kept { kept, image: origin.image.try_clone()? });
        Ok(push(&mut self.gate.lock(), snapshot))
    }

    /// Makes a snapshot from [`Self::begin`] valid and lists it.
    pub fn commit(&self, snapshot: &Arc<Snapshot>) -> Result<(), SnapshotError> {
        let io = |source| SnapshotError::Io { path: snapshot.dir.clone(), source };
        if let Bytes::Shared(file) = &snapshot.bytes {
            file.sync_all().map_err(io)?;
        }
        snapshot.about.write(&snapshot.dir).map_err(io)?;

        if let Some(reason) = snapshot.lost() {
            return Err(SnapshotError::Lost { name: snapshot.name().clone(), reason: reason.into() });
        }
        self.known.lock().insert(snapshot.name().clone(), snapshot.clone());
        Ok(())
    }

    /// Deletes a snapshot, valid or not. It must not be mounted.
    pub fn discard(&self, snapshot: &Arc<Snapshot>) -> Result<(), SnapshotError> {
        let io = |source| SnapshotError::Io { path: snapshot.dir.clone(), source };
        SnapshotMetadata::remove(&snapshot.dir).map_err(io)?;
        self.gate.lock().retain(|s| !Arc::ptr_eq(s, snapshot));
        self.known.lock().retain(|_, s| !Arc::ptr_eq(s, snapshot));
        std::fs::remove_dir_all(&snapshot.dir).map_err(io)
    }

    /// Finds a snapshot, even if it was given up.
    pub fn find(&self, name: &SnapshotName) -> Result<Arc<Snapshot>, SnapshotError> {
        self.known.lock().get(name).cloned().ok_or_else(|| SnapshotError::Unknown(name.clone()))
    }

    /// Deletes the snapshot of that name if it was given up, and the oldest if too many were. A repair's snapshot has
    /// the list of lost files, so it waits for a person.
    fn forget(&self, name: &SnapshotName) -> io::Result<()> {
        let mut lost: Vec<_> = self.all().into_iter().filter(|s| s.lost().is_some()).collect();
        lost.retain(|s| !s.about.before_repair || s.name() == name);
        lost.sort_by_key(|s| (s.name() == name, s.about.taken_ms));

        let excess = lost.len().saturating_sub(LOST_MAX);
        for (number, snapshot) in lost.iter().enumerate() {
            if number < excess || snapshot.name() == name {
                self.discard(snapshot).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    /// Gives up snapshots that are too old or use space that the volume may need.
    pub fn drop_if_old_or_large(&self) {
        let now_ms = unix_ms();
        let all = self.all();
        before_repair::make_room(&all, 0);
        for snapshot in &all {
            snapshot.drop_if_old_or_large(now_ms);
        }
    }
}

/// Syncs the image through a file that is opened only for this. The kernel reports a disk error once per open file,
/// and the image's own file must receive it.
fn sync_image(image: &File) -> io::Result<()> {
    File::open(format!("/proc/self/fd/{}", image.as_raw_fd()))?.sync_data()
}

fn push(gate: &mut Vec<Arc<Snapshot>>, snapshot: Snapshot) -> Arc<Snapshot> {
    let snapshot = Arc::new(snapshot);
    gate.retain(|s| s.uses_space());
    gate.push(snapshot.clone());
    snapshot
}

/// Loads a snapshot. A repair's snapshot that can't be opened stays listed, so that a person learns of it and still
/// has its list of lost files.
fn load_or_give_up(dir: &Path, about: SnapshotMetadata, origin: &Origin) -> io::Result<Snapshot> {
    if dir.file_name() != Some(about.name.as_str().as_ref()) {
        return Err(io::Error::other("the folder has another name than the snapshot in it"));
    }

    match load_one(dir, about.clone(), origin) {
        Err(e) if about.before_repair => {
            let lost =
                SnapshotMetadata { lost: Some(format!("its files could not be opened: {e}")), ..about };
            lost.write(dir)?;
            Ok(Snapshot::new(dir, lost, Bytes::Nothing))
        }
        loaded => loaded,
    }
}

fn load_one(dir: &Path, about: SnapshotMetadata, origin: &Origin) -> io::Result<Snapshot> {
    if about.lost.is_some() {
        return Ok(Snapshot::new(dir, about, Bytes::Nothing));
    }

    let path = dir.join("bytes");
    let size_bytes = about.size_bytes;
    let (bytes, reason) = match about.method {
        SnapshotMethod::Reflink => {
            let file = OpenOptions::new().read(true).write(true).open(&path)?;
            let is_whole = file.metadata()?.len() >= DATA_OFFSET + size_bytes;
            (Bytes::Shared(file), (!is_whole).then_some(EMPTIED_REASON))
        }
        SnapshotMethod::CopyOnWrite => {
            let kept = CopiedBlocks::open(&path, &dir.join("map"), &about)?;
            let reason = if !about.before_repair && about.boot != boot_id()? {
                Some("the machine was restarted, which ends copy-on-write snapshots")
            } else if about.replica != origin.replica || size_bytes > origin.size_bytes {
                Some("the replica was replaced")
            } else {
                kept.is_none().then_some(EMPTIED_REASON)
            };
            let image = origin.image.try_clone()?;
            (kept.map_or(Bytes::Nothing, |kept| Bytes::Kept { kept, image }), reason)
        }
    };

    let snapshot = Snapshot::new(dir, about, bytes);
    if let Some(reason) = reason {
        snapshot.give_up(reason);
    }
    Ok(snapshot)
}

/// Gives up all snapshots that depend on the image, before that is created again. No process may use them.
pub fn invalidate_all(volume_dir: &Path, reason: &str) -> io::Result<()> {
    for_each_snapshot(volume_dir, |dir, about| {
        if about.method == SnapshotMethod::CopyOnWrite && about.lost.is_none() {
            SnapshotMetadata { lost: Some(reason.into()), ..about }.write(dir)?;
            OpenOptions::new().write(true).open(dir.join("bytes"))?.set_len(0)?;
        }
        Ok(())
    })
}

/// Deletes the snapshots of a replica that a person removed.
pub fn remove_for_replica(volume_dir: &Path, replica: ReplicaId) -> io::Result<()> {
    for_each_snapshot(volume_dir, |dir, about| {
        if about.replica == replica {
            SnapshotMetadata::remove(dir)?;
            std::fs::remove_dir_all(dir)?;
        }
        Ok(())
    })
}

fn for_each_snapshot(
    volume_dir: &Path,
    mut work: impl FnMut(&Path, SnapshotMetadata) -> io::Result<()>,
) -> io::Result<()> {
    let entries = match std::fs::read_dir(folder(volume_dir)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };

    for entry in entries {
        let dir = entry?.path();
        match SnapshotMetadata::read(&dir) {
            Ok(Some(about)) => work(&dir, about)?,
            Ok(None) => {}
            // An unreadable snapshot must not be used.
            Err(e) if dir.is_dir() => {
                tracing::warn!(path = %dir.display(), error = %e, "ignoring an unreadable snapshot");
                SnapshotMetadata::remove(&dir)?;
            }
            Err(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

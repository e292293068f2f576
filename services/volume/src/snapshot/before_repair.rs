//! The snapshot before a repair may have the only good copy of a file. So it is durable: it outlives a power cut at any
//! moment, and has no age limit. It needs room only for what is overwritten.

use super::copy_on_write::chunks_of;
use super::metadata::SnapshotMetadata;
use super::{
    Bytes, CHUNK_BYTES, Origin, Snapshot, SnapshotError, Snapshots, folder, for_each_snapshot, sync_image,
    usable_space,
};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file::{entries_in, sync_dir};
use thermidor_host::error_chain::chain;
use thermidor_model::{ReplicaId, SnapshotName};
use thermidor_replication::Op;

/// The most snapshots from before repairs. They don't count among the others, so that backups go on.
const KEPT_MAX: usize = 4;
/// A repair leaves room for the journal and the service's first writes, or they would end the snapshot at once. That
/// room is this share of the volume (1/16).
const HEADROOM_SHARE: u64 = 16;
/// The upper limit of that room.
const HEADROOM_MAX_BYTES: u64 = 256 << 20;

impl Snapshots {
    /// Takes the snapshot, and [prepares](Self::prepare_for) for the repair's first changes.
    pub fn take_before_repair(
        &self,
        origin: &Origin,
        changes: &[Range<u64>],
    ) -> Result<Arc<Snapshot>, SnapshotError> {
        let names =
            (1..=KEPT_MAX).filter_map(|number| SnapshotName::new(format!("before-repair-{number}")).ok());
        // A snapshot that was given up still has its list of lost files, so it is replaced last.
        let free = names.filter(|name| self.get(name).is_err());
        let name = free.min_by_key(|name| self.find(name).is_ok()).ok_or(SnapshotError::TooMany)?;

        let io = |source| SnapshotError::Io { path: folder(origin.dir), source };
        let about =
            SnapshotMetadata { before_repair: true, ..SnapshotMetadata::new(name, origin, 0).map_err(io)? };
        let snapshot = self.create(about, origin)?;

        let complete = || {
            snapshot.make_durable(origin).map_err(io)?;
            self.prepare_for(origin, changes)?;
            self.commit(&snapshot)
        };
        if let Err(e) = complete() {
            if let Err(cleanup_error) = self.discard(&snapshot) {
                tracing::error!(error = %chain(&cleanup_error), "can't delete an unfinished snapshot");
            }
            return Err(e);
        }
        Ok(snapshot)
    }

    /// Copies the old data of these ranges now. A repair that lacks room is thus refused before it changes anything,
    /// and does not lose a snapshot half way. The snapshot of an earlier attempt counts too, since it may be the
    /// better one.
    pub fn prepare_for(&self, origin: &Origin, changes: &[Range<u64>]) -> Result<(), SnapshotError> {
        let chunks = BTreeSet::from_iter(changes.iter().cloned().flat_map(chunks_of));
        let is_durable = |it: &&Arc<Snapshot>| it.about.before_repair && it.lost().is_none();
        let durable = Vec::from_iter(self.gate.lock().iter().filter(is_durable).cloned());

        let room_bytes = usable_space(origin.image)
            .map_err(|source| SnapshotError::Io { path: folder(origin.dir), source })?;
        let headroom_bytes = (origin.size_bytes / HEADROOM_SHARE).min(HEADROOM_MAX_BYTES);
        let needed_bytes = headroom_bytes + durable.iter().map(|it| it.missing_bytes(&chunks)).sum::<u64>();
        if room_bytes < needed_bytes {
            return Err(SnapshotError::NoRoomForRepair { lacking_bytes: needed_bytes - room_bytes });
        }

        for snapshot in durable {
            if let Bytes::Kept { kept, image } = &snapshot.bytes
                && let Err(e) = kept.keep_chunks(image, chunks.iter().copied())
            {
                snapshot.give_up(&e.to_string());
                return Err(SnapshotError::Lost { name: snapshot.name().clone(), reason: e.to_string() });
            }
        }
        Ok(())
    }

    /// Whether the snapshot of an earlier repair can still be read.
    pub fn has_one_before_repair(&self) -> bool {
        self.known.lock().values().any(|it| it.about.before_repair && it.lost().is_none())
    }

    /// Whether a change of old data must wait until that is copied and flushed.
    pub fn has_durable_copy_on_write(&self) -> bool {
        self.known.lock().values().any(|it| it.about.is_durable_copy_on_write() && it.lost().is_none())
    }

    /// Lets the caller's thread wait for the flushes of durable snapshots, before an operation is numbered. Otherwise
    /// [`Self::change_image`] would, and with it all other requests and the replicas' sessions.
    pub fn save_ahead(&self, op: &Op) {
        let all = self.all();
        make_room(&all, op.len);
        for snapshot in all.iter().filter(|it| it.about.before_repair) {
            snapshot.save_old_data(op);
        }
    }
}

/// Gives up the other snapshots if a change of so many bytes could leave no room for a repair's snapshot.
pub(super) fn make_room(snapshots: &[Arc<Snapshot>], changed_bytes: u64) {
    let of_repair = snapshots.iter().find(|it| it.about.before_repair && it.lost().is_none());
    let Some(file) = of_repair.and_then(|snapshot| snapshot.file()) else { return };
    let others = Vec::from_iter(snapshots.iter().filter(|it| !it.about.before_repair && it.uses_space()));

    // The image may grow by the change, and each snapshot by the chunks that it touches.
    let needed_bytes = (changed_bytes + 2 * CHUNK_BYTES) * (snapshots.len() as u64 + 1);
    // The snapshots report an error themselves when they ask for room.
    if !others.is_empty() && usable_space(file).is_ok_and(|room_bytes| room_bytes < needed_bytes) {
        for snapshot in &others {
            snapshot.give_up_at_once("the disk became nearly full");
        }
    }
}

impl Snapshot {
    fn make_durable(&self, origin: &Origin) -> io::Result<()> {
        if let Bytes::Kept { kept, image } = &self.bytes {
            // Most of the snapshot's data is in the image.
            sync_image(image)?;
            kept.keep_holes(image)?;
        }
        [self.dir.as_path(), &folder(origin.dir), origin.dir].into_iter().try_for_each(sync_dir)
    }

    /// How much room it takes to keep the old data of these chunks.
    fn missing_bytes(&self, chunks: &BTreeSet<u64>) -> u64 {
        let count = match &self.bytes {
            Bytes::Kept { kept, .. } => chunks.iter().filter(|chunk| !kept.is_kept(**chunk)).count(),
            Bytes::Shared(_) | Bytes::Nothing => chunks.len(),
        };
        count as u64 * CHUNK_BYTES
    }
}

/// Whether a repair's snapshot depends on the image in this folder. One whose metadata can't be read may do so.
pub fn needs_image(volume_dir: &Path) -> io::Result<bool> {
    let needs_it = |dir: PathBuf| match SnapshotMetadata::read(&dir) {
        Ok(about) => about.is_some_and(|about| about.is_durable_copy_on_write()),
        Err(_) => dir.is_dir(),
    };
    Ok(entries_in(&folder(volume_dir))?.iter().map(|entry| entry.path()).any(needs_it))
}

/// Moves the data of repairs' snapshots to the folder that `aside_of` names for their replica, if it names one. They
/// stay listed as given up, with their lists of lost files. An interrupted call can be repeated.
pub fn set_aside(
    volume_dir: &Path,
    aside_of: impl Fn(ReplicaId) -> io::Result<Option<PathBuf>>,
) -> io::Result<()> {
    for_each_snapshot(volume_dir, |dir, about| {
        if !about.is_durable_copy_on_write() {
            return Ok(());
        }
        let Some(aside) = aside_of(about.replica)? else { return Ok(()) };

        let to = aside.join(about.name.as_str());
        std::fs::create_dir_all(&to)?;
        about.write(&to)?;
        for file in ["bytes", "map"] {
            if dir.join(file).try_exists()? {
                std::fs::rename(dir.join(file), to.join(file))?;
            }
        }
        [to.as_path(), &aside, volume_dir].into_iter().try_for_each(sync_dir)?;

        let reason = format!("it was set aside with its image, in {}", to.display());
        SnapshotMetadata { lost: Some(reason), ..about }.write(dir)
    })
}

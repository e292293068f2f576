//! Runs e2fsck on an overlay, which leaves the image as it is. That shows which blocks the repair depends on, and
//! which it will overwrite, however damaged the file system is. Everything here blocks.

use super::ext4::e2fsck_command;
use crate::fuse_export;
use crate::image::Image;
use crate::loop_device::VolumePaths;
use crate::primary::Primary;
use crate::snapshot::overlay::{Base, Overlay};
use crate::snapshot::{folder, usable_space};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;
use thermidor_host::mountinfo;
use thermidor_replication::EXTENT_BYTES;

/// No snapshot can have this name. It lies among them, so that the next process removes what a killed one has left.
const FOLDER: &str = ".rehearsal";
/// So much of the volume's reserve may be borrowed, so that a nearly full disk is not compared as a whole only to be
/// refused.
const WRITTEN_MIN_BYTES: u64 = 2 << 20;

pub struct Rehearsal {
    /// The extents in which e2fsck has read or written.
    pub extents: BTreeSet<u64>,
    /// The bytes that it has written.
    pub changes: Vec<Range<u64>>,
}

/// Reads the image, and records which extents were read.
struct ReadRecorder {
    image: Arc<Image>,
    primary: Arc<Primary>,
    extents: Mutex<BTreeSet<u64>>,
}

impl Base for ReadRecorder {
    fn size_bytes(&self) -> u64 {
        self.image.size_bytes()
    }

    /// An unreadable extent is not reported to the primary, because the comparison will fetch it from another replica.
    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.primary.is_serving_after_pause() {
            return Err(io::Error::other("the lease has ended"));
        }
        let end = offset + into.len() as u64;
        self.extents.lock().extend(offset / EXTENT_BYTES..end.div_ceil(EXTENT_BYTES));
        self.image.read(into, offset)
    }
}

pub fn rehearse(
    image: &Arc<Image>,
    primary: &Arc<Primary>,
    volume: &VolumePaths,
    is_full: bool,
) -> io::Result<Rehearsal> {
    let paths = VolumePaths { dir: folder(&volume.dir).join(FOLDER) };
    std::fs::create_dir_all(paths.fuse())?;

    let usable_bytes = usable_space(&File::open(&paths.dir)?)?;
    // A snapshot is given up once no usable space is left, and that of an earlier repair may have the only good copy.
    let room_bytes = if image.snapshots().has_one_before_repair() {
        usable_bytes / 2
    } else {
        usable_bytes.max(WRITTEN_MIN_BYTES)
    };

    let recorder =
        Arc::new(ReadRecorder { image: image.clone(), primary: primary.clone(), extents: Mutex::default() });
    let overlay = Arc::new(Overlay::new(recorder.clone(), &paths.dir, room_bytes)?);
    let export = fuse_export::serve(overlay.clone(), &paths.fuse(), "rehearsal")?;

    let checked = run_e2fsck(&paths, is_full);

    let released = paths.detach().map_err(io::Error::other);
    mountinfo::unmount_all(&paths.fuse(), true)?;
    drop(export);
    std::fs::remove_dir_all(&paths.dir)?;

    checked?;
    released?;
    let changes = overlay.changes()?;
    let mut extents = recorder.extents.lock().clone();
    extents.extend(changes.iter().map(|block| block.start / EXTENT_BYTES));
    Ok(Rehearsal { extents, changes })
}

/// Whether e2fsck could repair the file system does not matter yet, only that it has run to its end.
fn run_e2fsck(paths: &VolumePaths, is_full: bool) -> io::Result<()> {
    let device = paths.make_loop().map_err(io::Error::other)?;
    let status = e2fsck_command(&device, is_full).stdout(Stdio::null()).stderr(Stdio::null()).status()?;
    match status.code() {
        Some(_) => Ok(()),
        None => Err(io::Error::other(format!("e2fsck has ended with {status}"))),
    }
}

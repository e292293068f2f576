//! Grows a volume while it is in use: first the image, then the exported file, the loop device and the file system.
//! Each step can be repeated safely, so the next attachment finishes what was interrupted.

use super::attachment::Grower;
use super::fuse_export;
use super::io_threads::Disk;
use super::loop_device::{DeviceError, loops_of, run_tool, step_error};
use super::role::{Process, Role};
use super::watched::next_change;
use crate::device::{Device, Fault};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::error_chain::chain;
use thermidor_host::threads::blocking;
use thermidor_replication::PrimaryEvent;

/// The delay before a failed attempt is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long enlarging the image may take.
const LENGTHEN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A smaller difference between file system and device is ignored: ext4 leaves out a last group that is too small.
const SLACK_BYTES: u64 = 1 << 20;
const SECTOR_BYTES: u64 = 512;
/// The offset and length of ext4's superblock, in bytes.
const SUPERBLOCK: (u64, usize) = (1024, 1024);

/// Why an image cannot grow.
#[derive(Debug, thiserror::Error)]
pub enum ImageResizeError {
    #[error(
        "the volume needs {} MiB to grow and this disk has {} MiB left: free some space, and it continues automatically",
        .needed_bytes.div_ceil(1 << 20),
        .free_bytes >> 20
    )]
    NoRoom {
        needed_bytes: u64,
        /// Free space, in bytes.
        free_bytes: u64,
    },
    /// Its activity log and dirty-extent map would not fit.
    #[error("a volume of {0} bytes is too large")]
    TooLarge(u64),
    #[error("can't enlarge the image")]
    Io(#[from] io::Error),
}

/// Why an attached device has not grown.
#[derive(Debug, thiserror::Error)]
enum GrowError {
    #[error(transparent)]
    Image(#[from] ImageResizeError),
    #[error("can't notify the kernel that the device has grown")]
    Notify(#[source] io::Error),
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("enlarging the image took longer than {} s", LENGTHEN_TIMEOUT.as_secs())]
    Slow,
    #[error("the device no longer accepts requests")]
    Failed(#[from] Fault),
    #[error(
        "the device has grown but its file system has not: resize2fs needs CAP_SYS_RESOURCE, which root lacks on this radiator"
    )]
    Withheld,
}

impl GrowError {
    fn of_the_file_system(error: DeviceError) -> Self {
        match error {
            DeviceError::Tool { stderr, .. } if stderr.contains("Permission denied") => Self::Withheld,
            other => other.into(),
        }
    }
}

impl Grower {
    /// Grows image, device and file system to `wanted_bytes`. Blocks.
    fn grow(&self, disk: &Disk, wanted_bytes: u64) -> Result<(), GrowError> {
        self.lengthen_image(disk, wanted_bytes)?;
        let size_bytes = disk.image().size_bytes();
        self.lengthen_loops(size_bytes)?;

        let mut superblock = [0; SUPERBLOCK.1];
        self.primary.read(&mut superblock, SUPERBLOCK.0)?;
        if file_system_bytes(&superblock) + SLACK_BYTES <= size_bytes {
            for device in self.loops()? {
                run_tool("resize2fs", [device.as_os_str()]).map_err(GrowError::of_the_file_system)?;
            }
        }
        Ok(())
    }

    /// Grows the image through the state machine, so that the secondaries follow.
    fn lengthen_image(&self, disk: &Disk, wanted_bytes: u64) -> Result<(), GrowError> {
        let image = disk.image();
        if image.size_bytes() >= wanted_bytes {
            return Ok(());
        }
        image.check_growth(wanted_bytes)?;
        if !self.primary.is_serving_after_pause() {
            return Err(Fault::Failed.into());
        }

        self.primary.enqueue(PrimaryEvent::Grow { size_bytes: wanted_bytes });
        let since = Instant::now();
        while image.size_bytes() < wanted_bytes {
            if !self.primary.is_serving_after_pause() {
                return Err(Fault::Failed.into());
            }
            if self.primary.since_last_pause(since.elapsed()) > LENGTHEN_TIMEOUT {
                return Err(GrowError::Slow);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn loops(&self) -> Result<Vec<PathBuf>, DeviceError> {
        let exported = self.paths.exported();
        loops_of(&exported).map_err(step_error("listing loop devices", &exported))
    }

    fn lengthen_loops(&self, size_bytes: u64) -> Result<(), GrowError> {
        let exported = self.paths.exported();
        let whole_bytes = size_bytes - size_bytes % SECTOR_BYTES;
        let is_too_short = |device: &PathBuf| {
            capacity(device).map(|bytes| bytes < whole_bytes).map_err(step_error("reading the size", device))
        };

        for device in self.loops()? {
            if !is_too_short(&device)? {
                continue;
            }

            fuse_export::notify_resized(&self.notifier).map_err(GrowError::Notify)?;
            // The loop device takes the size that the kernel has read last.
            let export_bytes =
                std::fs::metadata(&exported).map_err(step_error("looking at the export", &exported))?.len();
            run_tool("losetup", [OsStr::new("-c"), device.as_os_str()])?;
            if export_bytes < size_bytes || is_too_short(&device)? {
                let source = io::Error::other(format!("it has {export_bytes} of {size_bytes} bytes"));
                return Err(step_error("lengthening", &device)(source).into());
            }
        }
        Ok(())
    }
}

/// The size of a loop device, in bytes.
fn capacity(device: &Path) -> io::Result<u64> {
    let name = device.file_name().unwrap_or_default();
    let sectors = std::fs::read_to_string(Path::new("/sys/class/block").join(name).join("size"))?;
    let sectors: u64 = sectors.trim().parse().map_err(io::Error::other)?;
    Ok(sectors * SECTOR_BYTES)
}

/// The size of an ext4 file system, from its superblock, in bytes.
fn file_system_bytes(superblock: &[u8; SUPERBLOCK.1]) -> u64 {
    let word = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|i| superblock[at + i]));
    let is_64_bit = word(0x60) & 0x80 != 0;
    let high = if is_64_bit { u64::from(word(0x150)) } else { 0 };
    // A block has between 1 KiB and 64 KiB.
    (high << 32 | u64::from(word(0x4))) << (10 + word(0x18).min(6))
}

struct PendingGrowth {
    epoch: u64,
    wanted_bytes: u64,
    disk: Arc<Disk>,
    grower: Grower,
}

impl Process {
    /// Grows an image to the size of the volume if there is room; otherwise its size stays.
    pub(super) async fn lengthen(&self, disk: &Arc<Disk>, size_bytes: u64) {
        let image = disk.image().clone();
        if let Err(e) = blocking(move || image.grow(size_bytes)).await {
            tracing::warn!(error = %chain(&e), "can't enlarge the image: it keeps its size");
        }
    }

    /// Returns what is needed to grow the attached device, unless `done` already has its epoch and wanted size.
    fn pending_growth(&self, done: Option<(u64, u64)>) -> Option<PendingGrowth> {
        let state = self.state.lock();
        let wanted_bytes = state.configured.as_ref()?.record.size_bytes;
        let (_, disk) = state.disk.as_ref()?;
        let Role::Primary { epoch, attached: Some(attached), .. } = &state.role else { return None };
        if done == Some((*epoch, wanted_bytes)) {
            return None;
        }
        Some(PendingGrowth { epoch: *epoch, wanted_bytes, disk: disk.clone(), grower: attached.grower()? })
    }

    /// Grows an attached device to the volume's size, once per attachment and size. Nothing is attached or detached
    /// meanwhile.
    pub(super) async fn grow_when_needed(self: Arc<Self>) {
        let mut done = None;
        let mut changes = self.changes.subscribe();
        loop {
            while self.pending_growth(done).is_none() {
                next_change(&mut changes).await;
            }

            let step = self.steps.lock().await;
            let Some(PendingGrowth { epoch, wanted_bytes, disk, grower }) = self.pending_growth(done) else {
                continue;
            };
            let grown = blocking(move || grower.grow(&disk, wanted_bytes)).await;
            drop(step);

            let message = grown.as_ref().err().map(|e| chain(e));
            let previous = std::mem::replace(&mut *self.not_grown.lock(), message.clone());
            let Some(message) = message else {
                done = Some((epoch, wanted_bytes));
                continue;
            };
            if previous.as_ref() != Some(&message) {
                tracing::warn!(error = message, "can't grow the volume: trying again");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_systems_size_is_read_from_its_superblock() {
        let mut superblock = [0; SUPERBLOCK.1];
        superblock[0x4..0x8].copy_from_slice(&65536_u32.to_le_bytes());
        superblock[0x18] = 2;
        superblock[0x150] = 1;
        assert_eq!(file_system_bytes(&superblock), 256 << 20);
        superblock[0x60] = 0x80;
        assert_eq!(file_system_bytes(&superblock), (16 << 40) + (256 << 20));
    }

    #[test]
    fn the_error_for_a_lack_of_space_has_both_sizes() {
        let error = ImageResizeError::NoRoom { needed_bytes: 40 << 20, free_bytes: 3 << 20 };
        assert!(error.to_string().contains("needs 40 MiB to grow and this disk has 3 MiB left"), "{error}");
    }
}

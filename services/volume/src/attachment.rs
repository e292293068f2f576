//! An attached device: FUSE export, watchdog, loop device and mount, created and removed together, whether the device
//! works or has failed. Everything here blocks.

use super::activity::{Requests, TrackedDevice};
use super::loop_device::{DeviceError, RELEASE_TIMEOUT, VolumePaths, is_formatted};
use super::primary::Primary;
use super::watchdog::{HEARTBEAT_INTERVAL, Watch, Watchdog};
use super::{fuse_export, loop_device};
use crate::device::Device;
use crate::fuse_export::ExportSession;
use fuser::Notifier;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thermidor_host::{mountinfo, slowness};
use thermidor_model::VolumeName;
use thermidor_replication::PrimaryEvent;

/// A volume process that is silent for this long is stuck, and its FUSE connection is aborted.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a lease may have ended before the watchdog acts; the process itself should be faster.
pub const UNLEASED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a second attempt to detach waits for programs that use the volume; the service is down meanwhile.
const SECOND_DETACH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the in-sync replicas may take to confirm the last writes when detaching.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What is needed to attach a device.
pub struct Attachment {
    pub volume: VolumeName,
    pub paths: VolumePaths,
    pub lease_page: PathBuf,
    pub service: String,
    pub service_epoch: u64,
    /// The watchdog's command. If it is empty, no watchdog is started.
    pub watchdog: Vec<OsString>,
    /// Where the device's requests are recorded.
    pub requests: Requests,
    /// Whether a file system may be created if there is none.
    pub may_format: bool,
}

/// Why attaching or detaching a device failed.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("can't export the device through FUSE")]
    Export(#[source] io::Error),
    #[error("can't start the watchdog")]
    Watchdog(#[source] io::Error),
    /// The image contains no file system although one was created.
    #[error("the volume's file system can't be found: its first block is damaged")]
    Unformatted,
    #[error("the volume is still empty, because its service has never started")]
    NeverUsed,
    #[error("the device has failed: {0}")]
    Fenced(String),
    #[error("not every up-to-date copy confirmed the last writes within {} s", HAND_OVER_TIMEOUT.as_secs())]
    Unconfirmed,
}

impl AttachError {
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Unformatted | Self::Device(DeviceError::Damaged(_)))
    }
}

impl Attachment {
    /// Mounts the exported device, and first creates the file system if that is allowed.
    pub fn mount(&self, primary: &Primary) -> Result<(), AttachError> {
        let mut start = [0; 2048];
        primary.read(&mut start, 0).map_err(|fault| AttachError::Fenced(fault.to_string()))?;

        let format = !is_formatted(&start);
        if format && !self.may_format {
            return Err(AttachError::Unformatted);
        }

        self.paths.attach(primary.size_bytes(), format)?;
        Ok(())
    }
}

/// The parts of an attached device that are needed to grow it.
pub struct Grower {
    pub(super) primary: Arc<Primary>,
    pub(super) paths: VolumePaths,
    pub(super) notifier: Notifier,
}

/// A device that is exported, watched and mounted.
pub struct AttachedDevice {
    primary: Arc<Primary>,
    paths: VolumePaths,
    export: Option<ExportSession>,
    /// The minor device number of the export, which identifies its FUSE connection.
    minor: u32,
    /// The flag that stops the heartbeat thread, and that thread.
    heartbeat: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
    /// Whether a planned detach was refused because a program uses the volume.
    refused: bool,
    /// The frozen file system, on which writers wait until the device is cut off.
    frozen: Option<File>,
}

impl AttachedDevice {
    /// Exports the device, and calls `mount`. After an error everything is removed again.
    pub fn make<T>(
        primary: Arc<Primary>,
        attachment: &Attachment,
        mount: impl FnOnce() -> Result<T, AttachError>,
    ) -> Result<(Self, T), AttachError> {
        let paths = attachment.paths.clone();
        let fuse = paths.fuse();
        let device = TrackedDevice { device: primary.clone(), requests: attachment.requests.clone() };
        let export = fuse_export::serve(Arc::new(device), &fuse, attachment.volume.as_str())
            .map_err(AttachError::Export)?;

        let minor = mountinfo::mount_at(&fuse)
            .and_then(|m| m.map(|m| m.minor).ok_or_else(|| io::Error::other("the export is not mounted")))
            .map_err(AttachError::Export)?;

        let mut attached = Self {
            primary,
            paths,
            export: Some(export),
            minor,
            heartbeat: None,
            refused: false,
            frozen: None,
        };

        match attached.watch(attachment).and_then(|()| mount()) {
            Ok(mounted) => Ok((attached, mounted)),
            Err(e) => {
                if let Err(cleanup_error) = attached.force_remove(&format!("attaching failed: {e}")) {
                    tracing::error!(error = %cleanup_error, "can't clean up after a failed attach");
                }
                Err(e)
            }
        }
    }

    /// Starts the watchdog, and the thread that sends heartbeats to it.
    fn watch(&mut self, attachment: &Attachment) -> Result<(), AttachError> {
        if attachment.watchdog.is_empty() {
            return Ok(());
        }
        let Some(abort) = loop_device::abort_file(self.minor) else {
            tracing::warn!(
                "the kernel's FUSE control file system is missing: a hung device can't be aborted"
            );
            return Ok(());
        };

        let watch = Watch {
            abort,
            lease_page: attachment.lease_page.clone(),
            service: attachment.service.clone(),
            epoch: attachment.service_epoch,
            stall_timeout_ms: slowness::stretched(STALL_TIMEOUT).as_millis() as u64,
            unleased_timeout_ms: UNLEASED_TIMEOUT.as_millis() as u64,
        };
        let watchdog = Watchdog::start(&attachment.watchdog, &watch).map_err(AttachError::Watchdog)?;

        let ended = Arc::new(AtomicBool::new(false));
        let primary = self.primary.clone();
        let stop = ended.clone();
        let thread = std::thread::Builder::new()
            .name("volume-beat".into())
            .spawn(move || send_heartbeats(watchdog, &primary, &stop))
            .map_err(AttachError::Watchdog)?;
        self.heartbeat = Some((ended, thread));
        Ok(())
    }

    /// Detaches as planned: unmounts, releases everything, and has the last writes confirmed. If the volume is in use,
    /// the first call fails and the device stays attached. The next call detaches it anyway, and programs that still
    /// use it get errors: a forgotten shell must not block a move.
    pub fn detach(&mut self) -> Result<(), AttachError> {
        let timeout = if self.refused { SECOND_DETACH_TIMEOUT } else { RELEASE_TIMEOUT };
        match self.paths.detach_within(timeout) {
            Ok(()) => {}
            Err(e) if e.is_in_use() && self.refused => return self.detach_in_use(&e),
            Err(e) => {
                self.refused = e.is_in_use();
                return Err(e.into());
            }
        }

        self.end_export()?;
        let outcome = self.confirm_last_writes();
        self.end_watch();
        outcome
    }

    /// Freezes the file system first, so that nothing is written after the last confirmed write. Later writes fail.
    fn detach_in_use(&mut self, reason: &DeviceError) -> Result<(), AttachError> {
        tracing::warn!(error = %reason, "detaching the volume although it is in use");
        self.frozen = self.paths.freeze()?;
        let outcome = self.confirm_last_writes();
        self.force_remove("it was detached while it was in use")?;
        outcome
    }

    /// Has the last writes confirmed by every member of the in-sync set. From then on the device accepts no writes.
    fn confirm_last_writes(&self) -> Result<(), AttachError> {
        self.primary.enqueue(PrimaryEvent::Detach);
        let since = Instant::now();
        loop {
            let view = self.primary.view();
            if view.detached {
                return Ok(());
            }
            if let Some(reason) = view.fenced {
                return Err(AttachError::Fenced(reason));
            }
            if self.primary.since_last_pause(since.elapsed()) > HAND_OVER_TIMEOUT {
                return Err(AttachError::Unconfirmed);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether nothing is mounted any longer, so that only the role has to end.
    pub fn is_gone(&self) -> bool {
        self.export.is_none()
    }

    /// Makes the device fail at once: pending requests get errors. Removes nothing yet.
    pub fn cut(&self, reason: &str) {
        cut(&self.primary, &self.paths, self.minor, reason);
    }

    /// Returns a function that cuts the device off from another thread while this one is busy.
    pub fn cut_off_handle(&self) -> impl Fn(&str) + Send + Sync + 'static {
        let primary = self.primary.clone();
        let paths = self.paths.clone();
        let minor = self.minor;
        move |reason| cut(&primary, &paths, minor, reason)
    }

    /// Returns what is needed to enlarge the device while it is in use.
    pub fn grower(&self) -> Option<Grower> {
        let notifier = self.export.as_ref()?.notifier();
        Some(Grower { primary: self.primary.clone(), paths: self.paths.clone(), notifier })
    }

    /// Cuts off a failed device and removes everything.
    pub fn force_remove(&mut self, reason: &str) -> Result<(), AttachError> {
        self.cut(reason);
        match self.frozen.take() {
            Some(root) => loop_device::thaw(&root),
            // Another program may have frozen it.
            None => self.paths.thaw(),
        }

        let loops = self.paths.detach_by_force();
        let export = self.end_export();
        self.end_watch();

        match loops {
            // This is harmless after the cut: every access fails, and the device disappears with its last user.
            Err(e @ DeviceError::Held(_)) => {
                tracing::warn!(error = %e, "another program still holds a device that was cut off")
            }
            other => other?,
        }
        export
    }

    fn end_export(&mut self) -> Result<(), AttachError> {
        if let Some(export) = self.export.take() {
            // The unmount is lazy, because a loop device that is still held must not block the mountpoint.
            mountinfo::unmount_all(&self.paths.fuse(), true).map_err(AttachError::Export)?;
            // The export's threads end with the connection, which exists as long as that loop device.
            drop(export);
        }
        Ok(())
    }

    fn end_watch(&mut self) {
        if let Some((ended, thread)) = self.heartbeat.take() {
            ended.store(true, Ordering::Release);
            thread.thread().unpark();
            if thread.join().is_err() {
                tracing::error!("the heartbeat thread of the watchdog panicked");
            }
        }
    }
}

fn cut(primary: &Primary, paths: &VolumePaths, minor: u32, reason: &str) {
    primary.fence(reason.to_string());
    if let Err(e) = loop_device::abort(&paths.fuse(), minor) {
        tracing::warn!(error = %e, "can't abort the FUSE connection");
    }
}

/// Sends heartbeats to the watchdog while the owner's loop makes progress.
fn send_heartbeats(mut watchdog: Watchdog, primary: &Primary, ended: &AtomicBool) {
    let mut last_beats = None;
    while !ended.load(Ordering::Acquire) {
        let beats = primary.view().ticks;
        if last_beats != Some(beats) {
            last_beats = Some(beats);
            if let Err(e) = watchdog.send_heartbeat() {
                tracing::warn!(error = %e, "the watchdog has ended unexpectedly");
                return;
            }
        }
        std::thread::park_timeout(HEARTBEAT_INTERVAL);
    }
}

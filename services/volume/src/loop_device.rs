//! Turns the exported file into a mounted file system (loop device, ext4, mount) and undoes that in the one order that
//! leaves nothing behind.

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_host::mountinfo;
use thermidor_model::SnapshotName;

/// How long to wait until a loop device is released, or a mount is no longer busy.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait when a device is removed by force. If it is held, it disappears with its last user.
const FORCED_RELEASE_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The file that is locked while a free loop device is taken.
const LOOP_CONTROL: &str = "/dev/loop-control";
/// How long to wait for that lock, and how often to try it: whoever has it may hang on a failed volume.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(1);
/// Another program may take a free loop device first, or its last user may not have left yet.
const LOOP_ATTEMPTS_MAX: usize = 4;
const SNAPSHOT_LOOPS_PER_VOLUME: u32 = 4;
/// The numbers of the loop devices that snapshots prefer. One byte of a hash says where those of a volume begin.
const SNAPSHOT_LOOPS: Range<u32> = 256..256 + u8::MAX as u32 + SNAPSHOT_LOOPS_PER_VOLUME;

const MIB: u64 = 1 << 20;
/// After an error ext4 stops writing.
const MOUNT_DATA: &std::ffi::CStr = c"errors=remount-ro,data_err=abort";

const SYS_BLOCK: &str = "/sys/block";
/// Where the kernel lists FUSE connections and offers to abort them.
const CONNECTIONS: &str = "/sys/fs/fuse/connections";

/// Why a step between exported file and mount failed.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("{step} failed for {path}")]
    Step { step: &'static str, path: PathBuf, source: io::Error },
    #[error("{tool} failed: {stderr}")]
    Tool { tool: &'static str, stderr: String },
    #[error(
        "{0} is still in use after unmounting: another mount namespace (a container?) holds a copy of the mount"
    )]
    Held(PathBuf),
    #[error("the kernel refuses to mount the file system")]
    Damaged(#[source] io::Error),
}

impl DeviceError {
    /// Whether the only problem is that a program uses the volume.
    pub fn is_in_use(&self) -> bool {
        match self {
            Self::Step { source, .. } => source.raw_os_error() == Some(libc::EBUSY),
            Self::Held(_) => true,
            Self::Tool { .. } | Self::Damaged(_) => false,
        }
    }
}

pub(super) fn step_error<'a>(step: &'static str, path: &'a Path) -> impl Fn(io::Error) -> DeviceError + 'a {
    move |source| DeviceError::Step { step, path: path.into(), source }
}

/// The paths of one volume on this radiator.
#[derive(Debug, Clone)]
pub struct VolumePaths {
    /// The folder that contains everything of the volume.
    pub dir: PathBuf,
}

impl VolumePaths {
    /// The progress of the search for bit rot.
    pub fn progress(&self) -> PathBuf {
        self.dir.join("scrub")
    }

    pub fn image(&self) -> PathBuf {
        self.dir.join("image")
    }

    /// The mountpoint of the export, which contains one file.
    pub fn fuse(&self) -> PathBuf {
        self.dir.join("fuse")
    }

    pub fn exported(&self) -> PathBuf {
        self.fuse().join(super::fuse_export::FILE)
    }

    /// The mountpoint of the volume's file system on the primary.
    pub fn mount(&self) -> PathBuf {
        self.dir.join("mnt")
    }

    /// Creates the folders and removes what an earlier process left: mounts, loop devices, a dead FUSE connection.
    pub fn clean(&self) -> Result<(), DeviceError> {
        let fuse = self.fuse();
        let mnt = self.mount();
        std::fs::create_dir_all(&self.dir).map_err(step_error("creating the folder", &self.dir))?;
        // This comes before anything is mounted below the folder, because it would hide those mounts.
        mountinfo::make_shared(&self.dir).map_err(step_error("sharing mounts", &self.dir))?;
        mount_fusectl();
        self.remove_leftovers()?;

        for point in [&mnt, &fuse] {
            match std::fs::create_dir(point) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                other => other.map_err(step_error("creating the folder", point))?,
            }
        }

        let is_immutable =
            mountinfo::set_immutable(&mnt, true).map_err(step_error("protecting the mountpoint", &mnt))?;
        if !is_immutable {
            tracing::warn!(path = %mnt.display(), "this file system can't make the mountpoint immutable: files written there while the volume is not mounted would be hidden later");
        }
        Ok(())
    }

    /// The paths of a snapshot, laid out like the volume's own.
    pub fn snapshot(&self, name: &SnapshotName) -> Self {
        Self { dir: super::snapshot::folder(&self.dir).join(name.as_str()) }
    }

    fn remove_leftovers(&self) -> Result<(), DeviceError> {
        let snapshots = super::snapshot::folder(&self.dir);
        match std::fs::read_dir(&snapshots) {
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            other => {
                for entry in other.map_err(step_error("listing snapshots", &snapshots))? {
                    let dir = entry.map_err(step_error("listing snapshots", &snapshots))?.path();
                    Self { dir }.remove_leftovers_here()?;
                }
            }
        }
        self.remove_leftovers_here()
    }

    fn remove_leftovers_here(&self) -> Result<(), DeviceError> {
        let fuse = self.fuse();
        let mnt = self.mount();

        // The abort comes first, so that programs that hang in this mount are released, and unmounting cannot hang.
        if let Some(stale) = mountinfo::mount_at(&fuse).map_err(step_error("reading mounts", &fuse))?
            && stale.kind.starts_with("fuse")
        {
            abort(&fuse, stale.minor).map_err(step_error("aborting the old connection", &fuse))?;
            self.thaw();
        }

        mountinfo::unmount_all(&mnt, true).map_err(step_error("unmounting", &mnt))?;
        // The loop devices are detached while the export is mounted, because its path identifies them.
        for old in loops_of(&self.exported()).map_err(step_error("listing loop devices", &fuse))? {
            detach_loop(&old)?;
        }
        mountinfo::unmount_all(&fuse, true).map_err(step_error("unmounting the export", &fuse))
    }

    /// Removes every mount of this volume when its process ends.
    pub fn unmount_everything(&self) -> Result<(), DeviceError> {
        self.remove_leftovers()?;
        // The folder was bound onto itself if mounts were not shared.
        mountinfo::unmount_all(&self.dir, true).map_err(step_error("unmounting", &self.dir))
    }

    /// Removes every mount, and the mountpoint's protection, so that the folder can be deleted.
    pub fn unprotect(&self) -> Result<(), DeviceError> {
        self.unmount_everything()?;
        let mnt = self.mount();
        if mnt.exists() {
            mountinfo::set_immutable(&mnt, false).map_err(step_error("freeing the mountpoint", &mnt))?;
        }
        Ok(())
    }

    /// Creates a loop device on the exported file, a file system if `format` is set, and the mount. The device
    /// disappears with the mount: once its disk has vanished, no path identifies it any more.
    pub fn attach(&self, size_bytes: u64, format: bool) -> Result<(), DeviceError> {
        let device = self.make_loop()?;
        if format {
            make_file_system(&device, size_bytes)?;
        }
        self.mount_device(&device, MountFlags::empty())?;
        detach_loop(&device)
    }

    /// Mounts the exported file read-only. The journal is first replayed into the device.
    pub fn attach_read_only(&self) -> Result<(), DeviceError> {
        let device = self.make_loop_among(self.snapshot_loops()).map_or_else(|| self.make_loop(), Ok)?;
        self.mount_device(&device, MountFlags::RDONLY | MountFlags::NOEXEC)?;
        detach_loop(&device)
    }

    /// Creates a loop device, avoiding the numbers that snapshots prefer. The kernel would offer one of those rather
    /// than add a device.
    pub(super) fn make_loop(&self) -> Result<PathBuf, DeviceError> {
        // Two processes that search at once find the same free device, and one of them loses it.
        let _lock = lock_file(Path::new(LOOP_CONTROL), LOCK_TIMEOUT)
            .inspect_err(|e| tracing::debug!(error = %e, "taking a loop device out of turn"));
        let numbers = (0..SNAPSHOT_LOOPS.start).chain(SNAPSHOT_LOOPS.end..);
        self.make_loop_among(numbers).map_or_else(|| self.set_up_loop("--find"), Ok)
    }

    /// Takes the first free one of these devices. Returns `None` if a few attempts have failed.
    fn make_loop_among(&self, numbers: impl Iterator<Item = u32>) -> Option<PathBuf> {
        let is_free = |name: &String| !Path::new(SYS_BLOCK).join(name).join("loop").exists();
        let free = numbers.map(|number| format!("loop{number}")).filter(is_free);
        free.take(LOOP_ATTEMPTS_MAX).find_map(|name| {
            self.set_up_loop(&format!("/dev/{name}"))
                .inspect_err(|e| tracing::debug!(error = %e, "can't take a loop device that looked free"))
                .ok()
        })
    }

    /// `device` is a path, or `--find`.
    fn set_up_loop(&self, device: &str) -> Result<PathBuf, DeviceError> {
        let exported = self.exported();
        let arguments = ["--show", "--direct-io=on", device].map(OsStr::new);
        run_tool("losetup", arguments.into_iter().chain([exported.as_os_str()])).map(PathBuf::from)
    }

    /// The numbers that all snapshots of this one's volume prefer. restic records each file's device, so with another
    /// one a backup would send all its lists of files again.
    fn snapshot_loops(&self) -> Range<u32> {
        let volume = self.dir.ancestors().nth(2).and_then(Path::file_name).unwrap_or_default();
        let first = SNAPSHOT_LOOPS.start + u32::from(blake3::hash(volume.as_encoded_bytes()).as_bytes()[0]);
        first..first + SNAPSHOT_LOOPS_PER_VOLUME
    }

    fn mount_device(&self, device: &Path, extra_flags: MountFlags) -> Result<(), DeviceError> {
        let mnt = self.mount();
        let flags = extra_flags | MountFlags::NOATIME | MountFlags::NODEV | MountFlags::NOSUID;
        mount(device, &mnt, "ext4", flags, MOUNT_DATA).map_err(|e| match e {
            Errno::UCLEAN | Errno::BADMSG | Errno::INVAL => DeviceError::Damaged(e.into()),
            _ => step_error("mounting", &mnt)(e.into()),
        })
    }

    /// Unmounts and releases the loop device, and waits until it is gone. This needs the export, so remove that
    /// afterwards.
    pub fn detach(&self) -> Result<(), DeviceError> {
        self.detach_within(RELEASE_TIMEOUT)
    }

    /// Like [`Self::detach`], with another timeout for programs that use the volume.
    pub fn detach_within(&self, timeout: Duration) -> Result<(), DeviceError> {
        let mnt = self.mount();
        let deadline = Instant::now() + timeout;
        while let Err(e) = mountinfo::unmount_all(&mnt, false) {
            if e.raw_os_error() != Some(libc::EBUSY) || Instant::now() > deadline {
                return Err(step_error("unmounting", &mnt)(e));
            }
            std::thread::sleep(POLL_INTERVAL);
        }

        self.release_loops(timeout)
    }

    /// For a volume that stays in use: writes everything back to the device and makes writers wait until [`thaw`]. If
    /// only a copy of the mount is left in another namespace, the same file system is mounted here again for that.
    /// Returns `None` if the last user has just left.
    pub fn freeze(&self) -> Result<Option<File>, DeviceError> {
        let mnt = self.mount();
        let exported = self.exported();
        if mountinfo::mount_at(&mnt).map_err(step_error("reading mounts", &mnt))?.is_none() {
            let devices = loops_of(&exported).map_err(step_error("listing loop devices", &exported))?;
            let Some(device) = devices.first() else { return Ok(None) };
            self.mount_device(device, MountFlags::empty())?;
        }

        let root = self.mounted_root().map_err(step_error("opening the volume", &mnt))?;
        if let Some(root) = &root {
            fsfreeze("--freeze", root)?;
        }
        Ok(root)
    }

    /// Calls [`thaw`] if the volume is mounted.
    pub(super) fn thaw(&self) {
        if let Ok(Some(root)) = self.mounted_root() {
            thaw(&root);
        }
    }

    /// Opens the root of the volume's file system. Returns `None` if nothing is mounted, because the folder then
    /// belongs to the machine's own file system, which must never be frozen.
    pub(super) fn mounted_root(&self) -> io::Result<Option<File>> {
        let root = File::open(self.mount())?;
        let is_mounted = root.metadata()?.dev() != std::fs::metadata(&self.dir)?.dev();
        Ok(is_mounted.then_some(root))
    }

    /// Detaches a failed device without waiting for anything that needs it.
    pub fn detach_by_force(&self) -> Result<(), DeviceError> {
        let mnt = self.mount();
        mountinfo::unmount_all(&mnt, true).map_err(step_error("unmounting", &mnt))?;
        self.release_loops(FORCED_RELEASE_TIMEOUT)
    }

    fn release_loops(&self, timeout: Duration) -> Result<(), DeviceError> {
        let exported = self.exported();
        let deadline = Instant::now() + timeout;
        loop {
            let devices = loops_of(&exported).map_err(step_error("listing loop devices", &exported))?;
            let Some(device) = devices.first() else { return Ok(()) };
            for device in &devices {
                detach_loop(device)?;
            }
            if Instant::now() > deadline {
                return Err(DeviceError::Held(device.clone()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Locks a file until the result is dropped.
fn lock_file(path: &Path, timeout: Duration) -> io::Result<File> {
    let file = File::open(path)?;
    let deadline = Instant::now() + timeout;
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(Errno::WOULDBLOCK) if Instant::now() < deadline => std::thread::sleep(LOCK_RETRY_DELAY),
            Err(e) => return Err(e.into()),
        }
    }
}

/// Releases the writers that wait since [`VolumePaths::freeze`]. Only for a device that was cut off, so that they get
/// errors. A file system that stays frozen would outlive its last user, and the writers would wait forever.
pub fn thaw(root: &File) {
    if let Err(e) = fsfreeze("--unfreeze", root) {
        tracing::debug!(error = %e, "the file system was not frozen");
    }
}

/// Runs `fsfreeze` on an open folder, because its path may lead elsewhere by now.
fn fsfreeze(what: &str, root: &File) -> Result<(), DeviceError> {
    let path = format!("/proc/{}/fd/{}", std::process::id(), root.as_raw_fd());
    run_tool("fsfreeze", [OsStr::new(what), OsStr::new(&path)]).map(drop)
}

fn make_file_system(device: &Path, size_bytes: u64) -> Result<(), DeviceError> {
    // Replaying the journal dominates the failover time, so it is kept small.
    let journal_mib = match size_bytes / MIB {
        0..256 => 4,
        256..2048 => 16,
        2048..16384 => 32,
        _ => 64,
    };

    let journal = format!("size={journal_mib}");
    let options = "lazy_itable_init=1,lazy_journal_init=1";
    let fixed = ["-q", "-F", "-m", "0", "-i", "16384", "-e", "remount-ro", "-E", options, "-J", &journal];
    run_tool("mkfs.ext4", fixed.iter().map(OsStr::new).chain([device.as_os_str()])).map(|_| ())
}

/// The search path for system tools.
fn tool_path() -> String {
    match std::env::var("PATH") {
        Ok(path) => format!("{path}:/usr/sbin:/sbin"),
        Err(_) => "/usr/sbin:/sbin:/usr/bin:/bin".to_string(),
    }
}

pub(super) fn tool_command(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("PATH", tool_path()).env("LC_ALL", "C").stdin(Stdio::null());
    command
}

/// Runs a system tool and returns its output.
pub(super) fn run_tool<'a>(
    name: &'static str,
    arguments: impl IntoIterator<Item = &'a OsStr>,
) -> Result<String, DeviceError> {
    let output =
        tool_command(name).args(arguments).output().map_err(step_error("starting", Path::new(name)))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_string());
    }
    Err(DeviceError::Tool { tool: name, stderr: String::from_utf8_lossy(&output.stderr).trim().to_string() })
}

/// The loop devices on a file, recognised by the path they were given.
pub fn loops_of(file: &Path) -> io::Result<Vec<PathBuf>> {
    let mut devices = vec![];
    for entry in std::fs::read_dir(SYS_BLOCK)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b"loop") {
            continue;
        }
        let Ok(backing) = std::fs::read_to_string(entry.path().join("loop/backing_file")) else { continue };
        let backing = backing.trim_end_matches('\n');
        if Path::new(backing.strip_suffix(" (deleted)").unwrap_or(backing)) == file {
            devices.push(Path::new("/dev").join(entry.file_name()));
        }
    }
    devices.sort();
    Ok(devices)
}

/// Releases a loop device, at once or when its last user leaves; one that is gone is not an error.
fn detach_loop(device: &Path) -> Result<(), DeviceError> {
    // A device that was released before may disappear at any moment, and its number may then be another volume's.
    let flag = Path::new(SYS_BLOCK).join(device.file_name().unwrap_or_default()).join("loop/autoclear");
    match std::fs::read_to_string(&flag) {
        Ok(is_released) if is_released.trim() == "1" => return Ok(()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        _ => {}
    }

    match run_tool("losetup", [OsStr::new("-d"), device.as_os_str()]) {
        Err(DeviceError::Tool { stderr, .. }) if stderr.contains("No such device") => Ok(()),
        other => other.map(|_| ()),
    }
}

/// Mounts the kernel's control file system for FUSE connections, if it is not mounted.
fn mount_fusectl() {
    let dir = Path::new(CONNECTIONS);
    if matches!(mountinfo::mount_at(dir), Ok(None))
        && let Err(e) = mount("fusectl", dir, "fusectl", MountFlags::empty(), None)
    {
        tracing::warn!(error = %e, "can't mount the kernel's FUSE control file system: a hung device can't be aborted");
    }
}

/// Returns the file that aborts a connection, or `None` if the kernel's control file system is not mounted.
pub fn abort_file(minor: u32) -> Option<PathBuf> {
    let path = Path::new(CONNECTIONS).join(minor.to_string()).join("abort");
    path.exists().then_some(path)
}

/// Aborts a FUSE connection: pending requests get errors.
pub fn abort(point: &Path, minor: u32) -> io::Result<()> {
    match abort_file(minor) {
        Some(path) => std::fs::write(path, "1"),
        // A forced unmount aborts it too, even if it fails because the mount is busy.
        None => match rustix::mount::unmount(point, rustix::mount::UnmountFlags::FORCE) {
            Ok(()) | Err(Errno::BUSY | Errno::INVAL) => Ok(()),
            Err(e) => Err(e.into()),
        },
    }
}

/// Whether a device begins with an ext4 superblock; `start` is its first 2 KiB.
pub fn is_formatted(start: &[u8]) -> bool {
    start.get(1024 + 56..1024 + 58) == Some(&[0x53, 0xef])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_loop_device_has_none() {
        assert_eq!(loops_of(Path::new("/nonexistent/device")).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn all_snapshots_of_a_volume_prefer_the_same_loop_devices() {
        let of = |volume: &str, snapshot: &str| {
            VolumePaths { dir: volume.into() }
                .snapshot(&SnapshotName::new(snapshot).unwrap())
                .snapshot_loops()
        };
        let mail = of("/here/mail", "backup-1");
        assert_eq!(mail, of("/there/mail", "backup-2"));
        assert!(["/here/notes", "/here/photos"].into_iter().any(|other| of(other, "backup-1") != mail));
    }

    #[test]
    fn volumes_keep_off_a_snapshots_loop_device_even_if_no_other_is_free() {
        let dir = tempfile::tempdir().unwrap();
        let paths = VolumePaths { dir: dir.path().into() };
        std::fs::create_dir(paths.fuse()).unwrap();
        File::create(paths.exported()).unwrap().set_len(MIB).unwrap();
        // A snapshot leaves its device behind, free.
        paths.make_loop_among(paths.snapshot_loops()).unwrap();
        paths.release_loops(RELEASE_TIMEOUT).unwrap();

        let exists = |number: &u32| Path::new(SYS_BLOCK).join(format!("loop{number}")).exists();
        let low_devices = (0..SNAPSHOT_LOOPS.start).filter(exists).count();
        let taken: Vec<_> = (0..=low_devices).map(|_| paths.make_loop()).collect();
        paths.release_loops(RELEASE_TIMEOUT).unwrap();

        for device in taken.into_iter().map(Result::unwrap) {
            let number = device.to_str().unwrap().strip_prefix("/dev/loop").unwrap().parse().unwrap();
            assert!(!SNAPSHOT_LOOPS.contains(&number), "{device:?}");
        }
    }

    #[test]
    fn one_has_the_turn_at_a_time_and_nobody_waits_for_it_forever() {
        let control = tempfile::NamedTempFile::new().unwrap();
        let first = lock_file(control.path(), Duration::ZERO).unwrap();
        let refused = lock_file(control.path(), 3 * LOCK_RETRY_DELAY).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        std::thread::scope(|scope| {
            let second = scope.spawn(|| lock_file(control.path(), Duration::from_secs(60)));
            drop(first);
            second.join().unwrap().unwrap();
        });
    }

    #[test]
    fn a_file_system_is_recognized_by_its_magic_number() {
        let mut start = vec![0; 2048];
        assert!(!is_formatted(&start));
        start[1080] = 0x53;
        start[1081] = 0xef;
        assert!(is_formatted(&start));
        assert!(!is_formatted(&[]));
    }

    #[test]
    fn a_volume_has_a_file_for_each_16_kib() {
        use std::os::unix::fs::FileExt;
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(64 * MIB).unwrap();
        make_file_system(image.path(), 64 * MIB).unwrap();
        // The superblock begins with the number of inodes.
        let mut inodes = [0; 4];
        image.as_file().read_exact_at(&mut inodes, 1024).unwrap();
        assert!(u32::from_le_bytes(inodes) >= 4_000, "{inodes:?}");
    }

    #[test]
    fn the_output_of_a_failed_tool_is_in_the_error() {
        let error = run_tool("losetup", [OsStr::new("--find"), OsStr::new("/nonexistent/file")]).unwrap_err();
        assert!(error.to_string().contains("/nonexistent/file"), "{error}");
    }
}

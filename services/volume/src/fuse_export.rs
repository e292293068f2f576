//! Exports a device to the kernel through FUSE, as a file system with one file. Each request goes to the [`Device`];
//! nothing is decided here.

use crate::device::{Device, Done, Fault};
use fuser::{
    BackgroundSession, Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, InitFlags, KernelConfig, LockOwner, MountOption, Notifier, OpenFlags, ReplyAttr,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite, Request, Session, SessionACL,
    SessionUnmounter, SetAttr, WriteFlags,
};
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The name of the only file.
pub const FILE: &str = "device";
/// The largest read or write that the kernel sends at once.
pub const REQUEST_MAX_BYTES: usize = 1 << 20;

const THREADS: usize = 4;
const BACKGROUND_MAX: u16 = 128;
/// The attributes change only when a device grows, and then the kernel is notified.
const TTL: Duration = Duration::from_secs(3600);
const FILE_INODE: INodeNo = INodeNo(2);

const PUNCH_HOLE: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
const ZERO_RANGE: i32 = libc::FALLOC_FL_ZERO_RANGE;

impl From<Fault> for Errno {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Refused => Errno::EINVAL,
            Fault::Failed => Errno::EIO,
        }
    }
}

/// Exports a device at a mountpoint until that is unmounted.
pub fn serve(device: Arc<dyn Device>, point: &Path, volume: &str) -> io::Result<ExportSession> {
    let mut config = Config::default();
    config.n_threads = Some(THREADS);
    config.clone_fd = true;
    config.acl = SessionACL::All;
    config.mount_options = vec![
        MountOption::FSName(format!("thermidor-{volume}")),
        MountOption::DefaultPermissions,
        MountOption::NoAtime,
        MountOption::NoDev,
        MountOption::NoSuid,
        MountOption::NoExec,
    ];

    let mut session = Session::new(Export { device }, point, &config)?;
    let unmounter = session.unmount_callable();
    let threads = session.spawn()?;
    Ok(ExportSession { unmounter, notifier: threads.notifier(), threads: Some(threads) })
}

/// An export that is being served. Dropping it unmounts it, but unlike a [`BackgroundSession`] it does not wait for the
/// serving threads: one of them may hang in a failing disk, and the device must be removed anyway.
pub struct ExportSession {
    unmounter: SessionUnmounter,
    notifier: Notifier,
    threads: Option<BackgroundSession>,
}

impl ExportSession {
    pub fn notifier(&self) -> Notifier {
        self.notifier.clone()
    }
}

impl Drop for ExportSession {
    fn drop(&mut self) {
        if let Err(e) = self.unmounter.unmount() {
            // This is usual after a lazy unmount of an export in use. fuser tries again and does not wait if that fails
            // too. It must do so on this thread, because later the path may belong to another export.
            tracing::debug!(error = %e, "can't unmount a FUSE export");
            return;
        }

        let threads = self.threads.take();
        let ending = std::thread::Builder::new().name("volume-unexport".into()).spawn(move || {
            if let Some(Err(e)) = threads.map(BackgroundSession::join) {
                tracing::warn!(error = %e, "a FUSE export has ended with an error");
            }
        });
        if let Err(e) = ending {
            tracing::warn!(error = %e, "can't end a FUSE export in the background");
        }
    }
}

/// Makes the kernel read the size again.
pub fn notify_resized(notifier: &Notifier) -> io::Result<()> {
    // A negative offset invalidates only the attributes.
    notifier.inval_inode(FILE_INODE, -1, 0)
}

struct Export {
    device: Arc<dyn Device>,
}

impl Export {
    fn attributes(&self, inode: INodeNo) -> FileAttr {
        let is_root = inode == INodeNo::ROOT;
        let size = if is_root { 0 } else { self.device.size_bytes() };
        FileAttr {
            ino: inode,
            size,
            blocks: size / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if is_root { FileType::Directory } else { FileType::RegularFile },
            perm: if is_root { 0o500 } else { 0o600 },
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for Export {
    fn init(&mut self, _: &Request, kernel: &mut KernelConfig) -> io::Result<()> {
        // An older kernel may refuse some of these; the device then works more slowly.
        let log_missing = |what: &str| tracing::info!(what, "the kernel's FUSE lacks an optional feature");
        if kernel.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_err() {
            log_missing("asynchronous direct I/O");
        }
        if kernel.set_max_background(BACKGROUND_MAX).is_err() {
            log_missing("128 requests in the background");
        }
        if kernel.set_congestion_threshold(BACKGROUND_MAX).is_err() {
            log_missing("a congestion threshold of 128");
        }
        if kernel.set_max_write(REQUEST_MAX_BYTES as u32).is_err() {
            log_missing("writes of 1 MiB");
        }
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if parent == INodeNo::ROOT && name == FILE {
            reply.entry(&TTL, &self.attributes(FILE_INODE), Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &self.attributes(inode));
    }

    fn setattr(
        &self,
        _: &Request,
        inode: INodeNo,
        _: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        reply.attr(&TTL, &self.attributes(inode));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(1), FopenFlags::empty());
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn readdir(&self, _: &Request, _: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let entries = [
            (INodeNo::ROOT, FileType::Directory, "."),
            (INodeNo::ROOT, FileType::Directory, ".."),
            (FILE_INODE, FileType::RegularFile, FILE),
        ];

        for (number, (inode, kind, name)) in entries.into_iter().enumerate().skip(offset as usize) {
            if reply.add(inode, number as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let end = self.device.size_bytes().min(offset.saturating_add(u64::from(size)));
        let length = (end.saturating_sub(offset) as usize).min(REQUEST_MAX_BYTES);
        let mut buffer = vec![0; length];
        match self.device.read(&mut buffer, offset) {
            Ok(()) => reply.data(&buffer),
            Err(fault) => reply.error(fault.into()),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let length = data.len() as u32;
        let done = move |outcome: Result<(), Fault>| match outcome {
            Ok(()) => reply.written(length),
            Err(fault) => reply.error(fault.into()),
        };
        self.device.write(data, offset, Box::new(done));
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        if mode.bits() != PUNCH_HOLE && mode.bits() & ZERO_RANGE == 0 {
            return reply.error(Errno::EOPNOTSUPP);
        }
        self.device.punch(offset, length, reply_when_done(reply));
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.device.flush(reply_when_done(reply));
    }
}

/// Returns a callback that sends the reply. The thread that receives the last confirmation calls it, so that no
/// serving thread waits.
fn reply_when_done(reply: ReplyEmpty) -> Done {
    Box::new(move |outcome| match outcome {
        Ok(()) => reply.ok(),
        Err(fault) => reply.error(fault.into()),
    })
}

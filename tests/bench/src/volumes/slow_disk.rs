//! A stand-in for a radiator's disk: ext4 with a journal, on a loop device whose flush takes 2 ms.
//!
//! The device's file is served by FUSE with passthrough. So the kernel reads and writes the page cache of a plain file
//! directly, and the server is asked only to flush and to discard. It never waits for the real disk, which all share.

use super::load::wait_until;
use super::tool::tool;
use crate::processes::ChildProcess;
use anyhow::{Context, Result, ensure};
use fuser::{
    BackingId, Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, InitFlags, KernelConfig, OpenFlags, ReplyAttr, ReplyEmpty, ReplyEntry, ReplyOpen,
    Request,
};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};
use thermidor_tests::disk_counters::DiskCounters;

/// The command with which this program serves a disk. It is a process of its own, because one that is killed while it
/// waits for its own file system never ends.
pub const SLOW_DISK: &str = "volumes-slow-disk";

const FLUSH_TIME: Duration = Duration::from_millis(2);
const START_TIMEOUT: Duration = Duration::from_secs(10);
const ATTRIBUTES_TTL: Duration = Duration::from_secs(3600);
const FILE_INODE: INodeNo = INodeNo(2);

/// The names in a disk's folder: the plain file, the server's mount point, and the file there.
const BACKING: &str = "backing";
const EXPORT: &str = "export";
const DEVICE: &str = "export/device";

pub struct SlowDisk {
    dir: PathBuf,
    _server: ChildProcess,
}

impl SlowDisk {
    /// Creates a sparse disk in that folder, and mounts it.
    pub fn make(dir: &Path, size_bytes: u64) -> Result<Self> {
        let backing = dir.join(BACKING);
        std::fs::create_dir_all(dir.join(EXPORT)).with_context(|| format!("make {}", dir.display()))?;
        File::create(&backing)?.set_len(size_bytes)?;
        let lazy = "lazy_itable_init=1,lazy_journal_init=1";
        tool("mkfs.ext4", &["-q", "-F", "-m", "0", "-E", lazy, &backing.to_string_lossy()])?;

        let program = std::env::current_exe().context("where this program is")?;
        let log = dir.join("log");
        let server =
            ChildProcess::start_peer(&program.to_string_lossy(), &[SLOW_DISK, &dir.to_string_lossy()], &log)?;
        let is_served = wait_until(START_TIMEOUT, || dir.join(DEVICE).exists());
        ensure!(is_served, "a disk's server has not started: {}", std::fs::read_to_string(&log)?);

        let disk = Self { dir: dir.to_owned(), _server: server };
        std::fs::create_dir(disk.mount())?;
        disk.attach()?;
        Ok(disk)
    }

    /// Creates a disk for each replica below `dir`.
    pub fn make_three(dir: &Path, size_bytes: u64) -> Result<[Self; 3]> {
        let make = |name: &str| Self::make(&dir.join(name), size_bytes);
        Ok([make("disk1")?, make("disk2")?, make("disk3")?])
    }

    pub fn mount(&self) -> PathBuf {
        self.dir.join("mnt")
    }

    /// The file with the disk's bytes, whose fsync is the disk's flush.
    pub fn device(&self) -> PathBuf {
        self.dir.join(DEVICE)
    }

    pub fn attach(&self) -> Result<()> {
        let device = self.device();
        tool(
            "mount",
            &["-o", "loop,noinit_itable", &device.to_string_lossy(), &self.mount().to_string_lossy()],
        )?;
        Ok(())
    }

    pub fn detach(&self) -> Result<()> {
        tool("umount", &[&self.mount().to_string_lossy()]).map(drop)
    }

    pub fn counters(&self) -> Result<DiskCounters> {
        DiskCounters::of(&self.mount())
    }

    fn remove(&self) -> Result<()> {
        self.detach()?;
        tool("umount", &["--lazy", &self.dir.join(EXPORT).to_string_lossy()])?;
        std::fs::remove_dir_all(&self.dir).with_context(|| format!("remove {}", self.dir.display()))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        if let Err(e) = self.remove() {
            eprintln!("left to the lab's end: {e:#}");
        }
    }
}

/// Writes back the file system that is mounted there.
pub fn write_back(mount: &Path) -> Result<()> {
    rustix::fs::syncfs(File::open(mount)?).with_context(|| format!("syncfs of {}", mount.display()))
}

/// Discards the free blocks of the file system that is mounted there.
pub fn trim(mount: &Path) -> Result<()> {
    write_back(mount)?;
    tool("fstrim", &[&mount.to_string_lossy()])?;
    write_back(mount)
}

/// Serves the disk in that folder until it is unmounted.
pub fn serve_slow_disk(dir: &Path) -> Result<()> {
    let file = File::options().read(true).write(true).open(dir.join(BACKING))?;
    let size_bytes = file.metadata()?.len();
    let server = DiskServer { file, size_bytes, backing: OnceLock::new() };
    fuser::mount(server, dir.join(EXPORT), &Config::default()).context("serve the disk")
}

/// A file system in which every name means the one file.
struct DiskServer {
    file: File,
    size_bytes: u64,
    /// The kernel wants the same backing for each open.
    backing: OnceLock<BackingId>,
}

impl DiskServer {
    fn attributes(&self, inode: INodeNo) -> FileAttr {
        FileAttr {
            ino: inode,
            size: self.size_bytes,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if inode == INodeNo::ROOT { FileType::Directory } else { FileType::RegularFile },
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for DiskServer {
    fn init(&mut self, _: &Request, kernel: &mut KernelConfig) -> io::Result<()> {
        let has_passthrough = kernel.add_capabilities(InitFlags::FUSE_PASSTHROUGH).is_ok()
            && kernel.set_max_stack_depth(2).is_ok();
        if !has_passthrough {
            return Err(io::Error::other("the kernel has no FUSE passthrough, which came with Linux 6.9"));
        }
        Ok(())
    }

    fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        reply.entry(&ATTRIBUTES_TTL, &self.attributes(FILE_INODE), Generation(0));
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTES_TTL, &self.attributes(inode));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let backing = match self.backing.get() {
            Some(backing) => backing,
            None => match reply.open_backing(&self.file) {
                Ok(backing) => self.backing.get_or_init(|| backing),
                Err(e) => return reply.error(e.into()),
            },
        };
        reply.opened_passthrough(FileHandle(1), FopenFlags::empty(), backing);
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
        let mode = rustix::fs::FallocateFlags::from_bits_retain(mode.bits().cast_unsigned());
        match rustix::fs::fallocate(&self.file, mode, offset, length) {
            Ok(()) => reply.ok(),
            Err(e) => reply.error(Errno::from_i32(e.raw_os_error())),
        }
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        std::thread::sleep(FLUSH_TIME);
        reply.ok();
    }
}

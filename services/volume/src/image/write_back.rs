//! Steers the kernel's write-back of a file where an `fdatasync` of all of it would wait too long.

use rustix::mm::{MapFlags, MsyncFlags, ProtFlags, mmap, msync, munmap};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

/// Lets the disk begin with what was written so far. An error of the disk is not reported here.
pub fn begin(file: &File) -> io::Result<()> {
    sync_file_range(file, 0, libc::SYNC_FILE_RANGE_WRITE)
}

/// Fails if the disk has refused a write to any part of the file since this open file was last told so.
pub fn take_error(file: &File) -> io::Result<()> {
    sync_file_range(file, 1, libc::SYNC_FILE_RANGE_WAIT_BEFORE)
}

/// An `fdatasync` of these bytes alone, which begin at a page. The file must be open for writing, or nothing happens.
#[allow(unsafe_code, reason = "only `msync` makes a part of a file durable that was written earlier")]
pub fn sync_range(file: &File, range: Range<u64>) -> io::Result<()> {
    let length = (range.end - range.start) as usize;
    // SAFETY: the kernel chooses where the mapping goes. It can't be read or written, and ends in this block.
    unsafe {
        let mapping =
            mmap(std::ptr::null_mut(), length, ProtFlags::empty(), MapFlags::SHARED, file, range.start)?;
        let synced = msync(mapping, length, MsyncFlags::SYNC);
        munmap(mapping, length)?;
        Ok(synced?)
    }
}

/// Applies to the first `length` bytes of the file, or to all of it if `length` is 0.
#[allow(unsafe_code, reason = "rustix does not have this call")]
fn sync_file_range(file: &File, length: i64, flags: libc::c_uint) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the call touches no memory of this process.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, length, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

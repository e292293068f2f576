//! The space on a file system: bytes, and how many more files fit.

use rustix::fs::{StatVfs, fstatvfs, statvfs};
use std::fs::File;
use std::io;
use std::path::Path;

/// With room for fewer files than this a disk is full: many files are written beside the ones that they replace.
pub const FILES_MIN: u64 = 16;

/// With room for fewer files than this a disk is nearly full.
pub const FILES_LOW: u64 = 1000;

/// The space that a member needs for its log and the log's reserve.
const ROOM_MIN_BYTES: u64 = 64 << 20;

/// A disk is nearly full if less than a twentieth of it and less than this many bytes are free.
const LOW_SHARE: u64 = 20;
const LOW_MAX_BYTES: u64 = 1 << 30;

/// Space on a file system, as `df` shows it: what is reserved for the file system or for root is not free,
/// because even root cannot use all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that are free.
    pub free: u64,
    /// The size of the file system, in bytes.
    pub size: u64,
    /// Bytes that files take. With `free` it is less than `size`, by what is reserved.
    pub used: u64,
    /// How many more files fit, or `None` if only the bytes limit them.
    pub free_files: Option<u64>,
}

impl DiskSpace {
    /// Measures the file system that holds a file or folder.
    pub fn of(path: &Path) -> io::Result<Self> {
        Ok(Self::from_statvfs(&statvfs(path)?))
    }

    /// Measures the file system that holds an open file.
    pub fn of_file(file: &File) -> io::Result<Self> {
        Ok(Self::from_statvfs(&fstatvfs(file)?))
    }

    pub fn is_nearly_full(&self) -> bool {
        self.free < (self.size / LOW_SHARE).clamp(ROOM_MIN_BYTES, LOW_MAX_BYTES)
    }

    /// How full the file system is, as `df` prints it.
    pub fn percent_used(&self) -> u64 {
        let usable = u128::from(self.used) + u128::from(self.free);
        (u128::from(self.used) * 100).div_ceil(usable.max(1)) as u64
    }

    fn from_statvfs(stats: &StatVfs) -> Self {
        Self {
            free: stats.f_bavail.saturating_mul(stats.f_frsize),
            size: stats.f_blocks.saturating_mul(stats.f_frsize),
            used: stats.f_blocks.saturating_sub(stats.f_bfree).saturating_mul(stats.f_frsize),
            free_files: free_files(stats.f_files, stats.f_favail),
        }
    }
}

/// How many more files fit. The total is 0 on a file system without a limit, such as btrfs.
fn free_files(total: u64, free: u64) -> Option<u64> {
    (total > 0).then_some(free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_inode_count_has_no_file_limit() {
        assert_eq!(free_files(0, 0), None);
        assert_eq!(free_files(1000, 0), Some(0));
        assert_eq!(free_files(1000, 400), Some(400));
    }
}

//! What a block device has done, as the kernel counts it.

use anyhow::{Context, Result};
use rustix::fs::{major, minor};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskCounters {
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub flushes: u64,
}

impl DiskCounters {
    /// Returns the counters of the device that has this file or folder.
    pub fn of(path: &Path) -> Result<Self> {
        let device = path.metadata().with_context(|| format!("find {}", path.display()))?.dev();
        let stat = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        Self::parse(&std::fs::read_to_string(&stat).with_context(|| format!("read {stat}"))?)
    }

    fn parse(stat: &str) -> Result<Self> {
        let field = |index: usize| -> Result<u64> {
            Ok(stat.split_whitespace().nth(index).context("the kernel has too few counters")?.parse()?)
        };
        Ok(Self {
            read_bytes: field(2)? * SECTOR_BYTES,
            written_bytes: field(6)? * SECTOR_BYTES,
            flushes: field(15)?,
        })
    }

    pub fn since(self, earlier: Self) -> Self {
        Self {
            read_bytes: self.read_bytes - earlier.read_bytes,
            written_bytes: self.written_bytes - earlier.written_bytes,
            flushes: self.flushes - earlier.flushes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_and_flushes_are_read_and_an_old_kernel_is_refused() {
        let counters = DiskCounters::parse("  0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16\n").unwrap();
        assert_eq!(counters, DiskCounters { read_bytes: 1024, written_bytes: 3072, flushes: 15 });
        assert!(DiskCounters::parse("0 1 2 3 4 5 6 7 8 9 10").is_err());
    }
}

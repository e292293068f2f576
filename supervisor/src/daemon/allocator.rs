//! Returns the daemon's free memory to the kernel.
//!
//! Reading a backup's index and folders takes far more memory than the daemon otherwise needs. Left to itself, glibc
//! keeps that memory: the ends of its heaps up to a limit that grows with the largest block, and all gaps between
//! blocks that are in use.

use std::time::Duration;
use thermidor_host::threads::blocking;
use thermidor_volume::memory::release_free_memory;
use thermidor_worker::Worker;

const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// A block of this size gets a mapping of its own, and a heap keeps less than this free at its end.
const THRESHOLD_BYTES: i32 = 4 << 20;

/// Each heap keeps its own end, and by default there are up to eight for each core.
const HEAPS_MAX: i32 = 2;

/// Sets the limits of mallopt(3). Call it before the daemon starts its threads.
pub fn configure() {
    for (parameter, value) in [
        (libc::M_MMAP_THRESHOLD, THRESHOLD_BYTES),
        (libc::M_TRIM_THRESHOLD, THRESHOLD_BYTES),
        (libc::M_ARENA_MAX, HEAPS_MAX),
    ] {
        // SAFETY: The call takes only numbers, and refuses a value that is out of range.
        #[allow(unsafe_code, reason = "only glibc has this call")]
        let is_accepted = unsafe { libc::mallopt(parameter, value) } == 1;
        if !is_accepted {
            tracing::warn!(parameter, "the allocator refuses a limit, so the daemon may keep more memory");
        }
    }
}

/// Returns free memory regularly, so that no feature has to report when it has finished.
pub(super) struct MemoryTrimmer;

impl Worker for MemoryTrimmer {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "memory-trim"
    }

    fn interval(&self) -> Option<Duration> {
        Some(TRIM_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        blocking(release_free_memory).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;
    use std::process::Command;

    /// The variable that is set when the test has a process of its own.
    const IS_ALONE: &str = "THERMIDOR_TEST_IS_ALONE";

    fn resident_mib() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<usize>().unwrap() / 1024
    }

    /// Allocates like a restore: one large file, then many small records. Returns a few early records that stay in use.
    fn read_backup(mib: usize) -> Vec<Vec<u8>> {
        drop(black_box(vec![1_u8; 24 << 20]));
        let records = Vec::from_iter((0..mib * 512).map(|_| vec![1_u8; 2048]));
        black_box(records).into_iter().take(mib * 256).step_by(1000).collect()
    }

    #[test]
    fn memory_is_given_back_after_large_work() {
        if std::env::var_os(IS_ALONE).is_none() {
            let name = "daemon::allocator::tests::memory_is_given_back_after_large_work";
            let mut alone = Command::new(std::env::current_exe().unwrap());
            let ran = alone.args(["--exact", name, "--nocapture"]).env(IS_ALONE, "1").output().unwrap();
            assert!(
                ran.status.success() && String::from_utf8_lossy(&ran.stdout).contains("1 passed"),
                "{ran:?}"
            );
            return;
        }

        configure();
        let before = resident_mib();
        for mib in [40, 120] {
            let _in_use = std::thread::spawn(move || read_backup(mib)).join().unwrap();
            release_free_memory();
            let kept = resident_mib().saturating_sub(before);
            println!("{kept} MiB of {mib} are kept");
            assert!(kept <= 6);
        }
    }
}

//! Keeps an idle volume process small, since a radiator has one for each volume.

use std::time::Duration;
use thermidor_host::ticks::tick;

/// The environment of a volume process: settings for glibc's allocator (mallopt(3)).
pub(super) const ALLOCATOR_SETTINGS: [(&str, &str); 3] = [
    // Each attach allocates buffers of 16 MiB. They return to the kernel only while the threshold for separate
    // mappings is fixed; by default it follows the size of what was last freed.
    ("MALLOC_MMAP_THRESHOLD_", "4194304"),
    // A busy volume reuses the memory of its requests. It would otherwise get new pages from the kernel for each.
    ("MALLOC_TRIM_THRESHOLD_", "33554432"),
    // `malloc_trim` leaves the free end of every heap but the first.
    ("MALLOC_ARENA_MAX", "1"),
];

const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns free memory to the kernel, for as long as the process lives.
pub(super) async fn release_periodically() {
    loop {
        tick(RELEASE_INTERVAL).await;
        release_free_memory();
    }
}

/// Returns this process's free memory to the kernel.
#[allow(unsafe_code, reason = "only glibc has this call")]
pub fn release_free_memory() {
    // SAFETY: the call locks the heap, and touches only free blocks. Its result says whether there were any.
    unsafe { libc::malloc_trim(0) };
}

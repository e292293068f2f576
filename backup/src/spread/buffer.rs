//! Buffers for packs and shares, which go back to the kernel when they are dropped. glibc keeps freed ones below 32 MiB
//! in the arena of each thread, where they would add up and stay after the task. Pages that are never written cost
//! nothing.

/// From this many bytes on, glibc always gives a buffer a mapping of its own.
const MAPPED_BYTES_MIN: usize = (32 << 20) + 1;
/// Smaller buffers don't matter.
const LARGE_BYTES_MIN: usize = 1 << 20;

fn capacity_for(length: usize) -> usize {
    if length < LARGE_BYTES_MIN { length } else { length.max(MAPPED_BYTES_MIN) }
}

pub fn with_capacity(length: usize) -> Vec<u8> {
    Vec::with_capacity(capacity_for(length))
}

pub fn zeros(length: usize) -> Vec<u8> {
    let mut buffer = vec![0; capacity_for(length)];
    buffer.truncate(length);
    buffer
}

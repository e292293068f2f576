//! Buffers for packs and shares, which go back to the kernel when they are dropped. glibc keeps freed ones below 32 MiB in
//! the arena of each thread, where they would add up and stay after the task. Pages that are never written cost nothing.

/// Above this many bytes glibc always maps a buffer of its own.
const MAPPED: usize = (32 << 20) + 1;
/// Smaller buffers don't matter.
const LARGE: usize = 1 << 20;

fn capacity_for(length: usize) -> usize {
    if length < LARGE { length } else { length.max(MAPPED) }
}

pub fn with_capacity(length: usize) -> Vec<u8> {
    Vec::with_capacity(capacity_for(length))
}

pub fn zeros(length: usize) -> Vec<u8> {
    let mut buffer = vec![0; capacity_for(length)];
    buffer.truncate(length);
    buffer
}

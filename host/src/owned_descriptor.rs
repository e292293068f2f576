//! Lets asynchronous code wait for a descriptor of the kernel.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Watches a descriptor that does not block, for something to read. What can become an [`OwnedFd`] owns its descriptor.
#[allow(
    deprecated,
    reason = "its replacement is an unsafe function, because of types that do not own their descriptor"
)]
pub fn watch_readable<T: AsRawFd + Into<OwnedFd>>(descriptor: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(descriptor, Interest::READABLE)
}

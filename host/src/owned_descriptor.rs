//! Lets asynchronous code wait for a descriptor of the kernel.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Watches a non-blocking descriptor for something to read. The bound `Into<OwnedFd>` admits only types that own their
/// descriptor.
#[allow(
    deprecated,
    reason = "its replacement is an unsafe function, because of types that do not own their descriptor"
)]
pub fn watch_readable<T: AsRawFd + Into<OwnedFd>>(descriptor: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(descriptor, Interest::READABLE)
}

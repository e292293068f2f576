//! A lock that announces each change of its value, so that nobody has to poll.

use parking_lot::{Mutex, MutexGuard};
use std::ops::{Deref, DerefMut};
use tokio::sync::watch;

/// Announces that something has changed that the status of a volume process may show.
pub type Changes = watch::Sender<()>;

#[derive(Debug)]
pub struct Watched<T> {
    value: Mutex<T>,
    changes: Changes,
}

impl<T: Default> Watched<T> {
    pub fn new(changes: &Changes) -> Self {
        Self { value: Mutex::default(), changes: changes.clone() }
    }

    pub fn lock(&self) -> WatchedGuard<'_, T> {
        WatchedGuard { value: self.value.lock(), changes: &self.changes }
    }
}

/// Every access for writing counts as a change. Whoever is woken by it waits for the lock, and so sees the result.
pub struct WatchedGuard<'a, T> {
    value: MutexGuard<'a, T>,
    changes: &'a Changes,
}

impl<T> Deref for WatchedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for WatchedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.changes.send_replace(());
        &mut self.value
    }
}

/// Waits for a change that this receiver has not seen.
pub async fn next_change(changes: &mut watch::Receiver<()>) {
    if changes.changed().await.is_err() {
        // Nothing is left that could change.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writing_is_announced_and_reading_is_not() {
        let changes = Changes::default();
        let number = Watched::<u8>::new(&changes);
        let seen = changes.subscribe();
        assert_eq!(*number.lock(), 0);
        assert!(!seen.has_changed().unwrap());
        *number.lock() = 1;
        assert!(seen.has_changed().unwrap());
    }
}

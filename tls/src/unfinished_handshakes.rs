//! Limits the TLS handshakes that are under way, whose callers have not shown who they are yet.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The most handshakes that may be under way on one port.
const HANDSHAKES_MAX: usize = 256;

/// The handshakes that are under way on one port. One too many ends the oldest: if it had to wait instead, anybody
/// could close the port with silent connections. Clones share the list.
#[derive(Debug, Clone, Default)]
pub struct UnfinishedHandshakes {
    /// One sender for each handshake, the oldest first. Dropping a sender ends its handshake.
    open: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
}

impl UnfinishedHandshakes {
    /// Runs a handshake. Returns `None` if it was dropped to make room for a newer one.
    pub async fn run<T>(&self, handshake: impl Future<Output = T>) -> Option<T> {
        let displaced = self.enter();
        tokio::select! {
            biased;
            done = handshake => Some(done),
            _ = displaced => None,
        }
    }

    fn enter(&self) -> oneshot::Receiver<()> {
        let (permit, displaced) = oneshot::channel();
        let mut open = self.open.lock();
        open.retain(|permit| !permit.is_closed());
        if open.len() >= HANDSHAKES_MAX {
            open.pop_front();
        }
        open.push_back(permit);
        displaced
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    #[tokio::test]
    async fn one_handshake_too_many_ends_the_oldest_and_finished_ones_do_not_count() {
        let handshakes = UnfinishedHandshakes::default();
        let mut silent: Vec<_> = (1..HANDSHAKES_MAX).map(|_| handshakes.enter()).collect();
        for number in 0..3 {
            assert_eq!(handshakes.run(async { number }).await, Some(number));
        }

        silent.push(handshakes.enter());
        assert_eq!(silent[0].try_recv(), Err(TryRecvError::Empty));

        assert_eq!(handshakes.run(async { 7 }).await, Some(7));
        assert_eq!(silent[0].try_recv(), Err(TryRecvError::Closed));
        assert_eq!(silent[1].try_recv(), Err(TryRecvError::Empty));
    }
}

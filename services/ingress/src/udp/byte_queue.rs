//! A queue of datagrams that is limited in bytes. What does not fit is dropped, as a router does.

use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory that an entry takes beside its data.
const ENTRY_BYTES: usize = 256;

pub struct ByteQueue<T> {
    sender: UnboundedSender<(T, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

pub struct ByteQueueReceiver<T>(UnboundedReceiver<(T, OwnedSemaphorePermit)>);

/// `room` has a permit for each byte; queues may share it.
pub fn byte_queue<T>(room: Arc<Semaphore>) -> (ByteQueue<T>, ByteQueueReceiver<T>) {
    let (sender, receiver) = unbounded_channel();
    (ByteQueue { sender, room }, ByteQueueReceiver(receiver))
}

impl<T> ByteQueue<T> {
    pub fn push(&self, entry: T, bytes: usize) {
        let room = self.room.clone().try_acquire_many_owned((bytes + ENTRY_BYTES) as u32);
        let is_queued = room.is_ok_and(|room| self.sender.send((entry, room)).is_ok());
        if !is_queued {
            tracing::trace!("dropped a datagram: its queue is full or closed");
        }
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl<T> ByteQueueReceiver<T> {
    pub async fn next(&mut self) -> Option<T> {
        self.0.recv().await.map(|(entry, _)| entry)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_queue_drops_new_entries_until_one_is_taken() {
        let (queue, mut end) = byte_queue(Arc::new(Semaphore::new(2 * (1000 + ENTRY_BYTES))));
        for entry in 1..=3 {
            queue.push(entry, 1000);
        }
        assert_eq!(end.next().await, Some(1));
        queue.push(4, 1000);
        drop(queue);
        assert_eq!([end.next().await, end.next().await, end.next().await], [Some(2), Some(4), None]);
    }
}

//! Limits retries of parked connections: of all that wait at one port, only the first tries to reach the service, so
//! that a thousand connections don't keep it from coming back.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;

/// The parked connections of one published port.
pub(super) struct Gate {
    /// The connection that has this permit keeps trying. When it is gone, the next one does.
    pub front: Semaphore,
    /// Counts how often a connection got through; all others then try at once.
    pub opened: watch::Sender<u64>,
    /// When an attempt has last met a paused lease. The time limit of all parked connections counts from then.
    pub last_pause: Mutex<Option<Instant>>,
}

impl Gate {
    /// Lets all other connections try, if the one that got through had the turn. Those that have to wait again choose
    /// a new first one.
    pub fn open(&self, turn: Option<SemaphorePermit<'_>>) {
        if turn.is_some() {
            self.opened.send_modify(|times| *times += 1);
        }
    }
}

/// One gate for each published port that was ever used: as many as the home declares.
#[derive(Default)]
pub(super) struct Gates(Mutex<BTreeMap<u16, Arc<Gate>>>);

impl Gates {
    /// The gate of a published port.
    pub fn at(&self, published: u16) -> Arc<Gate> {
        let mut gates = self.0.lock();
        let new = || {
            Arc::new(Gate {
                front: Semaphore::new(1),
                opened: watch::Sender::new(0),
                last_pause: Mutex::default(),
            })
        };

        gates.entry(published).or_insert_with(new).clone()
    }
}

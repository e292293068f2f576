//! The state that all clients share: the model, statistics, and a gate at which they wait during a comparison.

use super::model::{Model, Operation, Outcome};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Statistics of the operations.
#[derive(Debug, Clone, Default)]
pub struct Statistics {
    /// By name of the operation: how many were acknowledged, refused, or have an unknown outcome.
    pub operations: BTreeMap<&'static str, [u64; 3]>,
    /// Sessions that could not be opened.
    pub not_opened: u64,
    /// Operations that the server acknowledged without finding the message, whose number had changed.
    pub numbers_void: u64,
    /// Texts of refusals, and how often each occurred.
    pub refusals: BTreeMap<String, u64>,
    /// Longest time without any acknowledgement while clients were working.
    pub longest_wait: Duration,
    /// The longest such time since the last comparison.
    pub last_wait: Duration,
    last: Option<Instant>,
}

impl Statistics {
    /// Records a refusal, without the times in its text.
    pub fn refused(&mut self, reason: &str) {
        let text = reason.split(" (0.").next().unwrap_or(reason);
        let text = text.rsplit_once(" [2").map_or(text, |(text, _)| text);
        *self.refusals.entry(text.to_owned()).or_default() += 1;
    }

    /// Number of all acknowledged operations.
    pub fn acknowledged(&self) -> u64 {
        self.operations.values().map(|counts| counts[0]).sum()
    }
}

/// The shared data.
#[derive(Debug)]
pub struct RunState {
    /// The expected state of every message.
    pub model: Model,
    pub account: Statistics,
    paused: bool,
    over: bool,
    at_work: usize,
}

#[derive(Debug)]
pub struct SharedState {
    shared: Mutex<RunState>,
    changed: Condvar,
    began: Instant,
}

impl Default for SharedState {
    fn default() -> Self {
        let shared = RunState {
            model: Model::default(),
            account: Statistics::default(),
            paused: true,
            over: false,
            at_work: 0,
        };
        Self { shared: Mutex::new(shared), changed: Condvar::new(), began: Instant::now() }
    }
}

impl SharedState {
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn lock(&self) -> MutexGuard<'_, RunState> {
        self.shared.lock()
    }

    /// Waits at the gate, then begins an operation. Returns false if the clients must stop.
    pub fn begin(&self) -> bool {
        let mut shared = self.lock();
        while shared.paused && !shared.over {
            self.changed.wait(&mut shared);
        }
        if !shared.over {
            shared.at_work += 1;
        }
        !shared.over
    }

    /// Ends the operation that [`SharedState::begin`] began.
    pub fn end(&self) {
        self.lock().at_work -= 1;
        self.changed.notify_all();
    }

    /// Records the outcome of an operation in the model and the statistics.
    pub fn record(&self, id: &str, done: &Operation, outcome: Outcome, uid: Option<u32>) {
        let now = self.now();
        let mut shared = self.lock();
        shared.model.record(id, done, outcome, uid, now);

        let name = match done {
            Operation::Send => "send",
            Operation::Append(..) => "append",
            Operation::Store(..) => "store",
            Operation::Move(..) => "move",
            Operation::Copy(..) => "copy",
            Operation::Expunge(..) => "expunge",
        };
        let account = &mut shared.account;
        account.operations.entry(name).or_default()[outcome as usize] += 1;
        if outcome == Outcome::Acknowledged {
            let waited = account.last.replace(Instant::now()).map(|last| last.elapsed());
            account.last_wait = account.last_wait.max(waited.unwrap_or_default());
            account.longest_wait = account.longest_wait.max(account.last_wait);
        }
    }

    /// Lets the clients continue.
    pub fn resume(&self) {
        let mut shared = self.lock();
        shared.paused = false;
        shared.account.last = Some(Instant::now());
        shared.account.last_wait = Duration::ZERO;
        drop(shared);
        self.changed.notify_all();
    }

    /// Pauses the clients after their current operations, and waits for them for at most this time. Returns whether
    /// all have paused.
    pub fn pause(&self, limit: Duration) -> bool {
        let mut shared = self.lock();
        shared.paused = true;
        let waiting = |shared: &mut RunState| shared.at_work > 0;
        self.changed.wait_while_for(&mut shared, waiting, limit);
        shared.at_work == 0
    }

    /// Stops the clients.
    pub fn finish(&self) {
        self.lock().over = true;
        self.changed.notify_all();
    }
}

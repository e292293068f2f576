//! A process that is restarted when it ends, like a systemd unit, unless it was stopped on purpose.

use super::command::{LabError, until};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// Pause before a restart, like `RestartSec=`.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// How long a unit may take to end after SIGTERM before it gets SIGKILL.
const STOP_BUDGET: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WantedState {
    Up,
    Down,
    Gone,
}

#[derive(Debug)]
struct Condition {
    wanted: WantedState,
    pid: Option<Pid>,
    starts: u64,
    failure: Option<String>,
}

#[derive(Debug)]
struct ProcessState {
    name: String,
    condition: Mutex<Condition>,
    changed: Condvar,
}

impl ProcessState {
    fn lock(&self) -> MutexGuard<'_, Condition> {
        self.condition.lock()
    }
}

/// A unit. Its process is killed when this is dropped.
#[derive(Debug)]
pub struct Unit {
    shared: Arc<ProcessState>,
    keeper: Option<JoinHandle<()>>,
}

/// Creates the command of the unit's process, for each start.
pub type CommandFactory = Box<dyn Fn() -> Result<Command, LabError> + Send>;

impl Unit {
    pub fn start(name: &str, recipe: CommandFactory) -> Self {
        let condition = Condition { wanted: WantedState::Up, pid: None, starts: 0, failure: None };
        let shared = Arc::new(ProcessState {
            name: name.to_owned(),
            condition: Mutex::new(condition),
            changed: Condvar::new(),
        });
        let keeper = std::thread::spawn({
            let shared = shared.clone();
            move || keep(&shared, &recipe)
        });
        Self { shared, keeper: Some(keeper) }
    }

    /// Id of its process, if it is running.
    pub fn pid(&self) -> Option<u32> {
        self.shared.lock().pid.map(|pid| pid.as_raw_nonzero().get().unsigned_abs())
    }

    /// How often it was started.
    pub fn starts(&self) -> u64 {
        self.shared.lock().starts
    }

    /// Why the process could not be started the last time, if it could not.
    pub fn failure(&self) -> Option<String> {
        self.shared.lock().failure.clone()
    }

    /// Sends a signal to its process; false if it is not running.
    pub fn signal(&self, signal: Signal) -> bool {
        // The process is reaped under the same lock, so its id can't belong to another process here.
        let condition = self.shared.lock();
        condition.pid.is_some_and(|pid| rustix::process::kill_process(pid, signal).is_ok())
    }

    /// Kills the process (-9); it is restarted automatically. False if it was not running.
    pub fn kill9(&self) -> bool {
        self.signal(Signal::KILL)
    }

    /// Kills the process (-9); it is not restarted until [`Unit::up`].
    pub fn down9(&self) {
        self.want(WantedState::Down);
        self.signal(Signal::KILL);
    }

    /// Ends the process with SIGTERM, after 20 s with SIGKILL; it is not restarted until [`Unit::up`].
    pub fn down(&self) -> Result<(), LabError> {
        self.down_by(Signal::TERM, STOP_BUDGET)
    }

    /// The same with another signal and timeout.
    pub fn down_by(&self, signal: Signal, timeout: Duration) -> Result<(), LabError> {
        self.want(WantedState::Down);
        self.signal(signal);
        let ended = || Ok(self.shared.lock().pid.is_none().then_some(()));
        if until(timeout, &self.shared.name, ended).is_ok() {
            return Ok(());
        }
        self.signal(Signal::KILL);
        until(STOP_BUDGET, &format!("{} to end", self.shared.name), ended)
    }

    /// Starts the process again.
    pub fn up(&self) {
        self.want(WantedState::Up);
    }

    /// Whether the process should be running.
    pub fn should_run(&self) -> bool {
        self.shared.lock().wanted == WantedState::Up
    }

    fn want(&self, wanted: WantedState) {
        let mut condition = self.shared.lock();
        if condition.wanted != WantedState::Gone {
            condition.wanted = wanted;
        }
        drop(condition);
        self.shared.changed.notify_all();
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        self.want(WantedState::Gone);
        self.signal(Signal::KILL);
        if let Some(keeper) = self.keeper.take() {
            // An error means that the thread panicked; then there is nothing to end.
            keeper.join().ok();
        }
    }
}

fn keep(shared: &ProcessState, recipe: &CommandFactory) {
    let mut condition = shared.lock();
    loop {
        match condition.wanted {
            WantedState::Gone => return,
            WantedState::Down => {
                shared.changed.wait(&mut condition);
                continue;
            }
            WantedState::Up => {}
        }
        condition.starts += 1;
        // Started under the lock, so that a caller that stops the unit knows the process id.
        let spawned =
            recipe().map_err(|e| e.to_string()).and_then(|mut c| c.spawn().map_err(|e| e.to_string()));
        match spawned {
            Err(why) => condition.failure = Some(why),
            Ok(mut child) => {
                condition.failure = None;
                let pid = Pid::from_child(&child);
                condition.pid = Some(pid);
                drop(condition);
                let ended = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
                while matches!(rustix::process::waitid(WaitId::Pid(pid), ended), Err(rustix::io::Errno::INTR))
                {
                }
                condition = shared.lock();
                // The process has ended; this reaps it.
                child.wait().ok();
                condition.pid = None;
            }
        }
        if condition.wanted == WantedState::Up {
            shared.changed.wait_for(&mut condition, RESTART_DELAY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> Unit {
        Unit::start(
            "sleeper",
            Box::new(|| {
                let mut command = Command::new("sleep");
                command.arg("1000");
                Ok(command)
            }),
        )
    }

    fn soon<T>(what: &str, done: impl FnMut() -> Option<T>) -> T {
        let mut done = done;
        until(Duration::from_secs(20), what, || Ok(done())).unwrap()
    }

    #[test]
    fn a_killed_unit_comes_back_and_a_downed_one_stays_down() {
        let unit = sleeper();
        let first = soon("a start", || unit.pid());
        assert!(unit.kill9());
        let second = soon("a second start", || unit.pid().filter(|pid| *pid != first));
        unit.down().unwrap();
        assert_eq!(unit.pid(), None);
        let starts = unit.starts();
        std::thread::sleep(RESTART_DELAY * 2);
        assert_eq!((unit.pid(), unit.starts()), (None, starts));
        unit.up();
        assert_ne!(soon("a third start", || unit.pid()), second);
    }

    #[test]
    fn a_dropped_unit_takes_its_process_along() {
        let unit = sleeper();
        let pid = soon("a start", || unit.pid());
        drop(unit);
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    }

    #[test]
    fn a_unit_that_cannot_start_says_why_and_goes_on_trying() {
        let unit = Unit::start("nothing", Box::new(|| Ok(Command::new("no-such-program-here"))));
        let why = soon("a failure", || unit.failure());
        assert!(why.contains("No such file"), "{why}");
        soon("another try", || (unit.starts() > 1).then_some(()));
    }
}

//! A process that is restarted when it ends, like a systemd unit, unless it was stopped on purpose.

use super::command::{LabError, until};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The delay before a restart, like `RestartSec=`.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// How long a unit may take to end after SIGTERM before it gets SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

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
    supervisor: Option<JoinHandle<()>>,
}

/// Creates the command of the unit's process, for each start.
pub type CommandFactory = Box<dyn Fn() -> Result<Command, LabError> + Send>;

impl Unit {
    pub fn start(name: &str, make_command: CommandFactory) -> Self {
        let condition = Condition { wanted: WantedState::Up, pid: None, starts: 0, failure: None };
        let shared = Arc::new(ProcessState {
            name: name.to_owned(),
            condition: Mutex::new(condition),
            changed: Condvar::new(),
        });
        let supervisor = std::thread::spawn({
            let shared = shared.clone();
            move || supervise(&shared, &make_command)
        });
        Self { shared, supervisor: Some(supervisor) }
    }

    /// Id of its process, if it is running.
    pub fn pid(&self) -> Option<u32> {
        self.shared.lock().pid.map(|pid| pid.as_raw_nonzero().get().unsigned_abs())
    }

    /// Returns how often the process was started.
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
        self.set_wanted(WantedState::Down);
        self.signal(Signal::KILL);
    }

    /// Ends the process with SIGTERM, after 20 s with SIGKILL; it is not restarted until [`Unit::up`].
    pub fn down(&self) -> Result<(), LabError> {
        self.down_by(Signal::TERM, STOP_TIMEOUT)
    }

    /// Like [`Unit::down`], with another signal and timeout.
    pub fn down_by(&self, signal: Signal, timeout: Duration) -> Result<(), LabError> {
        self.set_wanted(WantedState::Down);
        self.signal(signal);
        let ended = || Ok(self.shared.lock().pid.is_none().then_some(()));
        if until(timeout, &self.shared.name, ended).is_ok() {
            return Ok(());
        }

        self.signal(Signal::KILL);
        until(STOP_TIMEOUT, &format!("{} to end", self.shared.name), ended)
    }

    /// Starts the process again.
    pub fn up(&self) {
        self.set_wanted(WantedState::Up);
    }

    /// Whether the process should be running.
    pub fn should_run(&self) -> bool {
        self.shared.lock().wanted == WantedState::Up
    }

    fn set_wanted(&self, wanted: WantedState) {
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
        self.set_wanted(WantedState::Gone);
        self.signal(Signal::KILL);
        if let Some(supervisor) = self.supervisor.take() {
            // An error means that the thread panicked; then there is nothing to end.
            supervisor.join().ok();
        }
    }
}

fn supervise(shared: &ProcessState, make_command: &CommandFactory) {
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
        // The process starts under the lock, so that a caller that stops the unit knows its id.
        let spawned =
            make_command().map_err(|e| e.to_string()).and_then(|mut c| c.spawn().map_err(|e| e.to_string()));
        match spawned {
            Err(reason) => condition.failure = Some(reason),
            Ok(mut child) => {
                condition.failure = None;
                let pid = Pid::from_child(&child);
                condition.pid = Some(pid);
                drop(condition);

                // `NOWAIT` leaves the process unreaped, so its id stays valid until the lock is held again.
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

    fn wait_for<T>(what: &str, done: impl FnMut() -> Option<T>) -> T {
        let mut done = done;
        until(Duration::from_secs(20), what, || Ok(done())).unwrap()
    }

    #[test]
    fn a_killed_unit_comes_back_and_a_downed_one_stays_down() {
        let unit = sleeper();
        let first = wait_for("a start", || unit.pid());
        assert!(unit.kill9());
        let second = wait_for("a second start", || unit.pid().filter(|pid| *pid != first));

        unit.down().unwrap();
        assert_eq!(unit.pid(), None);
        let starts = unit.starts();
        std::thread::sleep(RESTART_DELAY * 2);
        assert_eq!((unit.pid(), unit.starts()), (None, starts));

        unit.up();
        assert_ne!(wait_for("a third start", || unit.pid()), second);
    }

    #[test]
    fn a_dropped_unit_takes_its_process_along() {
        let unit = sleeper();
        let pid = wait_for("a start", || unit.pid());
        drop(unit);
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    }

    #[test]
    fn a_unit_that_cannot_start_says_why_and_goes_on_trying() {
        let unit = Unit::start("nothing", Box::new(|| Ok(Command::new("no-such-program-here"))));
        let reason = wait_for("a failure", || unit.failure());
        assert!(reason.contains("No such file"), "{reason}");
        wait_for("another try", || (unit.starts() > 1).then_some(()));
    }
}

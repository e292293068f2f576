//! The program under test, kept away from this machine's home and engine.

use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// `thermidor` with its data, sockets and working directory in `dir`.
pub fn thermidor(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thermidor"));
    command.env("THERMIDOR_DATA", dir.join("data")).env("THERMIDOR_RUN", dir.join("run"));
    command.env("THERMIDOR_DOCKER", dir.join("no-engine.sock")).current_dir(dir).args(arguments);
    command
}

/// A daemon that is killed when it is dropped.
pub struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        // Its volume processes are made to outlive it. While it is stopped, it starts no further one.
        if self.0.try_wait().is_ok_and(|end| end.is_none()) {
            kill_process(Pid::from_child(&self.0), Signal::STOP).ok();
            Command::new("pkill").args(["-KILL", "--parent", &self.0.id().to_string()]).status().ok();
        }
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub fn start(dir: &Path) -> Daemon {
    Daemon(thermidor(dir, &["run"]).stderr(Stdio::null()).spawn().unwrap())
}

/// Repeats a command until it succeeds, and returns what it prints.
pub fn once_it_works(dir: &Path, arguments: &[&str]) -> String {
    for _ in 0..300 {
        let done = thermidor(dir, arguments).output().unwrap();
        if done.status.success() {
            return String::from_utf8(done.stdout).unwrap().trim().to_owned();
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("{arguments:?} keeps failing");
}

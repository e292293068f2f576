//! A daemon that was started before this machine had a home, and what a person does if there is none.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_machine::membership::is_locked;
use tokio::time::Instant;

/// How often a process looks for a home while this machine belongs to none.
pub const HOME_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How long a daemon that waited for a home may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A file that is locked while a daemon waits for a home.
pub fn waiting_file(paths: &Paths) -> PathBuf {
    paths.run.join("waits-for-home")
}

/// Whether a daemon waits here for a home, and starts as soon as there is one.
pub fn daemon_is_waiting(paths: &Paths) -> bool {
    is_locked(&waiting_file(paths))
}

/// Waits until the daemon that `awaited` this machine's home answers. If no daemon answers, returns a message on what
/// to do; `then` is the step that follows starting one.
pub fn wait_for_daemon(paths: &Paths, awaited: bool, then: &str) -> Option<String> {
    if !awaited {
        return Some(format!("Next: start it with `thermidor system install`, then {then}."));
    }

    let began = Instant::now();
    while UnixStream::connect(paths.api_socket()).is_err() {
        if began.elapsed() > START_TIMEOUT {
            return Some("Its daemon does not answer yet: `journalctl -u thermidor` shows why.".into());
        }
        std::thread::sleep(HOME_POLL_INTERVAL);
    }
    None
}

//! When a pause ends early: for a service that must not be paused, and on a machine that can't wait for a grant.

use crate::systemd;
use procfs::process::Process;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_host::slowness::stretched_less;
use thermidor_model::ServiceName;
use thermidor_model::lease::LeaseScope;
use tokio::task::JoinSet;

/// How long a pause may still last once it is known to block the machine's shutdown or the daemon's restart.
pub const PAUSE_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// How often the machine is examined during a pause.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What the daemon tells the guard about pauses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRules {
    /// The services that are killed instead of paused. If frozen, they would keep locks on a file server from their
    /// successors.
    pub unpausable: BTreeSet<ServiceName>,
    /// Whether the machine is shutting down. A mount that holds its I/O can't be unmounted, so the shutdown would hang.
    pub is_shutting_down: bool,
    pub daemon_pid: Option<u32>,
}

impl PauseRules {
    pub(super) fn forbid(&self, scope: &LeaseScope) -> bool {
        matches!(scope, LeaseScope::Service(service) if self.unpausable.contains(service))
    }
}

/// Decides when all pauses have to end. It lives for as long as any lease is paused.
#[derive(Default)]
pub(super) struct PauseWatch {
    /// The running check of whether the daemon is stuck dying or the machine is shutting down.
    check: JoinSet<bool>,
    checked_at: Option<Instant>,
    /// When the pauses were first found to block the machine.
    urgent_since: Option<Instant>,
}

impl PauseWatch {
    pub fn is_over(&mut self, rules: &PauseRules, now: Instant) -> bool {
        if let Some(Ok(true)) = self.check.try_join_next() {
            self.urgent_since.get_or_insert(now);
        }
        if rules.is_shutting_down {
            self.urgent_since.get_or_insert(now);
        }

        // A daemon that is down reports nothing, so the guard checks for itself.
        let checked_at = *self.checked_at.get_or_insert(now);
        if self.check.is_empty() && now - checked_at >= stretched_less(CHECK_INTERVAL) {
            let daemon_pid = rules.daemon_pid;
            self.checked_at = Some(now);
            self.check
                .spawn_blocking(move || daemon_pid.is_some_and(is_stuck_dying) || systemd::is_stopping());
        }

        self.urgent_since.is_some_and(|since| now - since >= stretched_less(PAUSE_GRACE_PERIOD))
    }
}

/// Whether a process has ended, except for threads that wait in the kernel. If a daemon's threads wait for a paused
/// volume, the next daemon can't start, and without a daemon the pause would not end.
fn is_stuck_dying(pid: u32) -> bool {
    let stat = i32::try_from(pid).ok().and_then(|pid| Process::new(pid).ok()?.stat().ok());
    stat.is_some_and(|stat| stat.state == 'Z' && stat.num_threads > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_shutdown_ends_the_pauses_and_only_after_the_last_wait() {
        let mut watch = PauseWatch::default();
        let began = Instant::now();
        let usual = PauseRules { daemon_pid: Some(std::process::id()), ..PauseRules::default() };
        let shutdown = PauseRules { is_shutting_down: true, ..usual.clone() };
        let mut is_over = |rules, second| watch.is_over(rules, began + Duration::from_secs(second));

        assert!(!is_over(&usual, 0) && !is_over(&usual, 100));
        assert!(!is_over(&shutdown, 101) && !is_over(&shutdown, 105));
        assert!(is_over(&shutdown, 106));
    }

    #[test]
    fn a_process_is_stuck_dying_only_while_a_thread_outlives_its_first_one() {
        let script = "import ctypes, threading, time\n\
                      threading.Thread(target=time.sleep, args=[600]).start()\n\
                      ctypes.CDLL(None).pthread_exit(0)";
        let mut child = std::process::Command::new("python3").args(["-c", script]).spawn().unwrap();

        let is_seen = (0..6000).any(|_| {
            std::thread::sleep(Duration::from_millis(5));
            is_stuck_dying(child.id())
        });
        child.kill().unwrap();
        child.wait().unwrap();

        assert!(is_seen);
        assert!(!is_stuck_dying(child.id()) && !is_stuck_dying(std::process::id()));
    }
}

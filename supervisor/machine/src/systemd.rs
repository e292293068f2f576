//! Tells systemd that a process is ready, what it does, and that it is alive: the protocol of sd_notify(3). Also asks
//! systemd for separate units for processes that outlive the daemon.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use thermidor_host::threads::blocking;
use thermidor_raft::{Leadership, Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;

/// How often a process reports that it is alive if systemd has set no watchdog.
const SELDOM: Duration = Duration::from_secs(3600);

/// Sends `NAME=value`, one a line. Does nothing if systemd has not asked to be told.
pub fn notify(lines: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(e) = send(&socket, lines)
    {
        tracing::warn!("can't send this process's status to systemd: {e}");
    }
}

fn send(socket: &OsStr, lines: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(lines.as_bytes(), &address).map(drop)
}

/// Whether systemd is stopping the whole machine, and not only this process's unit.
pub async fn is_shutting_down() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() && blocking(is_stopping).await
}

/// Like [`is_shutting_down`], but also for a unit that does not report to systemd. Blocks.
pub(crate) fn is_stopping() -> bool {
    if std::env::var_os("INVOCATION_ID").is_none() && std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let mut systemctl = std::process::Command::new("systemctl");
    let output = systemctl.arg("is-system-running").env_remove("NOTIFY_SOCKET").output();
    output
        .inspect_err(|e| tracing::warn!("can't ask systemd whether the machine is shutting down: {e}"))
        .is_ok_and(|output| output.stdout.trim_ascii() == b"stopping")
}

/// How often to report that this process is alive: three times within the watchdog's timeout.
pub fn watchdog_interval() -> Duration {
    let watchdog_us = std::env::var("WATCHDOG_USEC").ok();
    pause(watchdog_us.as_deref())
}

fn pause(watchdog_us: Option<&str>) -> Duration {
    let us = watchdog_us.and_then(|us| us.parse().ok()).filter(|us: &u64| *us > 0);
    us.map_or(SELDOM, |us| Duration::from_micros(us / 3))
}

/// What to put before a command so that it runs in a unit of its own, `thermidor-NAME-ID.scope`; nothing if systemd has
/// not started this process. The command keeps its environment, its output and its process id.
pub async fn in_own_unit(name: &str, description: &str, properties: &[&str]) -> Vec<OsString> {
    static WORKS: OnceCell<()> = OnceCell::const_new();
    const SCOPE: [&str; 4] = ["systemd-run", "--scope", "--quiet", "--collect"];
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return Vec::new();
    }

    let works = WORKS.get_or_try_init(|| async {
        let mut trial = tokio::process::Command::new(SCOPE[0]);
        let done = trial.args(&SCOPE[1..]).arg("true").env_remove("NOTIFY_SOCKET").output().await?;
        let complaint = String::from_utf8_lossy(&done.stderr).trim().to_owned();
        if done.status.success() { Ok(()) } else { Err(io::Error::other(complaint)) }
    });
    if let Err(e) = works.await {
        tracing::warn!("systemd creates no unit for the {name}, so it runs in the daemon's: {e}");
        return Vec::new();
    }

    // The unit of the previous process may not have ended yet.
    let unit = format!("--unit=thermidor-{name}-{:04x}", rand::random::<u16>());
    let options = [unit, format!("--description={description}")].into_iter();
    let options = options.chain(properties.iter().map(|property| format!("--property={property}")));
    let words = ["env", "--unset=NOTIFY_SOCKET"].into_iter().chain(SCOPE).map(String::from);
    words.chain(options).chain(["--".into()]).map(OsString::from).collect()
}

/// Tells systemd that the daemon is ready, and then that it is alive and what it does. The signs of life stop if the
/// daemon's tasks or those of consensus are no longer scheduled.
pub struct SystemdNotifier {
    node: Node,
    states: StateWatch,
    leadership: watch::Receiver<Leadership>,
    watchdog_interval: Duration,
    /// When the next sign of life is due.
    watchdog_due: Instant,
    sent_status: String,
}

impl SystemdNotifier {
    pub fn new(node: Node) -> Self {
        Self {
            states: node.state(),
            leadership: node.leadership(),
            watchdog_interval: watchdog_interval(),
            watchdog_due: Instant::now(),
            sent_status: String::new(),
            node,
        }
    }
}

impl Worker for SystemdNotifier {
    fn name(&self) -> &'static str {
        "systemd-notifier"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        notify("READY=1");
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        let here = state.services.iter().filter(|(_, service)| service.active == Some(self.node.id()));
        let names: Vec<_> = here.map(|(name, _)| name.as_str()).collect();
        let status = what_it_does(&names, self.leadership.borrow_and_update().is_me);
        if status != self.sent_status {
            notify(&format!("STATUS={status}"));
            self.sent_status = status;
        }

        if Instant::now() >= self.watchdog_due {
            self.node.consensus_turn().await;
            notify("WATCHDOG=1");
            self.watchdog_due = Instant::now() + self.watchdog_interval;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tokio::time::sleep_until(self.watchdog_due) => {}
            changed = self.states.changed() => changed?,
            changed = self.leadership.changed() => changed?,
        }
        Ok(())
    }
}

/// One line for `systemctl status`.
fn what_it_does(services: &[&str], leads: bool) -> String {
    let runs = if services.is_empty() { "no service".into() } else { services.join(", ") };
    format!("runs {runs}{}", if leads { "; leads the home" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_reach_path_and_abstract_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = format!("thermidor-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&name).unwrap();
        let heard = |listener: UnixDatagram, socket: &OsStr| {
            send(socket, "READY=1").unwrap();
            let mut text = [0; 64];
            let length = listener.recv(&mut text).unwrap();
            assert_eq!(&text[..length], b"READY=1");
        };
        heard(UnixDatagram::bind(&path).unwrap(), path.as_os_str());
        heard(UnixDatagram::bind_addr(&abstract_address).unwrap(), OsStr::new(&format!("@{name}")));
        assert!(send(dir.path().join("nobody").as_os_str(), "READY=1").is_err());
    }

    #[test]
    fn three_signs_of_life_are_sent_per_watchdog_timeout() {
        assert_eq!(pause(Some("60000000")), Duration::from_secs(20));
        assert_eq!([pause(None), pause(Some("0")), pause(Some("soon"))], [SELDOM; 3]);
    }

    #[test]
    fn it_names_the_services_that_run_here() {
        assert_eq!(what_it_does(&[], false), "runs no service");
        assert_eq!(what_it_does(&["mail", "notes"], true), "runs mail, notes; leads the home");
    }
}

//! The watchdog, a separate process beside an attached device. It aborts the device's FUSE connection when the volume
//! process stalls or its lease has ended, so that a stopped or deadlocked process leaves no program hanging in the
//! kernel. A paused lease has not ended. The watchdog uses no disk and allocates nothing while it waits.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use thermidor_fence::lease_page::{LeasePage, Standing};

/// How often the volume process sends a heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);

/// What the watchdog watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    /// The connection's abort file.
    pub abort: PathBuf,
    pub lease_page: PathBuf,
    /// The lease's name: the service.
    pub service: String,
    pub epoch: u64,
    /// After this time without a heartbeat the volume process has stalled.
    pub stall_timeout_ms: u64,
    /// How long the lease may have ended before the connection is aborted.
    pub unleased_timeout_ms: u64,
}

impl Watch {
    /// The command line arguments for [`Watch::from_arguments`].
    pub fn arguments(&self) -> Vec<OsString> {
        vec![
            self.abort.clone().into(),
            self.lease_page.clone().into(),
            self.service.clone().into(),
            self.epoch.to_string().into(),
            self.stall_timeout_ms.to_string().into(),
            self.unleased_timeout_ms.to_string().into(),
        ]
    }

    /// Parses the command line. Returns `None` if it is not the output of [`Watch::arguments`].
    pub fn from_arguments(arguments: &[OsString]) -> Option<Self> {
        let number = |at: usize| arguments.get(at)?.to_str()?.parse().ok();
        Some(Self {
            abort: arguments.first()?.into(),
            lease_page: arguments.get(1)?.into(),
            service: arguments.get(2)?.to_str()?.to_string(),
            epoch: number(3)?,
            stall_timeout_ms: number(4)?,
            unleased_timeout_ms: number(5)?,
        })
    }
}

/// Why the watchdog ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchdogEnd {
    /// The volume process detached or died; the kernel does the rest.
    Released,
    /// The watchdog aborted the connection because the process was silent.
    Stalled,
    /// The watchdog aborted the connection because the lease had ended too long ago.
    Unleased,
}

/// Runs the watchdog. `beats` is the pipe of the volume process.
pub fn run(watch: &Watch, beats: impl Read + std::os::fd::AsFd) -> io::Result<WatchdogEnd> {
    let abort = OpenOptions::new().write(true).open(&watch.abort)?;
    let page = LeasePage::open(&watch.lease_page)?;
    let stall_timeout = Duration::from_millis(watch.stall_timeout_ms);
    let unleased_timeout = Duration::from_millis(watch.unleased_timeout_ms);

    let mut beats = beats;
    let mut last_beat = Instant::now();
    let mut last_leased = Instant::now();
    let mut buffer = [0; 64];
    loop {
        let remaining = stall_timeout
            .saturating_sub(last_beat.elapsed())
            .min(unleased_timeout.saturating_sub(last_leased.elapsed()));
        // Without heartbeats the watchdog still has to see the lease being renewed.
        let timeout = rustix::time::Timespec::try_from(remaining.min(2 * HEARTBEAT_INTERVAL))
            .map_err(io::Error::other)?;
        let mut ready = [rustix::event::PollFd::new(&beats, rustix::event::PollFlags::IN)];
        match rustix::event::poll(&mut ready, Some(&timeout)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => {}
            Ok(_) => match beats.read(&mut buffer)? {
                0 => return Ok(WatchdogEnd::Released),
                _ => last_beat = Instant::now(),
            },
            Err(e) => return Err(e.into()),
        }

        if page.standing(&watch.service, watch.epoch) != Standing::Ended {
            last_leased = Instant::now();
        }
        let ended = if last_beat.elapsed() > stall_timeout {
            WatchdogEnd::Stalled
        } else if last_leased.elapsed() > unleased_timeout {
            WatchdogEnd::Unleased
        } else {
            continue;
        };
        abort_connection(&abort)?;
        return Ok(ended);
    }
}

fn abort_connection(mut abort: &File) -> io::Result<()> {
    match abort.write_all(b"1") {
        // The connection is already gone, as wanted.
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENODEV | libc::EINVAL)) => Ok(()),
        other => other,
    }
}

/// The volume process's handle: sends heartbeats, and ends the watchdog when dropped.
#[derive(Debug)]
pub struct Watchdog {
    child: Child,
}

impl Watchdog {
    /// Starts the watchdog: `command` with the watch's arguments appended.
    pub fn start(command: &[OsString], watch: &Watch) -> io::Result<Self> {
        let (program, arguments) = command
            .split_first()
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no command for the watchdog"))?;
        let child = Command::new(program)
            .args(arguments)
            .args(watch.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        Ok(Self { child })
    }

    /// Sends a heartbeat. An error means that the watchdog has ended.
    pub fn send_heartbeat(&mut self) -> io::Result<()> {
        match &mut self.child.stdin {
            Some(pipe) => pipe.write_all(&[1]),
            None => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        if let Err(e) = self.child.wait() {
            tracing::warn!(error = %e, "can't wait for the end of the watchdog");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_fence::lease_page::PageLease;

    fn watch(dir: &std::path::Path, stall_timeout_ms: u64, unleased_timeout_ms: u64) -> (Watch, LeasePage) {
        let abort = dir.join("abort");
        let lease_page = dir.join("leases");
        std::fs::write(&abort, "").unwrap();
        let page = LeasePage::create(&lease_page).unwrap();
        page.set("mail", PageLease { epoch: 4, until_ns: u64::MAX }).unwrap();
        let watch = Watch {
            abort,
            lease_page,
            service: "mail".into(),
            epoch: 4,
            stall_timeout_ms,
            unleased_timeout_ms,
        };
        (watch, page)
    }

    #[test]
    fn watchdog_arguments_survive_parsing() {
        let dir = tempfile::tempdir().unwrap();
        let (watch, _) = watch(dir.path(), 1, 2);
        assert_eq!(Watch::from_arguments(&watch.arguments()), Some(watch));
        assert_eq!(Watch::from_arguments(&["x".into()]), None);
    }

    #[test]
    fn a_silent_process_is_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let (watch, _page) = watch(dir.path(), 1, 60_000);
        let (reader, _writer) = io::pipe().unwrap();
        assert_eq!(run(&watch, reader).unwrap(), WatchdogEnd::Stalled);
        assert_eq!(std::fs::read_to_string(&watch.abort).unwrap(), "1");
    }

    #[test]
    fn a_lease_of_another_epoch_cuts_off_too() {
        let dir = tempfile::tempdir().unwrap();
        let (watch, page) = watch(dir.path(), 60_000, 1);
        page.set("mail", PageLease { epoch: 5, until_ns: u64::MAX }).unwrap();
        let (reader, _writer) = io::pipe().unwrap();
        assert_eq!(run(&watch, reader).unwrap(), WatchdogEnd::Unleased);
        assert_eq!(std::fs::read_to_string(&watch.abort).unwrap(), "1");
    }

    #[test]
    fn during_a_pause_only_a_silent_process_is_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let (watch, page) = watch(dir.path(), 200, 50);
        page.set("mail", PageLease { epoch: 4, until_ns: thermidor_host::clock::boottime_ns() }).unwrap();
        let (reader, _writer) = io::pipe().unwrap();
        assert_eq!(run(&watch, reader).unwrap(), WatchdogEnd::Stalled);
    }

    #[test]
    fn the_watchdog_ends_quietly_with_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let (watch, _page) = watch(dir.path(), 60_000, 60_000);
        let (reader, writer) = io::pipe().unwrap();
        drop(writer);
        assert_eq!(run(&watch, reader).unwrap(), WatchdogEnd::Released);
        assert_eq!(std::fs::read_to_string(&watch.abort).unwrap(), "");
    }
}

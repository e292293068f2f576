//! Lets a thread sleep until a folder gets a new entry.

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::inotify::{CreateFlags, WatchFlags, add_watch, init};
use rustix::time::Timespec;
use std::io;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

/// How long a thread sleeps if it has to poll.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How many inotify instances all our processes may have on one machine. Linux usually gives root 128, which systemd
/// and containers need too.
const WATCHES_MAX: u32 = 16;
const WAIT_TIMEOUT: Timespec = Timespec { tv_sec: 30, tv_nsec: 0 };

/// An inotify instance, and an abstract socket whose name reserves one of the machine's `WATCHES_MAX` slots. If no
/// slot is free or the folder can't be watched, it has neither and polls.
pub struct FolderWatch(Option<(OwnedFd, UnixDatagram)>);

impl FolderWatch {
    pub fn new(folder: &Path) -> Self {
        let take_slot = |slot: u32| {
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("thermidor-watch-{slot}"))?)
        };
        let slot = (0..WATCHES_MAX).map(take_slot).find_map(io::Result::ok);

        let watch = slot.map(|slot| watch(folder).map(|events| (events, slot))).transpose();
        Self(watch.unwrap_or_else(|e| {
            tracing::warn!("can't watch {}, so it is polled: {e}", folder.display());
            None
        }))
    }

    /// Returns when an entry may have been created or replaced since the last call, and after half a minute at most.
    pub fn wait(&self) {
        let Some((events, _)) = &self.0 else { return std::thread::sleep(POLL_INTERVAL) };
        if let Err(e) = next_events(events) {
            tracing::debug!("can't wait for a folder to change: {e}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn watch(folder: &Path) -> io::Result<OwnedFd> {
    let events = init(CreateFlags::CLOEXEC)?;
    add_watch(&events, folder, WatchFlags::CREATE | WatchFlags::MOVED_TO)?;
    Ok(events)
}

fn next_events(events: &OwnedFd) -> io::Result<()> {
    if poll(&mut [PollFd::new(events, PollFlags::IN)], Some(&WAIT_TIMEOUT))? > 0 {
        // The events are only drained; their content does not matter.
        rustix::io::read(events, &mut [0_u8; 512])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_sleeps_until_a_file_is_replaced_and_polls_what_it_cannot_watch() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let path = dir.path().join("members");
        std::fs::write(&new, "1").unwrap();

        let events = watch(dir.path()).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(next_events(&events)).unwrap());
        FolderWatch::new(&dir.path().join("none")).wait();
        assert!(receiver.try_recv().is_err(), "nothing has happened");

        std::fs::rename(new, path).unwrap();
        receiver.recv_timeout(Duration::from_secs(20)).unwrap().unwrap();
    }
}

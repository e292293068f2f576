//! Events for which the ingress waits instead of polling: changes of files, and an alarm.

use rustix::fs::inotify::{CreateFlags, WatchFlags, add_watch, init};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use thermidor_host::owned_descriptor::watch_readable;
use tokio::io::unix::AsyncFd;

/// The size of the event buffer. The events themselves do not matter.
const EVENTS_BYTES: usize = 4096;

/// A descriptor on which the kernel reports events. It can only be created inside a runtime.
pub struct KernelEvents(AsyncFd<OwnedFd>);

impl KernelEvents {
    /// Reports when a file in the folder is written and closed, renamed or removed.
    pub fn of_folder(folder: &Path) -> io::Result<Self> {
        let flags =
            WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE | WatchFlags::DELETE | WatchFlags::MOVED_FROM;
        Self::watch(folder, flags)
    }

    /// Reports when the file is written, also if it stays open.
    pub fn of_writes(file: &Path) -> io::Result<Self> {
        Self::watch(file, WatchFlags::MODIFY)
    }

    /// Reports when the time of [`set_alarm`](Self::set_alarm) has come. Unlike the runtime's timers, an alarm counts
    /// the machine's sleep.
    pub fn of_alarm() -> io::Result<Self> {
        Self::new(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?)
    }

    /// Replaces the time of an alarm, in nanoseconds of CLOCK_BOOTTIME.
    pub fn set_alarm(&self, at_ns: u64) -> io::Result<()> {
        let it_value = Timespec::try_from(Duration::from_nanos(at_ns)).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &once)?;
        Ok(())
    }

    /// Fails if the path is missing, or the machine has no inotify watches left.
    fn watch(path: &Path, flags: WatchFlags) -> io::Result<Self> {
        let watch = init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
        add_watch(&watch, path, flags)?;
        Self::new(watch)
    }

    fn new(events: OwnedFd) -> io::Result<Self> {
        watch_readable(events).map(Self)
    }

    /// Returns once something has happened since the last call.
    pub async fn wait(&self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            let mut events = [0; EVENTS_BYTES];
            let read = ready.try_io(|watch| Ok(rustix::io::read(watch.get_ref(), &mut events)?));
            // An error means that the descriptor was not readable after all.
            if let Ok(read) = read {
                return read.map(drop);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replaced_and_removed_files_are_noticed_at_once() {
        let dir = tempfile::tempdir().unwrap();
        assert!(KernelEvents::of_folder(&dir.path().join("none")).is_err());
        let watch = KernelEvents::of_folder(dir.path()).unwrap();
        let changed_within =
            async |within| tokio::time::timeout(Duration::from_millis(within), watch.wait()).await.is_ok();
        assert!(!changed_within(50).await, "nothing has happened");

        let new = dir.path().join("new");
        let path = dir.path().join("table");
        std::fs::write(&new, "1").unwrap();
        std::fs::rename(&new, &path).unwrap();
        assert!(changed_within(5_000).await);
        assert!(!changed_within(50).await, "told once");

        std::fs::remove_file(&path).unwrap();
        assert!(changed_within(5_000).await);
    }
}

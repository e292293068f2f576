//! One barrier for each volume, with group commit: one round of writing back runs at a time, and all who ask meanwhile
//! share the next one.

use super::routes::Routes;
use super::write_back::WriteBackError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A round that takes longer is reported. It is never given up, because a reply would then leave too early.
const SLOW_ROUND: Duration = Duration::from_secs(5);

/// Blocks until the replicas have what was written to the volume at a mountpoint.
pub type WriteBack = Arc<dyn Fn(&Path) -> Result<(), WriteBackError> + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundEnd {
    Written,
    NotMounted,
    Failed,
}

/// A session that waits for a round. It has at most one waiter at each barrier.
type Waiter = oneshot::Sender<RoundEnd>;

struct Barrier {
    waiters: mpsc::Sender<Waiter>,
    /// When the present round began. `None` if there is none, or it has been reported as slow.
    began: Arc<Mutex<Option<Instant>>>,
    /// Since when all rounds have failed.
    failing_since: Arc<Mutex<Option<Instant>>>,
}

/// The barriers by mountpoint. Each has a thread from its first use on, so a volume that hangs delays no other.
pub struct WriteBarriers {
    write_back: WriteBack,
    barriers: Mutex<BTreeMap<PathBuf, Barrier>>,
}

impl WriteBarriers {
    pub fn new(write_back: WriteBack) -> Self {
        Self { write_back, barriers: Mutex::default() }
    }

    /// Returns the end of a round that begins after this call.
    pub fn join_next_round(&self, mountpoint: &Path) -> io::Result<oneshot::Receiver<RoundEnd>> {
        let (waiter, end) = oneshot::channel();
        let mut barriers = self.barriers.lock();
        if !barriers.contains_key(mountpoint) {
            let barrier = self.start(mountpoint).inspect_err(|e| {
                tracing::warn!(error = %e, "can't start a thread to write a volume back: its clients are reset");
            })?;
            barriers.insert(mountpoint.into(), barrier);
        }

        barriers[mountpoint].waiters.send(waiter).map_err(|_| io::Error::other("the barrier has ended"))?;
        Ok(end)
    }

    /// Whether the volume's rounds have been failing since before that time.
    pub fn has_failed_before(&self, mountpoint: &Path, time: Instant) -> bool {
        let since = self.barriers.lock().get(mountpoint).and_then(|barrier| *barrier.failing_since.lock());
        since.is_some_and(|since| since < time)
    }

    fn start(&self, mountpoint: &Path) -> io::Result<Barrier> {
        let (waiters, queue) = mpsc::channel();
        let barrier = Barrier { waiters, began: Arc::default(), failing_since: Arc::default() };

        let began = barrier.began.clone();
        let failing_since = barrier.failing_since.clone();
        let write_back = self.write_back.clone();
        let mountpoint = mountpoint.to_path_buf();
        let run = move || run_rounds(&mountpoint, &write_back, &queue, &began, &failing_since);
        std::thread::Builder::new().name("write-back".into()).spawn(run)?;
        Ok(barrier)
    }

    /// Ends the barriers that the table no longer names, and reports rounds that are slow.
    pub fn follow(&self, routes: &Routes) {
        self.barriers.lock().retain(|mountpoint, barrier| {
            if barrier.began.lock().take_if(|began| began.elapsed() > SLOW_ROUND).is_some() {
                tracing::warn!(volume = %mountpoint.display(), "replies have waited for more than {SLOW_ROUND:?} for the volume's replicas");
            }
            routes.held_volumes.values().flatten().any(|volume| volume.mountpoint == *mountpoint)
        });
    }
}

fn run_rounds(
    mountpoint: &Path,
    write_back: &WriteBack,
    queue: &mpsc::Receiver<Waiter>,
    began: &Mutex<Option<Instant>>,
    failing_since: &Mutex<Option<Instant>>,
) {
    while let Ok(first) = queue.recv() {
        // A session that comes later can't join: its app may have written after the round has passed that file.
        let mut waiters: Vec<Waiter> = std::iter::once(first).chain(queue.try_iter()).collect();

        *began.lock() = Some(Instant::now());
        let written = write_back(mountpoint);
        *began.lock() = None;

        let end = match &written {
            Ok(()) => RoundEnd::Written,
            Err(WriteBackError::NotMounted) => RoundEnd::NotMounted,
            Err(WriteBackError::Failed(_)) => RoundEnd::Failed,
        };

        let failed_before = *failing_since.lock();
        *failing_since.lock() = (end == RoundEnd::Failed).then(|| failed_before.unwrap_or_else(Instant::now));
        if end == RoundEnd::Failed {
            // The next round might not find the failure: the kernel reports it once, and the volume may be gone by
            // then.
            waiters.extend(queue.try_iter());
            if let Err(e) = &written
                && failed_before.is_none()
            {
                tracing::warn!(volume = %mountpoint.display(), "can't write the volume back, so its replies are withheld: {e}");
            }
        }

        for waiter in waiters {
            let _its_session_may_have_ended = waiter.send(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    /// Barriers whose rounds report that they have begun, and end as the test decides.
    struct Scripted {
        barriers: WriteBarriers,
        begun: mpsc::Receiver<()>,
        end: mpsc::Sender<Result<(), WriteBackError>>,
    }

    impl Scripted {
        fn new() -> Self {
            let (begin, begun) = mpsc::channel();
            let (end, ends) = mpsc::channel::<Result<(), WriteBackError>>();
            let ends = Mutex::new(ends);
            let barriers = WriteBarriers::new(Arc::new(move |_: &Path| {
                begin.send(()).unwrap();
                ends.lock().recv().unwrap()
            }));
            Self { barriers, begun, end }
        }

        fn join(&self) -> oneshot::Receiver<RoundEnd> {
            self.barriers.join_next_round(Path::new("/volumes/wiki/mnt")).unwrap()
        }

        fn wait_for_round(&self) {
            self.begun.recv_timeout(Duration::from_secs(20)).expect("a round begins");
        }
    }

    #[test]
    fn a_round_releases_only_those_who_came_before_it_and_all_others_share_the_next() {
        let rounds = Scripted::new();
        let early = rounds.join();
        rounds.wait_for_round();
        let mut late: Vec<_> = (0..16).map(|_| rounds.join()).collect();

        rounds.end.send(Ok(())).unwrap();
        assert_eq!(early.blocking_recv(), Ok(RoundEnd::Written));
        rounds.wait_for_round();
        assert!(late.iter_mut().all(|end| end.try_recv() == Err(TryRecvError::Empty)));

        rounds.end.send(Ok(())).unwrap();
        assert!(late.into_iter().all(|end| end.blocking_recv() == Ok(RoundEnd::Written)));
        assert!(rounds.begun.try_recv().is_err(), "two rounds were enough");
    }

    #[test]
    fn a_failed_round_also_fails_those_who_came_during_it() {
        let rounds = Scripted::new();
        let early = rounds.join();
        rounds.wait_for_round();
        let late = rounds.join();

        rounds.end.send(Err(io::Error::other("the disk has gone").into())).unwrap();
        // The next round would succeed.
        rounds.end.send(Ok(())).unwrap();
        assert_eq!([early, late].map(|end| end.blocking_recv().unwrap()), [RoundEnd::Failed; 2]);
    }
}

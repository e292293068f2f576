//! Works on several apps at a time, since most of the time goes into waiting for their volumes.

use parking_lot::Mutex;

/// The most threads at a time. Each has a connection to the daemon, and a batch of files in memory.
const THREADS_MAX: usize = 8;

/// From this size on a transfer has the network and the progress bar to itself.
const LARGE_TRANSFER_BYTES: u64 = 4 << 20;

/// Runs `work` on several items at a time. The results are in the order of the items.
pub fn map<T: Send, R: Send>(items: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let count = items.len();
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    {
        let queue = Mutex::new(items.into_iter().zip(&mut results));
        let next = || queue.lock().next();
        std::thread::scope(|scope| {
            for _ in 0..count.min(THREADS_MAX) {
                scope.spawn(|| {
                    while let Some((item, result)) = next() {
                        *result = Some(work(item));
                    }
                });
            }
        });
    }

    results.into_iter().flatten().collect()
}

/// Sends the small items together, then the large ones in turn. `send` also gets the total of its progress bar, or 0
/// for no bar.
pub fn transfer<T: Send, R: Send>(
    items: Vec<T>,
    bytes: impl Fn(&T) -> u64,
    send: impl Fn(T, u64) -> R + Sync,
) -> Vec<R> {
    let are_several = items.len() > 1;
    let (small, large): (Vec<T>, Vec<T>) =
        items.into_iter().partition(|item| are_several && bytes(item) < LARGE_TRANSFER_BYTES);

    let mut results = map(small, |item| send(item, 0));
    for item in large {
        let total = bytes(&item);
        results.push(send(item, total));
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_that_waits_holds_up_no_other() {
        let first_and_last = std::sync::Barrier::new(2);
        let done = map(Vec::from_iter(0..30), |app: u32| {
            if matches!(app, 0 | 29) {
                first_and_last.wait();
            }
            app
        });
        assert_eq!(done, Vec::from_iter(0..30_u32));
    }

    #[test]
    fn large_transfers_come_last_and_only_they_show_progress() {
        let sent = transfer(vec![LARGE_TRANSFER_BYTES, 1, 2], |bytes| *bytes, |bytes, shown| (bytes, shown));
        assert_eq!(sent, [(1, 0), (2, 0), (LARGE_TRANSFER_BYTES, LARGE_TRANSFER_BYTES)]);
    }
}

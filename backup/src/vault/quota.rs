//! Counts a friend's bytes and files, and decides whether more may come. Both are counted while they arrive, so that
//! many uploads together can't exceed the quota either. Nothing here touches a disk.

use super::request_path::View;

/// Bytes for locks beside the quota: a friend whose quota is used up must still be able to restore.
pub const LOCKS_MAX: u64 = 1 << 20;
/// Number of locks beside the quota.
const LOCK_FILES_MAX: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaExceeded {
    #[error("the quota of {quota} bytes is used up: {used} are stored, {coming} are being sent")]
    Quota { quota: u64, used: u64, coming: u64 },
    #[error("the quota of {0} files is used up")]
    Files(u64),
    #[error(
        "there are too many locks ({LOCK_FILES_MAX}, or {LOCKS_MAX} bytes, at most): `restic unlock` removes stale ones"
    )]
    Locks,
}

/// The bytes and files of one friend. `coming` and `locks_coming` are the bytes that unfinished uploads have reserved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quota {
    pub used: u64,
    pub coming: u64,
    pub locks: u64,
    pub locks_coming: u64,
    pub waiting: u64,
    /// Files that are stored or being sent, without locks and without those that wait for deletion.
    pub files: u64,
    pub lock_files: u64,
    pub waiting_files: u64,
    /// The time of the latest arrival, in milliseconds since the Unix epoch.
    pub latest: u64,
}

impl Quota {
    /// Counts a file that was found on disk.
    pub fn count_existing(&mut self, size: u64, arrived: u64, is_lock: bool) {
        let used = if is_lock { &mut self.locks } else { &mut self.used };
        *used += size;
        *self.file_count(is_lock) += 1;
        if !is_lock {
            self.latest = self.latest.max(arrived);
        }
    }

    fn file_count(&mut self, is_lock: bool) -> &mut u64 {
        if is_lock { &mut self.lock_files } else { &mut self.files }
    }

    /// How many more files may come. Up to `files_max` files may wait for deletion besides; any beyond that count as
    /// stored.
    pub fn files_left(&self, files_max: u64) -> u64 {
        files_max.saturating_sub(self.files + self.waiting_files.saturating_sub(files_max))
    }

    /// Counts the file of an upload that begins.
    pub fn reserve_file(&mut self, is_lock: bool, files_max: u64) -> Result<(), QuotaExceeded> {
        if is_lock && self.lock_files >= LOCK_FILES_MAX {
            return Err(QuotaExceeded::Locks);
        }
        if !is_lock && self.files_left(files_max) == 0 {
            return Err(QuotaExceeded::Files(files_max));
        }

        *self.file_count(is_lock) += 1;
        Ok(())
    }

    /// Stops counting a file that is gone, or was never stored.
    pub fn release_file(&mut self, is_lock: bool) {
        let count = self.file_count(is_lock);
        *count = count.saturating_sub(1);
    }

    /// Reserves space for bytes of an unfinished upload.
    pub fn reserve(&mut self, bytes: u64, is_lock: bool, quota: u64) -> Result<(), QuotaExceeded> {
        if is_lock {
            if self.locks + self.locks_coming + bytes > LOCKS_MAX {
                return Err(QuotaExceeded::Locks);
            }
            self.locks_coming += bytes;
            return Ok(());
        }

        let wanted = self.used.saturating_add(self.coming).saturating_add(bytes);
        if wanted > quota {
            return Err(QuotaExceeded::Quota {
                quota,
                used: self.used,
                coming: self.coming.saturating_add(bytes),
            });
        }
        self.coming += bytes;
        Ok(())
    }

    /// Ends a reservation: the upload was stored or given up.
    pub fn end_reservation(&mut self, bytes: u64, is_lock: bool, kept: bool) {
        let (coming, used) = if is_lock {
            (&mut self.locks_coming, &mut self.locks)
        } else {
            (&mut self.coming, &mut self.used)
        };
        *coming = coming.saturating_sub(bytes);
        if kept {
            *used += bytes;
        }
    }

    /// Records that a stored file was deleted.
    pub fn record_removal(&mut self, bytes: u64, is_lock: bool) {
        let used = if is_lock { &mut self.locks } else { &mut self.used };
        *used = used.saturating_sub(bytes);
        self.release_file(is_lock);
    }

    /// Records that a stored blob waits for deletion from now on.
    pub fn hide(&mut self, bytes: u64) {
        self.used = self.used.saturating_sub(bytes);
        self.waiting += bytes;
        self.release_file(false);
        self.waiting_files += 1;
    }

    /// Records that a blob's deletion was cancelled.
    pub fn show(&mut self, bytes: u64) {
        self.end_wait(bytes);
        self.used += bytes;
        self.files += 1;
    }

    /// Records that a blob no longer waits for deletion.
    pub fn end_wait(&mut self, bytes: u64) {
        self.waiting = self.waiting.saturating_sub(bytes);
        self.waiting_files = self.waiting_files.saturating_sub(1);
    }

    /// The time to record for a new arrival. It is always later than the one before, whatever the clock does, so that
    /// a view of the past exists between any two arrivals.
    pub fn next_arrival_time(&mut self, now: u64) -> u64 {
        self.latest = now.max(self.latest.saturating_add(1));
        self.latest
    }
}

/// Whether a view contains a blob that arrived at `arrived` and was announced for deletion at `hidden`. All times are
/// in milliseconds since the Unix epoch.
pub fn is_shown(arrived: u64, hidden: Option<u64>, view: View) -> bool {
    match view {
        View::Live => hidden.is_none(),
        View::AsOf(time) => arrived <= time && hidden.is_none_or(|hidden| time < hidden),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_reservations_cannot_exceed_the_quota() {
        let mut books = Quota::default();
        books.count_existing(40, 5, false);
        assert_eq!(books.reserve(30, false, 100), Ok(()));
        assert_eq!(books.reserve(30, false, 100), Ok(()));
        assert_eq!(
            books.reserve(1, false, 100),
            Err(QuotaExceeded::Quota { quota: 100, used: 40, coming: 61 })
        );

        books.end_reservation(30, false, false);
        assert_eq!(books.reserve(30, false, 100), Ok(()));
        books.end_reservation(30, false, true);
        books.end_reservation(30, false, true);
        assert_eq!(books, Quota { used: 100, files: 1, latest: 5, ..Quota::default() });
        assert!(books.reserve(u64::MAX, false, 100).is_err());
    }

    #[test]
    fn locks_are_accepted_although_the_quota_is_used_up() {
        let mut books = Quota::default();
        books.count_existing(100, 5, false);
        assert!(books.reserve(1, false, 100).is_err());
        assert_eq!(books.reserve(LOCKS_MAX, true, 100), Ok(()));
        assert_eq!(books.reserve(1, true, 100), Err(QuotaExceeded::Locks));

        books.end_reservation(LOCKS_MAX, true, true);
        assert_eq!(books.reserve(1, true, 100), Err(QuotaExceeded::Locks));
        books.record_removal(LOCKS_MAX, true);
        assert_eq!(books.reserve(1, true, 100), Ok(()));
    }

    #[test]
    fn pending_deletions_do_not_count_towards_the_quota() {
        let mut books = Quota::default();
        books.count_existing(100, 5, false);
        books.hide(60);
        assert_eq!((books.used, books.waiting), (40, 60));
        assert_eq!(books.reserve(60, false, 100), Ok(()));
        books.show(60);
        assert_eq!((books.used, books.waiting), (100, 0));
    }

    #[test]
    fn files_are_limited_and_as_many_again_may_wait_for_deletion() {
        let mut books = Quota::default();
        for _ in 0..2 {
            for _ in 0..3 {
                assert_eq!(books.reserve_file(false, 3), Ok(()));
            }
            assert_eq!(books.reserve_file(false, 3), Err(QuotaExceeded::Files(3)));
            for _ in 0..3 {
                books.hide(0);
            }
        }

        assert_eq!(books.reserve_file(false, 3), Err(QuotaExceeded::Files(3)), "six are on the disk");
        books.end_wait(0);
        assert_eq!(books.reserve_file(false, 3), Ok(()));

        for _ in 0..LOCK_FILES_MAX {
            assert_eq!(books.reserve_file(true, 3), Ok(()));
        }
        assert_eq!(books.reserve_file(true, 3), Err(QuotaExceeded::Locks));
        books.record_removal(0, true);
        assert_eq!(books.reserve_file(true, 3), Ok(()));
    }

    #[test]
    fn arrival_times_never_decrease_if_the_clock_is_set_back() {
        let mut books = Quota::default();
        assert_eq!(books.next_arrival_time(1000), 1000);
        assert_eq!(books.next_arrival_time(10), 1001);
        assert_eq!(books.next_arrival_time(1001), 1002);
        assert_eq!(books.next_arrival_time(5000), 5000);
    }

    #[test]
    fn a_view_of_the_past_has_blobs_that_existed_and_were_not_deleted() {
        let cases = [
            (10, None, View::Live, true),
            (10, Some(20), View::Live, false),
            (10, None, View::AsOf(9), false),
            (10, None, View::AsOf(10), true),
            (10, Some(20), View::AsOf(19), true),
            (10, Some(20), View::AsOf(20), false),
            (10, Some(20), View::AsOf(9), false),
        ];
        for (arrived, hidden, view, shown) in cases {
            assert_eq!(is_shown(arrived, hidden, view), shown, "{arrived} {hidden:?} {view:?}");
        }
    }
}

//! Counts what an export has done, and shows it.

use crate::backups::restore::progress_bar::{DRAW_INTERVAL, ProgressBar, seconds_left};
use crate::standard_streams::write_progress;
use std::io::{self, IsTerminal};
use std::time::Instant;

pub(super) struct ExportProgress {
    /// The size of the originals' blocks in bytes, as `du` counts them.
    total: u64,
    pub done: u64,
    /// Bytes that were equal in original and copy.
    pub compared: u64,
    pub copied: u64,
    bar: ProgressBar,
    began: Instant,
    last_drawn: Instant,
}

impl ExportProgress {
    pub fn new(total: u64) -> Self {
        let now = Instant::now();
        let bar = ProgressBar::new(io::stderr().is_terminal());
        Self { total, done: 0, compared: 0, copied: 0, bar, began: now, last_drawn: now }
    }

    pub fn show(&mut self) {
        if self.total == 0 || self.last_drawn.elapsed() < DRAW_INTERVAL {
            return;
        }
        self.last_drawn = Instant::now();

        let elapsed = self.began.elapsed();
        let done = self.done.min(self.total);
        // Files that were skipped say nothing about the speed.
        let left_s = seconds_left(self.total - done, self.compared + self.copied, elapsed);
        write_progress(&self.bar.update(elapsed, done, self.total, left_s).unwrap_or_default());
    }
}

impl Drop for ExportProgress {
    fn drop(&mut self) {
        write_progress(self.bar.clear());
    }
}

//! The log as a file that only grows. When it has grown enough, or entries were purged, another thread writes a shorter
//! file with what is still valid, which then takes its place.

use super::disk_reserve::Reserve;
use super::log_change::Change;
use super::log_records::Records;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use thermidor_host::durable_file;

pub(super) const NAME: &str = "log";
pub(super) const SHORTER: &str = "log.shorter";

/// A file is shortened when it has doubled and grown by this much more.
const SLACK_BYTES: u64 = 4 << 20;

pub(super) struct LogFile {
    dir: PathBuf,
    reserve: Reserve,
    records: Records,
    shorten_at_bytes: u64,
    /// Entries were purged since the last shortening began.
    has_purged: bool,
    shortening: Option<Shortening>,
}

struct Shortening {
    thread: JoinHandle<io::Result<Records>>,
    /// The changes since the shortening began, which its thread does not read.
    later_changes: Vec<Change>,
}

impl LogFile {
    pub(super) fn new(dir: &Path, records: Records, reserve: Reserve) -> Self {
        Self {
            dir: dir.to_owned(),
            reserve,
            records,
            shorten_at_bytes: SLACK_BYTES,
            has_purged: false,
            shortening: None,
        }
    }

    /// Stores all of these changes or none.
    pub(super) fn write(&mut self, changes: Vec<Change>) -> io::Result<()> {
        self.records.append(&changes, &self.reserve)?;
        // Purged entries may have values that were sealed since.
        self.has_purged |= changes.iter().any(|change| matches!(change, Change::Purge { .. }));
        if let Some(shortening) = &mut self.shortening {
            shortening.later_changes.extend(changes);
        }
        Ok(())
    }

    fn is_due(&self) -> bool {
        self.has_purged || self.records.used_bytes() >= self.shorten_at_bytes
    }

    /// Whether [`Self::shorten`] has more to do.
    pub(super) fn is_shortening(&self) -> bool {
        self.shortening.is_some() || self.has_purged
    }

    /// Begins or finishes a shortening, if that is due. After an error it is unknown which file has the name.
    pub(super) fn shorten(&mut self) -> io::Result<()> {
        let ended = self.shortening.take_if(|shortening| shortening.thread.is_finished());
        let shorter = match ended {
            Some(shortening) => self.complete_shortening(shortening),
            None if self.shortening.is_some() || !self.is_due() => return Ok(()),
            None => match self.begin_shortening() {
                Ok(()) => return Ok(()),
                Err(e) => Err(e),
            },
        };

        match shorter {
            Ok(records) => {
                std::fs::rename(self.dir.join(SHORTER), self.dir.join(NAME))?;
                durable_file::sync_dir(&self.dir)?;
                self.shorten_at_bytes = 2 * records.used_bytes() + SLACK_BYTES;
                self.records = records;
            }
            Err(e) => {
                tracing::warn!(error = %e, "can't shorten the home's log; trying again when it has grown");
                self.shorten_at_bytes = self.records.used_bytes() + SLACK_BYTES;
            }
        }
        Ok(())
    }

    fn begin_shortening(&mut self) -> io::Result<()> {
        self.has_purged = false;
        let read = self.records.reader()?;
        let path = self.dir.join(SHORTER);
        let reserve = self.reserve.clone();
        let write = move || Records::create(&path, read()?, &reserve);
        let thread = std::thread::Builder::new().name("raft-shorten".into()).spawn(write)?;
        self.shortening = Some(Shortening { thread, later_changes: Vec::new() });
        Ok(())
    }

    /// Returns the shorter file, with everything that the current file has.
    fn complete_shortening(&self, shortening: Shortening) -> io::Result<Records> {
        let mut records = shortening.thread.join().map_err(|_| io::Error::other("its thread panicked"))??;
        records.append(&shortening.later_changes, &self.reserve)?;
        // These changes are acknowledged: with a record behind them, damage can't pass for a torn write.
        records.append(&[], &self.reserve)?;
        Ok(records)
    }
}

impl Drop for LogFile {
    /// Waits for the thread: it must not write while another process has the log.
    fn drop(&mut self) {
        if let Some(shortening) = self.shortening.take()
            && shortening.thread.join().is_err()
        {
            tracing::error!("the thread that shortens the log had panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_change::Contents;
    use crate::storage::log_change::testing::{after, entry, history};

    /// A log that is due to be shortened, and its batches.
    fn grown(dir: &Path) -> (LogFile, Vec<Vec<Change>>) {
        let reserve = Reserve::open(dir).unwrap();
        let records = Records::create(&dir.join(NAME), Contents::default(), &reserve).unwrap();
        let mut log = LogFile::new(dir, records, reserve);
        let mut batches = history();
        batches.extend([vec![entry(3, SLACK_BYTES as usize)], vec![Change::Truncate { from: 3 }]]);
        for batch in &batches {
            log.write(batch.clone()).unwrap();
        }
        (log, batches)
    }

    /// Shortens the log while it is written. A crash between any two steps loses nothing.
    fn shorten_while_writing(log: &mut LogFile, mut batches: Vec<Vec<Change>>) {
        let mut write = |log: &mut LogFile, batch: Vec<Change>| {
            log.write(batch.clone()).unwrap();
            batches.push(batch);
            assert_eq!(Records::open(&log.dir.join(NAME)).unwrap().1, after(&batches));
        };

        log.shorten().unwrap();
        assert!(log.shortening.is_some());
        write(log, vec![Change::Truncate { from: 2 }, entry(2, 40), Change::Vote(b"3".to_vec())]);
        while log.shortening.is_some() {
            std::thread::sleep(std::time::Duration::from_millis(1));
            log.shorten().unwrap();
        }

        write(log, vec![entry(3, 40)]);
        log.shorten().unwrap();
        assert!(log.shortening.is_none(), "the next one is not due");
    }

    #[test]
    fn a_shortened_log_has_what_was_written_before_meanwhile_and_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, batches) = grown(dir.path());
        shorten_while_writing(&mut log, batches);
        assert!(std::fs::metadata(dir.path().join(NAME)).unwrap().len() < SLACK_BYTES / 4);
        assert!(!dir.path().join(SHORTER).exists());
    }

    #[test]
    fn a_log_that_cannot_be_shortened_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, batches) = grown(dir.path());
        std::fs::create_dir(dir.path().join(SHORTER)).unwrap();
        shorten_while_writing(&mut log, batches);
        assert!(log.records.used_bytes() > SLACK_BYTES);
    }
}

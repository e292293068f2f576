//! The folder of the log: its lock, and the log that early releases have left there in redb.

use super::disk_reserve::Reserve;
use super::log_change::{Change, Contents};
use super::log_file::{self, LogFile};
use super::log_records::Records;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;
use thermidor_host::durable_file;
use thermidor_migrate::redb_log::{self, RedbLog};

/// The name of the file while it is created. It is the log from the moment at which a log in redb is retired.
const PREPARED: &str = "log.converted";

pub(super) struct LogFolder {
    log: LogFile,
    /// Why nothing more is written: after a failed write or flush it is unknown what the disk has.
    failure: Option<String>,
    /// The lock is the last field, so that it is released after the files are closed.
    _lock: FolderLock,
}

struct FolderLock(File);

impl FolderLock {
    fn take(dir: &Path) -> io::Result<Self> {
        let folder = File::open(dir)?;
        match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self(folder)),
            Err(Errno::WOULDBLOCK) => Err(io::Error::other("another process has the log open")),
            Err(e) => Err(e.into()),
        }
    }
}

impl Drop for FolderLock {
    /// Closing is not enough: a child process that is just being started has the descriptor too.
    fn drop(&mut self) {
        if let Err(e) = flock(&self.0, FlockOperation::Unlock) {
            tracing::warn!(error = %e, "can't unlock the home's log");
        }
    }
}

impl LogFolder {
    /// Opens the log, or creates it.
    pub(super) fn open(dir: &Path, reserve: &Reserve) -> io::Result<(Self, Contents)> {
        let lock = FolderLock::take(dir)?;
        let path = dir.join(log_file::NAME);
        let with_path = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
        if !path.try_exists()? {
            prepare(dir, reserve)?;
            std::fs::rename(dir.join(PREPARED), &path).map_err(with_path)?;
        }

        durable_file::remove_if_there(&dir.join(log_file::SHORTER))?;
        // A daemon may have been killed between a rename and its flush.
        durable_file::sync_dir(dir)?;

        let (records, contents) = Records::open(&path).map_err(with_path)?;
        let log = LogFile::new(dir, records, reserve.clone());
        Ok((Self { log, failure: None, _lock: lock }, contents))
    }

    /// Stores all of these changes or none, and flushes them.
    pub(super) fn write(&mut self, changes: Vec<Change>) -> io::Result<()> {
        self.unless_failed(|log| log.write(changes))
    }

    /// Releases space, if that is due. A failure is logged, and is the result of the next write.
    pub(super) fn shorten(&mut self) {
        drop(self.unless_failed(LogFile::shorten));
    }

    pub(super) fn is_shortening(&self) -> bool {
        self.failure.is_none() && self.log.is_shortening()
    }

    fn unless_failed(&mut self, work: impl FnOnce(&mut LogFile) -> io::Result<()>) -> io::Result<()> {
        if let Some(reason) = &self.failure {
            return Err(io::Error::other(reason.clone()));
        }

        let result = work(&mut self.log);
        if let Err(e) = &result {
            tracing::error!(error = %e, "can't write the home's log: this radiator stops taking part in consensus");
            self.failure = Some(e.to_string());
        }
        result
    }
}

/// Writes the first file of a folder. It is empty, or has the log that was in redb.
fn prepare(dir: &Path, reserve: &Reserve) -> io::Result<()> {
    let prepared = dir.join(PREPARED);
    match redb_log::lock_and_read(dir)? {
        RedbLog::Absent => Records::create(&prepared, Contents::default(), reserve).map(drop),
        RedbLog::Retired => Ok(()),
        RedbLog::InUse(old) => {
            Records::create(&prepared, contents_of(old), reserve)?;
            durable_file::sync_dir(dir)?;
            reserve.write_with_reserve(|| {
                durable_file::write_atomic(&dir.join(redb_log::NAME), redb_log::RETIRED)
            })
        }
    }
}

/// Reads the log while a daemon may write to it.
pub(super) fn read(dir: &Path) -> io::Result<Contents> {
    let path = dir.join(log_file::NAME);
    if path.try_exists()? {
        return Records::read(&path);
    }
    match redb_log::read(dir)? {
        RedbLog::Absent => Ok(Contents::default()),
        RedbLog::Retired => Records::read(&dir.join(PREPARED)),
        RedbLog::InUse(old) => Ok(contents_of(old)),
    }
}

fn contents_of(old: redb_log::Contents) -> Contents {
    Contents { entries: old.entries, vote: old.vote, committed: old.committed, purged: old.purged }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_change::testing::{after, entry, history};
    use redb::{Database, TableDefinition};

    fn open(dir: &Path) -> io::Result<(LogFolder, Contents)> {
        LogFolder::open(dir, &Reserve::open(dir).unwrap())
    }

    /// Writes the log as 8816656 did, and keeps it open like that release's daemon.
    fn in_redb(dir: &Path, contents: &Contents) -> Database {
        let database = Database::create(dir.join(redb_log::NAME)).unwrap();
        let writing = database.begin_write().unwrap();
        {
            let mut entries = writing.open_table(TableDefinition::<u64, &[u8]>::new("entries")).unwrap();
            for (index, bytes) in &contents.entries {
                entries.insert(index, bytes.as_slice()).unwrap();
            }
            let mut marks = writing.open_table(TableDefinition::<&str, &[u8]>::new("marks")).unwrap();
            for (name, mark) in
                [("vote", &contents.vote), ("committed", &contents.committed), ("purged", &contents.purged)]
            {
                marks.insert(name, mark.as_deref().unwrap()).unwrap();
            }
        }
        writing.commit().unwrap();
        database
    }

    #[test]
    fn a_new_log_is_locked_and_can_be_read_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        for batch in history() {
            log.write(batch).unwrap();
        }

        assert!(open(dir.path()).is_err());
        assert_eq!(read(dir.path()).unwrap(), after(&history()));
        drop(log);
        assert_eq!(open(dir.path()).unwrap().1, after(&history()));
    }

    #[test]
    fn a_log_in_redb_is_converted_once_its_daemon_has_ended_and_never_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let daemon = in_redb(dir.path(), &after(&history()));
        assert_eq!(read(dir.path()).unwrap(), after(&history()));
        assert!(open(dir.path()).is_err());
        drop(daemon);

        let (mut log, mut contents) = open(dir.path()).unwrap();
        assert_eq!(contents, after(&history()));
        log.write(vec![entry(3, 10)]).unwrap();
        contents.apply(entry(3, 10));
        drop(log);
        assert_eq!(open(dir.path()).unwrap().1, contents);

        assert!(
            Database::create(dir.path().join(redb_log::NAME)).is_err(),
            "8816656 would start without a log"
        );
        std::fs::remove_file(dir.path().join(log_file::NAME)).unwrap();
        assert_eq!(open(dir.path()).err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn an_interrupted_conversion_is_repeated_or_finished() {
        let whole = after(&history());
        let retired_by_a_release = Contents { vote: Some(vec![2]), entries: [].into(), ..after(&history()) };
        // Each case has what is in redb, whether that file was replaced, and what was prepared.
        for (old, is_replaced, prepared) in [
            (&whole, false, after(&history()[..2])),
            (&whole, true, whole.clone()),
            (&retired_by_a_release, false, whole.clone()),
        ] {
            let dir = tempfile::tempdir().unwrap();
            drop(in_redb(dir.path(), old));
            Records::create(&dir.path().join(PREPARED), prepared, &Reserve::open(dir.path()).unwrap())
                .unwrap();

            if is_replaced {
                std::fs::write(dir.path().join(redb_log::NAME), redb_log::RETIRED).unwrap();
            }
            assert_eq!(read(dir.path()).unwrap(), whole);
            assert_eq!(open(dir.path()).unwrap().1, whole);
        }
    }
}

//! The folder of the log: its lock, which of the two forms the log has, and the conversion from redb to the file.

use super::disk_reserve::Reserve;
use super::log_change::{Change, Contents};
use super::log_file::{self, LogFile};
use super::log_records::Records;
use super::log_redb::{RETIRED, RedbLog};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use thermidor_host::durable_file;

/// The file during the conversion. It is the log from the moment at which redb's is retired.
const CONVERTED: &str = "log.converted";

enum Form {
    Redb(Box<RedbLog>),
    File(Box<LogFile>),
}

pub(super) struct LogFolder {
    form: Form,
    dir: PathBuf,
    reserve: Reserve,
    /// Why nothing more is written: after a failed write or flush it is unknown what the disk has.
    failure: Option<String>,
    /// The thread that compacts redb's file after the conversion.
    compacting: Option<JoinHandle<()>>,
    /// Last, so that it is released after the files are closed.
    _lock: Lock,
}

struct Lock(File);

impl Lock {
    fn take(dir: &Path) -> io::Result<Self> {
        let folder = File::open(dir)?;
        match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self(folder)),
            Err(Errno::WOULDBLOCK) => Err(io::Error::other("another process has the log open")),
            Err(e) => Err(e.into()),
        }
    }
}

impl Drop for Lock {
    /// Closing is not enough: a child process that is just being started has the descriptor too.
    fn drop(&mut self) {
        if let Err(e) = flock(&self.0, FlockOperation::Unlock) {
            tracing::warn!(error = %e, "can't unlock the home's log");
        }
    }
}

impl LogFolder {
    /// Opens the log, or creates one in redb. Finishes an interrupted conversion.
    pub(super) fn open(dir: &Path, reserve: &Reserve) -> io::Result<(Self, Contents)> {
        let lock = Lock::take(dir)?;
        let (form, contents) = open_form(dir, reserve)?;
        Ok((
            Self {
                form,
                dir: dir.to_owned(),
                reserve: reserve.clone(),
                failure: None,
                compacting: None,
                _lock: lock,
            },
            contents,
        ))
    }

    /// Stores all of these changes or none, and flushes them.
    pub(super) fn write(&mut self, changes: Vec<Change>) -> io::Result<()> {
        self.unless_failed(|form| match form {
            // Only the file needs an empty record.
            Form::Redb(_) if changes.is_empty() => Ok(()),
            Form::Redb(log) => log.write(&changes),
            Form::File(log) => log.write(changes),
        })
    }

    /// Releases space, if that is due. A failure is logged, and is the result of the next write.
    pub(super) fn shorten(&mut self) {
        drop(self.unless_failed(|form| match form {
            Form::Redb(_) => Ok(()),
            Form::File(log) => log.shorten(),
        }));
    }

    /// Moves the log from redb to the file. If that can't be written, the log goes on in redb.
    pub(super) fn convert(&mut self) -> io::Result<()> {
        self.check()?;
        let Form::Redb(old) = &self.form else { return Ok(()) };
        let (dir, reserve) = (self.dir.clone(), self.reserve.clone());
        let records = Records::create(&dir.join(CONVERTED), old.read()?, &reserve)?;
        durable_file::sync_dir(&dir)?;
        let mut retired = None;
        self.unless_failed(|form| {
            if let Form::Redb(old) = form {
                old.retire()?;
            }
            std::fs::rename(dir.join(CONVERTED), dir.join(log_file::NAME))?;
            durable_file::sync_dir(&dir)?;
            let file = Form::File(Box::new(LogFile::new(&dir, records, reserve)));
            retired = Some(std::mem::replace(form, file));
            Ok(())
        })?;
        // All members convert at the same time, and answers to heartbeats wait for entries that wait for the writer.
        if let Some(Form::Redb(old)) = retired {
            match std::thread::Builder::new().name("raft-compact".into()).spawn(move || old.compact()) {
                Ok(thread) => self.compacting = Some(thread),
                Err(e) => tracing::warn!(error = %e, "can't release the space of the log in redb"),
            }
        }
        Ok(())
    }

    fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }

    fn unless_failed(&mut self, work: impl FnOnce(&mut Form) -> io::Result<()>) -> io::Result<()> {
        self.check()?;
        let result = work(&mut self.form);
        if let Err(e) = &result {
            tracing::error!(error = %e, "can't write the home's log: this radiator stops taking part in consensus");
            self.failure = Some(e.to_string());
        }
        result
    }
}

impl Drop for LogFolder {
    /// Waits for the thread, which has redb's file locked.
    fn drop(&mut self) {
        if let Some(thread) = self.compacting.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that compacts the log in redb had panicked");
        }
    }
}

fn open_form(dir: &Path, reserve: &Reserve) -> io::Result<(Form, Contents)> {
    let path = dir.join(log_file::NAME);
    let named = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
    if !path.try_exists()? {
        let old = RedbLog::open(dir, reserve)?;
        let contents = old.read()?;
        if contents.vote.as_deref() != Some(RETIRED) {
            return Ok((Form::Redb(Box::new(old)), contents));
        }
        std::fs::rename(dir.join(CONVERTED), &path).map_err(named)?;
    }
    durable_file::remove_if_there(&dir.join(log_file::SHORTER))?;
    // A daemon may have been killed between a rename and its flush.
    durable_file::sync_dir(dir)?;
    let (records, contents) = Records::open(&path).map_err(named)?;
    Ok((Form::File(Box::new(LogFile::new(dir, records, reserve.clone()))), contents))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_change::testing::{after, entry, history};

    fn open(dir: &Path) -> io::Result<(LogFolder, Contents)> {
        LogFolder::open(dir, &Reserve::open(dir).unwrap())
    }

    fn in_redb(dir: &Path) -> LogFolder {
        let (mut log, _) = open(dir).unwrap();
        for batch in history() {
            log.write(batch).unwrap();
        }
        log
    }

    #[test]
    fn a_log_has_the_same_contents_whenever_it_was_converted() {
        for converted_before in 0..=history().len() {
            let dir = tempfile::tempdir().unwrap();
            let (mut log, _) = open(dir.path()).unwrap();
            for (nth, batch) in history().into_iter().enumerate() {
                if nth >= converted_before {
                    log.convert().unwrap();
                }
                log.write(batch).unwrap();
                assert!(open(dir.path()).is_err(), "it is locked");
            }
            drop(log);
            assert_eq!(dir.path().join(log_file::NAME).exists(), converted_before < history().len());
            assert_eq!(open(dir.path()).unwrap().1, after(&history()));
        }
    }

    #[test]
    fn an_earlier_version_refuses_a_converted_log_and_this_one_never_returns_to_redb() {
        let dir = tempfile::tempdir().unwrap();
        in_redb(dir.path()).convert().unwrap();
        let old = RedbLog::open(dir.path(), &Reserve::open(dir.path()).unwrap()).unwrap().read().unwrap();
        let refusal = crate::codec::decode::<()>(&old.vote.unwrap()).unwrap_err();
        assert!(refusal.to_string().ends_with("install the newer thermidor"), "{refusal}");
        std::fs::remove_file(dir.path().join(log_file::NAME)).unwrap();
        assert_eq!(open(dir.path()).err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn another_thread_releases_the_space_in_redb_before_the_log_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let redb_bytes = || std::fs::metadata(dir.path().join("log.redb")).unwrap().len();
        let mut log = in_redb(dir.path());
        log.write((3..70).map(|index| entry(index, 60_000)).collect()).unwrap();
        let before = redb_bytes();
        log.convert().unwrap();
        assert!(log.compacting.is_some());
        log.write(vec![entry(70, 10)]).unwrap();
        drop(log);
        assert!(redb_bytes() < before / 2, "{} of {before} bytes", redb_bytes());
        assert_eq!(open(dir.path()).unwrap().1.entries.len(), 70);
    }

    #[test]
    fn until_redb_is_retired_the_log_goes_on_there() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, converted) = (in_redb(dir.path()), dir.path().join(CONVERTED));
        std::fs::create_dir(&converted).unwrap();
        assert!(log.convert().is_err());
        std::fs::remove_dir(&converted).unwrap();
        // What a crash leaves. An earlier version, which knows nothing of it, may write on.
        Records::create(&converted, after(&history()), &log.reserve).unwrap();
        log.write(vec![entry(3, 10)]).unwrap();
        drop(log);
        let mut expected = after(&history());
        expected.apply(entry(3, 10));
        for _ in 0..2 {
            let (mut log, contents) = open(dir.path()).unwrap();
            assert_eq!(contents, expected);
            log.convert().unwrap();
        }
    }

    #[test]
    fn after_a_failure_nothing_is_written_and_the_next_start_finishes_the_conversion() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, in_the_way) = (in_redb(dir.path()), dir.path().join(log_file::NAME));
        std::fs::create_dir(&in_the_way).unwrap();
        assert!(log.convert().is_err());
        std::fs::remove_dir(&in_the_way).unwrap();
        assert!(log.write(vec![entry(3, 10)]).is_err());
        assert!(log.convert().is_err());
        drop(log);
        assert_eq!(open(dir.path()).unwrap().1, after(&history()));
    }
}

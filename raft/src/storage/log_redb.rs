//! The log in redb, the only form that versions below feature level 7 read.

use super::disk_reserve::{Backend, Reserve};
use super::log_change::{Change, Contents};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use std::io;
use std::path::Path;

const NAME: &str = "log.redb";
/// The vote of a log that was converted. To earlier versions it is a record of version 2, so they ask for the newer
/// program. If the file were gone, they would start with an empty log.
pub(super) const RETIRED: &[u8] = &[2];

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const MARKS: TableDefinition<&str, &[u8]> = TableDefinition::new("marks");
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
/// redb's page cache, bytes. Small, since the log is read from our own memory.
const CACHE_BYTES: usize = 1 << 20;

pub(super) struct RedbLog(Database);

fn other(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

impl RedbLog {
    /// Opens or creates the file in that folder, and locks it.
    pub(super) fn open(dir: &Path, reserve: &Reserve) -> io::Result<Self> {
        let backend = Backend::open(&dir.join(NAME), reserve.clone()).map_err(other)?;
        let mut builder = Database::builder();
        let log = Self(builder.set_cache_size(CACHE_BYTES).create_with_backend(backend).map_err(other)?);
        // Creates the tables.
        log.write(&[])?;
        Ok(log)
    }

    pub(super) fn read(&self) -> io::Result<Contents> {
        let reading = self.0.begin_read().map_err(other)?;
        let marks = reading.open_table(MARKS).map_err(other)?;
        let mark = |name: &'static str| -> io::Result<Option<Vec<u8>>> {
            Ok(marks.get(name).map_err(other)?.map(|bytes| bytes.value().to_vec()))
        };
        let (vote, committed, purged) = (mark(VOTE)?, mark(COMMITTED)?, mark(PURGED)?);
        let mut contents = Contents { vote, committed, purged, ..Contents::default() };
        for row in reading.open_table(ENTRIES).map_err(other)?.iter().map_err(other)? {
            let (index, bytes) = row.map_err(other)?;
            contents.entries.insert(index.value(), bytes.value().to_vec());
        }
        Ok(contents)
    }

    /// Stores all of these changes or none.
    pub(super) fn write(&self, changes: &[Change]) -> io::Result<()> {
        let mut transaction = self.0.begin_write().map_err(other)?;
        transaction.set_durability(Durability::Immediate).map_err(other)?;
        {
            let mut entries = transaction.open_table(ENTRIES).map_err(other)?;
            let mut marks = transaction.open_table(MARKS).map_err(other)?;
            for change in changes {
                match change {
                    Change::Entry { index, bytes } => {
                        entries.insert(*index, bytes.as_slice()).map_err(other)?;
                    }
                    Change::Vote(bytes) => {
                        marks.insert(VOTE, bytes.as_slice()).map_err(other)?;
                    }
                    Change::Committed(bytes) => {
                        marks.insert(COMMITTED, bytes.as_slice()).map_err(other)?;
                    }
                    Change::Truncate { from } => {
                        entries.retain_in(*from.., |_, _| false).map_err(other)?;
                    }
                    Change::Purge { up_to, mark } => {
                        entries.retain_in(..=*up_to, |_, _| false).map_err(other)?;
                        marks.insert(PURGED, mark.as_slice()).map_err(other)?;
                    }
                }
            }
        }
        transaction.commit().map_err(other)
    }

    /// Removes all entries, and makes the file one that no version takes for a log.
    pub(super) fn retire(&self) -> io::Result<()> {
        self.write(&[Change::Truncate { from: 0 }, Change::Vote(RETIRED.to_vec())])
    }

    /// Releases the space of removed entries and closes the file, which takes many flushes.
    pub(super) fn compact(mut self) {
        if let Err(e) = self.0.compact() {
            tracing::warn!(error = %e, "can't release the space of {NAME}");
        }
    }
}

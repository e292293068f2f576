//! Reads a log in redb, where 8816656 kept it, and the later releases until all members had one of them.

use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The file's name in the folder of the log.
pub const NAME: &str = "log.redb";
/// What replaces the file's contents after a conversion. If it were gone, 8816656 would start with an empty log.
pub const RETIRED: &[u8] = b"A newer thermidor has moved this log into the file `log`.\n";
/// The vote by which the releases from 1b6871b6 to 0.2.0 marked a log that they had converted.
const RETIRED_VOTE: &[u8] = &[2];

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const MARKS: TableDefinition<&str, &[u8]> = TableDefinition::new("marks");

pub enum RedbLog {
    Absent,
    /// It was converted.
    Retired,
    InUse(Contents),
}

/// The records of a log, as they were encoded.
pub struct Contents {
    pub entries: BTreeMap<u64, Vec<u8>>,
    pub vote: Option<Vec<u8>>,
    pub committed: Option<Vec<u8>>,
    pub purged: Option<Vec<u8>>,
}

/// Reads the log in that folder. That fails while a daemon has it open.
pub fn lock_and_read(dir: &Path) -> io::Result<RedbLog> {
    read_with(dir, |path, _| Ok(Database::open(path)?))
}

/// Reads a copy in memory, so a daemon may have the log open. That can fail if it writes at the same moment.
pub fn read(dir: &Path) -> io::Result<RedbLog> {
    read_with(dir, |_, bytes| {
        let copy = InMemoryBackend::new();
        copy.set_len(bytes.len() as u64)?;
        copy.write(0, bytes)?;
        Ok(Database::builder().create_with_backend(copy)?)
    })
}

fn read_with(
    dir: &Path,
    open: impl FnOnce(&Path, &[u8]) -> Result<Database, redb::Error>,
) -> io::Result<RedbLog> {
    let path = dir.join(NAME);
    if !path.try_exists()? {
        return Ok(RedbLog::Absent);
    }
    let bytes = std::fs::read(&path)?;
    if bytes == RETIRED {
        return Ok(RedbLog::Retired);
    }

    let contents = open(&path, &bytes).and_then(|database| contents_of(&database));
    let contents = contents.map_err(|e| io::Error::other(format!("{}: {e}", path.display())))?;
    Ok(if contents.vote.as_deref() == Some(RETIRED_VOTE) {
        RedbLog::Retired
    } else {
        RedbLog::InUse(contents)
    })
}

fn contents_of(database: &Database) -> Result<Contents, redb::Error> {
    let reading = database.begin_read()?;
    let mut entries = BTreeMap::new();
    for row in reading.open_table(ENTRIES)?.iter()? {
        let (index, bytes) = row?;
        entries.insert(index.value(), bytes.value().to_vec());
    }

    let marks = reading.open_table(MARKS)?;
    let mark = |name: &str| marks.get(name).map(|found| found.map(|bytes| bytes.value().to_vec()));
    Ok(Contents { entries, vote: mark("vote")?, committed: mark("committed")?, purged: mark("purged")? })
}

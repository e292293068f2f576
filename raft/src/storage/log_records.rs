//! The format of the log's file: a head, then one record for each batch of changes, then zeros.
//!
//! A record is flushed before the next one is written, and has blocks of its own. So a power loss can tear only the
//! last one, and an invalid record before a valid one is damage.

use super::disk_reserve::Reserve;
use super::log_change::{Change, Contents};
use rustix::fs::{Advice, fadvise};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use thermidor_host::durable_file;

/// The head of the file consists of these bytes, the version, and the salt.
const MAGIC: &[u8] = b"thermidor log\n";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;

/// The head and each record begin at a multiple of this many bytes.
const BLOCK: usize = 4096;
/// A record begins with the length of its changes (8 bytes) and its checksum.
const PREFIX_BYTES: usize = 8 + blake3::OUT_LEN;
/// How many zeros are written ahead at a time. A flush of blocks that were written before needs no commit of the file
/// system's journal. A slow SD card must write this much between two heartbeats.
const GROWTH_BYTES: u64 = 512 << 10;

pub(super) struct Records {
    file: File,
    /// The key of the checksums, new for each file: no block of an earlier file, and no entry, passes for a record.
    salt: [u8; SALT_BYTES],
    /// Where the next record begins.
    end: u64,
    length: u64,
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn damaged(at: u64) -> io::Error {
    invalid(format!("the log is damaged at byte {at}"))
}

/// Returns the size on disk of a record with so many bytes of changes.
fn record_size(changes_bytes: usize) -> usize {
    (PREFIX_BYTES + changes_bytes).next_multiple_of(BLOCK)
}

impl Records {
    /// Writes and flushes a new file whose first record has these contents. If that fails, no file is left.
    pub(super) fn create(path: &Path, contents: Contents, reserve: &Reserve) -> io::Result<Self> {
        durable_file::remove_if_there(path)?;
        let open = || OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path);
        let file = reserve.write_with_reserve(open)?;
        let mut records = Self { file, salt: rand::random(), end: BLOCK as u64, length: 0 };

        let head = [MAGIC, [VERSION].as_slice(), records.salt.as_slice()].concat();
        let written = records
            .write_at(&head, 0, reserve)
            .and_then(|()| records.append(&contents.into_changes(), reserve));
        if let Err(e) = written {
            durable_file::remove_if_there(path)?;
            return Err(e);
        }
        Ok(records)
    }

    /// Reads a file. A torn last record is left out, and overwritten by the next one.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Contents)> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // Only what is on the disk counts. The cache may have a record that a killed daemon did not flush, or one whose
        // flush failed and that the kernel will never write.
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;

        let length = file.metadata()?.len();
        let mut records = Self { salt: read_salt(&file, length)?, file, end: 0, length };
        let (contents, end) = records.replay(length)?;

        // The first record was flushed before the file got its name.
        if end == BLOCK as u64 {
            return Err(damaged(end));
        }

        // A valid record after the first invalid one shows damage, and not a torn write.
        for at in (end..length).step_by(BLOCK) {
            if records.record_at(at)?.is_some() {
                return Err(damaged(end));
            }
        }
        records.end = end;
        Ok((records, contents))
    }

    /// Reads a file up to its first invalid record, which another process may just be writing.
    pub(super) fn read(path: &Path) -> io::Result<Contents> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let records = Self { salt: read_salt(&file, length)?, file, end: 0, length };
        Ok(records.replay(length)?.0)
    }

    /// Writes one record and flushes it. After an error nothing more may be appended.
    pub(super) fn append(&mut self, changes: &[Change], reserve: &Reserve) -> io::Result<()> {
        let mut record = vec![0; PREFIX_BYTES];
        for change in changes {
            change.encode(&mut record);
        }
        let changes_bytes = record.len() - PREFIX_BYTES;
        let checksum = self.checksum(self.end, &record[PREFIX_BYTES..]);
        record[..8].copy_from_slice(&(changes_bytes as u64).to_le_bytes());
        record[8..PREFIX_BYTES].copy_from_slice(checksum.as_bytes());
        record.resize(record_size(changes_bytes), 0);

        self.write_at(&record, self.end, reserve)?;
        let end = self.end + record.len() as u64;
        if end > self.length {
            // The zeros are written block by block: the kernel caches a longer write in larger units, and each record
            // would dirty a whole one.
            for at in (end..end + GROWTH_BYTES).step_by(BLOCK) {
                self.write_at(&[0; BLOCK], at, reserve)?;
            }
            self.length = end + GROWTH_BYTES;
        }

        self.file.sync_data()?;
        self.end = end;
        Ok(())
    }

    /// Bytes of the head and all records.
    pub(super) fn used_bytes(&self) -> u64 {
        self.end
    }

    /// Returns a function that reads the present contents, on any thread and while more is appended.
    pub(super) fn reader(&self) -> io::Result<impl FnOnce() -> io::Result<Contents> + Send + use<>> {
        let copy = Self { file: self.file.try_clone()?, salt: self.salt, end: self.end, length: self.length };
        Ok(move || {
            let (contents, end) = copy.replay(copy.end)?;
            if end == copy.end { Ok(contents) } else { Err(damaged(end)) }
        })
    }

    fn write_at(&self, bytes: &[u8], at: u64, reserve: &Reserve) -> io::Result<()> {
        reserve.write_with_reserve(|| self.file.write_all_at(bytes, at))
    }

    fn checksum(&self, at: u64, changes: &[u8]) -> blake3::Hash {
        blake3::Hasher::new_keyed(&self.salt).update(&at.to_le_bytes()).update(changes).finalize()
    }

    /// Applies the records before `limit`, up to the first invalid one. Also returns where they end.
    fn replay(&self, limit: u64) -> io::Result<(Contents, u64)> {
        let mut contents = Contents::default();
        let mut at = BLOCK as u64;
        while at < limit
            && let Some(changes) = self.record_at(at)?
        {
            contents.apply_encoded(&changes)?;
            at += record_size(changes.len()) as u64;
        }
        Ok((contents, at))
    }

    /// Returns the encoded changes of the record that begins at byte `at`, if a valid one does.
    fn record_at(&self, at: u64) -> io::Result<Option<Vec<u8>>> {
        let changes_at = at + PREFIX_BYTES as u64;
        let Some(remaining) = self.length.checked_sub(changes_at) else { return Ok(None) };

        let mut length = [0; 8];
        let mut checksum = [0; blake3::OUT_LEN];
        self.file.read_exact_at(&mut length, at)?;
        self.file.read_exact_at(&mut checksum, at + 8)?;
        let length = u64::from_le_bytes(length);
        if length > remaining {
            return Ok(None);
        }

        let mut changes = vec![0; length as usize];
        self.file.read_exact_at(&mut changes, changes_at)?;
        Ok((self.checksum(at, &changes) == blake3::Hash::from(checksum)).then_some(changes))
    }
}

/// Checks the head of a file of that length, and returns its salt.
fn read_salt(file: &File, length: u64) -> io::Result<[u8; SALT_BYTES]> {
    if length < BLOCK as u64 {
        return Err(damaged(length));
    }

    let mut head = [0_u8; MAGIC.len() + 1 + SALT_BYTES];
    file.read_exact_at(&mut head, 0)?;
    let version = head[MAGIC.len()];
    if !head.starts_with(MAGIC) || version == 0 {
        return Err(damaged(0));
    }
    if version > VERSION {
        return Err(invalid(format!(
            "the log has version {version} and this program reads up to version {VERSION}: install the newer thermidor"
        )));
    }

    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(&head[MAGIC.len() + 1..]);
    Ok(salt)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_change::testing::{after, entry, history};
    use std::path::PathBuf;

    /// A file with the whole history.
    struct Written {
        _dir: tempfile::TempDir,
        path: PathBuf,
        reserve: Reserve,
        /// The file's bytes, without the zeros after the last record.
        bytes: Vec<u8>,
        /// Where the first record ends, and that of each batch.
        ends: Vec<usize>,
    }

    impl Written {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("log");
            let reserve = Reserve::open(dir.path()).unwrap();
            let mut records = Records::create(&path, Contents::default(), &reserve).unwrap();
            let mut ends = vec![records.end as usize];
            for batch in history() {
                records.append(&batch, &reserve).unwrap();
                ends.push(records.end as usize);
            }

            let mut bytes = std::fs::read(&path).unwrap();
            assert_eq!(bytes.len(), ends[0] + GROWTH_BYTES as usize, "no batch made the file longer");
            bytes.truncate(records.end as usize);
            Self { _dir: dir, path, reserve, bytes, ends }
        }

        fn open_as(&self, bytes: &[u8]) -> io::Result<(Records, Contents)> {
            std::fs::write(&self.path, bytes).unwrap();
            Records::open(&self.path)
        }

        /// Where the record of a batch begins, and where it ends without its padding.
        fn record(&self, batch: usize) -> (usize, usize) {
            let begin = self.ends[batch];
            let length = u64::from_le_bytes(*self.bytes[begin..].first_chunk::<8>().unwrap());
            (begin, begin + PREFIX_BYTES + length as usize)
        }

        /// Checks that a file has so many batches, and that it takes one more.
        fn assert_goes_on(&self, bytes: &[u8], batches: usize) {
            let (mut records, mut contents) = self.open_as(bytes).unwrap();
            assert_eq!(contents, after(&history()[..batches]));
            records.append(&[entry(7, 20)], &self.reserve).unwrap();
            contents.apply(entry(7, 20));
            assert_eq!(Records::open(&self.path).unwrap().1, contents);
        }
    }

    #[test]
    fn a_file_that_is_cut_anywhere_has_the_batches_before_the_cut_and_goes_on() {
        let written = Written::new();
        for batch in 0..history().len() {
            let (begin, end) = written.record(batch);
            for cut in [begin, begin + 3, begin + PREFIX_BYTES, end - 1] {
                written.assert_goes_on(&written.bytes[..cut], batch);
            }
            written.assert_goes_on(&written.bytes[..end], batch + 1);
        }
    }

    #[test]
    fn a_last_record_that_lacks_any_sector_is_left_out_whole() {
        let written = Written::new();
        for batch in 0..history().len() {
            let (begin, end) = written.record(batch);
            for sector in (begin..end).step_by(512) {
                let mut bytes = written.bytes[..written.ends[batch + 1]].to_vec();
                bytes[sector..sector + 512].fill(if sector % 1024 == 0 { 0 } else { 0xff });
                bytes.extend([0_u8; 2 * BLOCK]);
                written.assert_goes_on(&bytes, batch);
            }
        }
    }

    #[test]
    fn damage_before_a_valid_record_is_an_error() {
        let written = Written::new();
        for batch in 0..history().len() - 1 {
            let (begin, end) = written.record(batch);
            let flipped = [begin, begin + 7, begin + 8, begin + PREFIX_BYTES, end - 1].map(|at| {
                let mut bytes = written.bytes.clone();
                bytes[at] ^= 1;
                bytes
            });
            let mut wiped = written.bytes.clone();
            wiped[begin..written.ends[history().len() - 1]].fill(0);

            for bytes in flipped.into_iter().chain([wiped]) {
                let error = written.open_as(&bytes).err().unwrap();
                assert_eq!(error.to_string(), format!("the log is damaged at byte {begin}"));
                assert!(std::fs::read(&written.path).unwrap() == bytes, "the file is left as it is");
            }
        }
    }

    #[test]
    fn a_file_without_a_valid_head_and_first_record_is_never_an_empty_log() {
        let written = Written::new();
        let first = &written.bytes[..written.ends[0]];
        for cut in [0, 20, BLOCK, BLOCK + 20] {
            assert!(written.open_as(&first[..cut]).is_err(), "{cut}");
        }

        for at in [0, MAGIC.len(), MAGIC.len() + 1, BLOCK, BLOCK + 8] {
            let mut bytes = first.to_vec();
            bytes[at] ^= 1;
            assert!(written.open_as(&bytes).is_err(), "{at}");
        }

        let mut newer = first.to_vec();
        newer[MAGIC.len()] = VERSION + 1;
        assert!(written.open_as(&newer).err().unwrap().to_string().ends_with("install the newer thermidor"));
    }

    #[test]
    fn records_of_another_file_or_another_place_do_not_count() {
        let written = Written::new();
        let earlier = Written::new();
        let end = written.ends[2];
        written.assert_goes_on(&[&written.bytes[..end], &earlier.bytes[end..]].concat(), 2);
        written.assert_goes_on(&[&written.bytes[..end], &written.bytes[written.ends[3]..]].concat(), 2);
    }

    #[test]
    fn a_reader_has_the_contents_of_its_time_or_reports_damage() {
        let written = Written::new();
        let (mut records, contents) = written.open_as(&written.bytes).unwrap();
        let read = records.reader().unwrap();
        records.append(&[entry(7, 20)], &written.reserve).unwrap();
        assert_eq!(read().unwrap(), contents);

        records.file.write_all_at(b"?", (written.bytes.len() + PREFIX_BYTES) as u64).unwrap();
        let read = records.reader().unwrap();
        assert!(read().is_err(), "even in the last record");
    }
}

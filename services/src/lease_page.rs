//! The lease page: a file in which the guard writes which services this radiator may serve, and until when. Volume
//! processes and the ingress read it on every operation, so that a frozen or dead guard cannot leave an outdated
//! service running.
//!
//! It is a file of fixed slots on a memory file system. A slot is read with one `pread` and has a checksum, so a torn
//! read is noticed and repeated. That needs neither shared memory nor unsafe code.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;

const SLOT: usize = 80;
const NAME: usize = 48;
const SLOTS: usize = 64;
/// Attempts to read a torn slot before it is an error.
const TRIES: u32 = 11;
/// The first pause between two of them. Each is twice the one before, 20 ms in all: the guard may have lost its
/// processor in the middle of a write.
const TORN_PAUSE: Duration = Duration::from_micros(20);

/// The name of the floating address's slot.
pub const ADDRESS: &str = "@address";

/// A lease that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageLease {
    pub epoch: u64,
    /// When it ends, CLOCK_BOOTTIME ns.
    pub until_ns: u64,
}

/// The lease page. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LeasePage(Arc<File>);

impl LeasePage {
    /// Opens the page for writing and empties it: a new guard holds no lease. Only for the guard.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.write_all_at(&[0; SLOT * SLOTS], 0)?;
        Ok(Self(Arc::new(file)))
    }

    /// Opens the page for writing as an earlier guard of this radiator left it, and returns its leases (`until_ns` 0:
    /// ended). A missing, short or torn page is emptied. Only for the guard.
    pub fn resume(path: &Path) -> io::Result<(Self, Vec<(String, PageLease)>)> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let whole = file.metadata()?.len() == (SLOT * SLOTS) as u64;
        let page = Self(Arc::new(file));
        let slots = (0..SLOTS).map(|slot| page.read(slot)).collect::<io::Result<Vec<_>>>();
        match slots {
            Ok(slots) if whole => Ok((page, slots.into_iter().flatten().collect())),
            _ => Ok((Self::create(path)?, Vec::new())),
        }
    }

    /// Opens the page for reading.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(File::open(path)?)))
    }

    /// Writes a lease; `until_ns` 0 ends it.
    pub fn set(&self, name: &str, held: PageLease) -> io::Result<()> {
        let (mut free, mut ended) = (None, None);
        for slot in 0..SLOTS {
            match self.read(slot)? {
                Some((known, _)) if known == name => return self.write(slot, name, held),
                Some((_, old)) if old.until_ns == 0 => ended = ended.or(Some(slot)),
                None => free = free.or(Some(slot)),
                _ => {}
            }
        }
        match free.or(ended) {
            Some(slot) => self.write(slot, name, held),
            None => {
                Err(io::Error::other(format!("no free slot for the lease of {name}: all {SLOTS} are in use")))
            }
        }
    }

    /// The lease of that name at `now_ns`; `None`: none, or it has ended.
    pub fn held(&self, name: &str, now_ns: u64) -> Option<PageLease> {
        let used = (0..SLOTS).map(|slot| self.read(slot)).take_while(|slot| !matches!(slot, Ok(None)));
        used.filter_map(|slot| slot.ok().flatten())
            .find(|(known, _)| known == name)
            .map(|(_, held)| held)
            .filter(|held| held.until_ns > now_ns)
    }

    /// Whether no lease at all is held at `now_ns`.
    pub fn is_idle(&self, now_ns: u64) -> bool {
        (0..SLOTS).all(|slot| match self.read(slot) {
            Ok(lease) => lease.is_none_or(|(_, held)| held.until_ns <= now_ns),
            Err(_) => false,
        })
    }

    /// Whether the lease is held now, in exactly this epoch.
    pub fn holds(&self, name: &str, epoch: u64) -> bool {
        // The clock is read last, since reading the page may wait.
        self.held(name, 0).is_some_and(|held| held.epoch == epoch && held.until_ns > boottime_ns())
    }

    fn write(&self, slot: usize, name: &str, held: PageLease) -> io::Result<()> {
        let mut bytes = [0; SLOT];
        let name = name.as_bytes();
        if name.len() > NAME {
            return Err(io::Error::other("the name of the lease is too long"));
        }
        bytes[..name.len()].copy_from_slice(name);
        bytes[NAME..NAME + 8].copy_from_slice(&held.epoch.to_le_bytes());
        bytes[NAME + 8..NAME + 16].copy_from_slice(&held.until_ns.to_le_bytes());
        let sum = blake3::hash(&bytes[..NAME + 16]);
        bytes[NAME + 16..].copy_from_slice(&sum.as_bytes()[..SLOT - NAME - 16]);
        self.0.write_all_at(&bytes, (slot * SLOT) as u64)
    }

    fn read(&self, slot: usize) -> io::Result<Option<(String, PageLease)>> {
        self.read_with(slot, std::thread::sleep)
    }

    fn read_with(
        &self,
        slot: usize,
        mut pause: impl FnMut(Duration),
    ) -> io::Result<Option<(String, PageLease)>> {
        let mut bytes = [0; SLOT];
        for attempt in 0..TRIES {
            if attempt > 0 {
                // The guard is in the middle of writing.
                pause(TORN_PAUSE * 2_u32.pow(attempt - 1));
            }
            self.0.read_exact_at(&mut bytes, (slot * SLOT) as u64)?;
            if bytes == [0; SLOT] {
                return Ok(None);
            }
            let sum = blake3::hash(&bytes[..NAME + 16]);
            if bytes[NAME + 16..] == sum.as_bytes()[..SLOT - NAME - 16] {
                let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap_or_default());
                let end = bytes[..NAME].iter().position(|b| *b == 0).unwrap_or(NAME);
                let name = String::from_utf8_lossy(&bytes[..end]).into_owned();
                return Ok(Some((name, PageLease { epoch: number(NAME), until_ns: number(NAME + 8) })));
            }
        }
        Err(io::Error::other("a slot of the lease page is damaged"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_sees_the_lease_until_it_ends_and_only_in_its_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = LeasePage::create(&path).unwrap();
        let reader = LeasePage::open(&path).unwrap();
        assert_eq!(reader.held("mail", 0), None);
        guard.set("mail", PageLease { epoch: 3, until_ns: 100 }).unwrap();
        guard.set("notes", PageLease { epoch: 1, until_ns: 200 }).unwrap();
        assert_eq!(reader.held("mail", 99), Some(PageLease { epoch: 3, until_ns: 100 }));
        assert_eq!(reader.held("mail", 100), None);
        guard.set("mail", PageLease { epoch: 4, until_ns: u64::MAX }).unwrap();
        assert!(reader.holds("mail", 4) && !reader.holds("mail", 3));
        guard.set("mail", PageLease { epoch: 4, until_ns: 0 }).unwrap();
        assert!(!reader.holds("mail", 4));
        LeasePage::create(&path).unwrap();
        assert_eq!(reader.held("notes", 0), None, "a new guard holds nothing");
    }

    #[test]
    fn a_page_is_resumed_with_its_leases_and_a_damaged_one_is_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let (guard, none) = LeasePage::resume(&path).unwrap();
        assert_eq!(none, []);
        let (ended, held) = (PageLease { epoch: 2, until_ns: 0 }, PageLease { epoch: 3, until_ns: u64::MAX });
        guard.set("notes", ended).unwrap();
        guard.set("mail", held).unwrap();
        let (again, left) = LeasePage::resume(&path).unwrap();
        assert_eq!(left, [("notes".to_string(), ended), ("mail".to_string(), held)]);
        assert!(again.holds("mail", 3));
        again.0.write_all_at(&[9], 2).unwrap();
        let (torn, left) = LeasePage::resume(&path).unwrap();
        assert!(left.is_empty() && !torn.holds("mail", 3), "nothing on a torn page is trusted");
        again.0.set_len(100).unwrap();
        assert_eq!(LeasePage::resume(&path).unwrap().1, []);
    }

    #[test]
    fn ended_leases_are_replaced_and_a_damaged_one_hides_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = LeasePage::create(&path).unwrap();
        let held = PageLease { epoch: 1, until_ns: u64::MAX };
        for number in 0..SLOTS {
            guard.set(&format!("service-{number}"), held).unwrap();
        }
        assert!(guard.set("one-more", held).is_err());
        guard.set("service-7", PageLease { epoch: 1, until_ns: 0 }).unwrap();
        guard.set("one-more", held).unwrap();
        guard.0.write_all_at(&[9], 2).unwrap();
        assert!(guard.holds("one-more", 1) && guard.holds("service-9", 1) && !guard.holds("service-7", 1));
    }

    #[test]
    fn a_reader_waits_for_a_guard_that_was_interrupted_in_the_middle_of_a_write() {
        let dir = tempfile::tempdir().unwrap();
        let guard = LeasePage::create(&dir.path().join("leases")).unwrap();
        let held = PageLease { epoch: 3, until_ns: u64::MAX };
        guard.set("mail", held).unwrap();
        guard.0.write_all_at(&[9], (NAME + 8) as u64).unwrap();
        let mut waited = Duration::ZERO;
        let read = guard.read_with(0, |pause: Duration| {
            waited += pause;
            if waited >= Duration::from_millis(15) {
                guard.write(0, "mail", held).unwrap();
            }
        });
        assert_eq!(read.unwrap(), Some(("mail".to_string(), held)));
    }

    #[test]
    fn damaged_bytes_are_never_read_as_a_lease() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = LeasePage::create(&path).unwrap();
        guard.set("mail", PageLease { epoch: 3, until_ns: u64::MAX }).unwrap();
        guard.0.write_all_at(&[9], (NAME + 2) as u64).unwrap();
        assert!(!guard.holds("mail", 3));
    }
}

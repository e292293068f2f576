//! The lease page: a file in which the guard writes which services this radiator may serve, and until when. Volume
//! processes and the ingress read it on every operation, so that a frozen or dead guard cannot leave an outdated
//! service running.
//!
//! It is a file of fixed slots on a memory file system. A slot is read with one `pread` and has a checksum, so a torn
//! read is noticed and repeated. That needs neither shared memory nor unsafe code. Slots are used from the first
//! one on without gaps, and a lease stays in its slot until it has ended.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_model::Backoff;
use thermidor_model::lease::PAUSE_MAX;

/// A slot has the name, padded with zeros, then the epoch, the deadline and a checksum.
const SLOT_BYTES: usize = 80;
const NAME_BYTES: usize = 48;
/// A slot that was never used.
const EMPTY_SLOT: [u8; SLOT_BYTES] = [0; SLOT_BYTES];

/// The slots of a new page. It gets more only when all are in use.
const FIRST_SLOTS: usize = 64;
const FIRST_BYTES: u64 = (SLOT_BYTES * FIRST_SLOTS) as u64;
const SLOTS_MAX: usize = 2048;

/// How many times a torn slot is read before it is an error.
const READ_ATTEMPTS: u32 = 11;
/// The delays between those reads take 20 ms in all: the guard may have lost its processor in the middle of a write.
const TORN_BACKOFF: Backoff = Backoff { first: Duration::from_micros(20), max: Duration::MAX };

/// The page's name in the guard's run folder.
pub const FILE: &str = "leases";

/// The name of the floating address's slot.
pub const ADDRESS: &str = "@address";

/// A lease that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageLease {
    pub epoch: u64,
    /// When the lease runs out, in nanoseconds of CLOCK_BOOTTIME.
    pub until_ns: u64,
}

/// What a process may do for one epoch of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The process may serve until this time, in nanoseconds of CLOCK_BOOTTIME.
    Held { until_ns: u64 },
    /// The lease ran out at this time, and may still be renewed. Requests and clients wait.
    Paused { since_ns: u64 },
    /// The epoch is over on this radiator. Requests fail, and clients are reset.
    Ended,
}

impl PageLease {
    /// The standing of this lease's epoch at `now_ns`.
    pub fn standing(self, now_ns: u64) -> Standing {
        match self.until_ns {
            0 => Standing::Ended,
            until_ns if until_ns > now_ns => Standing::Held { until_ns },
            since_ns if Duration::from_nanos(now_ns - since_ns) < PAUSE_MAX => Standing::Paused { since_ns },
            _ => Standing::Ended,
        }
    }
}

/// Where a name was found last. The slot itself says whether it is still there.
#[derive(Clone, Copy, Debug)]
struct KnownSlot {
    slot: usize,
    /// Bytes whose checksum was right, or [`EMPTY_SLOT`]. A slot is read far more often than it changes.
    verified: [u8; SLOT_BYTES],
}

/// An open lease page. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct LeasePage {
    file: Arc<File>,
    known_slots: Arc<Mutex<BTreeMap<String, KnownSlot>>>,
}

impl LeasePage {
    fn from_file(file: File) -> Self {
        Self { file: Arc::new(file), known_slots: Arc::default() }
    }

    /// Opens the page for writing and empties it, because a new guard holds no lease. Only the guard may call this.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        file.write_all_at(&[0; SLOT_BYTES * FIRST_SLOTS], 0)?;
        file.set_len(FIRST_BYTES)?;
        Ok(Self::from_file(file))
    }

    /// Opens the page for writing as an earlier guard of this radiator left it, and returns its leases. An ended lease
    /// has `until_ns` 0. A missing, short or torn page is emptied. Only the guard may call this.
    pub fn resume(path: &Path) -> io::Result<(Self, Vec<(String, PageLease)>)> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let bytes = file.metadata()?.len() as usize;
        let count = bytes / SLOT_BYTES;
        let is_whole = count * SLOT_BYTES == bytes && (FIRST_SLOTS..=SLOTS_MAX).contains(&count);
        let page = Self::from_file(file);

        if is_whole && let Ok(slots) = (0..count).map(|slot| page.read(slot)).collect::<io::Result<Vec<_>>>()
        {
            return Ok((page, slots.into_iter().map_while(|slot| slot).collect()));
        }
        Ok((Self::create(path)?, Vec::new()))
    }

    /// Opens the page for reading.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self::from_file(File::open(path)?))
    }

    /// Opens the page for ending leases in place of a guard that does not run.
    pub fn open_unguarded(path: &Path) -> io::Result<Self> {
        Ok(Self::from_file(OpenOptions::new().read(true).write(true).open(path)?))
    }

    /// Writes a lease; `until_ns` 0 ends it.
    pub fn set(&self, name: &str, held: PageLease) -> io::Result<()> {
        if let Some((slot, _)) = self.in_known_slot(name) {
            return self.write(slot, name, held);
        }

        let slot = self.slot_for(name)?;
        self.known_slots.lock().insert(name.to_owned(), KnownSlot { slot, verified: EMPTY_SLOT });
        self.write(slot, name, held)
    }

    /// Returns the lease of that name, or `None` if there is none or it is not held at `now_ns`. With `now_ns` 0 it
    /// also returns a lease that has run out, unless the guard has ended it.
    pub fn held(&self, name: &str, now_ns: u64) -> Option<PageLease> {
        let found = self.in_known_slot(name).map(|(_, held)| held).or_else(|| self.search(name));
        found.filter(|held| held.until_ns > now_ns)
    }

    /// All leases that are held at `now_ns`, by name.
    pub fn all_held(&self, now_ns: u64) -> BTreeMap<String, PageLease> {
        let intact = self.used_slots().filter_map(|(_, read)| read.ok());
        intact.filter(|(_, held)| held.until_ns > now_ns).collect()
    }

    /// All leases that are paused at `now_ns`, by name.
    pub fn all_paused(&self, now_ns: u64) -> BTreeMap<String, PageLease> {
        let mut leases = self.all_held(0);
        leases.retain(|_, lease| matches!(lease.standing(now_ns), Standing::Paused { .. }));
        leases
    }

    /// Whether the lease is held now, in exactly this epoch.
    pub fn holds(&self, name: &str, epoch: u64) -> bool {
        self.held_until(name, epoch).is_some()
    }

    /// Like [`holds`](Self::holds), but returns when the lease runs out, in nanoseconds of CLOCK_BOOTTIME.
    pub fn held_until(&self, name: &str, epoch: u64) -> Option<u64> {
        // The clock is read last, since reading the page may wait.
        let held = self.held(name, 0).filter(|held| held.epoch == epoch && held.until_ns > boottime_ns());
        held.map(|held| held.until_ns)
    }

    /// Whether exactly this epoch is held, paused or ended now.
    pub fn standing(&self, name: &str, epoch: u64) -> Standing {
        let lease = self.held(name, 0).filter(|lease| lease.epoch == epoch);
        // The clock is read last, since reading the page may wait.
        lease.map_or(Standing::Ended, |lease| lease.standing(boottime_ns()))
    }

    /// Iterates over the slots in use, with their numbers. A damaged slot is an error.
    fn used_slots(&self) -> impl Iterator<Item = (usize, io::Result<(String, PageLease)>)> {
        (0..SLOTS_MAX).map_while(move |slot| Some((slot, self.read(slot).transpose()?)))
    }

    /// The slot and lease of a name that is still where it was found last. This takes one read.
    fn in_known_slot(&self, name: &str) -> Option<(usize, PageLease)> {
        let KnownSlot { slot, verified } = *self.known_slots.lock().get(name)?;
        let bytes = self.read_verified(slot, &verified, std::thread::sleep).ok().flatten()?;
        if bytes != verified
            && let Some(known) = self.known_slots.lock().get_mut(name)
        {
            known.verified = bytes;
        }

        let (found, held) = decode(&bytes);
        (found == name.as_bytes()).then_some((slot, held))
    }

    fn search(&self, name: &str) -> Option<PageLease> {
        let mut intact = self.used_slots().filter_map(|(slot, read)| Some((slot, read.ok()?)));
        let (slot, (known, held)) = intact.find(|(_, (known, _))| known == name)?;
        self.known_slots.lock().insert(known, KnownSlot { slot, verified: EMPTY_SLOT });
        Some(held)
    }

    /// The slot that has this name, or in which it may be written.
    fn slot_for(&self, name: &str) -> io::Result<usize> {
        let mut free = 0;
        let mut ended = None;
        for (slot, read) in self.used_slots() {
            let (known, held) = read?;
            if known == name {
                return Ok(slot);
            }
            if held.until_ns == 0 {
                ended = ended.or(Some(slot));
            }
            free = slot + 1;
        }

        // The slot of an ended lease is reused only if the page would have to grow.
        let slot = match ended {
            Some(ended) if free >= FIRST_SLOTS => ended,
            _ => free,
        };
        if slot == SLOTS_MAX {
            let message = format!("no free slot for the lease of {name}: all {SLOTS_MAX} are in use");
            return Err(io::Error::other(message));
        }
        Ok(slot)
    }

    fn write(&self, slot: usize, name: &str, held: PageLease) -> io::Result<()> {
        let mut bytes = [0; SLOT_BYTES];
        let name = name.as_bytes();
        if name.len() > NAME_BYTES {
            return Err(io::Error::other("the name of the lease is too long"));
        }

        bytes[..name.len()].copy_from_slice(name);
        bytes[NAME_BYTES..NAME_BYTES + 8].copy_from_slice(&held.epoch.to_le_bytes());
        bytes[NAME_BYTES + 8..NAME_BYTES + 16].copy_from_slice(&held.until_ns.to_le_bytes());

        let sum = blake3::hash(&bytes[..NAME_BYTES + 16]);
        bytes[NAME_BYTES + 16..].copy_from_slice(&sum.as_bytes()[..SLOT_BYTES - NAME_BYTES - 16]);
        self.file.write_all_at(&bytes, (slot * SLOT_BYTES) as u64)
    }

    fn read(&self, slot: usize) -> io::Result<Option<(String, PageLease)>> {
        let Some(bytes) = self.read_verified(slot, &EMPTY_SLOT, std::thread::sleep)? else { return Ok(None) };
        let (name, held) = decode(&bytes);
        Ok(Some((String::from_utf8_lossy(name).into_owned(), held)))
    }

    /// Returns the bytes of a slot in use, once their checksum is right. The checksum is not computed again if they
    /// equal `verified`.
    fn read_verified(
        &self,
        slot: usize,
        verified: &[u8; SLOT_BYTES],
        mut sleep_for: impl FnMut(Duration),
    ) -> io::Result<Option<[u8; SLOT_BYTES]>> {
        let mut bytes = [0; SLOT_BYTES];
        for attempt in 0..READ_ATTEMPTS {
            if attempt > 0 {
                // The guard is in the middle of writing.
                sleep_for(TORN_BACKOFF.delay(attempt));
            }

            match self.file.read_exact_at(&mut bytes, (slot * SLOT_BYTES) as u64) {
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof && slot >= FIRST_SLOTS => return Ok(None),
                read => read?,
            }
            if bytes == EMPTY_SLOT {
                return Ok(None);
            }
            if bytes == *verified || has_right_checksum(&bytes) {
                return Ok(Some(bytes));
            }
        }
        Err(io::Error::other("a slot of the lease page is damaged"))
    }
}

fn has_right_checksum(bytes: &[u8; SLOT_BYTES]) -> bool {
    let sum = blake3::hash(&bytes[..NAME_BYTES + 16]);
    bytes[NAME_BYTES + 16..] == sum.as_bytes()[..SLOT_BYTES - NAME_BYTES - 16]
}

/// The name and the lease in a slot.
fn decode(bytes: &[u8; SLOT_BYTES]) -> (&[u8], PageLease) {
    let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap_or_default());
    let end = bytes[..NAME_BYTES].iter().position(|b| *b == 0).unwrap_or(NAME_BYTES);
    (&bytes[..end], PageLease { epoch: number(NAME_BYTES), until_ns: number(NAME_BYTES + 8) })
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
    fn a_lease_that_runs_out_pauses_for_a_limited_time() {
        let lease = PageLease { epoch: 3, until_ns: 100 };
        let limit_ns = 100 + PAUSE_MAX.as_nanos() as u64;
        assert_eq!(lease.standing(99), Standing::Held { until_ns: 100 });
        assert_eq!(lease.standing(100), Standing::Paused { since_ns: 100 });
        assert_eq!(lease.standing(limit_ns - 1), Standing::Paused { since_ns: 100 });
        assert_eq!(lease.standing(limit_ns), Standing::Ended);
        assert_eq!(PageLease { epoch: 3, until_ns: 0 }.standing(1), Standing::Ended);
    }

    #[test]
    fn a_page_is_resumed_with_its_leases_and_a_damaged_one_is_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let (guard, none) = LeasePage::resume(&path).unwrap();
        assert_eq!(none, []);

        let ended = PageLease { epoch: 2, until_ns: 0 };
        let held = PageLease { epoch: 3, until_ns: u64::MAX };
        guard.set("notes", ended).unwrap();
        guard.set("mail", held).unwrap();
        let (again, resumed) = LeasePage::resume(&path).unwrap();
        assert_eq!(resumed, [("notes".to_string(), ended), ("mail".to_string(), held)]);
        assert!(again.holds("mail", 3));

        again.file.write_all_at(&[9], 2).unwrap();
        let (torn, resumed) = LeasePage::resume(&path).unwrap();
        assert!(resumed.is_empty() && !torn.holds("mail", 3), "nothing on a torn page is trusted");
        again.file.set_len(100).unwrap();
        assert_eq!(LeasePage::resume(&path).unwrap().1, []);
    }

    #[test]
    fn ended_leases_are_replaced_and_a_damaged_one_hides_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = LeasePage::create(&path).unwrap();
        let held = PageLease { epoch: 1, until_ns: u64::MAX };
        for number in 0..FIRST_SLOTS {
            guard.set(&format!("service-{number}"), held).unwrap();
        }

        guard.set("service-7", PageLease { epoch: 1, until_ns: 0 }).unwrap();
        guard.set("one-more", held).unwrap();
        assert_eq!(guard.file.metadata().unwrap().len(), FIRST_BYTES, "the page has not grown");

        guard.file.write_all_at(&[9], 2).unwrap();
        let reader = LeasePage::open(&path).unwrap();
        assert!(reader.holds("one-more", 1) && reader.holds("service-9", 1) && !reader.holds("service-7", 1));
        assert!(!guard.holds("service-7", 1), "its slot belongs to another name");
    }

    const LASTING: PageLease = PageLease { epoch: 1, until_ns: u64::MAX };

    /// A page with lasting leases for `service-0` to `service-99`.
    fn page_of_a_hundred(path: &Path) -> LeasePage {
        let guard = LeasePage::create(path).unwrap();
        for number in 0..100 {
            guard.set(&format!("service-{number}"), LASTING).unwrap();
        }
        guard
    }

    #[test]
    fn a_hundred_leases_are_held_resumed_and_ended() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        page_of_a_hundred(&path);
        let reader = LeasePage::open(&path).unwrap();
        let (guard, resumed) = LeasePage::resume(&path).unwrap();
        assert_eq!((resumed.len(), reader.all_held(0).len()), (100, 100));

        for number in 0..99 {
            guard.set(&format!("service-{number}"), PageLease { epoch: 1, until_ns: 5 }).unwrap();
        }
        assert_eq!(reader.all_held(5), BTreeMap::from([("service-99".to_string(), LASTING)]));
        assert!(reader.holds("service-99", 1) && !reader.holds("service-98", 1));

        LeasePage::create(&path).unwrap();
        assert!(!reader.holds("service-99", 1), "a new guard holds nothing");
    }

    #[test]
    fn a_lease_that_was_found_once_is_read_and_renewed_without_a_search() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = page_of_a_hundred(&path);
        let reader = LeasePage::open(&path).unwrap();
        assert!(reader.holds("service-99", 1));

        // A search would end at the first slot now.
        guard.file.write_all_at(&[0; SLOT_BYTES], 0).unwrap();
        guard.set("service-99", PageLease { epoch: 2, ..LASTING }).unwrap();
        assert!(reader.holds("service-99", 2) && !reader.holds("service-98", 1));
    }

    #[test]
    fn a_full_page_refuses_another_lease() {
        let dir = tempfile::tempdir().unwrap();
        let guard = LeasePage::create(&dir.path().join("leases")).unwrap();
        for slot in 0..SLOTS_MAX {
            guard.write(slot, &format!("service-{slot}"), LASTING).unwrap();
        }
        assert!(guard.set("one-more", LASTING).is_err());
    }

    #[test]
    fn a_reader_waits_for_a_guard_that_was_interrupted_in_the_middle_of_a_write() {
        let dir = tempfile::tempdir().unwrap();
        let guard = LeasePage::create(&dir.path().join("leases")).unwrap();
        let held = PageLease { epoch: 3, until_ns: u64::MAX };
        guard.set("mail", held).unwrap();
        guard.file.write_all_at(&[9], (NAME_BYTES + 8) as u64).unwrap();

        let mut waited = Duration::ZERO;
        let read = guard.read_verified(0, &EMPTY_SLOT, |delay: Duration| {
            waited += delay;
            if waited >= Duration::from_millis(15) {
                guard.write(0, "mail", held).unwrap();
            }
        });
        assert_eq!(decode(&read.unwrap().unwrap()), ("mail".as_bytes(), held));
    }

    #[test]
    fn damaged_bytes_are_never_read_as_a_lease() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("leases");
        let guard = LeasePage::create(&path).unwrap();
        guard.set("mail", PageLease { epoch: 3, until_ns: u64::MAX }).unwrap();
        assert!(guard.holds("mail", 3));

        // The damage is in the lease's deadline, which would still be far away.
        guard.file.write_all_at(&[9], (NAME_BYTES + 8) as u64).unwrap();
        assert!(!guard.holds("mail", 3));
        assert!(!guard.holds("mail", 3), "damaged bytes are not remembered as verified");
    }
}

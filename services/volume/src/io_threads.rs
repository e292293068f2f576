//! Carries out the protocol's operations on the local image. Stores go to the page cache at once. Everything that waits
//! for the disk runs on threads of its own and is answered with an event.

use super::image::Image;
use super::image::direct_read::is_full_disk;
use super::scrub_progress;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use thermidor_model::scrub::ScrubRecord;
use thermidor_replication::{ChunkHashes, Chunks, LocalEffect, LocalEvent};

/// The longest queue of a thread; the protocol has only a few jobs outstanding.
const JOBS_MAX: usize = 256;

/// After so many bytes without a flush the disk begins to write them, while more arrive.
const WRITE_OUT_BYTES: u64 = 8 << 20;

/// A job for one of the threads.
type Job = Box<dyn FnOnce(&Image) + Send>;

/// An image, and the threads that wait for its disk.
#[derive(Debug)]
pub struct Disk {
    image: Arc<Image>,
    /// The queues for `fdatasync`, for marks and headers, for hashing, and for the search for bit rot, in this order.
    queues: Vec<SyncSender<Job>>,
    threads: Vec<JoinHandle<()>>,
    /// The message of the first error, for the header.
    first_error: Arc<Mutex<String>>,
    /// Whether a write failed because the disk was full.
    full: Arc<AtomicBool>,
    headers: Headers,
    /// Bytes stored since the disk last began to write.
    unwritten: Arc<AtomicU64>,
    /// The file with the progress of the search for bit rot.
    progress: PathBuf,
}

/// The primary's side of a comparison. The thread that hashes fills it before it compares.
#[derive(Debug, Default)]
pub struct LocalHashes(Arc<Mutex<BTreeMap<u64, io::Result<ChunkHashes>>>>);

/// Orders the writes of the image's header. Two threads write it, and an older header must not overwrite a newer one.
#[derive(Debug, Default)]
struct Headers {
    issued: AtomicU64,
    written: Arc<Mutex<u64>>,
}

impl Headers {
    /// Returns a function that writes the current header, unless a newer one was written meanwhile.
    fn writer(&self) -> impl FnOnce(&Image, &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> + use<> {
        let stamp = self.issued.fetch_add(1, Ordering::Relaxed) + 1;
        let written = self.written.clone();
        move |image, write| {
            let mut newest = written.lock();
            if stamp > *newest {
                *newest = stamp;
                write()
            } else {
                // The newer header must be as durable as this one would have been.
                image.sync()
            }
        }
    }
}

const SYNC_QUEUE: usize = 0;
const MARK_QUEUE: usize = 1;
const HASH_QUEUE: usize = 2;
const SCRUB_QUEUE: usize = 3;

/// The message for a full disk.
pub(super) const DISK_FULL_MESSAGE: &str =
    "the disk is full: free some space, and this replica resumes automatically";

/// The message for an error of the disk.
pub(super) fn error_text(error: &io::Error) -> String {
    format!("the disk failed: {error}")
}

/// The protocol's event for an error of the disk.
pub(super) fn failure_event(error: &io::Error) -> LocalEvent {
    LocalEvent::Failed { error: error_text(error) }
}

/// The event for a failed write or sync. If the disk is full, the image is as after a crash. Marks and headers may
/// fail for that reason too, on file systems that write everything to a new place.
fn failed_write(error: &io::Error) -> LocalEvent {
    if is_full_disk(error) {
        LocalEvent::Full { error: DISK_FULL_MESSAGE.into() }
    } else {
        failure_event(error)
    }
}

fn run_jobs(image: &Image, jobs: &Receiver<Job>) {
    while let Ok(job) = jobs.recv() {
        job(image);
    }
}

impl Disk {
    /// Starts the threads for an image; the progress of the search for bit rot is stored in `progress`.
    pub fn start(image: Arc<Image>, progress: PathBuf) -> io::Result<Self> {
        let mut disk = Self {
            image: image.clone(),
            queues: vec![],
            threads: vec![],
            first_error: Arc::default(),
            full: Arc::default(),
            headers: Headers::default(),
            unwritten: Arc::default(),
            progress,
        };

        for name in ["volume-sync", "volume-mark", "volume-hash", "volume-scrub"] {
            let (queue, jobs) = sync_channel(JOBS_MAX);
            let image = image.clone();
            let thread =
                std::thread::Builder::new().name(name.into()).spawn(move || run_jobs(&image, &jobs))?;
            disk.queues.push(queue);
            disk.threads.push(thread);
        }

        // Scrubbing gets the lowest CPU priority, from which its disk priority follows.
        disk.queue(SCRUB_QUEUE, |_| {
            if let Err(e) = rustix::process::setpriority_process(None, 19) {
                tracing::debug!(error = %e, "can't lower the priority of the search for bit rot");
            }
        });
        Ok(disk)
    }

    pub fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// The message of the first error, or an empty string if there was none.
    pub fn error_text(&self) -> String {
        self.first_error.lock().clone()
    }

    /// Sets the reason for giving up the image, unless an error already did.
    pub fn set_failure(&self, reason: &str) {
        let mut first_error = self.first_error.lock();
        if first_error.is_empty() {
            *first_error = reason.to_string();
        }
    }

    /// Whether a write failed because the disk was full. The image is then as after a crash and must be opened again.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Carries out an effect. Returns the result if it is available at once; otherwise passes it to `respond` later.
    pub fn execute(
        &self,
        effect: LocalEffect,
        payload: &Bytes,
        respond: impl FnOnce(LocalEvent) + Send + 'static,
    ) -> Option<LocalEvent> {
        let fail = self.failure_recorder();
        let first_error = self.error_text();

        match effect {
            LocalEffect::Store { id, op } => {
                let stored = self.image.store(&op, payload);
                self.write_out_if_due(payload.len() as u64);
                return Some(stored.map_or_else(fail, |()| LocalEvent::Stored { id }));
            }
            LocalEffect::Sync { id, header } => {
                let writer = self.headers.writer();
                let unwritten = self.unwritten.clone();
                self.queue(SYNC_QUEUE, move |image| {
                    unwritten.store(0, Ordering::Relaxed);
                    let written =
                        writer(image, &mut || image.update_without_sync(|h| h.image = header.clone()));
                    let synced = written.and_then(|()| image.sync());
                    respond(synced.map_or_else(fail, |()| LocalEvent::Synced { id }));
                });
            }
            LocalEffect::Mark { mut mark, ahead, unmark, mut note, forget } => {
                self.queue(MARK_QUEUE, move |image| {
                    let (accepted, declined): (Vec<u64>, Vec<u64>) =
                        ahead.into_iter().partition(|extent| image.is_unused(*extent));
                    mark.extend(&accepted);
                    note.extend(&accepted);
                    let done = image.mark_and_set_dirty(&mark, &unmark, &note, &forget);
                    respond(done.map_or_else(fail, |()| LocalEvent::Marked { declined }));
                })
            }
            LocalEffect::SaveHeader { header, note } => {
                let writer = self.headers.writer();
                self.queue(MARK_QUEUE, move |image| {
                    let mut save = || {
                        if header.torn {
                            image.invalidate_checksums()?;
                        }
                        image.save(&header, &first_error)
                    };
                    let done = image.set_dirty(&note, &[]).and_then(|()| writer(image, &mut save));
                    respond(done.map_or_else(fail, |()| LocalEvent::HeaderSaved));
                });
            }
            LocalEffect::Scrub { id, extent } => self.queue(SCRUB_QUEUE, move |image| {
                let found = image.scrub_extent(extent);
                respond(LocalEvent::Scrubbed { id, found, holes_after: image.holes_after(extent) });
            }),
            LocalEffect::StoreChecksum { extent, hash } => self.queue(MARK_QUEUE, move |image| {
                // Without a checksum, the search for bit rot only has less evidence.
                if let Err(e) = image.store_checksum(extent, &hash) {
                    tracing::warn!(extent, error = %e, "can't store the checksum of an extent");
                }
            }),
            LocalEffect::SetCopy { extent, is_copy } => {
                return self.image.set_copy(extent, is_copy).err().map(fail);
            }
            LocalEffect::Note(record) => {
                let progress = self.progress.clone();
                self.queue(SCRUB_QUEUE, move |_| scrub_progress::save(&progress, &record));
            }
        }
        None
    }

    /// Returns a function that records the error of a write, and converts it to the protocol's event.
    fn failure_recorder(&self) -> impl FnOnce(io::Error) -> LocalEvent + use<> {
        let first_error = self.first_error.clone();
        let full = self.full.clone();
        move |e| {
            let event = failed_write(&e);
            if let LocalEvent::Failed { error } = &event {
                let mut first_error = first_error.lock();
                if first_error.is_empty() {
                    first_error.clone_from(error);
                }
            } else if first_error.lock().is_empty() {
                // After a failure, the write that records it gets the same error.
                full.store(true, Ordering::Release);
            }
            event
        }
    }

    /// Lets the disk begin to write a long stream. Otherwise the time of the stream and that of its flush would add up.
    fn write_out_if_due(&self, stored_bytes: u64) {
        let before = self.unwritten.fetch_add(stored_bytes, Ordering::Relaxed);
        if before < WRITE_OUT_BYTES && before + stored_bytes >= WRITE_OUT_BYTES {
            let unwritten = self.unwritten.clone();
            self.queue(SYNC_QUEUE, move |image| {
                unwritten.store(0, Ordering::Relaxed);
                image.begin_to_write_out();
            });
        }
    }

    /// Hashes the chunks of these extents.
    pub fn hash(
        &self,
        extents: Vec<u64>,
        respond: impl FnOnce(io::Result<Vec<(u64, ChunkHashes)>>) + Send + 'static,
    ) {
        self.queue(HASH_QUEUE, move |image| {
            let hashes =
                extents.into_iter().map(|extent| image.hash_for_resync(extent).map(|hash| (extent, hash)));
            respond(hashes.collect());
        });
    }

    /// Begins to hash the extents that a replica was asked for, so that both sides work at the same time.
    pub fn begin_comparison(&self, extents: Vec<u64>) -> LocalHashes {
        let hashes = LocalHashes::default();
        let results = hashes.0.clone();
        self.queue(HASH_QUEUE, move |image| {
            results.lock().extend(extents.into_iter().map(|extent| (extent, image.hash_to_compare(extent))));
        });
        hashes
    }

    /// Finds the chunks in which extents of the image differ from a replica's, by their hashes.
    pub fn compare(
        &self,
        ours: LocalHashes,
        theirs: Vec<(u64, ChunkHashes)>,
        respond: impl FnOnce(BTreeMap<u64, Chunks>) + Send + 'static,
    ) {
        self.queue(HASH_QUEUE, move |image| {
            let mut ours = std::mem::take(&mut *ours.0.lock());
            let differing = theirs.iter().map(|(extent, theirs)| match ours.remove(extent) {
                Some(ours) => (*extent, image.differing_chunks(*extent, ours, theirs)),
                None => (*extent, Chunks::ALL),
            });
            respond(differing.collect());
        });
    }

    /// Reads an extent from the disk, past the page cache.
    pub fn read_extent(&self, extent: u64, respond: impl FnOnce(io::Result<Vec<u8>>) + Send + 'static) {
        self.queue(SCRUB_QUEUE, move |image| respond(image.extent_from_disk(extent)));
    }

    /// The progress of the search for bit rot, whichever primary made it.
    pub fn progress(&self) -> ScrubRecord {
        scrub_progress::load(&self.progress)
    }

    fn queue(&self, queue: usize, job: impl FnOnce(&Image) + Send + 'static) {
        // The threads live as long as `self`, so this fails only if one of them panicked.
        if self.queues[queue].send(Box::new(job)).is_err() {
            tracing::error!("a disk thread of the volume ended unexpectedly");
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.queues.clear();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a disk thread of the volume panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use thermidor_model::scrub::{ChecksumState, ExtentScan};
    use thermidor_model::{ReplicaId, VolumeName};
    use thermidor_replication::{ImageHeader, Op, OpKind};

    #[test]
    fn stores_are_acknowledged_before_the_disk_operations_finish() {
        let dir = tempfile::tempdir().unwrap();
        let name = VolumeName::new("mail").unwrap();
        let image = Image::create(&dir.path().join("image"), &name, ReplicaId(1), 1 << 20).unwrap();
        let disk = Disk::start(Arc::new(image), dir.path().join("scrub")).unwrap();
        let (sender, receiver) = channel();

        let op = Op { kind: OpKind::Write, offset: 0, len: 2 };
        let store = |op| disk.execute(LocalEffect::Store { id: 7, op }, &Bytes::from_static(b"ab"), |_| {});
        assert_eq!(store(op), Some(LocalEvent::Stored { id: 7 }));

        let header = ImageHeader { promised: 4, ..ImageHeader::new(name, ReplicaId(1), 1 << 20) };
        for effect in [
            LocalEffect::Sync { id: 8, header: header.clone() },
            LocalEffect::Mark { mark: vec![0], ahead: vec![], unmark: vec![], note: vec![0], forget: vec![] },
            LocalEffect::SaveHeader { header, note: vec![] },
        ] {
            let sender = sender.clone();
            let later = disk.execute(effect, &Bytes::new(), move |event| sender.send(event).unwrap());
            assert_eq!(later, None);
        }
        drop(sender);
        let answers: Vec<_> = receiver.iter().take(3).collect();
        for respond in
            [LocalEvent::Synced { id: 8 }, LocalEvent::Marked { declined: vec![] }, LocalEvent::HeaderSaved]
        {
            assert!(answers.contains(&respond), "{respond:?} in {answers:?}");
        }
        assert_eq!(disk.image().state().header.promised, 4);

        let outside = store(Op { offset: 1 << 20, ..op });
        assert!(matches!(outside, Some(LocalEvent::Failed { .. })));
        assert!(disk.error_text().contains("outside of the device"));

        let (sender, receiver) = channel();
        disk.hash(vec![0], move |hashes| sender.send(hashes.unwrap()).unwrap());
        let mut bytes = vec![0; 1 << 20];
        bytes[..2].copy_from_slice(b"ab");
        let hashes = receiver.recv().unwrap();

        let (sender, receiver) = channel();
        for (requested, expected) in [(vec![0], Chunks::NONE), (vec![], Chunks::ALL)] {
            let ours = disk.begin_comparison(requested);
            let sender = sender.clone();
            disk.compare(ours, hashes.clone(), move |differing| sender.send(differing).unwrap());
            assert_eq!(receiver.recv().unwrap(), BTreeMap::from([(0, expected)]));
        }

        let (sender, receiver) = channel();
        let scrub = LocalEffect::Scrub { id: 9, extent: 0 };
        disk.execute(scrub, &Bytes::new(), move |event| sender.send(event).unwrap());
        let hash = Some(*blake3::hash(&bytes).as_bytes());
        let found = ExtentScan { hash, checksum: ChecksumState::Absent, is_copy: false };
        assert_eq!(receiver.recv().unwrap(), LocalEvent::Scrubbed { id: 9, found, holes_after: 0 });

        let record = ScrubRecord { pass: 3, ..ScrubRecord::default() };
        disk.execute(LocalEffect::Note(record.clone()), &Bytes::new(), |_| {});
        let (sender, receiver) = channel();
        disk.read_extent(0, move |read| sender.send(read.unwrap()).unwrap());
        assert_eq!(receiver.recv().unwrap(), bytes);
        assert_eq!(disk.progress(), record);
    }

    /// Asks for extents to be marked ahead of a write to extent 0, and returns the answer.
    fn mark_ahead(disk: &Disk, ahead: Vec<u64>) -> LocalEvent {
        let (sender, receiver) = channel();
        let mark = LocalEffect::Mark { mark: vec![0], ahead, unmark: vec![], note: vec![0], forget: vec![] };
        disk.execute(mark, &Bytes::new(), move |event| sender.send(event).unwrap());
        receiver.recv().unwrap()
    }

    #[test]
    fn only_holes_are_marked_and_noted_ahead_and_they_stay_holes() {
        let dir = tempfile::tempdir().unwrap();
        let name = VolumeName::new("mail").unwrap();
        let image = Image::create(&dir.path().join("image"), &name, ReplicaId(1), 5 << 20).unwrap();
        for extent in [0, 1, 2] {
            image.store(&Op { kind: OpKind::Write, offset: extent << 20, len: 2 }, b"ab").unwrap();
        }
        for extent in [0, 1, 3] {
            image.store_checksum(extent, &image.scrub_extent(extent).hash.unwrap()).unwrap();
        }
        let disk = Disk::start(Arc::new(image), dir.path().join("scrub")).unwrap();

        assert_eq!(mark_ahead(&disk, vec![1, 2, 3, 4]), LocalEvent::Marked { declined: vec![1, 2] });

        let image = disk.image();
        assert_eq!(image.marked(), [0, 3, 4].into());
        assert_eq!(image.dirty_extents(), [0, 3, 4].into());
        let is_whole = [0, 1, 2, 3].map(|extent| image.scrub_extent(extent).checksum == ChecksumState::Whole);
        assert_eq!(is_whole, [false, true, false, false]);
        assert_eq!(image.data_in(3 << 20, 2 << 20).unwrap(), None);
    }

    #[test]
    fn data_that_has_become_a_hole_keeps_the_checksum_that_convicts_it() {
        let dir = tempfile::tempdir().unwrap();
        let name = VolumeName::new("mail").unwrap();
        let image = Image::create(&dir.path().join("image"), &name, ReplicaId(1), 2 << 20).unwrap();
        image.store_checksum(1, blake3::hash(&vec![7; 1 << 20]).as_bytes()).unwrap();
        let disk = Disk::start(Arc::new(image), dir.path().join("scrub")).unwrap();

        assert_eq!(mark_ahead(&disk, vec![1]), LocalEvent::Marked { declined: vec![1] });

        let image = disk.image();
        assert_eq!(image.scrub_extent(1).checksum, ChecksumState::Broken);
        assert_eq!(image.marked(), [0].into());
        assert_eq!(image.dirty_extents(), [0].into());
    }

    #[test]
    fn an_older_header_does_not_undo_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        let name = VolumeName::new("mail").unwrap();
        let image = Image::create(&dir.path().join("image"), &name, ReplicaId(1), 1 << 20).unwrap();
        let headers = Headers::default();
        let older = headers.writer();
        let newer = headers.writer();

        let promise = |epoch| image.update(|h| h.image.promised = epoch);
        newer(&image, &mut || promise(5)).unwrap();
        older(&image, &mut || promise(4)).unwrap();
        assert_eq!(image.state().header.promised, 5);
        headers.writer()(&image, &mut || promise(6)).unwrap();
        assert_eq!(image.state().header.promised, 6);
    }

    #[test]
    fn a_disk_is_full_and_not_failed_whether_a_write_or_a_sync_notices() {
        use crate::image::direct_read::sync_error;
        let full = LocalEvent::Full { error: DISK_FULL_MESSAGE.into() };
        let no_space = || std::fs::write("/dev/full", "x").unwrap_err();
        assert_eq!(failed_write(&no_space()), full);
        assert_eq!(failed_write(&sync_error(no_space())), full);
        assert_ne!(
            sync_error(no_space()).kind(),
            io::ErrorKind::StorageFull,
            "a snapshot would repeat the change"
        );
        assert!(matches!(failed_write(&sync_error(rustix::io::Errno::IO.into())), LocalEvent::Failed { .. }));
    }
}

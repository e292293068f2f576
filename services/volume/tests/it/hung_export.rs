//! An export whose disk hangs in a read. Needs root.

use parking_lot::Mutex;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use thermidor_host::mountinfo;
use thermidor_volume::device::{Device, Done, Fault};
use thermidor_volume::{fuse_export, loop_device};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A device whose read announces itself, and then waits for the lock.
struct Hanging {
    reading: mpsc::Sender<()>,
    hang: Mutex<()>,
}

impl Device for Hanging {
    fn size_bytes(&self) -> u64 {
        4096
    }

    fn read(&self, _: &mut [u8], _: u64) -> Result<(), Fault> {
        self.reading.send(()).unwrap();
        drop(self.hang.lock());
        Err(Fault::Failed)
    }

    fn write(&self, _: &[u8], _: u64, done: Done) {
        done(Err(Fault::Failed));
    }

    fn punch(&self, _: u64, _: u64, done: Done) {
        done(Err(Fault::Failed));
    }

    fn flush(&self, done: Done) {
        done(Ok(()));
    }
}

#[test]
fn an_export_that_was_cut_off_is_removed_while_a_read_hangs() {
    let point = tempfile::tempdir().unwrap();
    let (reading, read) = mpsc::channel();
    let device = Arc::new(Hanging { reading, hang: Mutex::new(()) });
    let export = fuse_export::serve(device.clone(), point.path(), "hanging").unwrap();
    let minor = mountinfo::mount_at(point.path()).unwrap().unwrap().minor;

    let _hanging = device.hang.lock();
    let file = point.path().join(fuse_export::FILE);
    let reader = std::thread::spawn(move || std::fs::read(file));
    read.recv_timeout(TIMEOUT).unwrap();
    loop_device::abort(point.path(), minor).unwrap();
    assert!(reader.join().unwrap().is_err());

    mountinfo::unmount_all(point.path(), true).unwrap();
    let (removing, removed) = mpsc::channel();
    std::thread::spawn(move || {
        drop(export);
        removing.send(()).unwrap();
    });
    assert_eq!(removed.recv_timeout(TIMEOUT), Ok(()));
}

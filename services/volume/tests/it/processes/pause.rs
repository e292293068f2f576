//! While a lease is paused, reads and writes wait. They succeed if it is renewed, and fail if it ends.

use super::SIZE;
use crate::home::Home;
use crate::home::letters::{assert_has_letters, deliver};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;
use thermidor_model::telemetry::ReplicaState;

/// A pause that is longer than the watchdog tolerates a lease that has ended.
const PAUSE: Duration = Duration::from_secs(4);

/// Pauses radiator 1, and returns a write and a read that have waited for the whole pause.
fn hold_requests(home: &Home, mount: &Path) -> [JoinHandle<io::Result<()>>; 2] {
    let device = File::open(home.radiators[&1].paths.exported()).unwrap();
    home.pause_lease(1);
    let mount = mount.to_owned();
    let requests = [
        spawn(move || deliver(&mount, 3..4)),
        // Nothing has read this part yet, so it is in no cache.
        spawn(move || device.read_exact_at(&mut [0; 4096], SIZE / 4 * 3)),
    ];
    sleep(PAUSE);

    assert_eq!(requests.each_ref().map(JoinHandle::is_finished), [false, false], "{}", home.describe());
    let status = home.status(1);
    assert_eq!((status.state, status.fenced), (ReplicaState::Active, None));
    let activity = home.wait(home.radiators[&1].control.activity()).unwrap();
    assert!(activity.longest_wait < PAUSE / 2, "the pause looks like a stall: {activity:?}");
    requests
}

#[test]
fn requests_wait_during_a_pause_and_succeed_when_the_lease_is_renewed() {
    let home = Home::new(124, 3, SIZE);
    let mount = home.attach(1).unwrap();
    home.until_in_sync(&[1, 2, 3]);
    deliver(&mount, 0..3).unwrap();
    let before = home.record();

    let requests = hold_requests(&home, &mount);
    home.grant(1, before.epoch);

    requests.into_iter().for_each(|request| request.join().unwrap().unwrap());
    assert_has_letters(&mount, 0..4);
    assert_eq!(home.record(), before);
}

#[test]
fn requests_that_wait_in_a_pause_fail_when_the_lease_ends() {
    let home = Home::new(125, 1, SIZE);
    let mount = home.attach(1).unwrap();
    deliver(&mount, 0..3).unwrap();

    let requests = hold_requests(&home, &mount);
    home.end_lease(1);

    assert_eq!(requests.map(|request| request.join().unwrap().is_err()), [true, true]);
    home.until("the device is taken away", || home.status(1).state != ReplicaState::Active);
    home.assert_device_gone(1);
    assert_has_letters(&home.attach(1).unwrap(), 0..3);
}

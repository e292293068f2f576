//! A replica that has nothing to do.

use super::{MIB, SIZE, own_memory_kib};
use crate::home::Home;
use rustix::fs::{Advice, fadvise};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_model::telemetry::ReplicaState;
use thermidor_volume::control::{AWAIT_TIMEOUT, Connection, VolumeControl};

/// Returns how often each thread of a process has gone to sleep.
fn sleeps(pid: rustix::process::Pid) -> BTreeMap<PathBuf, u64> {
    let of = |thread: PathBuf| {
        // The thread may have ended meanwhile.
        let status = std::fs::read_to_string(thread.join("status")).ok()?;
        let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap();
        Some((thread, count.trim().parse::<u64>().unwrap()))
    };
    let threads = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())).unwrap();
    threads.map(|thread| thread.unwrap().path()).filter_map(of).collect()
}

#[test]
fn an_idle_volume_sleeps_and_a_secondary_still_reports_the_loss_of_its_primary() {
    let home = Home::with_real_timeout(123, 2, SIZE, &[]);
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);

    // The scrub's first pass is slow. A requested pass replaces it.
    let pass = home.wait(home.radiators[&1].control.check()).unwrap();
    home.until("the pass has ended", || home.status(1).scrub.is_some_and(|s| s.pass >= pass && !s.running));

    let control = &home.radiators[&2].control;
    // A new file system still writes now and then.
    for (node, most_per_s) in [(1, 15.0), (2, 9.0)] {
        home.until("the process wakes for little but a ping a second", || {
            let seen = home.status(2);
            let began = Instant::now();
            let before = sleeps(home.pid(node));
            let waited = home.wait(async {
                tokio::time::timeout(
                    AWAIT_TIMEOUT * 3 / 4,
                    control.wait_for_change(&seen, &mut Connection::default()),
                )
                .await
            });

            let after = sleeps(home.pid(node));
            let woken: u64 =
                after.iter().map(|(thread, count)| count - before.get(thread).unwrap_or(&0)).sum();
            let per_s = woken as f64 / began.elapsed().as_secs_f64();
            eprintln!("{node} wakes {per_s:.1} times a second");
            waited.is_err() && seen.state == ReplicaState::Following && per_s <= most_per_s
        });
    }

    let seen = home.status(2);
    home.wait(async {
        let mut connection = Connection::default();
        let first = control.wait_for_change(&seen, &mut connection).await.unwrap();
        // This client could not connect, so it must use the open connection.
        let astray = VolumeControl::new(Path::new("/nonexistent"), "box".parse().unwrap());
        assert_eq!(astray.wait_for_change(&first, &mut connection).await.unwrap().pid, seen.pid);
    });

    // The secondary reports the loss of its primary at once.
    home.until("it follows", || home.status(2).state == ReplicaState::Following);
    let seen = home.status(2);
    let mut connection = Connection::default();
    let kill = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        home.signal(1, Signal::KILL);
    };

    let began = Instant::now();
    let (changed, ()) =
        home.wait(async { tokio::join!(control.wait_for_change(&seen, &mut connection), kill) });
    assert_eq!((seen.state, changed.unwrap().state), (ReplicaState::Following, ReplicaState::Waiting));
    assert!(began.elapsed() < AWAIT_TIMEOUT, "the change was not announced: the wait ran out");
}

#[test]
fn an_idle_volume_gives_back_the_memory_of_its_requests() {
    let home = Home::new(175, 2, 4 * SIZE);
    let at_start_kib = own_memory_kib(home.pid(1));
    let path = home.attach(1).unwrap().join("film");
    home.until_in_sync(&[1, 2]);

    for mib in [8, 80] {
        std::fs::write(&path, vec![7; (mib * MIB) as usize]).unwrap();
        let file = File::open(&path).unwrap();
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        std::fs::read(&path).unwrap();

        // Each of the four threads of the FUSE library keeps the pages of its largest request.
        for (node, most_kib) in [(1, 7 * 1024), (2, 1024)] {
            let more_kib = || own_memory_kib(home.pid(node)).saturating_sub(at_start_kib);
            home.until("the process is small again", || more_kib() <= most_kib);
            println!(
                "after {mib} MiB, {node} has {} KiB more than the {at_start_kib} at its start",
                more_kib()
            );
        }
    }
}

//! A replica that has nothing to do.

use super::SIZE;
use crate::home::Home;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_model::telemetry::ReplicaState;
use thermidor_volume::control::AWAIT_MAX;

/// How often each thread of a process has gone to sleep.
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
fn an_idle_secondary_sleeps_and_still_reports_the_loss_of_its_primary() {
    const PING_EVERY: Duration = Duration::from_millis(100);
    let home = Home::with_real_timeout(123, 2, SIZE, &[]);
    home.attach(1).unwrap();
    home.until_in_sync(&[1, 2]);
    // The first pass of the search for bit rot is slow. One that is asked for replaces it.
    let pass = home.wait(home.radiators[&1].control.check()).unwrap();
    home.until("the pass has ended", || home.status(1).scrub.is_some_and(|s| s.pass >= pass && !s.running));
    let control = &home.radiators[&2].control;
    // A new file system still writes now and then.
    home.until("the secondary wakes for little but pings", || {
        let seen = home.status(2);
        let (began, before) = (Instant::now(), sleeps(home.pid(2)));
        let waited =
            home.wait(async { tokio::time::timeout(AWAIT_MAX * 3 / 4, control.changed(&seen)).await });
        let after = sleeps(home.pid(2));
        let woken: u64 = after.iter().map(|(thread, count)| count - before.get(thread).unwrap_or(&0)).sum();
        let pings = began.elapsed().div_duration_f64(PING_EVERY) as u64;
        eprintln!("woken {woken} times during {pings} pings");
        waited.is_err() && seen.state == ReplicaState::Following && woken <= 3 * pings
    });
    let seen = home.status(2);
    let kill = async {
        tokio::time::sleep(PING_EVERY).await;
        home.signal(1, Signal::KILL);
    };
    let began = Instant::now();
    let (changed, ()) = home.wait(async { tokio::join!(control.changed(&seen), kill) });
    assert_eq!((seen.state, changed.unwrap().state), (ReplicaState::Following, ReplicaState::Waiting));
    assert!(began.elapsed() < AWAIT_MAX, "the change was not announced: the wait ran out");
}

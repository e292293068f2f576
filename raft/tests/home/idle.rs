//! How much an idle home writes to its disks, and how often it wakes. The test counts all writes and threads of its
//! process.

use crate::harness::*;
use std::time::{Duration, Instant};
use thermidor_raft::Node;

/// Bytes that this process has written to disks so far.
fn written_bytes() -> u64 {
    let io = std::fs::read_to_string("/proc/self/io").unwrap();
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
}

/// How often each member's thread of consensus has gone to sleep so far.
fn sleeps() -> Vec<u64> {
    let threads = std::fs::read_dir("/proc/self/task").unwrap();
    // A thread may end meanwhile.
    let statuses =
        threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("status")).ok());
    let count = |status: String| -> u64 {
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))
            .unwrap()
            .trim()
            .parse()
            .unwrap()
    };
    statuses.filter(|status| status.starts_with("Name:\tconsensus\n")).map(count).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_home_writes_almost_nothing_and_sleeps_between_heartbeats() {
    // nextest gives each test a process of its own, and `cargo test` does not.
    if std::env::var_os("NEXTEST").is_none() {
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        return assert!(alone.arg("idle::").env("NEXTEST", "1").status().unwrap().success());
    }

    let machines = three(None).await;
    let nodes: Vec<&Node> = machines.iter().map(|m| &m.node).collect();
    let busy = written_bytes();
    assert!(busy > 0, "it was founded on a disk whose writes are counted");
    wait_for_same_states(&nodes).await;
    tokio::time::sleep(Duration::from_millis(500)).await;

    let commits: Vec<u64> = nodes.iter().map(|n| n.log_commits()).collect();
    let before = written_bytes();
    let slept = sleeps();
    let begun = Instant::now();
    tokio::time::sleep(Duration::from_secs(3)).await;

    let bytes_a_second = (written_bytes() - before) as f64 / begun.elapsed().as_secs_f64();
    let woken: Vec<u64> = sleeps().iter().zip(&slept).map(|(now, then)| now - then).collect();
    let heartbeats = begun.elapsed().as_millis() as u64 / timing().heartbeat_ms;

    assert_eq!(woken.len(), 3);
    assert!(woken.iter().any(|times| *times < 4 * heartbeats), "{woken:?} times for {heartbeats} heartbeats");
    let after: Vec<u64> = nodes.iter().map(|n| n.log_commits()).collect();
    assert_eq!(commits, after, "no heartbeat is written");
    assert!(bytes_a_second < 10_000.0, "{bytes_a_second} bytes a second");
    assert!(leader(&nodes).await.silent_ms().len() == 2);
    shut_down_all(machines).await;
}

//! The leader is killed during puts: each acknowledged put must then be readable from every member.

use super::home::{HomeConnection, MEMBERS, RaftHome};
use super::load::{LastValues, value};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, bail, ensure};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_model::Outcome;
use thermidor_raft::ProposeError;

const CALLERS: usize = 32;
/// Connections, shared by all callers.
const CONNECTIONS: usize = 8;

/// The delay between two puts of a caller. Each key is used once, so this limits the keys to read afterwards.
const PUT_DELAY: Duration = Duration::from_millis(40);
/// How long the callers run before the leader is killed.
const KILL_DELAY: Duration = Duration::from_secs(2);
/// How long the callers run in all.
const LOAD_DURATION: Duration = Duration::from_secs(6);

/// The results of all callers.
#[derive(Default)]
struct Tally {
    acknowledged: LastValues,
    /// Puts with an unknown outcome: they may be stored or not.
    unknown: usize,
    longest_gap: Duration,
}

/// Kills the leader during puts and starts it again; returns the acknowledged puts that are missing.
pub async fn kill_the_leader(environment: &BenchEnvironment, home: &mut RaftHome) -> Result<Vec<String>> {
    let connections = home.connect(CONNECTIONS)?;
    let end = Instant::now() + LOAD_DURATION;
    let tasks: Vec<_> = (0..CALLERS)
        .map(|caller| tokio::spawn(call(connections[caller % connections.len()].clone(), caller, end)))
        .collect();

    tokio::time::sleep(KILL_DELAY).await;
    let leader = home.leader()?;
    home.kill9(leader)?;

    let mut tally = Tally::default();
    for task in tasks {
        let caller_tally = task.await??;
        tally.acknowledged.extend(caller_tally.acknowledged);
        tally.unknown += caller_tally.unknown;
        tally.longest_gap = tally.longest_gap.max(caller_tally.longest_gap);
    }

    let next = home.leader()?;
    ensure!(next != leader, "{} was killed and leads", MEMBERS[leader]);
    home.start(leader)?;
    ensure!(tally.acknowledged.len() > CALLERS, "hardly anything was acknowledged");
    environment.log(format!(
        "leader killed amid {} puts: {} unknown, longest gap {} ms",
        tally.acknowledged.len(),
        tally.unknown,
        tally.longest_gap.as_millis()
    ));

    let mut lost = Vec::new();
    for (index, name) in MEMBERS.iter().enumerate() {
        let differing = home.differing(index, &tally.acknowledged).context("read back")?;
        lost.extend(differing.into_iter().map(|key| format!("{key} on {name}")));
    }
    Ok(lost)
}

async fn call(connection: Arc<HomeConnection>, caller: usize, end: Instant) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut last = Instant::now();
    let mut number = (caller as u64) << 32;
    while Instant::now() < end {
        number += 1;
        let key = format!("lost/{number}");
        let value = value(number);
        match connection.propose(key.clone(), &value).await {
            Ok(Outcome::Done) => {
                tally.longest_gap = tally.longest_gap.max(last.elapsed());
                last = Instant::now();
                tally.acknowledged.insert(key, vec![value]);
            }
            Ok(outcome) => bail!("a put was refused: {outcome:?}"),
            Err(ProposeError::Unknown(_)) => tally.unknown += 1,
            // The put was certainly not stored.
            Err(ProposeError::NoLeader(_)) => {}
            Err(e) => return Err(e).context("a put while the leader is killed"),
        }
        tokio::time::sleep(PUT_DELAY).await;
    }
    Ok(tally)
}

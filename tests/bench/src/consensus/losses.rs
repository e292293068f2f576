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
/// Pause between two puts of a caller. Each key is used once, so this limits the number of keys to read afterwards.
const PAUSE: Duration = Duration::from_millis(40);
/// How long the callers run before the leader is killed.
const BEFORE: Duration = Duration::from_secs(2);
/// How long the callers run in all.
const TIME: Duration = Duration::from_secs(6);

/// The results of all callers.
#[derive(Default)]
struct Tally {
    acknowledged: LastValues,
    /// Puts with an unknown outcome: they may be stored or not.
    unknown: usize,
    longest_gap: Duration,
}

/// Kills the leader during puts and starts it again; returns the acknowledged puts that are missing.
pub async fn kill_the_leader(ground: &BenchEnvironment, home: &mut RaftHome) -> Result<Vec<String>> {
    let connections = home.connect(CONNECTIONS)?;
    let end = Instant::now() + TIME;
    let tasks: Vec<_> = (0..CALLERS)
        .map(|caller| tokio::spawn(call(connections[caller % connections.len()].clone(), caller, end)))
        .collect();
    tokio::time::sleep(BEFORE).await;
    let leader = home.leader()?;
    home.kill9(leader)?;
    let mut account = Tally::default();
    for task in tasks {
        let of_one = task.await??;
        account.acknowledged.extend(of_one.acknowledged);
        account.unknown += of_one.unknown;
        account.longest_gap = account.longest_gap.max(of_one.longest_gap);
    }
    let next = home.leader()?;
    ensure!(next != leader, "{} was killed and leads", MEMBERS[leader]);
    home.start(leader)?;
    ensure!(account.acknowledged.len() > CALLERS, "hardly anything was acknowledged");
    ground.log(format!(
        "leader killed amid {} puts: {} unknown, longest gap {} ms",
        account.acknowledged.len(),
        account.unknown,
        account.longest_gap.as_millis()
    ));
    let mut lost = Vec::new();
    for (index, name) in MEMBERS.iter().enumerate() {
        let differing = home.differing(index, &account.acknowledged).context("read back")?;
        lost.extend(differing.into_iter().map(|key| format!("{key} on {name}")));
    }
    Ok(lost)
}

async fn call(connection: Arc<HomeConnection>, caller: usize, end: Instant) -> Result<Tally> {
    let mut account = Tally::default();
    let mut last = Instant::now();
    let mut number = (caller as u64) << 32;
    while Instant::now() < end {
        number += 1;
        let key = format!("lost/{number}");
        let value = value(number);
        match connection.propose(key.clone(), &value).await {
            Ok(Outcome::Done) => {
                account.longest_gap = account.longest_gap.max(last.elapsed());
                last = Instant::now();
                account.acknowledged.insert(key, vec![value]);
            }
            Ok(outcome) => bail!("a put was refused: {outcome:?}"),
            Err(ProposeError::Unknown(_)) => account.unknown += 1,
            // Certainly not stored.
            Err(ProposeError::NoLeader(_)) => {}
            Err(e) => return Err(e).context("a put while the leader is killed"),
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(account)
}

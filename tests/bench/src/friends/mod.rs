//! `friends`: the vault's memory during many uploads, and the time to recover a lost home.

mod crowd;
mod mail;
mod recovery;

use super::figures::{Bound, Figure, quantile};
use super::vault::{self, Vault};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result};

pub const GROUP: Group = Group {
    name: "friends",
    about: "the memory of a friend's vault during many uploads; the recovery of a home",
    figures: &["vault_rss", "recovery_seconds"],
    chosen_by: None,
    run: measure,
};

/// How many homes are recovered; `THERMIDOR_BENCH_RUNS` overrides it.
const RECOVERIES: usize = 1;

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let rss = vault::runtime()?.block_on(crowd::peak_memory(&Vault::start(dir.path())?))?;
    environment.log(format!("{} uploads at once: the vault took {rss:.1} MiB at most", crowd::UPLOADS));

    let recoveries =
        recovery::measure(environment, thermidor_tests::setting("THERMIDOR_BENCH_RUNS", RECOVERIES)?)?;
    Ok(vec![
        Figure::new("vault_rss", "MiB", rss, vec![rss]).with_goal(Bound::AtMost(vault::MEMORY_MAX_MIB)),
        Figure::new("recovery_seconds", "s", quantile(&recoveries, 0.5), recoveries),
    ])
}

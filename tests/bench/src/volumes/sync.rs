//! `sync`: the first sync of a new replica and the resync of one that returns, compared with `dd` over the same link.

use super::home::{NODES, STANDBY, VolumeHome, address};
use super::link::{GIGABIT_MB_PER_S, GigabitLimit, time_dd};
use super::machine::{self, Orders};
use super::random_data::RandomData;
use super::rounds::{compared, in_turn, rounds};
use crate::figures::{Bound, Figure};
use crate::group::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "sync",
    about: "the first sync and the resync of a replica, compared with dd over the same link",
    figures: &["sync_first", "sync_again", "sync_first_gigabit", "sync_again_gigabit"],
    chosen_by: Some("THERMIDOR_BENCH_SYNC"),
    run: measure,
};

#[derive(Debug, Clone, Copy)]
struct SyncCase {
    /// The replica is new. Otherwise it returns after all the data was overwritten.
    is_first: bool,
    is_gigabit: bool,
}

/// What each figure measures.
const CASES: [SyncCase; 4] = [
    SyncCase { is_first: true, is_gigabit: false },
    SyncCase { is_first: false, is_gigabit: false },
    SyncCase { is_first: true, is_gigabit: true },
    SyncCase { is_first: false, is_gigabit: true },
];

/// The size of the data; `THERMIDOR_BENCH_MIB` overrides it.
const DATA_MIB: u64 = 512;
/// Less would be resent from the active's memory of recent writes.
const DATA_MIN_MIB: u64 = 64;
/// In a much smaller volume, ext4 has blocks of 1 KiB, in which the data would not be recognised.
const VOLUME_MIN_MIB: u64 = 1024;

/// MB/s in each round.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SyncRates {
    ours: Vec<f64>,
    dd: Vec<f64>,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let report: BTreeMap<String, SyncRates> = machine::measure(environment, GROUP.name, &wanted, false)?;
    let mut figures = Vec::new();
    for name in wanted {
        let rates = report.get(name).with_context(|| format!("{name} was not measured"))?;
        let figure = compared(name, "MB/s", &rates.ours, "dd through socat", &rates.dd)?;
        figures.push(figure.with_goal(Bound::RatioAtLeast(0.8)));
    }
    Ok(figures)
}

/// The measurement on the lab's machine.
pub(super) fn run(orders: &Orders) -> Result<BTreeMap<String, SyncRates>> {
    let mib = setting("THERMIDOR_BENCH_MIB", DATA_MIB)?;
    ensure!(mib >= DATA_MIN_MIB, "THERMIDOR_BENCH_MIB must be at least {DATA_MIN_MIB}");

    let wanted = orders.wanted();
    let mut sides = SyncSides::make(&orders.dir, mib)?;
    let mut report: BTreeMap<String, SyncRates> = BTreeMap::new();
    for round in rounds()? {
        for (name, case) in GROUP.figures.iter().copied().zip(CASES).filter(|(name, _)| wanted.contains(name))
        {
            let rates = report.entry(name.to_owned()).or_default();
            let (ours, dd) = sides.one_round(case, round).context(name)?;
            println!("  round {round}, {name}: {ours:.0} MB/s, dd {dd:.0} MB/s");
            rates.ours.push(ours);
            rates.dd.push(dd);
        }
    }
    Ok(report)
}

/// A volume with the data in one file, and the two files of `dd`.
struct SyncSides {
    home: VolumeHome,
    in_volume: PathBuf,
    dd_from: PathBuf,
    dd_to: PathBuf,
    mib: u64,
    seed: u64,
    data: RandomData,
}

impl SyncSides {
    fn make(dir: &Path, mib: u64) -> Result<Self> {
        // The lab removes volumes from that folder at its end.
        let home =
            VolumeHome::start(dir, NODES.map(|_| dir.join("volumes")), (2 * mib).max(VOLUME_MIN_MIB) << 20)?;
        let in_volume = home.promote(1, None)?.join("data");
        home.until_in_sync()?;
        let dd_from = dir.join("dd-from");
        let dd_to = dir.join("dd-to");
        let data = RandomData::write(0, mib, &[in_volume.as_path(), dd_from.as_path(), dd_to.as_path()])?;
        Ok(Self { home, in_volume, dd_from, dd_to, mib, seed: 0, data })
    }

    /// Returns our rate and that of `dd`, in MB/s.
    fn one_round(&mut self, case: SyncCase, round: usize) -> Result<(f64, f64)> {
        self.home.until_in_sync()?;
        self.home.lose(STANDBY)?;
        if case.is_first {
            self.home.replace_replica(STANDBY)?;
            std::fs::remove_file(&self.dd_to).context("remove the copy of dd")?;
        } else {
            self.seed += 1;
            self.data =
                RandomData::write(self.seed, self.mib, &[self.in_volume.as_path(), self.dd_from.as_path()])?;
        }

        let _limit = case.is_gigabit.then(|| GigabitLimit::to(address(STANDBY))).transpose()?;
        let mut ours = Duration::ZERO;
        let mut dd = Duration::ZERO;
        for is_ours in in_turn(round, [true, false]) {
            if is_ours {
                ours = self.home.time_sync(STANDBY)?;
                self.data.check_in(&self.home.image(STANDBY)?)?;
            } else {
                dd = time_dd(&self.dd_from, address(STANDBY), &self.dd_to)?;
                self.data.check_in(&self.dd_to)?;
            }
        }

        self.home.check_running()?;
        let rate = |time: Duration| (self.mib << 20) as f64 / 1e6 / time.as_secs_f64();
        let ours = rate(ours);
        let dd = rate(dd);
        let is_possible = !case.is_gigabit || ours.max(dd) < 1.05 * GIGABIT_MB_PER_S;
        ensure!(is_possible, "{ours:.0} MB/s, and {dd:.0} MB/s of dd: that is more than the link carries");
        Ok((ours, dd))
    }
}

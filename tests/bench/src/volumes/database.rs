//! `database`: PostgreSQL under pgbench, with its data on a replicated volume, on GlusterFS and in a plain folder.

use super::gluster::Gluster;
use super::machine::{self, Orders};
use super::postgres::Postgres;
use super::report::{Storage, figure_of_sides};
use super::rounds::{in_turn, rounds};
use super::sides::Sides;
use crate::figures::{Bound, Figure};
use crate::group::{BenchEnvironment, Group};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "database",
    about: "PostgreSQL on a volume of three replicas, compared with GlusterFS and a folder on equal disks",
    figures: &["database_tps_1", "database_tps_16"],
    chosen_by: None,
    run: measure,
};

/// The number of clients for each figure.
const CLIENTS: [u32; 2] = [1, 16];
const SIDES: [Storage; 3] = [Storage::Directory, Storage::Volume, Storage::Gluster];
/// How long each run of pgbench takes; `THERMIDOR_BENCH_SECONDS` overrides it.
const TIME_S: u32 = 3;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct DatabaseReport {
    gluster: String,
    /// Transactions/s in each round, for each number of clients.
    rates: [BTreeMap<Storage, Vec<f64>>; 2],
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    environment.log(Postgres::version()?);
    let report: DatabaseReport = machine::measure(environment, GROUP.name, GROUP.figures, false)?;
    let mut figures = Vec::new();
    for (name, rates) in GROUP.figures.iter().copied().zip(&report.rates) {
        let figure = figure_of_sides(name, "1/s", &report.gluster, |side| {
            rates.get(&side).map(Vec::as_slice).unwrap_or_default()
        })?;
        figures.push(figure.with_goal(Bound::RatioAtLeast(1.0)));
    }
    Ok(figures)
}

/// The measurement on the lab's machine.
pub(super) fn run(orders: &Orders) -> Result<DatabaseReport> {
    let seconds = setting("THERMIDOR_BENCH_SECONDS", TIME_S)?;
    let mut report = DatabaseReport { gluster: Gluster::name()?, ..DatabaseReport::default() };
    let mut sides = Sides::make(&orders.dir, orders.address)?;

    let mut servers = BTreeMap::new();
    for side in SIDES {
        println!("  filling a database on {side:?}");
        let socket_dir = orders.dir.join(format!("postgres-{side:?}"));
        let server = Postgres::start(
            &sides.dir(side).join("postgres"),
            &socket_dir,
            &socket_dir.with_extension("log"),
        );
        servers.insert(side, server.with_context(|| format!("PostgreSQL on {side:?}"))?);
    }

    for round in rounds()? {
        for (clients, rates) in CLIENTS.into_iter().zip(&mut report.rates) {
            let mut line = format!("round {round}, {clients:>2} clients:");
            for side in in_turn(round, SIDES) {
                let server = servers.get_mut(&side).context("a side has no server")?;
                let rate =
                    server.pgbench(clients, seconds).with_context(|| format!("pgbench on {side:?}"))?;
                line.push_str(&format!(" {side:?} {rate:.0}/s"));
                rates.entry(side).or_default().push(rate);
            }
            println!("  {line}");
            sides.check_replicas()?;
        }
    }

    for (side, server) in &servers {
        server.check().with_context(|| format!("the database on {side:?}"))?;
    }
    Ok(report)
}

//! `consensus`: puts of 256 bytes to a home of three and to three etcd members, alternately on the same disk.

mod etcd;
mod etcd_client;
pub(super) mod home;
mod load;
mod losses;

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use etcd::Etcd;
use home::RaftHome;
use load::Measured;
use std::time::Duration;

pub const GROUP: Group = Group {
    name: "consensus",
    about: "durable puts of 256 bytes, compared with etcd",
    figures: &[
        "put_latency_p50",
        "put_latency_p99",
        "put_throughput_1",
        "put_throughput_10",
        "put_throughput_100",
        "put_throughput_1000",
    ],
    chosen_by: None,
    run: measure,
};

/// Numbers of parallel callers, and the figure's name for each.
const LOADS: [(usize, &str); 4] = [
    (1, "put_throughput_1"),
    (10, "put_throughput_10"),
    (100, "put_throughput_100"),
    (1000, "put_throughput_1000"),
];
/// How often each load runs on both sides; `THERMIDOR_BENCH_ROUNDS` overrides it.
const ROUNDS: usize = 5;
/// The most connections that callers share; the same for both sides.
const CONNECTIONS_MAX: usize = 10;

/// How long a load runs before it is measured.
const WARM_UP: Duration = Duration::from_millis(1000);
/// How long a load is measured.
const LOAD_DURATION: Duration = Duration::from_secs(4);

/// Both sides' measurements of one load, one for each round.
#[derive(Default)]
struct Rounds {
    ours: Vec<Measured>,
    theirs: Vec<Measured>,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let mut home = RaftHome::form(&environment.thermidor, dir.path())?;
    let mut etcd = Etcd::start(&dir.path().join("etcd"))?;
    let version = etcd.version()?;
    ensure!(version.starts_with("3.4."), "the anchor is etcd 3.4, and this is {version}");

    let rounds = thermidor_tests::setting("THERMIDOR_BENCH_ROUNDS", ROUNDS)?;
    environment.log(format!("a home of three and etcd {version} of three; {rounds} rounds"));
    let mut all: [Rounds; 4] = Default::default();
    for round in 0..rounds {
        for ((callers, _), both) in LOADS.into_iter().zip(&mut all) {
            // Each run uses its own range of numbers for its values.
            let first = (round as u64) << 48;
            let connections = callers.min(CONNECTIONS_MAX);
            let mut run_ours = || runtime.block_on(in_home(&mut home, callers, connections, first));
            let mut run_theirs = || runtime.block_on(in_etcd(&mut etcd, callers, connections, first));
            let (ours, theirs) = if round.is_multiple_of(2) {
                (run_ours()?, run_theirs()?)
            } else {
                let theirs = run_theirs()?;
                (run_ours()?, theirs)
            };

            environment.log(format!(
                "round {}, {callers:>4} callers: {:>6.0} puts/s, etcd {:>6.0}; p50 {:>6.2} ms, etcd {:>6.2}",
                round + 1,
                ours.per_second,
                theirs.per_second,
                quantile(&ours.latencies_ms, 0.5),
                quantile(&theirs.latencies_ms, 0.5),
            ));
            both.ours.push(ours);
            both.theirs.push(theirs);
        }
    }

    let lost = runtime.block_on(losses::kill_the_leader(environment, &mut home))?;
    ensure!(lost.is_empty(), "{} acknowledged puts are lost, such as {:?}", lost.len(), lost[0]);
    Ok(figures(&all))
}

/// Runs one load on the home, and reads the values from both followers.
async fn in_home(home: &mut RaftHome, callers: usize, connections: usize, first: u64) -> Result<Measured> {
    let clients = home.connect(connections)?;
    let measured = load::run(&clients, callers, first, WARM_UP, LOAD_DURATION).await?;
    home.check_running()?;

    let leader = home.leader()?;
    for index in (0..home::MEMBERS.len()).filter(|index| *index != leader) {
        let differing = home.differing(index, &measured.last)?;
        ensure!(differing.is_empty(), "not read back from {}: {differing:?}", home::MEMBERS[index]);
    }
    Ok(measured)
}

/// Runs one load on etcd, and reads the values from a follower.
async fn in_etcd(etcd: &mut Etcd, callers: usize, connections: usize, first: u64) -> Result<Measured> {
    let clients = etcd.connect(connections).await?;
    let measured = load::run(&clients, callers, first, WARM_UP, LOAD_DURATION).await?;
    etcd.check_running()?;

    let other = etcd.connect_to_follower().await?;
    for (key, values) in &measured.last {
        let read = other.read(key).await?.with_context(|| format!("not in etcd: {key}"))?;
        ensure!(values.iter().any(|value| read == value[..]), "not read back from etcd: {key}");
    }
    Ok(measured)
}

fn figures(all: &[Rounds; 4]) -> Vec<Figure> {
    const ANCHOR: &str = "etcd 3.4";
    let latency = |name, share| {
        let of_rounds = |side: &[Measured]| -> Vec<f64> {
            side.iter().map(|measured| quantile(&measured.latencies_ms, share)).collect()
        };
        let ours = of_rounds(&all[0].ours);
        let theirs = of_rounds(&all[0].theirs);
        Figure::new(name, "ms", quantile(&ours, 0.5), ours)
            .with_baseline(ANCHOR, quantile(&theirs, 0.5), theirs)
            .with_goal(Bound::RatioAtMost(1.0))
    };

    let rate = |side: &[Measured]| side.iter().map(|measured| measured.per_second).collect::<Vec<f64>>();
    let throughput = LOADS.iter().zip(all).map(|((callers, name), both)| {
        let ours = rate(&both.ours);
        let theirs = rate(&both.theirs);
        let figure = Figure::new(name, "1/s", quantile(&ours, 0.5), ours.clone()).with_baseline(
            ANCHOR,
            quantile(&theirs, 0.5),
            theirs,
        );
        if *callers >= 100 { figure.with_goal(Bound::RatioAtLeast(3.0)) } else { figure }
    });

    [latency("put_latency_p50", 0.5), latency("put_latency_p99", 0.99)]
        .into_iter()
        .chain(throughput)
        .collect()
}

//! `ingress`: the ingress and HAProxy in turn, in front of one backend on loopback; and the ingress at rest.

mod backend;
mod load;
mod proxies;

use super::consensus::home::RaftHome;
use super::figures::{Bound, Figure, quantile};
use super::footprint::threads::ThreadCounts;
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, anyhow, ensure};
use backend::{BackendClient, BackendServer, SMALL};
use proxies::{BACKEND_PORT, HAPROXY_PORT, INGRESS_PORT, Ingresses, STANDBY_PORT};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;

pub const GROUP: Group = Group {
    name: "ingress",
    about: "downloads, new connections and small requests, compared with HAProxy",
    figures: &[
        "ingress_streams_1",
        "ingress_streams_8",
        "ingress_connections",
        "ingress_added_latency",
        "tunnel_streams_1",
        "tunnel_streams_8",
        "tunnel_connections",
        "tunnel_added_latency",
        "ingress_idle_cpu",
        "ingress_idle_wakeups",
    ],
    chosen_by: None,
    run: measure,
};

/// How often each load runs on each side; `THERMIDOR_BENCH_ROUNDS` overrides it.
const ROUNDS: usize = 5;
/// Sessions that are open and silent while the ingress rests, and the time of one round of that.
const SILENT_SESSIONS: usize = 20;
const IDLE_TIME: Duration = Duration::from_secs(2);

struct ProxyLoad {
    /// The names of its figures: at the active radiator, and through a tunnel.
    names: [&'static str; 2],
    unit: &'static str,
    run: fn(u16) -> Result<f64>,
    /// Whether the value without a proxy is subtracted.
    is_added: bool,
    aim: Bound,
}

const LOADS: [ProxyLoad; 4] = [
    ProxyLoad {
        names: ["ingress_streams_1", "tunnel_streams_1"],
        unit: "Gbit/s",
        run: |port| load::gbit_per_second(port, 1),
        is_added: false,
        aim: Bound::RatioAtLeast(1.0),
    },
    ProxyLoad {
        names: ["ingress_streams_8", "tunnel_streams_8"],
        unit: "Gbit/s",
        run: |port| load::gbit_per_second(port, 8),
        is_added: false,
        aim: Bound::RatioAtLeast(1.0),
    },
    ProxyLoad {
        names: ["ingress_connections", "tunnel_connections"],
        unit: "1/s",
        run: load::connections_per_second,
        is_added: false,
        aim: Bound::RatioAtLeast(1.0),
    },
    ProxyLoad {
        names: ["ingress_added_latency", "tunnel_added_latency"],
        unit: "µs",
        run: load::round_trip_us,
        is_added: true,
        aim: Bound::RatioAtMost(1.2),
    },
];

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    // Only that thread, and what it starts, is in the new network.
    let measured = std::thread::scope(|scope| scope.spawn(|| measure_in_own_network(environment)).join());
    measured.map_err(|_| anyhow!("the measurement panicked"))?
}

/// Moves this thread into a network with only loopback, and without TIME_WAIT: closed connections would use up the
/// ports within seconds, and slow down whoever is measured next.
fn leave_the_network() -> Result<()> {
    #[allow(deprecated, reason = "its replacement is unsafe because of flags that are not used here")]
    let left = rustix::thread::unshare(rustix::thread::UnshareFlags::NEWNET);
    left.context("make a network namespace, which takes root")?;
    let up = Command::new("ip").args(["link", "set", "lo", "up"]).status().context("start ip")?;
    ensure!(up.success(), "`ip link set lo up` failed");
    fs::write("/proc/sys/net/ipv4/tcp_max_tw_buckets", "0").context("switch TIME_WAIT off")
}

fn measure_in_own_network(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    leave_the_network()?;
    let rounds = thermidor_tests::setting("THERMIDOR_BENCH_ROUNDS", ROUNDS)?;
    ensure!(rounds > 0, "THERMIDOR_BENCH_ROUNDS must be at least 1");

    let dir = tempfile::tempdir_in(&environment.scratch).context("make a folder")?;
    let run = tempfile::tempdir_in("/dev/shm").context("make a folder in memory")?;
    // Only the members' identities are needed, so their daemons end here.
    let home = RaftHome::form(&environment.thermidor, dir.path())?;
    let paths_of =
        |index: usize| Paths { data: home.data(index).to_owned(), run: run.path().join(index.to_string()) };
    let active = paths_of(0);
    let standby = paths_of(1);
    drop(home);

    let _backend = BackendServer::start(BACKEND_PORT)?;
    let ingresses = Ingresses::start(&environment.thermidor, active, standby)?;
    let idle = at_rest(ingresses.id(), rounds)?;
    let _standby = ingresses.start_standby()?;
    let _haproxy = proxies::start_haproxy(dir.path())?;
    let haproxy = proxies::haproxy_name()?;

    let mut figures = Vec::new();
    for load in &LOADS {
        figures.extend(compare(environment, load, rounds, &haproxy).context(load.names[0])?);
    }
    figures.extend(idle);
    Ok(figures)
}

fn median(name: &'static str, unit: &'static str, samples: Vec<f64>) -> Figure {
    Figure::new(name, unit, quantile(&samples, 0.5), samples)
}

fn compare(
    environment: &BenchEnvironment,
    load: &ProxyLoad,
    rounds: usize,
    haproxy: &str,
) -> Result<[Figure; 2]> {
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut tunnelled = Vec::new();
    for round in 0..rounds {
        let direct = (load.run)(BACKEND_PORT)?;
        let mut sides =
            [(INGRESS_PORT, &mut ours), (HAPROXY_PORT, &mut theirs), (STANDBY_PORT, &mut tunnelled)];
        sides.swap(0, round % 2);
        for (port, samples) in sides {
            samples.push((load.run)(port)? - if load.is_added { direct } else { 0.0 });
        }

        environment.log(format!(
            "{}, round {}: {:.1} {}, HAProxy {:.1}, tunnel {:.1}; without a proxy {direct:.1}",
            load.names[0],
            round + 1,
            ours[round],
            load.unit,
            theirs[round],
            tunnelled[round],
        ));
    }

    let local = median(load.names[0], load.unit, ours).with_baseline(haproxy, quantile(&theirs, 0.5), theirs);
    Ok([local.with_goal(load.aim), median(load.names[1], load.unit, tunnelled)])
}

/// What the ingress takes while its sessions are silent.
fn at_rest(pid: u32, rounds: usize) -> Result<[Figure; 2]> {
    let mut sessions: Vec<BackendClient> =
        (0..SILENT_SESSIONS).map(|_| BackendClient::connect(INGRESS_PORT)).collect::<Result<_>>()?;
    sessions.iter_mut().try_for_each(|session| session.fetch(SMALL))?;

    let mut percent = Vec::new();
    let mut wakeups = Vec::new();
    let mut threads = ThreadCounts::default();
    for _ in 0..rounds {
        let began = Instant::now();
        let before = threads.read(pid)?;
        std::thread::sleep(IDLE_TIME);
        let after = threads.read(pid)?;
        let seconds = began.elapsed().as_secs_f64();
        percent.push((after.cpu_ns - before.cpu_ns) as f64 / 1e9 / seconds * 100.0);
        wakeups.push((after.wakeups - before.wakeups) as f64 / seconds);
    }

    sessions.iter_mut().try_for_each(|session| session.fetch(SMALL)).context("a silent session was ended")?;
    Ok([median("ingress_idle_cpu", "%", percent), median("ingress_idle_wakeups", "1/s", wakeups)])
}

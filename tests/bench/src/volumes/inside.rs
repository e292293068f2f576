//! The measurement of the group `volumes` on the lab's machine: each workload on all sides in turn, then the failovers.

use super::gluster::Gluster;
use super::machine::Orders;
use super::report::{Report, Storage, TAKEOVER};
use super::rounds::{in_turn, rounds};
use super::sides::Sides;
use super::workloads::DiskWorkload;
use super::{failover, fio, load, postfix};
use crate::footprint::usage::{TICKS, field, ticks};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::time::{Duration, Instant};
use thermidor_tests::setting;

/// How often the active process is killed; `THERMIDOR_BENCH_RUNS` overrides it.
const RUNS: usize = 20;
/// How long fio writes blocks of 4 KiB; `THERMIDOR_BENCH_SECONDS` overrides it.
const FIO_S: NonZeroU64 = NonZeroU64::new(2).unwrap();
/// Measured network round trips.
const ROUND_TRIPS: usize = 2000;

/// The file that stays for all rounds and is overwritten.
const OVERWRITTEN: &str = "overwritten";
/// The file of a workload that makes its own.
const NEW: &str = "new";

/// Measures the wanted figures.
pub fn run(orders: &Orders) -> Result<Report> {
    let log = |text: &str| println!("  {text}");
    let wanted = orders.wanted();
    let workloads = DiskWorkload::needed_for(&wanted);
    let time = Duration::from_secs(setting("THERMIDOR_BENCH_SECONDS", FIO_S)?.get());
    let mut report = Report { round_trip_ms: round_trips()?, gluster: Gluster::name()?, ..Report::default() };

    let mut sides = Sides::make(&orders.dir, orders.address)?;
    if workloads.contains(&DiskWorkload::Overwrite) || workloads.contains(&DiskWorkload::Overwrite32) {
        for side in Storage::ALL {
            prepare_overwrites(&sides, side)?;
        }
    }

    for round in rounds()? {
        for &workload in &workloads {
            let mut line = format!("round {round}, {workload:?}:");
            for side in in_turn(round, Storage::ALL) {
                let values = one_turn(&sides, side, workload, time, &mut report)
                    .with_context(|| format!("{workload:?} on {side:?}"))?;
                line.push_str(&format!(" {side:?} {:.0}", values[0]));
                for (measure, value) in workload.measures().iter().zip(values) {
                    report.add(*measure, side, value);
                }
            }
            log(&line);
            sides.check_replicas()?;
        }
    }

    report.rss_mib = sides.home.pids().into_iter().map(peak_memory_mib).collect::<Result<_>>()?;
    if wanted.contains(&TAKEOVER) {
        let mount = sides.dir(Storage::Volume);
        let runs = setting("THERMIDOR_BENCH_RUNS", RUNS)?;
        report.failovers = failover::run(&mut sides.home, mount, runs, &log)?;
    }
    Ok(report)
}

/// Writes every block of the file, so that no side allocates later, and reads it into empty caches.
fn prepare_overwrites(sides: &Sides, side: Storage) -> Result<()> {
    let file = sides.dir(side).join(OVERWRITTEN);
    fio::seq_write(&file)?;
    sides.drop_from_cache(side, OVERWRITTEN)?;
    fio::seq_read(&file)?;
    Ok(())
}

/// Runs a workload on one side, and returns the values of its measures.
fn one_turn(
    sides: &Sides,
    side: Storage,
    workload: DiskWorkload,
    time: Duration,
    report: &mut Report,
) -> Result<Vec<f64>> {
    let dir = sides.dir(side);
    let overwritten = dir.join(OVERWRITTEN);
    let new = dir.join(NEW);
    Ok(match workload {
        DiskWorkload::Sequence => {
            let before = processor_time(&sides.home.pids())?;
            fio::seq_write(&new)?;
            if side == Storage::Volume {
                report.cpu_s_per_gb.push((processor_time(&sides.home.pids())? - before) / fio::gigabytes());
            }
            sides.drop_from_cache(side, NEW)?;
            let read = fio::seq_read(&new)?;
            fs::remove_file(&new).context("remove fio's file")?;
            vec![read]
        }
        DiskWorkload::Overwrite => {
            let random = fio::random(&overwritten, 1, time)?;
            vec![random.iops, random.sync_p50_ms, random.sync_p99_ms]
        }
        DiskWorkload::Overwrite32 => vec![fio::random(&overwritten, 32, time)?.iops],
        DiskWorkload::Append => {
            let appends = fio::append(&new, time)?;
            fs::remove_file(&new).context("remove fio's file")?;
            vec![appends.sync_p99_ms]
        }
        DiskWorkload::Mail => vec![load::mail(&dir)?],
        DiskWorkload::SmallFiles => vec![load::small_files(&dir)?],
        DiskWorkload::Postfix => vec![postfix::accepted_per_second(&dir)?],
    })
}

/// The processor time of these processes, in seconds.
fn processor_time(pids: &[u32]) -> Result<f64> {
    let ticks_of = |pid: &u32| -> Result<u64> { ticks(&fs::read_to_string(format!("/proc/{pid}/stat"))?) };
    Ok(pids.iter().map(ticks_of).sum::<Result<u64>>()? as f64 / TICKS)
}

fn peak_memory_mib(pid: u32) -> Result<f64> {
    Ok(field(&fs::read_to_string(format!("/proc/{pid}/status"))?, "VmHWM")? as f64 / 1024.0)
}

/// Times round trips over loopback in milliseconds, with 4 KiB sent and one byte returned.
fn round_trips() -> Result<Vec<f64>> {
    let listener = TcpListener::bind("127.0.0.1:0").context("listen")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    for end in [&near, &far] {
        end.set_nodelay(true)?;
    }

    let echo = std::thread::spawn(move || {
        let mut bytes = [0; 4096];
        while far.read_exact(&mut bytes).is_ok() && far.write_all(&[1]).is_ok() {}
    });

    let mut samples = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        near.write_all(&[0; 4096])?;
        near.read_exact(&mut [0])?;
        samples.push(began.elapsed().as_secs_f64() * 1000.0);
    }

    drop(near);
    ensure!(echo.join().is_ok(), "the other end of the round trips failed");
    Ok(samples)
}

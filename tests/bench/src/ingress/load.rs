//! What the clients do at a port: download, connect again and again, or send small requests.

use super::backend::{BackendClient, SMALL};
use crate::figures::quantile;
use anyhow::{Result, anyhow};
use std::time::{Duration, Instant};

/// How long a load runs before it is measured.
const WARM_UP: Duration = Duration::from_millis(200);
/// How long a load is measured.
const LOAD_DURATION: Duration = Duration::from_secs(1);

/// The length of a large response.
const LARGE_BYTES: usize = 32 << 20;
/// Clients that connect side by side.
const CONNECTING_CLIENTS: usize = 16;
/// Connections that share the time of the small requests, one after another: the processors on which the kernel puts
/// a connection's threads decide much of its latency.
const LATENCY_CONNECTIONS: u32 = 10;

/// Repeats `work` for about that long, and returns how often it was done.
fn repeat(span: Duration, mut work: impl FnMut() -> Result<()>) -> Result<u32> {
    let began = Instant::now();
    let mut count = 0;
    while began.elapsed() < span {
        work()?;
        count += 1;
    }
    Ok(count)
}

/// How often a second so many clients together do their work.
fn rate<W: FnMut() -> Result<()>>(clients: usize, begin: impl Fn() -> Result<W> + Sync) -> Result<f64> {
    let run_for = |span: Duration| -> Result<f64> {
        let began = Instant::now();
        let counts: Result<Vec<u32>> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..clients).map(|_| scope.spawn(|| repeat(span, begin()?))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
                .collect()
        });
        Ok(f64::from(counts?.iter().sum::<u32>()) / began.elapsed().as_secs_f64())
    };

    run_for(WARM_UP)?;
    run_for(LOAD_DURATION)
}

/// Gbit/s of so many downloads together.
pub fn gbit_per_second(port: u16, streams: usize) -> Result<f64> {
    let responses = rate(streams, || {
        let mut client = BackendClient::connect(port)?;
        Ok(move || client.fetch(LARGE_BYTES))
    })?;
    Ok(responses * LARGE_BYTES as f64 * 8.0 / 1e9)
}

/// Connections a second, each with one small request, and closed at both ends.
pub fn connections_per_second(port: u16) -> Result<f64> {
    rate(CONNECTING_CLIENTS, || {
        Ok(move || {
            let mut client = BackendClient::connect(port)?;
            client.fetch(SMALL)?;
            client.finish()
        })
    })
}

/// The median time of a small request on an open connection, in microseconds.
pub fn round_trip_us(port: u16) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..LATENCY_CONNECTIONS {
        let mut client = BackendClient::connect(port)?;
        repeat(WARM_UP / LATENCY_CONNECTIONS, || client.fetch(SMALL))?;
        repeat(LOAD_DURATION / LATENCY_CONNECTIONS, || {
            let began = Instant::now();
            client.fetch(SMALL)?;
            times.push(began.elapsed().as_secs_f64() * 1e6);
            Ok(())
        })?;
        client.finish()?;
    }
    Ok(quantile(&times, 0.5))
}

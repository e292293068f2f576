//! Filler on this machine's processors: measured against wanted power, and what it does to a busy service.

use super::siblings::SiblingGroup;
use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, anyhow, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_heat::sensor::PowerMeter;
use thermidor_lab::client::load::Session;
use thermidor_lab::client::record::{self, Record};
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Radiator, home_images};
use thermidor_tests::{options, setting};

/// How long all steps are measured together; `THERMIDOR_BENCH_HEAT_S` overrides it.
const HEAT_S: u64 = 600;
/// The steps, as shares of the full power.
const SHARES: [f64; 5] = [0.2, 0.4, 0.6, 0.8, 1.0];
/// The time from a change until the power counts.
const SETTLE_DELAY: Duration = Duration::from_secs(10);
/// How long the service is measured without filler, at most.
const BASELINE_DURATION_MAX: Duration = Duration::from_secs(30);

/// The full power of a machine without energy counters.
const NOMINAL_W: f64 = 100.0;
const FULL_LOAD_DURATION: Duration = Duration::from_secs(3);

/// A service is not throttled during its start.
const START_DELAY: Duration = Duration::from_secs(35);

const RADIATOR: &str = "salon";
/// How often a client requests the service's [`LINES`] lines.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const LINES: usize = 500;

/// What makes the heat.
pub struct Work {
    /// Its entry in `filler:`.
    entry: &'static str,
    /// Its entry in `services:`, if it has one.
    service: &'static str,
    /// The names of the figures for the power's error, the service's median latency, and its 99th percentile.
    pub figures: [&'static str; 3],
}

/// A container that keeps all cores busy, and plain load.
pub const WORKS: [Work; 2] = [
    Work {
        entry: "batch",
        service: "  batch:\n    image: thermidor/record:1\n    heat: elastic\n    \
                  command: [ perl, -e, \"fork or last for 2 .. `nproc`; 1 while 1\" ]\n",
        figures: ["filler_power_error", "filler_latency", "filler_latency_p99"],
    },
    Work { entry: "load", service: "", figures: ["load_power_error", "load_latency", "load_latency_p99"] },
];

pub fn measure(environment: &BenchEnvironment, work: &Work) -> Result<Vec<Figure>> {
    let step = Duration::from_secs(setting("THERMIDOR_BENCH_HEAT_S", HEAT_S)?) / SHARES.len() as u32;
    ensure!(step >= Duration::from_secs(1), "THERMIDOR_BENCH_HEAT_S must be at least {}", SHARES.len());
    let full_w = full_power()?;

    let lab = Lab::new(&format!("bench-heat-{}", std::process::id()), &[RADIATOR], options(&home_images())?)?;
    lab.engines_ready()?;
    let mut home = Home::new(lab, RADIATOR);
    home.create_and_apply("maison", RADIATOR, &yaml(full_w, None), "record")?;
    let radiator = home.lab.radiator(RADIATOR)?;
    let service = SocketAddr::from((radiator.address(), 7000));
    radiator.on_network(|| write_lines(service))??;
    let _siblings = SiblingGroup::enter(radiator)?;

    let without_ms = measure_latencies(radiator, service, step.min(BASELINE_DURATION_MAX))?;
    if !work.service.is_empty() {
        home.apply(&yaml(full_w, Some((work, full_w))))?;
        std::thread::sleep(START_DELAY);
    }

    let mut errors = Vec::new();
    let mut with_ms = Vec::new();
    for share in SHARES {
        let wanted_w = share * full_w;
        home.apply(&yaml(full_w, Some((work, wanted_w))))?;
        measure_latencies(radiator, service, SETTLE_DELAY)?;
        let (measured_w, latencies_ms) = power_during(full_w, || measure_latencies(radiator, service, step))?;

        let median_ms = quantile(&latencies_ms, 0.5);
        environment
            .log(format!("{wanted_w:.1} W wanted, {measured_w:.1} W measured; answers in {median_ms:.2} ms"));
        environment.log(format!("99 of 100 answers within {:.2} ms", quantile(&latencies_ms, 0.99)));
        errors.push(100.0 * (measured_w / wanted_w - 1.0).abs());
        with_ms.extend(latencies_ms);
    }

    let latency = |name, share| {
        Figure::new(name, "ms", quantile(&with_ms, share), with_ms.clone()).with_baseline(
            "without filler",
            quantile(&without_ms, share),
            without_ms.clone(),
        )
    };
    let [error, median, p99] = work.figures;
    Ok(vec![
        Figure::new(error, "%", quantile(&errors, 1.0), errors).with_goal(Bound::AtMost(5.0)),
        latency(median, 0.5).with_goal(Bound::RatioAtMost(1.1)),
        latency(p99, 0.99),
    ])
}

/// The room stays cold, so the radiator wants as much as its limit allows. Its sensor is not a simulated one, so its
/// meter counts the whole machine.
fn yaml(full_w: f64, heating: Option<(&Work, f64)>) -> String {
    let filler = heating.map_or_else(String::new, |(work, _)| format!("filler: [ {} ]\n", work.entry));
    let (batch, limit_w) = heating.map_or(("", full_w), |(work, limit_w)| (work.service, limit_w));
    format!(
        "home: maison\n{filler}radiators:\n  {RADIATOR}: {{ heats: room, power: {full_w:.2}, limit: {limit_w:.2}, \
         sensor: {{ command: {{ run: [ echo, \"10\" ] }} }}, comfort: {{ target: 25 }} }}\n\
         services:\n{batch}  record:\n    image: thermidor/record:1\n    ports: [ \"7000:7000\" ]\n    \
         volumes: [ \"record:/data\" ]\nvolumes:\n  record: {{ size: 64m }}\n"
    )
}

/// The machine's mean power while something is done.
fn power_during<T>(declared_w: f64, act: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let mut meter = PowerMeter::of_this_machine();
    meter.sample(declared_w, Instant::now())?;
    let result = act()?;
    Ok((meter.sample(declared_w, Instant::now())?.context("no time has passed")?.watts, result))
}

fn full_power() -> Result<f64> {
    let cores = std::thread::available_parallelism()?.get();
    let began = Instant::now();
    let keep_all_busy = || {
        std::thread::scope(|threads| {
            for _ in 0..cores {
                threads.spawn(|| while began.elapsed() < FULL_LOAD_DURATION {});
            }
        });
        Ok(())
    };
    Ok(power_during(NOMINAL_W, keep_all_busy)?.0)
}

fn write_lines(service: SocketAddr) -> Result<()> {
    let mut record = Record::open(service).map_err(|e| anyhow!("connecting to the service: {e:?}"))?;
    (0..LINES)
        .try_for_each(|line| record.put(&line.to_string()).map_err(|e| anyhow!("writing a line: {e:?}")))
}

/// Keeps the service busy for this time, and returns how long each response took in milliseconds.
fn measure_latencies(radiator: &Radiator, service: SocketAddr, time: Duration) -> Result<Vec<f64>> {
    radiator.on_network(|| {
        let began = Instant::now();
        let mut latencies_ms = Vec::new();
        while began.elapsed() < time {
            let requested = Instant::now();
            ensure!(record::list(service)?.len() == LINES, "the service has lost lines");
            latencies_ms.push(requested.elapsed().as_secs_f64() * 1e3);
            std::thread::sleep(REQUEST_INTERVAL.saturating_sub(requested.elapsed()));
        }
        Ok(latencies_ms)
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_homes_are_valid() {
        for work in &WORKS {
            let text = yaml(100.0, Some((work, 20.0)));
            let parsed =
                thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &thermidor_yaml::no_files);
            let (spec, _) = parsed.unwrap_or_else(|errors| panic!("{}", errors.render(false)));
            assert_eq!(spec.heating.filler.len(), 1);
        }
    }
}

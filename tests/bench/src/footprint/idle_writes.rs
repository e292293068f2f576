//! What the idle home writes in a day, by the counters of its disks. The day is computed from one round of each kind of
//! mail's probe, and from the quiet between them.

use crate::backup::files::flush;
use crate::figures::{Bound, Figure, quantile};
use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use thermidor_api::{client, request};
use thermidor_lab::home::Home;
use thermidor_model::telemetry::ProbeReport;
use thermidor_tests::disk_counters::DiskCounters;
use thermidor_tests::homes::provider::{MAIL, ProviderHome};

/// With this default the probe has a round every five minutes, and delivers in one of twelve. The login after a delivery
/// writes more than the other ten, because Dovecot then tidies the mailbox's index.
const HOURLY: &str = "probe_every: 1h";

const QUIET_TIME: Duration = Duration::from_secs(60);
const DAY_S: f64 = 86_400.0;

/// The time from an `apply` to a delivery, and from that to a login.
const ROUND_INTERVAL: Duration = Duration::from_secs(24);
/// How long the writes of an `apply` last, and those of a round: ext4 commits its journal every 5 s.
const APPLY_DELAY: Duration = Duration::from_secs(4);
const ROUND_DELAY: Duration = Duration::from_secs(12);

/// Counts what each radiator's disk is given from now on.
struct WriteCounter {
    began: Instant,
    before: Vec<u64>,
}

/// What each radiator's disk was given during some time.
struct CountedWrites {
    seconds: f64,
    bytes: Vec<f64>,
}

impl WriteCounter {
    fn start(home: &Home) -> Result<Self> {
        let before = flushed_counts(home)?;
        Ok(Self { began: Instant::now(), before })
    }

    fn stop(self, home: &Home) -> Result<CountedWrites> {
        let after = flushed_counts(home)?;
        let bytes = after.iter().zip(&self.before).map(|(after, before)| (after - before) as f64).collect();
        Ok(CountedWrites { seconds: self.began.elapsed().as_secs_f64(), bytes })
    }
}

/// Reads each disk's written bytes after a flush, without which the kernel would write some data only later.
fn flushed_counts(home: &Home) -> Result<Vec<u64>> {
    let mut counts = Vec::new();
    for radiator in home.lab.radiators() {
        let data = radiator.paths()?.data;
        flush(&data)?;
        counts.push(DiskCounters::of(&data)?.written_bytes);
    }
    Ok(counts)
}

/// Measures a day's writes. The radiator that writes the most counts.
pub fn measure(environment: &BenchEnvironment, provider: &ProviderHome) -> Result<Figure> {
    let home = &provider.home;
    let frequent = format!("probe_every: {}s", ROUND_INTERVAL.as_secs());
    provider.add_setting(&frequent)?;
    let delivery = count_next_round(home, "deliver")?;

    // The next round keeps its time, but no delivery is due in it any more.
    provider.edit(&frequent, HOURLY)?;
    let first_login = count_next_round(home, "envelope")?;

    // A short interval brings the next round forward, once the daemon has seen it.
    provider.edit(HOURLY, "probe_every: 12s")?;
    std::thread::sleep(Duration::from_secs(2));
    provider.edit("probe_every: 12s", HOURLY)?;
    let later_login = count_next_round(home, "envelope")?;

    // The quiet comes last, because a single late write of the home's setup would count 1,440 times.
    let counter = WriteCounter::start(home)?;
    std::thread::sleep(QUIET_TIME);
    let quiet = counter.stop(home)?;

    let rounds = [(&delivery, 24.0), (&first_login, 24.0), (&later_login, 240.0)];
    let mut samples = Vec::new();
    for (index, radiator) in home.lab.radiators().iter().enumerate() {
        let day_mb = daily_bytes(&quiet, &rounds, index) / 1e6;
        let [quiet, delivery, first, later] = [&quiet, &delivery, &first_login, &later_login]
            .map(|counted| format!("{:.0} kB in {:.0} s", counted.bytes[index] / 1000.0, counted.seconds));
        environment.log(format!(
            "{}: quiet {quiet}, a delivery {delivery}, the next login {first}, a later one {later}; so {day_mb:.0} MB a day",
            radiator.name()
        ));
        samples.push(day_mb);
    }
    let figure = Figure::new("idle_disk_writes", "MB/day", quantile(&samples, 1.0), samples);
    Ok(figure.with_goal(Bound::AtMost(50.0)))
}

/// Counts until the probe's next round is over, which must have this step.
fn count_next_round(home: &Home, step: &str) -> Result<CountedWrites> {
    std::thread::sleep(APPLY_DELAY);
    let counter = WriteCounter::start(home)?;
    let report = loop {
        std::thread::sleep(Duration::from_millis(500));
        let report = last_round(home)?;
        if Duration::from_millis(report.age_ms) < counter.began.elapsed() {
            break report;
        }
        ensure!(counter.began.elapsed() < 2 * ROUND_INTERVAL, "mail's probe has made no further round");
    };
    let is_expected = report.healthy == Some(true) && report.legs.iter().any(|leg| leg.name == step);
    ensure!(is_expected, "mail's probe should have passed the step `{step}`: {report:?}");

    std::thread::sleep(ROUND_DELAY);
    counter.stop(home)
}

fn last_round(home: &Home) -> Result<ProbeReport> {
    let paths = home.lab.radiator(home.current_radiator())?.paths()?;
    let status = client::call(&paths, request::Status).context("ask for the status")?;
    let mail = status.services.into_iter().find(|service| service.name == MAIL);
    mail.and_then(|mail| mail.probe).context("mail was never probed")
}

/// `rounds` has each kind of round, and how many of it a day has.
fn daily_bytes(quiet: &CountedWrites, rounds: &[(&CountedWrites, f64)], radiator: usize) -> f64 {
    let quiet_rate = quiet.bytes[radiator] / quiet.seconds;
    let beyond_quiet = |round: &CountedWrites| (round.bytes[radiator] - quiet_rate * round.seconds).max(0.0);
    let of_rounds: f64 = rounds.iter().map(|&(round, count)| beyond_quiet(round) * count).sum();
    quiet_rate * DAY_S + of_rounds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quiet_during_a_round_counts_once() {
        let counted = |bytes, seconds| CountedWrites { seconds, bytes: vec![bytes] };
        let day = daily_bytes(
            &counted(60.0, 60.0),
            &[(&counted(1030.0, 30.0), 24.0), (&counted(120.0, 20.0), 264.0)],
            0,
        );
        assert_eq!(day, 86_400.0 + 24.0 * 1000.0 + 264.0 * 100.0);
    }
}

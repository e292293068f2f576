//! Mail under continuous load, with one to three faults at a time. After them the home must heal, and all mailboxes are
//! compared with everything that was acknowledged.

mod clients;
pub mod compare;
mod fault_injection;
pub mod faults;
mod home;
pub mod last_acknowledged;
pub mod model;
mod shared_state;
pub mod stale_status;

use crate::program;
use anyhow::{Context, Result, ensure};
use compare::{Comparison, Finding, adopt, allow_repeated_deliveries, compare};
use faults::{Fault, FaultKind, Faults, Process, RadiatorRole};
use home::MailHome;
use shared_state::{SharedState, Statistics};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The number of connections that submit mail.
const SUBMITTERS: u64 = 2;
/// How long clients work before the next faults, and after the last ones before the home is checked.
const QUIET_PERIOD: Duration = Duration::from_millis(1_000);
/// How long clients may take to finish their current operations. This is longer than any response may take.
const GATE_TIMEOUT_S: u64 = 60;
/// How long the delivery of accepted messages may take at the end.
const LAST_DELIVERY_TIMEOUT_S: u64 = 270;
/// If an accepted message is not delivered after this time, logs are kept. Mail itself may be away for half a minute.
const LATE_DELIVERY: Duration = Duration::from_secs(90);

/// The length of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The name of its lab.
    pub name: String,
    pub seed: u64,
    /// The most faults.
    pub faults: u64,
    /// No fault begins after this time.
    pub limit: Duration,
    /// All replicas are checked each time after this many faults, and at the end.
    pub check_every: u64,
    /// The delay between two operations of an IMAP session.
    pub pause: Duration,
    /// Keep logs even if there are no findings.
    pub keep: bool,
}

#[derive(Debug, Default)]
pub struct Summary {
    seed: u64,
    took: Duration,
    /// How often each kind of fault happened.
    pub faults: BTreeMap<String, u64>,
    /// For each fault that hit mail's radiator with no other beside it: how long clients waited, and the healing took.
    alone: BTreeMap<String, Vec<(Duration, Duration)>>,
    account: Statistics,
    /// All errors, each with the number of faults until then.
    pub findings: Vec<(u64, Finding)>,
    /// Message-IDs that existed more often than they should.
    pub twice: BTreeSet<String>,
    /// No client sends a message again, so the home has made these duplicates.
    pub delivered_twice: BTreeSet<String>,
    longest_heal: Duration,
    /// How often all replicas were checked and found equal and clean.
    pub checked: u64,
    present: usize,
    /// Age of the oldest accepted message that was not delivered yet.
    oldest: Duration,
    /// The folder with the logs, if there are findings.
    pub evidence: Option<PathBuf>,
}

impl Summary {
    pub fn acknowledged(&self) -> u64 {
        self.account.acknowledged()
    }

    fn lost(&self) -> usize {
        let lost = self.findings.iter().filter_map(|(_, finding)| match finding {
            Finding::Lost(id, _) => Some(id),
            _ => None,
        });
        lost.collect::<BTreeSet<_>>().len()
    }
}

fn median_s(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times.get(times.len() / 2).map_or(0.0, Duration::as_secs_f64)
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: u64 = self.faults.values().sum();
        writeln!(f, "seed {}: {faults} faults in {} s", self.seed, self.took.as_secs())?;
        for (kind, times) in &self.faults {
            write!(f, "  {times:4} {kind}")?;
            if let Some(alone) = self.alone.get(kind) {
                let (waits, healings): (Vec<_>, Vec<_>) = alone.iter().copied().unzip();
                let waited = median_s(waits);
                let healed = median_s(healings);
                write!(
                    f,
                    "; {} alone: clients waited {waited:.1} s, healed after {healed:.1} s",
                    alone.len()
                )?;
            }
            writeln!(f)?;
        }

        for (name, [acknowledged, refused, unknown]) in &self.account.operations {
            writeln!(f, "  {name}: {acknowledged} acknowledged, {refused} refused, {unknown} unknown")?;
        }
        for (reason, times) in &self.account.refusals {
            writeln!(f, "  refused {times} times: {reason}")?;
        }
        writeln!(f, "  sessions not opened: {}", self.account.not_opened)?;
        writeln!(f, "  acknowledged with a number that was void: {}", self.account.numbers_void)?;

        let delivered = self.delivered_twice.len();
        writeln!(
            f,
            "  {} acknowledged, {} lost, {} other findings, {} delivered twice, {} moved or copied to be twice, \
             {} present at the end",
            self.acknowledged(),
            self.lost(),
            self.findings.len() - self.lost(),
            delivered,
            self.twice.len() - delivered,
            self.present
        )?;
        writeln!(
            f,
            "  longest wait {:.2} s, longest healing {:.2} s, longest on its way into a mailbox {:.1} s, \
             all replicas alike and clean {} times",
            self.account.longest_wait.as_secs_f64(),
            self.longest_heal.as_secs_f64(),
            self.oldest.as_secs_f64(),
            self.checked
        )
    }
}

/// Forms a home and causes faults while clients work. Lost or wrong messages are in the summary. Returns an error if
/// the home does not heal, replicas differ, or a file system has errors.
pub fn run(plan: &Plan) -> Result<Summary> {
    println!("SEED={}", plan.seed);
    let home = MailHome::form(&plan.name)?;
    let state = SharedState::default();

    let done = std::thread::scope(|scope| {
        let endpoints = home.endpoints();
        for number in 0..SUBMITTERS {
            let lab = home.lab();
            let state = &state;
            let seed = plan.seed;
            scope.spawn(move || lab.as_client(|| clients::submit(state, endpoints, number, seed)));
        }
        for number in 0..clients::SESSIONS {
            let lab = home.lab();
            let state = &state;
            let seed = plan.seed;
            let work = move || clients::use_mailboxes(state, endpoints, number, seed, plan.pause);
            scope.spawn(move || lab.as_client(work));
        }

        let done = campaign(plan, &home, &state);
        state.finish();
        done
    });

    if done.is_err()
        && let Err(error) = keep(plan, &home, plan.faults)
    {
        println!("not all evidence was kept: {error:#}");
    }
    done
}

/// Stores logs and other evidence; returns the folder.
fn keep(plan: &Plan, home: &MailHome, faults: u64) -> Result<PathBuf> {
    let target = program("thermidor")?.ancestors().nth(2).map(Path::to_owned).unwrap_or_default();
    let kept = target.join("mail-load").join(format!("seed-{}-after-{faults}", plan.seed));
    home.keep_evidence(&kept).context("keep the evidence")?;
    println!("logs are kept in {}", kept.display());
    Ok(kept)
}

fn campaign(plan: &Plan, home: &MailHome, state: &SharedState) -> Result<Summary> {
    let began = Instant::now();
    let log = |text: &str| println!("{} {:7.1} s  {text}", plan.name, began.elapsed().as_secs_f64());
    let mut summary = Summary { seed: plan.seed, ..Summary::default() };
    let mut caused = 0;
    let mut unchecked = 0;
    state.resume();

    for mut faults in Faults::from_seed(plan.seed) {
        if caused >= plan.faults || began.elapsed() > plan.limit {
            break;
        }

        faults.truncate(usize::try_from(plan.faults - caused)?);
        std::thread::sleep(QUIET_PERIOD);
        home.cause_faults(&faults, &log).with_context(|| format!("after {caused} faults"))?;
        caused += faults.len() as u64;
        unchecked += faults.len() as u64;

        let lifted = Instant::now();
        // The status may still be from before the faults.
        std::thread::sleep(QUIET_PERIOD);
        home.wait_until_healed()
            .with_context(|| format!("after {caused} faults, the last ones {faults:?}"))?;
        let healing = lifted.elapsed();
        summary.longest_heal = summary.longest_heal.max(healing);
        for fault in &faults {
            *summary.faults.entry(fault.kind.to_string()).or_default() += 1;
        }

        let comparison = compare_mailboxes(plan, home, state, &mut summary, caused, &faults)?;
        let waited = state.lock().account.last_wait;
        if let [fault] = faults[..]
            && (fault.whose == RadiatorRole::Active || fault.kind.affects_all())
        {
            summary.alone.entry(fault.kind.to_string()).or_default().push((waited, healing));
        }
        log(&format!(
            "{caused} faults, clients waited {:.1} s, healed {:.1} s after the last: {} acknowledged, {} present, \
             {} on their way, {} twice, {} findings",
            waited.as_secs_f64(),
            healing.as_secs_f64(),
            state.lock().account.acknowledged(),
            comparison.present,
            comparison.on_their_way,
            summary.twice.len(),
            comparison.findings.len(),
        ));

        if !comparison.findings.is_empty() {
            // Further faults would only hide the cause.
            break;
        }
        if unchecked >= plan.check_every && caused < plan.faults {
            check_replicas(home, &mut summary)?;
            unchecked = 0;
        }
        state.resume();
    }

    run_final_checks(plan, home, state, &mut summary)?;
    summary.account = state.lock().account.clone();
    summary.took = began.elapsed();
    Ok(summary)
}

/// Waits for the last deliveries and checks the replicas, unless there are findings already.
fn run_final_checks(plan: &Plan, home: &MailHome, state: &SharedState, summary: &mut Summary) -> Result<()> {
    if summary.findings.is_empty() {
        deliver_all(plan, home, state, summary)?;
    }
    if plan.keep && summary.evidence.is_none() {
        // Copy the logs before they are removed with the containers.
        keep(plan, home, plan.faults)?;
    }
    if summary.findings.is_empty() {
        check_replicas(home, summary)?;
        compare_mailboxes(plan, home, state, summary, 0, &[])?;
    }
    Ok(())
}

/// Pauses the clients and compares; prints each finding with the message's history.
fn compare_mailboxes(
    plan: &Plan,
    home: &MailHome,
    state: &SharedState,
    summary: &mut Summary,
    fault: u64,
    latest: &[Fault],
) -> Result<Comparison> {
    ensure!(
        state.pause(Duration::from_secs(GATE_TIMEOUT_S)),
        "a client did not finish its operation in time"
    );
    let seen = home.list()?;
    let mut shared = state.lock();

    // An engine that hangs reads no log, so Postfix may stall between a delivery and its note of that. If a client
    // deletes the message meanwhile, nothing proves the delivery, and it is repeated.
    if latest.iter().any(|it| matches!(it.kind, FaultKind::HungEngine | FaultKind::Stop(Process::Engine))) {
        allow_repeated_deliveries(&mut shared.model);
    }
    let comparison = compare(&shared.model, &seen, state.now());

    let print_copies = |id: &str| {
        for (name, mailbox) in &seen {
            let copies = mailbox.messages.iter().filter(|copy| copy.id == id);
            copies.for_each(|copy| println!("      now in {name}: {copy:?}"));
        }
    };
    for finding in &comparison.findings {
        println!("FOUND {finding:?}");
        let past = finding.message().map_or(&[][..], |id| shared.model.history(id));
        past.iter().for_each(|line| println!("      {line}"));
        finding.message().into_iter().for_each(print_copies);
    }
    for id in comparison.twice.difference(&summary.twice) {
        println!("TWICE {id}: {}", shared.model.history(id).join("; "));
        print_copies(id);
    }

    let is_doubled = !comparison.delivered_twice.is_subset(&summary.delivered_twice);
    adopt(&mut shared.model, &seen, &comparison);
    summary.delivered_twice.extend(comparison.delivered_twice.iter().cloned());
    summary.twice.extend(comparison.twice.iter().cloned());
    summary.findings.extend(comparison.findings.iter().map(|finding| (fault, finding.clone())));
    summary.present = comparison.present;
    summary.oldest = summary.oldest.max(comparison.oldest);
    drop(shared);

    if !comparison.findings.is_empty()
        || is_doubled
        || (summary.evidence.is_none() && comparison.oldest > LATE_DELIVERY)
    {
        summary.evidence = Some(keep(plan, home, summary.faults.values().sum())?);
    }
    Ok(comparison)
}

/// Waits until everything accepted is in its mailbox.
fn deliver_all(plan: &Plan, home: &MailHome, state: &SharedState, summary: &mut Summary) -> Result<()> {
    let began = Instant::now();
    loop {
        let comparison = compare_mailboxes(plan, home, state, summary, 0, &[])?;
        if comparison.on_their_way == 0 || !comparison.findings.is_empty() {
            return Ok(());
        }
        ensure!(
            began.elapsed() < Duration::from_secs(LAST_DELIVERY_TIMEOUT_S),
            "{} accepted messages are never delivered",
            comparison.on_their_way
        );
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn check_replicas(home: &MailHome, summary: &mut Summary) -> Result<()> {
    home.detach_and_check().context("a planned detach")?;
    summary.checked += 1;
    Ok(())
}

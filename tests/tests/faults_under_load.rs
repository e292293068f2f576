//! Faults of every kind, one to three at a time, under continuous SMTP and IMAP load: the home heals by itself, and
//! everything that it acknowledged to a client lasts. A seed determines the series of faults.
//!
//! `SEED=n` repeats a series. `KILLS=200` runs the long form, which `MINUTES=30` limits (`make soak`).
//! `LABS=2` shares the faults between two homes that run side by side, with the next seeds.

use anyhow::{Context, Result};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use thermidor_lab::promise::ensure_kept;
use thermidor_tests::mail_load::last_acknowledged::check_last_acknowledged;
use thermidor_tests::mail_load::stale_status::check_replicas_after_an_address_change;
use thermidor_tests::mail_load::{Plan, run};

/// The seed of the short form, unless `SEED` is set.
const SEED: u64 = 1;
/// The number of faults in the short form, which is enough for each kind to occur.
const FAULTS: u64 = 43;
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// All replicas are checked each time after this many faults.
const FAULTS_PER_CHECK: u64 = 20;
/// The delay between two operations of an IMAP session, if the home has the computer to itself.
const OPERATION_DELAY: Duration = Duration::from_millis(25);
/// The same delay, if several homes share the computer.
const SHARED_OPERATION_DELAY: Duration = Duration::from_millis(100);

fn setting(name: &str) -> Result<Option<u64>> {
    match std::env::var(name) {
        Ok(text) if !text.is_empty() => Ok(Some(text.parse().with_context(|| format!("{name}={text}"))?)),
        _ => Ok(None),
    }
}

/// The short form always has the same faults. The long form has different ones each time, unless `SEED` is set.
fn plans() -> Result<Vec<Plan>> {
    let kills = setting("KILLS")?;
    let drawn = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(SEED, |now| now.as_secs());
    let seed = setting("SEED")?.unwrap_or_else(|| kills.map_or(SEED, |_| drawn()));
    let limit = match (setting("MINUTES")?, kills) {
        (Some(minutes), _) => Duration::from_secs(minutes * 60),
        (None, Some(_)) => Duration::MAX,
        (None, None) => LIMIT,
    };
    let requested_labs = setting("LABS")?;
    let labs = if kills.is_some() { requested_labs.unwrap_or(1).max(1) } else { 1 };

    let plan = |lab| Plan {
        name: format!("mail-kills-{lab}"),
        seed: seed + lab,
        faults: kills.unwrap_or(FAULTS).div_ceil(labs),
        limit,
        check_every: FAULTS_PER_CHECK,
        pause: if labs == 1 { OPERATION_DELAY } else { SHARED_OPERATION_DELAY },
        keep: kills.is_some(),
    };
    Ok((0..labs).map(plan).collect())
}

#[test]
fn nothing_acknowledged_is_lost_whatever_fails_under_load() {
    std::thread::scope(|scope| {
        for plan in plans().unwrap() {
            scope.spawn(move || {
                let summary = run(&plan).unwrap();
                println!("{summary}");

                let findings = &summary.findings;
                ensure_kept(findings.is_empty(), || format!("{} findings: {findings:?}", findings.len()))
                    .unwrap();
                assert!(summary.delivered_twice.is_empty(), "delivered twice: {:?}", summary.delivered_twice);
                assert!(summary.checked > 0 && summary.acknowledged() > 100, "hardly anything was done");
            });
        }
    });
}

#[test]
fn the_last_thing_acknowledged_before_a_plug_is_pulled_is_there() {
    let findings = check_last_acknowledged("last-words").unwrap();
    ensure_kept(findings.is_empty(), || format!("{findings:?}")).unwrap();
}

#[test]
fn replicas_are_equal_as_soon_as_the_home_is_healed_after_an_address_change() {
    check_replicas_after_an_address_change("stale-status").unwrap();
}

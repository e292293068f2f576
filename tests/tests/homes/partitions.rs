//! Radiators that are cut off or frozen: at most one serves, nothing acknowledged is lost, and the home heals after
//! the fault.

use anyhow::Result;
use std::time::{Duration, Instant};
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_lab::promise::ensure_kept;
use thermidor_model::timing::Timing;
use thermidor_planner::placement::START_GUARD;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

fn is_record(args: &[String]) -> bool {
    args.iter().any(|word| word == "/usr/local/bin/record")
}

#[test]
fn the_active_cut_off_hands_over_and_what_it_had_acknowledged_is_there() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();

        let cut = |home: &RecordHome| -> Result<()> {
            home.home.lab.cut_all(&active)?;
            home.home.wait(30, "a failover", |s| s.runs_on("record").is_some_and(|r| r != active))?;
            home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50)?;
            Ok(home.home.lab.heal()?)
        };
        let delivered = home.audit_during(cut).unwrap();
        println!("active cut off: longest gap {} ms", delivered.longest_gap_ms);

        // The service can return to a radiator on which it was fenced.
        let back = |home: &RecordHome| -> Result<()> {
            home.home.run_here(&["move", "record", &active])?;
            home.home.wait(30, "the way back", |s| s.runs_on("record") == Some(&active))?;
            Ok(())
        };
        home.audit_during(back).unwrap();
    });
}

#[test]
fn one_way_cuts_and_a_cut_leader_heal() {
    RecordHome::test(|home| {
        for outwards in [true, false] {
            let active = home.active().unwrap();
            let others: Vec<&str> = RADIATORS.into_iter().filter(|r| *r != active).collect();
            home.run_commands_away_from(&[&active]).unwrap();
            let cut = |home: &RecordHome| -> Result<()> {
                for other in &others {
                    let (from, to) =
                        if outwards { (active.as_str(), *other) } else { (*other, active.as_str()) };
                    home.home.lab.cut_way(from, to)?;
                }
                home.home.wait(30, "a failover", |s| s.runs_on("record").is_some_and(|r| r != active))?;
                Ok(home.home.lab.heal()?)
            };
            home.audit_during(cut).unwrap();
        }

        let leader = home.leader().unwrap();
        home.run_commands_away_from(&[&leader]).unwrap();
        let cut = |home: &RecordHome| -> Result<()> {
            home.home.lab.cut_all(&leader)?;
            home.home.wait(30, "another leader", |s| s.leader.as_deref().is_some_and(|l| l != leader))?;
            Ok(home.home.lab.heal()?)
        };
        home.audit_during(cut).unwrap();
    });
}

#[test]
fn a_cut_that_heals_within_the_lease_moves_nothing() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let blink = |home: &RecordHome| -> Result<()> {
            home.home.lab.cut_all(&active)?;
            std::thread::sleep(Duration::from_millis(200));
            Ok(home.home.lab.heal()?)
        };
        home.audit_during(blink).unwrap();
        assert_eq!(home.active().unwrap(), active);
    });
}

/// A leader that is frozen for less time than an election takes remains leader. One that receives no answers is
/// replaced during the cut.
#[test]
fn a_leader_bears_a_short_freeze_and_gives_way_to_a_one_way_cut() {
    RecordHome::test(|home| {
        // No follower votes for another leader within that time after it heard from this one.
        let times = Timing::default();
        let borne_for = Duration::from_millis(times.election_max_ms - times.heartbeat_ms);
        let bears = |home: &RecordHome| -> Result<()> {
            let mut borne = 0;
            for _ in 0..30 {
                let leader = home.leader()?;
                let began = Instant::now();
                home.radiator(&leader)?.freeze()?;
                std::thread::sleep(Duration::from_millis(100));
                home.radiator(&leader)?.thaw()?;

                // On a busy machine some freezes take longer than intended.
                let is_short = began.elapsed() < borne_for;
                // An election that the freeze has caused is over by then.
                std::thread::sleep(Duration::from_millis(3 * times.election_max_ms));
                anyhow::ensure!(
                    !is_short || home.leader()? == leader,
                    "{leader} was replaced after a short freeze"
                );
                borne += u32::from(is_short);
                if borne == 3 {
                    return Ok(());
                }
            }
            anyhow::bail!("only {borne} freezes were short")
        };
        home.audit_during(bears).unwrap();

        let leader = home.leader().unwrap();
        home.run_commands_away_from(&[&leader]).unwrap();
        let cut = |home: &RecordHome| -> Result<()> {
            for other in RADIATORS.into_iter().filter(|r| *r != leader) {
                home.home.lab.cut_way(other, &leader)?;
            }
            let another = |s: &Status| s.leader.as_deref().is_some_and(|l| l != leader);
            home.home.wait(20, "another leader while the cut lasts", another)?;
            Ok(home.home.lab.heal()?)
        };
        home.audit_during(cut).unwrap();
    });
}

/// Lines are sent to the frozen radiator's own address. If it served after it woke up, lines that it acknowledged
/// would be missing in the list. Its replica shows whether it wrote anything.
#[test]
fn a_frozen_active_writes_and_serves_nothing_after_it_wakes() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let direct = format!("{}:7000", home.radiator(&active).unwrap().address());
        let client = home.writer(&direct, "direct").unwrap();
        let before = home.radiator(&active).unwrap().pids_where(is_record);

        let freeze = |home: &RecordHome| -> Result<()> {
            home.radiator(&active)?.freeze()?;
            home.home.wait(30, "a failover", |s| s.runs_on("record").is_some_and(|r| r != active))?;
            // It wakes with an old epoch and old data, after the others have written more.
            home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50)?;
            home.radiator(&active)?.thaw()?;
            let ended = || {
                let now = home.home.lab.radiator(&active)?.pids_where(is_record);
                Ok(before.iter().all(|pid| !now.contains(pid)).then_some(()))
            };
            Ok(until(Duration::from_secs(20), "the old instance to be killed", ended)?)
        };
        home.audit_during(freeze).unwrap();

        let delivered: DeliveryReport = client.stop().unwrap();
        assert!(delivered.acknowledged.len() > 50 && delivered.refused.is_empty(), "{delivered:?}");
        home.add_acknowledged(&delivered);
        home.audit().unwrap();
        home.check_replicas().unwrap();
    });
}

/// Checks that no process of the service is left on a radiator that has lost its lease.
fn ensure_ended(before: &[u32], now: &[u32]) -> Result<()> {
    let has_ended = before.iter().all(|pid| !now.contains(pid));
    Ok(ensure_kept(has_ended, || format!("two actives: {before:?} still run without a lease: {now:?}"))?)
}

/// Freezes the active's guard until `thaw_when` returns, while lines are written. The service must go on in its epoch,
/// or have ended there. It must have every acknowledged line, and the holder of the floating address must have it.
fn freeze_guard(home: &mut RecordHome, thaw_when: impl FnOnce(&RecordHome, &str) -> Result<()>) {
    let active = home.active().unwrap();
    home.run_commands_away_from(&[&active]).unwrap();
    let with_address = |s: &Status| s.address_holder() == Some(&active);
    let epoch = |s: &Status| s.service("record").map(|service| service.epoch);
    let epoch_before = epoch(&home.home.wait(30, "the address to follow the service", with_address).unwrap());
    let before = home.radiator(&active).unwrap().pids_where(is_record);
    assert!(!before.is_empty(), "the service runs on {active}");

    let freeze = |home: &RecordHome| -> Result<()> {
        let guard = home.radiator(&active)?;
        guard.unit("guard", |u| u.signal(rustix::process::Signal::STOP))?;
        let waited = thaw_when(home, &active);
        guard.unit("guard", |u| u.signal(rustix::process::Signal::CONT))?;
        waited
    };
    let delivered = home.audit_during(freeze).unwrap();
    println!("guard frozen: longest gap {} ms", delivered.longest_gap_ms);

    let now = home.radiator(&active).unwrap().pids_where(is_record);
    let status = home.wait_until_healed().unwrap();
    if epoch(&status) == epoch_before {
        assert_eq!(now, before, "the service was only paused");
    } else {
        ensure_ended(&before, &now).unwrap();
    }

    // The address follows the service, and has no holder while it moves.
    let floating = format!("{}/", home.home.lab.floating());
    let is_at_service = |s: &Status| {
        let Some(holder) = s.address_holder() else { return false };
        let addresses = home.radiator(holder).unwrap().run("ip", &["-brief", "address"]).unwrap();
        s.runs_on("record") == Some(holder) && addresses.contains(&floating)
    };
    home.home.wait(60, "the service's radiator to have the address", is_at_service).unwrap();
}

#[test]
fn a_frozen_guard_ends_the_service_there_and_nothing_is_lost() {
    RecordHome::test(|home| {
        freeze_guard(home, |home, frozen| {
            home.home.wait(60, "a failover", |s| s.runs_on("record").is_some_and(|r| r != frozen)).map(drop)
        });
    });
}

#[test]
fn service_and_address_return_after_their_guard_was_frozen_for_longer_than_a_lease() {
    RecordHome::test(|home| {
        freeze_guard(home, |_, _| {
            std::thread::sleep(Duration::from_millis(Timing::default().lease_ms * 3 / 2));
            Ok(())
        });
    });
}

/// The guard stays stopped, as after `systemctl stop thermidor-guard`.
#[test]
fn a_service_whose_guard_was_stopped_ends_there_and_goes_elsewhere() {
    RecordHome::test(|home| {
        let active = home.active().unwrap();
        home.run_commands_away_from(&[&active]).unwrap();
        let before = home.radiator(&active).unwrap().pids_where(is_record);

        let stop = |home: &RecordHome| -> Result<()> {
            let radiator = home.radiator(&active)?;
            radiator.unit("guard", |u| u.down())??;
            home.home.wait(30, "another radiator", |s| s.runs_on("record").is_some_and(|r| r != active))?;
            let now = radiator.pids_where(is_record);
            ensure_ended(&before, &now)?;

            let names_it = |s: &Status| {
                let problems = s.member(&active).map(|member| &member.troubles);
                problems.is_some_and(|problems| problems.iter().any(|text| text.contains(START_GUARD)))
            };
            home.home.wait(10, "the command that starts the guard", names_it)?;
            Ok(radiator.unit("guard", |u| u.up())?)
        };

        let delivered = home.audit_during(stop).unwrap();
        println!("guard stopped: longest gap {} ms", delivered.longest_gap_ms);
    });
}

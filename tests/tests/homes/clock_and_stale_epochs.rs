//! Wall clocks that are wrong by an hour or by years, and commands that arrive after the epoch in which they were decided.

use anyhow::{Result, ensure};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_api::peers::PeerReport;
use thermidor_api::states::RadiatorState;
use thermidor_api::{client, request};
use thermidor_host::clock::unix_ms;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_machine::guard::{Call, GuardClient, GuardReply};
use thermidor_model::command::ActivationReason;
use thermidor_model::placement::{StartReason, StopReason};
use thermidor_model::{Command, NodeId, Outcome, Proposal, ReplicaId, ServiceName, State, VolumeName};
use thermidor_raft::HomeClient;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};
use thermidor_volume::control::{ControlError, VolumeControl};

const HOUR_S: i64 = 3_600;
const YEARS_S: i64 = 5 * 365 * 24 * HOUR_S;
const HOUR_MS: i64 = HOUR_S * 1_000;

fn state_of(radiator: &Radiator) -> State {
    client::call(&radiator.paths().unwrap(), request::State).unwrap()
}

/// Returns how far a radiator's daemon is ahead of the test's clock.
fn ahead_ms(home: &RecordHome, radiator: &str) -> Result<i64> {
    let report: PeerReport =
        client::call(&home.radiator(radiator)?.paths()?, request::CheckPeers { ports: vec![] })?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis();
    Ok(i64::try_from(report.now_ms)? - i64::try_from(now)?)
}

#[test]
fn a_wrong_wall_clock_moves_nothing_and_decides_nothing_that_lasts() {
    let mut home = RecordHome::form_on("clocks", &|o| o.own_clocks = true, &[]).unwrap();
    let before = home.home.wait(10, "the service", |s| s.runs_on(SERVICE).is_some()).unwrap();
    let active = home.active().unwrap();
    let epoch = before.service(SERVICE).unwrap().epoch;
    let leader = home.leader().unwrap();

    for hours in [1, -1, 0] {
        let step = |home: &RecordHome| -> Result<()> {
            for name in [&leader, &active] {
                home.radiator(name)?.set_clock(hours * HOUR_S)?;
            }
            let is_set = |ahead_ms: &i64| (*ahead_ms - hours * HOUR_MS).abs() < 600_000;
            let ahead_ms = until(Duration::from_secs(10), "the daemon to use the new clock", || {
                Ok(ahead_ms(home, &leader).ok().filter(is_set))
            })?;
            println!("{leader} is ahead by {ahead_ms} ms");
            Ok(())
        };

        let delivered = home.audit_during(step).unwrap();
        assert!(delivered.resent.is_empty(), "no connection was lost: {delivered:?}");
        let now = home.home.wait(10, "the service", |s| s.runs_on(SERVICE).is_some()).unwrap();
        let service = now.service(SERVICE).unwrap();
        assert_eq!(
            (service.active.as_ref(), service.epoch),
            (Some(&active), epoch),
            "{hours} h ahead: no move"
        );
    }

    // A failover works even if the leader's clock is an hour late.
    home.radiator(&leader).unwrap().set_clock(-HOUR_S).unwrap();
    home.run_commands_away_from(&[&active]).unwrap();
    let pull = |home: &RecordHome| -> Result<()> {
        home.radiator(&active)?.power_off()?;
        home.home.wait(30, "a failover", |s| s.runs_on(SERVICE).is_some_and(|r| r != active))?;
        Ok(home.radiator(&active)?.power_on()?)
    };
    home.audit_during(pull).unwrap();

    RADIATORS.iter().for_each(|name| home.radiator(name).unwrap().set_clock(0).unwrap());
    a_leader_years_ahead_switches_no_radiator_on(&home).unwrap();
    a_friends_code_from_a_radiator_years_behind_is_valid(&mut home).unwrap();
}

fn set_clock_and_wait(home: &RecordHome, radiator: &str, ahead_s: i64) -> Result<()> {
    home.radiator(radiator)?.set_clock(ahead_s)?;
    let is_set = |ahead_ms: &i64| (*ahead_ms - ahead_s * 1_000).abs() < 600_000;
    until(Duration::from_secs(10), "the new clock", || Ok(ahead_ms(home, radiator).ok().filter(is_set)))?;
    Ok(())
}

fn a_leader_years_ahead_switches_no_radiator_on(home: &RecordHome) -> Result<()> {
    let leader = home.leader()?;
    let other = RADIATORS.into_iter().find(|name| *name != leader).unwrap_or_default();
    home.home.run_on(other, &["off", other, "--until", "6s"])?;
    let began = Instant::now();

    set_clock_and_wait(home, &leader, YEARS_S)?;
    let refused = home.home.expect_refusal_on(&leader, &["off", other, "--until", "1h"])?;
    ensure!(refused.contains("clock differs"), "{refused}");

    home.home.wait(30, "it to be on", |s| s.member(other).is_some_and(|m| m.state == RadiatorState::On))?;
    ensure!(began.elapsed() > Duration::from_secs(4), "{other} was switched on before its time");
    set_clock_and_wait(home, &leader, 0)
}

fn a_friends_code_from_a_radiator_years_behind_is_valid(home: &mut RecordHome) -> Result<()> {
    let address = home.home.lab.floating().to_string();
    let vault = format!(
        "  vault:\n    recipe: vault\n    settings: {{ addresses: [\"{address}\"], lend: 16m }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\n"
    );
    home.declare_with(&vault, "  vault: { size: 64m }\n")?;

    let status = home.home.wait(60, "the vault to run", |s| s.runs_on("vault").is_some())?;
    let inviter =
        RADIATORS.into_iter().find(|name| status.runs_on("vault") != Some(name)).unwrap_or_default();

    home.home.lab.add("chalet")?;
    home.home.switch_to("chalet");
    home.home.init("alpes", "chalet", &[])?;

    set_clock_and_wait(home, inviter, -YEARS_S)?;
    let code = home.home.friends_code(inviter)?;
    home.home.run_on("chalet", &["friend", "accept", &code, &address, "--yes"]).map(drop)
}

fn record() -> (ServiceName, VolumeName) {
    (ServiceName::new(SERVICE).unwrap(), VolumeName::new(SERVICE).unwrap())
}

/// Every command that a leader or a radiator may have decided from that state.
fn decided_commands(then: &State) -> Vec<Command> {
    let (service, volume) = record();
    let s = &then.services[&service];
    let v = &then.volumes[&volume];
    let active = s.active.unwrap();
    let other = *v.in_sync.iter().find(|n| **n != active).unwrap();
    let epoch_was = s.epoch;
    let set_was = v.set_version;
    let epoch = v.epoch;

    let sets = [(volume.clone(), set_was)].into();
    vec![
        Command::Activate {
            service: service.clone(),
            epoch_was,
            to: active,
            sets,
            cause: ActivationReason::Failover,
            reason: StartReason::Interrupted,
        },
        Command::Stop {
            service: service.clone(),
            epoch_was,
            next: Some(active),
            reason: StopReason::Requested,
        },
        Command::Stopped { service: service.clone(), epoch_was, node: active },
        Command::Avoid { service, epoch_was, node: other, until_ms: u64::MAX },
        Command::AddReplica { volume: volume.clone(), set_was, node: other, id: ReplicaId(7) },
        Command::RemoveReplica { volume: volume.clone(), set_was, node: other },
        Command::JoinSet { volume: volume.clone(), epoch, set_was, node: other, id: v.replicas[&other] },
        Command::DropFromSet { volume: volume.clone(), epoch, set_was, node: other, passed_over_at: None },
        Command::Promote { volume, epoch, set_was, node: other, positions: [].into() },
        Command::HoldAddress { epoch_was: then.address.epoch, to: Some(other) },
        Command::Declare {
            revision_was: then.declared.as_ref().map_or(0, |d| d.revision),
            text: then.declared.as_ref().map(|d| d.text.clone()).unwrap_or_default(),
            spec: Box::new(then.spec().unwrap().clone()),
            keep_overrides: false,
            not_grown: [].into(),
            sealed: [].into(),
        },
    ]
}

/// Proposes commands to the home, as a member's process does.
fn propose(radiator: &Radiator, commands: Vec<Command>) -> Result<Vec<(Command, Outcome)>> {
    let data = radiator.paths()?.data;
    radiator.on_network(|| -> Result<Vec<_>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = HomeClient::open(&data)?;
            let mut outcomes = Vec::new();
            for command in commands {
                let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
                outcomes.push((command.clone(), client.propose(command, deadline).await?));
            }
            Ok(outcomes)
        })
    })?
}

/// Sends commands of an earlier epoch to a radiator's processes and checks that they are refused.
fn check_late_commands_are_refused(radiator: &Radiator, epoch: u64, volume_epoch: u64) -> Result<()> {
    let run = radiator.paths()?.run;
    let (service, volume) = record();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let attached = VolumeControl::new(&run, volume).attach(volume_epoch, epoch).await;
        let refused = matches!(&attached, Err(ControlError::Refused { .. }));
        ensure!(refused, "the volume's process accepted an outdated `attach`: {attached:?}");

        let mut guard = GuardClient::connect(&run).await?;
        let cgroup = PathBuf::from("/sys/fs/cgroup/unified/thermidor-lab/none/containers/none");
        let late = guard.call(&Call::Register { service: service.clone(), epoch, cgroup, pid: None }).await?;
        ensure!(
            matches!(&late, GuardReply::Refused { reason } if reason.contains("may not run it now")),
            "the guard: {late:?}"
        );

        // This must not release a lease of another epoch, no matter what the guard answers.
        guard.call(&Call::Release { service, epoch }).await?;
        guard.call(&Call::ReleaseAddress { epoch: 0 }).await?;
        Ok(())
    })
}

#[test]
fn what_was_decided_in_an_epoch_that_is_over_is_refused_and_changes_nothing() {
    let mut home = RecordHome::form_patient("late").unwrap();
    let active = home.active().unwrap();
    let other = *RADIATORS.iter().find(|r| **r != active).unwrap();
    let then = state_of(home.radiator(&active).unwrap());
    let (service, volume) = record();

    // Make the old state outdated: a move raises epochs, an absence changes the in-sync set, `apply` changes the YAML.
    let on = |home: &RecordHome| -> Result<()> {
        home.home.run_here(&["move", SERVICE, other])?;
        home.home.wait(60, "the move", |s: &Status| s.runs_on(SERVICE) == Some(other))?;
        home.declare("  lamp:\n    image: thermidor/record:1\n    command: [\"sleep\", \"infinity\"]\n")?;
        home.home.wait(60, "the lamp", |s: &Status| s.runs_on("lamp").is_some())?;
        let moved = |s: &Status| s.address_holder() == Some(other);
        home.home.wait(60, "the address to follow", moved)?;
        Ok(())
    };
    home.audit_during(on).unwrap();

    home.run_commands_away_from(&[&active]).unwrap();
    let absent = |home: &RecordHome| -> Result<()> {
        home.radiator(&active)?.power_off()?;
        home.home.wait(30, "its absence", |s: &Status| !s.in_sync(&active))?;
        Ok(home.radiator(&active)?.power_on()?)
    };
    home.audit_during(absent).unwrap();

    let late = |home: &RecordHome| -> Result<()> {
        for name in [active.as_str(), other] {
            check_late_commands_are_refused(
                home.radiator(name)?,
                then.services[&service].epoch,
                then.volumes[&volume].epoch,
            )?;
        }

        // The home goes on changing its state by itself, so the commands' effect is looked for in a copy.
        let present = state_of(home.radiator(other)?);
        for (command, outcome) in propose(home.radiator(&active)?, decided_commands(&then))? {
            ensure!(
                matches!(&outcome, Outcome::Refused(reason) if reason.is_stale()),
                "{command:?}: {outcome:?}"
            );

            let mut copy = present.clone();
            copy.apply(&Proposal { at_ms: unix_ms(), command: command.clone() });
            ensure!(copy == present, "{command:?} has changed the state");
        }
        Ok(())
    };

    let delivered = home.audit_during(late).unwrap();
    assert!(delivered.resent.is_empty(), "clients were interrupted: {delivered:?}");
    let here: NodeId = state_of(home.radiator(other).unwrap()).services[&service].active.unwrap();
    assert_ne!(Some(here), then.services[&service].active);
}

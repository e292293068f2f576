//! A home goes down to one radiator and back, and nobody runs a command.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use thermidor_api::{client, request};
use thermidor_lab::ClientProcess;
use thermidor_lab::client::connect_probe::ConnectReport;
use thermidor_lab::command::until;
use thermidor_tests::homes::output::await_output;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

fn state_on(home: &RecordHome, name: &str) -> Result<thermidor_model::State> {
    Ok(client::call(&home.radiator(name)?.paths()?, request::State)?)
}

#[test]
fn plugs_are_pulled_one_by_one_and_the_last_daemon_restarts_without_an_interruption() {
    let mut home = RecordHome::form_on("plugs", &|_| {}, &["--forget-after=8s", "--slow=2"]).unwrap();
    let stays = home.active().unwrap();
    let leaving: Vec<&str> = RADIATORS.into_iter().filter(|name| *name != stays).collect();
    home.run_commands_away_from(&leaving).unwrap();

    let summer = |home: &RecordHome| -> Result<()> {
        home.radiator(leaving[0])?.power_off()?;
        await_output(
            &home.home,
            &stays,
            &["status"],
            &format!("Keep {stays} on. You can switch {} off.", leaving[1]),
        )?;

        let epoch = state_on(home, &stays)?.services[SERVICE].epoch;
        home.radiator(leaving[1])?.power_off()?;
        let goes_on = || home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50);
        goes_on()?;

        // The last daemon restarts, and the service goes on meanwhile.
        home.radiator(&stays)?.unit("run", |unit| unit.down())??;
        std::thread::sleep(Duration::from_secs(5));
        goes_on()?;
        home.radiator(&stays)?.unit("run", |unit| unit.up())?;
        let has_ended = || Ok(state_on(home, &stays).ok().filter(|it| it.lease_extension.holders.is_empty()));
        let state = until(Duration::from_secs(60), "the extension to end early", has_ended)?;
        ensure!(
            (state.lease_extension.number, state.services[SERVICE].epoch) == (1, epoch),
            "it has restarted"
        );

        // The only voter is off when the others return.
        home.radiator(&stays)?.power_off()?;
        leaving.iter().try_for_each(|name| home.home.lab.radiator(name)?.power_on())?;
        await_output(
            &home.home,
            leaving[1],
            &["status"],
            &format!("{stays} has the only vote, and does not answer"),
        )?;
        Ok(home.radiator(&stays)?.power_on()?)
    };

    home.audit_during(summer).unwrap();
    home.check_replicas().unwrap();
}

#[test]
fn shutdowns_are_planned_moves_down_to_the_last_radiator() {
    let mut home = RecordHome::form_patient("shutdowns").unwrap();
    let shut_down = |home: &RecordHome, name: &str| -> Result<()> {
        let radiator = home.radiator(name)?;
        radiator.shut_down()?;
        let log = std::fs::read_to_string(radiator.dir().join("logs/run.log"))?;
        ensure!(!log.contains("the shutdown no longer waits"), "{name} has waited in vain");
        Ok(())
    };

    let one_by_one = |home: &RecordHome| -> Result<()> {
        let mut on = RADIATORS.to_vec();
        let to = home.service_address();
        let connector =
            ClientProcess::start(&home.home.lab, &["connect", "--to", &to, "--every-ms", "100"], &[])?;

        while on.len() > 1 {
            let state = state_on(home, on[0])?;
            let active = state.name_of(state.services[SERVICE].active.context("it runs")?);
            shut_down(home, &active)?;
            on.retain(|name| *name != active);
            home.wait_for_lines(&to, &home.round_prefix(), 50)?;
        }
        let connected: ConnectReport = connector.stop()?;
        ensure!(connected.tried > 0 && connected.refused_count() == 0, "{connected:?}");

        let last = on[0];
        shut_down(home, last)?;
        let others = || RADIATORS.into_iter().filter(|name| *name != last);
        others().try_for_each(|name| home.home.lab.radiator(name)?.power_on())?;
        // The first one to shut down has not learnt where the vote went, and must not only advise to wait.
        for name in others() {
            await_output(&home.home, name, &["status"], "switch all radiators on")?;
        }
        Ok(home.radiator(last)?.power_on()?)
    };
    home.audit_during(one_by_one).unwrap();

    let all_at_once = |home: &RecordHome| -> Result<()> {
        std::thread::scope(|scope| {
            let threads = RADIATORS.map(|name| scope.spawn(move || shut_down(home, name)));
            threads.into_iter().try_for_each(|thread| thread.join().unwrap())
        })?;

        for radiator in home.home.lab.radiators() {
            let image = radiator.dir().join("data/volumes/record/image?offset=1048576");
            let header = std::process::Command::new("dumpe2fs").arg("-h").arg(image).output()?.stdout;
            let header = String::from_utf8_lossy(&header);
            ensure!(
                header.contains("has_journal") && !header.contains("needs_recovery"),
                "still mounted: {header}"
            );
        }
        Ok(home.home.lab.radiators().iter().try_for_each(|radiator| radiator.power_on())?)
    };
    home.audit_during(all_at_once).unwrap();

    let events = home.home.run_here(&["events"]).unwrap();
    assert!(events.contains("is shutting down") && !events.contains("fails over"), "{events}");
}

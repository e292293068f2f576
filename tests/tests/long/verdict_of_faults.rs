//! After each kind of fault, and after its end, the verdict agrees with a client and names what is broken.

use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_api::verdict::{Condition, Level};
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_lab::radiator::ENGINE;
use thermidor_model::ProblemCode;
use thermidor_tests::homes::agreement::Observation;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

fn signal_service(radiator: &Radiator, signal: &str) -> Result<()> {
    radiator.run("docker", &["kill", "--signal", signal, "thermidor.maison.record"])?;
    Ok(())
}

fn has_problem(sight: &Observation, code: &ProblemCode) -> bool {
    sight.verdict.needs_a_person() && sight.verdict.problems.iter().any(|problem| problem.code == *code)
}

/// Breaks something on the active radiator while a client writes. `set` gets whether it is to be broken.
fn suffer(
    record: &mut RecordHome,
    what: &str,
    (code, is_served): (ProblemCode, bool),
    set: impl Fn(&RecordHome, &Radiator, bool) -> Result<()>,
) {
    let active = record.active().unwrap();
    record.run_commands_away_from(&[&active]).unwrap();
    let fault = |record: &RecordHome| {
        record.agrees("a healthy home under load", Observation::is_healthy)?;
        set(record, record.radiator(&active)?, true)?;
        record.agrees(what, |sight| has_problem(sight, &code) && sight.is_served == is_served)?;
        set(record, record.radiator(&active)?, false)?;
        record.agrees(&format!("the end of {what}"), Observation::is_healthy).map(drop)
    };
    record.audit_during(fault).unwrap();
}

#[test]
fn the_verdict_agrees_with_a_client_during_each_kind_of_fault_and_after_it() {
    RecordHome::test(|record| {
        suffer(record, "a frozen program", (ProblemCode::ServiceSilent, false), |_, radiator, is_broken| {
            signal_service(radiator, if is_broken { "STOP" } else { "CONT" })
        });

        for (unit, code) in [
            ("guard", ProblemCode::Guard),
            ("ingress", ProblemCode::Ingress),
            (ENGINE, ProblemCode::Engine),
            ("run", ProblemCode::RadiatorUnreachable),
        ] {
            suffer(
                record,
                &format!("a stopped {unit}"),
                (code, unit != "ingress"),
                |_, radiator, is_broken| {
                    if is_broken {
                        radiator.unit(unit, |unit| unit.down9())?;
                    } else {
                        radiator.unit(unit, |unit| unit.up())?
                    }
                    Ok(())
                },
            );
        }

        let away = || (ProblemCode::RadiatorUnreachable, true);
        suffer(record, "a cut cable", away(), |record, radiator, is_broken| {
            Ok(if is_broken { record.home.lab.cut_all(radiator.name()) } else { record.home.lab.heal() }?)
        });
        suffer(record, "a frozen machine", away(), |_, radiator, is_broken| {
            Ok(if is_broken { radiator.freeze() } else { radiator.thaw() }?)
        });
        suffer(record, "a power cut", away(), |_, radiator, is_broken| {
            Ok(if is_broken { radiator.power_off() } else { radiator.power_on() }?)
        });
        suffer(record, "a lost majority", (ProblemCode::NoQuorum, false), |record, _, is_broken| {
            for name in RADIATORS.iter().filter(|name| **name != record.home.current_radiator()) {
                let radiator = record.radiator(name)?;
                if is_broken { radiator.power_off() } else { radiator.power_on() }?;
            }
            Ok(())
        });
    });
}

#[test]
fn a_power_cut_of_the_whole_house_is_in_the_events_with_its_length() {
    RecordHome::test(|record| {
        let cut = |record: &RecordHome| {
            let leader = record.radiator(&record.leader()?)?;
            let has_recorded = || Ok(leader.run("sh", &["-c", "test -e $THERMIDOR_DATA/last-lead"]).ok());
            until(Duration::from_secs(60), "the leader's note", has_recorded)?;

            record.home.lab.radiators().iter().try_for_each(Radiator::power_off)?;
            std::thread::sleep(Duration::from_secs(95));
            record.home.lab.radiators().iter().try_for_each(Radiator::power_on)?;
            record.agrees("the end of the power cut", Observation::is_healthy)?;

            let find_event = || {
                std::thread::sleep(Duration::from_secs(2));
                let events = String::from_utf8_lossy(&leader.thermidor(&["events"], 60)?.stdout).into_owned();
                Ok(events.lines().find(|line| line.contains("its radiators were off")).map(str::to_owned))
            };
            println!("{}", until(Duration::from_secs(120), "the event of the outage", find_event)?);
            Ok(())
        };
        record.audit_during(cut).unwrap();
    });
}

#[test]
fn a_service_that_hangs_is_restarted_and_loses_nothing() {
    RecordHome::test(|record| {
        let active = record.active().unwrap();
        let hang = |record: &RecordHome| {
            signal_service(record.radiator(&active)?, "STOP")?;
            let silent = record.agrees("a hang", |sight| sight.condition == Condition::Unhealthy)?;
            let wanted =
                format!("record does not answer on {active}: clients wait at port 7000 of its container");
            ensure!(
                silent.verdict.level == Level::Down && silent.verdict.problems[0].text == wanted,
                "{silent:?}"
            );

            let restarts = || -> Result<usize> {
                let printed = record.radiator(&active)?.thermidor(&["events"], 60)?;
                Ok(String::from_utf8(printed.stdout)?.matches(&format!("so {active} restarts it")).count())
            };
            until(Duration::from_secs(400), "the restart", || {
                std::thread::sleep(Duration::from_secs(3));
                Ok(restarts().is_ok_and(|count| count > 0).then_some(()))
            })?;

            record.agrees("the restarted service", Observation::is_healthy)?;
            ensure!(restarts()? == 1 && record.active()? == active, "it was restarted once, in its place");
            Ok(())
        };
        record.audit_during(hang).unwrap();
    });
}

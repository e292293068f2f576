//! The active radiator is stolen: the home continues without it, with new keys, and refuses a thief who has its disk,
//! on every port.

use anyhow::{Result, ensure};
use std::time::Duration;
use thermidor_api::{client, request};
use thermidor_host::paths::{HOME_PORT, TUNNEL_PORT};
use thermidor_lab::client::load::DeliveryReport;
use thermidor_model::State;
use thermidor_tests::homes::thief::{TAKEN_AFTER, copied, taken_at};
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

fn state(home: &RecordHome, seat: &str) -> Result<State> {
    Ok(client::call(&home.radiator(seat)?.paths()?, request::State)?)
}

#[test]
fn a_stolen_radiator_is_out_and_what_is_on_its_disk_opens_nothing() {
    let mut home = RecordHome::form("stolen").unwrap();
    home.home.set_secret("notes/token", "correct horse").unwrap();
    home.home.run_here(&["kit", "print"]).unwrap();
    let stolen = home.active().unwrap();
    home.run_commands_away_from(&[&stolen]).unwrap();

    let rest: Vec<&str> = RADIATORS.into_iter().filter(|name| *name != stolen).collect();
    let volume = state(&home, rest[0]).unwrap().volumes.values().next().unwrap().port;
    let thief = copied(&home, &stolen).unwrap();
    let ports = [HOME_PORT, TUNNEL_PORT, volume];
    // The volume's port is not tried: it would take the thief for the active radiator and end that one's session.
    let taken = taken_at(&home, thief.path(), rest[0], &ports[..2], TAKEN_AFTER).unwrap();
    assert_eq!(taken, [true; 2], "a member is let in");

    let writer = home.writer(&home.service_address(), "theft").unwrap();
    home.wait_for_lines(&home.service_address(), "theft", 20).unwrap();
    home.radiator(&stolen).unwrap().power_off().unwrap();
    let elsewhere =
        |s: &thermidor_lab::home::Status| s.runs_on(SERVICE).is_some_and(|active| active != stolen);
    home.home.wait(60, "the service to fail over", elsewhere).unwrap();

    let processes = |home: &RecordHome| -> Vec<Vec<u32>> {
        let of = |name: &&str| {
            let radiator = home.radiator(name).unwrap();
            ["run", "guard", "ingress", "volume-process"].map(|verb| radiator.pids_of(verb)).concat()
        };
        rest.iter().map(of).collect()
    };
    let before = (processes(&home), state(&home, rest[0]).unwrap());

    let here = home.radiator(home.home.current_radiator()).unwrap();
    let done = here.thermidor(&["leave", &stolen, "--stolen"], 60).unwrap();
    let secrets = String::from_utf8_lossy(&done.stdout);
    let stderr = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && stderr.contains("sealed under the new home key"), "{stderr}");
    assert!(secrets.contains("notes/token"), "{secrets}");
    assert!(stderr.contains("Run `thermidor kit replace`"), "{stderr}");

    std::thread::sleep(Duration::from_secs(2));
    let after = (processes(&home), state(&home, rest[0]).unwrap());
    assert_eq!(before.0, after.0, "no process ended");
    let epochs = |s: &State| s.services.values().map(|service| service.epoch).collect::<Vec<_>>();
    assert_eq!(epochs(&before.1), epochs(&after.1), "there is no failover");
    assert_ne!(before.1.authority_pem, after.1.authority_pem);

    // The thief's keys open no port, while those of the members still do.
    for (name, other) in [(rest[0], rest[1]), (rest[1], rest[0])] {
        let taken = taken_at(&home, thief.path(), name, &ports, TAKEN_AFTER).unwrap();
        assert!(!taken.contains(&true), "the thief is let in by {name}: {taken:?}");
        let member = copied(&home, other).unwrap();
        let taken = taken_at(&home, member.path(), name, &ports[..2], TAKEN_AFTER).unwrap();
        assert_eq!(taken, [true; 2], "{other} is let in by {name}");
    }

    // The thief starts the radiator in the household's own network.
    home.radiator(&stolen).unwrap().power_on().unwrap();
    std::thread::sleep(Duration::from_secs(10));
    let calm = state(&home, rest[0]).unwrap();
    assert_eq!(epochs(&after.1), epochs(&calm), "the thief moves nothing");
    assert!(calm.members.values().all(|m| m.name.as_str() != stolen));

    let delivered: DeliveryReport = writer.stop().unwrap();
    ensure_enough_delivered(&delivered).unwrap();
    home.add_acknowledged(&delivered);
    home.audit().unwrap();

    // Services can still use the secret.
    let notes = "  notes:\n    image: thermidor/record:1\n    command: [\"sleep\", \"infinity\"]\n    environment: { TOKEN: secret:notes/token }\n";
    home.declare(notes).unwrap();
    home.home.wait(60, "a service that needs the secret", |s| s.runs_on("notes").is_some()).unwrap();
}

fn ensure_enough_delivered(delivered: &DeliveryReport) -> Result<()> {
    ensure!(delivered.acknowledged.len() > 50, "hardly anything was acknowledged: {delivered:?}");
    ensure!(delivered.refused.is_empty(), "refused: {:?}", delivered.refused);
    Ok(())
}

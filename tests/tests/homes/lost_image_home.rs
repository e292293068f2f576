//! A radiator loses a volume's image while it is off, as when a disk is not mounted. It counts as in sync again only
//! when its replica equals the others.

use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

#[test]
fn a_radiator_that_lost_an_image_is_in_sync_only_once_it_holds_everything() {
    let mut home = RecordHome::form("lost-image").unwrap();
    home.audit_during(|_| Ok(())).unwrap();
    let first = home.active().unwrap();
    let others: Vec<&str> = RADIATORS.into_iter().filter(|name| *name != first).collect();
    let [next, loser] = others[..] else { unreachable!() };

    // Almost nothing is written in the epoch that begins here.
    home.home.run_here(&["move", SERVICE, next]).unwrap();
    home.home.wait(60, "the service to have moved", |s| s.runs_on(SERVICE) == Some(next)).unwrap();
    home.wait_until_healed().unwrap();
    home.run_commands_away_from(&[loser]).unwrap();

    let radiator = home.radiator(loser).unwrap();
    radiator.power_off().unwrap();
    home.home.wait(30, "its loss to be noticed", |s| !s.in_sync(loser)).unwrap();
    std::fs::remove_file(radiator.dir().join("data/volumes/record/image")).unwrap();
    radiator.power_on().unwrap();
    home.wait_until_healed().unwrap();

    let alike = home.check_replicas();
    // The search for bit rot may find and repair it first.
    let events = home.home.run_here(&["events"]).unwrap();
    let repaired = events.matches(&format!("was wrong on {loser}")).count();
    assert!(
        alike.is_ok() && repaired == 0,
        "{loser} was in sync without its data: {alike:?}, {repaired} MiB repaired"
    );
}

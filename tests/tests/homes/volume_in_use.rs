//! A service must move while a person's shell has its working directory in the volume's folder.

use std::fs::File;
use thermidor_api::states::ServiceState;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

#[test]
fn an_open_file_does_not_keep_a_service_down() {
    let mut home = RecordHome::form_patient("open-file").unwrap();
    let active = home.active().unwrap();
    let other = RADIATORS.iter().find(|name| **name != active).unwrap();
    home.run_commands_away_from(&[&active]).unwrap();

    let volume = home.radiator(&active).unwrap().paths().unwrap().volume("record").join("mnt");
    let open = File::open(volume).unwrap();
    let status = home.home.wait(10, "the service to run", |s| s.runs_on(SERVICE).is_some()).unwrap();
    let epoch = status.service(SERVICE).unwrap().epoch;

    home.home.run_here(&["move", SERVICE, other]).unwrap();
    let runs = home.home.wait(35, "the service to run again somewhere", |s| {
        s.service(SERVICE).is_some_and(|service| service.state == ServiceState::Runs && service.epoch > epoch)
    });

    drop(open);
    assert!(runs.is_ok(), "{:#}", runs.unwrap_err());
}

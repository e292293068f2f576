//! Apps that need a device or the network of their radiator.

use super::fixture::*;
use thermidor_model::app_hold::AppHold;
use thermidor_model::failure::Failure;
use thermidor_model::spec::{AppSpec, DeviceMapping, HomeSpec, PartNetwork, PartSpec};
use thermidor_model::telemetry::Readiness;
use thermidor_model::{Command, NodeId};

const STICK: &str = "/dev/ttyUSB0";

fn make_app(spec: &mut HomeSpec, part: PartSpec) {
    let app = AppSpec { parts: [("hub".to_owned(), part)].into(), ..AppSpec::default() };
    spec.services.get_mut(&mail()).unwrap().app = Some(Box::new(app));
}

fn with_device(host: &str) -> PartSpec {
    let mut part = PartSpec::default();
    part.options.devices.push(DeviceMapping {
        host: host.into(),
        path: host.into(),
        permissions: "rw".into(),
    });
    part
}

fn plug_into(home: &mut Home, holder: Option<NodeId>) {
    for node in [SALON, BUREAU, CAVE] {
        let lacks = Readiness::Failed(Failure::lack(&[STICK.into()]));
        home.images.insert(node, if holder == Some(node) { Readiness::Ready } else { lacks });
    }
}

#[test]
fn a_held_app_has_a_radiator_and_keeps_it_until_its_holder_is_gone() {
    let mut home = Home::declared(|spec| make_app(spec, PartSpec::default()));
    home.run(5_000);
    home.apply(Command::SetStopped { service: mail(), stopped: true });
    home.run(5_000);
    assert_eq!(home.active(), None);

    home.demand_w = [(SALON, 200.0), (BUREAU, 0.0), (CAVE, 0.0)].into();
    home.apply(Command::HoldApp { id: 7, hold: AppHold { app: mail(), holder: CAVE, parts: [].into() } });
    home.run(5_000);
    assert!(!home.state.may_start_part(&mail(), "hub"));

    home.demand_w = [(SALON, 0.0), (BUREAU, 250.0), (CAVE, 0.0)].into();
    home.now_ms += 3_600_000;
    home.run(5_000);
    assert_eq!(home.sentence(), "mail stays on salon: a command is using its volume");

    home.alive.remove(&CAVE);
    home.run(90_000);
    assert_eq!((home.state.is_held(&mail()), home.active()), (false, None));
}

#[test]
fn an_app_follows_its_stick_and_is_replicated_to_the_radiators_without_it() {
    let mut home = Home::declared(|spec| make_app(spec, with_device(STICK)));
    plug_into(&mut home, None);
    home.run(5_000);
    assert!(home.state.volumes[&maildir()].replicas.is_empty(), "it could never leave a first replica");
    assert_eq!(home.sentence(), "mail is down: bureau, cave, salon: this radiator has no /dev/ttyUSB0");
    assert!(home.remedy().unwrap().starts_with("Plug the device in"));

    plug_into(&mut home, Some(CAVE));
    home.run(5_000);
    assert_eq!((home.active(), home.state.volumes[&maildir()].in_sync.len()), (Some(CAVE), 3));
    assert_eq!(home.words_for(SALON), "this radiator has no /dev/ttyUSB0");

    plug_into(&mut home, Some(BUREAU));
    home.run(5_000);
    assert_eq!(home.active(), Some(BUREAU), "although its parts still ran");

    home.alive.remove(&BUREAU);
    home.observed.leader = SALON;
    home.run(15_000);
    assert_eq!(home.active(), Some(BUREAU), "it may only be paused there");
    assert!(home.sentence().starts_with("mail is down"), "{}", home.sentence());

    plug_into(&mut home, Some(SALON));
    home.run(5_000);
    assert_eq!(home.active(), Some(SALON));
}

#[test]
fn only_an_app_that_is_not_tied_to_its_radiator_moves_for_heat() {
    let on_host = PartSpec { network: PartNetwork::Host, ..PartSpec::default() };
    let mut privileged = PartSpec::default();
    privileged.options.privileged = true;

    for (part, tie) in [
        (privileged, Some("is privileged")),
        (with_device(STICK), Some("uses /dev/ttyUSB0")),
        (on_host, Some("is on its radiator's network and is reached at 10.0.0.1")),
        (with_device("/dev/dri"), None),
    ] {
        let mut home = Home::running_in(SALON);
        make_app(&mut home.state.declared.as_mut().unwrap().spec, part);
        home.demand_w.insert(BUREAU, 250.0);
        home.run(3_000);
        match tie {
            Some(tie) => assert_eq!(
                home.sentence(),
                format!("mail stays on salon: it {tie}, so it moves only after a failure or by command")
            ),
            None => assert_eq!(home.active(), Some(BUREAU)),
        }
    }
}

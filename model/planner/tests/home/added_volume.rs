//! A running service gets another volume in home.yaml: its container is stopped cleanly, not killed.

use thermidor_model::VolumeName;
use thermidor_model::reconcile::{Actual, Container, Device, Step, reconcile};
use thermidor_model::testing::{
    box_volume, declare, done, home_spec, mail, mount, serving_home, volume_spec,
};

#[test]
fn a_service_that_gets_another_volume_stops_cleanly_first() {
    let mut state = serving_home(3, 1);
    let films = VolumeName::new("films").unwrap();
    let mut spec = home_spec(3);
    spec.services.get_mut(&mail()).unwrap().volumes.push(mount(films.clone(), "/films"));
    spec.volumes.insert(films, volume_spec(64 << 20, 3));
    let command = declare(&state, spec);
    done(&mut state, command);
    // It still runs as declared before; the new volume has no replica here yet.
    let found = Actual {
        containers: [(mail(), Container { running: true, epoch: 1, current: false })].into(),
        engine_answers: true,
        devices: [(box_volume(), Device::Attached(1))].into(),
        leases: [(mail(), 1)].into(),
        ..Actual::default()
    };
    let next = reconcile(&state, 1, &found).remove(&mail()).unwrap();
    assert_ne!(next, Step::Kill, "what is done with the running container");
}

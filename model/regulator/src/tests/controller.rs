//! Simulated rooms against reference results, and the controller against simulated rooms.

use crate::simulation::{MassiveRoom, Room, Tank, TwoNodes};
use crate::{Controller, Sample};

/// A room as in common reference tables: 18 W/K, 2.4 MJ/K, 500 W.
fn test_room(at_c: f64) -> Room {
    Room { temperature_c: at_c, loss_w_per_k: 18.0, capacity_j_per_k: 2.4e6 }
}

fn sample(room: &Room, heat_w: f64) -> Sample {
    Sample { temperature_c: room.temperature_c, target_c: 19.0, outdoor_c: Some(5.0), heat_w, seconds: 60.0 }
}

#[test]
fn a_heated_room_settles_at_its_target() {
    let mut room = test_room(15.0);
    let mut controller = Controller::new(500.0, 300.0);
    let mut heat_w = 0.0;
    for _ in 0..3 * 24 * 60 {
        heat_w = controller.demand_w(sample(&room, heat_w)).unwrap().clamp(0.0, 500.0);
        // Heat from the sun, which the controller does not know about.
        room.step(heat_w + 60.0, 5.0, 60.0);
    }
    assert!((room.temperature_c - 19.0).abs() < 0.3, "{}", room.temperature_c);
}

#[test]
fn demand_grows_as_the_room_gets_colder_and_is_negative_when_too_warm() {
    let demand_at =
        |at_c: f64| Controller::new(500.0, 300.0).demand_w(sample(&test_room(at_c), 0.0)).unwrap();
    assert!(demand_at(16.0) > demand_at(18.0) && demand_at(18.0) > demand_at(19.0) && demand_at(19.0) > 0.0);
    assert!(demand_at(24.0) < 0.0);
    assert_eq!(demand_at(19.0).round(), (18.0 * 14.0f64).round(), "at the target: the loss, fed forward");
}

#[test]
fn the_integral_does_not_grow_while_the_heater_is_off() {
    let room = test_room(15.0);
    let mut controller = Controller::new(500.0, 0.0);
    let first = controller.demand_w(sample(&room, 0.0)).unwrap();
    let last = (0..10_000).map(|_| controller.demand_w(sample(&room, 0.0)).unwrap()).last().unwrap();
    assert!((first - last).abs() < 1.0, "{first} {last}");

    let after = controller.demand_w(Sample { temperature_c: 23.0, ..sample(&room, 0.0) }).unwrap();
    assert!(after < 0.0, "it is over at once: {after}");
}

#[test]
fn full_power_is_learned_but_not_from_one_wrong_reading() {
    let room = test_room(18.0);
    let mut controller = Controller::new(250.0, 300.0);
    controller.demand_w(sample(&room, 5_000.0));
    assert!(controller.power_w() <= 500.0);

    let mut controller = Controller::new(250.0, 300.0);
    for _ in 0..200 {
        controller.demand_w(sample(&room, 300.0));
    }
    assert!((controller.power_w() - 300.0).abs() < 1.0);
}

#[test]
fn small_changes_of_demand_are_delayed_but_a_new_target_applies_at_once() {
    let room = test_room(18.0);
    let mut controller = Controller::new(500.0, 300.0);
    let first = controller.demand_w(sample(&room, 0.0)).unwrap();

    let warmer = Sample { temperature_c: 18.05, ..sample(&room, 0.0) };
    for _ in 0..4 {
        assert_eq!(controller.demand_w(warmer), Some(first));
    }
    assert!(controller.demand_w(warmer).unwrap() < first, "the hold is over");

    let wanted = controller.demand_w(Sample { target_c: 19.1, ..warmer }).unwrap();
    assert!(wanted > first);
    let colder = Sample { temperature_c: 17.0, target_c: 19.1, ..warmer };
    assert!(controller.demand_w(colder).unwrap() > wanted + 100.0, "much colder is told at once");
}

#[test]
fn invalid_measurements_give_no_demand_and_change_nothing() {
    let room = test_room(18.0);
    let mut controller = Controller::new(500.0, 300.0);
    let before = controller.clone();
    for bad in [f64::NAN, f64::INFINITY] {
        assert_eq!(controller.demand_w(Sample { temperature_c: bad, ..sample(&room, 0.0) }), None);
        assert_eq!(controller.demand_w(Sample { outdoor_c: Some(bad), ..sample(&room, 0.0) }), None);
    }
    assert_eq!(controller.demand_w(Sample { seconds: -1.0, ..sample(&room, 0.0) }), None);
    assert_eq!(controller, before);
}

#[test]
fn a_room_without_losses_stores_all_heat() {
    let mut room = Room { loss_w_per_k: 0.0, ..test_room(15.0) };
    room.step(100.0, -20.0, 3600.0);
    assert!((room.temperature_c - 15.0 - 100.0 * 3600.0 / 2.4e6).abs() < 1e-9);

    let mut still = test_room(15.0);
    still.step(0.0, 15.0, 1e6);
    assert_eq!(still.temperature_c, 15.0);
}

#[test]
fn one_long_step_equals_many_short_ones() {
    let two = TwoNodes {
        temperature_c: [18.0, 21.0],
        capacity_j_per_k: [2e5, 3e6],
        loss_w_per_k: [8.0, 10.0],
        between_w_per_k: 90.0,
    };
    let mut long = two;
    let mut short = two;
    long.step([300.0, 20.0], 3.0, 7200.0);

    // Explicit Euler steps, for comparison.
    for _ in 0..720_000 {
        let t = short.temperature_c;
        let flow = 90.0 * (t[1] - t[0]);
        short.temperature_c[0] += 0.01 * (300.0 + 8.0 * (3.0 - t[0]) + flow) / 2e5;
        short.temperature_c[1] += 0.01 * (20.0 + 10.0 * (3.0 - t[1]) - flow) / 3e6;
    }

    for i in 0..2 {
        assert!((long.temperature_c[i] - short.temperature_c[i]).abs() < 1e-3, "{long:?} {short:?}");
    }
}

#[test]
fn the_air_of_a_massive_room_answers_before_its_walls() {
    let mut room = MassiveRoom::new(18.0, (2e5, 8.0), (4e6, 10.0), 100.0);
    room.step(500.0, 18.0, 600.0);
    assert!(room.air_c() > 18.5 && room.mass_c() < 18.2, "{room:?}");
    room.step(0.0, 18.0, 1e9);
    assert!((room.air_c() - 18.0).abs() < 1e-6);
}

#[test]
fn a_tank_has_layers_and_is_drawn_from_the_top() {
    let mut tank = Tank::new(200.0, 55.0, 0.0);
    let before = tank.mean_c();
    let out = tank.draw(60.0, 10.0);
    assert_eq!(out, 55.0);
    assert!((tank.mean_c() - (before - 60.0 * 45.0 / 200.0)).abs() < 1e-9, "heat is conserved");
    assert!(tank.layers_c()[0] > tank.layers_c()[1]);

    let cold = tank.mean_c();
    tank.step(400.0, 15.0, 3600.0);
    assert!((tank.mean_c() - cold - 400.0 * 3600.0 / (200.0 * 4186.0)).abs() < 1e-6);

    let emptied = tank.draw(1e4, 10.0);
    assert!((10.0..20.0).contains(&emptied), "{emptied}");
}

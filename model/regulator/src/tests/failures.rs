//! Sensor, filler, regulator and clock fail.

use super::*;

fn settled(spec: RadiatorSpec) -> Rig<'static> {
    let mut rig = Rig::new(spec, 19.0);
    rig.sensor_step_k = 0.1;
    rig.hours(6);
    rig
}

#[test]
fn one_bad_reading_changes_nothing_even_if_it_stands_for_an_hour() {
    for lie_c in [0.0, 35.0, 85.0, -127.0, f64::NAN] {
        let mut rig = settled(with_element(salon(), 1000.0));
        let mut twin = settled(with_element(salon(), 1000.0));
        let last_c = rig.decision.temperature_c;
        for _ in 0..60 {
            let lied = rig.minute(|inputs| {
                inputs.temperature_c = Some(lie_c);
                inputs.outdoor_c = Some(lie_c + 20.0);
            });
            assert_eq!(lied, twin.minute(|inputs| inputs.temperature_c = last_c), "{lie_c}");
        }
        assert_eq!(rig.minute(|_| {}), twin.minute(|_| {}));
    }
}

#[test]
fn a_second_bad_reading_or_one_that_lasts_stays_the_same_fault() {
    for (lie_c, second_c, after_minutes) in [(0.0, 0.1, 1), (85.0, 84.0, 1), (85.0, 85.0, 65)] {
        let mut rig = settled(salon());
        rig.minute(|inputs| inputs.temperature_c = Some(lie_c));
        let lie = |inputs: &mut Inputs<'_>| inputs.temperature_c = Some(second_c);
        assert_eq!(rig.minutes_until(lie, |rig| rig.decision.temperature_c.is_none()), after_minutes);

        let faults = rig.decision.faults.clone();
        assert_eq!((faults.len(), rig.decision.activity), (1, Activity::Fallback));
        assert!((0..10).all(|_| rig.minute(lie).faults == faults));
        assert_eq!(rig.minute(|_| {}).faults, []);
    }
}

#[test]
fn one_reading_above_the_limit_of_a_tank_or_a_case_stops_the_heat_at_once() {
    let mut tank = Rig::new(
        with_element(RadiatorSpec { heats: Heats::Water { tank_l: 200.0 }, ..salon() }, 2000.0),
        30.0,
    );
    tank.inputs.override_c = Some(55.0);
    assert!(tank.minute(|_| {}).element_on);

    for hot_c in [85.0, 1e6] {
        assert_eq!(tank.minute(|inputs| inputs.temperature_c = Some(hot_c)).activity, Activity::TooHot);
        assert_eq!(tank.heat_w(), 0.0);
        assert!(tank.minute(|_| {}).computer_w > 0.0);
    }

    assert_eq!(settled(salon()).minute(|inputs| inputs.case_c = Some(85.0)).computer_w, 0.0);
}

#[test]
fn a_new_level_that_lasts_is_believed() {
    let mut rig = settled(salon());
    rig.room.temperature_c = 28.0;
    assert!((15..=60).contains(&rig.minutes_until(|_| {}, |rig| rig.decision.temperature_c > Some(25.0))));
}

#[test]
fn a_stuck_sensor_is_found_before_the_room_is_hot_or_freezes() {
    for stuck_c in [17.0, 19.0, 21.0] {
        let mut rig = settled(with_element(salon(), 1000.0));
        let stuck = |inputs: &mut Inputs<'_>| inputs.temperature_c = Some(stuck_c);
        assert!(rig.minutes_until(stuck, |rig| !rig.decision.faults.is_empty()) <= 12 * 60 + 1);
        assert!((14.0..25.0).contains(&rig.room.temperature_c), "{stuck_c}: {}", rig.room.temperature_c);

        rig.hours_with(3, stuck);
        assert_eq!(rig.decision.activity, Activity::Fallback);
        assert!(rig.minutes_until(|_| {}, |rig| rig.decision.faults.is_empty()) <= 60);
    }
}

#[test]
fn a_room_that_is_held_well_is_not_taken_for_a_stuck_sensor() {
    for (step_k, power_w) in [(0.1, 500.0), (0.5, 500.0), (0.1, 252.0), (0.5, 252.0)] {
        let mut rig = Rig::new(RadiatorSpec { power_w, ..salon() }, 19.0);
        rig.sensor_step_k = step_k;
        for _ in 0..5 * 1440 {
            assert_eq!(rig.minute(|_| {}).faults, [], "{step_k} K, {power_w} W");
            assert!((rig.room.temperature_c - 19.0).abs() <= 0.8, "{step_k} K, {power_w} W: {:?}", rig.room);
        }
    }
}

#[test]
fn the_element_takes_over_from_a_filler_that_fails_and_gives_way_again() {
    let mut rig = settled(with_element(salon(), 1000.0));
    assert!((0..600).all(|_| !rig.minute(|_| {}).element_on));
    assert_between(rig.hours_with(12, |inputs| inputs.reachable_w = 0.0), 18.7, 19.6);
    rig.hours(1);
    assert!((0..600).all(|_| !rig.minute(|_| {}).element_on));
}

#[test]
fn a_filler_that_comes_back_does_not_overheat_the_room() {
    let mut rig = settled(salon());
    assert!(rig.hours_with(12, |inputs| inputs.reachable_w = 0.0).0 < 16.0);
    assert!(rig.hours(36).1 < 19.5);
    assert_between(rig.hours(1), 18.8, 19.2);
}

#[test]
fn a_restart_while_heating_ahead_is_still_on_time() {
    let mut rig = Rig::new(salon_with_setback(), 19.0);
    rig.hours(48 + 5);
    assert_eq!(rig.decision.activity, Activity::Preheating);
    rig.restart();
    rig.assert_warm_at_seven();
}

#[test]
fn an_element_gets_one_rest_however_often_the_daemon_restarts() {
    let mut rig = Rig::new(with_element(salon(), 1000.0), 10.0);
    assert!(rig.minute(|_| {}).element_on);
    let memory = rig.regulator.memory();
    assert!(memory.is_urgent(&Memory { element: LastSwitch::Unknown, ..memory.clone() }));

    let minutes = [(); 6].map(|()| {
        rig.restart();
        rig.minute(|_| {}).element_on
    });
    assert_eq!(minutes, [false, false, false, false, false, true]);

    // A clock that has lost its time does not make the rest longer.
    rig.minute(|inputs| inputs.house_is_full = true);
    rig.restart();
    rig.inputs.unix_ms = 0;
    assert_eq!(rig.minutes_until(|_| {}, |rig| rig.decision.element_on), 6);
}

#[test]
fn it_is_warm_at_seven_when_summer_time_begins_and_ends() {
    for (at, becomes) in [(2, 3), (3, 2)] {
        let mut rig = Rig::new(salon_with_setback(), 19.0);
        rig.hours(48 + at);
        rig.inputs.minute_of_day = becomes * 60;
        rig.assert_warm_at_seven();
    }
}

#[test]
fn a_wall_clock_that_jumps_by_years_does_not_disturb_a_room() {
    let mut rig = settled(salon());
    for unix_ms in [0, 500_000 * HOUR_MS, HOUR_MS] {
        rig.inputs.unix_ms = unix_ms;
        assert_between(rig.hours(2), 18.8, 19.2);
    }
}

#[test]
fn nothing_that_is_set_lets_a_room_freeze() {
    let settings: [fn(&mut Inputs<'_>); 5] = [
        |inputs| inputs.off = true,
        |inputs| inputs.override_c = Some(0.0),
        |inputs| inputs.mode.mode = Mode::Holiday,
        |inputs| inputs.mode.mode = Mode::Summer,
        |inputs| inputs.window_open = Some(true),
    ];
    for set in settings {
        let mut rig = Rig::new(salon(), 7.2);
        rig.around_c = -10.0;
        assert!(rig.hours_with(48, set).0 >= FROST_C);
    }
}

#[test]
fn a_sensor_that_says_zero_for_good_does_not_bake_the_room() {
    let zero = |inputs: &mut Inputs<'_>| inputs.temperature_c = Some(0.0);
    let mut rig = settled(with_element(salon(), 1000.0));
    assert!(rig.hours_with(24, zero).1 < 19.2);

    // A new regulator sees no jump.
    let mut rig = Rig::new(with_element(salon(), 1000.0), 19.0);
    assert_between(rig.hours_with(31, zero), 10.0, 22.0);
    assert_eq!(rig.decision.activity, Activity::Fallback);
}

#[test]
fn a_dead_sensor_does_not_let_a_room_freeze_if_the_weather_is_known() {
    let mut weak = with_element(RadiatorSpec { power_w: 100.0, ..salon() }, 1000.0);
    weak.heating.room = Some(thermidor_model::spec::RoomSpec {
        loss_w_per_k: 18.0,
        capacity_kj_per_k: 2400.0,
        sun_m2: 0.0,
        gains_w: 0.0,
        year_kwh: None,
    });

    for (spec, off) in [(salon(), false), (salon(), true), (weak, false)] {
        let mut rig = Rig::new(spec, 10.0);
        rig.around_c = -10.0;
        assert_between(
            rig.hours_with(96, |inputs| (inputs.temperature_c, inputs.off) = (None, off)),
            FROST_C,
            10.5,
        );
    }
}

#[test]
fn an_element_whose_plug_fails_does_not_wind_the_controller_up() {
    let demand_w = |fault: Option<ElementFault>| {
        let mut rig = Rig::new(with_element(RadiatorSpec { power_w: 150.0, ..salon() }, 500.0), 18.8);
        for _ in 0..45 {
            rig.minute(|inputs| {
                inputs.temperature_c = Some(18.8);
                inputs.element_w = 0.0;
                inputs.element_fault = fault;
            });
        }
        rig.decision.demand_w.unwrap()
    };
    for fault in [ElementFault::StaysOff, ElementFault::MayBeOn] {
        assert!(demand_w(Some(fault)) + 20.0 < demand_w(None), "{fault:?}");
    }
}

#[test]
fn an_element_that_may_be_on_keeps_its_place_on_the_socket() {
    let mut spec = with_element(salon(), 1000.0);
    spec.heating.socket_w = Some(1200.0);
    let mut rig = Rig::new(spec, 22.0);
    for (fault, limit_w) in [(ElementFault::MayBeOn, 180.0), (ElementFault::StaysOff, 500.0)] {
        assert_eq!(rig.minute(|inputs| inputs.element_fault = Some(fault)).limit_w.round(), limit_w);
    }
}

#[test]
fn when_one_part_after_another_fails_the_limits_hold_and_the_room_does_not_freeze() {
    let mut spec = with_element(salon(), 1000.0);
    let night = thermidor_model::backup::Window { from: 22 * 60, to: 7 * 60 };
    spec.heating.limit_w = Some(400.0);
    spec.heating.socket_w = Some(1300.0);
    spec.heating.quiet = vec![(night, 60.0)];
    spec.heating.fallback_w = Some(350.0);
    let mut rig = settled(spec);
    rig.around_c = -10.0;

    let day = |rig: &mut Rig<'static>, what: &str, fault: fn(&mut Inputs<'_>)| {
        for _ in 0..1440 {
            let limit_w = if night.contains(rig.inputs.minute_of_day) { 60.0 } else { 400.0 };
            rig.minute(fault);
            assert!(rig.inputs.computer_w <= limit_w && rig.heat_w() <= 1300.0, "{what}: {:?}", rig.decision);
            assert!((FROST_C..=30.0).contains(&rig.room.temperature_c), "{what}: {:?}", rig.room);
        }
    };

    rig.room.loss_w_per_k *= 2.0;
    day(&mut rig, "the room loses twice its heat", |_| {});
    rig.room.loss_w_per_k /= 2.0;

    day(&mut rig, "the sensor lies", |inputs| inputs.temperature_c = Some(85.0));
    day(&mut rig, "the broker is away", |inputs| (inputs.temperature_c, inputs.outdoor_c) = (None, None));

    rig.regulator = Regulator::new(&rig.spec, Memory::default());
    day(&mut rig, "the controller has forgotten all", |_| {});

    // Filler and element end with the daemon, and systemd starts it again.
    rig.room.step(0.0, rig.around_c, 600.0);
    rig.inputs.computer_w = 0.0;
    rig.inputs.element_w = 0.0;
    rig.restart();
    day(&mut rig, "the daemon was away", |_| {});

    day(&mut rig, "filler makes nothing", |inputs| inputs.reachable_w = 0.0);
    day(&mut rig, "all works again", |_| {});
    assert_between(rig.hours(6), 18.0, 20.0);
}

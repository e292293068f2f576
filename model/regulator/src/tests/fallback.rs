//! A room or a tank whose reading is missing or in doubt.

use super::*;

type Setting = fn(&mut Inputs<'_>);

const FLOOR_W: f64 = 152.5;
const CAP_W: f64 = 762.5;

/// A computer of 25 W with a heater of 1,500 W, in a room that is at this temperature with 0 °C outdoors.
fn mini_pc(room_c: f64) -> Rig<'static> {
    let mut rig = Rig::new(with_element(RadiatorSpec { power_w: 25.0, ..salon() }, 1500.0), room_c);
    rig.around_c = 0.0;
    rig
}

fn without_outdoors(inputs: &mut Inputs<'_>) {
    inputs.outdoor_c = None;
}

fn without_any_sensor(inputs: &mut Inputs<'_>) {
    inputs.temperature_c = None;
    inputs.outdoor_c = None;
}

/// The mean heat of these hours.
fn mean_w<'a>(rig: &mut Rig<'a>, hours: u32, tamper: impl Fn(&mut Inputs<'a>)) -> f64 {
    let each_minute = (0..hours * 60).map(|_| {
        rig.minute(&tamper);
        rig.heat_w()
    });
    each_minute.sum::<f64>() / f64::from(hours * 60)
}

/// Allows a wide margin, because both the recent heat and its measurement depend on where in its cycle the element is.
#[track_caller]
fn assert_about(heat_w: f64, expected_w: f64) {
    assert!((heat_w - expected_w).abs() <= 0.15 * expected_w + 10.0, "{heat_w} W instead of {expected_w} W");
}

#[test]
fn a_room_keeps_its_heat_for_a_day_and_is_then_only_kept_from_freezing() {
    for knows_weather in [true, false] {
        let weather = move |inputs: &mut Inputs<'_>| inputs.outdoor_c = knows_weather.then_some(0.0);
        let dead = move |inputs: &mut Inputs<'_>| {
            weather(inputs);
            inputs.temperature_c = None;
        };
        let mut rig = mini_pc(19.0);
        rig.hours_with(72, weather);

        assert_between(rig.hours_with(24, dead), 17.5, 21.0);
        assert_eq!((rig.decision.activity, rig.decision.demand_w), (Activity::Fallback, None));
        assert!(rig.hours_with(120, dead).0 >= FROST_C, "{knows_weather}");
        assert_between(rig.hours_with(24, dead), FROST_C, 11.5);
    }
}

#[test]
fn a_cold_room_gets_the_heater_up_to_the_cap_also_if_outdoors_reads_in_fahrenheit() {
    for outdoor_c in [None, Some(23.0)] {
        let dead =
            move |inputs: &mut Inputs<'_>| (inputs.temperature_c, inputs.outdoor_c) = (None, outdoor_c);
        let mut rig = mini_pc(9.0);
        for _ in 0..10 {
            rig.minute(|inputs| inputs.outdoor_c = outdoor_c);
        }

        assert_about(mean_w(&mut rig, 24, dead), CAP_W);
        assert_about(mean_w(&mut rig, 24, dead), CAP_W / 2.0);
    }
}

#[test]
fn a_restart_forgets_neither_the_heat_nor_how_long_the_sensor_has_been_dead() {
    let mut rig = mini_pc(19.0);
    rig.hours_with(48, without_outdoors);
    let stored = rig.regulator.memory();
    rig.hours_with(1, without_any_sensor);
    assert!(rig.regulator.memory().is_urgent(&Memory::default()));
    let of_sensor = Memory { element: stored.element, ..rig.regulator.memory() };
    assert!(!of_sensor.is_urgent(&stored), "the file is from the same moment");

    rig.restart();
    assert_about(mean_w(&mut rig, 12, without_any_sensor), 18.0 * 19.0);

    rig.restart();
    rig.inputs.unix_ms += 12 * HOUR_MS;
    assert_about(mean_w(&mut rig, 12, without_any_sensor), 18.0 * 19.0 / 2.0);
}

#[test]
fn a_sensor_that_never_gave_a_reading_leaves_the_floor_except_in_summer() {
    let settings: [(Setting, f64); 5] = [
        (|_| {}, FLOOR_W),
        (|inputs| inputs.mode.mode = Mode::Holiday, FLOOR_W),
        (|inputs| inputs.mode.mode = Mode::Summer, 0.0),
        (|inputs| inputs.off = true, 0.0),
        (|inputs| inputs.outdoor_c = Some(18.0), 0.0),
    ];
    for (set, heat_w) in settings {
        let mut rig = mini_pc(12.0);
        let dead = |inputs: &mut Inputs<'_>| {
            without_any_sensor(inputs);
            set(inputs);
        };
        assert_about(mean_w(&mut rig, 72, dead), heat_w);
    }
}

#[test]
fn a_room_that_was_warm_without_heat_gets_none_for_weeks() {
    let mut rig = mini_pc(25.0);
    rig.around_c = 25.0;
    rig.hours_with(1, without_outdoors);

    assert_eq!(mean_w(&mut rig, 29 * 24, without_any_sensor), 0.0);
    rig.hours_with(24, without_any_sensor);
    assert_about(mean_w(&mut rig, 24, without_any_sensor), FLOOR_W);
}

#[test]
fn off_and_holidays_end_the_kept_heat_but_not_frost_protection() {
    let settings: [Setting; 2] = [|inputs| inputs.off = true, |inputs| inputs.mode.mode = Mode::Holiday];
    for set in settings {
        let mut rig = mini_pc(19.0);
        rig.hours_with(48, without_outdoors);
        rig.hours_with(1, without_any_sensor);

        set(&mut rig.inputs);
        rig.hours_with(1, without_any_sensor);
        assert_eq!(mean_w(&mut rig, 12, without_any_sensor), 0.0);
        assert!(rig.hours_with(240, without_any_sensor).0 >= FROST_C);
    }
}

#[test]
fn a_lower_target_lowers_the_kept_heat_and_the_limit_of_the_house_holds_the_heater() {
    let mut rig = mini_pc(19.0);
    rig.hours_with(48, without_outdoors);

    rig.inputs.mode.mode = Mode::Away;
    assert_about(mean_w(&mut rig, 12, without_any_sensor), 18.0 * 19.0 * 0.75);
    rig.inputs.house_is_full = true;
    assert_eq!(mean_w(&mut rig, 6, without_any_sensor), 25.0);
}

#[test]
fn the_element_of_a_tank_stays_off() {
    let tank = RadiatorSpec { heats: Heats::Water { tank_l: 200.0 }, ..salon() };
    let mut rig = Rig::new(with_element(tank, 2000.0), 30.0);
    rig.inputs.override_c = Some(55.0);
    assert!(rig.minute(|_| {}).element_on);

    assert!((0..3 * 1440).all(|_| !rig.minute(without_any_sensor).element_on));
    assert_eq!((rig.decision.activity, rig.heat_w()), (Activity::Fallback, 50.0));
}

#[test]
fn a_room_that_reads_in_fahrenheit_is_reported_and_kept_from_freezing() {
    for (room_c, outdoor_c) in [(5.0, None), (5.0, Some(-10.0)), (2.0, Some(-10.0))] {
        let in_fahrenheit = move |inputs: &mut Inputs<'_>| {
            inputs.temperature_c = inputs.temperature_c.map(|c| 32.0 + 1.8 * c);
            inputs.outdoor_c = outdoor_c;
        };
        let mut rig = mini_pc(room_c);
        rig.around_c = -10.0;
        let faults = rig.minute(in_fahrenheit).faults.clone();
        assert!(
            matches!(faults[..], [HeatFault::Doubted(Doubt::Fahrenheit | Doubt::AmbiguousUnit)]),
            "{faults:?}"
        );

        rig.hours_with(24, in_fahrenheit);
        assert_between(rig.hours_with(72, in_fahrenheit), 6.5, 9.0);
    }
}

fn fahrenheit_with(outdoor_c: Option<f64>) -> impl Fn(&mut Inputs<'_>) + Copy {
    move |inputs| {
        inputs.temperature_c = inputs.temperature_c.map(|c| 32.0 + 1.8 * c);
        inputs.outdoor_c = outdoor_c;
    }
}

#[test]
fn a_room_in_fahrenheit_is_kept_from_freezing_if_outdoors_is_in_fahrenheit_too() {
    for outdoor_c in [-10.0, -5.0, 3.0] {
        let in_fahrenheit = fahrenheit_with(Some(32.0 + 1.8 * outdoor_c));
        let mut rig = mini_pc(5.0);
        rig.around_c = outdoor_c;

        rig.hours_with(96, in_fahrenheit);
        assert_between(rig.hours_with(48, in_fahrenheit), 6.5, 9.0);
    }
}

#[test]
fn a_room_just_above_32_f_gets_the_floor_without_outdoors_also_after_a_restart() {
    let mut rig = mini_pc(1.0);
    rig.around_c = -5.0;
    let faults = rig.minute(fahrenheit_with(None)).faults.clone();
    assert_eq!(faults, [HeatFault::Doubted(Doubt::AmbiguousUnit)]);
    assert_between(rig.hours_with(120, fahrenheit_with(None)), 0.5, 4.0);

    rig.restart();
    rig.room.temperature_c = -2.0;
    assert_about(mean_w(&mut rig, 12, fahrenheit_with(None)), FLOOR_W);
}

#[test]
fn a_room_that_is_first_read_in_a_heat_wave_gets_little_heat_or_none() {
    let settings: [(Setting, f64); 4] = [
        (|_| {}, 38.0),
        (|inputs| inputs.off = true, 33.0),
        (|inputs| inputs.mode.mode = Mode::Summer, 33.0),
        (|inputs| inputs.outdoor_c = Some(32.0), 33.0),
    ];
    for (set, most_c) in settings {
        let mut rig = mini_pc(33.0);
        rig.around_c = 32.0;
        let (_, highest_c) = rig.hours_with(120, |inputs| {
            without_outdoors(inputs);
            set(inputs);
        });
        assert!(highest_c <= most_c, "{highest_c} instead of {most_c}");
    }
}

#[test]
fn a_room_in_fahrenheit_that_was_first_read_frozen_is_doubted_once_it_has_thawed() {
    let mut rig = mini_pc(-1.0);
    rig.around_c = 14.0;
    rig.minutes_until(fahrenheit_with(None), |rig| rig.room.temperature_c > 11.0);

    rig.around_c = -10.0;
    assert!(rig.hours_with(120, fahrenheit_with(None)).0 >= 6.5);
}

#[test]
fn a_room_in_fahrenheit_is_heated_after_a_power_cut_also_if_it_has_frozen() {
    for (cooled_c, outdoor_c) in [(4.0, None), (-2.0, None), (-2.0, Some(-10.0)), (-4.5, Some(-10.0))] {
        let mut rig = mini_pc(5.0);
        rig.around_c = -10.0;
        rig.minute(fahrenheit_with(outdoor_c));
        let memory = rig.regulator.memory();
        assert!(memory.is_urgent(&Memory { doubted_f: None, ..memory.clone() }));

        rig.restart();
        rig.room.temperature_c = cooled_c;
        rig.hours_with(48, fahrenheit_with(outdoor_c));
        let (lowest_c, _) = rig.hours_with(24, fahrenheit_with(outdoor_c));
        assert!(lowest_c >= 6.5, "{lowest_c} after {cooled_c} with {outdoor_c:?}");
    }
}

#[test]
fn the_doubt_about_fahrenheit_ends_with_the_right_unit_or_where_no_room_can_be_frozen() {
    for (reading, outdoor_c) in [(5.0, Some(-10.0)), (30.0, Some(20.0)), (24.0, None)] {
        let mut rig = mini_pc(5.0);
        rig.minute(fahrenheit_with(None));
        assert_eq!(rig.regulator.memory().doubted_f, Some(41.0));

        rig.restart();
        rig.minute(|inputs| (inputs.temperature_c, inputs.outdoor_c) = (Some(reading), outdoor_c));
        assert_eq!(rig.regulator.memory().doubted_f, None, "{reading}");
    }
}

#[test]
fn a_room_that_has_warmed_to_41_c_gets_no_heat_also_after_a_restart() {
    let mut rig = mini_pc(30.0);
    rig.around_c = 45.0;
    rig.minutes_until(without_outdoors, |rig| rig.room.temperature_c > 41.0);

    rig.restart();
    assert_eq!(mean_w(&mut rig, 3, without_outdoors), 0.0);
    assert_eq!(rig.decision.faults, []);
}

#[test]
fn the_temperature_of_a_plug_does_not_let_its_room_freeze() {
    let in_plug = |inputs: &mut Inputs<'_>| {
        inputs.temperature_c = inputs.temperature_c.map(|c| c + 20.0);
        inputs.may_measure_plug = true;
    };
    let mut rig = mini_pc(8.0);
    rig.around_c = -10.0;

    assert!(rig.hours_with(120, in_plug).0 >= FROST_C);
    assert!(rig.decision.faults.contains(&HeatFault::Doubted(Doubt::Plug)));
}

#[test]
fn with_the_heat_off_a_plug_gets_heat_only_at_a_sign_of_frost() {
    for (room_c, outdoor_c, is_heated) in [(25.0, None, false), (12.0, None, true), (25.0, Some(-10.0), true)]
    {
        let mut rig = mini_pc(room_c);
        rig.around_c = room_c;
        rig.inputs.off = true;

        let heat_w =
            mean_w(&mut rig, 3, |inputs| (inputs.may_measure_plug, inputs.outdoor_c) = (true, outdoor_c));
        assert_eq!(heat_w > 0.0, is_heated, "{heat_w} W at {room_c} with {outdoor_c:?}");
    }
}

#[test]
fn the_test_of_a_stuck_sensor_does_not_let_a_room_freeze() {
    let stuck = |inputs: &mut Inputs<'_>| inputs.temperature_c = Some(8.0);
    let mut rig = mini_pc(8.0);
    rig.around_c = -10.0;
    rig.inputs.override_c = Some(8.0);
    rig.hours(96);

    let (lowest_c, _) = rig.hours_with(96, stuck);
    assert!(lowest_c >= 6.0, "{lowest_c}");
}

#[test]
fn a_sensor_that_sticks_above_the_target_rules_frost_out_only_in_a_room_that_needed_no_heat() {
    fn stuck_at(reading_c: f64) -> impl Fn(&mut Inputs<'_>) {
        move |inputs| (inputs.temperature_c, inputs.outdoor_c) = (Some(reading_c), None)
    }

    let mut heated = mini_pc(19.0);
    heated.hours_with(48, without_outdoors);
    let (lowest_c, _) = heated.hours_with(240, stuck_at(21.0));
    assert!(lowest_c >= 6.5, "{lowest_c}");

    let mut unheated = mini_pc(24.0);
    unheated.around_c = 26.0;
    unheated.hours_with(48, without_outdoors);
    assert_eq!(mean_w(&mut unheated, 240, stuck_at(25.0)), 0.0);
}

/// A computer of 250 W with a heater of 1,000 W, whose sensor has given one reading. The cap is 625 W.
fn after_one_cold_reading(room_c: f64) -> Rig<'static> {
    let mut rig = Rig::new(with_element(RadiatorSpec { power_w: 250.0, ..salon() }, 1000.0), room_c);
    set_target(&mut rig, 20.0);
    for _ in 0..3 {
        rig.minute(without_outdoors);
    }
    assert!(rig.minute(without_any_sensor).element_on);
    rig
}

/// Changes the target as `apply` does.
fn set_target(rig: &mut Rig<'_>, target_c: f64) {
    rig.spec.comfort = Some(ComfortSpec { target_c, schedule: Vec::new() });
    let memory = Memory { element: LastSwitch::Unknown, ..rig.regulator.memory() };
    let before = std::mem::replace(&mut rig.regulator, Regulator::new(&rig.spec, memory));
    rig.regulator.continue_cycle_of(&before);
}

#[test]
fn an_edit_does_not_cut_the_kept_heat_short() {
    let mut rig = after_one_cold_reading(9.0);
    assert_about(mean_w(&mut rig, 6, without_any_sensor), 625.0);
    rig.minutes_until(without_any_sensor, |rig| !rig.decision.element_on);
    let rest = rig.minutes_until(without_any_sensor, |rig| rig.decision.element_on);
    assert!((12..=16).contains(&rest), "{rest} minutes");

    set_target(&mut rig, 21.0);
    assert!(rig.minute(without_any_sensor).element_on);

    let each_minute = (0..360).map(|minute| {
        if minute % 5 == 0 {
            set_target(&mut rig, 21.0 + f64::from(minute % 2));
        }
        rig.minute(without_any_sensor);
        rig.heat_w()
    });
    assert_about(each_minute.sum::<f64>() / 360.0, 625.0);
}

#[test]
fn the_kept_heat_goes_on_where_off_has_interrupted_it() {
    for off_minutes in [1, 9] {
        // A colder room would soon get frost protection, also while it is off.
        let mut rig = after_one_cold_reading(14.0);

        let mut given_w = Vec::new();
        for minute in 0..600 {
            rig.inputs.off = minute % (off_minutes + 6) < off_minutes;
            rig.minute(without_any_sensor);
            if rig.inputs.off {
                assert_eq!(rig.heat_w(), 0.0);
            } else {
                given_w.push(rig.heat_w());
            }
        }
        assert_about(given_w.iter().sum::<f64>() / given_w.len() as f64, 625.0);
    }
}

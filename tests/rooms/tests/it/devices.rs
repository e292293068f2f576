//! Real devices in the reference room.

use thermidor_model::heat::{Disbelief, HeatFault};
use thermidor_planner::simulate::WeatherYear;
use thermidor_rooms::RoomTrial;
use thermidor_rooms::devices::{DeviceTrial, SensorFault, Thermometer};

fn mannheim() -> Vec<(f64, f64)> {
    WeatherYear::parse(include_str!("../../../../examples/weather/mannheim.csv")).unwrap().hours().to_vec()
}

/// Nine days of February with cold nights and much sun.
fn piedmont() -> Vec<(f64, f64)> {
    let rows =
        include_str!("data/piedmont_february.csv").lines().skip(1).map(|row| row.split_once(',').unwrap());
    rows.map(|(outdoor_c, sun)| (outdoor_c.parse().unwrap(), sun.parse().unwrap())).collect()
}

/// With one heat capacity and with air and walls; the second has a setback, and no outdoor sensor, and the last lacks only that.
fn rooms() -> [RoomTrial; 4] {
    let plain = RoomTrial::default();
    let massive = RoomTrial { massive: true, ..RoomTrial::default() };
    let blind = RoomTrial { without_outdoor_sensor: true, ..massive };
    [plain, RoomTrial { night_setback: true, ..blind }, massive, blind]
}

#[test]
fn a_mini_pc_with_a_heater_is_warmer_than_with_hysteresis_and_switches_no_more() {
    let weather = mannheim();
    for trial in rooms()
        .map(|room| [Thermometer::USUAL, Thermometer::HALVES].map(|it| DeviceTrial::mini_pc(room, it)))
        .as_flattened()
    {
        let ours = trial.regulated(&weather);
        let theirs = trial.with_hysteresis(&weather);
        let figures = [&ours, &theirs].map(|it| (it.under_kh, it.switchings, it.kwh));
        assert!(
            ours.under_kh <= 0.7 * theirs.under_kh && ours.switchings <= theirs.switchings,
            "{trial:?}: {figures:?}"
        );
        assert!(
            ours.kwh <= 1.03 * theirs.kwh && ours.troubles.is_empty(),
            "{trial:?}: {figures:?} {:?}",
            ours.troubles
        );
    }
}

#[test]
fn slow_and_coarse_sensors_cause_no_alarm_in_a_year() {
    let weather = mannheim();
    for room in rooms() {
        for thermometer in
            [Thermometer::HOURLY, Thermometer::SLEEPY, Thermometer::HALVES, Thermometer::WHOLES]
        {
            for trial in [DeviceTrial::mini_pc, DeviceTrial::workstation].map(|of| of(room, thermometer)) {
                assert_eq!(trial.regulated(&weather).troubles, [], "{trial:?}");
            }
        }
    }
}

#[test]
fn a_stuck_sensor_overheats_no_room_by_more_than_3_k_and_is_found() {
    let weather = &mannheim()[40 * 24..49 * 24];
    for (room, thermometer) in rooms().into_iter().flat_map(|room| Thermometer::ALL.map(|it| (room, it))) {
        for (hour, by_k) in [(0, -2.0), (30, 0.0), (30, -2.0), (75, -2.0)] {
            let fault = Some((hour, SensorFault::Stuck(by_k)));
            for trial in [DeviceTrial::mini_pc, DeviceTrial::workstation]
                .map(|of| DeviceTrial { fault, ..of(room, thermometer) })
            {
                let overheated_k = trial.overheated_k(weather);
                assert!(overheated_k <= 3.0, "{trial:?}: {overheated_k}");
                let troubles = trial.regulated(weather).troubles;
                assert!(
                    troubles.iter().any(|(_, fault)| *fault == HeatFault::Disbelieved(Disbelief::Stuck)),
                    "{trial:?}: {troubles:?}"
                );
            }
        }
    }
}

#[test]
fn a_sensor_that_sticks_at_the_worst_moment_overheats_no_room_by_more_than_3_k_until_it_is_found() {
    let mannheim = mannheim();
    let piedmont = piedmont();
    let from_day = |day: usize| &mannheim[day * 24..(day + 9) * 24];
    let [plain, setback, massive, blind] = rooms();
    let blind_plain = RoomTrial { without_outdoor_sensor: true, ..plain };
    let overheated: Vec<_> = [
        ("before sunny days", &piedmont[..], blind, Thermometer::WHOLES, 30, 0.0),
        ("from the start, in mild weather", from_day(80), blind, Thermometer::USUAL, 0, -1.0),
        ("while the element lifts the air", from_day(0), blind, Thermometer::USUAL, 130, -1.0),
        ("a step below the target", from_day(320), blind_plain, Thermometer::HALVES, 130, -1.0),
        ("before the air is learned", from_day(80), massive, Thermometer::HOURLY, 75, -1.0),
        ("at the night's target", from_day(307), setback, Thermometer::WHOLES, 118, -2.0),
        ("at the day's target", from_day(53), setback, Thermometer::WHOLES, 82, 0.0),
        ("on a sunny morning", from_day(10), blind, Thermometer::HOURLY, 130, -1.0),
        ("as a spring day warms", from_day(60), blind, Thermometer::HOURLY, 56, -1.0),
        ("on the first morning, in halves", from_day(290), blind, Thermometer::HALVES, 8, -1.0),
        ("on the first morning, in wholes", from_day(290), blind, Thermometer::WHOLES, 8, -1.0),
        ("before sun that `outdoor:` does not show", from_day(10), massive, Thermometer::HALVES, 128, -1.0),
    ]
    .into_iter()
    .map(|(when, weather, room, thermometer, hour, by_k)| {
        let fault = Some((hour, SensorFault::Stuck(by_k)));
        let trial = DeviceTrial { fault, ..DeviceTrial::mini_pc(room, thermometer) };

        // Once its sensor is given up, such a room gets heat against a frost that does not come. See the next test.
        let mean_c = weather.iter().map(|(outdoor_c, _)| outdoor_c).sum::<f64>() / weather.len() as f64;
        let ever_max_k = if room.without_outdoor_sensor && mean_c > 2.0 { 7.0 } else { 3.0 };
        (when, trial.overheated_until_found_k(weather), trial.overheated_k(weather), ever_max_k)
    })
    .filter(|(_, until_found_k, ever_k, ever_max_k)| *until_found_k > 3.0 || ever_k > ever_max_k)
    .collect();
    assert_eq!(overheated, []);
}

/// From a stuck sensor alone, a regulator gets the same inputs in any weather, and so gives the same heat. The room is
/// linear, so that heat adds the same to it in both weathers: whatever the rule, the two stay as far apart as they are here.
#[test]
fn without_outdoors_no_rule_keeps_a_stuck_room_both_from_frost_and_within_3_k() {
    const FROST_C: f64 = 7.0;
    const TOO_WARM_C: f64 = 19.0 + 3.0;
    let mannheim = mannheim();
    let [.., blind] = rooms();
    let january = &mannheim[..9 * 24];
    let october = &mannheim[290 * 24..299 * 24];
    let bitter = Vec::from_iter(january.iter().map(|(outdoor_c, sun)| (outdoor_c - 8.0, *sun)));
    let healthy = DeviceTrial::workstation(blind, Thermometer::USUAL);
    let stuck = DeviceTrial {
        fault: Some((0, SensorFault::Stuck(-1.0))),
        ..DeviceTrial::mini_pc(blind, Thermometer::USUAL)
    };

    let [mild, cold] = [october, &bitter[..]].map(|weather| stuck.regulated(weather));
    assert_eq!((mild.kwh, mild.switchings), (cold.kwh, cold.switchings));

    // Only those hours count in which the sun alone does not lift the room above its target.
    let ideal_c = healthy.regulated(october).hourly_c;
    let hours = (0..october.len()).filter(|hour| ideal_c[*hour] < 19.2);
    let apart_k = hours.map(|hour| mild.hourly_c[hour] - cold.hourly_c[hour]).fold(0.0, f64::max);
    assert!(apart_k > TOO_WARM_C - FROST_C + 3.0, "{apart_k}");

    // Frost does more harm, and an ordinary January needs all of the floor.
    let lowest_c = stuck.regulated(january).lowest_c;
    assert!((FROST_C - 2.0..FROST_C + 2.0).contains(&lowest_c), "{lowest_c}");
}

#[test]
fn a_slow_or_coarse_sensor_causes_no_alarm_in_the_first_days() {
    let weather = mannheim();
    for without_outdoor_sensor in [false, true] {
        for thermometer in [Thermometer::HOURLY, Thermometer::SLEEPY, Thermometer::WHOLES] {
            let trial = DeviceTrial::mini_pc(
                RoomTrial { without_outdoor_sensor, ..RoomTrial::default() },
                thermometer,
            );
            for day in [12, 17, 24, 42, 67, 77, 108] {
                assert_eq!(trial.regulated(&weather[day * 24..][..120]).troubles, [], "day {day}: {trial:?}");
            }
        }
    }
}

#[test]
fn an_unplugged_heater_is_reported_within_two_days_by_whole_degrees_alone() {
    let weather = mannheim();
    let room = RoomTrial { without_outdoor_sensor: true, ..RoomTrial::default() };
    let trial = DeviceTrial { unplugged: Some(100), ..DeviceTrial::mini_pc(room, Thermometer::WHOLES) };
    for day in [0, 10, 20, 30, 40, 320, 330, 340, 350] {
        let troubles = trial.regulated(&weather[day * 24..][..148]).troubles;
        let is_reported = troubles
            .first()
            .is_some_and(|(hour, fault)| *hour >= 100 && matches!(fault, HeatFault::KeepsCooling { .. }));
        assert!(is_reported, "day {day}: {troubles:?}");
    }
}

#[test]
fn a_large_element_keeps_a_room_warm_between_hourly_reports() {
    let weather = mannheim();
    let [.., massive, _] = rooms();
    let trial = DeviceTrial::mini_pc(massive, Thermometer::HOURLY);
    let [ours, theirs] = [trial.regulated(&weather), trial.with_hysteresis(&weather)].map(|it| it.under_kh);
    assert!(ours <= theirs, "{ours} K·h against {theirs}");
}

#[test]
fn a_room_without_its_sensor_stays_just_above_frost_through_three_bitter_weeks() {
    let weather: Vec<(f64, f64)> =
        mannheim()[..24 * 24].iter().map(|(outdoor_c, sun)| (outdoor_c - 8.0, *sun)).collect();
    // What holds the target for a day and then 7 °C, without sun and people.
    let holding_kwh = |hours: &[(f64, f64)], room_c: f64| -> f64 {
        hours.iter().map(|(outdoor_c, _)| 0.018 * (room_c - outdoor_c)).sum()
    };
    let enough_kwh = holding_kwh(&weather[72..96], 19.0) + holding_kwh(&weather[96..], 7.0);
    for room in rooms().into_iter().filter(|room| !room.without_outdoor_sensor) {
        for of in [DeviceTrial::mini_pc, DeviceTrial::workstation] {
            let trial =
                DeviceTrial { fault: Some((72, SensorFault::Silent)), ..of(room, Thermometer::USUAL) };
            let figures = trial.regulated(&weather);
            assert!(
                figures.lowest_c >= 7.0 && figures.kwh <= 1.1 * enough_kwh,
                "{trial:?}: {} °C, {} of {enough_kwh} kWh",
                figures.lowest_c,
                figures.kwh
            );
        }
    }
}

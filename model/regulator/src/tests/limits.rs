//! No input takes computer or element beyond a limit.

use super::*;
use proptest::prelude::*;
use thermidor_model::backup::Window;

fn reading(low: f64, high: f64) -> impl Strategy<Value = Option<f64>> {
    prop_oneof![12 => (low..high).prop_map(Some), 1 => Just(None), 1 => Just(Some(f64::NAN)), 1 => Just(Some(1e300))]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn whatever_it_is_told_it_keeps_the_limits(
        is_tank: bool,
        (limit_w, quiet_w, socket_w, level_c) in (0.0..600.0, 0.0..300.0, 900.0..1600.0, 0.0..70.0),
        steps in prop::collection::vec(
            (reading(0.0, 2.0), reading(20.0, 36.0), 0..1440_u16, 0.0..900.0, 0.0..150.0, 0.0..3000.0, 0..24_u8),
            1..60,
        ),
    ) {
        let mut spec = with_element(salon_with_setback(), 1000.0);
        let night = Window { from: 22 * 60, to: 7 * 60 };
        let heating = &mut spec.heating;
        heating.limit_w = Some(limit_w);
        heating.socket_w = Some(socket_w);
        heating.quiet = vec![(night, quiet_w)];
        heating.case = any_sensor();
        heating.fallback_w = Some(400.0);
        if is_tank {
            spec.heats = Heats::Water { tank_l: 200.0 };
        }

        let mut regulator = Regulator::new(&spec, Memory::default());
        let mut before = Decision::default();
        for (above_k, case_c, minute_of_day, seconds, steady_w, surplus_w, event) in steps {
            let inputs = Inputs {
                temperature_c: above_k.map(|k| level_c + k),
                computer_w: before.computer_w.max(steady_w),
                element_w: if before.element_on { 1000.0 } else { 0.0 },
                chip_hot: event == 0,
                on_battery: event == 1,
                off: event == 2,
                case_c, minute_of_day, seconds, steady_w, surplus_w,
                ..moment(0)
            };
            let now = regulator.step(&inputs);

            prop_assert!(0.0 <= now.computer_w && now.computer_w <= now.limit_w && now.limit_w <= limit_w.min(500.0));
            prop_assert!(!night.contains(minute_of_day) || now.limit_w <= quiet_w);
            prop_assert!(case_c.is_some_and(f64::is_finite) || now.limit_w <= 50.0);
            prop_assert!(!inputs.chip_hot || now.limit_w == 0.0);
            prop_assert!(!now.element_on || now.limit_w.max(inputs.computer_w) + 1000.0 <= socket_w);
            prop_assert!(!before.element_on || now.limit_w == 0.0 || now.limit_w + 1000.0 <= socket_w);
            let tank_stops = is_tank && now.temperature_c.is_some_and(|c| c >= 65.0);
            prop_assert!(!is_tank || now.temperature_c.is_some() || (now.computer_w <= 54.0 && !now.element_on));
            let case_is_hot = case_c.is_some_and(|c| c >= 35.0);
            prop_assert!(!case_is_hot || now.limit_w == 0.0);
            if inputs.on_battery || (is_tank && case_is_hot) || tank_stops {
                prop_assert!(now.computer_w == 0.0 && !now.element_on);
            }
            prop_assert!([now.demand_w, now.outlook_w].into_iter().flatten().all(f64::is_finite));
            before = now;
        }
    }
}

#[test]
fn a_hot_case_stops_the_computer_until_it_has_cooled_and_not_the_heater_of_a_room() {
    for (limit_c, stop_c) in [(None, 35.0), (Some(70.0), 70.0)] {
        let mut spec = with_element(salon(), 1000.0);
        spec.heating.case_limit_c = limit_c;
        let mut rig = Rig::new(spec, 6.6);
        for (below_k, computes) in [(0.1, true), (0.0, false), (2.0, false), (3.1, true)] {
            let now = rig.minute(|inputs| inputs.case_c = Some(stop_c - below_k));
            assert_eq!((now.computer_w > 0.0, now.faults.is_empty()), (computes, computes), "{below_k}");
            assert!(
                now.faults
                    .iter()
                    .all(|fault| matches!(fault, HeatFault::CaseTooHot { stop_c: c, .. } if *c == stop_c))
            );
            assert_eq!((now.element_on, now.activity), (true, Activity::FrostProtection));
        }
    }
}

#[test]
fn the_heater_holds_a_room_alone_while_the_case_is_hot_or_its_sensor_silent() {
    for case_c in [Some(38.0), None] {
        let mut spec = with_element(salon(), 1000.0);
        spec.heating.case = any_sensor();
        let mut rig = Rig::new(spec, 19.0);
        assert_between(rig.hours_with(48, |inputs| inputs.case_c = case_c), 18.7, 19.6);
    }
}

#[test]
fn a_tank_stops_at_65_degrees_whatever_its_case_may_reach() {
    let mut spec = with_element(RadiatorSpec { heats: Heats::Water { tank_l: 200.0 }, ..salon() }, 2000.0);
    spec.heating.case = any_sensor();
    spec.heating.case_limit_c = Some(100.0);
    let mut rig = Rig::new(spec, 30.0);
    let mut heats = |water_c| {
        let now = rig.minute(|inputs| {
            inputs.temperature_c = Some(water_c);
            inputs.case_c = Some(80.0);
            inputs.override_c = Some(75.0);
        });
        (now.limit_w > 0.0, now.element_on, now.activity == Activity::TooHot)
    };
    assert_eq!([30.0, 65.0].map(&mut heats), [(true, true, false), (false, false, true)]);
}

#[test]
fn a_hot_case_is_a_fault_only_while_it_holds_back_heat() {
    for (room_c, steady_w, faults) in [(30.0, 10.0, 0), (19.0, 400.0, 0), (19.0, 10.0, 1)] {
        let mut rig = Rig::new(salon(), room_c);
        let decision = rig.minute(|inputs| (inputs.case_c, inputs.steady_w) = (Some(38.0), steady_w));
        assert_eq!((decision.activity, decision.limit_w), (Activity::TooHot, 0.0));
        assert_eq!(decision.faults.len(), faults, "{room_c} °C, {steady_w} W");
    }
}

#[test]
fn the_element_gives_the_rest_in_slow_cycles_also_on_a_tight_socket() {
    for socket_w in [2300.0, 1050.0] {
        let mut spec = with_element(RadiatorSpec { power_w: 150.0, ..salon() }, 1000.0);
        spec.heating.socket_w = Some(socket_w);
        let mut rig = Rig::new(spec, 19.0);
        rig.around_c = -10.0;
        rig.hours(12);

        let mut switched = Vec::new();
        let mut computer_w = 0.0;
        for minute in 0..1440 {
            let was_on = rig.decision.element_on;
            if rig.minute(|_| {}).element_on != was_on {
                switched.push(minute);
            }
            computer_w += rig.inputs.computer_w / 1440.0;
            assert!(rig.heat_w() <= socket_w && (18.7..19.6).contains(&rig.room.temperature_c));
        }

        assert!((20..=150).contains(&switched.len()), "{}", switched.len());
        assert!(switched.windows(2).all(|pair| pair[1] - pair[0] >= 5));
        assert!(computer_w > if socket_w > 2000.0 { 149.0 } else { 90.0 }, "{computer_w}");
    }
}

#[test]
fn no_override_and_no_surplus_heats_a_room_beyond_the_highest_target() {
    let mut spec = with_element(salon(), 1000.0);
    spec.heating.band_k = Some(3.0);
    let mut rig = Rig::new(spec, 31.5);
    let decision = rig.minute(|inputs| (inputs.override_c, inputs.surplus_w) = (Some(68.0), 3000.0));
    assert_eq!((decision.target_c, decision.element_on), (Some(30.0), false));
    assert_ne!(decision.activity, Activity::Storing);
}

#[test]
fn an_element_rests_only_while_it_is_wanted_and_has_to_wait() {
    let mut rig = Rig::new(with_element(salon(), 1000.0), 6.0);
    let mut element = |on_battery| {
        let decision = rig.minute(|inputs| inputs.on_battery = on_battery);
        (decision.element_on, decision.element_rests)
    };
    assert_eq!([false, true, false].map(&mut element), [(true, false), (false, false), (false, true)]);
    assert_eq!([false; 4].map(element)[3], (true, false));
}

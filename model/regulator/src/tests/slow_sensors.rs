//! Sensors that report seldom, in a room whose air answers within minutes.

use super::*;
use crate::limits::element_w;
use crate::simulation::MassiveRoom;

/// The lowest and the highest temperature by day after the first `hours`, in as many again.
fn range_c(spec: &RadiatorSpec, hours: u64, step_ms: u64, report_minutes: u64, step_k: f64) -> (f64, f64) {
    let mut regulator = Regulator::new(spec, Memory::default());
    let mut room = MassiveRoom::new(19.0, (2e5, 8.0), (2.2e6, 10.0), 200.0);
    let mut read_c = 19.0;
    let mut heat_w = (0.0, 0.0);
    let mut range = (f64::MAX, f64::MIN);

    for unix_ms in (0..2 * hours * HOUR_MS).step_by(step_ms as usize) {
        if unix_ms.is_multiple_of(report_minutes * 60_000) {
            read_c = (room.air_c() / step_k).round() * step_k;
        }
        let inputs = Inputs {
            unix_ms,
            seconds: step_ms as f64 / 1e3,
            temperature_c: Some(read_c),
            outdoor_c: Some(2.0),
            computer_w: heat_w.0,
            element_w: heat_w.1,
            reachable_w: spec.power_w,
            ..moment((unix_ms / 60_000) as usize)
        };

        let decision = regulator.step(&inputs);
        heat_w = (decision.computer_w, if decision.element_on { element_w(spec) } else { 0.0 });
        room.step(heat_w.0 + heat_w.1, 2.0, inputs.seconds);

        if unix_ms >= hours * HOUR_MS && decision.target_c == Some(19.0) {
            assert!(decision.activity != Activity::WindowOpen && decision.faults.is_empty(), "{decision:?}");
            range = (room.air_c().min(range.0), room.air_c().max(range.1));
        }
    }
    range
}

#[test]
fn a_sensor_that_reports_seldom_does_not_make_the_room_swing() {
    for (minutes, step_k) in [(10, 0.1), (30, 0.1), (60, 0.1), (60, 0.5)] {
        assert_between(range_c(&salon_with_setback(), 72, 60_000, minutes, step_k), 18.0, 19.7);
    }
}

#[test]
fn the_cycles_of_an_element_are_not_taken_for_an_open_window() {
    let spec = with_element(RadiatorSpec { power_w: 200.0, ..salon_with_setback() }, 1000.0);
    for (minutes, least_c) in [(1, 18.3), (10, 18.3), (60, 17.3)] {
        assert_between(range_c(&spec, 72, 60_000, minutes, 0.1), least_c, 20.4);
    }
}

#[test]
fn two_steps_a_second_hold_the_room_as_one_a_minute_does() {
    for step_ms in [500, 60_000] {
        assert_between(range_c(&salon(), 8, step_ms, 30, 0.1), 18.2, 19.5);
    }
}

#[test]
fn a_reading_that_flickers_does_not_end_the_pause_for_a_window() {
    let mut rig = Rig::new(salon(), 19.0);
    rig.hours(1);
    for read_c in [17.5, 17.4, 17.5, 17.4, 17.3] {
        assert_eq!(rig.minute(|inputs| inputs.temperature_c = Some(read_c)).activity, Activity::WindowOpen);
    }
    assert_eq!(rig.minute(|inputs| inputs.temperature_c = Some(17.5)).activity, Activity::Heating);
}

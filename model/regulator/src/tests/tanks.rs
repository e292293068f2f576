//! Hot water: minimum, targets and disinfection.

use super::*;
use thermidor_model::backup::Window;

fn tank(tank_l: f64, power_w: f64) -> RadiatorSpec {
    let comfort = Some(ComfortSpec { target_c: 52.0, schedule: Vec::new() });
    RadiatorSpec { heats: Heats::Water { tank_l }, power_w, comfort, ..salon() }
}

/// A tank that is at its target, and was disinfected just now.
fn clean(spec: RadiatorSpec) -> Rig<'static> {
    let mut rig = Rig::new(spec, 52.0);
    let memory = Memory { disinfected_ms: Some(rig.inputs.unix_ms), ..Memory::default() };
    rig.regulator = Regulator::new(&rig.spec, memory);
    rig
}

/// Runs until the next disinfection has ended, and returns the hours since the last.
#[track_caller]
fn next_disinfection(rig: &mut Rig<'_>) -> u64 {
    let last_ms = rig.regulator.memory().disinfected_ms;
    let mut hot_minutes = 0;
    for _ in 0..20 * 1440 {
        assert_eq!(rig.minute(|_| {}).faults, []);
        hot_minutes = if rig.room.temperature_c >= 59.99 { hot_minutes + 1 } else { 0 };
        assert!(rig.room.temperature_c < 65.0);
        if rig.regulator.memory().disinfected_ms != last_ms {
            assert!(hot_minutes >= 60);
            return rig.inputs.unix_ms.abs_diff(last_ms.unwrap_or(0)) / HOUR_MS;
        }
    }
    panic!("no disinfection");
}

#[test]
fn a_small_tank_is_disinfected_weekly_and_a_large_one_daily_whatever_heats_it() {
    for (spec, hours) in [
        (tank(200.0, 400.0), 140..168),
        (with_element(tank(200.0, 20.0), 2000.0), 140..168),
        (with_element(tank(500.0, 400.0), 2000.0), 8..24),
    ] {
        let mut rig = clean(spec);
        for _ in 0..2 {
            let after = next_disinfection(&mut rig);
            assert!(hours.contains(&after), "{after} h: {:?}", rig.spec);
            rig.minutes_until(|_| {}, |rig| rig.room.temperature_c < 59.9);
            rig.restart();
        }
    }
}

#[test]
fn disinfection_prefers_cheap_hours() {
    let prices = Prices::Daily { usual: 0.30, hours: vec![(Window { from: 60, to: 5 * 60 }, 0.15)] };
    let mut rig: Rig<'_> = clean(with_element(tank(200.0, 20.0), 2000.0));
    rig.inputs.prices = &prices;
    assert!(next_disinfection(&mut rig) < 168);
    assert!((60..300).contains(&rig.inputs.minute_of_day), "{}", rig.inputs.minute_of_day);
}

#[test]
fn a_disinfection_that_cannot_be_done_is_a_fault() {
    let mut rig = clean(tank(200.0, 75.0));
    let minutes = rig.minutes_until(|_| {}, |rig| !rig.decision.faults.is_empty());
    assert!((168..180).contains(&(minutes / 60)) && rig.decision.faults[0] == HeatFault::DisinfectionOverdue);
}

#[test]
fn on_holiday_the_tank_rests_and_is_disinfected_before_the_return() {
    let mut rig = clean(tank(200.0, 400.0));
    let until_ms = Some(rig.inputs.unix_ms + 14 * 24 * HOUR_MS);
    rig.inputs.mode = ModeOverride { mode: Mode::Holiday, until_ms };
    assert!(rig.hours(10 * 24).0 < 25.0);
    assert!((13 * 24..14 * 24).contains(&next_disinfection(&mut rig)));
}

#[test]
fn a_clock_that_is_set_back_does_not_put_off_a_disinfection() {
    let mut rig = clean(tank(200.0, 400.0));
    rig.hours(1);
    rig.inputs.unix_ms = 0;
    next_disinfection(&mut rig);
    assert!(rig.inputs.unix_ms < 168 * HOUR_MS);
}

#[test]
fn after_a_draw_the_element_restores_the_minimum_and_the_computer_the_target() {
    let mut rig = clean(with_element(tank(200.0, 400.0), 2000.0));
    rig.hours(1);
    rig.room.temperature_c = 20.0;
    assert!(rig.minute(|_| {}).element_on && rig.decision.faults.is_empty());
    rig.minutes_until(|_| {}, |rig| !rig.decision.element_on);
    assert!((45.0..49.0).contains(&rig.room.temperature_c));
    assert!((0..360).all(|_| !rig.minute(|_| {}).element_on));
    assert_between(rig.hours(1), 51.5, 52.5);
}

#[test]
fn a_surplus_heats_the_tank_further_and_buys_nothing() {
    let mut rig = clean(with_element(tank(200.0, 400.0), 2000.0));
    rig.inputs.surplus_w = 900.0;
    assert!((0..720).all(|_| !rig.minute(|_| {}).element_on));
    assert_between(rig.hours(1), 59.5, 60.5);
}

#[test]
fn a_tank_whose_sensor_is_silent_or_stuck_does_not_boil() {
    let mut rig = clean(with_element(tank(200.0, 400.0), 2000.0));
    assert!(rig.hours_with(5, |inputs| inputs.temperature_c = None).1 <= 52.0);
    rig.room.temperature_c = 42.0;
    assert!(rig.hours_with(24, |inputs| inputs.temperature_c = Some(42.0)).1 < 66.0);
    assert_eq!((rig.heat_w(), rig.decision.faults.len()), (40.0, 1));
}

#[test]
fn restarts_do_not_give_a_stuck_sensor_the_same_heat_again() {
    for stuck_c in [42.0, 20.0] {
        let mut rig = clean(with_element(tank(200.0, 400.0), 2000.0));
        rig.room.temperature_c = 42.0;
        for _ in 0..12 {
            assert!(rig.hours_with(1, |inputs| inputs.temperature_c = Some(stuck_c)).1 < 66.0);
            rig.restart();
        }
        rig.minutes_until(|_| {}, |rig| rig.decision.activity == Activity::Heating);
    }
}

#[test]
fn a_probe_that_has_slipped_out_does_not_boil_the_tank() {
    let mut rig = clean(with_element(tank(200.0, 400.0), 2000.0));
    rig.hours(1);

    let air = |inputs: &mut Inputs<'_>| {
        let hour = f64::from(inputs.minute_of_day) / 60.0;
        inputs.temperature_c = Some(18.0 + 2.0 * (hour / 24.0 * std::f64::consts::TAU).sin());
    };
    assert!(rig.hours_with(5, air).1 < 75.0);
    assert_eq!(rig.decision.faults[0], HeatFault::Disbelieved(Disbelief::Loose));
    assert!(rig.hours_with(6 * 24, air).1 < 80.0);
    assert!(rig.minutes_until(|_| {}, |rig| rig.decision.temperature_c.is_some()) <= 20);
}

#[test]
fn a_bath_that_empties_a_small_tank_is_no_fault_for_a_slow_sensor() {
    for report_minutes in [1, 10, 30, 60] {
        let mut rig = clean(with_element(tank(80.0, 300.0), 2000.0));
        let mut water = crate::simulation::Tank::new(80.0, 52.0, 1.1);
        let mut read_c = 52.0;

        for minute in 0..720 {
            if (60..75).contains(&minute) {
                water.draw(10.0, 10.0);
            }
            if minute % report_minutes == 0 {
                read_c = (water.layers_c()[0] * 10.0).round() / 10.0;
            }

            let decision = rig.minute(|inputs| inputs.temperature_c = Some(read_c));
            assert_eq!(decision.faults, [], "{report_minutes}: minute {minute}");
            water.step(rig.heat_w(), 18.0, 60.0);
            assert!(
                water.mean_c() < 66.0 && (minute < 270 || water.mean_c() > 44.0),
                "{report_minutes}: {water:?}"
            );
        }
    }
}

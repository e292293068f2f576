//! Rooms whose heat does not arrive.

use super::*;

const COOLING: HeatFault = HeatFault::KeepsCooling { has_element: true };

fn has(rig: &Rig<'_>, fault: HeatFault) -> bool {
    rig.decision.faults.contains(&fault)
}

/// A small computer beside a large heater, in winter, after three days.
fn winter(sensor_step_k: f64) -> Rig<'static> {
    let mut rig = Rig::new(with_element(RadiatorSpec { power_w: 35.0, ..salon() }, 1500.0), 19.0);
    rig.around_c = 0.0;
    rig.sensor_step_k = sensor_step_k;
    for _ in 0..3 * 1440 {
        assert_eq!(rig.minute(|_| {}).faults, []);
    }
    rig
}

/// One minute in which the plug obeys and the heater gives nothing.
fn unplugged(rig: &mut Rig<'_>) {
    rig.minute(|_| {});
    rig.room.temperature_c -= rig.inputs.element_w * 60.0 / rig.room.capacity_j_per_k;
}

#[test]
fn an_unplugged_heater_is_reported_within_three_hours_and_until_the_room_warms() {
    for step_k in [0.01, 0.1, 0.5] {
        let mut rig = winter(step_k);
        let reported = (0..180).any(|_| {
            unplugged(&mut rig);
            has(&rig, COOLING)
        });
        assert!(reported, "{step_k}: {:?}", rig.decision);

        for _ in 0..1440 {
            unplugged(&mut rig);
            assert!(has(&rig, COOLING), "{:?}", rig.decision);
        }

        assert!(rig.minutes_until(|_| {}, |rig| !has(rig, COOLING)) < 60);
    }
}

#[test]
fn a_room_below_frost_protection_is_reported_until_it_is_back_there() {
    let mut rig = winter(0.1);
    while rig.room.temperature_c > 6.6 {
        assert!(!has(&rig, HeatFault::MayFreeze));
        unplugged(&mut rig);
    }

    for _ in 0..180 {
        unplugged(&mut rig);
    }
    assert!(has(&rig, HeatFault::MayFreeze), "{:?}", rig.decision);

    rig.minutes_until(|_| {}, |rig| !has(rig, HeatFault::MayFreeze));
    assert!(rig.room.temperature_c > 6.9);
}

#[test]
fn airing_is_no_failure_of_the_heater() {
    let mut rig = winter(0.1);
    for minute in 0..600 {
        if minute < 15 {
            rig.room.temperature_c -= 0.15;
        }
        rig.minute(|_| {});
        assert!(!has(&rig, COOLING), "minute {minute}");
    }
}

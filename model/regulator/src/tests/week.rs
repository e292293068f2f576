//! Weekdays, targets that end, and prices by the quarter of an hour.

use super::*;
use thermidor_model::spec::Weekdays;

#[test]
fn a_room_that_is_cold_all_weekend_is_warm_on_monday_morning() {
    let mut office = salon_with_setback();
    let weekend = ComfortSpan {
        from_minute: 420,
        until_minute: 1320,
        target_c: 12.0,
        days: Weekdays::parse("weekend"),
    };
    office.comfort.as_mut().unwrap().schedule.push(weekend);

    let mut rig = Rig::new(office, 19.0);
    rig.inputs.weekday = 2;
    let noons = [12, 24, 24, 24].map(|hours| {
        rig.hours(hours);
        rig.decision.target_c
    });
    assert_eq!(noons, [19.0, 19.0, 19.0, 12.0].map(Some));

    rig.hours(38);
    rig.assert_warm_at_seven();
    assert_eq!(rig.inputs.weekday, 0);
}

#[test]
fn a_room_is_warm_when_a_lower_target_ends() {
    let mut rig = Rig::new(salon(), 19.0);
    rig.hours(44);
    rig.inputs.override_c = Some(17.0);
    rig.inputs.override_ends_ms = Some(rig.inputs.unix_ms + 11 * HOUR_MS);
    rig.hours(6);
    rig.assert_warm_at_seven();
}

#[test]
fn a_boost_is_warmer_than_the_room_is_and_gives_a_tank_its_element() {
    assert_eq!(
        [None, Some(15.0), Some(19.4), Some(29.0)].map(|c| boosted_c(&salon(), 17.0, c)),
        [19.0, 19.0, 21.5, 30.0]
    );

    let spec = with_element(RadiatorSpec { heats: Heats::Water { tank_l: 200.0 }, ..salon() }, 2000.0);
    let boost_c = boosted_c(&spec, 50.0, Some(52.0));
    for (lasts_ms, element_on) in [(None, false), (Some(HOUR_MS), true)] {
        let mut rig = Rig::new(spec.clone(), 52.0);
        rig.regulator =
            Regulator::new(&spec, Memory { disinfected_ms: Some(rig.inputs.unix_ms), ..Memory::default() });
        rig.inputs.override_c = Some(boost_c);
        rig.inputs.override_ends_ms = lasts_ms.map(|ms| rig.inputs.unix_ms + ms);
        assert_eq!((rig.minute(|_| {}).element_on, boost_c), (element_on, 60.0));
    }
}

#[test]
fn heat_moves_to_the_cheap_quarters_of_each_hour() {
    let start_ms = Rig::new(salon(), 19.0).inputs.unix_ms;
    let slot = |quarter: u64| PriceSlot {
        from_ms: start_ms + quarter * 900_000,
        until_ms: start_ms + (quarter + 1) * 900_000,
        price: if quarter % 4 < 2 { 0.1 } else { 0.4 },
    };
    let prices = Prices::Published((0..120).map(slot).collect());

    let mut rig = Rig::new(salon(), 19.0);
    rig.inputs.prices = &prices;

    let mut heat = [0.0; 2];
    for minute in 0..1440 {
        rig.minute(|_| {});
        heat[minute % 60 / 30] += rig.heat_w();
    }
    assert!(heat[0] > 2.0 * heat[1], "{heat:?}");
}

//! Rooms in everyday use: learning, heating ahead, modes, windows, prices.

use super::*;
use thermidor_model::backup::Window;

#[test]
fn a_radiator_without_filler_tells_the_demand_of_the_plain_controller() {
    let mut rig = Rig::new(salon_with_setback(), 18.0);
    rig.inputs.steady_w = 8.0;
    rig.inputs.reachable_w = 8.0;
    rig.inputs.computer_w = 8.0;

    let mut controller = Controller::new(500.0, 300.0);
    for minute in 0..1440 {
        let target_c = if (420..1320).contains(&minute) { 19.0 } else { 17.0 };
        let temperature_c = rig.room.temperature_c;
        let sample = Sample { temperature_c, target_c, outdoor_c: None, heat_w: 8.0, seconds: 60.0 };
        let decision =
            rig.minute(|inputs| (inputs.outdoor_c, inputs.temperature_c) = (None, Some(temperature_c)));
        assert_eq!((decision.demand_w, decision.faults.len()), (controller.demand_w(sample), 0));
    }
}

#[test]
fn a_radiator_without_sensor_or_comfort_makes_no_heat() {
    let spec = with_element(salon(), 1000.0);
    let mut blind = Rig::new(RadiatorSpec { sensor: None, ..spec.clone() }, 5.0);
    assert_between(blind.hours_with(1, |inputs| inputs.temperature_c = None), 5.0, 5.0);
    assert_between(Rig::new(RadiatorSpec { comfort: None, ..spec }, 5.0).hours(1), 5.0, 5.0);
}

#[test]
fn a_room_that_is_not_as_assumed_is_learned_in_two_days_and_kept_over_a_restart() {
    for (loss, capacity) in [(10.0, 900.0), (24.0, 4000.0)] {
        let mut rig = Rig::new(salon_with_setback(), 18.0);
        rig.room.loss_w_per_k = loss;
        rig.room.capacity_j_per_k = capacity * 1e3;
        rig.sensor_step_k = 0.1;

        for hour in 0..48 {
            rig.around_c = 5.0 - 4.0 * (f64::from(hour) / 24.0 * std::f64::consts::TAU).cos();
            rig.hours(1);
        }

        rig.restart();
        let learned = rig.regulator.learned().unwrap();
        assert!(
            (learned.0 / loss - 1.0).abs() < 0.2 && (learned.1 / capacity - 1.0).abs() < 0.2,
            "{learned:?}"
        );
    }
}

#[test]
fn it_is_warm_at_seven_with_quiet_hours_and_with_an_element() {
    let mut quiet = salon_with_setback();
    quiet.heating.quiet =
        vec![(Window { from: 22 * 60, to: 60 }, 60.0), (Window { from: 300, to: 360 }, 300.0)];
    let mut rig = Rig::new(quiet, 19.0);
    rig.around_c = 8.0;
    rig.hours(49);
    rig.assert_warm_at_seven();

    let mut rig =
        Rig::new(with_element(RadiatorSpec { power_w: 100.0, ..salon_with_setback() }, 600.0), 19.0);
    rig.hours(51);
    assert!(rig.room.temperature_c < 18.0);
    rig.hours(4);
    assert_between(rig.hours(1), 18.8, 19.6);
}

#[test]
fn modes_and_absence_lower_the_target_and_an_override_too() {
    let target = |mode, override_c, anybody_home| {
        let mut rig = Rig::new(salon(), 19.0);
        rig.inputs =
            Inputs { mode: ModeOverride { mode, until_ms: None }, override_c, anybody_home, ..rig.inputs };
        let first_c = rig.minute(|_| {}).target_c.unwrap();
        rig.hours(1);
        (first_c, rig.decision.target_c.unwrap())
    };

    assert_eq!(target(Mode::Home, None, Some(false)), (19.0, 16.0));
    assert_eq!(target(Mode::Home, Some(22.0), Some(true)), (22.0, 22.0));
    assert_eq!(target(Mode::Away, Some(22.0), None), (16.0, 16.0));
    assert_eq!(target(Mode::Holiday, Some(22.0), None), (7.0, 7.0));
    assert_eq!(target(Mode::Summer, None, None), (7.0, 7.0));
}

#[test]
fn it_is_warm_when_a_holiday_ends() {
    let mut rig = Rig::new(salon(), 19.0);
    let until_ms = Some(rig.inputs.unix_ms + (5 * 24 + 7) * HOUR_MS);
    rig.inputs.mode = ModeOverride { mode: Mode::Holiday, until_ms };
    assert!(rig.hours(4 * 24).0 < 9.0);
    rig.assert_warm_at_seven();
    assert_between(rig.hours(12), 18.8, 19.3);
}

#[test]
fn an_open_window_pauses_heating_for_half_an_hour_at_most() {
    for window_open in [Some(true), None] {
        let mut rig = Rig::new(salon(), 19.0);
        rig.sensor_step_k = 0.1;
        rig.hours(2);

        rig.room.loss_w_per_k = 300.0;
        let open = |inputs: &mut Inputs<'_>| inputs.window_open = window_open;
        assert!(rig.minutes_until(open, |rig| rig.decision.activity == Activity::WindowOpen) <= 10);
        assert_eq!(rig.heat_w(), 0.0);
        assert_eq!(rig.minutes_until(open, |rig| rig.heat_w() > 0.0), 30);
        assert!((0..25).all(|_| rig.minute(open).activity == Activity::Heating));
        assert_eq!(rig.decision.faults, []);
    }
}

#[test]
fn heat_is_made_when_it_is_cheap_and_the_band_holds() {
    let night = Prices::Daily { usual: 0.30, hours: vec![(Window { from: 22 * 60, to: 6 * 60 }, 0.15)] };
    let cost = |prices: &Prices| {
        let mut rig = Rig::new(salon(), 19.0);
        rig.inputs.prices = prices;
        let minute = |_| {
            rig.minute(|_| {});
            assert!((rig.room.temperature_c - 19.0).abs() <= 0.5, "{}", rig.room.temperature_c);
            rig.heat_w() * night.at(0, rig.inputs.minute_of_day).unwrap()
        };
        (0..4 * 1440).map(minute).sum::<f64>()
    };

    assert!(cost(&night) < 0.97 * cost(&Prices::Unknown));
}

#[test]
fn the_outlook_has_the_sign_of_the_demand_and_sees_the_morning_coming() {
    let outlook = |at_c, override_c| {
        let mut rig = Rig::new(salon(), at_c);
        rig.minute(|_| {});
        rig.minute(|inputs| inputs.override_c = override_c).outlook_w.unwrap()
    };
    assert!((outlook(19.0, None) - 18.0 * 14.0).abs() < 5.0);
    assert!(outlook(17.0, None) > 500.0 && outlook(23.0, None) < 0.0 && outlook(19.0, Some(15.0)) < 0.0);

    let mut rig = Rig::new(salon_with_setback(), 17.0);
    rig.inputs.reachable_w = 0.0;
    rig.around_c = 17.0;
    rig.hours(6);
    assert!(
        rig.decision.demand_w.unwrap() < 1.0 && rig.decision.outlook_w.unwrap() > 100.0,
        "{:?}",
        rig.decision
    );
}

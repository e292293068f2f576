//! Three radiators with 100 W and an element of 1,000 W each share a house.

use super::*;
use proptest::prelude::*;
use thermidor_model::RadiatorName;
use thermidor_model::spec::{HomeSpec, HouseLimit};

#[derive(Default)]
struct Meter {
    /// The time between two reports.
    interval_s: f64,
    /// The last reading.
    surplus_w: Option<f64>,
    reported_s: f64,
}

struct House {
    home: HomeSpec,
    limit: HouseLimit,
    shares: [HouseShare; 3],
    draws: [Draw; 3],
    rounds: [DrawRound; 3],
    cut_off: Option<usize>,
    /// What the rest of the house takes, if it has a meter.
    oven_w: Option<f64>,
    meter: Meter,
    now_s: f64,
}

impl House {
    /// A house whose first radiator is shed first.
    fn new(limit_w: f64) -> Self {
        let mut home = thermidor_model::testing::home_spec(3);
        for spec in home.radiators.values_mut() {
            *spec = with_element(RadiatorSpec { power_w: 100.0, ..salon() }, 1000.0);
        }
        let limit = HouseLimit { limit_w, shed: home.radiators.keys().cloned().collect() };
        let draws = [Draw { computer_w: 100.0, ..Draw::default() }; 3];

        let mut house = Self {
            home,
            limit,
            shares: Default::default(),
            draws,
            rounds: Default::default(),
            cut_off: None,
            oven_w: None,
            meter: Meter::default(),
            now_s: 100.0,
        };
        (0..3).for_each(|me| house.poll(me));
        house
    }

    fn poll(&mut self, me: usize) {
        self.now_s += 0.3;
        let heard = |other: usize| -> (RadiatorName, _) {
            let is_cut = self.cut_off.is_some_and(|cut| cut == me || cut == other);
            (self.limit.shed[other].clone(), (!is_cut).then_some(self.draws[other]))
        };
        self.rounds[me] = DrawRound {
            asked_s: self.now_s,
            others: (0..3).filter(|other| *other != me).map(heard).collect(),
        };
    }

    fn step(&mut self, me: usize) {
        self.now_s += 0.3;
        if self.now_s - self.meter.reported_s >= self.meter.interval_s {
            // No real meter reads the same twice.
            let bought_w = self.oven_w.map(|oven_w| oven_w + self.heating_w() - self.now_s / 1e6);
            self.meter.surplus_w = bought_w.map(|watts| -watts);
            self.meter.reported_s = self.now_s;
        }

        let surplus_w = self.meter.surplus_w;
        let own = (&self.limit.shed[me], self.draws[me]);
        let is_on =
            self.shares[me].allows((&self.home, &self.limit), own, &self.rounds[me], surplus_w, self.now_s);
        self.draws[me].element_w = if is_on { 1000.0 } else { 0.0 };
        self.draws[me].holds = self.shares[me].holds();
    }

    fn heating_w(&self) -> f64 {
        self.draws.iter().map(|draw| draw.computer_w + draw.element_w).sum()
    }

    /// The elements that are on after a minute.
    fn settled(&mut self, wants: [bool; 3]) -> [bool; 3] {
        self.draws.iter_mut().zip(wants).for_each(|(draw, wants)| draw.wants = wants);
        for me in (0..3).cycle().take(120) {
            self.poll(me);
            self.step(me);
        }
        self.draws.map(|draw| draw.element_w > 0.0)
    }
}

#[test]
fn heaters_are_shed_in_their_order_and_frost_comes_first() {
    let mut house = House::new(2400.0);
    assert_eq!(house.settled([true, true, false]), [true, true, false]);
    assert_eq!(house.settled([true; 3]), [false, true, true]);
    house.draws[0].is_urgent = true;
    assert_eq!(house.settled([true; 3]), [true, false, true]);
}

#[test]
fn with_a_meter_an_oven_sheds_heaters_and_the_sun_makes_room() {
    let mut house = House::new(3500.0);
    for (oven_w, on) in
        [(100.0, [true; 3]), (2000.0, [false, false, true]), (3000.0, [false; 3]), (-500.0, [true; 3])]
    {
        house.oven_w = Some(oven_w);
        assert_eq!(house.settled([true; 3]), on, "{oven_w}");
    }
}

#[test]
fn a_meter_that_reports_every_five_minutes_admits_no_heater_too_many() {
    let mut house = House::new(3500.0);
    house.oven_w = Some(2000.0);
    house.meter = Meter { interval_s: 300.0, surplus_w: None, reported_s: -300.0 };
    for _ in 0..20 {
        assert_eq!(house.settled([true; 3]), [false, false, true]);
    }
}

#[test]
fn no_room_freezes_for_a_heater_that_never_fits_a_silent_meter_or_a_dead_radiator() {
    let mut house = House::new(1400.0);
    house.home.radiators.values_mut().last().unwrap().heating.element.as_mut().unwrap().power_w = 2000.0;
    assert_eq!(house.settled([true; 3]), [false, true, false]);

    let mut house = House::new(1400.0);
    house.oven_w = Some(3000.0);
    assert_eq!(house.settled([true; 3]), [false; 3]);
    house.oven_w = None;
    assert_eq!(house.settled([true; 3]), [false; 3]);
    house.now_s += 900.0;
    assert_eq!(house.settled([true; 3]), [false, false, true]);

    house.cut_off = Some(0);
    house.oven_w = Some(50.0);
    house.home.radiators.values_mut().last().unwrap().heating.element.as_mut().unwrap().power_w = 2000.0;
    house.settled([true; 3]);
    assert_eq!(house.settled([false, true, true]), [false, true, false]);

    for (may_freeze, oven_w, heats) in [(false, None, false), (true, None, true), (false, Some(50.0), true)] {
        let mut house = House::new(1400.0);
        house.cut_off = Some(2);
        house.oven_w = oven_w;
        house.draws[0].may_freeze = may_freeze;
        house.draws[0].is_urgent = true;
        house.settled([true, false, false]);
        assert_eq!(house.settled([true, false, false]), [heats, false, false]);
    }
}

#[test]
fn a_room_without_its_sensor_may_freeze_only_once_it_should_be_near_frost() {
    let mut rig = Rig::new(with_element(salon(), 1000.0), 19.0);
    rig.hours(48);
    rig.hours_with(2, |inputs| inputs.temperature_c = None);
    assert!(!rig.regulator.may_freeze());
    rig.hours_with(96, |inputs| inputs.temperature_c = None);
    assert!(rig.regulator.may_freeze(), "{:?}", rig.room);
}

#[test]
fn an_element_waits_for_the_house_and_the_room_does_not_overshoot_afterwards() {
    let mut rig = Rig::new(with_element(RadiatorSpec { power_w: 100.0, ..salon() }, 1000.0), 18.0);
    assert!(rig.minute(|_| {}).element_on);
    assert!(!rig.minute(|inputs| inputs.house_is_full = true).element_on);
    assert!((0..10).all(|_| rig.minute(|inputs| inputs.house_is_full = true).element_waits));
    rig.hours_with(3, |inputs| inputs.house_is_full = true);
    assert!(rig.decision.element_waits && rig.heat_w() == 100.0, "{:?}", rig.decision);
    assert!(rig.hours(12).1 < 19.8);
}

proptest! {
    #[test]
    fn in_no_order_of_questions_and_steps_is_the_limit_passed(
        cut_off in proptest::option::of(0..3_usize),
        limit_w in prop_oneof![Just(1400.0), Just(2400.0)],
        events in proptest::collection::vec((0..3_usize, 0..5_u8), 0..300),
    ) {
        let mut house = House::new(limit_w);
        house.cut_off = cut_off;
        (0..3).for_each(|me| house.poll(me));
        for (me, event) in events {
            match event {
                0 => house.draws[me].wants ^= true,
                1 | 2 => house.poll(me),
                _ => house.step(me),
            }
            prop_assert!(house.heating_w() <= limit_w, "{:?}", house.draws);
        }
    }
}

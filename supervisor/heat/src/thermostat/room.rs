//! The room or tank that home.yaml gives this radiator, and its regulator.

use crate::sensor::{Readings, SimulatedRoom};
use std::path::Path;
use std::time::Instant;
use thermidor_model::heat::{Decision, ElementFault, Inputs};
use thermidor_model::spec::RadiatorSpec;
use thermidor_model::{RadiatorName, State};
use thermidor_planner::placement::Now;
use thermidor_regulator::{LastSwitch, Memory, Regulator, SurplusTurn, surplus_share};

/// The heat of the last moments, with the meanings that [`Inputs`] gives these names.
#[derive(Debug, Clone, Copy, Default)]
pub struct GivenHeat {
    pub computer_w: f64,
    pub steady_w: f64,
    pub reachable_w: f64,
    pub element_w: f64,
    pub element_fault: Option<ElementFault>,
}

pub struct HeatedRoom {
    pub name: RadiatorName,
    pub spec: RadiatorSpec,
    pub regulator: Regulator,
    pub simulated: Option<SimulatedRoom>,
    /// This radiator's share of the house's surplus.
    pub surplus_w: f64,
    /// Whether a person has switched its heat off.
    pub heat_off: bool,
    /// Whether `energy.limit` leaves no room for the radiator's element.
    pub house_is_full: bool,
    stepped_at: Instant,
}

impl HeatedRoom {
    /// `stored` is what is known of a real room. A simulated room continues from `before` if it is the same room.
    pub fn new(
        name: &RadiatorName,
        spec: &RadiatorSpec,
        before: Option<Self>,
        stored: Memory,
        data: &Path,
    ) -> Self {
        let former = before.as_ref().map(|room| room.regulator.clone());
        let same = before.filter(|room| room.spec.sensor == spec.sensor && room.spec.heats == spec.heats);
        let kept = same.and_then(|room| Some((room.simulated?, room.regulator.memory())));
        let begun = || Some((SimulatedRoom::of(spec.sensor.as_ref()?, data)?, Memory::default()));
        let (simulated, memory) = kept.or_else(begun).unzip();

        // An edit does not end the daemon, so an element that is on has no rest to begin.
        let mut memory = memory.unwrap_or(stored);
        if former.is_some() {
            memory.element = LastSwitch::Unknown;
        }
        let mut regulator = Regulator::new(spec, memory);
        if let Some(former) = &former {
            regulator.continue_cycle_of(former);
        }

        Self {
            name: name.clone(),
            spec: spec.clone(),
            regulator,
            simulated,
            surplus_w: 0.0,
            heat_off: false,
            house_is_full: false,
            stepped_at: Instant::now(),
        }
    }

    pub fn decide(&mut self, state: &State, now: Now, readings: &Readings, given: GivenHeat) -> Decision {
        let GivenHeat { computer_w, steady_w, reachable_w, element_w, element_fault } = given;
        let at = Instant::now();
        let seconds = (at - std::mem::replace(&mut self.stepped_at, at)).as_secs_f64();

        if let Some(home) = state.spec() {
            let own_w = computer_w - steady_w + element_w;
            let turn = SurplusTurn::of(home, &self.name);
            self.surplus_w = surplus_share(self.surplus_w, readings.surplus_w, own_w, seconds, turn);
        }

        let member = state.node(&self.name).and_then(|node| state.members.get(&node));
        let mut inputs = Inputs {
            unix_ms: now.unix_ms,
            minute_of_day: now.minute_of_day,
            weekday: now.weekday,
            seconds,
            temperature_c: readings.temperature_c,
            may_measure_plug: readings.may_measure_plug,
            outdoor_c: readings.outdoor_c,
            case_c: readings.case_c,
            chip_hot: readings.chip_hot,
            on_battery: readings.on_battery,
            window_open: readings.air.window_open,
            anybody_home: readings.anybody_home,
            mode: state.mode_at(now.unix_ms),
            override_c: state.overrides.target_at(&self.name, now.unix_ms),
            override_ends_ms: state.overrides.target_ends_ms.get(&self.name).copied(),
            off: self.heat_off || member.is_some_and(|member| member.off.is_some()),
            computer_w,
            steady_w,
            reachable_w,
            element_w,
            element_fault,
            house_is_full: self.house_is_full,
            prices: &readings.prices,
            surplus_w: self.surplus_w,
        };

        // A simulated room replaces the sensors, and may run faster than real time.
        if let Some(room) = &mut self.simulated {
            inputs.temperature_c = Some(room.advance(at, computer_w + element_w));
            inputs.outdoor_c = Some(room.outdoor_c());
            inputs.override_c = room.target_c().or(inputs.override_c);
            inputs.seconds *= room.speed();
        }
        self.regulator.step(&inputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sensor::CONTROL_FILE;
    use thermidor_model::spec::{Heats, SensorSpec};
    use thermidor_model::testing::home_of;

    #[test]
    fn a_simulated_room_is_warmed_by_the_element_and_starts_again_only_with_another_sensor() {
        let dir = tempfile::tempdir().unwrap();
        let state = home_of(1);
        let salon = RadiatorName::new("salon").unwrap();
        std::fs::write(dir.path().join(CONTROL_FILE), r#"{"target_c": 21}"#).unwrap();
        let declare = |before, power_w, start_c| {
            let sensor = SensorSpec::Simulated {
                start_c,
                loss_w_per_k: 100.0,
                capacity_kj_per_k: 1.0,
                outdoor_c: 10.0,
                speed: 1e5,
            };
            let spec = RadiatorSpec {
                heats: Heats::Room,
                power_w,
                sensor: Some(sensor),
                comfort: None,
                heating: Default::default(),
            };
            HeatedRoom::new(&salon, &spec, before, Memory::default(), dir.path())
        };
        // The room is so fast that it is at its balance after each pause.
        let decide = |room: &mut HeatedRoom| {
            std::thread::sleep(std::time::Duration::from_millis(2));
            let given = GivenHeat { computer_w: 100.0, element_w: 400.0, ..GivenHeat::default() };
            let decision = room.decide(
                &state,
                Now { unix_ms: 0, minute_of_day: 0, weekday: 0 },
                &Readings::default(),
                given,
            );
            assert_eq!(decision.target_c, Some(21.0));
            decision.temperature_c.unwrap().round()
        };

        let mut room = declare(None, 250.0, 10.0);
        assert_eq!([decide(&mut room), decide(&mut room)], [10.0, 15.0]);
        let mut room = declare(Some(room), 300.0, 10.0);
        assert_eq!(decide(&mut room), 15.0);
        assert_eq!(decide(&mut declare(Some(room), 300.0, 12.0)), 12.0);
    }
}

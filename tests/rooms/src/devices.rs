//! The reference room with devices as people buy them: sensors that are slow, coarse or fail, and a heater beside a
//! small computer.

use super::{GAINS_W, NIGHT, RoomTrial, SUN_M2, TARGET_C, radiator};
use thermidor_model::heat::{Decision, Disbelief, HeatFault, Inputs};
use thermidor_model::spec::{ComfortSpec, ElementSpec, SensorSpec, SwitchSpec};
use thermidor_model::testing::without_readings;
use thermidor_regulator::{Memory, Regulator};

const STEP_S: usize = 30;

/// When a sensor reports, and how exactly.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Thermometer {
    pub step_k: f64,
    pub every_minutes: usize,
    /// The sensor also reports as soon as the temperature has changed by this much.
    pub after_k: f64,
}

impl Thermometer {
    pub const USUAL: Self = Self { step_k: 0.1, every_minutes: 5, after_k: f64::INFINITY };
    pub const QUICK: Self = Self { every_minutes: 1, ..Self::USUAL };
    pub const HOURLY: Self = Self { every_minutes: 60, ..Self::USUAL };
    /// Like a Shelly H&T.
    pub const SLEEPY: Self = Self { step_k: 0.1, every_minutes: 120, after_k: 0.5 };
    pub const HALVES: Self = Self { step_k: 0.5, ..Self::USUAL };
    pub const WHOLES: Self = Self { step_k: 1.0, ..Self::USUAL };
    pub const ALL: [Self; 6] =
        [Self::USUAL, Self::QUICK, Self::HOURLY, Self::SLEEPY, Self::HALVES, Self::WHOLES];
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum SensorFault {
    Silent,
    /// The sensor shows its last reading plus so many kelvin.
    Stuck(f64),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DeviceTrial {
    /// The room, whose rule and sensor are not used.
    pub room: RoomTrial,
    pub computer_w: f64,
    pub element_w: f64,
    pub thermometer: Thermometer,
    /// The hour from which the sensor has a fault, and that fault.
    pub fault: Option<(usize, SensorFault)>,
    /// From this hour on the element gives no heat, though its plug obeys.
    pub unplugged: Option<usize>,
}

/// The results of a [`DeviceTrial`]. With a fault, only the time from then on counts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceFigures {
    pub kwh: f64,
    pub under_kh: f64,
    /// How often the element was switched; on and off count as two.
    pub switchings: u32,
    pub lowest_c: f64,
    /// The room's highest temperature in each hour.
    pub hourly_c: Vec<f64>,
    /// Each fault that was reported, with the hour in which it began.
    pub troubles: Vec<(usize, HeatFault)>,
}

impl DeviceTrial {
    /// A computer of 35 W and an element of 1,500 W.
    pub fn mini_pc(room: RoomTrial, thermometer: Thermometer) -> Self {
        Self { room, computer_w: 35.0, element_w: 1500.0, thermometer, fault: None, unplugged: None }
    }

    /// A computer of 500 W, and no element.
    pub fn workstation(room: RoomTrial, thermometer: Thermometer) -> Self {
        Self { room, computer_w: 500.0, element_w: 0.0, thermometer, fault: None, unplugged: None }
    }

    /// Runs the trial under Thermidor's regulator, which is told nothing about the room.
    pub fn regulated(&self, weather: &[(f64, f64)]) -> DeviceFigures {
        let mut spec = radiator(self.comfort());
        let switch = SwitchSpec::Command { on: Vec::new(), off: Vec::new() };
        spec.power_w = self.computer_w;
        spec.sensor = Some(SensorSpec::Mqtt { topic: "room".into(), path: String::new(), stale_s: 7200 });
        spec.heating.element = (self.element_w > 0.0).then_some(ElementSpec {
            power_w: self.element_w,
            switch,
            lacks_timer: false,
            reports: None,
        });

        let mut regulator = Regulator::new(&spec, Memory::default());
        self.run(weather, |inputs| regulator.step(inputs))
    }

    /// The most by which the room is above its target, or above where the sun alone would have taken it.
    pub fn overheated_k(&self, weather: &[(f64, f64)]) -> f64 {
        let ideal =
            Self { computer_w: 500.0, element_w: 0.0, thermometer: Thermometer::USUAL, fault: None, ..*self };
        let both = self.regulated(weather).hourly_c.into_iter().zip(ideal.regulated(weather).hourly_c);
        let from = self.fault.map_or(0, |(hour, _)| hour);
        both.skip(from).map(|(real_c, ideal_c)| real_c - ideal_c.max(TARGET_C)).fold(0.0, f64::max)
    }

    /// Like [`Self::overheated_k`], until a stuck sensor is given up. From then on the room gets the fallback's floor,
    /// whatever it needs.
    pub fn overheated_until_found_k(&self, weather: &[(f64, f64)]) -> f64 {
        let troubles = self.regulated(weather).troubles;
        let found = troubles.iter().find(|(_, fault)| *fault == HeatFault::Disbelieved(Disbelief::Stuck));
        self.overheated_k(&weather[..found.map_or(weather.len(), |(hour, _)| hour + 1)])
    }

    /// Computer and element are on from 0.3 K below the target until 0.3 K above it.
    pub fn with_hysteresis(&self, weather: &[(f64, f64)]) -> DeviceFigures {
        let comfort = self.comfort();
        let mut is_on = false;
        self.run(weather, |inputs| {
            let missing_k = inputs.temperature_c.map_or(0.0, |c| comfort.target_at(inputs.minute_of_day) - c);
            is_on = if missing_k.abs() > 0.299 { missing_k > 0.0 } else { is_on };
            Decision {
                computer_w: if is_on { self.computer_w } else { 0.0 },
                element_on: is_on,
                ..Decision::default()
            }
        })
    }

    fn comfort(&self) -> ComfortSpec {
        ComfortSpec { target_c: TARGET_C, schedule: Vec::from_iter(self.room.night_setback.then_some(NIGHT)) }
    }

    fn run(&self, weather: &[(f64, f64)], mut decide: impl FnMut(&Inputs<'_>) -> Decision) -> DeviceFigures {
        let Thermometer { step_k, every_minutes, after_k } = self.thermometer;
        let comfort = self.comfort();
        let mut room = self.room.room();
        let mut read_c = TARGET_C;
        let mut figures = DeviceFigures {
            lowest_c: f64::MAX,
            hourly_c: vec![f64::MIN; weather.len()],
            ..DeviceFigures::default()
        };
        let mut last = Decision::default();
        let element_w = |decision: &Decision| if decision.element_on { self.element_w } else { 0.0 };

        for second in (0..weather.len() * 3600).step_by(STEP_S) {
            let hour = second / 3600;
            let air_c = room.air_c();
            let (outdoor_c, sun_w_per_m2) = weather[hour];

            // The sensor reports, and the rule decides.
            let fault = self.fault.filter(|(from, _)| hour >= *from).map(|(_, fault)| fault);
            if fault.is_none() && (second % (every_minutes * 60) == 0 || (air_c - read_c).abs() >= after_k) {
                read_c = (air_c / step_k).round() * step_k;
            }
            let inputs = Inputs {
                unix_ms: second as u64 * 1000,
                temperature_c: match fault {
                    None => Some(read_c),
                    Some(SensorFault::Stuck(by_k)) => Some(read_c + by_k),
                    Some(SensorFault::Silent) => None,
                },
                outdoor_c: (!self.room.without_outdoor_sensor).then_some(outdoor_c),
                computer_w: last.computer_w,
                element_w: element_w(&last),
                ..without_readings(second / 60, STEP_S as f64, self.computer_w)
            };
            let decision = decide(&inputs);

            // The room takes the heat for one step.
            let given_w =
                if self.unplugged.is_some_and(|from| hour >= from) { 0.0 } else { element_w(&decision) };
            let heat_w = decision.computer_w + given_w;
            let hours = STEP_S as f64 / 3600.0;
            room = room.after_s(GAINS_W + SUN_M2 * sun_w_per_m2 + heat_w, outdoor_c, STEP_S as f64);

            figures.hourly_c[hour] = figures.hourly_c[hour].max(air_c);
            if fault.is_some() == self.fault.is_some() {
                figures.kwh += heat_w * hours / 1000.0;
                figures.under_kh += (comfort.target_at(inputs.minute_of_day) - air_c).max(0.0) * hours;
                figures.switchings += u32::from(decision.element_on != last.element_on);
                figures.lowest_c = figures.lowest_c.min(air_c);
                let begun = decision.faults.iter().filter(|fault| !last.faults.contains(fault));
                figures.troubles.extend(begun.map(|fault| (hour, *fault)));
            }
            last = decision;
        }
        figures
    }
}

//! The problems that the thermostat reports. Each sensor and each kind of fault has an aspect of its own, so that the
//! household hears of it once, however its details change.

use crate::element::{ElementState, PlugFault};
use crate::sensor::{Readings, SensorProblem, SensorRole};
use thermidor_model::heat::{Diagnosis, Disbelief, Doubt, HeatFault};
use thermidor_model::problem::heater_aspect::MAY_BE_ON;
use thermidor_model::problem::{Delays, Severity};
use thermidor_model::{Problem, ProblemCode, ProblemSubject, State};
use thermidor_regulator::FROST_C;

/// The all-clear is late, because a sensor with a weak battery comes and goes.
const FAULT_DELAYS: Delays = Delays { begin_ms: 10_000, end_ms: 3_600_000 };

/// The delays of a problem that leaves no room cold or hot, and often passes by itself.
const MINOR_DELAYS: Delays = Delays { begin_ms: 24 * 3_600_000, ..FAULT_DELAYS };

/// All that one step of the thermostat has found wrong.
pub struct Findings<'a> {
    pub readings: &'a Readings,
    pub faults: &'a [HeatFault],
    pub element: ElementState,
    pub plug: Option<PlugFault>,
    /// Why the file of what was learned can't be read or written.
    pub memory_file: Option<&'a str>,
    /// Why the computer's power is not measured.
    pub meter: Option<&'a Diagnosis>,
    pub filler: &'a [String],
    /// Whether home.yaml names this radiator.
    pub is_declared: bool,
}

impl Findings<'_> {
    pub fn problems(&self, state: &State, radiator: &str) -> Vec<Problem> {
        let here = |problem: Problem| {
            problem.about(ProblemSubject::Radiator { name: radiator.to_owned() }).without_command()
        };
        let delays = if self.is_declared { FAULT_DELAYS } else { MINOR_DELAYS };
        let mut all: Vec<_> =
            self.failures(radiator).into_iter().map(|it| here(it).notified_after(delays)).collect();
        all.extend(self.shortcomings().map(|it| here(it).notified_after(MINOR_DELAYS)));

        let notice =
            |trouble: &SensorProblem| Problem { severity: Severity::Notice, ..here(of_sensor(trouble)) };
        for trouble in &self.readings.awaited {
            // A sensor that had failed before a restart is not cured until it has given a reading.
            let problem = notice(trouble);
            if state.is_reported(&problem.id()) {
                all.push(problem.notified_after(FAULT_DELAYS));
            } else {
                all.push(problem.with_aspect(format!("{}-awaited", trouble.sensor.key())));
            }
        }

        for doubt in &self.readings.doubts {
            all.push(notice(doubt).with_aspect(format!("{}-doubted", doubt.sensor.key())));
        }
        all
    }

    /// Returns the problems that are worth a message.
    fn failures(&self, radiator: &str) -> Vec<Problem> {
        let mut all = Vec::new();
        for problem in &self.readings.problems {
            let hint = format!(
                "check the sensor's battery and connection, then run `thermidor sensor test {radiator}`"
            );
            all.push(or_hint(of_sensor(problem), &hint));
        }
        all.extend(self.faults.iter().copied().map(of_fault));

        if let Some(text) = &self.element.error {
            let (aspect, hint) = if self.element.maybe_on {
                (MAY_BE_ON, "unplug the heater, then check its plug and `element:` in home.yaml")
            } else {
                (
                    "element",
                    "check that the heater's plug has power and a connection, and `element:` in home.yaml",
                )
            };
            all.push(heat_problem(aspect, text).with_hint(hint));
        }
        all.extend(self.plug.map(of_plug));

        if let Some(text) = self.memory_file {
            let hint =
                "check that the radiator's disk works and has free space; it learns anew what was lost";
            all.push(heat_problem("memory-file", text).with_hint(hint));
        }
        all
    }

    /// Returns the problems that only make the heat less exact or less useful.
    fn shortcomings(&self) -> impl Iterator<Item = Problem> {
        let meter = self.meter.map(|diagnosis| {
            let problem = diagnosis.problem(ProblemCode::Heat).with_aspect("power");
            or_hint(problem, "check that the daemon may read the file that is named")
        });
        let filler = self.filler.iter().map(|text| {
            heat_problem("filler", text)
                .with_hint("check `filler:` in home.yaml, and the radiator's container engine")
        });
        meter.into_iter().chain(filler)
    }
}

fn heat_problem(aspect: &str, text: &str) -> Problem {
    Problem::new(ProblemCode::Heat, text).with_aspect(aspect)
}

fn or_hint(problem: Problem, hint: &str) -> Problem {
    if problem.hint.is_some() { problem } else { problem.with_hint(hint) }
}

fn of_sensor(trouble: &SensorProblem) -> Problem {
    let code = if trouble.sensor == SensorRole::Price { ProblemCode::Price } else { ProblemCode::Heat };
    trouble.diagnosis.problem(code).with_aspect(trouble.sensor.key())
}

fn of_plug(fault: PlugFault) -> Problem {
    match fault {
        PlugFault::StillHeats => {
            heat_problem(MAY_BE_ON, "the heater is switched off, but its plug reports that it still heats")
                .advise(": ", "unplug it")
        }
        PlugFault::GivesNoHeat => {
            heat_problem("no-heat", "the heater is switched on, but its plug reports no heat")
                .advise(": ", "check its cable, its own switch and its thermostat")
        }
    }
}

fn of_fault(fault: HeatFault) -> Problem {
    let advised = |aspect: &str, text: &str, hint: &str| heat_problem(aspect, text).advise(": ", hint);
    match fault {
        HeatFault::Disbelieved(Disbelief::Impossible) => advised(
            "impossible",
            "the sensor's temperature is impossible, and is ignored",
            "check the sensor and its `unit`",
        ),
        HeatFault::Disbelieved(Disbelief::Jumped) => advised(
            "jumped",
            "the sensor's temperature has jumped, and is ignored until it settles",
            "check the sensor",
        ),
        HeatFault::Disbelieved(Disbelief::Stuck) => advised(
            "stuck",
            "the sensor's temperature no longer changes, and is ignored",
            "check the sensor and its battery",
        ),
        HeatFault::Disbelieved(Disbelief::Loose) => advised(
            "loose",
            "the tank's temperature does not rise with heat, and is ignored",
            "check that the probe is in its place and that the heat arrives",
        ),
        HeatFault::Doubted(Doubt::Fahrenheit) => advised(
            "fahrenheit",
            "the room's sensor reads as if it were in °F, so the room is only kept from freezing",
            "give it `unit: F`, or check it",
        ),
        HeatFault::Doubted(Doubt::AmbiguousUnit) => advised(
            "ambiguous-unit",
            "the room's sensor may be in °F, so the room gets a little heat against frost",
            "give it `unit: F`, or run `thermidor mode summer` if it is that warm",
        ),
        HeatFault::Doubted(Doubt::Plug) => advised(
            "measures-plug",
            "the room's sensor may measure a plug, so the room always gets heat against frost",
            "`thermidor sensor test` shows the line to add",
        ),
        HeatFault::KeepsCooling { has_element } => {
            let hint = if has_element {
                "check the heater, its plug and the windows"
            } else {
                "check the windows, or add a heater with `element:`"
            };
            advised("cooling", "the room gets full heat but keeps cooling", hint)
        }
        HeatFault::MayFreeze => {
            let text = format!("the room is colder than {FROST_C} °C, so its pipes may freeze");
            advised("frost", &text, "heat it another way")
        }
        HeatFault::DisinfectionOverdue => {
            heat_problem("disinfection", "the tank's disinfection is overdue: it needs an hour at 60 °C")
                .advise("; ", "check its sensor, limits and element")
        }
        HeatFault::CaseTooHot { stop_c, stops_element } => {
            let what = if stops_element { "heating" } else { "filler" };
            let text = format!("the case has reached {stop_c} °C, so {what} has stopped");
            advised(
                "hot-case",
                &text,
                "check fans and vents, or raise `case_limit` if its sensor is on the mainboard",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{home_of, report_problem};

    fn findings(readings: &Readings) -> Findings<'_> {
        Findings {
            readings,
            faults: &[],
            element: ElementState::default(),
            plug: None,
            memory_file: None,
            meter: None,
            filler: &[],
            is_declared: true,
        }
    }

    fn trouble(sensor: SensorRole) -> SensorProblem {
        SensorProblem { sensor, diagnosis: "no answer".into() }
    }

    #[test]
    fn each_finding_has_its_id_its_delays_and_a_hint_apart_from_its_text() {
        let troubles = vec![trouble(SensorRole::Outdoor), trouble(SensorRole::Price)];
        let readings = Readings { problems: troubles, ..Readings::default() };
        let filler = ["can't start BOINC".to_owned()];
        let findings = Findings {
            faults: &[HeatFault::MayFreeze],
            element: ElementState { on: false, maybe_on: true, error: Some("no answer".into()) },
            plug: Some(PlugFault::GivesNoHeat),
            filler: &filler,
            ..findings(&readings)
        };
        let problems = findings.problems(&home_of(1), "salon");

        let expected = [
            ("heat/radiator/salon#outdoor", FAULT_DELAYS),
            ("price/radiator/salon#energy.price", FAULT_DELAYS),
            ("heat/radiator/salon#frost", FAULT_DELAYS),
            ("heat/radiator/salon#may-be-on", FAULT_DELAYS),
            ("heat/radiator/salon#no-heat", FAULT_DELAYS),
            ("heat/radiator/salon#filler", MINOR_DELAYS),
        ];
        assert_eq!(
            Vec::from_iter(problems.iter().map(|it| (it.id().to_string(), it.delays))),
            expected.map(|(id, delays)| (id.to_owned(), Some(delays)))
        );
        assert!(problems.iter().all(|it| it.hint.as_ref().is_some_and(|hint| !it.text.contains(hint))));
    }

    #[test]
    fn an_awaited_reading_is_no_failure_but_cures_none() {
        let mut state = home_of(1);
        let failed = Readings { problems: vec![trouble(SensorRole::Temperature)], ..Readings::default() };
        let failure = findings(&failed).problems(&state, "salon").remove(0);
        let restarted = Readings { awaited: failed.problems, ..Readings::default() };

        let awaited = findings(&restarted).problems(&state, "salon").remove(0);
        assert!(!awaited.needs_a_person() && awaited.delays.is_none() && awaited.id() != failure.id());

        report_problem(&mut state, 0, &failure);
        let awaited = findings(&restarted).problems(&state, "salon").remove(0);
        assert_eq!((awaited.id(), awaited.delays), (failure.id(), failure.delays));
    }
}

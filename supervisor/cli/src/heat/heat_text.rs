//! Text on how radiators heat, for `status`, `radiator` and `top`.

use crate::console::output::{local_time, time_of_day, watts};
use thermidor_api::states::{RadiatorState, RadiatorUse};
use thermidor_api::status::{HomeStatus, RadiatorLine};
use thermidor_model::heat::{Activity, Air, HeatReport};

/// A room is cold if it is this many kelvins below its target.
const COLD_K: f64 = 0.5;

/// A smaller power would be printed as 0.
const SHOWN_MIN_W: f64 = 0.5;

/// The home's mode as the end of a headline; empty while it is `home`.
pub fn mode(home: &HomeStatus) -> String {
    let Some(set) = home.mode else { return String::new() };
    let until = set.until_ms.map(|ms| format!(" until {}", local_time(ms))).unwrap_or_default();
    format!("; mode: {}{until}", set.mode.name())
}

/// Returns notes on the price and the surplus, each from the first radiator that knows it.
pub fn power_notes(radiators: &[RadiatorLine], now_ms: u64) -> Vec<String> {
    let reports = || radiators.iter().filter_map(|line| line.heat.as_ref());
    let price = reports().find_map(|heat| {
        let known =
            heat.prices_until_ms.map(|end| format!("; prices are known until {}", time_of_day(end, now_ms)));
        Some(format!("Power costs {:.2} €/kWh{}.", heat.price?, known.unwrap_or_default()))
    });

    let surplus = reports().find_map(|heat| heat.surplus_w).map(|watts| {
        if watts > 0.0 {
            format!("The house has a surplus of {watts:.0} W.")
        } else {
            format!("The house buys {:.0} W.", watts.abs())
        }
    });

    price.into_iter().chain(surplus).collect()
}

/// Returns the text below a table of radiators: an empty line, then a line for each radiator that has [`facts`].
pub fn below_table(radiators: &[RadiatorLine]) -> String {
    let line = |radiator: &RadiatorLine| {
        let facts = facts(radiator).into_iter().map(|(name, value)| match name {
            "activity" | "heat" => value,
            name => format!("{name} {value}"),
        });
        let facts: Vec<String> = facts.collect();
        (!facts.is_empty()).then(|| format!("\n{}: {}", radiator.name, facts.join("; ")))
    };
    let lines: String = radiators.iter().filter_map(line).collect();
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

/// Returns the names and values of what a radiator reports beyond its temperature, demand and power.
pub fn facts(radiator: &RadiatorLine) -> Vec<(&'static str, String)> {
    let Some(heat) = &radiator.heat else { return Vec::new() };
    // Without filler the limit holds nothing back.
    let is_limited =
        radiator.has_filler == Some(true) && radiator.declared_w.is_some_and(|w| heat.limit_w < w);
    let heat_off =
        || format!("is switched off, except against frost, until `thermidor heat on {}`", radiator.name);

    let facts = [
        ("thermostat", heat.heat_off.then(heat_off)),
        ("activity", activity(heat.activity, radiator.has_filler).map(String::from)),
        ("heat", by_class(heat, radiator.demand_w)),
        ("element", heat.element_rests.then(|| "rests between two cycles".to_owned())),
        ("element", heat.element_waits.then(|| "waits for `energy.limit`".to_owned())),
        ("limit", is_limited.then(|| watts(Some(heat.limit_w)))),
        ("disinfected", heat.disinfected_ms.map(local_time)),
        ("learned", learned(heat)),
        ("air", air(&heat.air)),
    ];
    facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns advice for a cold room in which nothing makes heat on demand.
pub fn cold_hint(radiator: &RadiatorLine) -> Option<String> {
    let is_cold =
        radiator.temperature_c? < radiator.target_c? - COLD_K && radiator.demand_w? > radiator.power_w?;
    let could_heat = radiator.heats == RadiatorUse::Room && radiator.state == RadiatorState::On;
    (is_cold && could_heat && radiator.has_filler == Some(false)).then(|| {
        format!("{} is cold, and only services heat it: add `filler: [load]` to home.yaml", radiator.name)
    })
}

/// Returns the reason if a radiator makes no heat, whatever its target is.
pub fn pause_note(radiator: &RadiatorLine) -> Option<String> {
    let reason = match radiator.heat.as_ref()?.activity {
        Activity::WindowOpen => "a window is open",
        Activity::TooHot => "it is too hot",
        Activity::OnBattery => "it runs on battery",
        _ => return None,
    };
    Some(format!("{} does not heat, because {reason}.", radiator.name))
}

fn activity(activity: Activity, has_filler: Option<bool>) -> Option<&'static str> {
    Some(match activity {
        // The radiator's state already shows that it is off, and its demand that it is idle.
        Activity::Off | Activity::Idle => return None,
        // Without filler, nothing carries these activities out.
        Activity::Heating | Activity::Preheating | Activity::Storing | Activity::Fallback
            if has_filler == Some(false) =>
        {
            return None;
        }
        Activity::Heating => "heating",
        Activity::Preheating => "heating ahead for a later target",
        Activity::Storing => "storing heat while power is cheap",
        Activity::Disinfecting => "disinfecting",
        Activity::FrostProtection => "protecting from frost",
        Activity::Fallback => "at its fallback power, without a temperature",
        Activity::WindowOpen => "paused for an open window",
        Activity::TooHot => "stopped, too hot",
        Activity::OnBattery => "stopped, on battery",
    })
}

/// Describes the heat by its classes. Returns `None` if services make all of it.
fn by_class(heat: &HeatReport, demand_w: Option<f64>) -> Option<String> {
    let given = heat.given;
    if given.total() - given.services < SHOWN_MIN_W {
        return None;
    }

    let classes = [
        ("services", given.services),
        ("useful work", given.useful_work),
        ("plain load", given.plain_load),
        ("element", given.element),
    ];
    let classes = classes.into_iter().filter(|(_, w)| *w >= SHOWN_MIN_W);
    let classes: Vec<String> = classes.map(|(name, w)| format!("{name} {}", watts(Some(w)))).collect();

    let wanted = demand_w.map(|w| format!(" of {} wanted", watts(Some(w.max(0.0))))).unwrap_or_default();
    Some(format!("{}{wanted} ({})", watts(Some(given.total())), classes.join(", ")))
}

fn learned(heat: &HeatReport) -> Option<String> {
    let loss = heat.loss_w_per_k.map(|w| format!("loss {w:.1} W/K"));
    listed([loss, heat.capacity_kj_per_k.map(|kj| format!("capacity {kj:.0} kJ/K"))])
}

fn air(air: &Air) -> Option<String> {
    listed([
        air.co2_ppm.map(|ppm| format!("CO2 {ppm:.0} ppm")),
        air.humidity_percent.map(|percent| format!("humidity {percent:.0} %")),
        air.window_open.map(|open| if open { "window open" } else { "window closed" }).map(String::from),
        air.present.map(|present| if present { "somebody there" } else { "nobody there" }).map(String::from),
    ])
}

fn listed<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::heat::{ByClass, Mode, ModeOverride};
    use thermidor_model::spec::FillerSpec;
    use thermidor_model::testing::{mail, serving_home};

    /// A cold room in a home with this filler.
    fn cold(filler: &[FillerSpec]) -> RadiatorLine {
        let mut state = serving_home(3, 1);
        state.declared.as_mut().unwrap().spec.heating.filler = filler.to_vec();
        let given = ByClass { services: 20.0, ..ByClass::default() };
        RadiatorLine {
            temperature_c: Some(17.0),
            target_c: Some(20.0),
            demand_w: Some(218.0),
            power_w: Some(20.0),
            heat: Some(HeatReport {
                activity: Activity::Heating,
                limit_w: 250.0,
                given,
                ..HeatReport::default()
            }),
            ..HomeStatus::of(&state, None).radiators.remove(1)
        }
    }

    #[test]
    fn a_cold_room_without_filler_gets_a_hint_and_is_not_said_to_be_heated() {
        for elsewhere in [vec![], vec![FillerSpec::Service(mail())]] {
            let radiator = cold(&elsewhere);
            assert!(cold_hint(&radiator).unwrap().starts_with("bureau is cold"));
            assert_eq!(cold_hint(&RadiatorLine { temperature_c: Some(19.8), ..radiator.clone() }), None);
            assert_eq!(below_table(&[radiator]), "");
        }
        let radiator = cold(&[FillerSpec::Load]);
        assert_eq!(cold_hint(&radiator), None);
        assert_eq!(below_table(&[radiator]), "\n\nbureau: heating");
    }

    #[test]
    fn an_element_that_rests_is_said_to() {
        let mut radiator = cold(&[FillerSpec::Load]);
        radiator.heat.as_mut().unwrap().element_rests = true;
        assert_eq!(below_table(&[radiator]), "\n\nbureau: heating; element rests between two cycles");
    }

    #[test]
    fn a_thermostat_that_is_off_is_said_to_be() {
        let mut radiator = cold(&[FillerSpec::Load]);
        let heat = radiator.heat.as_mut().unwrap();
        heat.heat_off = true;
        heat.activity = Activity::Off;
        assert_eq!(
            below_table(&[radiator]),
            "\n\nbureau: thermostat is switched off, except against frost, until `thermidor heat on bureau`"
        );
    }

    #[test]
    fn a_mode_is_shown_until_its_end() {
        let shown = |set, until_ms| {
            let mut state = serving_home(3, 1);
            state.overrides.mode = ModeOverride { mode: set, until_ms };
            mode(&HomeStatus::of(&state, None))
        };
        assert_eq!(shown(Mode::Summer, None), "; mode: summer");
        assert_eq!(shown(Mode::Away, Some(1)), "");
        assert_eq!(shown(Mode::Home, None), "");
    }
}

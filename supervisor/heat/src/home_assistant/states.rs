//! The states of the entities, one topic each.

use super::topics::{DeviceTopics, NO_PRESET, OFFLINE, ONLINE, RetainedPayloads, mode_when_on};
use thermidor_api::leader_view::LeaderView;
use thermidor_model::heat::{Activity, Mode};
use thermidor_model::spec::Heats;
use thermidor_model::state::Role;
use thermidor_model::telemetry::Report;
use thermidor_model::{RadiatorName, State};

/// The last part of each topic that [`of_radiator`] fills.
pub const OF_RADIATOR: [&str; 10] = [
    "availability",
    "temperature",
    "power",
    "energy",
    "target",
    "mode",
    "heat",
    "action",
    "activity",
    "services",
];

/// What Home Assistant shows as unknown.
const UNKNOWN: &str = "None";

/// The longest state that Home Assistant takes, in characters.
const STATE_MAX: usize = 255;

/// A radiator that is silent for this long is shown as offline. A broker takes less time to send a last will.
const SILENCE_TIMEOUT_MS: u64 = 30_000;

/// A radiator's measurements as they are published. Home Assistant stores every change, so small ones are left out.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ShownFigures {
    pub temperature_c: Option<f64>,
    power_w: Option<f64>,
    energy_kwh: Option<f64>,
}

impl ShownFigures {
    pub fn follow(&mut self, report: &Report) {
        let follow = |shown: &mut Option<f64>, now: Option<f64>, step: f64| {
            let now = now.filter(|value| value.is_finite());
            if shown.zip(now).is_none_or(|(shown, now)| (now - shown).abs() >= step) {
                *shown = now;
            }
        };

        let heat = report.heat.as_ref();
        let power_w = heat.map_or(report.power_w, |heat| heat.given.total());
        // The step is just under a tenth, because the difference of two readings in tenths may be so too.
        follow(&mut self.temperature_c, report.temperature_c, 0.099);
        follow(&mut self.power_w, Some(power_w), (power_w * 0.05).max(2.0));
        follow(&mut self.energy_kwh, heat.map(|heat| heat.total_kwh), 0.01);
    }
}

pub fn of_radiator(
    state: &State,
    report: &Report,
    figures: ShownFigures,
    heats: Heats,
    topics: &DeviceTopics,
) -> RetainedPayloads {
    let number = |value: Option<f64>, digits: usize| match value {
        Some(value) => format!("{value:.digits$}"),
        None => UNKNOWN.to_string(),
    };

    let is_off = state.members.get(&report.node).is_some_and(|member| member.off.is_some());
    let heat = report.heat.clone().unwrap_or_default();
    let (action, activity) = action_and_text(if is_off { Activity::Off } else { heat.activity });
    // An element ends its cycle although no more heat is wanted.
    let action = if action == "idle" && heat.given.element > 0.0 { "heating" } else { action };
    let mode = |is_off: bool| if is_off { "off" } else { mode_when_on(heats) };

    let payloads: [String; 10] = [
        ONLINE.into(),
        number(figures.temperature_c, 1),
        number(figures.power_w, 0),
        number(figures.energy_kwh, 2),
        number(report.target_c, 1),
        mode(is_off).into(),
        mode(is_off || heat.heat_off).into(),
        action.into(),
        activity.into(),
        services(report),
    ];
    OF_RADIATOR.into_iter().map(|what| topics.state(what)).zip(payloads).collect()
}

/// Returns Home Assistant's action, and the activity as text.
fn action_and_text(activity: Activity) -> (&'static str, &'static str) {
    match activity {
        Activity::Heating => ("heating", "heating"),
        Activity::Preheating => ("preheating", "preheating"),
        Activity::Storing => ("heating", "storing"),
        Activity::Disinfecting => ("heating", "disinfecting"),
        Activity::FrostProtection => ("heating", "frost protection"),
        Activity::Fallback => ("heating", "fallback"),
        Activity::WindowOpen => ("idle", "window open"),
        Activity::TooHot => ("idle", "too hot"),
        Activity::OnBattery => ("idle", "on battery"),
        Activity::Off => ("off", "off"),
        Activity::Idle => ("idle", "idle"),
    }
}

fn services(report: &Report) -> String {
    let running = report.instances.iter().filter(|(_, instance)| instance.running);
    let names: Vec<&str> = running.map(|(name, _)| name.as_str()).collect();
    match names.join(", ") {
        // An empty payload would delete the state.
        list if list.is_empty() => "-".into(),
        list if list.len() > STATE_MAX => format!("{} services", names.len()),
        list => list,
    }
}

pub fn of_home(mode: Mode, home: &DeviceTopics) -> RetainedPayloads {
    let preset = if mode == Mode::Home { NO_PRESET } else { mode.name() };
    let summer = if mode == Mode::Summer { "ON" } else { "OFF" };
    let states = [("mode", mode.name()), ("preset", preset), ("summer", summer)];
    states.into_iter().map(|(what, payload)| (home.state(what), payload.to_string())).collect()
}

/// Returns the wills of silent radiators. A broker that died with them sent none, and returns with a stored `online`.
pub fn of_silent(state: &State, view: &LeaderView, home: &DeviceTopics) -> RetainedPayloads {
    let is_declared =
        |name: &RadiatorName| state.spec().is_some_and(|spec| spec.listed_radiator(name).is_some());
    let silent = state.members.iter().filter(|(id, member)| {
        member.role == Role::Radiator
            && is_declared(&member.name)
            && view.silence_ms(**id) > SILENCE_TIMEOUT_MS
    });
    silent
        .map(|(_, member)| (home.of_radiator(&member.name).state("availability"), OFFLINE.to_string()))
        .collect()
}

//! The target of a radiator now and later, from its schedule, an override, the home's mode and presence.

use super::hot_water::surplus_target_c;
use thermidor_model::heat::{Inputs, Mode};
use thermidor_model::spec::{DAY_MINUTES, Heats, ROOM_MAX_C, RadiatorSpec, WEEK_MINUTES};

/// No room and no tank gets colder, whatever else is set.
pub const FROST_C: f64 = 7.0;
const AWAY_C: f64 = 16.0;

const DAY_S: f64 = 86_400.0;
/// A boost makes a room this much warmer.
const BOOST_K: f64 = 2.0;

/// The target that holds where schedule or override say `at_home_c`, in °C.
pub fn target_in_mode(spec: &RadiatorSpec, at_home_c: f64, mode: Mode) -> f64 {
    let target_c = match (mode, spec.heats) {
        (Mode::Holiday, _) | (Mode::Summer, Heats::Room) => FROST_C,
        (Mode::Away, Heats::Room) => at_home_c.min(spec.heating.away_c.unwrap_or(AWAY_C)),
        (Mode::Home, Heats::Room) => at_home_c.min(ROOM_MAX_C),
        (_, Heats::Water { .. }) => at_home_c.max(spec.heating.minimum_c.unwrap_or(FROST_C)),
    };
    target_c.max(FROST_C)
}

/// The target of a boost. A room's is above both its usual target and its temperature, and a tank's is its highest.
pub fn boosted_c(spec: &RadiatorSpec, usual_c: f64, temperature_c: Option<f64>) -> f64 {
    let warm_c = temperature_c.map_or(usual_c, |c| usual_c.max((2.0 * c).round() / 2.0));
    match spec.heats {
        Heats::Room => (warm_c + BOOST_K).min(ROOM_MAX_C),
        Heats::Water { .. } => surplus_target_c(spec, usual_c),
    }
}

/// What sets the target at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Targets<'a> {
    spec: &'a RadiatorSpec,
    override_c: Option<f64>,
    /// Time until the override ends.
    pub override_ends_in_s: Option<f64>,
    pub mode: Mode,
    /// Time until the mode is `Home` again.
    pub mode_ends_in_s: Option<f64>,
    /// Local time since Monday, 00:00, in seconds.
    second_of_week: f64,
}

impl<'a> Targets<'a> {
    pub fn new(spec: &'a RadiatorSpec, inputs: &Inputs<'_>, nobody_home: bool) -> Self {
        let ends_in_ms = inputs.mode.until_ms.map(|until| until.saturating_sub(inputs.unix_ms));
        let (mode, mode_ends_in_s) = match inputs.mode.mode {
            set if set != Mode::Home && ends_in_ms != Some(0) => (set, ends_in_ms.map(|ms| ms as f64 / 1e3)),
            _ if nobody_home => (Mode::Away, None),
            _ => (Mode::Home, None),
        };

        let minute = f64::from(inputs.weekday) * f64::from(DAY_MINUTES) + f64::from(inputs.minute_of_day);
        let second_of_week = minute * 60.0 + (inputs.unix_ms % 60_000) as f64 / 1e3;

        let override_ends_ms = inputs.override_c.and(inputs.override_ends_ms);
        let override_ends_in_s = override_ends_ms.map(|end| end.saturating_sub(inputs.unix_ms) as f64 / 1e3);
        Self { spec, override_c: inputs.override_c, override_ends_in_s, mode, mode_ends_in_s, second_of_week }
    }

    /// The minute of the local day after some time.
    pub fn minute_in(&self, seconds: f64) -> u16 {
        self.minute_of_week_in(seconds) % DAY_MINUTES
    }

    fn minute_of_week_in(&self, seconds: f64) -> u16 {
        (((self.second_of_week + seconds) / 60.0) as u64 % u64::from(WEEK_MINUTES)) as u16
    }

    /// The target after some time, in °C. A mode lowers an override too: a forgotten one must not heat an empty house.
    pub fn in_s(&self, seconds: f64) -> Option<f64> {
        let scheduled = || Some(self.spec.comfort.as_ref()?.target_at(self.minute_of_week_in(seconds)));
        let lasts = self.override_ends_in_s.is_none_or(|end| seconds < end);
        let override_c = if lasts { self.override_c } else { None };
        let at_home_c = override_c.or_else(scheduled)?;
        let mode = if self.mode_ends_in_s.is_some_and(|end| seconds >= end) { Mode::Home } else { self.mode };
        Some(target_in_mode(self.spec, at_home_c, mode))
    }

    /// Returns the times until the target may change, in no order: when mode and override end, and the schedule's
    /// edges in the day after the mode. Where days differ, it covers two days: a room that was cold all weekend may
    /// need longer than one.
    pub fn changes_in_s(&self) -> impl Iterator<Item = f64> {
        let comfort = self.spec.comfort.as_ref();
        let spans = comfort.into_iter().flat_map(|comfort| &comfort.schedule);
        let days = 1 + u8::from(comfort.is_some_and(|comfort| comfort.has_weekdays()));
        let from_s = self.mode_ends_in_s.unwrap_or(0.0);
        let begun_s = self.second_of_week + from_s;

        let edges = spans.flat_map(|span| [span.from_minute, span.until_minute]).flat_map(move |minute| {
            let wait_s = f64::from(minute) * 60.0 - begun_s;
            (1..=days).map(move |day| from_s + wait_s + DAY_S * (f64::from(day) + (-wait_s / DAY_S).floor()))
        });
        edges.chain(self.mode_ends_in_s).chain(self.override_ends_in_s)
    }

    /// The time until the local day is next at this minute; never 0.
    pub fn until_minute_s(&self, after_s: f64, minute: u16) -> f64 {
        f64::from((minute + 2 * DAY_MINUTES - self.minute_in(after_s) - 1) % DAY_MINUTES + 1) * 60.0
    }
}

//! The target of a radiator now and later, from its schedule, an override, the home's mode and presence.

use thermidor_model::heat::{Inputs, Mode};
use thermidor_model::spec::{Heats, ROOM_MAX_C, RadiatorSpec};

/// No room and no tank gets colder, whatever else is set, °C.
pub const FROST_C: f64 = 7.0;
const AWAY_C: f64 = 16.0;
pub(super) const DAY_MINUTES: u32 = 1440;

/// The target that holds where schedule or override say `at_home_c`, °C.
pub fn target_in_mode(spec: &RadiatorSpec, at_home_c: f64, mode: Mode) -> f64 {
    let target_c = match (mode, spec.heats) {
        (Mode::Holiday, _) | (Mode::Summer, Heats::Room) => FROST_C,
        (Mode::Away, Heats::Room) => at_home_c.min(spec.heating.away_c.unwrap_or(AWAY_C)),
        (Mode::Home, Heats::Room) => at_home_c.min(ROOM_MAX_C),
        (_, Heats::Water { .. }) => at_home_c.max(spec.heating.minimum_c.unwrap_or(FROST_C)),
    };
    target_c.max(FROST_C)
}

/// What sets the target at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Targets<'a> {
    spec: &'a RadiatorSpec,
    override_c: Option<f64>,
    mode: Mode,
    /// Time until the mode is `Home` again, s.
    pub mode_ends_in_s: Option<f64>,
    /// Time since local midnight, s.
    second_of_day: f64,
}

impl<'a> Targets<'a> {
    pub fn new(spec: &'a RadiatorSpec, inputs: &Inputs<'_>, nobody_home: bool) -> Self {
        let ends_in_ms = inputs.mode.until_ms.map(|until| until.saturating_sub(inputs.unix_ms));
        let (mode, mode_ends_in_s) = match inputs.mode.mode {
            set if set != Mode::Home && ends_in_ms != Some(0) => (set, ends_in_ms.map(|ms| ms as f64 / 1e3)),
            _ if nobody_home => (Mode::Away, None),
            _ => (Mode::Home, None),
        };
        let second_of_day = f64::from(inputs.minute_of_day) * 60.0 + (inputs.unix_ms % 60_000) as f64 / 1e3;
        Self { spec, override_c: inputs.override_c, mode, mode_ends_in_s, second_of_day }
    }

    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// The minute of the local day after some time.
    pub fn minute_in(&self, seconds: f64) -> u16 {
        (((self.second_of_day + seconds) / 60.0) as u32 % DAY_MINUTES) as u16
    }

    /// The target after some time, °C. A mode lowers an override too: a forgotten one must not heat an empty house.
    pub fn in_s(&self, seconds: f64) -> Option<f64> {
        let scheduled = || Some(self.spec.comfort.as_ref()?.target_at(self.minute_in(seconds)));
        let at_home_c = self.override_c.or_else(scheduled)?;
        let mode = if self.mode_ends_in_s.is_some_and(|end| seconds >= end) { Mode::Home } else { self.mode };
        Some(target_in_mode(self.spec, at_home_c, mode))
    }

    /// The times until the target may change, s, in no order: when the mode ends, and in the day that follows.
    pub fn changes_in_s(&self) -> impl Iterator<Item = f64> {
        let spans = self.spec.comfort.iter().flat_map(|comfort| &comfort.schedule);
        let from_s = self.mode_ends_in_s.unwrap_or(0.0);
        let begun_s = self.second_of_day + from_s;
        let edges = spans.flat_map(|span| [span.from_minute, span.until_minute]).map(move |minute| {
            let wait_s = f64::from(minute) * 60.0 - begun_s;
            from_s + wait_s + 86_400.0 * (1.0 + (-wait_s / 86_400.0).floor())
        });
        edges.chain(self.mode_ends_in_s)
    }

    /// The time until the local day is next at this minute, s; never 0.
    pub fn until_minute_s(&self, after_s: f64, minute: u16) -> f64 {
        let now = u32::from(self.minute_in(after_s));
        f64::from((u32::from(minute) + 2 * DAY_MINUTES - now - 1) % DAY_MINUTES + 1) * 60.0
    }
}

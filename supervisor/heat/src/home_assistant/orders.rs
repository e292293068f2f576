//! Parses the MQTT commands of Home Assistant into orders like those of the command line.

use super::topics::{DECLARED_TARGET, NO_PRESET};
use thermidor_model::heat::Mode;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::units::duration_ms;
use thermidor_model::{NodeId, State};

/// A command topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Knob {
    Target,
    Dial,
    Boost,
    Heat,
    RadiatorMode,
    HomeMode,
    Summer,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum KnobOrder {
    /// A target in °C, or `None` for the declared one. The home checks its range.
    Target(Option<f64>),
    /// A target in °C that lasts until the schedule's next step.
    Dial(f64),
    /// A boost for this many milliseconds.
    Boost(u64),
    /// Only frost protection remains; services stay.
    HeatOff,
    /// This also ends `Off`, during which the thermostat shows `off` too.
    HeatOn,
    Off,
    On,
    Mode(Mode),
    /// Ends the mode `summer`, and leaves every other mode as it is.
    EndSummer,
}

fn parse_celsius(text: &str) -> Result<f64, &'static str> {
    let given = text.parse::<f64>().ok().filter(|c| c.abs() < 1e6);
    // Home Assistant converts from °F with all digits.
    given.map(|c| (c * 100.0).round() / 100.0).ok_or("give °C such as 20.5, or `yaml`")
}

impl KnobOrder {
    /// Returns the order in a message, or the reason why it is ignored.
    pub fn read(knob: Knob, payload: &[u8], retained: bool) -> Result<Self, &'static str> {
        if retained {
            return Err("it is retained, so it may be old: publish commands without `retain`");
        }

        match (knob, std::str::from_utf8(payload).unwrap_or_default().trim()) {
            (Knob::Target | Knob::Dial, DECLARED_TARGET) => Ok(Self::Target(None)),
            (Knob::Target, text) => parse_celsius(text).map(|c| Self::Target(Some(c))),
            (Knob::Dial, text) => parse_celsius(text).map(Self::Dial),
            (Knob::Boost, text) => {
                let lasts_ms = duration_ms(text).filter(|ms| (1000..=86_400_000).contains(ms));
                lasts_ms.map(Self::Boost).ok_or("give a time of up to 24h, such as 1h or 30m")
            }
            (Knob::Heat, "off") => Ok(Self::HeatOff),
            (Knob::Heat, "heat" | "electric") => Ok(Self::HeatOn),
            (Knob::RadiatorMode, "off") => Ok(Self::Off),
            (Knob::RadiatorMode, "heat" | "electric") => Ok(Self::On),
            (Knob::Heat | Knob::RadiatorMode, _) => Err("give off, heat or electric"),
            (Knob::HomeMode, NO_PRESET) => Ok(Self::Mode(Mode::Home)),
            (Knob::HomeMode, text) => {
                Mode::from_name(text).map(Self::Mode).ok_or("give home, away, holiday or summer")
            }
            (Knob::Summer, "ON") => Ok(Self::Mode(Mode::Summer)),
            (Knob::Summer, "OFF") => Ok(Self::EndSummer),
            (Knob::Summer, _) => Err("give ON or OFF"),
        }
    }

    /// Whether the state already reflects this order. Automations repeat their commands, and a repetition must not
    /// fill the log, nor make permanent what was set with `--until`.
    pub fn is_in_force(self, state: &State, node: NodeId, now_ms: UnixMs) -> bool {
        let Some(member) = state.members.get(&node) else { return false };
        match self {
            Self::Target(celsius) => {
                let overrides = &state.overrides;
                overrides.targets_c.get(&member.name).copied() == celsius
                    && !overrides.target_ends_ms.contains_key(&member.name)
            }
            Self::Dial(celsius) => state.overrides.target_at(&member.name, now_ms) == Some(celsius),
            // Pressing again makes a boost last longer, unless it has only just begun.
            Self::Boost(lasts_ms) => state
                .overrides
                .target_ends_ms
                .get(&member.name)
                .is_some_and(|end| end.abs_diff(now_ms + lasts_ms) < lasts_ms / 60),
            Self::HeatOff => state.overrides.heat_off.contains(&member.name),
            Self::HeatOn => member.off.is_none() && !state.overrides.heat_off.contains(&member.name),
            Self::Off => member.off.is_some(),
            Self::On => member.off.is_none(),
            Self::Mode(mode) => state.mode_at(now_ms).mode == mode,
            Self::EndSummer => state.mode_at(now_ms).mode != Mode::Summer,
        }
    }
}

//! When a tank is heated against legionella: an hour at 60 °C, daily above 400 litres and otherwise weekly.

use thermidor_model::heat::Inputs;
use thermidor_model::name::UnixMs;

const HOUR_S: f64 = 3600.0;
const DAY_S: f64 = 24.0 * HOUR_S;

/// Legionella die in water that stays this hot for an hour.
const LETHAL_C: f64 = 60.0;
/// The temperature to which a disinfection heats the tank.
pub(super) const DISINFECT_C: f64 = 62.0;

/// A larger tank is disinfected daily, and any other weekly.
const DAILY_ABOVE_L: f64 = 400.0;
/// The element helps a computer that would need longer than this.
const COMPUTING_MAX_S: f64 = 12.0 * HOUR_S;

/// What is known of the time that a disinfection would take, and of its price.
#[derive(Debug, Clone, Copy)]
pub(super) struct Prospect {
    /// The time that the computer alone needs to heat the tank.
    pub computing_s: f64,
    /// The time that the computer and the element need together.
    pub strongest_s: f64,
    /// Whether power is cheap now, or the house has a surplus.
    pub is_bargain: bool,
}

/// How long ago the last disinfection ended.
#[derive(Debug, Clone, Copy)]
enum DisinfectionAge {
    /// A date was stored, but no step has compared it with the wall clock yet.
    Unchecked,
    /// No date was stored, or the stored one lay in the future. A disinfection is due.
    Unknown,
    /// The age by the wall clock, or by the sum of the steps if that is more.
    Known { seconds: f64 },
}

impl DisinfectionAge {
    /// Returns the age after a step of `step_s`. `by_wall_s` is `None` without a date, or with one in the future.
    fn advanced(self, step_s: f64, by_wall_s: Option<f64>) -> Self {
        match (self, by_wall_s) {
            (Self::Unchecked, Some(seconds)) => Self::Known { seconds },
            (Self::Unchecked, None) | (Self::Unknown, _) => Self::Unknown,
            (Self::Known { seconds }, _) => {
                Self::Known { seconds: (seconds + step_s).max(by_wall_s.unwrap_or(0.0)) }
            }
        }
    }

    /// Returns the age in seconds, or `None` if it is not known.
    fn seconds(self) -> Option<f64> {
        match self {
            Self::Known { seconds } => Some(seconds),
            Self::Unchecked | Self::Unknown => None,
        }
    }
}

/// Whether the water is hot enough to kill legionella.
#[derive(Debug, Clone, Copy)]
enum Exposure {
    /// The water is below [`LETHAL_C`], or has no reading.
    NotHot,
    /// The readings have been at [`LETHAL_C`] or above for this long.
    Hot { seconds: f64 },
}

impl Exposure {
    /// Returns the exposure after a step of `step_s` that has ended with this reading.
    fn advanced(self, step_s: f64, temperature_c: Option<f64>) -> Self {
        let is_hot = temperature_c.is_some_and(|c| c >= LETHAL_C);
        if !is_hot {
            return Self::NotHot;
        }

        match self {
            Self::Hot { seconds } if step_s <= HOUR_S / 2.0 => Self::Hot { seconds: seconds + step_s },
            // The first hot reading says nothing of the time before it, and neither does one after a long gap.
            Self::Hot { .. } | Self::NotHot => Self::Hot { seconds: 0.0 },
        }
    }

    fn has_disinfected(self) -> bool {
        matches!(self, Self::Hot { seconds } if seconds >= HOUR_S)
    }
}

/// Whether the tank is being heated for a disinfection, and by what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DisinfectionPhase {
    Idle,
    ComputerOnly,
    WithElement,
}

/// Decides when a tank is disinfected, and notices when it has been.
#[derive(Debug, Clone)]
pub(super) struct Disinfection {
    interval_s: f64,
    /// When the last disinfection ended.
    last_ms: Option<UnixMs>,
    age: DisinfectionAge,
    exposure: Exposure,
    /// For how long a disinfection has been late. A holiday resets the count.
    overdue_s: f64,
    phase: DisinfectionPhase,
}

impl Disinfection {
    pub fn new(tank_l: f64, interval_s: Option<u64>, last_ms: Option<UnixMs>) -> Self {
        let by_size_s = if tank_l > DAILY_ABOVE_L { DAY_S } else { 7.0 * DAY_S };
        Self {
            interval_s: interval_s.map_or(by_size_s, |seconds| seconds as f64),
            last_ms,
            age: if last_ms.is_some() { DisinfectionAge::Unchecked } else { DisinfectionAge::Unknown },
            exposure: Exposure::NotHot,
            overdue_s: 0.0,
            phase: DisinfectionPhase::Idle,
        }
    }

    pub fn last_ms(&self) -> Option<UnixMs> {
        self.last_ms
    }

    /// Counts one step. An hour at [`LETHAL_C`] is a disinfection, whatever has heated the tank.
    pub fn observe(&mut self, inputs: &Inputs<'_>, temperature_c: Option<f64>, on_holiday: bool) {
        let by_wall_ms = self.last_ms.and_then(|last_ms| inputs.unix_ms.checked_sub(last_ms));
        let by_wall_s = by_wall_ms.map(|ms| ms as f64 / 1e3);
        self.age = self.age.advanced(inputs.seconds, by_wall_s);

        let is_late = self.age.seconds().is_none_or(|age_s| age_s > self.interval_s) && !on_holiday;
        self.overdue_s = if is_late { self.overdue_s + inputs.seconds } else { 0.0 };

        self.exposure = self.exposure.advanced(inputs.seconds, temperature_c);
        if self.exposure.has_disinfected() {
            self.complete(inputs.unix_ms);
        }
    }

    fn complete(&mut self, now_ms: UnixMs) {
        self.last_ms = Some(now_ms);
        self.age = DisinfectionAge::Known { seconds: 0.0 };
        self.exposure = Exposure::NotHot;
        self.overdue_s = 0.0;
        self.phase = DisinfectionPhase::Idle;
    }

    /// Whether a disinfection is so late that it is a fault. A tank that is new, or whose clock has jumped, first gets
    /// the time to heat up.
    pub fn is_overdue(&self) -> bool {
        let grace_s = if self.last_ms.is_some() { 6.0 * HOUR_S } else { 2.0 * DAY_S };
        self.overdue_s > grace_s
    }

    /// Starts or stops heating for a disinfection, and returns whether one runs now. Call [`Self::observe`] first.
    ///
    /// `away_s` is the time until a holiday ends: nobody draws water before that.
    pub fn plan(&mut self, away_s: f64, prospect: impl Fn() -> Prospect) -> bool {
        let age_s = self.age.seconds();
        let remaining_s = match age_s {
            Some(age_s) => (self.interval_s - age_s).max(away_s),
            None => away_s,
        };
        if remaining_s > 2.0 * DAY_S {
            self.phase = DisinfectionPhase::Idle;
            return false;
        }

        let Prospect { computing_s, strongest_s, is_bargain } = prospect();
        let heating_s = if computing_s <= COMPUTING_MAX_S { computing_s } else { strongest_s };
        // The lead is longer than the heating, because water is drawn meanwhile.
        let mut lead_s = 1.5 * heating_s + 3.0 * HOUR_S;
        if is_bargain {
            lead_s += DAY_S.min(self.interval_s / 3.0);
        }

        let is_old_enough = age_s.is_none_or(|age_s| age_s >= self.interval_s / 3.0);
        if self.phase == DisinfectionPhase::Idle && is_old_enough && remaining_s <= lead_s {
            self.phase = DisinfectionPhase::ComputerOnly;
        }

        // Once the element helps, it does so until the disinfection ends.
        let is_slow = computing_s > COMPUTING_MAX_S || computing_s + 2.0 * HOUR_S > remaining_s;
        if self.phase == DisinfectionPhase::ComputerOnly && is_slow {
            self.phase = DisinfectionPhase::WithElement;
        }

        self.phase != DisinfectionPhase::Idle
    }

    pub fn needs_element(&self) -> bool {
        self.phase == DisinfectionPhase::WithElement
    }
}

//! When a tank is heated against legionella: an hour at 60 °C, daily above 400 litres and otherwise weekly.

use thermidor_model::heat::Inputs;
use thermidor_model::name::UnixMs;

const HOUR_S: f64 = 3600.0;
const DAY_S: f64 = 24.0 * HOUR_S;
const KILLS_C: f64 = 60.0;
/// What it heats to, °C.
pub(super) const DISINFECT_C: f64 = 62.0;
const DAILY_ABOVE_L: f64 = 400.0;
/// The element helps a computer that would need longer than this, s.
const COMPUTING_MAX_S: f64 = 12.0 * HOUR_S;

/// What is known of the time that a disinfection would take, and of its price.
#[derive(Debug, Clone, Copy)]
pub(super) struct Prospect {
    /// The time that the computer needs to heat the tank, s.
    pub computing_s: f64,
    /// The same with the element, s.
    pub strongest_s: f64,
    pub is_bargain: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Disinfection {
    every_s: f64,
    last_ms: Option<UnixMs>,
    /// Time since the last one, s: by the wall clock, or by the steady one if that says more. Infinite if unknown.
    since_s: f64,
    hot_s: f64,
    overdue_s: f64,
    running: bool,
    needs_element: bool,
}

impl Disinfection {
    pub fn new(tank_l: f64, every_s: Option<u64>, last_ms: Option<UnixMs>) -> Self {
        let by_size_s = if tank_l > DAILY_ABOVE_L { DAY_S } else { 7.0 * DAY_S };
        Self {
            every_s: every_s.map_or(by_size_s, |seconds| seconds as f64),
            last_ms,
            since_s: if last_ms.is_some() { -1.0 } else { f64::INFINITY },
            hot_s: 0.0,
            overdue_s: 0.0,
            running: false,
            needs_element: false,
        }
    }

    pub fn last_ms(&self) -> Option<UnixMs> {
        self.last_ms
    }

    /// Counts the time. An hour at the temperature is a disinfection, whatever has heated the tank.
    pub fn observe(&mut self, inputs: &Inputs<'_>, temperature_c: Option<f64>, on_holiday: bool) {
        let by_wall_s =
            self.last_ms.and_then(|last| inputs.unix_ms.checked_sub(last)).map(|ms| ms as f64 / 1e3);
        self.since_s = match by_wall_s {
            // A date in the future says nothing.
            _ if self.since_s < 0.0 => by_wall_s.unwrap_or(f64::INFINITY),
            _ => (self.since_s + inputs.seconds).max(by_wall_s.unwrap_or(0.0)),
        };
        let is_late = self.since_s > self.every_s && !on_holiday;
        self.overdue_s = if is_late { self.overdue_s + inputs.seconds } else { 0.0 };
        // The first hot reading says nothing of the time before it, and neither does one after a long gap.
        self.hot_s = match temperature_c {
            Some(c) if c >= KILLS_C && self.hot_s > 0.0 && inputs.seconds <= HOUR_S / 2.0 => {
                self.hot_s + inputs.seconds
            }
            Some(c) if c >= KILLS_C => f64::MIN_POSITIVE,
            _ => 0.0,
        };
        if self.hot_s >= HOUR_S {
            (self.last_ms, self.since_s, self.hot_s, self.overdue_s) = (Some(inputs.unix_ms), 0.0, 0.0, 0.0);
            (self.running, self.needs_element) = (false, false);
        }
    }

    /// A tank that is new, or whose clock has jumped, first gets the time to do it.
    pub fn is_overdue(&self) -> bool {
        self.overdue_s > if self.last_ms.is_some() { 6.0 * HOUR_S } else { 2.0 * DAY_S }
    }

    /// Whether it runs now. `away_s` is the time until a holiday ends: nobody draws water before that.
    pub fn runs(&mut self, away_s: f64, prospect: impl Fn() -> Prospect) -> bool {
        let remaining_s = (self.every_s - self.since_s).max(away_s);
        if remaining_s > 2.0 * DAY_S {
            (self.running, self.needs_element) = (false, false);
            return false;
        }
        let Prospect { computing_s, strongest_s, is_bargain } = prospect();
        let heating_s = if computing_s <= COMPUTING_MAX_S { computing_s } else { strongest_s };
        // Water is drawn meanwhile.
        let mut takes_s = 1.5 * heating_s + 3.0 * HOUR_S;
        if is_bargain {
            takes_s += DAY_S.min(self.every_s / 3.0);
        }
        let has_rested = self.since_s >= self.every_s / 3.0;
        self.running |= has_rested && remaining_s <= takes_s;
        let is_slow = computing_s > COMPUTING_MAX_S || computing_s + 2.0 * HOUR_S > remaining_s;
        self.needs_element |= self.running && is_slow;
        self.running
    }

    pub fn needs_element(&self) -> bool {
        self.needs_element
    }
}

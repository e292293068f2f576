//! Switches an element so that its mean power is the wanted one, in cycles slow enough for a relay.

use serde::{Deserialize, Serialize};
use thermidor_model::heat::Inputs;
use thermidor_model::name::UnixMs;

/// The shortest time on, and the shortest time off. Only a limit ends the time on sooner.
const STAY_MIN_S: f64 = 300.0;
/// The element switches when it is this many seconds of its power behind or ahead: three cycles an hour at half power.
const SLACK_S: f64 = 150.0;

/// How an element was last switched. It outlasts a restart, so that the element gets its rest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LastSwitch {
    #[default]
    Unknown,
    On,
    Off(UnixMs),
}

#[derive(Debug, Clone, Default)]
pub(super) struct ElementCycle {
    last: LastSwitch,
    has_stepped: bool,
    on: bool,
    share: f64,
    /// The time until the element may switch again.
    stay_s: f64,
    /// How long the element must still be on to reach its share. It is negative if the element is ahead.
    owed_s: f64,
}

impl ElementCycle {
    pub fn after(last: LastSwitch) -> Self {
        Self { last, ..Self::default() }
    }

    /// Returns the same cycle, free to follow a new declaration at once.
    pub fn continued(&self) -> Self {
        Self { stay_s: 0.0, ..self.clone() }
    }

    pub fn last_switch(&self) -> LastSwitch {
        self.last
    }

    pub fn is_on(&self) -> bool {
        self.on
    }

    /// The share of the time for which the element was last asked to be on.
    pub fn share(&self) -> f64 {
        self.share
    }

    /// Counts the last step, and returns whether the element must be on now in order to be on for `share` of the time.
    pub fn is_due(&mut self, share: f64, inputs: &Inputs<'_>) -> bool {
        let seconds = inputs.seconds;
        self.stay_s = (self.stay_s - seconds).max(0.0);
        if !self.has_stepped {
            self.has_stepped = true;
            self.resume_rest(inputs.unix_ms);
        }

        self.share = share.clamp(0.0, 1.0);
        let behind_s = (self.share - f64::from(u8::from(self.on))) * seconds;
        self.owed_s = (self.owed_s + behind_s).clamp(-2.0 * STAY_MIN_S, 2.0 * STAY_MIN_S);

        if self.stay_s > 0.0 {
            self.on
        } else if share <= 0.0 || share >= 1.0 {
            // Switching the heat off only interrupts the cycle.
            if !inputs.off {
                self.owed_s = 0.0;
            }
            share >= 1.0
        } else {
            let threshold_s = if self.on { -SLACK_S } else { SLACK_S };
            self.owed_s > threshold_s
        }
    }

    /// An element that was on went off with its daemon, which may have been a moment ago.
    fn resume_rest(&mut self, now_ms: UnixMs) {
        let off_ms = match self.last {
            LastSwitch::Unknown => return,
            LastSwitch::On => now_ms,
            LastSwitch::Off(off_ms) => off_ms.min(now_ms),
        };
        self.last = LastSwitch::Off(off_ms);
        self.stay_s = (STAY_MIN_S - (now_ms - off_ms) as f64 / 1e3).max(0.0);
    }

    pub fn switch(&mut self, on: bool, now_ms: UnixMs) {
        if on != self.on {
            self.on = on;
            self.stay_s = STAY_MIN_S;
            self.last = if on { LastSwitch::On } else { LastSwitch::Off(now_ms) };
        }
    }
}

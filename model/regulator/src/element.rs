//! Switches an element so that its mean power is the wanted one, in cycles slow enough for a relay.

/// The shortest time on, and the shortest time off, s. Only a limit ends the time on sooner.
const STAY_MIN_S: f64 = 300.0;
/// It switches when it is this many seconds of its power behind or ahead: three cycles an hour at half power.
const SLACK_S: f64 = 150.0;

#[derive(Debug, Clone, Default)]
pub(super) struct ElementCycle {
    on: bool,
    share: f64,
    /// Time until it may switch again, s.
    stay_s: f64,
    /// Time on that it owes, s.
    owed_s: f64,
}

impl ElementCycle {
    pub fn is_on(&self) -> bool {
        self.on
    }

    /// The share of the time for which it was last asked to be on.
    pub fn share(&self) -> f64 {
        self.share
    }

    /// Counts the last `seconds`, and says whether it should be on to be so for a `share` of the time.
    pub fn is_due(&mut self, share: f64, seconds: f64) -> bool {
        self.stay_s = (self.stay_s - seconds).max(0.0);
        self.share = share.clamp(0.0, 1.0);
        let behind_s = (self.share - f64::from(u8::from(self.on))) * seconds;
        self.owed_s = (self.owed_s + behind_s).clamp(-2.0 * STAY_MIN_S, 2.0 * STAY_MIN_S);
        if self.stay_s > 0.0 {
            self.on
        } else if share <= 0.0 || share >= 1.0 {
            self.owed_s = 0.0;
            share >= 1.0
        } else {
            self.owed_s > if self.on { -SLACK_S } else { SLACK_S }
        }
    }

    pub fn switch(&mut self, on: bool) {
        if on != self.on {
            (self.on, self.stay_s) = (on, STAY_MIN_S);
        }
    }
}

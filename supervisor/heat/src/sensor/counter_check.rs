//! Whether the energy counters follow the load. Filler gets cores until they show the wanted power, so one that stands
//! still would let it take the whole machine.

/// The counters are judged only when this much more of the cores is busy than at their quietest.
const LOAD_MIN: f64 = 0.1;

/// A machine that was never quieter than this is compared with 0 W: its last cores may well cost little.
const QUIET_MAX: f64 = 0.25;

/// Shares of the declared rise: counters are doubted below the first, and trusted again from the second. Good ones show
/// less than all, because they miss the power supply's losses and the fans.
const DOUBTED_BELOW: f64 = 1.0 / 4.0;
const TRUSTED_FROM: f64 = 1.0 / 3.0;

#[derive(Debug, Default)]
pub(super) struct CounterCheck {
    /// The least share of busy cores, and the least power, W, that were seen.
    least: Option<(f64, f64)>,
    is_doubted: bool,
}

impl CounterCheck {
    /// `range_w` is what full load adds to the idle power, as declared.
    pub fn doubts(&mut self, busy_share: f64, counted_w: f64, range_w: f64) -> bool {
        let (share, watts) = self.least.unwrap_or((busy_share, counted_w));
        let least = *self.least.insert((share.min(busy_share), watts.min(counted_w)));
        let (quiet_share, quiet_w) = if least.0 <= QUIET_MAX { least } else { (0.0, 0.0) };
        let load = busy_share - quiet_share;
        if load >= LOAD_MIN {
            let needed = if self.is_doubted { TRUSTED_FROM } else { DOUBTED_BELOW };
            self.is_doubted = counted_w - quiet_w < needed * load * range_w;
        }
        self.is_doubted
    }
}

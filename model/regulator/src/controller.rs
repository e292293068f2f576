//! A radiator's temperature controller: proportional and integral, with the heat loss to outdoors fed forward. Its
//! output is *all* the heat that the radiator should give now, in watts, whatever produces it. It is negative when the
//! room is too warm.

/// Proportional gain: share of full power per kelvin (Versatile Thermostat uses 0.6 too).
pub(super) const GAIN_PER_K: f64 = 0.6;
const INTEGRAL_S: f64 = 3600.0;
/// The limit of the integral, as a share of full power. Without an outdoor temperature the limit is full power.
const INTEGRAL_MAX: f64 = 0.5;
/// Assumed heat loss per watt of full power, until it is learned: 18 W/K with 500 W.
pub(super) const LOSS_PER_W: f64 = 0.036;

/// A change of demand by this share of full power takes effect at once; a smaller one only when the hold is over.
const HOLD_BAND: f64 = 0.1;
/// Limit of the demand, positive and negative, as a multiple of full power.
pub(super) const DEMAND_MAX: f64 = 4.0;
/// A longer time between two samples counts as this.
const GAP_S: f64 = 1800.0;

/// A measurement.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// The temperature of the room or the water.
    pub temperature_c: f64,
    pub target_c: f64,
    /// Outdoor temperature, or that around a tank, if known.
    pub outdoor_c: Option<f64>,
    /// Current electric power. All of it becomes heat.
    pub heat_w: f64,
    /// Time since the last sample, in seconds.
    pub seconds: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Controller {
    declared_w: f64,
    seen_w: f64,
    hold_s: f64,
    integral_w: f64,
    loss_w_per_k: f64,
    /// How far the last target was above outdoors.
    above_k: f64,
    last_demand: Option<LastDemand>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct LastDemand {
    demand_w: f64,
    target_c: f64,
    age_s: f64,
}

impl Controller {
    /// `power_w` is the full power. A demand is held for `hold_s` (300 in a real room), unless it changes by a tenth
    /// of the power or the target changes.
    pub fn new(power_w: f64, hold_s: f64) -> Self {
        Self {
            declared_w: power_w.max(1.0),
            seen_w: 0.0,
            hold_s,
            integral_w: 0.0,
            loss_w_per_k: power_w.max(1.0) * LOSS_PER_W,
            above_k: 0.0,
            last_demand: None,
        }
    }

    /// Full power: as declared, or higher if more was measured.
    pub fn power_w(&self) -> f64 {
        self.declared_w.max(self.seen_w)
    }

    /// Replaces the heat loss to outdoors that is assumed from the power. The integral has made up for the error of
    /// the old loss, so it is corrected by as much.
    pub fn set_loss(&mut self, loss_w_per_k: f64) {
        self.integral_w -= (loss_w_per_k - self.loss_w_per_k) * self.above_k;
        self.loss_w_per_k = loss_w_per_k;
    }

    /// Takes over a room that something else has brought to its target, and that needs `holding_w` to stay there.
    pub(super) fn take_over(&mut self, holding_w: f64, target_c: f64, outdoor_c: Option<f64>) {
        let limit = self.integral_max_w(outdoor_c);
        self.integral_w = (holding_w - self.feed_forward_w(target_c, outdoor_c)).clamp(-limit, limit);
    }

    fn feed_forward_w(&self, target_c: f64, outdoor_c: Option<f64>) -> f64 {
        outdoor_c.map_or(0.0, |outdoor| self.loss_w_per_k * (target_c - outdoor))
    }

    fn integral_max_w(&self, outdoor_c: Option<f64>) -> f64 {
        self.power_w() * if outdoor_c.is_some() { INTEGRAL_MAX } else { 1.0 }
    }

    /// Returns the heat demand, or `None` if a number of the sample is not valid.
    pub fn demand_w(&mut self, sample: Sample) -> Option<f64> {
        let Sample { temperature_c, target_c, outdoor_c, heat_w, seconds } = sample;
        let numbers = [temperature_c, target_c, heat_w, seconds, outdoor_c.unwrap_or(0.0)];
        if numbers.iter().any(|n| !n.is_finite()) || seconds < 0.0 {
            return None;
        }

        let power = self.power_w();
        if heat_w > power {
            // Only part of the difference counts, so that one wrong reading does not become the power.
            self.seen_w = (power + 0.1 * (heat_w - power)).min(2.0 * self.declared_w);
        }

        self.above_k = outdoor_c.map_or(0.0, |outdoor| target_c - outdoor);
        let error = target_c - temperature_c;
        let proportional_w = self.feed_forward_w(target_c, outdoor_c) + GAIN_PER_K * power * error;
        self.integrate(proportional_w, error, heat_w, power, seconds.min(GAP_S));

        let integral_max_w = self.integral_max_w(outdoor_c);
        self.integral_w = self.integral_w.clamp(-integral_max_w, integral_max_w);

        let limit = DEMAND_MAX * power;
        Some(self.hold((proportional_w + self.integral_w).clamp(-limit, limit), target_c, seconds))
    }

    /// The integral moves only while the radiator's heat follows the demand and neither limit is reached; a step
    /// towards zero is always allowed. If nothing provides the wanted heat, the integral fades: a cold room without a
    /// service does not wind it up.
    fn integrate(&mut self, proportional_w: f64, error: f64, heat_w: f64, power: f64, seconds: f64) {
        let wanted = proportional_w + self.integral_w;
        let step = GAIN_PER_K * power * error * seconds / INTEGRAL_S;
        let is_within_limits = wanted > 0.0 && wanted < power;
        let is_followed = heat_w >= 0.5 * wanted.max(0.0);
        if (is_within_limits && is_followed) || step * self.integral_w < 0.0 {
            self.integral_w += step;
        } else if !is_followed {
            self.integral_w *= (-seconds / INTEGRAL_S).exp();
        }
    }

    fn hold(&mut self, demand_w: f64, target_c: f64, seconds: f64) -> f64 {
        let band = HOLD_BAND * self.power_w();
        if let Some(last_demand) = &mut self.last_demand {
            last_demand.age_s += seconds;
            let is_held = last_demand.age_s < self.hold_s && last_demand.target_c == target_c;
            let is_near = (demand_w - last_demand.demand_w).abs() < band;
            let has_same_sign = (demand_w > 0.0) == (last_demand.demand_w > 0.0);
            if is_held && is_near && has_same_sign {
                return last_demand.demand_w;
            }
        }

        self.last_demand = Some(LastDemand { demand_w, target_c, age_s: 0.0 });
        demand_w
    }
}

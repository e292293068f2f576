//! A room or a tank at one moment, as far as planning ahead has to know it.

/// The time in which a room's air follows a change of heat, long before the walls do.
pub(super) const AIR_S: f64 = 900.0;

/// How much of a change of heat the air has followed after a time.
pub(super) fn air_share(seconds: f64) -> f64 {
    -(-seconds / AIR_S).exp_m1()
}

#[derive(Debug, Clone, Copy)]
pub(super) struct HeatStore {
    pub temperature_c: f64,
    pub capacity_j_per_k: f64,
    pub loss_w_per_k: f64,
    /// The heat that keeps the present temperature.
    pub holding_w: f64,
    /// How far heat beyond `holding_w` lifts a room's air above its walls, in K/W.
    pub air_k_per_w: f64,
    /// How far the air is above the walls now, in kelvins.
    pub lift_k: f64,
}

impl HeatStore {
    /// The heat that would keep the store at `at_c`.
    pub fn holding_at_w(&self, at_c: f64) -> f64 {
        self.holding_w + self.loss_w_per_k * (at_c - self.temperature_c)
    }

    /// The mean heat that takes the store to `goal_c` in `seconds`.
    pub fn needs_w(&self, goal_c: f64, seconds: f64) -> f64 {
        self.holding_at_w((self.temperature_c + goal_c) / 2.0)
            + self.capacity_j_per_k * (goal_c - self.temperature_c) / seconds
    }

    /// The time in which `heat_w` takes the store to `goal_c`. It is infinite if the store never gets there.
    pub fn needs_s(&self, goal_c: f64, heat_w: f64) -> f64 {
        if heat_w <= self.holding_at_w(goal_c) {
            return f64::INFINITY;
        }

        let spare_w = heat_w - self.holding_at_w((self.temperature_c.min(goal_c) + goal_c) / 2.0);
        self.capacity_j_per_k * (goal_c - self.temperature_c).max(0.0) / spare_w
    }
}

//! What is special about a tank: its minimum, its disinfection, and that it can wait for the computer.

use super::disinfection::{DISINFECT_C, Disinfection, Prospect};
use super::limits::{TANK_STOP_C, computing_w, mean_ahead_w, strongest_w};
use super::simulation::LITRE_J_PER_K;
use super::store::HeatStore;
use super::targets::Targets;
use super::tariff::PriceLevel;
use thermidor_model::heat::{Inputs, Mode};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::RadiatorSpec;

const MINIMUM_C: f64 = 45.0;
const SURPLUS_C: f64 = 60.0;
/// No tank is heated further, so that it stays clear of its stop.
pub(super) const TANK_AIM_MAX_C: f64 = TANK_STOP_C - 1.0;

/// The air around a tank.
const AROUND_C: f64 = 18.0;
/// The element begins this far above the minimum, and ends three times as far above it.
const MINIMUM_MARGIN_K: f64 = 1.0;
/// The element helps a computer that would need longer than this to reach the target.
const REFILL_MAX_S: f64 = 8.0 * 3600.0;
const DAY_S: f64 = 86_400.0;

/// What a tank asks for beside its target.
#[derive(Debug, Clone, Copy)]
pub(super) struct TankNeeds {
    /// The tank is heated to at least this temperature.
    pub floor_c: f64,
    pub disinfects: bool,
    pub element_helps: bool,
}

#[derive(Debug, Clone)]
pub(super) struct HotWater {
    capacity_j_per_k: f64,
    loss_w_per_k: f64,
    /// The mean heat of about a day: what is drawn and lost.
    pub usual_w: f64,
    is_low: bool,
    pub disinfection: Disinfection,
}

impl HotWater {
    pub fn new(spec: &RadiatorSpec, tank_l: f64, disinfected_ms: Option<UnixMs>) -> Self {
        // A tank loses 2 W/K at 200 litres, and more as its surface grows.
        let loss_by_size_w_per_k = 2.0 * (tank_l / 200.0).powf(2.0 / 3.0);
        let (loss_w_per_k, capacity_j_per_k) = match spec.heating.room {
            Some(tank) => (tank.loss_w_per_k, tank.capacity_kj_per_k * 1e3),
            None => (loss_by_size_w_per_k, tank_l * LITRE_J_PER_K),
        };

        let disinfection = Disinfection::new(tank_l, spec.heating.disinfect_interval_s, disinfected_ms);

        let usual_w = loss_w_per_k * (MINIMUM_C - AROUND_C);
        Self {
            capacity_j_per_k: capacity_j_per_k.max(1.0),
            loss_w_per_k,
            usual_w,
            is_low: false,
            disinfection,
        }
    }

    pub fn store(&self, temperature_c: f64) -> HeatStore {
        let Self { capacity_j_per_k, loss_w_per_k, .. } = *self;
        HeatStore {
            temperature_c,
            capacity_j_per_k,
            loss_w_per_k,
            holding_w: loss_w_per_k * (temperature_c - AROUND_C),
            air_k_per_w: 0.0,
            lift_k: 0.0,
        }
    }

    /// The heat that can't make the tank too hot, however long it lasts.
    pub fn harmless_w(&self) -> f64 {
        self.store(MINIMUM_C).holding_w
    }

    pub fn observe(&mut self, inputs: &Inputs<'_>, temperature_c: Option<f64>, mode: Mode) {
        let heat_w = inputs.computer_w + inputs.element_w;
        self.usual_w += (heat_w - self.usual_w) * inputs.seconds / (DAY_S + inputs.seconds);
        self.disinfection.observe(inputs, temperature_c, mode == Mode::Holiday);
    }

    pub fn needs(
        &mut self,
        spec: &RadiatorSpec,
        inputs: &Inputs<'_>,
        targets: &Targets<'_>,
        (store, target_c): (&HeatStore, f64),
        price: PriceLevel,
    ) -> TankNeeds {
        let minimum_c = spec.heating.minimum_c.unwrap_or(MINIMUM_C).min(target_c);
        let margin_k = MINIMUM_MARGIN_K * if self.is_low { 3.0 } else { 1.0 };
        self.is_low = store.temperature_c < minimum_c + margin_k;

        let computer_w = mean_ahead_w(spec, targets, REFILL_MAX_S, |limit_w| computing_w(inputs, limit_w));
        let on_holiday = targets.mode == Mode::Holiday;
        let away_s = if on_holiday { targets.mode_ends_in_s.unwrap_or(f64::INFINITY) } else { 0.0 };
        let disinfects = self.disinfection.plan(away_s, || {
            let both_w =
                mean_ahead_w(spec, targets, REFILL_MAX_S, |limit_w| strongest_w(spec, inputs, limit_w));
            Prospect {
                computing_s: store.needs_s(DISINFECT_C, computer_w),
                strongest_s: store.needs_s(DISINFECT_C, both_w),
                is_bargain: price == PriceLevel::Cheap || inputs.surplus_w >= spec.power_w / 2.0,
            }
        });

        let needs_s = store.needs_s(target_c, computer_w);
        // Whoever raises the target for a while wants the water within that time.
        let is_slow = (price != PriceLevel::Dear && needs_s > REFILL_MAX_S)
            || targets.override_ends_in_s.is_some_and(|ends_in_s| needs_s > ends_in_s);
        let is_computer_too_slow = if disinfects { self.disinfection.needs_element() } else { is_slow };

        TankNeeds {
            floor_c: if disinfects { DISINFECT_C } else { minimum_c },
            disinfects,
            element_helps: self.is_low || is_computer_too_slow,
        }
    }
}

/// Returns a tank's target while the house has a surplus.
pub(super) fn surplus_target_c(spec: &RadiatorSpec, target_c: f64) -> f64 {
    spec.heating.surplus_c.unwrap_or(SURPLUS_C).max(target_c).min(TANK_AIM_MAX_C)
}

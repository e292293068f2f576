//! How radiators that all read the same meter share the power that the house would send to the grid.

use thermidor_model::RadiatorName;
use thermidor_model::spec::{Heats, HomeSpec};

/// The time in which all radiators together take up a surplus. A meter may be half as late without overshoot.
const FOLLOW_S: f64 = 90.0;
/// What each radiator leaves to those before it.
const YIELD_W: f64 = 10.0;

/// A radiator's place among those that share a surplus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SurplusTurn {
    /// The radiator's place, counted from 0.
    pub place: usize,
    /// The number of radiators that share.
    pub among: usize,
}

impl SurplusTurn {
    /// Tanks come first, because they keep heat longest; then by name.
    pub fn of(home: &HomeSpec, radiator: &RadiatorName) -> Self {
        let is_room =
            |name: &RadiatorName| home.radiators.get(name).is_none_or(|spec| spec.heats == Heats::Room);
        let own = (is_room(radiator), radiator);
        let place = home.radiators.keys().filter(|name| (is_room(name), *name) < own).count();
        Self { place, among: home.radiators.len() }
    }
}

/// The next value of one radiator's `Inputs::surplus_w`. Each radiator calls it before each step, and needs
/// nothing from the others.
///
/// - `share_w`: what it returned the last time; 0 at first.
/// - `export_w`: the meter as it is, with all heating: positive while the house sends to the grid.
/// - `own_w`: what this radiator's filler and element take now: `computer_w - steady_w + element_w`.
///
/// The meter shows what all have done, and late. So nobody takes what it shows: each moves its share by a part of
/// it, and the parts add up to at most the whole. Earlier places move faster, so two elements don't switch on
/// together.
pub fn surplus_share(
    share_w: f64,
    export_w: Option<f64>,
    own_w: f64,
    seconds: f64,
    turn: SurplusTurn,
) -> f64 {
    let Some(export_w) = export_w.filter(|watts| watts.is_finite()) else { return 0.0 };

    let speed = |place: usize| 1.0 / (place + 1) as f64;
    let part = speed(turn.place) / (0..turn.among.max(turn.place + 1)).map(speed).sum::<f64>();
    let spare_w = export_w - YIELD_W * turn.place as f64;
    let moved_w = share_w + spare_w * part * (seconds / FOLLOW_S).min(1.0);

    // A share that is not used must not grow beyond what is there.
    moved_w.min(own_w.max(0.0) + spare_w.max(0.0)).max(0.0)
}

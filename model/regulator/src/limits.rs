//! The most heat that the computer and the element (a resistive heater) may give: the limits that a person has set,
//! and those that keep case, chip and tank cool.

use super::targets::Targets;
use thermidor_model::heat::{Activity, Inputs};
use thermidor_model::spec::{Heats, RadiatorSpec};

/// The temperature at which a case stops the heat, unless `case_limit` is set.
const CASE_STOP_C: f64 = 35.0;
pub(super) const TANK_STOP_C: f64 = 65.0;
/// After a stop, heating resumes once the temperature is this far below the stop's temperature.
const RESUME_K: f64 = 3.0;

/// How long the computer rests after a chip was hot.
const CHIP_REST_S: f64 = 120.0;
/// How long a hot case counts as hot once its sensor is silent.
const CASE_REST_S: f64 = 1800.0;

/// Low power, as a share of full power.
pub(super) const LOW_SHARE: f64 = 0.1;
/// The computer may take this share of the socket's power that the element leaves. It is less than all, because the
/// computer follows its demand only roughly.
const BESIDE_ELEMENT: f64 = 0.9;

/// The limits of one moment.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Allowance {
    pub computer_w: f64,
    /// Why neither computer nor element may heat.
    pub stop: Option<Activity>,
    pub chip_rests: bool,
    pub case_is_hot: bool,
    pub case_is_unknown: bool,
}

/// What is remembered of overheating from one step to the next.
#[derive(Debug, Clone, Default)]
pub(super) struct Overheating {
    case_rest_s: f64,
    chip_rest_s: f64,
    tank_is_hot: bool,
}

impl Overheating {
    /// Returns the limits for this step. A tank's temperature counts here even if it is not plausible.
    pub fn check(&mut self, spec: &RadiatorSpec, inputs: &Inputs<'_>, tank_may_be_hot: bool) -> Allowance {
        let is_hot = |c: f64, stop_c: f64, was_hot: bool| c >= stop_c || (was_hot && c > stop_c - RESUME_K);
        self.case_rest_s = match inputs.case_c {
            Some(c) if is_hot(c, case_stop_c(spec), self.case_rest_s > 0.0) => CASE_REST_S,
            Some(_) => 0.0,
            None => (self.case_rest_s - inputs.seconds).max(0.0),
        };
        self.chip_rest_s =
            if inputs.chip_hot { CHIP_REST_S } else { (self.chip_rest_s - inputs.seconds).max(0.0) };
        if let (Heats::Water { .. }, Some(c)) = (spec.heats, inputs.temperature_c) {
            self.tank_is_hot = is_hot(c, TANK_STOP_C, self.tank_is_hot);
        }

        let case_is_hot = self.case_rest_s > 0.0;
        let stop = if (case_is_hot && case_holds_element(spec)) || self.tank_is_hot || tank_may_be_hot {
            Some(Activity::TooHot)
        } else {
            inputs.on_battery.then_some(Activity::OnBattery)
        };

        let chip_rests = self.chip_rest_s > 0.0;
        let case_is_unknown = spec.heating.case.is_some() && inputs.case_c.is_none();
        let computer_w = match declared_limit_w(spec, inputs.minute_of_day) {
            _ if stop.is_some() || case_is_hot || chip_rests => 0.0,
            limit_w if case_is_unknown => limit_w.min(LOW_SHARE * spec.power_w),
            limit_w => limit_w,
        };
        Allowance { computer_w, stop, chip_rests, case_is_hot, case_is_unknown }
    }
}

pub(super) fn case_stop_c(spec: &RadiatorSpec) -> f64 {
    spec.heating.case_limit_c.unwrap_or(CASE_STOP_C)
}

/// Whether a hot case stops the element too. A room's heater stands apart from the computer. A tank is joined to the
/// computer, so a hot case may be the only sign of water that is too hot.
pub(super) fn case_holds_element(spec: &RadiatorSpec) -> bool {
    spec.heats != Heats::Room
}

/// The lowest of `power`, `limit`, `socket` and `quiet` at a minute of the day.
fn declared_limit_w(spec: &RadiatorSpec, minute: u16) -> f64 {
    let heating = &spec.heating;
    let quiet = heating.quiet.iter().filter(|(hours, _)| hours.contains(minute)).map(|(_, watts)| *watts);
    quiet.chain(heating.limit_w).chain(heating.socket_w).fold(spec.power_w, f64::min).max(0.0)
}

/// What the socket leaves for the computer while the element is on.
pub(super) fn beside_element_w(spec: &RadiatorSpec) -> f64 {
    spec.heating
        .socket_w
        .map_or(f64::INFINITY, |socket_w| BESIDE_ELEMENT * (socket_w - element_w(spec)).max(0.0))
}

/// Whether the socket can bear the element while the computer takes this much.
pub(super) fn element_fits(spec: &RadiatorSpec, computer_w: f64) -> bool {
    spec.heating.socket_w.is_none_or(|socket_w| computer_w + element_w(spec) <= socket_w)
}

/// The element's power, or 0 if there is no element.
pub(super) fn element_w(spec: &RadiatorSpec) -> f64 {
    spec.heating.element.as_ref().map_or(0.0, |element| element.power_w)
}

/// What the computer really gives when all is asked of it under a limit.
pub(super) fn computing_w(inputs: &Inputs<'_>, limit_w: f64) -> f64 {
    limit_w.min(inputs.reachable_w).max(inputs.steady_w)
}

/// What computer and element really give together when all is asked of them under a limit.
pub(super) fn strongest_w(spec: &RadiatorSpec, inputs: &Inputs<'_>, limit_w: f64) -> f64 {
    let alone_w = computing_w(inputs, limit_w);
    if !element_fits(spec, inputs.steady_w) {
        return alone_w;
    }
    alone_w.max(computing_w(inputs, limit_w.min(beside_element_w(spec))) + element_w(spec))
}

/// The mean of `power_w(limit)` over the next `seconds`, during which quiet hours may change the declared limit.
pub(super) fn mean_ahead_w(
    spec: &RadiatorSpec,
    targets: &Targets<'_>,
    seconds: f64,
    power_w: impl Fn(f64) -> f64,
) -> f64 {
    let mut at_s = 0.0;
    let mut heat_j = 0.0;
    while at_s < seconds {
        let edges = spec.heating.quiet.iter().flat_map(|(hours, _)| [hours.from, hours.to]);
        let next_s = edges.map(|minute| at_s + targets.until_minute_s(at_s, minute)).fold(seconds, f64::min);
        heat_j += power_w(declared_limit_w(spec, targets.minute_in(at_s))) * (next_s - at_s);
        at_s = next_s;
    }
    heat_j / seconds
}

//! `room:` of a radiator: its figures, or what its owner knows of it.

use super::diagnostics::Findings;
use super::fields::{Fields, number};
use super::yaml_tree::Node;
use std::ops::RangeInclusive;
use thermidor_model::spec::{Heats, RoomSpec};

/// Pairs of a year and the loss of a building from before it, in W/K for each m² of floor. These are rounded means of
/// a block of flats and a detached house among the German example buildings of the IEE project TABULA (episcope.eu).
const LOSS_BY_AGE: [(f64, f64); 6] =
    [(1958.0, 3.9), (1979.0, 3.1), (1995.0, 2.2), (2002.0, 1.6), (2016.0, 1.3), (f64::MAX, 1.2)];

/// ISO 13790's medium heat capacity, for each m² of floor.
const KJ_PER_K: f64 = 165.0;
/// The area that takes in sunlight, for each m² of floor.
const SUN_M2: f64 = 0.04;
/// The heat gains, for each m² of floor.
const GAINS_W: f64 = 2.8;

/// The energy that each W/K of loss takes in a year, at 20 °C in Mannheim.
const YEAR_KWH: f64 = 50.0;
/// The floor area that goes with each W/K of loss.
const FLOOR_M2: f64 = 0.6;

const KEYS: [(&str, &str, RangeInclusive<f64>); 7] = [
    ("loss_w_per_k", "in W/K", 0.1..=10_000.0),
    ("built", "", 1000.0..=2100.0),
    ("kwh", "in kWh a year", 10.0..=500_000.0),
    ("area", "in m²", 1.0..=2000.0),
    ("capacity_kj_per_k", "in kJ/K", 1.0..=1e6),
    ("sun", "in m²", 0.0..=100.0),
    ("gains", "in watts", 0.0..=20_000.0),
];

pub(super) fn read(
    node: &Node,
    path: &str,
    heats: Option<Heats>,
    findings: &mut Findings,
) -> Option<RoomSpec> {
    let mut fields = Fields::of(node, node.place, path, findings)?;
    let problems_before = findings.problems.len();
    let [loss, built, year_kwh, area_m2, capacity, sun_m2, gains_w] = KEYS.map(|(key, unit, range)| {
        fields.take(key).and_then(|n| number(n, &fields.path_of(key), unit, range, findings))
    });
    fields.finish(&KEYS.map(|(key, ..)| key), findings);

    // The loss and the floor area follow from only some combinations of keys.
    let is_tank = matches!(heats, Some(Heats::Water { .. }));
    let by_age = |year: f64| LOSS_BY_AGE.iter().find(|(before, _)| year < *before).map(|(_, loss)| loss);
    let loss_and_floor = match (loss, built, year_kwh, area_m2) {
        (Some(loss), None, None, None) => capacity.is_some().then_some((loss, 0.0)),
        _ if is_tank => None,
        (Some(loss), None, None, Some(area_m2)) => Some((loss, area_m2)),
        (None, _, Some(kwh), _) => Some((kwh / YEAR_KWH, area_m2.unwrap_or(FLOOR_M2 * kwh / YEAR_KWH))),
        (None, Some(year), None, Some(area_m2)) => by_age(year).map(|loss| (loss * area_m2, area_m2)),
        _ => None,
    };

    if loss_and_floor.is_none() && findings.problems.len() == problems_before {
        let (what, help) = if is_tank {
            ("tank", "give `loss_w_per_k` and `capacity_kj_per_k`, or leave `room:` out")
        } else {
            (
                "room",
                "give `area` and `built`; or last year's `kwh`; or `loss_w_per_k` and `capacity_kj_per_k`",
            )
        };
        findings.error(node.place, format!("`{path}` must describe the {what} in one way")).help(help);
    }

    let (loss_w_per_k, floor_m2) = loss_and_floor?;
    // A longer number may come back from JSON as another one.
    let round = |value: f64| (value * 100.0).round() / 100.0;
    Some(RoomSpec {
        loss_w_per_k: loss.unwrap_or(round(loss_w_per_k)),
        capacity_kj_per_k: capacity.unwrap_or(round(KJ_PER_K * floor_m2)),
        sun_m2: sun_m2.unwrap_or(round(SUN_M2 * floor_m2)),
        gains_w: gains_w.unwrap_or(round(GAINS_W * floor_m2)),
        year_kwh,
    })
}

//! `energy:`: what power costs, how much of it is one's own, and how much the house may take.

use super::day_spans;
use super::diagnostics::Findings;
use super::fields::{Fields, items, name, number, text};
use super::sensor::{self, SensorUse};
use super::yaml_tree::{Node, Value};
use thermidor_model::spec::{EnergySpec, HouseLimit, PriceSpec};

/// The highest price of a kWh, in euros. A larger number is a price in cents. Prices may be as far below 0.
const PRICE_MAX: f64 = 5.0;

pub(super) fn read(node: &Node, findings: &mut Findings) -> Option<EnergySpec> {
    let mut fields = Fields::of(node, node.place, "energy", findings)?;
    let energy = EnergySpec {
        price: fields.take("price").and_then(|n| price(n, findings)),
        feed_in: fields.take("feed_in").and_then(|n| euros(n, "energy.feed_in", findings)).unwrap_or(0.0),
        surplus: sensor::take(&mut fields, "surplus", SensorUse::Power, findings),
        surplus_lacks_sign: node.key_at("surplus").is_some() && node.key_at("surplus.factor").is_none(),
        co2_g_per_kwh: fields
            .take("co2")
            .and_then(|n| number(n, "energy.co2", "in g/kWh", 0.0..=2000.0, findings)),
        limit: limit(&mut fields, findings),
    };
    fields.finish(&["price", "feed_in", "surplus", "co2", "limit", "shed"], findings);
    Some(energy)
}

fn limit(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<HouseLimit> {
    let limit = fields.take("limit");
    let listed = fields.take_entry("shed");
    let names = listed.map_or(&[][..], |(_, node)| items(node, "energy.shed", findings));
    let shed = names
        .iter()
        .filter_map(|node| name(text(node, "energy.shed", findings)?, node.place, findings))
        .collect();

    if limit.is_none()
        && let Some((key, _)) = listed
    {
        findings.error(key.place, "`energy.shed` needs `energy.limit`").help("write `limit: 6000`, in watts");
    }

    let limit_w = number(limit?, "energy.limit", "in watts", 100.0..=1e6, findings)?;
    Some(HouseLimit { limit_w, shed })
}

fn euros(node: &Node, path: &str, findings: &mut Findings) -> Option<f64> {
    number(node, path, "in euros for a kWh", -PRICE_MAX..=PRICE_MAX, findings)
}

/// Reads `energy.price`, which is a number, a table of prices by the hour, or a sensor.
fn price(node: &Node, findings: &mut Findings) -> Option<PriceSpec> {
    const PATH: &str = "energy.price";
    let Value::Map(entries) = &node.value else {
        return Some(PriceSpec::Fixed { usual: euros(node, PATH, findings)?, hours: Vec::new() });
    };

    let mut fields = Fields::of(node, node.place, PATH, findings)?;
    let is_by_hours = entries
        .iter()
        .any(|(key, _)| key.text == "usual" || key.text.starts_with(|c: char| c.is_ascii_digit()));
    if is_by_hours {
        let usual = fields.read_required("usual", "0.25", euros, findings);
        let hours = day_spans::read(fields, "0.18", "euros", findings, euros);
        return Some(PriceSpec::Fixed { usual: usual?, hours });
    }

    let add = fields.read("add", euros, findings);
    Some(PriceSpec::Read { from: sensor::read(fields, SensorUse::Price, &["add"], findings)?, add })
}

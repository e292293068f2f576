//! The response to `thermidor energy`, as `-o json` prints it. [`thermidor_model::energy`] defines its terms.

use super::status::VERSION;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::energy::{ClassTallies, EnergyTally};
use thermidor_model::energy_ledger::{CalendarMonth, RadiatorLedger, SharedComputing};
use thermidor_model::name::HomeName;

#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct EnergyReport {
    /// [`VERSION`].
    pub version: u32,
    /// `None`: all months that are kept.
    pub month: Option<CalendarMonth>,
    pub total: EnergyLine,
    /// Members of one name, present and former, are one line.
    pub radiators: Vec<EnergyLine>,
    /// `services`, `useful_work`, `plain_load`, `element`.
    pub classes: Vec<EnergyLine>,
    pub services: Vec<EnergyLine>,
    pub months: Vec<EnergyLine>,
    /// What the jobs of each friend have used here, and ours there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub friends: BTreeMap<HomeName, SharedComputing>,
    /// Radiators whose last hours may be missing, and why.
    pub not_answering: BTreeMap<String, String>,
}

/// The costs are `None` if no price was known at any time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct EnergyLine {
    pub name: String,
    pub given_kwh: f64,
    pub wanted_kwh: f64,
    pub wasted_kwh: f64,
    /// The part of `given_kwh` that is in none of the costs.
    pub unpriced_kwh: f64,
    pub cost: Option<f64>,
    pub would_have_cost: Option<f64>,
    /// `None`: home.yaml has no `energy.co2`, and none was counted.
    pub co2_kg: Option<f64>,
}

impl EnergyLine {
    fn of(name: &str, tally: &EnergyTally, counts_co2: bool) -> Self {
        let is_priced = tally.unpriced_kwh < tally.given_kwh || tally.given_kwh == 0.0;
        Self {
            name: name.into(),
            given_kwh: tally.given_kwh,
            wanted_kwh: tally.wanted_kwh,
            wasted_kwh: tally.wasted_kwh,
            unpriced_kwh: tally.unpriced_kwh,
            cost: is_priced.then_some(tally.cost),
            would_have_cost: is_priced.then_some(tally.would_have_cost()),
            co2_kg: (counts_co2 || tally.co2_kg > 0.0).then_some(tally.co2_kg),
        }
    }
}

impl EnergyReport {
    pub fn of<'a>(
        ledgers: impl Iterator<Item = &'a RadiatorLedger>,
        month: Option<CalendarMonth>,
        counts_co2: bool,
    ) -> Self {
        let mut classes = ClassTallies::default();
        let mut radiators = BTreeMap::<String, EnergyTally>::new();
        let mut services = BTreeMap::<String, EnergyTally>::new();
        let mut months = BTreeMap::<String, EnergyTally>::new();
        let mut friends = BTreeMap::<HomeName, SharedComputing>::new();

        for RadiatorLedger { radiator, ledger } in ledgers {
            for (its_month, record) in
                ledger.months.iter().filter(|(its, _)| month.is_none_or(|wanted| wanted == **its))
            {
                classes += record.classes;
                *radiators.entry(radiator.to_string()).or_default() += record.classes.total();
                *months.entry(its_month.to_string()).or_default() += record.classes.total();
                for (friend, shared) in &record.friends {
                    let sum = friends.entry(friend.clone()).or_default();
                    sum.given += shared.given;
                    sum.received += shared.received;
                }
                for (service, tally) in &record.services {
                    *services.entry(service.to_string()).or_default() += *tally;
                }
            }
        }

        let line = |name: &str, tally: &EnergyTally| EnergyLine::of(name, tally, counts_co2);
        let lines = |sums: BTreeMap<String, EnergyTally>| -> Vec<EnergyLine> {
            sums.iter().map(|(name, tally)| line(name, tally)).collect()
        };
        Self {
            version: VERSION,
            month,
            total: line("all", &classes.total()),
            radiators: lines(radiators),
            classes: vec![
                line("services", &classes.services),
                line("useful_work", &classes.useful_work),
                line("plain_load", &classes.plain_load),
                line("element", &classes.element),
            ],
            services: lines(services),
            months: lines(months),
            friends,
            not_answering: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::energy::EnergySample;
    use thermidor_model::energy_ledger::Ledger;
    use thermidor_model::heat::ByClass;
    use thermidor_model::testing::mail;

    /// Returns a ledger with one kWh, half of it for mail.
    fn ledger_with_one_kwh(radiator: &str, month: &str, price: Option<f64>) -> RadiatorLedger {
        let given = ByClass { services: 1000.0, ..ByClass::default() };
        let sample = EnergySample { seconds: 3600.0, given, price, ..EnergySample::default() };
        let mut ledger = Ledger::default();
        ledger.record(month.parse().unwrap(), &sample, &[(mail(), 500.0)].into());
        RadiatorLedger { radiator: radiator.parse().unwrap(), ledger }
    }

    #[test]
    fn a_replaced_radiator_is_one_line_and_an_unknown_price_is_no_cost() {
        let ledgers = [
            ledger_with_one_kwh("salon", "2026-01", Some(0.25)),
            ledger_with_one_kwh("salon", "2026-02", Some(0.5)),
            ledger_with_one_kwh("cave", "2026-02", None),
        ];
        let sums = |lines: &[EnergyLine]| -> Vec<(f64, Option<f64>)> {
            lines.iter().map(|line| (line.given_kwh, line.cost)).collect()
        };

        let all = EnergyReport::of(ledgers.iter(), None, false);
        assert_eq!(sums(&all.radiators), [(1.0, None), (2.0, Some(0.75))]);
        assert_eq!(sums(&all.months), [(1.0, Some(0.25)), (2.0, Some(0.5))]);
        assert_eq!((all.total.given_kwh, all.total.unpriced_kwh, all.total.co2_kg), (3.0, 1.0, None));

        let january = EnergyReport::of(ledgers.iter(), "2026-01".parse().ok(), true);
        assert_eq!(sums(&january.services), [(0.5, Some(0.125))]);
        assert_eq!((january.radiators.len(), january.total.co2_kg), (1, Some(0.0)));
    }
}

//! `thermidor energy`: the ledgers in the home's state, and what the radiators have counted since.

use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::energy::EnergyReport;
use thermidor_host::slowness;
use thermidor_model::energy_ledger::{CalendarMonth, Ledger, RadiatorLedger};
use thermidor_model::state::Role;
use thermidor_model::{NodeId, State};
use thermidor_radiator::empty_body;
use thermidor_radiator::member_call::{MemberCall, MemberError, call};
use thermidor_raft::Node;

empty_body! {
    /// Asks a radiator for its ledger.
    ShowLedger
}

impl MemberCall for ShowLedger {
    const NAME: &'static str = "energy";
    type Answer = Ledger;
}

/// How long a radiator may take to answer.
const LEDGER_MAX: Duration = Duration::from_secs(2);

/// Needs no leader.
pub async fn report(node: &Node, state: &State, month: Option<CalendarMonth>) -> EnergyReport {
    let mut ledgers: BTreeMap<NodeId, RadiatorLedger> =
        state.energy.iter().map(|(id, noted)| (*id, RadiatorLedger::clone(noted))).collect();
    let (mut radiators, mut asked) = (Vec::new(), Vec::new());
    for (id, member) in &state.members {
        if member.role == Role::Radiator {
            radiators.push((*id, member.name.clone()));
            asked.push(ask(node, *id));
        }
    }
    let answers = join_all(asked).await;
    let mut not_answering = BTreeMap::new();
    for ((id, radiator), answer) in radiators.into_iter().zip(answers) {
        match answer {
            Ok(present) => {
                let first = RadiatorLedger { radiator, ledger: Ledger::default() };
                ledgers.entry(id).or_insert(first).ledger.merge(&present);
            }
            Err(why) => {
                not_answering.insert(radiator.to_string(), why.to_string());
            }
        }
    }
    let counts_co2 = state.spec().is_some_and(|spec| spec.heating.energy.co2_g_per_kwh.is_some());
    EnergyReport { not_answering, ..EnergyReport::of(ledgers.values(), month, counts_co2) }
}

async fn ask(node: &Node, radiator: NodeId) -> Result<Ledger, MemberError> {
    call(node, radiator, &ShowLedger, slowness::stretched(LEDGER_MAX)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use thermidor_model::energy::EnergySample;
    use thermidor_model::heat::ByClass;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test]
    async fn a_radiator_that_does_not_answer_is_named_and_keeps_its_months() {
        // Its member has no handlers.
        let home = SmallHome::new().await;
        let given = ByClass { element: 1000.0, ..ByClass::default() };
        let sample = EnergySample { seconds: 3600.0, given, ..EnergySample::default() };
        let mut ledger = Ledger::default();
        ledger.record("2026-01".parse().unwrap(), &sample, &BTreeMap::new());
        let mut state = thermidor_model::testing::joined(1);
        state.energy.insert(1, Arc::new(RadiatorLedger { radiator: "salon".parse().unwrap(), ledger }));
        let report = report(&home.node, &state, None).await;
        assert_eq!(report.not_answering.keys().collect::<Vec<_>>(), ["salon"]);
        assert_eq!(report.total.given_kwh, 1.0);
    }
}

//! The firewall's rules, the ingress and the floating address.

use super::{Observed, SharedObserved};
use crate::networks::MissingRules;
use thermidor_ingress::LeavingAddress;
use tokio::sync::watch;

impl Observed {
    /// Why this radiator has no firewall rules, or `None` if it has them or needs none.
    pub fn missing_rules(&self) -> Option<&MissingRules> {
        self.missing_rules.as_ref()
    }

    /// Stores the warning that the ingress is missing or silent.
    pub fn record_ingress_problem(&mut self, problem: Option<String>) {
        self.ingress_problem = problem;
    }
}

impl SharedObserved {
    /// Stores the firewall's problems. A change of the missing rules is reported at once.
    pub fn record_firewall_status(&self, problems: Vec<String>, missing: Option<MissingRules>) {
        let mut observed = self.lock();
        observed.network_problems = problems;
        if observed.missing_rules != missing {
            observed.missing_rules = missing;
            self.request_report();
        }
    }

    /// Sets the floating address that the ingress is to drain, or clears it.
    pub fn announce_leaving_address(&self, leaving: Option<LeavingAddress>) {
        self.leaving_address.send_if_modified(|known| std::mem::replace(known, leaving) != leaving);
    }

    pub fn watch_leaving_address(&self) -> watch::Receiver<Option<LeavingAddress>> {
        self.leaving_address.subscribe()
    }
}

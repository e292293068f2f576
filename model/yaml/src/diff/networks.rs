//! Decides when services get networks of their own. Earlier versions had all services on the engine's default bridge,
//! with the LAN open, and an upgrade alone does not change that.

use super::{Difference, RESTARTS};
use thermidor_model::State;
use thermidor_model::spec::HomeSpec;

/// Gives every service its own network, and adds the services that run without one to the plan. If the plan is empty
/// they stay as they are, so that the same file means the same after an upgrade.
pub fn separate_networks(spec: &mut HomeSpec, state: &State, plan: &mut Difference) {
    let has_changes = !plan.changes.is_empty();
    let renamed = state.renamed(spec);

    for (name, service) in &mut spec.services {
        let former = renamed.iter().find(|(_, heir)| *heir == name).map_or(name, |(former, _)| former);
        let was = state.declared_service(former);
        let is_shared = was.is_some_and(|was| !was.own_network);
        service.own_network = has_changes || !is_shared;

        if is_shared && has_changes {
            let loss = if service.reaches_lan() {
                "other services only at their published ports"
            } else {
                "only the internet and published ports; `lan: true` keeps the LAN open"
            };
            let memory = match service.memory_max_bytes {
                Some(_) => "",
                None => ". Without `mem_limit` it gets at most three quarters of a radiator's memory",
            };
            let consequence = format!("{RESTARTS}, and then reaches {loss}{memory}");
            plan.push_loss(format!("services.{name}"), "shared network", "its own", consequence);
        }
    }
}

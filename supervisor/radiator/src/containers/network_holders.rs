//! Has the engine keep the networks of this radiator's standbys ready.

use super::{Containers, STANDBY_POLL_INTERVAL};
use crate::container_specs::{Plans, service_containers};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_host::ticks::tick;
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::{AppPlan, EngineError};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::debug;

/// How long holders wait after containers have changed: more starts may follow, for which clients wait.
const CHANGE_DELAY: Duration = Duration::from_secs(5);

/// A holder doubles the engine's work when a whole home starts, so only this many services get one.
const SERVICES_MAX: usize = 8;

/// The services that may have holders.
pub(super) fn chosen(state: &State, plans: &Plans) -> Vec<ServiceName> {
    first_among(state, |name| {
        // A service keeps its place while it can't be planned.
        plans.get(name).is_some_and(|plan| plan.as_ref().map_or(true, AppPlan::wants_holder))
    })
}

/// Chooses among the services that want a holder. Recipes such as mail come first, and then services with volumes.
fn first_among(state: &State, wants_holder: impl Fn(&ServiceName) -> bool) -> Vec<ServiceName> {
    // A single radiator has no failovers.
    if state.radiators().count() <= 1 {
        return Vec::new();
    }

    let mut services: Vec<_> = state.spec().into_iter().flat_map(|spec| &spec.services).collect();
    services.retain(|(name, _)| wants_holder(name));
    services.sort_by_key(|(_, service)| (service.recipe.is_none(), service.volumes.is_empty()));
    services.into_iter().take(SERVICES_MAX).map(|(name, _)| name.clone()).collect()
}

/// Creates and removes the network holders, a while after containers have changed.
pub(super) struct NetworkHolderKeeper {
    containers: Containers,
    changes: watch::Receiver<u64>,
}

impl NetworkHolderKeeper {
    pub(super) fn new(containers: Containers) -> Self {
        Self { changes: containers.shared.watch_containers(), containers }
    }
}

impl Worker for NetworkHolderKeeper {
    fn name(&self) -> &'static str {
        "network-holders"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        tokio::time::sleep(slowness::stretched_less(CHANGE_DELAY)).await;
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.changes.mark_unchanged();
        match maintain_holders(&self.containers).await {
            Ok(()) => {}
            Err(e) if e.is_temporary() => debug!("{e}"),
            Err(e) => {
                self.containers.refresh().await;
                return Err(e.into());
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            () = tick(STANDBY_POLL_INTERVAL) => {}
            changed = self.changes.changed() => changed?,
        }
        tokio::time::sleep(slowness::stretched_less(CHANGE_DELAY)).await;
        Ok(())
    }
}

async fn maintain_holders(containers: &Containers) -> Result<(), EngineError> {
    let is_busy = || containers.shared.lock().is_engine_busy();
    if is_busy() {
        return Ok(());
    }

    let is_standby = |service: &ServiceName| {
        let state = containers.node.state().borrow();
        state.active_radiator(service).is_some_and(|node| node != containers.node.id())
    };
    let plans = containers.specs.plans();
    for plan in service_containers(&plans) {
        if is_standby(&plan.service) && !containers.has_stand_in(&plan.service) {
            containers.engine.outdate_for_holder(plan).await?;
        }
    }

    containers.engine.maintain_network_holders(is_standby, is_busy).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::ServiceSpec;
    use thermidor_model::testing::home_with_mail_dns;

    #[test]
    fn a_large_home_has_holders_for_mail_and_a_few_more() {
        let mut state = home_with_mail_dns(None);
        let services = &mut state.declared.as_mut().unwrap().spec.services;
        let mail = services[&"mail".parse::<ServiceName>().unwrap()].clone();
        for number in 1..100 {
            let plain = ServiceSpec { recipe: None, ..mail.clone() };
            services.insert(format!("a{number}").parse().unwrap(), plain);
        }
        let chosen = first_among(&state, |name| name.as_str() != "a1");
        assert_eq!(chosen[1].as_str(), "a10", "a service that wants no holder takes no place");
        assert_eq!((chosen.len(), chosen[0].as_str()), (SERVICES_MAX, "mail"));
    }
}

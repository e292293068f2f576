//! Has the engine keep the networks of this radiator's standbys ready.

use super::{Containers, STANDBY_EVERY};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_host::ticks::tick;
use thermidor_model::state::Role;
use thermidor_model::{Feature, ServiceName, State};
use thermidor_services::docker::EngineError;
use tracing::{debug, warn};

/// How long holders wait after containers have changed: more starts may follow, for which clients wait.
const AFTER_CHANGE: Duration = Duration::from_secs(5);

/// A single radiator has no failovers. After a rollback, an older version would not find the container's address.
pub(super) fn are_wanted(state: &State) -> bool {
    state.has(Feature::Safeguards)
        && state.members.values().filter(|member| member.role == Role::Radiator).count() > 1
}

/// Runs for as long as the daemon lives.
pub(super) async fn run(containers: Containers) {
    let mut changes = containers.shared.containers_changed.subscribe();
    loop {
        tokio::time::sleep(slowness::stretched_less(AFTER_CHANGE)).await;
        changes.mark_unchanged();
        match tend(&containers).await {
            Ok(()) => {}
            Err(e) if e.is_temporary() => debug!("{e}"),
            Err(e) => {
                warn!("{e}");
                containers.refresh().await;
            }
        }
        tokio::select! {
            () = tick(STANDBY_EVERY) => {}
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

async fn tend(containers: &Containers) -> Result<(), EngineError> {
    let is_busy = || {
        let found = containers.shared.lock();
        found.is_busy_with_starts || found.engine_trouble.is_some()
    };
    if is_busy() {
        return Ok(());
    }
    let is_standby = |service: &ServiceName| {
        let state = containers.node.state().borrow();
        state.services.get(service).and_then(|it| it.active).is_some_and(|node| node != containers.node.id())
    };
    let plans = containers.specs.plans();
    for (service, plan) in plans.iter() {
        if let Ok(plan) = plan
            && is_standby(service)
            && !containers.has_stand_in(service)
        {
            containers.engine.outdate_for_holder(plan).await?;
        }
    }
    containers.engine.tend_network_holders(is_standby, is_busy).await
}

//! Stops or kills the containers of a service or an app, also while the engine does not answer.

use super::start::decision;
use crate::containers::{Containers, KILL_TIMEOUT};
use anyhow::Context as _;
use futures::future::join_all;
use std::time::Duration;
use thermidor_fence::{FenceTarget, ServiceClock};
use thermidor_host::slowness;
use thermidor_host::threads::blocking;
use thermidor_machine::guard::FenceRegistry;
use thermidor_model::ServiceName;
use thermidor_model::app_start::AppRun;
use thermidor_model::spec::STOP_GRACE_DEFAULT_S;
use thermidor_model::state::Phase;
use thermidor_services::docker::{ContainerStatus, cgroup_of, ignores_sigterm};
use tracing::{info, warn};

/// How often a move checks whether the containers have ended.
const CGROUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Stops the parts that a person has stopped, and those that start again with one that they depend on.
pub(super) async fn stop_parts(
    containers: &Containers,
    service: &ServiceName,
    epoch: u64,
) -> anyhow::Result<()> {
    let Some((decided, _)) = decision(containers, service, epoch) else { return Ok(()) };
    let state = containers.node.state().borrow();
    let record_stops = |run: &mut AppRun| decided.stop.iter().for_each(|part| run.record_part_stop(part));
    containers.shared.lock().update_app_run(service, record_stops);

    let app = containers.specs.sealed.app(&state, service);
    let app = app.as_ref();
    let stopped =
        join_all(decided.stop.iter().map(|part| containers.engine.stop_part(service, part, app))).await;
    containers.refresh().await;
    for (part, stopped) in decided.stop.iter().zip(stopped) {
        stopped.with_context(|| format!("stopping {part}"))?;
    }
    Ok(())
}

/// Stops all parts, each before those that it depends on.
pub(super) async fn stop(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let spec = state.declared_service(service);
    let app = containers.specs.sealed.app(&state, service);
    containers.shared.lock().begin_stop(service);
    info!(%service, epoch, "stopping");

    // The process is inspected before the first signal: a program that is ending may have no handler any more.
    let found = containers.shared.lock().container(service).map(|seen| seen.status.clone());
    let service_pid = found.as_ref().filter(|found| !found.is_app()).and_then(|found| found.main().pid);
    let grace_left = match spec.zip(service_pid) {
        Some((spec, pid)) => (containers.hooks.before_stop)(containers, service, spec, pid).await,
        None => None,
    };
    let grace = grace_left
        .unwrap_or(Duration::from_secs(spec.map_or(STOP_GRACE_DEFAULT_S, |spec| spec.stop_grace_s)));
    let grace_without_engine = if service_pid.is_some_and(ignores_sigterm) { Duration::ZERO } else { grace };
    // The parts of an app have their own grace periods.
    let grace = if found.as_ref().is_some_and(ContainerStatus::is_app) { Duration::MAX } else { grace };

    let phase = state.services.get(service).map(|placed| &placed.phase);
    let is_moving = matches!(phase, Some(Phase::Stop { next: Some(next) }) if *next != containers.node.id());
    let stopping = containers.engine.stop_with_hooks(service, app.as_ref(), grace);
    let stopped = tokio::select! {
        stopped = stopping => stopped,
        Some(()) = until_ended(found.and_then(|found| found.pid)), if is_moving => {
            containers.shared.lock().record_early_end(service);
            containers.announce_change();
            return Ok(());
        }
    };
    let Err(error) = stopped else {
        containers.refresh().await;
        return Ok(());
    };

    warn!(%service, epoch, "stopping it without the engine: {error}");
    let stopped = stop_without_engine(containers, service, grace_without_engine).await;
    if error.is_temporary() {
        if stopped.is_ok() {
            containers.shared.lock().set_ended(service);
        }
        // Asking the engine again would only take time. This asks the kernel what still runs.
        containers.record_engine_failure(&error);
    } else {
        containers.refresh().await;
    }
    stopped.context("stopping it without the engine")
}

/// Waits until the control group of this process's service is empty. Returns `None` if only the engine can tell.
async fn until_ended(pid: Option<u32>) -> Option<()> {
    let cgroup = cgroup_of(pid?).ok()?;
    while !thermidor_fence::is_empty(cgroup.folder()).ok()? {
        tokio::time::sleep(CGROUP_POLL_INTERVAL).await;
    }
    Some(())
}

/// The guard knows the control group also if this daemon has never reached the engine.
async fn stop_without_engine(
    containers: &Containers,
    service: &ServiceName,
    grace: Duration,
) -> anyhow::Result<()> {
    let registry = FenceRegistry::read(&containers.paths.run)?;
    let registered = registry.services.get(service);
    let clock = ServiceClock::new(&containers.paths.run, service.as_str());
    match registered.and_then(|registered| registered.place.cgroup().zip(registered.pid)) {
        Some((group, pid)) => Ok(thermidor_fence::stop(group, pid, clock.sleep(grace)).await?),
        None => kill_without_engine(containers, service).await,
    }
}

pub(super) async fn kill(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    containers.shared.lock().begin_stop(service);
    // The control group is killed first: the engine may hang, and a process that writes must not wait for it.
    if let Err(e) = kill_without_engine(containers, service).await {
        warn!(%service, "can't kill it through its control group, asking the engine: {e:#}");
    }

    let killed = containers.engine.kill(service).await;
    containers.refresh().await;
    killed.context("killing it")
}

/// Kills what the guard has registered, and what the engine has listed: the guard refuses a container without a lease.
async fn kill_without_engine(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    let registered = containers.kill_registered(service).await;
    let listed = containers.shared.lock().container(service).map(|seen| seen.status.clone());
    if let Some(listed) = listed.filter(|listed| !listed.parts.is_empty()) {
        blocking(move || FenceTarget::Container(listed.id).kill(slowness::stretched(KILL_TIMEOUT))).await?;
    }
    registered
}

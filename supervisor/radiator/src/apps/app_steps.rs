//! Carries out the steps of an app. Which parts they concern is decided in `thermidor_model::app_start`.

use crate::apps::{app_files, part_gates};
use crate::containers::Containers;
use crate::networks;
use crate::observed::uptime_ms;
use anyhow::{Context as _, bail};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_fence::ServiceClock;
use thermidor_machine::guard::FenceRegistry;
use thermidor_model::ServiceName;
use thermidor_model::app_start::{AppDecision, AppRun};
use thermidor_model::spec::PartName;
use thermidor_model::state::Phase;
use thermidor_services::docker::{AppPlan, ContainerStatus, EngineError, cgroup_of};
use tracing::{info, warn};

/// How often a start that takes long asks whether the app is still wanted.
const WANTED_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The grace period of an app that is no longer declared.
const DEFAULT_GRACE_S: u64 = 10;

/// Returns what is due now in this epoch, and whether no part has started yet.
fn decision(containers: &Containers, service: &ServiceName, epoch: u64) -> Option<(AppDecision, bool)> {
    containers.follow_apps();
    let observed = containers.shared.lock();
    let run = observed.apps().run(service).filter(|run| run.epoch() == epoch)?;
    Some((observed.apps().decisions().get(service)?.clone(), !run.has_started()))
}

/// Starts the parts that are due, at the same time.
pub async fn start(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let began = Instant::now();
    let plans = containers.specs.app_plans();
    let plan = match plans.get(service) {
        Some(Ok(plan)) => plan,
        Some(Err(error)) => bail!("{error}"),
        None => bail!("it is not declared in home.yaml"),
    };
    let due = decision(containers, service, epoch).filter(|(decided, _)| !decided.start.is_empty());
    let Some((mut decided, is_first)) = due else { return Ok(()) };

    if is_first {
        if is_outdated(containers, plan).await {
            return Ok(());
        }
        containers.shared.lock().begin_start(service);
    }
    if running_parts(containers, service).is_empty() {
        app_files::deliver(containers, service).await?;
    }

    app_files::skip_completed_jobs(containers, plan, epoch, &mut decided.start).await?;
    if decided.start.is_empty() {
        return Ok(());
    }

    prepare_shared_folders(containers, service).await?;
    networks::before_start(containers, service).await?;
    // Registered before each start: if the lease ends from now on, the guard kills what the start produces.
    containers.register_container(service, epoch).await.context("registering the app with the guard")?;

    containers.shared.lock().record_start_request(service);
    decided.start.iter().for_each(|part| part_gates::close(containers, service, part));
    let started = join_all(decided.start.iter().map(|part| start_part(containers, plan, part, epoch))).await;
    containers.shared.lock().record_start_return(service);
    containers.refresh().await;
    containers.follow_apps();
    app_files::watch_jobs(containers, service, &decided.start);

    let mut failures = Vec::new();
    for (part, started) in decided.start.iter().zip(started) {
        match started {
            Ok(()) => info!(%service, epoch, ms = began.elapsed().as_millis() as u64, "started {part}"),
            Err(e) => {
                if is_refusal(&e) {
                    let refused = |run: &mut AppRun| run.record_refusal(part, &e.to_string(), uptime_ms());
                    containers.shared.lock().update_app_run(service, refused);
                }
                failures.push(format!("starting {part}: {e}"));
            }
        }
    }
    register_group(containers, service, epoch).await?;
    if failures.is_empty() { Ok(()) } else { bail!("{}", failures.join("; ")) }
}

/// Whether an error means that the engine has refused to start a part. After a failed hook the part has started, and
/// `restart` decides whether it starts again.
fn is_refusal(error: &EngineError) -> bool {
    !error.is_temporary()
        && !matches!(error.without_output(), EngineError::Hook { .. } | EngineError::LeaseEnded { .. })
}

/// Whether the app's stopped containers belong to a former plan. The end of an import lets an app start and gives it
/// its subnets at once, so the last list may be too old.
async fn is_outdated(containers: &Containers, plan: &AppPlan) -> bool {
    let service = &plan.service;
    let hash = plan.hash();
    if containers.shared.lock().container(service).is_none_or(|seen| seen.status.plan_hash == hash) {
        return false;
    }
    containers.refresh().await;
    containers.shared.lock().container(service).is_some_and(|seen| !seen.is_current && !seen.status.running)
}

/// Starts one part. Once its container has started only `post_start:` is left, for which no stop waits.
async fn start_part(
    containers: &Containers,
    plan: &AppPlan,
    part: &str,
    epoch: u64,
) -> Result<(), EngineError> {
    let service = &plan.service;
    let last_start =
        || containers.shared.lock().container(service)?.status.parts.get(part)?.started_at.clone();
    let before = last_start();
    let until_unwanted = async {
        while last_start() == before || is_wanted(containers, service, epoch) {
            tokio::time::sleep(WANTED_POLL_INTERVAL).await;
        }
    };

    let has_lease = || containers.has_lease(service, epoch) && shared_folders_are_open(containers, service);
    tokio::select! {
        started = containers.engine.start_leased_part(plan, part, epoch, has_lease) => started.map(drop),
        () = until_unwanted => Ok(()),
    }
}

pub fn is_wanted(containers: &Containers, service: &ServiceName, epoch: u64) -> bool {
    let state = containers.node.state().borrow();
    containers.keeps_epoch(service, epoch)
        && state.services.get(service).is_some_and(|placed| placed.phase == Phase::Run)
        && state.blocked_by_restore(service).or(state.blocked_by_update(service)).is_none()
        && state.awaited_folder_text(service).is_none()
        && !containers.shared.lock().service(service).is_stopped_for_backup()
}

/// Tells the guard where the app's control group is. If all that was started has ended already, the guard goes on
/// knowing it by its id.
pub async fn register_group(
    containers: &Containers,
    service: &ServiceName,
    epoch: u64,
) -> anyhow::Result<()> {
    let parts = running_parts(containers, service);
    let group = parts.values().find_map(|part| part.pid.and_then(|pid| Some((cgroup_of(pid).ok()?, pid))));
    let registered = match group {
        Some((group, pid)) => {
            containers.guard.register_cgroup(service, epoch, group.folder().to_path_buf(), Some(pid)).await
        }
        None => containers.register_container(service, epoch).await,
    };

    if registered.is_err() && !containers.has_lease(service, epoch) {
        // The lease ended during the start: nothing else may stop these parts now.
        kill(containers, service).await?;
    }
    registered.context("registering the app with the guard")
}

pub fn running_parts(containers: &Containers, service: &ServiceName) -> BTreeMap<PartName, ContainerStatus> {
    let observed = containers.shared.lock();
    let parts = observed.container(service).into_iter().flat_map(|seen| &seen.status.parts);
    parts.filter(|(_, part)| part.running).map(|(name, part)| (name.clone(), part.clone())).collect()
}

/// Stops the parts that a person has stopped, and those that start again with one that they depend on.
pub async fn stop_parts(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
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

fn record_stop(containers: &Containers, service: &ServiceName) {
    containers.shared.lock().begin_app_stop(service);
}

/// Stops all parts, each before those that it depends on.
pub async fn stop(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let app = containers.specs.sealed.app(&state, service);
    record_stop(containers, service);
    info!(%service, epoch, "stopping its parts");

    let Err(error) = containers.engine.stop_app(service, app.as_ref()).await else {
        containers.refresh().await;
        return Ok(());
    };

    warn!(%service, epoch, "stopping it without the engine: {error}");
    let grace_s = state.declared_service(service).map_or(DEFAULT_GRACE_S, |spec| spec.stop_grace_s);
    let stopped = stop_without_engine(containers, service, Duration::from_secs(grace_s)).await;
    let stopped = stopped.context("stopping the app without the engine");

    if !error.is_temporary() {
        containers.refresh().await;
        return stopped;
    }
    // This also asks the kernel what still runs.
    containers.record_engine_failure(&error);
    stopped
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
        None => containers.kill_registered(service).await,
    }
}

pub async fn kill(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    record_stop(containers, service);
    // The control group is killed first: the engine may hang, and a process that writes must not wait for it.
    if let Err(e) = containers.kill_registered(service).await {
        warn!(%service, "can't kill it through its control group, asking the engine: {e:#}");
    }
    let killed = containers.engine.kill(service).await;
    containers.refresh().await;
    killed.context("killing the app")
}

/// Does for each folder that is not in use yet what a start does for the app's own volume: finishes an interrupted
/// restore, and gives a new folder its owner and mode.
pub async fn prepare_shared_folders(containers: &Containers, app: &ServiceName) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    for folder in state.declared_app(app).map(|app| app.shared_folders()).unwrap_or_default() {
        if containers.shared.lock().is_in_use(folder) {
            continue;
        }
        let delivery = Box::pin(app_files::deliver(containers, folder));
        let done = containers.around_start(&state, folder, delivery).await;
        done.with_context(|| format!("preparing the shared folder {folder}"))?;
    }
    Ok(())
}

/// Whether all of an app's shared folders are open. Check this last before a container starts, and after the start was
/// recorded: then either this sees that a folder has closed, or the folder sees its user.
/// closed, or the folder sees its user.
pub fn shared_folders_are_open(containers: &Containers, app: &ServiceName) -> bool {
    let state = containers.node.state().borrow();
    let observed = containers.shared.lock();
    let mut folders = observed.container(app).into_iter().flat_map(|seen| &seen.status.folders);
    folders.all(|folder| observed.is_folder_open(&state, containers.node.id(), folder))
}

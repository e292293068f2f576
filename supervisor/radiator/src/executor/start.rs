//! Starts the container of a service, or the parts of an app that `thermidor_model::app_start` finds due.

use super::stop::kill;
use crate::apps::{app_files, part_gates};
use crate::containers::Containers;
use crate::networks;
use crate::observed::uptime_ms;
use anyhow::{Context as _, bail};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_model::ServiceName;
use thermidor_model::app_start::{AppDecision, AppRun};
use thermidor_model::spec::PartName;
use thermidor_model::state::Phase;
use thermidor_model::update::WHOLE_SERVICE;
use thermidor_services::docker::{AppPlan, ContainerStatus, EngineError, cgroup_of};
use tracing::info;

/// How often a start that takes long asks whether the app is still wanted.
const WANTED_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns what is due now in this epoch, and whether no part has started yet.
pub(super) fn decision(
    containers: &Containers,
    service: &ServiceName,
    epoch: u64,
) -> Option<(AppDecision, bool)> {
    containers.follow_apps();
    let observed = containers.shared.lock();
    let run = observed.apps().run(service).filter(|run| run.epoch() == epoch)?;
    Some((observed.apps().decisions().get(service)?.clone(), !run.has_started()))
}

/// Starts the parts that are due, at the same time.
pub(super) async fn start(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let began = Instant::now();
    let plan = &containers.specs.plan_of(service)?;
    let due = ready_due_parts(containers, plan, epoch).await?;
    if due.is_empty() {
        return Ok(());
    }

    request_start(containers, service, epoch).await?;
    if !plan.is_service() {
        due.iter().for_each(|part| part_gates::close(containers, service, part));
    }
    let outcomes = join_all(due.iter().map(|part| start_part(containers, plan, part, epoch))).await;
    containers.shared.lock().record_start_return(service);
    match outcomes.as_slice() {
        // Its clients need not wait for a list, which takes until every other start has ended.
        [Ok(Some(whole))] if plan.is_service() => containers.record_started(whole).await,
        _ => containers.refresh().await,
    }
    containers.follow_apps();
    app_files::watch_jobs(containers, service, &due);

    let mut failures = Vec::new();
    for (part, outcome) in due.iter().zip(outcomes) {
        let what = if part == WHOLE_SERVICE { "its container" } else { part };
        match outcome {
            Ok(_) => info!(%service, epoch, ms = began.elapsed().as_millis() as u64, "started {what}"),
            Err(e) => {
                record_failure(containers, service, part, epoch, &e);
                failures.push(anyhow::Error::new(e).context(format!("starting {what}")));
            }
        }
    }

    register_group(containers, service, epoch).await?;
    if failures.len() > 1 {
        let texts: Vec<String> = failures.iter().map(|e| format!("{e:#}")).collect();
        bail!("{}", texts.join("; "));
    }
    failures.pop().map_or(Ok(()), Err)
}

/// Returns the parts that are to start now, once an app has its files for them.
async fn ready_due_parts(
    containers: &Containers,
    plan: &AppPlan,
    epoch: u64,
) -> anyhow::Result<BTreeSet<PartName>> {
    let service = &plan.service;
    let (mut due, is_first) = if plan.is_service() {
        (BTreeSet::from([WHOLE_SERVICE.to_owned()]), true)
    } else {
        let decided = decision(containers, service, epoch);
        decided.map(|(decided, is_first)| (decided.start, is_first)).unwrap_or_default()
    };
    if due.is_empty() || (is_first && !plan.is_service() && is_outdated(containers, plan).await) {
        return Ok(BTreeSet::new());
    }

    if is_first {
        containers.shared.lock().begin_start(service);
    }
    if !plan.is_service() {
        if running_parts(containers, service).is_empty() {
            app_files::deliver(containers, service).await?;
        }
        app_files::skip_completed_jobs(containers, plan, epoch, &mut due).await?;
    }
    Ok(due)
}

/// Does what precedes the start of any container, also that of a one-off command. The caller then asks the engine,
/// which checks the lease last, records the return, and calls [`register_group`].
pub async fn request_start(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    prepare_shared_folders(containers, service).await?;
    networks::before_start(containers, service).await?;
    // Registered before each start: if the lease ends from now on, the guard kills what the start produces.
    containers.register_container(service, epoch).await.context("registering it with the guard")?;
    containers.shared.lock().record_start_request(service);
    Ok(())
}

/// Counts a start that the engine has refused as a crash.
fn record_failure(
    containers: &Containers,
    service: &ServiceName,
    part: &str,
    epoch: u64,
    error: &EngineError,
) {
    let mut observed = containers.shared.lock();
    if part == WHOLE_SERVICE {
        if matches!(error, EngineError::Refused { .. }) {
            observed.record_refused_start(service, epoch, error.to_string(), Instant::now());
        }
    } else if is_refusal(error) {
        let refused = |run: &mut AppRun| run.record_refusal(part, &error.to_string(), uptime_ms());
        observed.update_app_run(service, refused);
    }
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

/// Starts one part, and returns the whole unless the wait for it was given up. Once its container has started only `post_start:` is left, for which no stop waits.
async fn start_part(
    containers: &Containers,
    plan: &AppPlan,
    part: &str,
    epoch: u64,
) -> Result<Option<ContainerStatus>, EngineError> {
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
        started = containers.engine.start_leased_part(plan, part, epoch, has_lease) => started.map(Some),
        () = until_unwanted => Ok(None),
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
    registered.context("registering it with the guard")
}

pub fn running_parts(containers: &Containers, service: &ServiceName) -> BTreeMap<PartName, ContainerStatus> {
    let observed = containers.shared.lock();
    let parts = observed.container(service).into_iter().flat_map(|seen| &seen.status.parts);
    parts.filter(|(_, part)| part.running).map(|(name, part)| (name.clone(), part.clone())).collect()
}

/// Does for each folder that is not in use yet what a start does for the app's own volume: finishes an interrupted
/// restore, and gives a new folder its owner and mode.
async fn prepare_shared_folders(containers: &Containers, app: &ServiceName) -> anyhow::Result<()> {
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
pub fn shared_folders_are_open(containers: &Containers, app: &ServiceName) -> bool {
    let state = containers.node.state().borrow();
    let observed = containers.shared.lock();
    let mut folders = observed.container(app).into_iter().flat_map(|seen| &seen.status.folders);
    folders.all(|folder| observed.is_folder_open(&state, containers.node.id(), folder))
}

//! Carries out one step. Decides nothing: the step and its epoch come from the reconciler.

use super::containers::{Containers, KILL_TIMEOUT};
use super::networks;
use crate::apps::app_steps;
use crate::ingress::held_replies;
use crate::volumes::{VolumeError, Volumes};
use anyhow::{Context as _, bail};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_fence::ServiceClock;
use thermidor_host::slowness;
use thermidor_host::ticks::within;
use thermidor_model::reconcile::Step;
use thermidor_model::state::Phase;
use thermidor_model::{Command, Outcome, ServiceName, VolumeName};
use thermidor_raft::Node;
use thermidor_services::docker::{EngineError, cgroup_of, ignores_sigterm};

/// The time limit for a command to the home.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the engine may take to report an end once the process is gone, and how often it is asked.
const END_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const END_REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a move checks whether the container has ended.
const CGROUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait after a lease was given back before the service's next step.
const GIVE_BACK_DELAY: Duration = Duration::from_millis(200);

/// If an image here cannot prove that it is up to date, the other members of its volume must be reachable before it is
/// attached. The leader is asked first who they are: the record here may be as old as the disk.
async fn refresh_in_sync_set(
    containers: &Containers,
    volumes: &BTreeMap<VolumeName, u64>,
) -> anyhow::Result<()> {
    let unproved: Vec<VolumeName> = {
        let observed = containers.shared.lock();
        let proves_nothing = |name: &&VolumeName| observed.replicas().get(*name).is_none_or(|r| r.unproved);
        volumes.keys().filter(proves_nothing).cloned().collect()
    };
    if unproved.is_empty() {
        return Ok(());
    }

    let state = containers
        .node
        .current_state(within(slowness::stretched(PROPOSE_TIMEOUT)))
        .await
        .context("asking the leader which replicas are in sync")?;
    let has_others =
        |name: &VolumeName| state.volumes.get(name).is_some_and(|volume| volume.in_sync.len() > 1);
    match containers.node.missing_address_warning() {
        Some(missing) if unproved.iter().any(has_others) => bail!("{missing}; they may hold later writes"),
        _ => Ok(()),
    }
}

/// Carries out a step; after an error the next step starts from what is here then.
pub async fn execute(
    containers: &Containers,
    volumes: &Volumes,
    service: &ServiceName,
    step: &Step,
) -> anyhow::Result<()> {
    let began = Instant::now();
    match step {
        Step::Rest(_) => {}
        Step::Prepare => containers.prepare(service).await?,
        Step::Attach { epoch, volumes: wanted } => {
            refresh_in_sync_set(containers, wanted).await?;

            let mut attaching = Vec::new();
            for (volume, volume_epoch) in wanted {
                attaching.push(volumes.attach(volume, *volume_epoch, *epoch));
            }
            let outcomes = join_all(attaching).await;

            // A process knows that it was attached in this epoch before: something crashed after that.
            if outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(VolumeError::is_spent_epoch)) {
                return give_back(containers, service, *epoch).await;
            }
            for (volume, outcome) in wanted.keys().zip(outcomes) {
                outcome.with_context(|| format!("attaching {volume}"))?;
            }
            tracing::info!(%service, epoch = *epoch, ms = elapsed_ms(began), "attached its volumes");
        }
        Step::Start { epoch } => {
            let state = containers.node.state().borrow();
            let starting = async {
                // This start may have waited while an update copied or exchanged the files.
                let state = containers.node.state().borrow();
                if state.blocked_by_update(service).is_some() {
                    return Ok(());
                }
                crate::images::image_versions::ensure_not_outdated(containers, &state, service).await?;
                match state.declared_app(service) {
                    Some(_) => app_steps::start(containers, service, *epoch).await,
                    None => start(containers, service, *epoch, began).await,
                }
            };
            containers.around_start(&state, service, Box::pin(starting)).await?;
        }
        Step::StopParts { epoch } => app_steps::stop_parts(containers, service, *epoch).await?,
        Step::Stop { epoch } if containers.runs_as_app(service) => {
            app_steps::stop(containers, service, *epoch).await?;
        }
        Step::Stop { epoch } => stop(containers, service, *epoch).await?,
        Step::Kill => {
            containers.guard.end_pause(service).await;
            if containers.runs_as_app(service) {
                app_steps::kill(containers, service).await?;
            } else {
                kill(containers, service).await?;
            }
        }
        Step::Detach { volumes: unwanted, force } => {
            detach(containers, volumes, service, unwanted, *force).await?
        }
        Step::TellStopped { epoch } => {
            end_unlisted(containers, service).await?;
            containers.guard.release(service, *epoch).await.context("handing the service over")?;
            let service = service.clone();
            let node = &containers.node;
            propose(node, Command::Stopped { service, epoch_was: *epoch, node: node.id() }).await?;
        }
        Step::GiveBack { epoch } => give_back(containers, service, *epoch).await?,
    }
    containers.shared.wake_reconciler();

    Ok(())
}

/// Detaches a service's volumes. Without `force`, it first ends what still runs and waits for held replies.
async fn detach(
    containers: &Containers,
    volumes: &Volumes,
    service: &ServiceName,
    unwanted: &BTreeSet<VolumeName>,
    force: bool,
) -> anyhow::Result<()> {
    if !force {
        end_unlisted(containers, service).await?;
        for volume in unwanted {
            held_replies::wait_until_sent(&containers.paths, volume).await;
        }
    }

    for volume in unwanted {
        if !force && let Err(e) = (containers.hooks.before_detach)(&containers.paths, volume).await {
            tracing::warn!(%service, "can't uncover the folders of its restore: {e:#}");
        }
        let detached = volumes.detach(volume, force).await;
        detached.with_context(|| format!("detaching {volume}"))?;
    }
    Ok(())
}

/// The engine may have begun a start and then hung or failed, so that it lists nothing. The guard has the container
/// registered, and hands the service over only once its control group is empty.
async fn end_unlisted(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    containers.kill_registered(service).await.context("ending what the engine has not listed")
}

async fn give_back(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    containers.guard.release(service, epoch).await.context("handing the service over")?;
    // The leader learns it from the guard's next request.
    tokio::time::sleep(GIVE_BACK_DELAY).await;
    Ok(())
}

fn elapsed_ms(began: Instant) -> u64 {
    began.elapsed().as_millis() as u64
}

async fn start(
    containers: &Containers,
    service: &ServiceName,
    epoch: u64,
    began: Instant,
) -> anyhow::Result<()> {
    networks::before_start(containers, service).await?;
    containers.shared.lock().begin_start(service);

    // Registered before the start: if the lease ends from now on, the guard kills what the start produces.
    containers
        .register_container(service, epoch)
        .await
        .context("registering the container with the guard")?;

    containers.shared.lock().record_start_request(service);
    let started =
        containers.engine.start_leased(service, epoch, || containers.has_lease(service, epoch)).await;
    containers.shared.lock().record_start_return(service);
    match &started {
        Ok(started) => containers.record_started(started).await,
        Err(_) => containers.refresh().await,
    }

    if let Err(refused @ EngineError::Refused { .. }) = &started {
        let mut observed = containers.shared.lock();
        observed.record_refused_start(service, epoch, refused.to_string(), Instant::now());
    }
    started.context("starting the container")?;
    tracing::info!(%service, epoch, ms = elapsed_ms(began), "started its container");

    let registered = containers.register_cgroup(service, epoch).await;
    if registered.is_err() && !ended_by_itself(containers, service, epoch).await {
        // The lease ended during the start: nothing else would stop the container now.
        kill(containers, service).await?;
    }
    registered.context("registering the container with the guard")
}

/// Whether the container that was just started has ended without being killed. The engine reports an end later than the
/// kernel, and an end that looks like ours would not be counted, so this waits for the report, unless the lease is
/// lost.
async fn ended_by_itself(containers: &Containers, service: &ServiceName, epoch: u64) -> bool {
    let deadline = Instant::now() + END_REPORT_TIMEOUT;
    loop {
        containers.refresh().await;
        if !containers.shared.lock().is_running(service) {
            return true;
        }
        if !containers.has_lease(service, epoch) || Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(END_REPORT_POLL_INTERVAL).await;
    }
}

async fn stop(containers: &Containers, service: &ServiceName, epoch: u64) -> anyhow::Result<()> {
    let state = containers.node.state().borrow();
    let spec = state.declared_service(service);
    let grace = Duration::from_secs(spec.map_or(10, |s| s.stop_grace_s));
    containers.shared.lock().begin_stop(service);
    tracing::info!(%service, epoch, "stopping, within {} s", grace.as_secs());

    // The process is inspected before the first signal: a program that is ending may have no handler any more.
    let pid = containers.shared.lock().container(service).and_then(|c| c.status.pid);
    let grace = match spec.zip(pid) {
        Some((spec, pid)) => {
            (containers.hooks.before_stop)(containers, service, spec, pid).await.unwrap_or(grace)
        }
        None => grace,
    };
    let grace_without_engine = if pid.is_some_and(ignores_sigterm) { Duration::ZERO } else { grace };

    let phase = state.services.get(service).map(|placed| &placed.phase);
    let is_moving = matches!(phase, Some(Phase::Stop { next: Some(next) }) if *next != containers.node.id());
    let stopped = tokio::select! {
        stopped = containers.engine.stop(service, grace) => stopped,
        Some(()) = until_ended(pid), if is_moving => {
            containers.shared.lock().record_early_end(service);
            containers.announce_change();
            return Ok(());
        }
    };
    let Err(error) = stopped else {
        containers.refresh().await;
        return Ok(());
    };

    let stopped = match pid {
        Some(pid) => {
            tracing::warn!(%service, epoch, "stopping it without the engine: {error}");
            let clock = ServiceClock::new(&containers.paths.run, service.as_str());
            stop_without_engine(pid, clock.sleep(grace_without_engine))
                .await
                .context("stopping the container without the engine")
        }
        None => Err(anyhow::anyhow!("stopping the container: {error}")),
    };

    if !error.is_temporary() {
        containers.refresh().await;
        return stopped;
    }
    if stopped.is_ok() {
        containers.shared.lock().set_ended(service);
    }
    // Asking the engine again would only take time.
    containers.record_engine_failure(&error);
    stopped
}

/// Waits until the container's control group is empty. Returns `None` if only the engine can tell.
async fn until_ended(pid: Option<u32>) -> Option<()> {
    let cgroup = cgroup_of(pid?).ok()?;
    while !thermidor_fence::is_empty(cgroup.folder()).ok()? {
        tokio::time::sleep(CGROUP_POLL_INTERVAL).await;
    }
    Some(())
}

/// Returns once nothing runs in the container's control group.
async fn stop_without_engine(pid: u32, grace: impl Future<Output = ()>) -> anyhow::Result<()> {
    let cgroup = cgroup_of(pid).with_context(|| format!("control group of process {pid}"))?;
    Ok(thermidor_fence::stop(cgroup.folder(), pid, grace).await?)
}

async fn kill(containers: &Containers, service: &ServiceName) -> anyhow::Result<()> {
    containers.shared.lock().begin_stop(service);
    let pid = containers.shared.lock().container(service).and_then(|c| c.status.pid);
    // The control group is killed first: the engine may hang, and a process that writes must not wait for it.
    if let Some(pid) = pid {
        let fenced = tokio::task::spawn_blocking(move || {
            anyhow::Ok(thermidor_fence::kill(cgroup_of(pid)?.folder(), slowness::stretched(KILL_TIMEOUT))?)
        });
        if let Err(e) = fenced.await? {
            tracing::warn!(%service, "can't kill it through its control group, asking the engine: {e:#}");
        }
    }

    let killed = containers.engine.kill(service).await;
    containers.refresh().await;
    killed.context("killing the container")
}

async fn propose(node: &Node, command: Command) -> anyhow::Result<()> {
    match node.propose(command, within(slowness::stretched(PROPOSE_TIMEOUT))).await? {
        // Reported already, or out of date: the next applied state shows which.
        Outcome::Refused(error) if error.is_stale() => {
            tracing::debug!("{error}");
            Ok(())
        }
        Outcome::Refused(refusal) => bail!("{refusal}"),
        _ => Ok(()),
    }
}

//! Carries out one step. Decides nothing: the step and its epoch come from the reconciler.

pub(crate) mod start;
mod stop;

use super::containers::Containers;
use crate::ingress::held_replies;
use crate::volumes::{VolumeError, Volumes};
use anyhow::{Context as _, bail};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_host::slowness;
use thermidor_host::ticks::within;
use thermidor_model::reconcile::Step;
use thermidor_model::{Command, Outcome, ServiceName, VolumeName};
use thermidor_raft::Node;

/// The time limit for a command to the home.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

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
        Step::Wait(_) => {}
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
                start::start(containers, service, *epoch).await
            };
            containers.around_start(&state, service, Box::pin(starting)).await?;
        }
        Step::StopParts { epoch } => stop::stop_parts(containers, service, *epoch).await?,
        Step::Stop { epoch } => stop::stop(containers, service, *epoch).await?,
        Step::Kill => {
            containers.guard.end_pause(service).await;
            stop::kill(containers, service).await?;
        }
        Step::Detach { volumes: unwanted, force } => {
            detach(containers, volumes, service, unwanted, *force).await?
        }
        Step::ReportStopped { epoch } => {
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

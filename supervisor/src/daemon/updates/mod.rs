//! Updates of apps and services. The applied state says what to do; the radiator on which the service is active does it
//! stage by stage, and after a failover the next one continues.

mod commands;
mod images;
mod nightly;
mod prepared;
mod snapshots;
mod undo;
mod verdict;

pub use images::FetchImages;
pub use prepared::PreparedQuery;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backups::restores::Restores;
use thermidor_host::ticks::within;
use thermidor_model::event::UpdateEvent;
use thermidor_model::state::Phase;
use thermidor_model::update::{NoSnapshot, StageResult, Update, UpdateOrder, UpdateStage};
use thermidor_model::update_cause::UpdateCause;
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::command_support::COMMAND_TIMEOUT;
use thermidor_radiator::containers::Containers;
use thermidor_radiator::ingress::client_writes;
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// The delay before a stage or a report is tried again. A failover, which ends the attempt, takes less time than all
/// attempts together.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: u32 = 4;

/// The time limit for fetching, in hours. The engine gives each image an hour, and an app has several.
const FETCH_TIMEOUT_H: u64 = 3;

/// How many minutes the snapshots may take, beyond the grace period of the stop.
const STOP_TIMEOUT_MINUTES: u64 = 10;

/// Identifies the work on a stage. Its task is replaced when any of this changes.
#[derive(Clone, Copy, PartialEq)]
struct StageKey {
    number: u64,
    stage: UpdateStage,
    epoch: u64,
    rolls_back: bool,
    wait_s: u64,
    timeout_s: u64,
}

/// Starts the workers for updates. Without an update they only wait.
pub fn spawn_workers(workers: &Workers, updates: Updates) {
    workers.spawn(nightly::NightlyUpdater::new(updates.clone()));
    workers.spawn(images::UnusedImageRemover::new(updates.clone()));
    workers.spawn(undo::UndoExpirer::new(updates.clone()));
    workers.spawn(StageRunner::new(updates));
}

/// Keeps one task for the present stage of each update whose service is active here.
struct StageRunner {
    updates: Updates,
    states: StateWatch,
    tasks: BTreeMap<ServiceName, (StageKey, JoinHandle<()>)>,
}

impl StageRunner {
    fn new(updates: Updates) -> Self {
        Self { states: updates.containers.node.state(), updates, tasks: BTreeMap::new() }
    }
}

impl Worker for StageRunner {
    fn name(&self) -> &'static str {
        "update-stages"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let node = &self.updates.containers.node;
        let state = self.states.borrow_and_update();
        let due = |service: &ServiceName| {
            let update = state.open_update(service)?;
            let placed = state.services.get(service)?;
            // A service that leaves must be able to detach its volumes.
            let is_here = placed.active == Some(node.id()) && placed.phase == Phase::Run;
            is_here.then_some(StageKey {
                number: update.number,
                stage: update.stage,
                epoch: placed.epoch,
                rolls_back: update.rolls_back(),
                wait_s: update.options.wait_s,
                timeout_s: update.options.timeout_s,
            })
        };

        self.tasks.retain(|service, (key, task)| {
            let goes_on = due(service) == Some(*key);
            if !goes_on {
                task.abort();
            }
            goes_on
        });

        for (service, update) in &state.updates {
            if let Some(key) = due(service)
                && !self.tasks.contains_key(service)
            {
                let updates = self.updates.clone();
                let state = state.clone();
                let name = service.clone();
                let update = update.clone();
                let stage = async move { updates.run_stage(&state, &name, &update, key.epoch).await };
                self.tasks.insert(service.clone(), (key, thermidor_worker::spawn(stage)));
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.states.changed().await?)
    }
}

impl Updates {
    /// Does a stage, and records its result.
    async fn run_stage(&self, state: &State, service: &ServiceName, update: &Update, epoch: u64) {
        let number = update.number;
        let stage = update.stage;
        let grace_s = state.declared_service(service).map_or(0, |spec| spec.stop_grace_s);

        let mut attempts = 0;
        let result = loop {
            let work = self.do_stage(state, service, update, epoch);
            // After `apply`, fetching may also wait for a secret, a device or a long copy, as it would without an
            // update.
            let is_open_ended = stage == UpdateStage::Fetching && update.applied.is_some();
            let limit = if is_open_ended { None } else { time_limit(stage, grace_s) };
            let cause = match run_with_limit(limit, work).await {
                Ok(result) => break result,
                Err(e) => e.downcast().unwrap_or_else(|e| UpdateCause::Failed { error: format!("{e:#}") }),
            };

            warn!(%service, ?stage, "its update can't continue: {cause}");
            attempts += 1;
            match stage {
                // The service waits meanwhile, and nothing is lost by giving up.
                UpdateStage::Stopping => break StageResult::Failed(cause.into()),
                // Half of the files may have changed places, so no version can run on them.
                UpdateStage::Swapping if attempts == ATTEMPTS_MAX => {
                    self.record_event(UpdateEvent::Stuck {
                        service: service.clone(),
                        error: cause.to_string(),
                    })
                    .await;
                }
                _ if attempts == ATTEMPTS_MAX => break StageResult::Failed(cause.into()),
                _ => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };

        info!(%service, ?stage, ?result, "a stage of its update has ended");
        let order = UpdateOrder::Report { number, epoch, stage, result };
        self.record(Command::Update { service: service.clone(), order }).await;
    }

    async fn do_stage(
        &self,
        state: &State,
        service: &ServiceName,
        update: &Update,
        epoch: u64,
    ) -> anyhow::Result<StageResult> {
        match update.stage {
            // The old version stops as soon as both its backup and the new containers are there.
            UpdateStage::Fetching if update.applied.is_some() => match self.back_up(service, update).await? {
                Some(failed) => Ok(failed),
                None => Ok(self.have_prepared(service, update).await),
            },
            // The backup comes last, so that little is written between it and the switch.
            UpdateStage::Fetching => match self.have_fetched(service, update).await {
                StageResult::Done => Ok(self.back_up(service, update).await?.unwrap_or(StageResult::Done)),
                failed => Ok(failed),
            },
            UpdateStage::Stopping => self.take_snapshots(state, service, update, epoch).await,
            UpdateStage::Trying => Ok(self.judge(state, service, update, epoch).await),
            UpdateStage::Copying => self.go_back(state, service, update).await,
            UpdateStage::Swapping => {
                let _no_start = self.restores.wait_until_stopped(state, service).await?;
                Ok(if self.restores.swap_staged(state, service, update.number).await? {
                    StageResult::Done
                } else {
                    StageResult::Failed(UpdateCause::CopyGone.into())
                })
            }
            UpdateStage::Cleaning(_) | UpdateStage::Over(_) => self.clean(state, service, update).await,
        }
    }

    async fn record_event(&self, event: UpdateEvent) {
        self.record(Command::Record { fact: Box::new(event.into()) }).await;
    }

    /// Proposes a command until the home has answered. After a refusal the state has changed, which ends this task.
    async fn record(&self, command: Command) {
        while let Err(e) = self.containers.node.propose(command.clone(), within(COMMAND_TIMEOUT)).await {
            warn!("can't record the progress of an update yet: {e}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// How far a radiator is with the images of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageProgress {
    Busy,
    Done,
    Failed(String),
}

/// The updates on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Updates {
    pub containers: Containers,
    pub restores: Restores,
    /// The progress of each fetch on this radiator, by the update's number.
    pub fetches: Arc<Mutex<BTreeMap<u64, ImageProgress>>>,
}

impl Updates {
    /// Whether a rollback may take away what clients have written to the new version.
    fn may_discard_writes(&self, service: &ServiceName) -> bool {
        let state = self.containers.node.state().borrow();
        let Some(epoch) = state.reachable_since(service) else {
            return false;
        };
        client_writes::are_possible(&state, &self.containers.paths, service, epoch).unwrap_or_else(|e| {
            warn!(%service, "can't tell whether clients have written to its new version: {e}");
            true
        })
    }

    /// Returns why a service's data can't be put back as it was, or `None` if it can.
    fn without_snapshot(&self, state: &State, service: &ServiceName) -> Option<NoSnapshot> {
        if let Some(cause) = state.why_no_snapshots(service) {
            return Some(cause);
        }

        let found = self.containers.shared.lock();
        let has_loose_data =
            found.container(service).is_some_and(|seen| !seen.status.main().unkept.is_empty());
        has_loose_data.then_some(NoSnapshot::LooseData)
    }
}

/// Returns the time limit of a stage, and the cause to report once it has passed. `Trying` has the person's own limits,
/// and giving up a rollback would leave the version that has failed. Giving up a stage before the switch loses nothing:
/// the old version goes on with its data.
fn time_limit(stage: UpdateStage, stop_grace_s: u64) -> Option<(Duration, UpdateCause)> {
    let (limit_s, cause) = match stage {
        UpdateStage::Fetching => {
            (FETCH_TIMEOUT_H * 3600, UpdateCause::FetchTimeout { hours: FETCH_TIMEOUT_H })
        }
        UpdateStage::Stopping => (
            stop_grace_s + STOP_TIMEOUT_MINUTES * 60,
            UpdateCause::StopTimeout { minutes: STOP_TIMEOUT_MINUTES },
        ),
        _ => return None,
    };
    Some((Duration::from_secs(limit_s), cause))
}

/// Does a stage, which fails when its limit has passed.
async fn run_with_limit(
    limit: Option<(Duration, UpdateCause)>,
    work: impl Future<Output = anyhow::Result<StageResult>>,
) -> anyhow::Result<StageResult> {
    let Some((limit, cause)) = limit else { return work.await };
    tokio::time::timeout(limit, work).await.unwrap_or(Ok(StageResult::Failed(cause.into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn a_stage_that_hangs_before_the_switch_fails_and_going_back_is_not_given_up() {
        for (stage, limit_s) in [(UpdateStage::Fetching, 3 * 3600), (UpdateStage::Stopping, 3600 + 600)] {
            let (limit, cause) = time_limit(stage, 3600).unwrap();
            assert_eq!(limit.as_secs(), limit_s);
            let done = run_with_limit(Some((limit, cause.clone())), ready(Ok(StageResult::Done))).await;
            assert_eq!(done.unwrap(), StageResult::Done);
            let hung = run_with_limit(Some((Duration::ZERO, cause.clone())), pending()).await;
            assert_eq!(hung.unwrap(), StageResult::Failed(cause.into()));
        }
        for stage in [UpdateStage::Trying, UpdateStage::Copying, UpdateStage::Swapping] {
            assert_eq!(time_limit(stage, 10), None);
        }
    }
}

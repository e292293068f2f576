//! Restores from friends. The applied state says what to do; the radiator on which the service is active does it stage
//! by stage, and after a failover the next one continues.

mod backup_check;
mod commands;
pub(crate) mod counters;
mod covers;
mod damaged_names;
mod databases;
mod fill;
mod find_snapshot;
mod friend_backups;
mod from_snapshot;
mod history;
mod host_folders;
mod images;
mod obstacles;
mod plan;
mod progress;
mod stages;
mod to_folder;

pub use backup_check::{ShowPositions, positions_for_promotion};
pub use commands::{resolve_request, validate_request};
pub use covers::{start_covered, uncover_volume};
pub(crate) use find_snapshot::MissingPath;
pub use progress::{ShowProgress, all_progress};
pub use to_folder::to_folder;

use super::backups::retry_ms;
use counters::RestoreProgress;
use find_snapshot::ChoiceNeeded;
use obstacles::{NothingMissing, obstacle_of};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::restore;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_model::event::RestoreEvent;
use thermidor_model::restore::{Obstacle, Restore, RestoreOrder, RestoreStage};
use thermidor_model::state::Phase;
use thermidor_model::{Command, NodeId, Outcome, ServiceName, State};
use thermidor_radiator::command_support::record_event;
use thermidor_radiator::containers::Containers;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// How often a stage that waits is checked: volumes are attached and containers stopped meanwhile.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest delay before a failed stage is tried again. The `retry` of the backups may shorten it.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The delay if a person has to decide, or the backup is damaged. A decision begins a new restore at once.
const DECISION_RETRY_DELAY: Duration = Duration::from_secs(3600);
/// Time limit for recording the progress in the home's state.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A stage in progress.
struct StageTask {
    number: u64,
    stage: RestoreStage,
    /// The friends' addresses when the stage began.
    addresses: Vec<Vec<String>>,
    handle: JoinHandle<()>,
}

/// Starts the workers that check backups and carry out restores.
pub fn spawn_workers(workers: &Workers, restores: Restores) {
    workers.spawn(backup_check::BackupChecker::new(restores.clone()));
    workers.spawn(backup_check::LeaderContactRecorder::new(restores.node.clone(), restores.paths.clone()));
    if let Some(containers) = &restores.containers {
        workers.spawn(images::LostImageReplacer::new(restores.clone(), containers.clone()));
    }
    workers.spawn(RestoreRunner::new(restores));
}

/// Runs a task for the current stage of each restore that this radiator has to carry out.
struct RestoreRunner {
    restores: Restores,
    states: StateWatch,
    /// The state that the last round saw.
    last_state: Arc<State>,
    tasks: BTreeMap<ServiceName, StageTask>,
}

impl RestoreRunner {
    pub fn new(restores: Restores) -> Self {
        let states = restores.node.state();
        Self { restores, last_state: states.borrow(), states, tasks: BTreeMap::new() }
    }

    /// Aborts outdated tasks and forgets finished ones. Returns the services whose cancelled restores have left files.
    fn prune_tasks(&mut self, home: &State, addresses: &[Vec<String>]) -> Vec<ServiceName> {
        let me = self.restores.node.id();
        let mut cancelled = Vec::new();
        self.tasks.retain(|service, task| {
            let is_same_stage = restore_to_run(home, service, me)
                .is_some_and(|it| it.number == task.number && it.stage == task.stage);
            // A friend's new address is used at once.
            let is_current =
                is_same_stage && (task.addresses == addresses || !task.stage.is_before_the_swap());
            if !is_current {
                // The next attempt continues from what this one has written, unless the restore was cancelled.
                task.handle.abort();
                if home.restores.get(service).is_none_or(|it| it.number < task.number)
                    && matches!(task.stage, RestoreStage::Filling { .. } | RestoreStage::Merging)
                {
                    cancelled.push(service.clone());
                }
            }
            is_current && !task.handle.is_finished()
        });
        cancelled
    }

    fn start_due_tasks(&mut self, home: &Arc<State>, addresses: &[Vec<String>]) {
        for (service, restore) in &home.restores {
            let is_due = restore_to_run(home, service, self.restores.node.id()).is_some()
                && restore.stage != RestoreStage::Swapped
                && !self.tasks.contains_key(service);
            if !is_due || !self.restores.is_ready(home, service, restore.stage) {
                continue;
            }

            let number = restore.number;
            let stage = restore.stage;
            let restores = self.restores.clone();
            let home = home.clone();
            let name = service.clone();
            let restore = restore.clone();
            let handle =
                thermidor_worker::spawn(async move { restores.run_stage(&home, &name, &restore).await });
            self.tasks
                .insert(service.clone(), StageTask { number, stage, addresses: addresses.to_vec(), handle });
        }
    }
}

impl Worker for RestoreRunner {
    fn name(&self) -> &'static str {
        "restore-stages"
    }

    fn interval(&self) -> Option<Duration> {
        if self.last_state.restores.is_empty() { None } else { Some(POLL_INTERVAL) }
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let home = self.states.borrow_and_update();
        self.restores.record_dropped(&self.last_state, &home).await;
        self.last_state = home.clone();

        let addresses: Vec<_> =
            home.friends.values().map(|friend| friend.identity.addresses.clone()).collect();
        for service in self.prune_tasks(&home, &addresses) {
            if let Err(e) = self.restores.clean_volumes(&home, &service, restore::discard_restored).await {
                warn!(%service, "can't delete the files of a cancelled restore: {e:#}");
            }
        }

        self.start_due_tasks(&home, &addresses);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.states.changed().await?)
    }
}

/// Returns the service's restore if the radiator `me` has to work on it now.
fn restore_to_run<'a>(home: &'a State, service: &ServiceName, me: NodeId) -> Option<&'a Restore> {
    let restore = home.restores.get(service)?;
    if !home.is_active_on(service, me) {
        return None;
    }

    // Fetching keeps files open, and a service that leaves must be able to detach its volumes.
    let is_leaving = home.services.get(service).is_some_and(|it| it.phase != Phase::Run);
    if restore.stage.is_before_the_swap() && is_leaving { None } else { Some(restore) }
}

impl Restores {
    /// Does a stage and records the result. After a failure it waits, so that a friend that is away is not contacted
    /// all the time.
    async fn run_stage(&self, home: &State, service: &ServiceName, restore: &Restore) {
        let number = restore.number;
        let stage = restore.stage;
        let mut retry_delay = RETRY_DELAY_MAX.min(Duration::from_millis(retry_ms(home)));
        let result = self.do_stage(home, service, restore).await;
        let is_done = result.is_ok();

        let order = match result {
            Ok(order) => {
                info!(%service, ?stage, "finished a stage of its restore");
                order
            }
            Err(ref e) if let Some(NothingMissing(summary)) = e.downcast_ref() => {
                RestoreOrder::NothingMissing { number, summary: summary.clone() }
            }
            Err(ref e)
                if !stage.holds_service()
                    && let Some(MissingPath { reason, .. }) = e.downcast_ref() =>
            {
                info!(%service, "its restore ends: {e:#}");
                RestoreOrder::Impossible { number, reason: reason.clone() }
            }
            Err(e) => {
                let reason = format!("{e:#}");
                warn!(%service, ?stage, "its restore can't continue: {reason}");
                let never_kept =
                    e.downcast_ref::<ChoiceNeeded>().is_some_and(|choice| choice.never_backed_up);
                let obstacle = obstacle_of(&e);
                if matches!(obstacle, Some(Obstacle::Choice | Obstacle::Damage)) {
                    retry_delay = DECISION_RETRY_DELAY;
                }
                RestoreOrder::Stalled { number, error: reason, never_kept, obstacle }
            }
        };

        // The attempt may have cleared the error that was recorded before it.
        let recorded = self.node.state().borrow().restores.get(service).map(|now| now.error.clone());
        let is_known = matches!(&order, RestoreOrder::Stalled { error: reason, .. } if Some(reason) == recorded.as_ref());
        if !is_known {
            self.propose_order(service, order).await;
        }

        if !is_done {
            tokio::time::sleep(retry_delay).await;
        }
    }

    /// Reports the waiting restores that have ended because their services have left home.yaml. Only the leader does.
    async fn record_dropped(&self, earlier: &State, now: &State) {
        for (service, restore) in &earlier.restores {
            let has_left =
                earlier.declared_service(service).is_some() && now.declared_service(service).is_none();
            let is_dropped =
                restore.stage.is_before_the_swap() && now.restore_since(earlier, service).is_none();
            if has_left && is_dropped && self.node.leadership().borrow().is_me {
                let part = earlier.typed_part(service, &restore.options);
                record_event(&self.node, RestoreEvent::Dropped { service: service.clone(), part }).await;
            }
        }
    }

    async fn propose_order(&self, service: &ServiceName, order: RestoreOrder) {
        let command = Command::Restore { service: service.clone(), order };
        match self.node.propose(command, within(PROPOSE_TIMEOUT)).await {
            Ok(Outcome::Refused(reason)) => {
                info!(%service, "the result of a stage of its restore is out of date: {reason}")
            }
            Ok(_) => {}
            // The stage is done again, and finds nothing left to do.
            Err(e) => warn!(%service, "can't record the progress of its restore: {e}"),
        }
    }
}

/// The restores on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Restores {
    pub node: Node,
    pub leader: Leader,
    pub paths: Paths,
    pub shared: SharedObserved,
    pub progress: RestoreProgress,
    /// `None` in tests that restore only files, and have no engine.
    pub containers: Option<Containers>,
}

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod database_tests;
#[cfg(test)]
mod folder_tests;
#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod part_tests;
#[cfg(test)]
mod search_tests;

#[cfg(test)]
mod tests;

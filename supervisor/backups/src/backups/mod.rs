//! Backups to places and friends. A service is backed up by the radiator where that disturbs least, and the home
//! itself by the leader. The crate `backup` decides from the home's state what is due; this module carries it out.

mod before_update;
mod changes;
mod cleanup;
mod commands;
mod database_copies;
mod due;
mod early_retry;
mod first_backups;
mod folder_copy;
mod holds;
mod host_folders;
mod job;
mod kept;
mod metered;
#[cfg(test)]
mod place_tests;
mod problems;
pub(crate) mod queue;
mod source;
mod spread;
mod stage;
mod test_restore;
mod turns;
mod wanted;

pub use before_update::back_up_before_update;
pub use changes::start_change;
pub(super) use commands::running;
pub use commands::{BackupRequest, handle_request, list, start_backups};
pub use holds::{HoldRequest, Holds};
pub(crate) use host_folders::own_folders_inside;
pub use problems::backup_statuses;
pub use test_restore::untested_problem;
pub(super) use wanted::{home_backup_radiator, retry_ms, subjects_at};

use due::ScheduleInputs;
use queue::BackupQueue;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_backup::schedule::JobKey;
use thermidor_friends::friends::spread_connection::challenge_file;
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_model::{NodeId, ServiceName};
use thermidor_radiator::container_specs::ContainerSpecs;
use thermidor_radiator::images::build_contexts::BuildContexts;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;
use thermidor_services::recipe::mail::MailConfig;
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tracing::Instrument as _;
use wanted::{backup_radiators, declared};

/// How often due backups are looked for.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(5);
/// A radiator that has been silent for longer backs nothing up. A daemon that restarts is silent for a moment.
const SILENCE_MAX_MS: u64 = 10_000;

/// Starts the workers that make and watch backups.
pub fn spawn_workers(workers: &Workers, backups: Backups, shared: SharedObserved) {
    workers.spawn(BackupScheduler::new(backups.clone()));
    workers.spawn(early_retry::EarlyRetryProber::new(backups.clone()));
    workers.spawn(first_backups::FirstBackupMonitor::new(backups.node, shared));
}

/// Starts the backup tasks that are due on this radiator.
struct BackupScheduler {
    backups: Backups,
    /// When the scheduler started.
    awake: u64,
    jobs: JoinSet<()>,
    /// The friends at the time of the last cleanup. `None` if a job has ended since.
    tidied: Option<BTreeSet<HomeName>>,
}

impl BackupScheduler {
    pub fn new(backups: Backups) -> Self {
        Self { backups, awake: unix_ms(), jobs: JoinSet::new(), tidied: None }
    }
}

impl Worker for BackupScheduler {
    fn name(&self) -> &'static str {
        "backup-schedule"
    }

    fn interval(&self) -> Option<Duration> {
        Some(SCHEDULE_INTERVAL)
    }

    async fn start(&mut self) {
        let data = &self.backups.paths.data;
        if let Err(e) = stage::remove_leftovers(data) {
            tracing::warn!("can't unmount what an earlier backup has left: {e:#}");
        }
        folder_copy::remove_leftovers(data).await;
        self.awake = unix_ms();
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let backups = &self.backups;
        test_restore::remove_leftovers(backups).await;
        while self.jobs.try_join_next().is_some() {
            self.tidied = None;
        }
        let state = backups.node.state().borrow();
        cleanup::delete_orphans(&backups.queue, &backups.paths, &state, &mut self.tidied);

        // The other radiators are asked what they are running only if a scheduled task is due.
        let gone = backups.gone(&state).await;
        let mut left_out = BTreeSet::new();
        if backups.due_runs(&gone, &left_out, self.awake).1.iter().any(|run| !run.is_requested()) {
            let unasked = gone.iter().copied().chain([backups.node.id()]).collect::<BTreeSet<_>>();
            left_out = running(&backups.node, &state, &unasked).await;
            for subject in wanted::not_yet_run(&state, &backups.leader, false).await {
                let targets = state.friends_and_places().cloned().chain([HomeName::spread()]);
                left_out.extend(targets.map(|at| (subject.clone(), at)));
            }
        }

        let (state, runs) = backups.due_runs(&gone, &left_out, self.awake);
        for run in runs {
            let backups = backups.clone();
            let state = state.clone();
            let job = job::BackupJob::begin(&backups.queue, &state, run);
            self.jobs.spawn(async move { job.run(&backups, &state).await }.in_current_span());
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
        () = self.backups.queue.wake.notified() => {}
        Some(_) = self.jobs.join_next() => self.tidied = None,
        }
        Ok(())
    }
}

/// A function that returns the configuration of a mail service.
pub type MailConfigOf = dyn Fn(&State, &ServiceName, &MailSpec) -> anyhow::Result<MailConfig> + Send + Sync;

/// The backups that this radiator makes. Cheap to clone.
#[derive(Clone)]
pub struct Backups {
    pub node: Node,
    pub leader: Leader,
    pub paths: Paths,
    pub queue: BackupQueue,
    /// Notified when a friend has refused this home, so that the friend is asked why.
    pub refused: Arc<Notify>,
    /// The engine in which test restores run.
    pub engine: Engine,
    pub specs: ContainerSpecs,
    pub mail_config: Arc<MailConfigOf>,
    pub build_contexts: BuildContexts,
    pub holds: Holds,
}

impl Backups {
    /// Returns the radiators that have been silent for long, according to the leader: on an idle volume a dead
    /// radiator stays in sync until the next write. The leader is asked only if this radiator is a later choice for
    /// some service.
    async fn gone(&self, state: &State) -> BTreeSet<NodeId> {
        let me = self.node.id();
        let is_second = |(service, _): (&ServiceName, _)| {
            let candidates = backup_radiators(state, service);
            candidates.first() != Some(&me) && candidates.contains(&me)
        };
        if !declared(state).any(is_second) {
            return BTreeSet::new();
        }

        match self.leader.query_view().await {
            Some(view) => {
                state.members.keys().copied().filter(|n| view.silence_ms(*n) > SILENCE_MAX_MS).collect()
            }
            // Without a leader no backup could be recorded either.
            None => BTreeSet::new(),
        }
    }

    /// Returns the home's state, and the tasks to begin now.
    fn due_runs(
        &self,
        gone: &BTreeSet<NodeId>,
        left_out: &BTreeSet<JobKey>,
        awake: u64,
    ) -> (Arc<State>, Vec<due::Run>) {
        let leader = self.node.leadership().borrow().leader;
        // The queue is locked first, so that a task which it no longer has is in the state.
        let queue = self.queue.lock();
        let state = self.node.state().borrow();

        let me = self.node.id();
        let now = unix_ms();
        let instant = Instant::now();
        let runs =
            ScheduleInputs { state: &state, queue: &queue, me, leader, gone, left_out, awake, now, instant }
                .runs();
        (state, runs)
    }
}

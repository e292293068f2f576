//! This radiator's part of one job. It runs as many sandboxes as it takes to make the wanted heat, and accounts for
//! the processor time and energy that they use.

use crate::access::Refused;
use crate::lane::{self, Room};
use crate::lending;
use crate::sandbox::{SandboxEnd, TakenJob};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::jobs::{JobNews, JobsRequest};
use thermidor_heat::shared::LaneShare;
use thermidor_model::energy::Computing;
use tokio::task::JoinSet;
use tracing::{Instrument as _, debug, warn};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const TERMS_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// After so long without a report, the server has given the tasks to others.
const REPORT_TIMEOUT: Duration = Duration::from_secs(45);

/// How long paused tasks are kept while the room wants no heat. The shorter limit holds while another radiator would
/// run them.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);
const PAUSE_MAX_IF_WANTED: Duration = Duration::from_secs(600);

/// A friend's tasks count as idle if they use less than this share of their quota, or of one core if that is less. The
/// job is given up here after `IDLE_TIMEOUT` of that.
const IDLE_SHARE: f64 = 0.1;
const IDLE_TIMEOUT: Duration = Duration::from_secs(1800);

/// This radiator's work on one job.
pub struct JobRun {
    job: Arc<TakenJob>,
    room: Room,
    news: JobNews,
    sandboxes: JoinSet<(u64, anyhow::Result<SandboxEnd>)>,
    /// The numbers of the running sandboxes.
    running: BTreeSet<u64>,
    /// The unreported crashes: the task of each, and whether it lacked memory.
    crashes: Vec<(u32, bool)>,
    has_worked: bool,
    /// The lane's processor time when it was last counted.
    cpu_ns: Option<u64>,
    unreported: Computing,
}

/// Watches whether a friend's tasks still compute.
struct IdleWatch {
    checked: Instant,
    /// The lane's processor time at the last check.
    checked_ns: u64,
    /// When the tasks were last seen to compute, or to be paused.
    computed: Instant,
}

impl IdleWatch {
    /// Fails if the tasks have been idle for too long.
    fn check(&mut self, share: &LaneShare, cpu_ns: u64) -> anyhow::Result<()> {
        let used = cpu_ns.abs_diff(self.checked_ns) as f64 / self.checked.elapsed().as_nanos() as f64;
        if share.is_paused() || used > IDLE_SHARE * share.cores.min(1.0) {
            self.computed = Instant::now();
        }
        anyhow::ensure!(
            self.computed.elapsed() < IDLE_TIMEOUT,
            "its tasks have not computed for half an hour"
        );

        self.checked = Instant::now();
        self.checked_ns = cpu_ns;
        Ok(())
    }
}

/// Returns how many sandboxes a lane should have. It gets one more as soon as a quarter of a sandbox's cores is wanted.
fn wanted_sandboxes(share: &LaneShare, cpus: f64) -> u64 {
    if share.is_paused() { 0 } else { (share.room_cores / cpus.max(0.1) + 0.75).max(1.0) as u64 }
}

impl JobRun {
    pub fn new(job: TakenJob, room: Room) -> Self {
        Self {
            news: JobNews { waiting: job.offer.waiting, is_wanted_elsewhere: false },
            sandboxes: JoinSet::new(),
            running: BTreeSet::new(),
            crashes: Vec::new(),
            has_worked: false,
            cpu_ns: None,
            unreported: Computing::default(),
            job: Arc::new(job),
            room,
        }
    }

    /// Runs until no sandbox is left, and returns whether any has begun a task.
    pub async fn run(mut self) -> anyhow::Result<bool> {
        self.job.parts.heat.lock().lanes[self.job.lane as usize].is_busy = true;
        let mut ran = self.keep_busy().await;

        self.sandboxes.shutdown().await;
        for number in std::mem::take(&mut self.running) {
            let ended = self.job.parts.engine.end_sandbox(lane::name(self.job.lane), number).await;
            ran = ran.and(ended.map(drop).map_err(Into::into));
        }
        self.job.parts.heat.lock().lanes[self.job.lane as usize].is_busy = false;

        self.count_usage();
        if let Err(error) = self.report().await {
            debug!("can't report the last of job {}: {error:#}", self.job.offer.job);
        }
        ran?;
        Ok(self.has_worked)
    }

    async fn keep_busy(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut last_response = began;
        let mut last_request = began;
        let mut heated = began;
        let mut idle_watch = IdleWatch { checked: began, checked_ns: 0, computed: began };

        // Each turn starts at most one sandbox, so the turn's number also serves as the sandbox's.
        for number in 0.. {
            let share = self.count_usage();
            if !share.is_paused() {
                heated = Instant::now();
            }
            let pause_max = if self.news.is_wanted_elsewhere { PAUSE_MAX_IF_WANTED } else { PAUSE_MAX };
            let is_on = lane::is_on(&self.job.parts, &self.job.parts.node.state().borrow());
            if share.is_forbidden
                || !is_on
                || heated.elapsed() > pause_max
                || last_response.elapsed() > REPORT_TIMEOUT
            {
                break;
            }

            let wanted =
                wanted_sandboxes(&share, self.job.offer.cpus).min(self.room.tasks_that_fit(&self.job.offer));
            if (self.running.len() as u64) < wanted && self.news.waiting > 0 {
                self.news.waiting -= 1;
                self.start(number);
            } else if self.running.is_empty() {
                break;
            }

            if let Ok(Some(ended)) = tokio::time::timeout(POLL_INTERVAL, self.sandboxes.join_next()).await {
                let (number, ended) = ended?;
                self.record_end(number, ended)?;
            }

            // A crash is reported at once, unless the last report has failed.
            if last_request.elapsed() > REPORT_INTERVAL
                || (!self.crashes.is_empty() && last_response >= last_request)
            {
                last_request = Instant::now();
                match self.report().await {
                    Ok(()) => last_response = Instant::now(),
                    Err(error) if error.downcast_ref::<Refused>().is_some() => return Err(error),
                    Err(error) => debug!("can't report on job {}: {error:#}", self.job.offer.job),
                }
            }

            if let Some(friend) = &self.job.owner.0
                && idle_watch.checked.elapsed() > TERMS_CHECK_INTERVAL
            {
                idle_watch.check(&share, self.cpu_ns.unwrap_or(0))?;
                let state = self.job.parts.node.state().borrow();
                let friends = lending::friends_in_turn(&self.job.parts, &state).await;
                if friends.iter().all(|(name, _)| name != friend) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Takes in the end of a sandbox. Fails if the last one has failed for another reason than a refusal.
    fn record_end(&mut self, number: u64, ended: anyhow::Result<SandboxEnd>) -> anyhow::Result<()> {
        self.running.remove(&number);
        match ended {
            Ok(end) => {
                self.has_worked |= end.has_worked;
                self.crashes.extend(end.crash);
            }
            Err(error) if error.downcast_ref::<Refused>().is_some() => self.news.waiting = 0,
            Err(error) if self.running.is_empty() => return Err(error),
            Err(error) => {
                warn!("can't run another task of job {}: {error:#}", self.job.offer.job);
                self.news.waiting = 0;
            }
        }
        Ok(())
    }

    fn start(&mut self, number: u64) {
        let job = self.job.clone();
        self.running.insert(number);
        self.sandboxes.spawn(async move { (number, job.run_sandbox(number).await) }.in_current_span());
    }

    /// Counts what was used since the last time, and returns the lane's share.
    fn count_usage(&mut self) -> LaneShare {
        let share = self.job.parts.heat.lock().lanes[self.job.lane as usize].clone();
        let Some(cpu_ns) = share.group.as_ref().and_then(|group| group.cpu_ns().ok()) else { return share };
        let core_s = cpu_ns.saturating_sub(self.cpu_ns.replace(cpu_ns).unwrap_or(cpu_ns)) as f64 / 1e9;
        let used = Computing { wh: core_s * share.core_w / 3600.0, core_s };

        self.unreported += used;
        if let Some(friend) = &self.job.owner.0
            && let Some(account) = self.job.parts.heat.lock().energy.with_friend(friend)
        {
            account.given += used;
        }
        share
    }

    async fn report(&mut self) -> anyhow::Result<()> {
        let is_paused = self.job.parts.heat.lock().lanes[self.job.lane as usize].is_paused();
        let job = self.job.offer.job;
        let worker = self.job.worker.clone();
        let crashes = self.crashes.clone();
        let spent = JobsRequest::Spent { job, worker, energy: self.unreported, is_paused, crashes };
        self.news = self.job.owner.request(&self.job.parts.node, &spent).await?;

        self.unreported = Computing::default();
        self.crashes = Vec::new();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_has_as_many_sandboxes_as_the_wanted_heat_has_cores() {
        let wanted = |cores, room_cores, cpus| {
            wanted_sandboxes(&LaneShare { cores, room_cores, ..LaneShare::default() }, cpus)
        };
        assert_eq!(
            [wanted(0.02, 4.0, 1.0), wanted(0.1, 0.1, 1.0), wanted(0.25, 1.3, 1.0), wanted(1.0, 4.0, 2.0)],
            [0, 1, 2, 2]
        );
    }
}

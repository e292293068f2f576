//! This radiator's part of one job: as many sandboxes as the wanted heat has cores, and the account of what they use.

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

const LOOK_EVERY: Duration = Duration::from_millis(250);
const REPORT_EVERY: Duration = Duration::from_secs(5);
const CHECK_TERMS_EVERY: Duration = Duration::from_secs(30);

/// The server has given the tasks to others by then.
const UNHEARD_MAX: Duration = Duration::from_secs(45);

/// How long tasks are kept in a warm room: at most, and while another radiator would run them.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);
const PAUSE_MAX_IF_WANTED: Duration = Duration::from_secs(600);

/// A friend's tasks make no heat if they use less than this share of their quota, or of a core, for so long.
const IDLE_SHARE: f64 = 0.1;
const IDLE_MAX: Duration = Duration::from_secs(1800);

pub struct JobRun {
    job: Arc<TakenJob>,
    room: Room,
    news: JobNews,
    sandboxes: JoinSet<(u64, anyhow::Result<SandboxEnd>)>,
    /// Their numbers.
    running: BTreeSet<u64>,
    crashes: Vec<(u32, bool)>,
    has_worked: bool,
    /// The lane's processor time when it was last counted, ns.
    cpu_ns: Option<u64>,
    unreported: Computing,
}

/// How many sandboxes a lane should have. It has one more as soon as a quarter of that one's cores is wanted.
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

    /// Returns once no sandbox is left, with whether one has begun a task.
    pub async fn run(mut self) -> anyhow::Result<bool> {
        self.job.parts.heat.lock().lanes[self.job.lane as usize].is_busy = true;
        let mut ran = self.keep_busy().await;
        self.sandboxes.shutdown().await;
        for number in std::mem::take(&mut self.running) {
            let ended = self.job.parts.engine.end_sandbox(lane::name(self.job.lane), number).await;
            ran = ran.and(ended.map(drop).map_err(Into::into));
        }
        self.job.parts.heat.lock().lanes[self.job.lane as usize].is_busy = false;
        self.count();
        if let Err(why) = self.report().await {
            debug!("can't report the last of job {}: {why:#}", self.job.offer.job);
        }
        ran.map(|()| self.has_worked)
    }

    async fn keep_busy(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut heard = began;
        let mut asked = began;
        let mut checked = began;
        let mut heated = began;
        let mut computed = began;
        let mut checked_ns = 0;
        for number in 0.. {
            let share = self.count();
            if !share.is_paused() {
                heated = Instant::now();
            }
            let pause_max = if self.news.is_wanted_elsewhere { PAUSE_MAX_IF_WANTED } else { PAUSE_MAX };
            let is_on = lane::is_on(&self.job.parts, &self.job.parts.node.state().borrow());
            if share.is_forbidden || !is_on || heated.elapsed() > pause_max || heard.elapsed() > UNHEARD_MAX {
                break;
            }
            let wanted =
                wanted_sandboxes(&share, self.job.offer.cpus).min(self.room.tasks_of(&self.job.offer));
            if (self.running.len() as u64) < wanted && self.news.waiting > 0 {
                self.news.waiting -= 1;
                self.start(number);
            } else if self.running.is_empty() {
                break;
            }
            if let Ok(Some(ended)) = tokio::time::timeout(LOOK_EVERY, self.sandboxes.join_next()).await {
                let (number, ended) = ended?;
                self.running.remove(&number);
                match ended {
                    Ok(end) => {
                        self.has_worked |= end.has_worked;
                        self.crashes.extend(end.crash);
                    }
                    Err(why) if why.downcast_ref::<Refused>().is_some() => self.news.waiting = 0,
                    Err(why) if self.running.is_empty() => return Err(why),
                    Err(why) => {
                        warn!("can't run another task of job {}: {why:#}", self.job.offer.job);
                        self.news.waiting = 0;
                    }
                }
            }
            if asked.elapsed() > REPORT_EVERY || (!self.crashes.is_empty() && heard >= asked) {
                asked = Instant::now();
                match self.report().await {
                    Ok(()) => heard = Instant::now(),
                    Err(why) if why.downcast_ref::<Refused>().is_some() => return Err(why),
                    Err(why) => debug!("can't report on job {}: {why:#}", self.job.offer.job),
                }
            }
            if let Some(friend) = self.job.owner.0.as_ref().filter(|_| checked.elapsed() > CHECK_TERMS_EVERY)
            {
                let cpu_ns = self.cpu_ns.unwrap_or(0);
                let used = cpu_ns.abs_diff(checked_ns) as f64 / checked.elapsed().as_nanos() as f64;
                if share.is_paused() || used > IDLE_SHARE * share.cores.min(1.0) {
                    computed = Instant::now();
                }
                anyhow::ensure!(
                    computed.elapsed() < IDLE_MAX,
                    "its tasks have not computed for half an hour"
                );
                (checked, checked_ns) = (Instant::now(), cpu_ns);
                let state = self.job.parts.node.state().borrow();
                let friends = lending::friends_in_turn(&self.job.parts, &state).await;
                if friends.iter().all(|(name, _)| name != friend) {
                    break;
                }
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
    fn count(&mut self) -> LaneShare {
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
        let (job, worker, crashes) = (self.job.offer.job, self.job.worker.clone(), self.crashes.clone());
        let spent = JobsRequest::Spent { job, worker, energy: self.unreported, is_paused, crashes };
        self.news = self.job.owner.ask(&self.job.parts.node, &spent).await?;
        (self.unreported, self.crashes) = Default::default();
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

//! A *lane* runs jobs of one kind, one job at a time: the home's jobs that wait for heat to be wanted, friends' jobs,
//! or the home's jobs that run anyway. It asks for work while the thermostat gives it cores.

use crate::WorkParts;
use crate::access::{JobOwner, Refused, Unreached};
use crate::job_run::JobRun;
use crate::sandbox::TakenJob;
use crate::{image, lending, work_disk};
use anyhow::Context;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::jobs::{JobOffer, JobsRequest};
use thermidor_heat::shared::Lane;
use thermidor_host::disk_space::DiskSpace;
use thermidor_host::{durable_file, memory_cgroup};
use thermidor_model::name::HomeName;
use thermidor_model::spec::LendingTerms;
use thermidor_model::{Backoff, Problem, ProblemCode, State};
use thermidor_raft::StateWatch;
use thermidor_services::docker::sandbox::{LANES, OWN_MEMORY};
use thermidor_services::docker::total_memory;
use thermidor_worker::{Stopped, Worker};
use tracing::{debug, info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const FRIENDS_POLL_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// How long a friend is skipped after its job has failed twice, and how long it may be unreachable before that is a
/// problem.
const FRIEND_TIMEOUT: Duration = Duration::from_secs(1800);

/// An image stays for so long without work, because a room is soon cold again.
const IMAGE_TTL: Duration = Duration::from_secs(6 * 3600);

/// The present problems of each lane, by its name.
pub type LaneProblems = Arc<parking_lot::Mutex<BTreeMap<&'static str, Vec<Problem>>>>;

pub fn name(lane: Lane) -> &'static str {
    LANES[lane as usize]
}

/// How many bytes a job may use on this radiator.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    pub memory: u64,
    pub disk: u64,
}

impl Room {
    /// Returns how many tasks fit at once. An offer may be a stranger's, so nothing in it is trusted.
    pub fn tasks_that_fit(self, offer: &JobOffer) -> u64 {
        let disk = self.disk.saturating_sub(offer.image_bytes.saturating_mul(2));
        (self.memory / offer.memory_bytes.saturating_add(OWN_MEMORY)).min(disk / offer.disk_bytes.max(1))
    }
}

/// Asks for the jobs of one lane and runs them. A round lasts for as long as this radiator works on one job.
pub struct LaneRunner {
    parts: WorkParts,
    states: StateWatch,
    lane_problems: LaneProblems,
    next_round: NextRound,
    lane: Lane,
    folder: PathBuf,
    image: Option<PresentImage>,
    /// The friends whose job has failed: until when each is skipped, and why.
    failed: BTreeMap<HomeName, (Instant, String)>,
    /// The friends that can't be reached: since when, and why.
    unreached: BTreeMap<HomeName, (Instant, String)>,
}

struct PresentImage {
    job: (JobOwner, String),
    bytes: u64,
    used: Instant,
}

/// When a lane begins its next round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextRound {
    /// The last round has run tasks, so there may be more.
    AtOnce,
    AfterInterval,
    /// home.yaml declares no jobs for this lane.
    WhenStateChanges,
}

impl Worker for LaneRunner {
    // A lasting failure is a problem, which is logged only when it changes.
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        match self.lane {
            Lane::Home => "jobs-home",
            Lane::Friends => "jobs-friends",
            Lane::Anyway => "jobs-anyway",
        }
    }

    fn interval(&self) -> Option<Duration> {
        let interval = if self.lane == Lane::Friends { FRIENDS_POLL_INTERVAL } else { POLL_INTERVAL };
        (self.next_round == NextRound::AfterInterval).then_some(interval)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(RETRY_DELAY))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        let is_declared = state.spec().is_some_and(|home| match self.lane {
            Lane::Friends => !home.heating.lending.is_empty(),
            _ => home.jobs_service().is_some(),
        });
        let worked = self.run_next_job(&state, is_declared).await;
        self.report_problems(&state, worked.as_ref().err());

        let has_worked = worked.with_context(|| self.failure_text())?;
        self.next_round = if has_worked {
            NextRound::AtOnce
        } else if is_declared {
            NextRound::AfterInterval
        } else {
            NextRound::WhenStateChanges
        };
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        match self.next_round {
            NextRound::AtOnce => Ok(()),
            NextRound::AfterInterval => std::future::pending().await,
            NextRound::WhenStateChanges => Ok(self.states.changed().await?),
        }
    }
}

/// Whether this radiator is part of the home's work at all.
pub fn is_on(parts: &WorkParts, state: &State) -> bool {
    let member = state.members.get(&parts.node.id()).filter(|member| member.off.is_none());
    member.zip(state.spec()).is_some_and(|(member, home)| home.radiators.contains_key(&member.name))
        && state.superseded_by().is_none()
}

impl LaneRunner {
    pub fn new(parts: WorkParts, lane: Lane, lane_problems: LaneProblems) -> Self {
        Self {
            states: parts.node.state(),
            folder: parts.paths.data.join("jobs").join(name(lane)),
            parts,
            lane_problems,
            next_round: NextRound::AtOnce,
            lane,
            image: None,
            failed: BTreeMap::new(),
            unreached: BTreeMap::new(),
        }
    }

    fn failure_text(&self) -> String {
        let whose = if self.lane == Lane::Friends { "friends' jobs" } else { "jobs" };
        format!("can't run {whose}")
    }

    /// Publishes the problems of all lanes if those of this lane have changed.
    fn report_problems(&mut self, state: &State, error: Option<&anyhow::Error>) {
        let mut problems = Vec::new();
        if self.lane == Lane::Friends {
            problems.extend(lending::unfit_friends(state));
        }
        problems.extend(
            self.problems_with_friends(state).into_iter().map(|text| Problem::new(ProblemCode::Jobs, text)),
        );
        if let Some(error) = error {
            let problem = thermidor_api::CommandError::from(error).context(self.failure_text()).problem();
            problems.push(Problem {
                code: ProblemCode::Jobs,
                severity: ProblemCode::Jobs.severity(),
                ..problem
            });
        }

        // The lock is held to the end, so that no lane publishes an outdated list after another lane's newer one.
        let mut by_lane = self.lane_problems.lock();
        if by_lane.insert(name(self.lane), problems.clone()).unwrap_or_default() != problems {
            problems.iter().for_each(|problem| warn!("{problem}"));
            let of_all_lanes = by_lane.values().flatten().cloned().collect();
            self.parts.shared.lock().set_problems(ProblemCode::Jobs, of_all_lanes);
        }
    }

    fn problems_with_friends(&mut self, state: &State) -> Vec<String> {
        let is_lent =
            |friend: &HomeName| state.spec().is_some_and(|it| it.heating.lending.contains_key(friend));
        self.failed.retain(|friend, _| is_lent(friend));
        self.unreached.retain(|friend, _| is_lent(friend));
        let lasting = self.unreached.values().filter(|(since, _)| since.elapsed() > FRIEND_TIMEOUT);
        self.failed.values().chain(lasting).map(|(_, text)| text.clone()).collect()
    }

    /// Works on the next job that is offered, and returns whether any task has run.
    async fn run_next_job(&mut self, state: &State, is_declared: bool) -> anyhow::Result<bool> {
        if self.image.as_ref().is_none_or(|it| !is_declared || it.used.elapsed() > IMAGE_TTL) {
            self.clear().await?;
        }

        if is_declared && self.lane == Lane::Friends {
            if let Some(error) = memory_cgroup::why_unavailable() {
                anyhow::bail!("their tasks need a memory limit, but {error}");
            }
            lending::ensure_gvisor(&self.parts.engine).await?;
        }

        let is_paused = self.parts.heat.lock().lanes[self.lane as usize].is_paused();
        if !is_declared || is_paused || !is_on(&self.parts, state) {
            self.unreached.clear();
            self.failed.retain(|_, (until, _)| *until > Instant::now());
            return Ok(false);
        }

        let Some((owner, offer, room)) = self.next_job(state).await? else { return Ok(false) };
        let friend = owner.0.clone();
        let ran = self.run_job(owner, offer, room).await;
        match (ran, friend) {
            (Err(error), _) if error.downcast_ref::<Refused>().is_some() => Ok(false),
            (Err(error), Some(friend)) => {
                // The causes may be the friend's own text, which belongs in no notification.
                warn!("the job of {friend} has failed here: {error:#}");
                let delay = if self.failed.contains_key(&friend) { FRIEND_TIMEOUT } else { RETRY_DELAY };
                self.failed.insert(
                    friend.clone(),
                    (Instant::now() + delay, format!("can't run the job of {friend}: {error}")),
                );
                Ok(false)
            }
            (ran, friend) => {
                self.failed.retain(|name, _| Some(name) != friend.as_ref());
                ran
            }
        }
    }

    /// Fetches a job's image unless it is here, and runs the job. After a failure the image is fetched anew, because it
    /// may have been pruned.
    async fn run_job(&mut self, owner: JobOwner, mut offer: JobOffer, room: Room) -> anyhow::Result<bool> {
        let job = (owner.clone(), offer.id.clone());
        let bytes = match self.image.take().filter(|present| present.job == job) {
            Some(present) => present.bytes,
            None => {
                self.clear().await?;
                durable_file::make_dir(&self.folder)?;
                let bytes_max = room.disk.saturating_sub(offer.disk_bytes);
                let fetched =
                    image::fetch(&self.parts, name(self.lane), &self.folder, &owner, &offer, bytes_max);
                fetched.await.context("its image can't be taken")?
            }
        };
        offer.image_bytes = offer.image_bytes.max(bytes / 2);

        info!(owner = ?owner.0, "working on job {}", offer.job);
        let parts = self.parts.clone();
        let folder = self.folder.clone();
        let worker = parts.node.state().borrow().name_of(parts.node.id()).parse()?;
        let taken = TakenJob { parts, lane: self.lane, folder, owner, offer, worker };
        let has_worked = JobRun::new(taken, room).run().await?;
        self.image = Some(PresentImage { job, bytes, used: Instant::now() });
        Ok(has_worked)
    }

    /// Removes the image, and what an earlier daemon has left.
    async fn clear(&mut self) -> anyhow::Result<()> {
        self.image = None;
        if self.folder.exists() {
            self.parts.engine.clear_lane(name(self.lane)).await?;
            work_disk::remove_all(&self.folder)?;
        }
        Ok(())
    }

    /// Returns whom to ask for work, in order, and the room that the jobs of each may use.
    async fn owners_in_turn(&self, state: &State) -> anyhow::Result<Vec<(JobOwner, Room)>> {
        // An eighth of the disk is left free, so that it stays below the level at which the home warns.
        let space = DiskSpace::of(&self.parts.paths.data)?;
        let disk = space.free.saturating_sub((space.free + space.used) / 8);
        let here = Room { memory: total_memory() / 3, disk };
        if self.lane != Lane::Friends {
            return Ok(vec![(JobOwner(None), here)]);
        }

        let friends = lending::friends_in_turn(&self.parts, state).await.into_iter();
        let room = |it: LendingTerms| Room {
            memory: it.memory_bytes.min(here.memory),
            disk: it.disk_bytes.min(disk),
        };
        let is_skipped = |friend: &HomeName| self.failed.get(friend).is_some_and(|it| it.0 > Instant::now());
        Ok(friends
            .filter(|(friend, _)| !is_skipped(friend))
            .map(|(friend, terms)| (JobOwner(Some(friend)), room(terms)))
            .collect())
    }

    /// Returns the first offer that fits on this radiator.
    async fn next_job(&mut self, state: &State) -> anyhow::Result<Option<(JobOwner, JobOffer, Room)>> {
        for (owner, room) in self.owners_in_turn(state).await? {
            let anyway = self.lane == Lane::Anyway;
            let architecture = std::env::consts::ARCH.to_owned();
            let memory_bytes = room.memory.saturating_sub(OWN_MEMORY);
            let request = JobsRequest::Offer { anyway, architecture, memory_bytes, disk_bytes: room.disk };
            let response = owner.request::<Option<JobOffer>>(&self.parts.node, &request).await;

            if let Some(friend) = &owner.0 {
                let since = self.unreached.remove(friend).map_or_else(Instant::now, |(since, _)| since);
                if let Some(error) =
                    response.as_ref().err().and_then(|error| error.downcast_ref::<Unreached>())
                {
                    self.unreached
                        .insert(friend.clone(), (since, format!("can't ask {friend} for jobs: {error}")));
                }
                if !matches!(response, Ok(Some(_))) {
                    self.failed.remove(friend);
                }
            }

            match response {
                Ok(Some(offer)) if room.tasks_that_fit(&offer) > 0 => return Ok(Some((owner, offer, room))),
                Ok(_) => {}
                // An absent service of jobs is a problem of its own, and a friend need not have that service.
                Err(error) => debug!(owner = ?owner.0, "can't ask for work: {error:#}"),
            }
        }
        Ok(None)
    }
}

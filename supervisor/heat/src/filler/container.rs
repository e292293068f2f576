//! Runs a filler worker on this radiator: a container of BOINC or of another image, which works for its heat. It is
//! started when it is given cores, and removed when home.yaml no longer names it. Only BOINC's data is removed too.
//! BOINC ends by itself unless its lease file is renewed; any other container has to be stopped. Whatever needs the
//! container engine happens in the background.

use super::feedback::{Appetite, Consumer};
use super::usage::CpuUsage;
use super::wanted::Wanted;
use anyhow::Context as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_machine::filler_floors::{ENDS, SILENCE_TIMEOUT};
use thermidor_model::ServiceName;
use thermidor_radiator::Measured;
use thermidor_services::docker::{Cgroup, Engine, cgroup_of};
use thermidor_services::recipe::boinc::{self, BoincFolders};
use thermidor_services::recipe::worker::{self, Work};
use tokio::task::JoinHandle;

/// The quota of a paused worker, in cores.
const FLOOR: f64 = 0.02;

/// How long a pause lasts before the container ends. Tasks then lose their work since the last checkpoint.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a worker may use next to nothing of its quota before that is reported.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The least wait after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

const LOG_LINES: usize = 40;

const STOP_GRACE: Duration = Duration::from_secs(10);

/// BOINC runs as many tasks as its mean quota over about this time has cores. More would miss their deadlines.
const MEAN_WINDOW_S: f64 = 1800.0;

struct RunningWorker {
    work: Work,
    cgroup: Cgroup,
    cpu: CpuGroup,
    worked_at: Instant,
}

/// The result of work in the background.
enum WorkerJob {
    Started(Box<RunningWorker>),
    /// The log was read, and this is its last message.
    Read(Option<String>),
    EndedAtOnce,
    Stopped,
    Removed,
}

pub(super) struct FillerWorker {
    name: ServiceName,
    engine: Engine,
    folders: BoincFolders,
    /// Whether there may be files or a container.
    is_installed: bool,
    /// The work in the background, and when it began.
    job: Option<(JoinHandle<anyhow::Result<WorkerJob>>, Instant)>,
    running: Option<RunningWorker>,
    usage: CpuUsage,
    /// When the worker was last given cores. It is `None` while the worker should not run.
    wanted_at: Option<Instant>,
    next_job_at: Instant,
    has_lease: bool,
    /// Whether the container of an image may be running, also one of an earlier daemon.
    may_run: bool,
    /// The moving mean of BOINC's quota, and when it was last updated.
    mean_cores: (f64, Instant),
    error: Option<String>,
}

impl FillerWorker {
    pub fn new(engine: Engine, paths: &Paths, name: ServiceName) -> Self {
        let folders = worker::folders(paths, &name);
        Self {
            may_run: name != boinc::name() && folders.data.exists(),
            mean_cores: (1.0, Instant::now()),
            name,
            engine,
            is_installed: folders.data.exists(),
            folders,
            job: None,
            running: None,
            usage: CpuUsage::default(),
            wanted_at: None,
            next_job_at: Instant::now(),
            has_lease: false,
            error: None,
        }
    }

    fn is_boinc(&self) -> bool {
        self.name == boinc::name()
    }

    fn title(&self) -> &str {
        if self.is_boinc() { "BOINC" } else { self.name.as_str() }
    }

    /// Whether nothing is left of the worker.
    pub fn is_gone(&self) -> bool {
        !self.is_installed && self.job.is_none()
    }

    pub fn cpu(&self) -> Option<Duration> {
        self.running.as_ref()?.cgroup.cpu_ns().ok().map(Duration::from_nanos)
    }

    /// Returns the quota to which the worker is throttled if the daemon dies.
    pub fn floor(&self) -> Option<(PathBuf, f64)> {
        self.running
            .as_ref()
            .map(|running| (running.cpu.folder().to_owned(), if self.is_boinc() { FLOOR } else { ENDS }))
    }

    pub fn lease(&self) -> Option<PathBuf> {
        (self.has_lease && self.is_boinc()).then(|| self.folders.lease())
    }

    pub fn observe(&mut self, wanted: &Wanted<'_>, cores: f64, now: Instant) -> Consumer {
        let has_ended =
            |running: &mut RunningWorker| !running.cgroup.processes().is_ok_and(|pids| !pids.is_empty());
        if self.running.take_if(has_ended).is_some() {
            self.error = Some(self.has_ended_text());
            self.next_job_at = now + RETRY_DELAY;
        }

        self.usage.record(self.cpu(), now);
        if self.running.is_some() {
            return self.usage.consumer(FLOOR, cores);
        }

        let could_start = matches!(wanted.workers.get(&self.name), Some(Ok(_)))
            && self.may_begin_job(now)
            && self.error.is_none();
        let appetite = if could_start { Appetite::Unknown } else { Appetite::Sated };
        Consumer { floor: 0.0, most: cores, granted: 0.0, used: 0.0, appetite }
    }

    /// Starts, throttles, stops or removes the worker. `cores` is its quota, and `load_cores` what plain load has
    /// used.
    pub async fn follow(
        &mut self,
        wanted: &Wanted<'_>,
        cores: f64,
        load_cores: f64,
        now: Instant,
        errors: &mut Vec<String>,
    ) {
        self.finish_job(now).await;

        if cores > 2.0 * FLOOR {
            self.wanted_at = Some(now);
        }
        self.wanted_at.take_if(|at| now.duration_since(*at) > PAUSE_TIMEOUT || wanted.limit_w <= 0.0);

        let declared = wanted.workers.get(&self.name);
        let work = declared.and_then(|opened| opened.as_ref().ok());
        let result = match work {
            Some(work) if self.wanted_at.is_some() => {
                self.run(work, cores, is_crowded_out(wanted.measured, load_cores), now)
            }
            _ => self.stop(now),
        };
        if let Err(e) = result {
            errors.push(format!("can't control {}: {e}", self.title()));
        }

        match declared {
            Some(Err(reason)) => errors.push(format!("can't start {}: {reason}", self.title())),
            None if self.is_installed && self.may_begin_job(now) => {
                self.begin_job(remove(self.engine.clone(), self.name.clone(), self.folders.clone()), now);
            }
            // A start that was under way fails without its lease.
            Some(Ok(_)) if self.wanted_at.is_none() => self.error = None,
            _ => {}
        }
        errors.extend(self.error.clone());
    }

    fn run(&mut self, work: &Work, cores: f64, is_crowded_out: bool, now: Instant) -> std::io::Result<()> {
        // The next start replaces a container whose declaration has changed.
        if self.running.as_ref().is_some_and(|running| running.work != *work) {
            return self.stop(now);
        }

        self.is_installed = true;
        if let Some(running) = &mut self.running {
            let used = self.usage.consumer(FLOOR, cores).used;
            if is_crowded_out || used >= (self.usage.granted / 2.0).min(0.05) {
                running.worked_at = now;
                self.error = None;
            }
            // A CI runner is idle most of the time.
            let is_without_work =
                matches!(work, Work::Boinc(_)) && now.duration_since(running.worked_at) > IDLE_TIMEOUT;
            self.usage.granted = cores.max(FLOOR);
            // A worker whose quota can't be set gets no lease.
            running.cpu.idle_within(self.usage.granted)?;
            if is_without_work && self.error.is_none() && self.may_begin_job(now) {
                self.begin_job(read_log(self.engine.clone(), self.name.clone()), now);
            }
        } else if self.may_begin_job(now) {
            self.may_run = !self.is_boinc();
            let started = start(self.engine.clone(), self.folders.clone(), work.clone());
            let title = self.title().to_owned();
            self.begin_job(async move { started.await.with_context(|| format!("can't start {title}")) }, now);
        } else if self.job.is_none() {
            // A start that has failed may have left a container without a quota.
            return durable_file::remove_if_there(&self.folders.lease()).map(drop);
        }

        self.has_lease = true;
        if !self.is_boinc() {
            return Ok(());
        }

        let (mean, at) = self.mean_cores;
        self.mean_cores = (mean + (cores - mean) * ((now - at).as_secs_f64().min(20.0) / MEAN_WINDOW_S), now);
        self.folders.set_tasks(tasks_for(self.mean_cores.0))?;
        self.folders.renew(SILENCE_TIMEOUT)
    }

    /// Stops an image's container. BOINC's container ends by itself once its lease is removed.
    fn stop(&mut self, now: Instant) -> std::io::Result<()> {
        if self.may_run && self.may_begin_job(now) {
            let engine = self.engine.clone();
            let name = self.name.clone();
            let stopped = async move {
                engine.stop_filler(&name, STOP_GRACE).await.with_context(|| format!("can't stop {name}"))
            };
            self.begin_job(async { stopped.await.map(|()| WorkerJob::Stopped) }, now);
        }

        if self.has_lease {
            durable_file::remove_if_there(&self.folders.lease())?;
            self.has_lease = false;
            self.error = None;
        }

        let Some(running) = self.running.take() else { return Ok(()) };
        running.cpu.idle_within(FLOOR)
    }

    fn has_ended_text(&self) -> String {
        let logs = format!(": `docker logs {}` may say why", self.engine.filler_container(&self.name));
        format!(
            "{} has ended by itself, and is started again{}",
            self.title(),
            if self.is_boinc() { "" } else { &logs }
        )
    }

    fn may_begin_job(&self, now: Instant) -> bool {
        self.job.is_none() && now >= self.next_job_at
    }

    fn begin_job(
        &mut self,
        job: impl Future<Output = anyhow::Result<WorkerJob>> + Send + 'static,
        now: Instant,
    ) {
        self.job = Some((thermidor_worker::spawn(job), now));
    }

    async fn finish_job(&mut self, now: Instant) {
        let Some((job, began)) = self.job.take_if(|(job, _)| job.is_finished()) else { return };
        self.error = None;
        match job.await.unwrap_or_else(|e| Err(e.into())) {
            Ok(WorkerJob::Started(running)) => self.running = Some(*running),
            Ok(WorkerJob::Read(message)) => {
                let message =
                    message.map(|message| format!("; its last message: {message}")).unwrap_or_default();
                self.error = Some(format!("BOINC gets no work from its project{message}"));
            }
            Ok(WorkerJob::EndedAtOnce) => {
                self.error = Some(self.has_ended_text());
                self.next_job_at = now + RETRY_DELAY;
            }
            Ok(WorkerJob::Stopped) => self.may_run = false,
            Ok(WorkerJob::Removed) => self.is_installed = false,
            Err(e) => {
                self.error = Some(format!("{e:#}"));
                // A slow failure waits longer, because a build begins again at each attempt.
                self.next_job_at = now + RETRY_DELAY.max(4 * now.duration_since(began));
            }
        }
    }
}

/// Each task gets at least about half a core.
fn tasks_for(mean_cores: f64) -> u32 {
    (mean_cores + 0.75).max(1.0) as u32
}

/// Whether other work leaves a worker next to nothing. Plain load does not count: it yields to a worker, and fills
/// the machine when the worker is idle.
fn is_crowded_out(measured: &Measured, load_cores: f64) -> bool {
    measured.busy_cores - load_cores > 0.9 * f64::from(measured.cores)
}

async fn start(engine: Engine, folders: BoincFolders, work: Work) -> anyhow::Result<WorkerJob> {
    let plan = work.prepare(&folders)?;
    engine.ensure_image(&plan.image).await?;
    let Some(pid) = engine.start_filler(&plan).await? else { return Ok(WorkerJob::EndedAtOnce) };
    let cgroup = cgroup_of(pid)?;
    let cpu = CpuGroup::of_container(cgroup.folder());
    cpu.idle_within(FLOOR)?;
    Ok(WorkerJob::Started(Box::new(RunningWorker { work, cgroup, cpu, worked_at: Instant::now() })))
}

async fn read_log(engine: Engine, name: ServiceName) -> anyhow::Result<WorkerJob> {
    let log = engine.filler_logs(&name, LOG_LINES).await;
    Ok(WorkerJob::Read(boinc::last_project_message(&log.context("BOINC gets no work from its project")?)))
}

async fn remove(engine: Engine, name: ServiceName, folders: BoincFolders) -> anyhow::Result<WorkerJob> {
    engine.remove_filler(&name).await.with_context(|| format!("can't remove {name}"))?;
    // The data of an image other than BOINC stays: it may be a registration or a key, and the image's entry may only
    // have been renamed or commented out.
    if name != boinc::name() && std::fs::read_dir(&folders.data).is_ok_and(|mut files| files.next().is_some())
    {
        return Ok(WorkerJob::Removed);
    }

    let removed = tokio::task::spawn_blocking(move || folders.remove()).await?;
    removed.with_context(|| format!("can't remove the files of {name}"))?;
    Ok(WorkerJob::Removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boinc_starts_only_the_tasks_that_its_quota_can_finish() {
        assert_eq!([0.0, 0.5, 1.2, 1.3, 3.9, 4.0].map(tasks_for), [1, 1, 1, 2, 4, 4]);
    }

    #[test]
    fn plain_load_does_not_hide_that_it_has_no_work() {
        let busy = Measured { busy_cores: 4.0, cores: 4, ..Measured::default() };
        assert!(is_crowded_out(&busy, 0.0) && !is_crowded_out(&busy, 3.9));
    }
}

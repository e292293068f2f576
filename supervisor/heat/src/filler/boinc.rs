//! This radiator's BOINC: started when it is given cores, kept alive by its lease, and removed with its data when
//! home.yaml no longer names it. What needs the container engine happens in the background.

use super::feedback::{Appetite, Consumer};
use super::usage::CpuUsage;
use super::wanted::Wanted;
use anyhow::Context as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use thermidor_machine::filler_floors::SILENCE_MAX;
use thermidor_radiator::Measured;
use thermidor_services::docker::{Cgroup, Engine, cgroup_of};
use thermidor_services::recipe::boinc::{self, BoincAccount, BoincFolders};
use tokio::task::JoinHandle;

/// The quota of a pause, cores.
const FLOOR: f64 = 0.02;

/// How long a pause lasts before the container ends. Tasks then lose their work since the last checkpoint.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// How long it may use next to nothing of its quota before that is reported.
const WITHOUT_WORK_MAX: Duration = Duration::from_secs(300);

/// The least wait after a failure.
const AGAIN: Duration = Duration::from_secs(30);

const LOG_LINES: usize = 40;

struct RunningBoinc {
    account: BoincAccount,
    cgroup: Cgroup,
    cpu: CpuGroup,
    worked_at: Instant,
}

/// The result of work in the background.
enum BoincJob {
    Started(RunningBoinc),
    /// The project's last words.
    Read(Option<String>),
    Removed,
}

pub(super) struct Boinc {
    engine: Engine,
    folders: BoincFolders,
    /// Whether there may be files or a container.
    is_installed: bool,
    job: Option<(JoinHandle<anyhow::Result<BoincJob>>, Instant)>,
    running: Option<RunningBoinc>,
    usage: CpuUsage,
    wanted_at: Option<Instant>,
    next_job_at: Instant,
    has_lease: bool,
    trouble: Option<String>,
}

impl Boinc {
    pub fn new(engine: Engine, paths: &Paths) -> Self {
        let folders = BoincFolders { data: paths.data.join("boinc"), config: paths.run.join("boinc") };
        Self {
            engine,
            is_installed: folders.data.exists(),
            folders,
            job: None,
            running: None,
            usage: CpuUsage::default(),
            wanted_at: None,
            next_job_at: Instant::now(),
            has_lease: false,
            trouble: None,
        }
    }

    pub fn cpu(&self) -> Option<Duration> {
        self.running.as_ref()?.cgroup.cpu_ns().ok().map(Duration::from_nanos)
    }

    /// What it is throttled to if the daemon dies.
    pub fn floor(&self) -> Option<(PathBuf, f64)> {
        self.running.as_ref().map(|running| (running.cpu.folder().to_owned(), FLOOR))
    }

    pub fn lease(&self) -> Option<PathBuf> {
        self.has_lease.then(|| self.folders.lease())
    }

    pub fn observe(&mut self, wanted: &Wanted<'_>, cores: f64, now: Instant) -> Consumer {
        let has_ended =
            |running: &mut RunningBoinc| !running.cgroup.processes().is_ok_and(|pids| !pids.is_empty());
        if self.running.take_if(has_ended).is_some() {
            self.trouble = Some("BOINC has ended by itself, and is started again".into());
            self.next_job_at = now + AGAIN;
        }
        self.usage.note(self.cpu(), now);
        if self.running.is_some() {
            return self.usage.consumer(FLOOR, cores);
        }
        let could_start =
            matches!(wanted.boinc, Some(Ok(_))) && self.may_begin_job(now) && self.trouble.is_none();
        let appetite = if could_start { Appetite::Unknown } else { Appetite::Sated };
        Consumer { floor: 0.0, most: cores, granted: 0.0, used: 0.0, appetite }
    }

    /// `cores` is its quota, and `load_cores` what plain load has used.
    pub async fn follow(
        &mut self,
        wanted: &Wanted<'_>,
        cores: f64,
        load_cores: f64,
        now: Instant,
        troubles: &mut Vec<String>,
    ) {
        self.finish_job(now).await;
        if cores > 2.0 * FLOOR {
            self.wanted_at = Some(now);
        }
        self.wanted_at.take_if(|at| now.duration_since(*at) > PAUSE_MAX || wanted.limit_w <= 0.0);
        let account = wanted.boinc.as_ref().and_then(|opened| opened.as_ref().ok());
        let kept = match account.filter(|_| self.wanted_at.is_some()) {
            Some(account) => self.run(account, cores, is_crowded_out(wanted.measured, load_cores), now),
            None => self.stop(),
        };
        troubles.extend(kept.err().map(|e| format!("can't control BOINC: {e}")));
        match &wanted.boinc {
            Some(Err(why)) => troubles.push(format!("can't start BOINC: {why}")),
            None if self.is_installed && self.may_begin_job(now) => {
                self.begin_job(remove(self.engine.clone(), self.folders.clone()), now);
            }
            // A start that was under way fails without its lease.
            Some(Ok(_)) if self.wanted_at.is_none() => self.trouble = None,
            _ => {}
        }
        troubles.extend(self.trouble.clone());
    }

    fn run(
        &mut self,
        account: &BoincAccount,
        cores: f64,
        is_crowded_out: bool,
        now: Instant,
    ) -> std::io::Result<()> {
        // The next start replaces its container.
        if self.running.as_ref().is_some_and(|running| running.account != *account) {
            return self.stop();
        }
        self.is_installed = true;
        if let Some(running) = &mut self.running {
            let used = self.usage.consumer(FLOOR, cores).used;
            if is_crowded_out || used >= (self.usage.granted / 2.0).min(0.05) {
                running.worked_at = now;
                self.trouble = None;
            }
            let is_without_work = now.duration_since(running.worked_at) > WITHOUT_WORK_MAX;
            self.usage.granted = cores.max(FLOOR);
            // Without its quota it gets no lease.
            running.cpu.idle_within(self.usage.granted)?;
            if is_without_work && self.trouble.is_none() && self.may_begin_job(now) {
                self.begin_job(read_log(self.engine.clone()), now);
            }
        } else if self.may_begin_job(now) {
            self.begin_job(start(self.engine.clone(), self.folders.clone(), account.clone()), now);
        } else if self.job.is_none() {
            // A start that has failed may have left a container without a quota.
            return durable_file::remove_if_there(&self.folders.lease()).map(drop);
        }
        self.has_lease = true;
        self.folders.renew(SILENCE_MAX)
    }

    /// The container ends without its lease, and the engine then removes it.
    fn stop(&mut self) -> std::io::Result<()> {
        if self.has_lease {
            durable_file::remove_if_there(&self.folders.lease())?;
            (self.has_lease, self.trouble) = (false, None);
        }
        self.running.take().map_or(Ok(()), |running| running.cpu.idle_within(FLOOR))
    }

    fn may_begin_job(&self, now: Instant) -> bool {
        self.job.is_none() && now >= self.next_job_at
    }

    fn begin_job(
        &mut self,
        job: impl Future<Output = anyhow::Result<BoincJob>> + Send + 'static,
        now: Instant,
    ) {
        self.job = Some((tokio::spawn(job), now));
    }

    async fn finish_job(&mut self, now: Instant) {
        let Some((job, began)) = self.job.take_if(|(job, _)| job.is_finished()) else { return };
        self.trouble = None;
        match job.await.unwrap_or_else(|e| Err(e.into())) {
            Ok(BoincJob::Started(running)) => self.running = Some(running),
            Ok(BoincJob::Read(None)) => self.trouble = Some("BOINC gets no work from its project".into()),
            Ok(BoincJob::Read(Some(words))) => {
                self.trouble =
                    Some(format!("BOINC gets no work from its project; its last message: {words}"));
            }
            Ok(BoincJob::Removed) => self.is_installed = false,
            Err(e) => {
                self.trouble = Some(format!("{e:#}"));
                // A build begins again each time.
                self.next_job_at = now + AGAIN.max(4 * now.duration_since(began));
            }
        }
    }
}

/// Whether other work leaves it next to nothing. Plain load yields to it, and fills the machine when it has no work.
fn is_crowded_out(measured: &Measured, load_cores: f64) -> bool {
    measured.busy_cores - load_cores > 0.9 * f64::from(measured.cores)
}

async fn start(engine: Engine, folders: BoincFolders, account: BoincAccount) -> anyhow::Result<BoincJob> {
    let started = async {
        folders.prepare(&account)?;
        let plan = folders.plan();
        engine.ensure_image(&plan.image).await?;
        let pid = engine.start_filler(&plan).await?.context("its container ended at once")?;
        let cgroup = cgroup_of(pid)?;
        let cpu = CpuGroup::of_container(cgroup.folder());
        cpu.idle_within(FLOOR)?;
        anyhow::Ok((cgroup, cpu))
    };
    let (cgroup, cpu) = started.await.context("can't start BOINC")?;
    Ok(BoincJob::Started(RunningBoinc { account, cgroup, cpu, worked_at: Instant::now() }))
}

async fn read_log(engine: Engine) -> anyhow::Result<BoincJob> {
    let log = engine.filler_logs(&boinc::name(), LOG_LINES).await;
    Ok(BoincJob::Read(boinc::last_words(&log.context("BOINC gets no work from its project")?)))
}

async fn remove(engine: Engine, folders: BoincFolders) -> anyhow::Result<BoincJob> {
    engine.remove_filler(&boinc::name()).await.context("can't remove BOINC")?;
    tokio::task::spawn_blocking(move || folders.remove()).await?.context("can't remove BOINC's files")?;
    Ok(BoincJob::Removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_load_does_not_hide_that_it_has_no_work() {
        let busy = Measured { busy_cores: 4.0, cores: 4, ..Measured::default() };
        assert!(is_crowded_out(&busy, 0.0) && !is_crowded_out(&busy, 3.9));
    }
}

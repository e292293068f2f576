//! The process that installs a package and watches the new version. It runs the previous program, apart from the
//! daemon, so it can put that back whatever the new one does, and whether or not the command still waits.

use super::health::{BestSoFar, MemberHealth};
use super::record::{self, InstallationRecord};
use super::{boot_unit, dpkg};
use anyhow::{Context as _, Result, bail, ensure};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_api::status::HomeStatus;
use thermidor_api::upgrade::{Inspect, InstallationStage, Report, RestartOutdated, Software, UpgradeStep};
use thermidor_api::{Ask, CommandError, client, request};
use thermidor_host::durable_file::{remove_if_there, write_atomic, write_atomic_with_mode};
use thermidor_host::paths::Paths;
use tracing::{info, warn};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How often the health is checked before anything is changed.
const SAMPLES: usize = 6;

/// How long a version must stay healthy, with the same processes, to be kept.
const STEADY: Duration = Duration::from_secs(10);

/// For how long the first attempt to get a new image counts as progress. The engine gives a build as long.
const IMAGES_MAX: Duration = Duration::from_secs(3600);

/// How long to wait after a check that began then. On a slow machine checks must leave time for what they wait for.
pub fn pause_after(began: Instant) -> Duration {
    (4 * began.elapsed()).clamp(CHECK_EVERY, STEADY / 2)
}

struct Installer<'a> {
    paths: &'a Paths,
    member: &'a str,
    record: InstallationRecord,
}

/// Carries out the recorded installation on this member, from where it is.
pub fn run(paths: &Paths, member: &str) -> Result<()> {
    // It must not take the processor from the daemon, whose priority it has inherited.
    rustix::process::setpriority_process(None, 0).context("can't lower this process's priority")?;
    // If systemd has started it, it has a session of its own.
    if rustix::process::getsid(None)? != rustix::process::getpid() {
        rustix::process::setsid().context("can't leave the daemon's session")?;
    }
    paths.create().with_context(|| paths.data.display().to_string())?;
    let _alone = record::lock(paths).context("can't lock the installer's file")?;
    let Some(record) = InstallationRecord::read(paths)?.filter(|record| !record.installation.is_over())
    else {
        return clean_up(paths);
    };
    let mut installer = Installer { paths, member, record };
    while !installer.record.installation.is_over() {
        installer.record.installation.stage = installer.next_stage();
        info!("{}", installer.record.installation.describe(member));
        // On a full disk the previous version must still be put back.
        if let Err(e) = installer.record.write(paths) {
            warn!("{e:#}");
        }
    }
    // That makes room for the result. All else stays until the result is on the disk.
    remove_if_there(&record::new_package(paths))?;
    installer.record.write(paths)?;
    clean_up(paths)?;
    // No failure, for which systemd would start another installer.
    if let Err(e) = installer.ask(Report) {
        warn!("the daemon will report the result later: {e}");
    }
    Ok(())
}

/// Removes what only an installation needs that is not over. The previous package stays if it could not be put back.
pub fn clean_up(paths: &Paths) -> Result<()> {
    remove_if_there(&paths.data.join("feature-level-limit"))?;
    let stage = InstallationRecord::read(paths)?.map(|record| record.installation.stage);
    if !matches!(stage, Some(InstallationStage::Failed { .. })) {
        remove_if_there(&record::previous_package(paths))?;
    }
    if record::previous_program(paths).exists() {
        boot_unit::remove(Path::new(boot_unit::UNIT_DIR)).context("can't remove the installer's unit")?;
        remove_if_there(&record::previous_program(paths))?;
    }
    Ok(())
}

impl Installer<'_> {
    fn next_stage(&mut self) -> InstallationStage {
        let words = |e: anyhow::Error| format!("{e:#}");
        match self.record.installation.stage.clone() {
            InstallationStage::Installing => {
                let installed = match self.record.before.clone() {
                    Some(before) => self.resume(&before),
                    None => match self.prepare() {
                        Ok(before) => self.install(&before),
                        Err(e) => return InstallationStage::RolledBack { why: words(e) },
                    },
                };
                match installed {
                    Ok(()) => InstallationStage::Done,
                    Err(e) => InstallationStage::RollingBack { why: words(e) },
                }
            }
            InstallationStage::RollingBack { why } => match self.roll_back() {
                Ok(()) => InstallationStage::RolledBack { why },
                Err(e) => InstallationStage::Failed { why, rollback: words(e) },
            },
            over => over,
        }
    }

    /// Keeps what is needed to go back, and returns what works before anything is changed.
    fn prepare(&mut self) -> Result<MemberHealth> {
        dpkg::repack(&record::previous_package(self.paths))
            .context("can't keep a copy of the installed version")?;
        self.keep_program().context("can't prepare for a power cut")?;
        let limit = self.paths.data.join("feature-level-limit");
        write_atomic(&limit, self.record.feature_level.to_string().as_bytes())
            .with_context(|| format!("can't write {}", limit.display()))?;
        let before = self.present_health()?;
        self.record.before = Some(before.clone());
        self.record.write(self.paths)?;
        Ok(before)
    }

    /// Lets this program go on if this process is killed, and at the next boot, whatever is installed then.
    fn keep_program(&self) -> std::io::Result<()> {
        write_atomic_with_mode(&record::previous_program(self.paths), &fs::read("/proc/self/exe")?, 0o755)?;
        if Path::new("/run/systemd/system").exists() {
            boot_unit::add(Path::new(boot_unit::UNIT_DIR), self.paths, self.member)?;
            if let Err(e) = boot_unit::start() {
                warn!("no second installer stands by: {e}");
            }
        }
        Ok(())
    }

    /// From several samples, because a home is seldom at rest.
    fn present_health(&self) -> Result<MemberHealth> {
        let mut samples = Vec::new();
        for _ in 0..SAMPLES {
            let (software, home) = self.observe()?;
            samples.push((home.quorum, MemberHealth::of(&software, &home, self.member)));
            std::thread::sleep(CHECK_EVERY);
        }
        // A member with an old version may be unable to follow the home, and see no quorum at all.
        let has_quorum = samples.iter().any(|(quorum, _)| *quorum);
        let samples =
            samples.into_iter().filter(|(quorum, _)| *quorum == has_quorum).map(|(_, health)| health);
        samples.reduce(|all, next| all.merged(&next)).context("its health is unknown")
    }

    fn install(&self, before: &MemberHealth) -> Result<()> {
        dpkg::install(&record::new_package(self.paths)).context("apt can't install it")?;
        self.wait_until_healthy(before)
    }

    /// Goes on after a power cut or for an installer that was killed. Either may have interrupted dpkg.
    fn resume(&self, before: &MemberHealth) -> Result<()> {
        // The apt of a killed installer may still run, and change what is installed.
        dpkg::configure_pending();
        // Somebody may have put the previous version back by hand.
        ensure!(!self.is_untouched(), "its installation was interrupted");
        dpkg::reinstall(&record::new_package(self.paths)).context("dpkg can't install it")?;
        self.wait_until_healthy(before)
    }

    fn roll_back(&self) -> Result<()> {
        let before = self.record.before.as_ref().context("nothing was kept of the previous version")?;
        if !self.is_untouched() {
            dpkg::reinstall(&record::previous_package(self.paths)).context("dpkg can't install it")?;
        }
        self.wait_until_healthy(before)
    }

    /// Whether the previous version is installed, as when apt has refused before it changed anything.
    fn is_untouched(&self) -> bool {
        let previous = &self.record.installation.previous;
        let is_previous = dpkg::installed()
            .is_ok_and(|package| package.is_some_and(|p| p.complete && p.version == *previous));
        is_previous && !crate::replaced_program::runs_replaced_program("self")
    }

    /// Restarts what runs a replaced program, one process at a time, and waits until the member stays healthy. A new
    /// version gets a further process only while all else works; the previous one gets all, since any may be the fault.
    fn wait_until_healthy(&self, before: &MemberHealth) -> Result<()> {
        let patience = Duration::from_secs(self.record.patience_s);
        let began = Instant::now();
        let (mut progress, mut best) = (began, BestSoFar::default());
        let mut healthy: Option<(BTreeMap<String, i32>, Instant)> = None;
        let is_on_trial = self.record.installation.stage == InstallationStage::Installing;
        loop {
            let looked = Instant::now();
            let problem = match self.observe() {
                Err(e) => Some(format!("its daemon does not work: {e}")),
                Ok((software, home)) => {
                    // Time counts from the last step forward: a resync, a build or a service's stop may take long.
                    let awaited_bytes = before.awaited_bytes(&software, &home, self.member);
                    let is_getting_images = began.elapsed() < IMAGES_MAX
                        && before.is_getting_images(&software, &home, self.member);
                    if best.improve(software.outdated.len(), awaited_bytes) || is_getting_images {
                        progress = Instant::now();
                    }
                    let problem = match before.regression(&software, &home, self.member) {
                        Some(problem) if is_on_trial => Some(problem),
                        problem => self.restart_next(&software).or(problem),
                    };
                    match &healthy {
                        _ if problem.is_some() => {}
                        Some((pids, since)) if *pids == software.processes => {
                            if since.elapsed() >= STEADY {
                                return Ok(());
                            }
                        }
                        Some(_) if progress.elapsed() > patience => {
                            bail!("its processes restart again and again")
                        }
                        _ => healthy = Some((software.processes, Instant::now())),
                    }
                    problem
                }
            };
            if let Some(problem) = problem {
                if progress.elapsed() > patience {
                    bail!("{problem}");
                }
                healthy = None;
            }
            std::thread::sleep(pause_after(looked));
        }
    }

    /// Returns what still runs the replaced program.
    fn restart_next(&self, software: &Software) -> Option<String> {
        let first = software.outdated.first()?;
        Some(match self.ask(RestartOutdated) {
            Ok(()) => format!("{first} does not restart"),
            Err(e) => format!("can't restart {first}: {e}"),
        })
    }

    fn observe(&self) -> Result<(Software, HomeStatus), CommandError> {
        Ok((self.ask(Inspect)?, client::ask(self.paths, request::Status)?))
    }

    fn ask<A: Ask<Table = UpgradeStep>>(&self, step: A) -> Result<A::Answer, CommandError> {
        client::ask(self.paths, request::Upgrade { radiator: None, step })
    }
}

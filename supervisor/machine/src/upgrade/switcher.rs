//! The process that switches this machine to the staged program, or back. It runs that program, apart from the daemon,
//! so it goes on whatever the daemon does, and whether or not a command still waits.

use super::peers::Peers;
use super::plan::{self, Observation, Step};
use super::record::{self, InstallOrder, SwitchRecord};
use super::{boot_unit, dpkg, home, programs, rehearsal, rolling_installer};
use crate::membership::{is_locked, lock_file};
use anyhow::{Context as _, Result};
use rustix::fs::{FlockOperation, flock};
use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};
use thermidor_api::upgrade::{Announce, Obstacle, Phase};
use thermidor_host::durable_file::remove_if_there;
use thermidor_host::paths::Paths;
use thermidor_host::slowness::{self, stretched_less};
use thermidor_model::state::Role;
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::Identity;
use thermidor_raft::version::{self, Version, VersionFile, kept_program};
use tokio::runtime::Runtime;
use tracing::{info, warn};

pub(super) const LOCK: &str = "switcher.lock";

/// The interval between two polls while services may be stopped.
const SWITCHING_INTERVAL: Duration = Duration::from_millis(300);
/// The interval between two polls before that.
const WAITING_INTERVAL: Duration = Duration::from_secs(2);

/// The delay after a service was found busy. Finding that out takes a replay of the log.
const BUSY_DELAY: Duration = Duration::from_secs(10);

/// The time that the command of 0.2.0 gets to query every member once more after its last installer. It needs a quorum
/// for that.
const OLD_COMMAND_DELAY: Duration = Duration::from_secs(10);

struct Switcher<'a> {
    paths: &'a Paths,
    record: SwitchRecord,
    runtime: &'a Runtime,
    peers: Peers,
    phase_began: Instant,
    /// Whether program, version file and processes are known to be those of the present phase.
    runs_program_of_phase: bool,
}

pub fn runs(paths: &Paths) -> bool {
    is_locked(&paths.run.join(LOCK))
}

/// Carries out the recorded switch, from where it is. Every step can be repeated.
pub fn run(paths: &Paths) -> Result<()> {
    // The switcher must not take the processor from the daemon, whose priority it may have inherited.
    rustix::process::setpriority_process(None, 0).context("can't lower this process's priority")?;
    // If systemd has started this process, it has a session of its own already.
    if rustix::process::getsid(None)? != rustix::process::getpid() {
        rustix::process::setsid().context("can't leave the session of apt or the daemon")?;
    }

    let lock = lock_file(paths, LOCK)?;
    flock(&lock, FlockOperation::LockExclusive).context("can't lock the switcher's file")?;

    if let Some(record) = SwitchRecord::read(paths)?.filter(|record| !record.progress.phase.is_over()) {
        slowness::set(Identity::load(&paths.data)?.own.timing.slowness());
        wait_for_installers(paths, &record);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let peers = runtime.block_on(async { Peers::open(paths) })?;
        Switcher {
            paths,
            record,
            runtime: &runtime,
            peers,
            phase_began: Instant::now(),
            runs_program_of_phase: false,
        }
        .run();
    }
    boot_unit::remove(Path::new(boot_unit::UNIT_DIR)).context("can't remove the switcher's unit")
}

/// No daemon restarts while the apt that it has started, or the installer of 0.2.0, is at work.
fn wait_for_installers(paths: &Paths, record: &SwitchRecord) {
    if record.progress.phase.is_under_way() {
        return;
    }

    while InstallOrder::path(paths).exists() {
        sleep(SWITCHING_INTERVAL);
    }
    while rolling_installer::is_at_work(paths) {
        while rolling_installer::is_at_work(paths) {
            sleep(SWITCHING_INTERVAL);
        }
        sleep(stretched_less(OLD_COMMAND_DELAY));
    }
}

impl Switcher<'_> {
    fn run(mut self) {
        info!("version {}: this machine {}", self.record.progress.release, self.record.progress.phase);
        self.publish();

        while !self.record.progress.phase.is_over() {
            let phase = self.record.progress.phase.clone();
            if let Err(e) = self.take_step() {
                warn!("{e:#}");
                // A trial whose program can't be put in place must end too.
                if self.record.progress.phase == Phase::Trial {
                    self.give_up(format!("{e:#}"));
                }
                sleep(WAITING_INTERVAL);
            } else if phase == self.record.progress.phase {
                let interval = if phase.is_under_way() { SWITCHING_INTERVAL } else { WAITING_INTERVAL };
                sleep(stretched_less(interval));
            }
        }
    }

    fn take_step(&mut self) -> Result<()> {
        if !self.runs_program_of_phase {
            self.run_program_of_phase()?;
            self.runs_program_of_phase = true;
        }

        let observed = self.observe();
        match plan::next_step(&self.record, &observed) {
            Step::Wait => Ok(()),
            Step::Blocked(obstacle) => self.report_obstacle(obstacle, &observed),
            Step::Rehearse => match self.rehearse() {
                Ok(()) => self.enter(Phase::Ready),
                Err(e) => self.fail(&e),
            },
            Step::Arm(participants) => self.arm(participants, &observed),
            Step::BeginStopping => self.enter(Phase::Stopping),
            Step::Stop(services) => {
                for service in &services {
                    home::set_stopped(self.paths, service, true)?;
                }
                Ok(())
            }
            Step::Try(participants) => {
                self.record.participants = participants;
                self.enter(Phase::Trial).inspect_err(|e| self.give_up(format!("{e:#}")))
            }
            Step::GoForward(version) => {
                self.record.to = version;
                self.record.runs_already = false;
                self.enter(Phase::Starting)
            }
            Step::GoBack(reason) => {
                self.give_up(reason.to_string());
                Ok(())
            }
            Step::Finish(services) => self.finish(&services, &observed),
        }
    }

    fn observe(&mut self) -> Observation {
        let _entered = self.runtime.enter();
        if let Err(e) = self.peers.refresh(self.paths) {
            warn!("can't read the list of members again: {e:#}");
        }
        let me = self.peers.identity().node();
        let is_witness = self.peers.identity().own.role == Role::Witness;

        // A member that is off would slow down every poll while mail is stopped.
        let phase = &self.record.progress.phase;
        let mut to_poll = match phase {
            Phase::Armed | Phase::Stopping | Phase::Trial | Phase::Starting => {
                self.record.participants.clone()
            }
            _ => self.peers.members(),
        };
        to_poll.insert(me);
        let members = self.runtime.block_on(self.peers.poll(to_poll));

        let home = if *phase == Phase::Trial { None } else { home::view(self.paths).ok() };
        if let Some(home) = &home {
            self.record.names =
                home.state.members.iter().map(|(id, member)| (*id, member.name.clone())).collect();
        }

        // A daemon of the old version ends when it meets the new version's beginning in its log.
        let reports_its_version =
            members.get(&me).is_some_and(|own| own.standing.is_some() || own.software.is_some());
        let committed =
            if reports_its_version { None } else { version::committed_version(&self.paths.data).ok() };

        let slowness = self.peers.identity().own.timing.slowness();
        let names = self.record.names.clone();
        let waited = self.phase_began.elapsed();
        Observation { me, is_witness, members, names, home, committed, waited, slowness }
    }

    /// Enters a phase. The record is written first, because nothing may be done in a phase before it is on the disk.
    fn enter(&mut self, phase: Phase) -> Result<()> {
        let mut next = self.record.clone();
        next.progress.phase = phase;
        next.progress.obstacle = None;
        next.write(self.paths)?;
        self.adopt(next);
        Ok(())
    }

    /// Begins the return to the previous version, which must come back even if the disk is too full for the record.
    fn give_up(&mut self, reason: String) {
        let phase = Phase::Returning { reason };
        if let Err(e) = self.enter(phase.clone()) {
            warn!("{e:#}");
            let mut next = self.record.clone();
            next.progress.phase = phase;
            self.adopt(next);
        }
    }

    /// Ends a switch that has changed nothing.
    fn fail(&mut self, error: &anyhow::Error) -> Result<()> {
        self.enter(Phase::Failed { reason: format!("{error:#}") })
    }

    fn adopt(&mut self, next: SwitchRecord) {
        self.record = next;
        self.runs_program_of_phase = false;
        self.phase_began = Instant::now();
        info!("version {}: this machine {}", self.record.progress.release, self.record.progress.phase);
        self.publish();
    }

    fn publish(&self) {
        if let Err(e) = rolling_installer::publish(self.paths, &self.record) {
            warn!("can't pass this on to the daemon: {e:#}");
        }
    }

    fn report_obstacle(&mut self, obstacle: Obstacle, observed: &Observation) -> Result<()> {
        let release = self.record.progress.release.clone();
        if self.record.progress.obstacle.as_ref() != Some(&obstacle) {
            info!("version {release} waits: {obstacle}");
            self.record.progress.obstacle = Some(obstacle.clone());
            self.record.write(self.paths)?;
            self.publish();
        }

        let answering = observed.members.iter().filter(|(_, member)| member.standing.is_some());
        self.runtime
            .block_on(self.peers.announce(answering.map(|(id, _)| *id), Announce { release, obstacle }));
        Ok(())
    }

    fn rehearse(&self) -> Result<()> {
        // Later daemons keep their own program, which stays right if the installed one was replaced by hand.
        let kept = kept_program(&self.paths.data);
        if self.record.from == Version::FROZEN || !kept.exists() {
            programs::copy(&self.record.locations.installed, &kept)?;
        }

        let state = rehearsal::migrated_state(self.paths)?;
        self.runtime.block_on(rehearsal::build_images(
            self.paths,
            &self.record,
            self.peers.identity(),
            &state,
        ))
    }

    fn arm(&mut self, participants: BTreeSet<NodeId>, observed: &Observation) -> Result<()> {
        // Days may have passed since the rehearsal.
        let state = match rehearsal::migrated_state(self.paths) {
            Ok(state) => state,
            Err(e) => return self.fail(&e),
        };
        if let Some(service) = rehearsal::busy_service(&state) {
            self.report_obstacle(Obstacle::Busy(service.to_string()), observed)?;
            sleep(BUSY_DELAY);
            return Ok(());
        }

        let now = home::view(self.paths)?.state;
        self.record.services.extend(rehearsal::running_services(&state, &now));
        self.record.participants = participants;
        self.enter(Phase::Armed)
    }

    /// Makes program, version file and processes those of the present phase.
    fn run_program_of_phase(&mut self) -> Result<()> {
        let SwitchRecord { progress, locations, from, to, participants, .. } = &self.record;
        let data = &self.paths.data;
        let has_new_number = VersionFile::read(data)?.is_some_and(|file| file.version == *to);
        let write_new_number = || {
            if has_new_number {
                Ok(())
            } else {
                VersionFile { version: *to, participants: participants.clone() }.write(data)
            }
        };
        let write_old_number = || match *from {
            _ if !has_new_number => Ok(()),
            Version::FROZEN => VersionFile::remove(data),
            version => VersionFile { version, participants: BTreeSet::new() }.write(data),
        };

        // A program of a new format that finds no file awaits no participants. An old program of the same format would
        // take the new number for its own. So the order depends on that, in case a process starts in between.
        let is_new_format = from.format != to.format;
        let is_number_changed = match progress.phase {
            Phase::Trial | Phase::Starting => {
                if is_new_format {
                    write_new_number()?;
                }
                programs::link(&locations.staged, &locations.installed)?;
                if !is_new_format {
                    write_new_number()?;
                }
                !has_new_number
            }
            Phase::Returning { .. } => {
                if !is_new_format {
                    write_old_number()?;
                }
                programs::copy(&kept_program(data), &locations.installed)?;
                if is_new_format {
                    write_old_number()?;
                }
                has_new_number
            }
            _ => return Ok(()),
        };

        // After an interruption the processes may be the right ones already, with their services running.
        if is_number_changed || !programs::outdated_processes(self.paths).is_empty() {
            programs::end(programs::unit_processes(self.paths));
            self.phase_began = Instant::now();
        }
        Ok(())
    }

    fn finish(&mut self, services: &[ServiceName], observed: &Observation) -> Result<()> {
        if self.record.runs_already && services.is_empty() {
            self.record.services.clear();
            self.record.reported = true;
            return self.enter(Phase::Done);
        }

        for service in services {
            let parts = self.record.services.get(service).and_then(|paused| paused.parts.as_ref());
            home::start(self.paths, service, parts)?;
        }
        if !observed.is_witness {
            home::commit_nothing(self.paths)?;
        }
        self.record.services.clear();

        match self.record.progress.phase.failure() {
            Some(reason) => self.enter(Phase::Failed { reason: reason.to_owned() })?,
            None => {
                if let Err(e) = self.keep_package(observed) {
                    warn!("can't keep the package for the members that are off: {e:#}");
                }
                self.enter(Phase::Done)?;
            }
        }

        if let Err(e) = home::report(self.paths) {
            warn!("the daemon will report the result later: {e}");
        }
        Ok(())
    }

    fn keep_package(&self, observed: &Observation) -> Result<()> {
        let kept = record::running_package(self.paths);
        remove_if_there(&kept)?;
        let is_needed = !observed.is_witness && !self.peers.members().is_subset(&self.record.participants);
        if is_needed && self.record.progress.release.package.is_some() {
            dpkg::repack(&kept)?;
        }
        Ok(())
    }
}

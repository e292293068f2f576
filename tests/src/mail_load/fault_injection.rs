//! Causes the faults in a home that runs mail, and ends them.

use super::faults::{CutDirection, Fault, FaultKind, Process, RadiatorRole};
use super::home::{HEAL_TIMEOUT, MailHome, RADIATORS, SECOND_VOLUME, SERVICE};
use anyhow::{Context, Result, anyhow, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Status;
use thermidor_lab::radiator::ENGINE;
use thermidor_lab::switch::{OTHER_PORT, Port, address};

/// How long a command may take. This is longer than the home waits for a majority.
const COMMAND_TIMEOUT_S: u64 = 20;
/// The delay before something is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The share of its packets that a bad line loses.
const BAD_LINE_LOSS_PERCENT: u8 = 30;
/// The time between the return of one link and the next, after the switch has rebooted.
const LINK_INTERVAL: Duration = Duration::from_secs(1);
const HOUR_S: i64 = 3_600;

impl MailHome {
    /// Causes faults that overlap, and returns when all have ended. `log` gets each one when it begins.
    pub fn cause_faults(&self, faults: &[Fault], log: &(dyn Fn(&str) + Sync)) -> Result<()> {
        let radiators = self.affected_radiators(faults)?;
        let cause = |fault: &Fault, radiator: &Radiator| {
            std::thread::sleep(Duration::from_millis(fault.after_ms));
            let whom = if fault.kind.affects_all() { "all radiators" } else { radiator.name() };
            log(&format!("{fault} on {whom}"));
            self.cause(fault, radiator).with_context(|| format!("{fault} on {whom}"))
        };

        std::thread::scope(|scope| {
            let pairs = faults.iter().zip(radiators);
            let threads: Vec<_> =
                pairs.map(|(fault, radiator)| scope.spawn(move || cause(fault, radiator))).collect();
            threads.into_iter().try_for_each(|t| t.join().map_err(|_| anyhow!("a thread panicked"))?)
        })
    }

    /// Returns the radiators that have the faults' roles now. Each fault gets a different radiator.
    fn affected_radiators(&self, faults: &[Fault]) -> Result<Vec<&Radiator>> {
        let status = self.wait_until_healed()?;
        let active = status.runs_on(SERVICE).context("mail runs")?;
        let mut leader = status.leader.as_deref().context("the home has no leader")?;
        let mut standbys = RADIATORS.into_iter().filter(|name| *name != active);
        let mut standby = standbys.next().context("a standby")?;

        let affects = |role: RadiatorRole| faults.iter().any(|fault| fault.whose == role);
        if leader == active && affects(RadiatorRole::Active) {
            leader = standby;
        }
        if leader == standby && affects(RadiatorRole::Leader) {
            standby = standbys.next().context("another standby")?;
        }

        let names = faults.iter().map(|fault| match fault.whose {
            RadiatorRole::Active => active,
            RadiatorRole::Leader => leader,
            RadiatorRole::Standby => standby,
        });
        names.map(|name| Ok(self.lab().radiator(name)?)).collect()
    }

    fn cause(&self, fault: &Fault, radiator: &Radiator) -> Result<()> {
        let duration = Duration::from_millis(fault.lasts_ms);
        let wait = || std::thread::sleep(duration);
        let name = radiator.name();

        match fault.kind {
            FaultKind::Kill(process) => signal(&self.processes(radiator, process)?, Signal::KILL)?,
            FaultKind::Stop(process) => {
                let pids = self.processes(radiator, process)?;
                signal(&pids, Signal::STOP)?;
                wait();
                signal(&pids, Signal::CONT)?;
            }
            FaultKind::Freeze | FaultKind::ClosedLid => {
                radiator.freeze()?;
                wait();
                radiator.thaw()?;
            }
            FaultKind::Cut(direction) => self.cut_off(name, direction, duration)?,
            FaultKind::BadLine => {
                self.lab().drop_percent(name, BAD_LINE_LOSS_PERCENT)?;
                wait();
                self.lab().drop_percent(name, 0)?;
            }
            FaultKind::HungEngine => {
                let pids = self.processes(radiator, Process::Engine)?;
                signal(&pids, Signal::STOP)?;
                let has_moved = |s: &Status| s.runs_on(SERVICE).is_some_and(|now| now != name);
                self.wait("mail on another radiator", has_moved)?;
                signal(&pids, Signal::CONT)?;
            }
            FaultKind::NoRoomForFiles => {
                radiator.use_up_files_except(0)?;
                wait();
                radiator.free_disk()?;
            }
            FaultKind::CommentOut => {
                self.declare(None)?;
                wait();
                self.declare(Some(SERVICE))?;
                self.wait("mail to be back", |s| s.runs_on(SERVICE).is_some())?;
            }
            FaultKind::SecondVolume => {
                self.add_second_volume()?;
                wait();
                self.declare(Some(SERVICE))?;
                run_until_accepted(radiator, &["volume", "rm", SECOND_VOLUME, "--yes"])?;
            }
            FaultKind::Unplug => {
                radiator.power_off()?;
                wait();
                radiator.power_on()?;
            }
            FaultKind::Blackout => {
                self.lab().radiators().iter().try_for_each(Radiator::power_off)?;
                wait();
                self.lab().radiators().iter().try_for_each(Radiator::power_on)?;
            }
            FaultKind::RebootSwitch => self.reboot_switch(name, duration)?,
            FaultKind::RestartEngine => {
                radiator.unit(ENGINE, |engine| engine.down())??;
                wait();
                radiator.unit(ENGINE, |engine| engine.up())?;
                radiator.engine_ready()?;
            }
            FaultKind::FullDisk => {
                let began = Instant::now();
                while began.elapsed() < duration {
                    radiator.fill_disk()?;
                    std::thread::sleep(RETRY_DELAY);
                }
                radiator.free_disk()?;
            }
            FaultKind::OtherAddress => {
                let first = radiator.address();
                let other = radiator.other_address();
                radiator.change_address(first, other)?;
                wait();
                radiator.change_address(other, first)?;
            }
            FaultKind::NewRouter => {
                self.renumber(0, OTHER_PORT)?;
                wait();
                self.renumber(OTHER_PORT, 0)?;
            }
            FaultKind::OlderDisk => self.restore_older_disk(radiator, duration)?,
            FaultKind::TakenPort => {
                radiator.unit("ingress", |ingress| ingress.down9())?;
                let bind = || radiator.on_network(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 25)).ok());
                let other_program = until(HEAL_TIMEOUT, "the port to be free", bind)?;
                radiator.unit("ingress", |ingress| ingress.up())?;
                wait();
                drop(other_program);
            }
            FaultKind::Rename => {
                self.rename("post")?;
                wait();
                self.rename(SERVICE)?;
            }
            FaultKind::WrongClock(hours) => {
                radiator.set_clock(hours * HOUR_S)?;
                wait();
                radiator.set_clock(0)?;
            }
            FaultKind::OpenFile => {
                let open = File::open(radiator.paths()?.volume(SERVICE).join("mnt"))?;
                run_until_accepted(radiator, &["off", name])?;
                wait();
                drop(open);
                run_until_accepted(radiator, &["on", name])?;
            }
            FaultKind::RestartService => {
                run_until_accepted(radiator, &["service", "stop", SERVICE])?;
                wait();
                run_until_accepted(radiator, &["service", "start", SERVICE])?;
            }
            FaultKind::SummerByShutdowns => self.summer(radiator, true, duration)?,
            FaultKind::SummerByPlugs => self.summer(radiator, false, duration)?,
            FaultKind::Move => run_until_accepted(radiator, &["move", SERVICE, name])?,
            FaultKind::OffAndOn => {
                run_until_accepted(radiator, &["off", name])?;
                wait();
                run_until_accepted(radiator, &["on", name])?;
            }
        }
        Ok(())
    }

    /// Copies a radiator's disk, and puts the copy back after `duration`.
    fn restore_older_disk(&self, radiator: &Radiator, duration: Duration) -> Result<()> {
        let disk = radiator.dir().join("disk");
        let older = radiator.dir().join("disk.older");
        radiator.power_off()?;
        output(Command::new("cp").arg("--sparse=always").args([&disk, &older]))?;
        radiator.power_on()?;
        self.wait_until_back(radiator.name())?;

        std::thread::sleep(duration);
        radiator.power_off()?;
        std::fs::rename(&older, &disk)?;
        radiator.power_on()?;
        Ok(())
    }

    /// Cuts a radiator off for `duration`, and then heals the network.
    fn cut_off(&self, name: &str, direction: CutDirection, duration: Duration) -> Result<()> {
        for other in RADIATORS.into_iter().filter(|other| *other != name) {
            match direction {
                CutDirection::Both => {}
                CutDirection::Mute => self.lab().cut_way(name, other)?,
                CutDirection::Deaf => self.lab().cut_way(other, name)?,
            }
        }
        if direction == CutDirection::Both {
            self.lab().cut_all(name)?;
        }
        std::thread::sleep(duration);
        self.lab().heal()?;
        Ok(())
    }

    /// The link of `last` returns after the others. Mail must go on where it was.
    fn reboot_switch(&self, last: &str, outage: Duration) -> Result<()> {
        let epoch = |status: Status| status.service(SERVICE).map(|mail| mail.epoch);
        let before = epoch(self.wait_until_healed()?);

        let mut order = RADIATORS;
        order.sort_by_key(|name| *name == last);
        self.lab().reboot_switch(outage, &order, LINK_INTERVAL)?;
        self.wait_until_back(last)?;

        let after = epoch(self.wait_until_healed()?);
        ensure!(after == before, "mail has restarted: its epoch went from {before:?} to {after:?}");
        Ok(())
    }

    fn summer(&self, first: &Radiator, shuts_down: bool, duration: Duration) -> Result<()> {
        let switch_off = if shuts_down { Radiator::shut_down } else { Radiator::power_off };
        switch_off(first)?;
        let status = self.wait("mail on the only voter", |s| {
            let voter = s.runs_on(SERVICE).filter(|name| s.member(name).is_some_and(|it| it.votes));
            s.voters() == 1 && voter.is_some() && s.leader.as_deref() == voter
        })?;

        let mut powered: Vec<&Radiator> = self.lab().radiators().iter().filter(|it| it.has_power()).collect();
        powered.sort_by_key(|it| (status.runs_on(SERVICE) == Some(it.name())) != shuts_down);
        let second = powered[0];
        let last = powered[1];
        switch_off(second)?;
        std::thread::sleep(duration);
        self.wait("mail on the last radiator", |s| s.quorum && s.runs_on(SERVICE) == Some(last.name()))?;

        last.power_off()?;
        first.power_on().and_then(|()| second.power_on())?;
        std::thread::sleep(duration);
        Ok(last.power_on()?)
    }

    /// Moves all radiators from the address offset `from` to `to`, and waits until the home knows the new addresses.
    fn renumber(&self, from: Port, to: Port) -> Result<()> {
        let radiators = self.lab().radiators();
        for radiator in radiators {
            radiator.change_address(address(radiator.port() + from), address(radiator.port() + to))?;
        }

        let is_known = |status: &Status, radiator: &Radiator| {
            let known = status.member(radiator.name()).and_then(|member| member.address.as_ref());
            known.is_some_and(|known| known.starts_with(&format!("{}:", address(radiator.port() + to))))
        };
        self.wait("the new addresses", |s| s.quorum && radiators.iter().all(|r| is_known(s, r))).map(drop)
    }

    /// Waits until a radiator that has just got its power or its link back is in sync.
    fn wait_until_back(&self, name: &str) -> Result<()> {
        let began = Instant::now();
        let has_reported = |s: &Status| {
            let silent_ms = s.member(name).and_then(|member| member.silent_ms);
            silent_ms.is_some_and(|ms| Duration::from_millis(ms) < began.elapsed())
        };
        self.wait("its return", |s| has_reported(s) && s.in_sync(name)).map(drop)
    }

    /// Ids of a radiator's processes of this kind. Mail's own ones may have moved to another radiator since the first
    /// fault began, or may be starting.
    fn processes(&self, radiator: &Radiator, process: Process) -> Result<Vec<u32>> {
        let moves = matches!(process, Process::Container | Process::Postfix | Process::Dovecot);
        let places = if moves { self.lab().radiators() } else { std::slice::from_ref(radiator) };
        let poll = || {
            let pids: Vec<u32> = places.iter().flat_map(|place| pids(place, process)).collect();
            if pids.is_empty() {
                std::thread::sleep(RETRY_DELAY);
            }
            Ok((!pids.is_empty()).then_some(pids))
        };
        Ok(until(HEAL_TIMEOUT, &format!("a process to run: {process:?}"), poll)?)
    }
}

/// Runs a `thermidor` command on a radiator, and again while it is refused: the home may be electing a leader, or the
/// replicas may be resyncing.
fn run_until_accepted(radiator: &Radiator, args: &[&str]) -> Result<()> {
    let began = Instant::now();
    loop {
        let result = radiator.thermidor(args, COMMAND_TIMEOUT_S)?;
        if result.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&result.stderr);
        ensure!(
            began.elapsed() < HEAL_TIMEOUT,
            "`thermidor {}` is still refused: {}",
            args.join(" "),
            stderr.trim()
        );
        std::thread::sleep(RETRY_DELAY);
    }
}

fn pids(radiator: &Radiator, process: Process) -> Vec<u32> {
    let program = |path: &str| radiator.pids_where(|words| words.iter().any(|word| word == path));
    match process {
        Process::Daemon => radiator.pids_of("run"),
        Process::Guard => radiator.pids_of("guard"),
        Process::Ingress => radiator.pids_of("ingress"),
        Process::Volume => radiator.pids_of("volume-process"),
        Process::Engine => radiator.unit(ENGINE, |engine| engine.pid()).ok().flatten().into_iter().collect(),
        Process::Container => program("/usr/local/bin/entrypoint"),
        Process::Postfix => program("/usr/lib/postfix/sbin/master"),
        Process::Dovecot => program("/usr/sbin/dovecot"),
        Process::All => {
            use Process::{Container, Daemon, Guard, Ingress, Volume};
            [Container, Daemon, Guard, Ingress, Volume].into_iter().flat_map(|p| pids(radiator, p)).collect()
        }
    }
}

fn signal(pids: &[u32], signal: Signal) -> Result<()> {
    for pid in pids {
        let pid = Pid::from_raw(i32::try_from(*pid)?).context("pid 0")?;
        match kill_process(pid, signal) {
            // `SRCH` means that the process has ended already.
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

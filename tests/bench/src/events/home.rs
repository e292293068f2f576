//! The home in which the events happen, and the ways to time what it does.

use anyhow::{Context, Result, ensure};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::states::ReplicaCondition;
use thermidor_lab::Radiator;
use thermidor_lab::client::line_protocol::Lines;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE, is_healed};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long anything may take; the slowest events take a minute.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a client waits for its connection, and for the greeting, before it tries again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);

/// A smaller disk would have room for four times as many files, which take long to create.
const DISK_MIB: u64 = 512;

/// A home of three, and the roles that its radiators had before the present event. Commands run on the third radiator,
/// which has neither role.
pub struct EventHome {
    pub record: RecordHome,
    /// The radiator that runs the service.
    active: String,
    /// The radiator that neither runs the service nor leads.
    standby: String,
}

impl EventHome {
    pub fn form() -> Result<Self> {
        static FORMED: AtomicU32 = AtomicU32::new(0);
        let name = format!("events{}", FORMED.fetch_add(1, Ordering::Relaxed));
        let record = RecordHome::form_on(&name, &|options| options.disk_mib = Some(DISK_MIB), &[])?;
        let mut home = Self { record, active: String::new(), standby: String::new() };
        home.prepare_for_event()?;
        Ok(home)
    }

    /// Waits until the home is whole and reports no problem, and records the roles.
    pub fn prepare_for_event(&mut self) -> Result<()> {
        let began = Instant::now();
        self.seconds_until_greeted(began)?;
        let is_calm = |s: &Status| s.radiators.iter().all(|member| member.troubles.is_empty());
        let status = self.wait("a healthy home", |s| is_whole_since(s, began) && is_calm(s))?;

        let active = status.runs_on(SERVICE).context("the service runs")?;
        let is_idle = |name: &&str| *name != active && status.leader.as_deref() != Some(*name);
        let standby = RADIATORS.into_iter().find(is_idle).context("a standby")?;
        self.active = active.to_owned();
        self.standby = standby.to_owned();
        self.record.run_commands_away_from(&[active, standby])
    }

    pub fn active(&self) -> Result<&Radiator> {
        self.record.radiator(&self.active)
    }

    pub fn standby(&self) -> Result<&Radiator> {
        self.record.radiator(&self.standby)
    }

    /// The radiator on which commands run.
    pub fn third(&self) -> Result<&Radiator> {
        self.record.radiator(self.record.home.current_radiator())
    }

    /// Waits for a status in a step that is not measured.
    pub fn wait(&self, what: &str, wanted: impl Fn(&Status) -> bool) -> Result<Status> {
        self.record.home.wait(WAIT_TIMEOUT.as_secs(), what, wanted)
    }

    /// The time from `began` until the status meets a condition; the error contains the last status.
    pub fn seconds_until_status(
        &self,
        began: Instant,
        what: &str,
        wanted: impl Fn(&Status) -> bool,
    ) -> Result<f64> {
        let mut last = None;
        let seconds = seconds_until(began, what, || {
            last = self.record.home.status()?;
            Ok(last.as_ref().is_some_and(&wanted))
        });
        seconds.with_context(|| format!("wait for {what}; the last status was {last:?}"))
    }

    /// The time from `began` until the service greets a client at the floating address.
    pub fn seconds_until_greeted(&self, began: Instant) -> Result<f64> {
        let to: SocketAddr = self.record.service_address().parse()?;
        let is_greeted = || greeting(to).is_ok_and(|line| line.starts_with("220 "));
        seconds_until(began, "the service to greet", || Ok(self.record.home.lab.as_client(is_greeted)?))
    }
}

/// The time from `began` until `is_done` returns true.
pub fn seconds_until(began: Instant, what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<f64> {
    loop {
        let polled = Instant::now();
        if is_done()? {
            return Ok(began.elapsed().as_secs_f64());
        }
        ensure!(
            began.elapsed() < WAIT_TIMEOUT,
            "after {} s still waiting for {what}",
            WAIT_TIMEOUT.as_secs()
        );
        std::thread::sleep(POLL_INTERVAL.saturating_sub(polled.elapsed()));
    }
}

/// Whether the home has healed, every replica works, and the leader has heard from every radiator since `began`.
pub fn is_whole_since(status: &Status, began: Instant) -> bool {
    let mut replicas = status.volumes.iter().flat_map(|volume| &volume.replicas);
    let mut silences = status.radiators.iter().filter_map(|member| member.silent_ms);
    is_healed(status)
        && replicas
            .all(|replica| matches!(replica.state, ReplicaCondition::Active | ReplicaCondition::Following))
        && silences.all(|ms| Duration::from_millis(ms) < began.elapsed())
}

/// Runs a line of shell in a volume's folder, on the radiator that has it mounted.
pub fn run_in_volume(radiator: &Radiator, volume: &str, line: &str) -> Result<()> {
    radiator.run("sh", &["-c", &format!("cd $THERMIDOR_DATA/volumes/{volume}/mnt && {line}")])?;
    Ok(())
}

fn greeting(to: SocketAddr) -> io::Result<String> {
    let stream = TcpStream::connect_timeout(&to, ATTEMPT_TIMEOUT)?;
    stream.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
    Lines::new(stream).read_line()
}

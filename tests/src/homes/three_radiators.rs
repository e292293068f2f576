//! A home of three that runs the record service. After all faults, every line that the service acknowledged must be
//! there.

use super::agreement::Observation;
use crate::{options, replicas};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;
use thermidor_api::verdict::Condition;
use thermidor_lab::client::audit::audit;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::client::record;
use thermidor_lab::command::{LabError, until};
use thermidor_lab::home::{Home, Member, Status};
use thermidor_lab::home_images;
use thermidor_lab::promise::ensure_kept;
use thermidor_lab::{ClientProcess, Lab, Options, Radiator};
use thermidor_model::timing::Timing;

pub const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
pub const SERVICE: &str = "record";

/// How long a home may take to heal after a fault.
const HEAL_TIMEOUT_S: u64 = 120;
/// The time between two requests for the list of lines.
const LIST_INTERVAL: Duration = Duration::from_millis(100);
/// How long the service may take to list its lines, or to accept some more.
const LINES_TIMEOUT: Duration = Duration::from_secs(30);

/// The home and the lines that it has acknowledged.
#[derive(Debug)]
pub struct RecordHome {
    pub home: Home,
    acknowledged: Vec<String>,
    rounds: u32,
    timing: Timing,
}

/// The home's `home.yaml`, with additional services and volumes.
fn yaml(address: &str, services: &str, volumes: &str) -> String {
    let radiators: String =
        RADIATORS.iter().map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).collect();
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{radiators}\
         services:\n  {SERVICE}:\n    image: thermidor/record:1\n    ports: [ \"7000:7000\" ]\n    \
         volumes: [ \"record:/data\" ]\n    stop_grace_period: 2s\n{services}\
         volumes:\n  record: {{ size: 256m, replicas: 3, durability: 2 }}\n{volumes}"
    )
}

/// Whether every radiator is on and in sync and the service runs.
pub fn is_healed(status: &Status) -> bool {
    status.runs_on(SERVICE).is_some()
        && RADIATORS.iter().all(|r| status.in_sync(r))
        && RADIATORS.iter().all(|r| status.member(r).is_some_and(|m| m.state == RadiatorState::On && m.votes))
}

impl RecordHome {
    /// Forms the home and waits until the service runs and is in sync everywhere.
    pub fn form(test: &str) -> Result<Self> {
        Self::form_on(test, &|_| {}, &[])
    }

    /// Like [`Self::form`], with long leases, for a test in which a stall of a second must cause no failover.
    pub fn form_patient(test: &str) -> Result<Self> {
        Ok(Self { timing: Timing::default().slower(3), ..Self::form_on(test, &|_| {}, &["--slow=3"])? })
    }

    /// Runs a test in a new home, which must heal afterwards and report no problem.
    pub fn test(test: impl FnOnce(&mut Self)) {
        Self::test_in(Self::form("record").expect("a home of three"), test);
    }

    /// Like [`Self::test`], in a home that the caller has formed.
    pub fn test_in(mut home: Self, test: impl FnOnce(&mut Self)) {
        test(&mut home);
        home.home
            .wait(HEAL_TIMEOUT_S, "all troubles to end", |s| {
                s.radiators.iter().all(|m| m.troubles.is_empty())
            })
            .and_then(|_| home.wait_until_healed())
            .and_then(|_| home.agrees("the healed home", Observation::is_healthy))
            .expect("the home heals");
        home.home.lab.ensure_no_panic().expect("no panic");
    }

    /// Like [`Self::form`], with changed options for the machines and more arguments for `init`.
    pub fn form_on(test: &str, change: &dyn Fn(&mut Options), init: &[&str]) -> Result<Self> {
        let name = format!("{test}-{}", std::process::id());
        let mut options = options(&home_images())?;
        change(&mut options);
        let lab = Lab::new(&name, &RADIATORS, options)?;
        let home = Home::new(lab, RADIATORS[0]);
        home.form_with(init)?;

        let formed = Self { home, acknowledged: Vec::new(), rounds: 0, timing: Timing::default() };
        formed.declare("")?;
        formed.wait_until_healed()?;

        // After a slow first start the address is elsewhere, and cuts its clients when it follows the service.
        let has_address = |s: &Status| s.runs_on(SERVICE).is_some_and(|on| s.address_holder() == Some(on));
        formed.home.wait(HEAL_TIMEOUT_S, "the address to be with the service", has_address)?;
        Ok(formed)
    }

    /// Applies a home.yaml with additional services: lines for the section `services:`.
    pub fn declare(&self, services: &str) -> Result<()> {
        self.declare_with(services, "")
    }

    /// Like [`Self::declare`], with additional lines for the section `volumes:`.
    pub fn declare_with(&self, services: &str, volumes: &str) -> Result<()> {
        self.home.apply(&yaml(&self.home.lab.floating().to_string(), services, volumes))
    }

    /// Applies a home.yaml with another size of the volume.
    pub fn resize(&self, size: &str) -> Result<()> {
        self.declare_changed("size: 256m", &format!("size: {size}"))
    }

    /// Applies a home.yaml in which one text is replaced by another.
    pub fn declare_changed(&self, old: &str, new: &str) -> Result<()> {
        let text = yaml(&self.home.lab.floating().to_string(), "", "");
        ensure!(text.contains(old), "home.yaml has no `{old}`");
        self.home.apply(&text.replace(old, new))
    }

    /// Waits until every radiator is on and in sync and the service runs.
    pub fn wait_until_healed(&self) -> Result<Status> {
        self.home.wait(HEAL_TIMEOUT_S, "the home to heal", is_healed)
    }

    pub fn radiator(&self, name: &str) -> Result<&Radiator> {
        Ok(self.home.lab.radiator(name)?)
    }

    /// The radiator on which the service runs.
    pub fn active(&self) -> Result<String> {
        let status =
            self.home.wait(HEAL_TIMEOUT_S, "the service to run", |s| s.runs_on(SERVICE).is_some())?;
        Ok(status.runs_on(SERVICE).context("the service runs")?.to_owned())
    }

    pub fn leader(&self) -> Result<String> {
        self.home.wait(HEAL_TIMEOUT_S, "a leader", |s| s.leader.is_some())?.leader.context("a leader")
    }

    /// Runs commands on a radiator other than these from now on.
    pub fn run_commands_away_from(&mut self, names: &[&str]) -> Result<()> {
        let other = RADIATORS.iter().find(|r| !names.contains(r)).context("another radiator")?;
        self.home.switch_to(other);
        Ok(())
    }

    /// Writes lines before a fault, during it, and after the home has healed, then checks that every acknowledged line
    /// is there. Returns the writer's report.
    pub fn audit_during(&mut self, fault: impl FnOnce(&Self) -> Result<()>) -> Result<DeliveryReport> {
        self.rounds += 1;
        let to = self.service_address();
        let prefix = self.round_prefix();
        let writer = self.writer(&to, &prefix)?;
        self.wait_for_lines(&to, &prefix, 20)?;

        fault(self)?;
        self.wait_for_fresh_status()?;
        self.wait_until_healed()?;
        self.agrees("the end of the fault", |sight| sight.condition == Condition::Running)?;
        self.wait_for_lines(&to, &prefix, 50)?;

        let delivered: DeliveryReport = writer.stop()?;
        ensure!(delivered.acknowledged.len() > 50, "hardly anything was acknowledged: {delivered:?}");
        ensure!(delivered.refused.is_empty(), "refused: {:?}", delivered.refused);
        self.add_acknowledged(&delivered);
        self.audit()?;
        Ok(delivered)
    }

    /// The prefix of the lines that [`Self::audit_during`] writes now.
    pub fn round_prefix(&self) -> String {
        format!("round-{}", self.rounds)
    }

    /// Waits until the status shows the effects of a fault that has just ended: the current leases have run out or
    /// were renewed, and every radiator has reported since.
    fn wait_for_fresh_status(&self) -> Result<()> {
        let began = Instant::now();
        let timing = self.timing;
        let is_fresh = |member: &Member| {
            let noticed_ms = timing.lease_ms + timing.margin_ms + timing.report_ms;
            began.elapsed() > Duration::from_millis(noticed_ms + member.silent_ms.unwrap_or(0))
        };
        self.home
            .wait(HEAL_TIMEOUT_S, "every radiator to report", |s| s.radiators.iter().all(is_fresh))
            .map(drop)
    }

    /// Starts a client that writes lines with this prefix until it is stopped.
    pub fn writer(&self, to: &str, prefix: &str) -> Result<ClientProcess> {
        let args = ["record", "--to", to, "--prefix", prefix, "--parallel", "2", "--pause-ms", "10"];
        Ok(ClientProcess::start(&self.home.lab, &[&args[..], &["--limit-s", "86400"]].concat(), &[])?)
    }

    /// Waits until a record service has this many more lines with a writer's prefix than now.
    pub fn wait_for_lines(&self, to: &str, prefix: &str, more: usize) -> Result<()> {
        let line_start = format!("{prefix}-");
        let written = || -> Result<Option<usize>, LabError> {
            let lines = self.list(to)?;
            Ok(lines.map(|lines| lines.iter().filter(|line| line.starts_with(&line_start)).count()))
        };

        let before = until(LINES_TIMEOUT, "the list of lines", written)?;
        let enough = || Ok(written()?.filter(|now| *now >= before + more));
        until(LINES_TIMEOUT, &format!("{more} more lines of {prefix}"), enough)?;
        Ok(())
    }

    /// Returns all lines of a record service, or `None` if it does not respond.
    fn list(&self, to: &str) -> Result<Option<Vec<String>>, LabError> {
        std::thread::sleep(LIST_INTERVAL);
        let to = to.parse().map_err(|_| LabError::Unknown { what: "address", name: to.to_owned() })?;
        self.home.lab.as_client(|| record::list(to).ok())
    }

    /// Adds a writer's acknowledged lines to those that must be there.
    pub fn add_acknowledged(&mut self, delivered: &DeliveryReport) {
        self.acknowledged.extend(delivered.acknowledged.iter().cloned());
    }

    /// Checks that all replicas become equal, so no radiator wrote in an earlier epoch.
    pub fn check_replicas(&self) -> Result<()> {
        replicas::check_equal(&self.home.lab, &RADIATORS, SERVICE)
    }

    /// Checks that every acknowledged line is there.
    pub fn audit(&self) -> Result<()> {
        self.audit_at(&self.service_address(), &self.acknowledged)
    }

    /// Checks that these lines are at the record service at `to`.
    pub fn audit_at(&self, to: &str, acknowledged: &[String]) -> Result<()> {
        let present = until(LINES_TIMEOUT, "the list of lines", || self.list(to))?;
        let audit = audit(acknowledged, &present);
        Ok(ensure_kept(audit.missing.is_empty(), || {
            let lost = audit.missing.len();
            let first = &audit.missing[..audit.missing.len().min(10)];
            format!("{lost} of {} acknowledged lines are lost: {first:?}", audit.acknowledged)
        })?)
    }

    /// The address of the service.
    pub fn service_address(&self) -> String {
        format!("{}:7000", self.home.lab.floating())
    }
}

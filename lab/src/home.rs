//! A home on the lab's machines, used as a person would: by commands on its radiators, which are printed with their
//! output. The demo and the tests with real radiators share this.

use crate::command::{LabError, until};
use crate::{Lab, Radiator};
use anyhow::{Context, Result, bail};
use serde::Deserialize;
use std::io::Write;
use std::process::{Output, Stdio};
use std::time::Duration;
use thermidor_api::states::{RadiatorState, ReplicaCondition, ServiceState};
use thermidor_api::{Request, TypedRequest, client, request};
use thermidor_model::heat::HeatReport;
use thermidor_planner::voters::VOTERS_MAX;

/// The port of a member's listener.
const HOME_PORT: u16 = 7470;

/// How long one command may take.
const COMMAND_TIMEOUT_S: u64 = 60;
/// How long `apply` may take. It waits until a changed image has been healthy for a minute.
const APPLY_TIMEOUT_S: u64 = 300;
/// How long the daemon may take to send the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks for the status, and reads only the parts that every released version sends.
struct StatusParts;

impl TypedRequest for StatusParts {
    type Table = Request;
    type Response = Status;

    fn into_table(self) -> Request {
        request::Status.into_table()
    }
}

/// The parts of `thermidor status -o json` that are used here.
#[derive(Debug, Clone, Deserialize)]
pub struct Status {
    pub generation: u64,
    /// Whether a majority answers.
    pub quorum: bool,
    pub leader: Option<String>,
    pub address: Option<Address>,
    pub radiators: Vec<Member>,
    pub services: Vec<Service>,
    pub volumes: Vec<Volume>,
    /// Messages for a person.
    pub warnings: Vec<String>,
    /// `None` if home.yaml names no tie-breaker.
    pub tie_breaker: Option<TieBreaker>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct TieBreaker {
    pub armed: bool,
    /// Why the tie-breaker is not armed.
    #[serde(rename = "why")]
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Address {
    pub holder: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Member {
    pub name: String,
    pub state: RadiatorState,
    pub votes: bool,
    /// IP and port.
    pub address: Option<String>,
    pub temperature_c: Option<f64>,
    pub target_c: Option<f64>,
    pub demand_w: Option<f64>,
    /// How the member heats.
    pub heat: Option<HeatReport>,
    /// The time since the leader last heard from this member.
    pub silent_ms: Option<u64>,
    /// Problems on this member.
    pub troubles: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Service {
    pub name: String,
    /// The radiator that may run the service.
    pub active: Option<String>,
    pub state: ServiceState,
    /// A number that rises each time another radiator becomes active.
    pub epoch: u64,
    pub reason: String,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Volume {
    pub name: String,
    pub replicas: Vec<Replica>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Replica {
    pub radiator: String,
    /// Whether the replica has every acknowledged write.
    pub in_sync: bool,
    pub state: ReplicaCondition,
}

impl Status {
    /// Formats the status on several lines, because CI cuts long ones.
    fn lines(&self) -> String {
        let Self { quorum, leader, address, radiators, services, volumes, warnings, tie_breaker, .. } = self;
        format!(
            "quorum: {quorum}, {leader:?}, {address:?}, {tie_breaker:?}\n\
             {radiators:?}\n{services:?}\n{volumes:?}\n{warnings:?}"
        )
        .replace(" { name: ", "\n  { name: ")
    }

    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|s| s.name == name)
    }

    /// The radiator on which the service runs, if it runs.
    pub fn runs_on(&self, name: &str) -> Option<&str> {
        self.service(name).filter(|s| s.state == ServiceState::Runs).and_then(|s| s.active.as_deref())
    }

    /// Whether the radiator has all acknowledged writes of every volume.
    pub fn in_sync(&self, radiator: &str) -> bool {
        let holds = |v: &Volume| v.replicas.iter().any(|r| r.radiator == radiator && r.in_sync);
        !self.volumes.is_empty() && self.volumes.iter().all(holds)
    }

    pub fn voters(&self) -> usize {
        self.radiators.iter().filter(|m| m.votes).count()
    }

    /// Whether a tie-breaker lets the home survive the loss of either of its two radiators.
    pub fn is_armed(&self) -> bool {
        self.tie_breaker.as_ref().is_some_and(|it| it.armed)
    }

    /// The radiator that has the floating address.
    pub fn address_holder(&self) -> Option<&str> {
        self.address.as_ref().and_then(|a| a.holder.as_deref())
    }

    pub fn member(&self, name: &str) -> Option<&Member> {
        self.radiators.iter().find(|m| m.name == name)
    }

    /// The radiator that needs the most heat.
    pub fn highest_demand(&self) -> Option<&Member> {
        let has_demand = |m: &&Member| m.demand_w.is_some();
        let order = |a: &&Member, b: &&Member| {
            a.demand_w.unwrap_or(f64::MIN).total_cmp(&b.demand_w.unwrap_or(f64::MIN))
        };
        self.radiators.iter().filter(has_demand).max_by(order)
    }
}

/// A home, and the radiator on which its commands are run.
#[derive(Debug)]
pub struct Home {
    pub lab: Lab,
    /// The radiator on which commands are run.
    current: String,
}

impl Home {
    pub fn new(lab: Lab, current: &str) -> Self {
        Self { lab, current: current.to_owned() }
    }

    /// The radiator on which commands are run.
    pub fn current_radiator(&self) -> &str {
        &self.current
    }

    /// Runs commands on that radiator from now on.
    pub fn switch_to(&mut self, radiator: &str) {
        self.current = radiator.to_owned();
    }

    /// Runs a command on a radiator, prints it with its output, and returns its standard output. An exit code other
    /// than 0 is an error.
    pub fn run_on(&self, radiator: &str, args: &[&str]) -> Result<String> {
        self.run_within(COMMAND_TIMEOUT_S, radiator, args)
    }

    fn run_within(&self, limit_s: u64, radiator: &str, args: &[&str]) -> Result<String> {
        println!("  {radiator}# thermidor {}", args.join(" "));
        let output = self.lab.radiator(radiator)?.thermidor(args, limit_s)?;
        let text = combined_output(&output);
        text.lines().for_each(|line| println!("    {line}"));

        if !output.status.success() {
            bail!("`thermidor {}` on {radiator} failed: {}", args.join(" "), text.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command that must fail, and returns its output.
    pub fn expect_refusal_on(&self, radiator: &str, args: &[&str]) -> Result<String> {
        println!("  {radiator}# thermidor {}", args.join(" "));
        let output = self.lab.radiator(radiator)?.thermidor(args, COMMAND_TIMEOUT_S)?;
        let text = combined_output(&output);
        text.lines().for_each(|line| println!("    {line}"));
        anyhow::ensure!(!output.status.success(), "`thermidor {}` was not refused", args.join(" "));
        Ok(text)
    }

    /// [`Home::run_on`], on the radiator where commands are run.
    pub fn run_here(&self, args: &[&str]) -> Result<String> {
        self.run_on(&self.current, args)
    }

    /// Stores a secret. Its value is passed on standard input and not printed.
    pub fn set_secret(&self, name: &str, value: &str) -> Result<()> {
        println!("  {}# thermidor secret set {name}    (the value is typed and not shown)", self.current);
        let radiator = self.lab.radiator(&self.current)?;
        let mut command = radiator.thermidor_command(&["secret", "set", name], COMMAND_TIMEOUT_S)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command.spawn().context("start thermidor")?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(value.as_bytes()).context("type the secret")?;
        }

        let output = child.wait_with_output().context("store the secret")?;
        anyhow::ensure!(
            output.status.success(),
            "the secret was not stored: {}",
            combined_output(&output).trim()
        );
        Ok(())
    }

    /// Founds the home on the first radiator, lets the others join, and waits until they vote.
    pub fn form(&self) -> Result<()> {
        self.form_with(&[])
    }

    /// Like [`Home::form`], with more arguments for `init`.
    pub fn form_with(&self, extra_args: &[&str]) -> Result<()> {
        let names: Vec<String> = self.lab.radiators().iter().map(|r| r.name().to_owned()).collect();
        let [first, rest @ ..] = names.as_slice() else { bail!("the lab has no radiators") };
        self.lab.engines_ready()?;
        self.init("maison", first, extra_args)?;

        for name in rest {
            self.join(name, &[])?;
            self.start_units(name, true)?;
            self.wait(60, &format!("{name} to be on"), |s| {
                s.member(name).is_some_and(|m| m.state == RadiatorState::On)
            })?;
        }

        let votes = match names.len() {
            1 | 2 => 1,
            3 | 4 => 3,
            _ => VOTERS_MAX,
        };
        self.wait(60, &format!("{votes} voters"), |s| s.voters() == votes)?;
        Ok(())
    }

    /// Founds a home on a radiator and waits until its daemon leads.
    pub fn init(&self, home: &str, radiator: &str, extra_args: &[&str]) -> Result<()> {
        let listen = self.listener(radiator)?;
        let mut args = vec!["init", home, "--radiator", radiator, "--listen", &listen];
        args.extend(extra_args);
        self.run_on(radiator, &args)?;
        self.start_units(radiator, true)?;
        self.wait(60, "the first radiator's daemon", |s| s.leader.is_some()).map(drop)
    }

    /// Founds a home of one radiator, applies its home.yaml, and waits until a service runs. Commands are run on that
    /// radiator from then on.
    pub fn create_and_apply(&mut self, home: &str, radiator: &str, yaml: &str, service: &str) -> Result<()> {
        self.switch_to(radiator);
        self.init(home, radiator, &[])?;
        self.apply(yaml)?;
        let runs = |s: &Status| s.runs_on(service) == Some(radiator);
        self.wait(120, &format!("{service} to run"), runs).map(drop)
    }

    /// Creates a code with which another home can become a friend of that radiator's home.
    pub fn friends_code(&self, radiator: &str) -> Result<String> {
        let output = self.run_on(radiator, &["friend", "invite", "--no-wait"])?;
        Ok(output.lines().next().context("no code was printed")?.trim().to_owned())
    }

    /// Makes the homes of two radiators friends: one creates a code, the other one enters it, and both confirm the
    /// words.
    pub fn befriend(&self, radiator: &str, guest: &str, guests_home: &str) -> Result<()> {
        let address = self.lab.radiator(radiator)?.address().to_string();
        let code = self.friends_code(radiator)?;
        self.run_on(guest, &["friend", "accept", &code, &address, "--yes"])?;
        self.run_on(radiator, &["friend", "confirm", guests_home, "--yes"]).map(drop)
    }

    /// Waits until the vault of a radiator's only friend accepts it: a vault reads its list of friends once a second.
    pub fn wait_for_only_friend(&self, limit_s: u64, radiator: &str) -> Result<()> {
        self.wait_until_reachable(limit_s, radiator, |_| true)
    }

    /// Waits until the vault of this friend accepts the radiator.
    pub fn wait_for_friend(&self, limit_s: u64, radiator: &str, friend: &str) -> Result<()> {
        self.wait_until_reachable(limit_s, radiator, |line| line["home"] == friend)
    }

    fn wait_until_reachable(
        &self,
        limit_s: u64,
        radiator: &str,
        is_meant: impl Fn(&serde_json::Value) -> bool,
    ) -> Result<()> {
        until(Duration::from_secs(limit_s), "the friend's vault to accept this home", || {
            std::thread::sleep(Duration::from_millis(300));
            let output = self.lab.radiator(radiator)?.thermidor(&["friend", "ls", "-o", "json"], 60)?;
            let list: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let mut lines = list["items"].as_array().into_iter().flatten();
            Ok(lines.any(|line| is_meant(line) && line["reachable"] == true).then_some(()))
        })?;
        Ok(())
    }

    /// Lets a machine join, with more arguments for `join`. Does not start its processes.
    pub fn join(&self, name: &str, extra_args: &[&str]) -> Result<()> {
        let invited = self.run_here(&["invite"])?;
        let token = invited.lines().next().context("invite printed no token")?.trim();
        let listen = self.listener(name)?;
        let mut args = vec!["join", token, "--radiator", name, "--listen", &listen];
        args.extend(extra_args);
        self.run_on(name, &args).map(|_| ())
    }

    /// Starts a member's processes; a witness has no ingress.
    pub fn start_units(&self, name: &str, with_ingress: bool) -> Result<()> {
        let radiator: &Radiator = self.lab.radiator(name)?;
        radiator.spawn(&["guard"])?;
        if with_ingress {
            radiator.spawn(&["ingress"])?;
        }
        radiator.spawn(&["run"])?;
        Ok(())
    }

    /// Applies a home.yaml, whatever was applied before.
    pub fn apply(&self, yaml: &str) -> Result<()> {
        self.apply_with(yaml, &[])
    }

    /// Like [`Home::apply`], with more arguments for the command.
    pub fn apply_with(&self, yaml: &str, extra_args: &[&str]) -> Result<()> {
        let path = self.lab.radiator(&self.current)?.dir().join("home.yaml");
        let file = path.to_string_lossy();
        let apply = || {
            std::fs::write(&path, yaml).context("write home.yaml")?;
            self.run_within(
                APPLY_TIMEOUT_S,
                &self.current,
                &[&["apply", &file, "--yes"], extra_args].concat(),
            )
            .map(drop)
        };

        match apply() {
            // The home was changed from elsewhere. This follows the hint for taking that back.
            Err(e) if e.to_string().contains("these files are outdated") => {
                self.run_here(&["home-yaml", "--update", &file])?;
                apply()
            }
            applied => applied,
        }
    }

    /// The address on which a member listens.
    pub fn listener(&self, name: &str) -> Result<String> {
        Ok(format!("{}:{HOME_PORT}", self.lab.radiator(name)?.address()))
    }

    /// Returns the home's status, or `None` if the home does not respond. It queries the daemon directly: starting
    /// `thermidor status` ten times a second would take the processor from the radiators.
    pub fn status(&self) -> Result<Option<Status>, LabError> {
        self.status_on(&self.current)
    }

    /// Like [`Home::status`], from the daemon of `radiator`.
    pub fn status_on(&self, radiator: &str) -> Result<Option<Status>, LabError> {
        let paths = self.lab.radiator(radiator)?.paths()?;
        Ok(client::follow(&paths, StatusParts, Some(STATUS_TIMEOUT), |_| true).ok().flatten())
    }

    /// Waits until the status meets a condition; the error contains the last status.
    pub fn wait(&self, limit_s: u64, what: &str, wanted: impl Fn(&Status) -> bool) -> Result<Status> {
        let mut last = None;
        let waited = until(Duration::from_secs(limit_s), what, || {
            std::thread::sleep(Duration::from_millis(100));
            let status = self.status()?;
            let done = status.clone().filter(|s| wanted(s));
            last = status.or(last.take());
            Ok(done)
        });

        waited.with_context(|| match &last {
            Some(status) => format!("waiting for {what}, the last status was\n{}", status.lines()),
            None => "the home returned no status".into(),
        })
    }
}

fn combined_output(output: &Output) -> String {
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Status {
        serde_json::from_str(
            r#"{"version":1,"home":"maison","generation":1,"quorum":true,"leader":"salon","address":{"address":"x","holder":"salon"},
            "radiators":[{"name":"salon","state":"on","votes":true,"temperature_c":19.5,"demand_w":40.0,"troubles":[]},
              {"name":"bureau","state":"on","votes":true,"temperature_c":16.0,"demand_w":300.0,"troubles":[]},
              {"name":"grenier","state":"on","votes":true,"temperature_c":null,"demand_w":null,"troubles":[]}],
            "services":[{"name":"mail","active":"bureau","state":"starts","epoch":1,"reason":"r"}],
            "volumes":[{"name":"mail","replicas":[{"radiator":"bureau","in_sync":true,"state":"active"},
              {"radiator":"salon","in_sync":false,"state":"catching up"}]}],"warnings":[]}"#,
        )
        .unwrap()
    }

    #[test]
    fn a_service_that_starts_does_not_run_yet() {
        let mut status = status();
        assert_eq!(status.runs_on("mail"), None);
        status.services[0].state = ServiceState::Runs;
        assert_eq!(status.runs_on("mail"), Some("bureau"));
    }

    #[test]
    fn the_neediest_is_the_one_that_wants_most_and_only_members_in_sync_hold_all() {
        let status = status();
        assert_eq!(status.highest_demand().map(|m| m.name.as_str()), Some("bureau"));
        assert!(status.in_sync("bureau") && !status.in_sync("salon") && !status.in_sync("grenier"));
        assert_eq!(status.address_holder(), Some("salon"));
    }
}

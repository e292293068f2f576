//! The steps of the demo, one function each.

use super::claims::Claims;
use crate::client::audit::audit;
use crate::client::connect_probe::ConnectReport;
use crate::client::load::DeliveryReport;
use crate::client::smtp::message_id;
use crate::command::until;
use crate::held_mounts::Loop;
use crate::home::{Home, Status};
use crate::{ClientProcess, LabError};
use anyhow::{Context, Result};
use std::fs;
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;

/// The radiators; the first founds the home.
pub const RADIATORS: [&str; 3] = ["salon", "bureau", "chambre"];

pub(super) const SERVICE: &str = "mail";
const USER: &str = "marie@maison.example";
pub(super) const SECRET: &str = "mail/marie";
/// This is no real secret: the home exists for minutes, in a network without access to any other.
pub(super) const PASSWORD: &str = "lavande-et-thym-7";

/// The simulated rooms are this many times faster than real ones.
pub(super) const SPEED: u32 = 20;
const MINIMUM_STAY_S: u32 = 15;
const MOVE_GAIN_W: u32 = 60;

/// The state of a running demo.
pub struct Demo {
    pub home: Home,
    pub ledger: Claims,
    /// Message-IDs of accepted messages.
    acknowledged: Vec<String>,
    /// Loop devices of the radiator that lost its power last.
    attached: Vec<Loop>,
}

pub(super) fn title(text: &str) {
    println!("\n{text}");
}

impl Demo {
    pub fn new(home: Home) -> Self {
        Self { home, ledger: Claims::default(), acknowledged: Vec::new(), attached: Vec::new() }
    }

    /// Runs every step; an error ends the demo.
    pub fn play(&mut self) -> Result<()> {
        self.form()?;
        self.declare()?;
        self.first_mail()?;
        self.heat_by_filler()?;
        self.heat_by_job()?;
        self.follow_heat()?;
        let dead = self.pull_plug()?;
        self.read_without(&dead)?;
        self.come_back(&dead)?;
        self.reboot_switch()?;
        self.restore_older_disk()?;
        self.summer()?;
        self.friends()
    }

    /// The home.yaml of the first half.
    pub(super) fn yaml(&self) -> String {
        let rooms = RADIATORS.map(|name| usual_room(name, 20.0)).concat();
        home_yaml(&self.home.lab.floating().to_string(), &rooms, MOVE_GAIN_W)
    }

    fn form(&mut self) -> Result<()> {
        title("Three radiators form a home");
        self.home.form()?;
        self.home.run_here(&["status"])?;
        self.ledger.claim("three radiators form a home", true, "3 voters");
        Ok(())
    }

    fn declare(&mut self) -> Result<()> {
        title("home.yaml declares what the home runs");
        let yaml = self.yaml();
        yaml.lines().for_each(|line| println!("    {line}"));
        println!(
            "  The rooms are simulated, {SPEED} times faster than real ones; minimum_stay is {MINIMUM_STAY_S} s."
        );

        self.home.set_secret(SECRET, PASSWORD)?;
        let began = Instant::now();
        self.home.apply(&yaml)?;
        let status = self.home.wait(90, "mail to run, in sync everywhere", |s| {
            s.runs_on(SERVICE).is_some() && RADIATORS.iter().all(|r| s.in_sync(r))
        })?;
        self.ledger.time("from `apply` until mail runs, with three replicas in sync", ms(began));

        // On a busy machine mail may have started before the coldest room's radiator reported its demand. It then moves
        // there after the minimum stay.
        let in_the_coldest = |s: &Status| {
            s.runs_on(SERVICE).is_some() && s.runs_on(SERVICE) == s.highest_demand().map(|m| m.name.as_str())
        };
        let status = self.home.wait(60, "mail to run in the coldest room", in_the_coldest).unwrap_or(status);

        self.home.run_here(&["status"])?;
        self.home.run_here(&["explain", SERVICE])?;
        let observed =
            format!("{} needs the most heat", status.highest_demand().map_or("nobody", |m| m.name.as_str()));
        self.ledger.claim("mail runs in the coldest room", in_the_coldest(&status), observed);
        Ok(())
    }

    fn first_mail(&mut self) -> Result<()> {
        title("200 messages are sent by SMTP and read by IMAP");
        let delivered: DeliveryReport = self.smtp("first", &["--count", "200"])?.report()?;
        let all = delivered.acknowledged.len() == 200;
        self.ledger.claim("200 messages are accepted", all, errors_of(&delivered));
        self.remember(&delivered);
        self.audit("every accepted message can be read by IMAP")
    }

    fn follow_heat(&mut self) -> Result<()> {
        title("Another room needs heat: only target temperatures are changed, and mail moves there");
        let status =
            self.home.wait(30, "a leader", |s| s.leader.is_some() && s.runs_on(SERVICE).is_some())?;
        let from = status.runs_on(SERVICE).context("mail runs")?.to_owned();

        // Mail moves to the leader if possible, so that the next power loss hits service, leader and address at once.
        let leader = status.leader.clone().filter(|l| *l != from);
        let other = || RADIATORS.iter().find(|r| **r != from).map(|r| (*r).to_owned());
        let to = leader.or_else(other).context("another radiator")?;
        self.heat_up(&from, &to)?;
        self.follow_the_leader()
    }

    /// Moves mail to the leader, by heat. On a busy machine another leader may be elected meanwhile, so this is tried
    /// three times; then the demo continues without it.
    fn follow_the_leader(&mut self) -> Result<()> {
        for _ in 0..3 {
            let status =
                self.home.wait(30, "a leader", |s| s.leader.is_some() && s.runs_on(SERVICE).is_some())?;
            let active = status.runs_on(SERVICE);
            let leader = status.leader.as_deref();
            let (Some(active), Some(leader)) = (active, leader) else { break };
            if active == leader {
                break;
            }
            self.heat_up(active, leader)?;
        }
        Ok(())
    }

    /// Raises the target of `to` and lowers the others until mail runs on `to`, while a client keeps connecting.
    fn heat_up(&mut self, from: &str, to: &str) -> Result<()> {
        let connect_probe = self.connect_probe()?;
        std::thread::sleep(Duration::from_millis(500));

        // Both other rooms get a low target, since mail could move to the third one otherwise.
        for other in RADIATORS.iter().filter(|r| **r != to) {
            self.home.run_here(&["target", other, "12"])?;
        }
        self.home.run_here(&["target", to, "24"])?;
        let began = Instant::now();
        let status = self.home.wait(90, "mail to follow the heat", |s| s.runs_on(SERVICE) == Some(to))?;
        self.ledger.time(
            &format!("from the new target until mail runs on {to}, including the minimum stay"),
            ms(began),
        );

        let reason = status.service(SERVICE).map(|s| s.reason.clone()).unwrap_or_default();
        self.ledger.claim(&format!("mail follows the heat from {from} to {to}"), true, reason);

        std::thread::sleep(Duration::from_secs(1));
        let connected: ConnectReport = connect_probe.stop()?;
        self.ledger.time("longest wait for an SMTP greeting during the move", connected.longest_wait_ms);
        let held =
            connected.refused_count() == 0 && connected.greeted == connected.tried && connected.tried > 0;
        let failure = connected.first_failure.clone().unwrap_or_default();
        let observed =
            format!("{} of {} connections got a greeting {failure}", connected.greeted, connected.tried);
        self.ledger.claim("no connection is refused or reset during the move", held, observed.trim());
        Ok(())
    }

    /// Waits until one radiator leads, runs mail and has the address. Failing that, waits only until mail runs.
    fn gather_roles(&mut self) -> Result<Status> {
        let has_all_roles = |s: &Status| {
            s.runs_on(SERVICE).is_some()
                && s.leader.as_deref() == s.runs_on(SERVICE)
                && s.address_holder() == s.runs_on(SERVICE)
        };
        let mut with_all_roles =
            self.home.wait(30, "one radiator to lead, run mail and have the address", has_all_roles);
        if with_all_roles.is_err() {
            self.follow_the_leader()?;
            with_all_roles =
                self.home.wait(30, "one radiator to lead, run mail and have the address", has_all_roles);
        }
        match with_all_roles {
            Ok(status) => Ok(status),
            Err(_) => self.home.wait(30, "mail to run", |s| s.runs_on(SERVICE).is_some()),
        }
    }

    /// Cuts the power of the radiator that runs mail, while mail arrives; returns its name.
    fn pull_plug(&mut self) -> Result<String> {
        title("A radiator loses its power, while mail arrives");
        let status = self.gather_roles()?;
        let dead = status.runs_on(SERVICE).context("mail runs")?.to_owned();
        let leads = status.leader.as_deref() == Some(&dead);
        let holds = status.address_holder() == Some(&dead);
        let observed = format!("{dead} (leads the home: {leads}, has the address: {holds})");
        let claim = "the radiator that loses its power runs mail, leads the home and has its address";
        self.ledger.claim(claim, leads && holds, observed);

        let survivor = self.other_radiator(&dead)?;
        self.home.switch_to(&survivor);

        // Clients work before, during and after the power cut.
        let stream = self.smtp("plug", &["--pause-ms", "20"])?;
        let connect_probe = self.connect_probe()?;
        std::thread::sleep(Duration::from_secs(3));

        println!(
            "  {dead} loses its power: all its processes and containers are killed, and its network link is down"
        );
        let began = Instant::now();
        let radiator = self.home.lab.radiator(&dead)?;
        self.attached = Loop::of(&radiator.pids_where(|_| true))?;
        radiator.power_off()?;
        let status =
            self.home.wait(60, "mail to run elsewhere", |s| s.runs_on(SERVICE).is_some_and(|r| r != dead))?;
        let shown_after_ms = ms(began);

        std::thread::sleep(Duration::from_secs(5));
        let connected: ConnectReport = connect_probe.stop()?;
        let delivered: DeliveryReport = stream.stop()?;
        self.home.run_here(&["status"])?;

        self.ledger.time("failover: longest time without an SMTP greeting", connected.longest_gap_ms);
        self.ledger.time("failover: longest time without an accepted message", delivered.longest_gap_ms);
        self.ledger.time("failover: until `status` shows the new radiator", shown_after_ms);

        let successor = status.runs_on(SERVICE).unwrap_or("nobody").to_owned();
        self.ledger.claim("mail continues on another radiator", successor != "nobody", successor);
        let observed =
            format!("{} accepted, {} resent", delivered.acknowledged.len(), delivered.resent.len());
        let held = delivered.acknowledged.len() > 10 && delivered.refused.is_empty();
        self.ledger.claim(
            "mail is accepted again, and no message is refused",
            held,
            format!("{observed}{}", errors_of(&delivered)),
        );
        self.remember(&delivered);
        Ok(dead)
    }

    /// Reads all mail while the dead radiator's disk is not available.
    fn read_without(&mut self, dead: &str) -> Result<()> {
        title(&format!("{dead}'s disk is removed before any mail is read"));
        let dir = self.home.lab.radiator(dead)?.dir().to_owned();
        let data = dir.join("data");
        let away = dir.join("data.away");

        let still_attached = self.attached.iter().filter(|l| l.is_attached());
        let still_attached: Vec<_> = still_attached.map(|l| l.device.clone()).collect();
        let claim = "the volumes of the radiator without power are no longer attached";
        self.ledger.claim(
            claim,
            !self.attached.is_empty() && still_attached.is_empty(),
            still_attached.join(", "),
        );

        fs::rename(&data, &away).context("take the disk away")?;
        let read = self.audit(&format!("every accepted message can be read without {dead}"));
        fs::rename(&away, &data).context("bring the disk back")?;
        read
    }

    fn come_back(&mut self, dead: &str) -> Result<()> {
        title(&format!("{dead} returns and resyncs"));
        let began = Instant::now();
        self.home.lab.radiator(dead)?.power_on()?;
        let back = |s: &Status| {
            s.in_sync(dead) && s.member(dead).is_some_and(|m| m.votes && m.state == RadiatorState::On)
        };
        self.home.wait(90, "it to be in sync and vote", back)?;
        self.ledger.time("from power on until the radiator is in sync", ms(began));
        self.ledger.claim("the radiator returns, is in sync and votes again", true, "");

        // Mail may have moved back already because of the heat; then `move` would do nothing.
        if self.home.wait(30, "mail to run", |s| s.runs_on(SERVICE).is_some())?.runs_on(SERVICE) != Some(dead)
        {
            self.home.run_here(&["move", SERVICE, dead])?;
        }
        self.home.wait(90, "mail to run on it", |s| s.runs_on(SERVICE) == Some(dead))?;
        self.audit(&format!("every accepted message can be read from {dead}, which runs mail again"))
    }

    fn summer(&mut self) -> Result<()> {
        title("Summer: the home goes down to one radiator and back without a command, while mail arrives");
        let is_whole = |s: &Status| {
            s.voters() == 3 && s.runs_on(SERVICE).is_some() && RADIATORS.iter().all(|r| s.in_sync(r))
        };
        let first =
            self.home.wait(90, "three voters", is_whole)?.runs_on(SERVICE).context("mail runs")?.to_owned();
        self.home.switch_to(&self.other_radiator(&first)?);

        let stream = self.smtp("summer", &["--pause-ms", "200"])?;
        println!("  {first}, which runs mail, is shut down");
        self.home.lab.radiator(&first)?.shut_down()?;

        // The vote goes to the radiator that runs mail now, so the other one may lose its power.
        let has_the_vote =
            |s: &Status| s.voters() == 1 && s.leader.is_some() && s.runs_on(SERVICE) == s.leader.as_deref();
        let last =
            self.home.wait(60, "mail to run on the only voter", has_the_vote)?.leader.context("a leader")?;
        let second = self.other_radiator(&last)?;
        self.home.switch_to(&last);
        let advice = format!("Keep {last} on. You can switch");
        let is_advised = self.home.run_here(&["status"])?.contains(&advice);
        self.ledger.claim("`status` says which plug may be pulled", is_advised, second.clone());

        self.home.lab.radiator(&second)?.power_off()?;
        let alone: DeliveryReport = self.smtp("alone", &["--count", "20"])?.report()?;
        self.ledger.claim(
            &format!("{last} alone accepts mail"),
            alone.acknowledged.len() == 20,
            errors_of(&alone),
        );
        self.remember(&alone);
        self.remember(&stream.stop()?);

        for name in [&first, &second] {
            self.home.lab.radiator(name)?.power_on()?;
        }
        self.home.wait(90, "all to be in sync and vote", is_whole)?;
        self.audit("in autumn all three vote again, and every accepted message can be read")
    }

    fn floating_endpoint(&self, port: u16) -> String {
        format!("{}:{port}", self.home.lab.floating())
    }

    pub(super) fn smtp(&self, prefix: &str, more: &[&str]) -> Result<ClientProcess, LabError> {
        let to = self.floating_endpoint(25);
        let mut args = vec!["smtp", "--to", &to, "--rcpt", USER, "--prefix", prefix];
        args.extend(more);
        ClientProcess::start(&self.home.lab, &args, &[])
    }

    fn connect_probe(&self) -> Result<ClientProcess, LabError> {
        let to = self.floating_endpoint(25);
        ClientProcess::start(&self.home.lab, &["connect", "--to", &to, "--every-ms", "50"], &[])
    }

    pub(super) fn remember(&mut self, delivered: &DeliveryReport) {
        self.acknowledged.extend(delivered.acknowledged.iter().map(|name| message_id(name)));
    }

    /// Checks that every accepted message is in the mailbox. Postfix accepts a message before it delivers it, so this
    /// waits up to a minute for missing ones.
    pub(super) fn audit(&mut self, text: &str) -> Result<()> {
        let to = self.floating_endpoint(993);
        let mut last = None;
        let waited = until(Duration::from_secs(60), "every message", || {
            let args = ["imap", "--to", &to, "--user", USER];
            let client =
                ClientProcess::start(&self.home.lab, &args, &[("THERMIDOR_IMAP_PASSWORD", PASSWORD)])?;
            match client.report::<Vec<String>>() {
                Ok(present) => last = Some(audit(&self.acknowledged, &present)),
                Err(error) => println!("  can't read the mailbox yet: {error}"),
            }
            let whole = last.as_ref().is_some_and(|a| a.missing.is_empty());
            if !whole {
                std::thread::sleep(Duration::from_secs(1));
            }
            Ok(whole.then_some(()))
        });

        let observed = match &last {
            None => "can't read the mailbox".to_owned(),
            Some(a) => {
                let missing =
                    if a.missing.is_empty() { String::new() } else { format!(", missing {:?}", a.missing) };
                format!(
                    "{} accepted, {} in the mailbox, {} of them twice{missing}",
                    a.acknowledged, a.present, a.duplicates
                )
            }
        };
        self.ledger.claim(text, waited.is_ok() && !self.acknowledged.is_empty(), observed);
        Ok(())
    }

    pub(super) fn other_radiator(&self, than: &str) -> Result<String> {
        let radiators = RADIATORS.iter().filter(|r| **r != than);
        let mut powered = radiators.filter(|r| self.home.lab.radiator(r).is_ok_and(|r| r.has_power()));
        powered.next().map(|r| (*r).to_owned()).context("no other radiator has power")
    }

    /// Prints the last lines of all logs, after a failure.
    pub fn print_ends_of_logs(&self) {
        for radiator in self.home.lab.radiators() {
            for unit in ["run", "guard", "ingress"] {
                let path = radiator.dir().join("logs").join(format!("{unit}.log"));
                let Ok(text) = fs::read_to_string(path) else { continue };
                println!("-- {} {unit}", radiator.name());
                let lines: Vec<&str> = text.lines().collect();
                lines[lines.len().saturating_sub(15)..].iter().for_each(|line| println!("   {line}"));
            }
        }
    }
}

pub(super) fn ms(since: Instant) -> u64 {
    since.elapsed().as_millis() as u64
}

pub(super) fn errors_of(delivered: &DeliveryReport) -> String {
    let mut text = String::new();
    if let Some((name, response)) = delivered.refused.first_key_value() {
        text.push_str(&format!(" refused: {} ({name}: {response})", delivered.refused.len()));
    }
    if let Some((failure, times)) = delivered.not_opened.first_key_value() {
        text.push_str(&format!(" failed connections: {times} ({failure})"));
    }
    text
}

/// A radiator's lines in home.yaml.
pub(super) fn usual_room(name: &str, target_c: f64) -> String {
    let start = match name {
        "salon" => 20.5,
        "bureau" => 16.0,
        _ => 20.2,
    };
    format!(
        "  {name}:\n    heats: room\n    power: 250\n    sensor: {{ simulated: {{ start: {start:.1}, loss_w_per_k: 10, \
         capacity_kj_per_k: 837, outdoor: 5, speed: {SPEED} }} }}\n    comfort: {{ target: {target_c:.1} }}\n"
    )
}

pub(super) fn home_yaml(address: &str, rooms: &str, move_gain_w: u32) -> String {
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{rooms}\
         placement: {{ move_gain_w: {move_gain_w}, minimum_stay: {MINIMUM_STAY_S}s, moves_per_day: 48 }}\n\
         services:\n  {SERVICE}:\n    recipe: mail\n    settings:\n      domain: maison.example\n      \
         accounts: {{ marie: {{ password: secret:{SECRET} }} }}\n    volumes: [ \"mail:/srv/mail\" ]\n\
         volumes:\n  mail: {{ size: 1g, replicas: 3, durability: 2 }}\n"
    )
}

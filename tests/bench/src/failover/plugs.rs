//! A home of three in which radiators lose their power and services move, and clients that measure the interruptions.

use super::greetings::{Gap, GreetedClient};
use crate::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use rand::RngExt;
use std::time::{Duration, Instant};
use thermidor_api::states::RadiatorState;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{ClientProcess, Lab, Options, Radiator, home_images};
use thermidor_model::timing::Timing;
use thermidor_tests::homes::network_holders::wait_for_holders;
use thermidor_tests::homes::timeline::{Line, logged};
use thermidor_tests::options;

const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
/// How long steps that are not measured may take.
const STEP_TIMEOUT_S: u64 = 120;
/// With this `move_gain_w` no service moves for heat.
const NEVER_W: u32 = 20_000;
/// How long lines are written before a standby fails; three times as long afterwards.
const WRITE_DURATION: Duration = Duration::from_secs(1);
/// For so long after a power cut or a move no `status` takes processor time from it.
const UNDISTURBED_DURATION: Duration = Duration::from_secs(2);

/// A service and its port.
#[derive(Debug, Clone, Copy)]
pub struct ProbedService {
    pub name: &'static str,
    port: u16,
    /// Its lines in `services:`.
    pub yaml: &'static str,
    volume: bool,
    /// The time between two connections of its client.
    interval_ms: u64,
}

/// A minimal service in Perl that only greets. It starts at once and has no volume.
pub const GREETER: ProbedService = ProbedService {
    name: "greeter",
    port: 7001,
    yaml: r#"  greeter:
    image: thermidor/record:1
    command: [ "perl", "-MIO::Socket::INET", "-e", "$$SIG{TERM}=sub{exit}; $$SIG{PIPE}='IGNORE'; $$s=IO::Socket::INET->new(LocalPort=>7001,Listen=>128,ReuseAddr=>1) or die; while(1){ $$c=$$s->accept or next; print $$c qq(220 greeter\r\n); close $$c }" ]
    ports: [ "7001:7001" ]
    stop_grace_period: 2s
"#,
    volume: false,
    interval_ms: 10,
};

/// The record service, on a replicated volume.
pub const RECORD: ProbedService = ProbedService {
    name: "record",
    port: 7000,
    yaml: r#"  record:
    image: thermidor/record:1
    ports: [ "7000:7000" ]
    volumes: [ "record:/data" ]
    stop_grace_period: 2s
"#,
    volume: true,
    interval_ms: 10,
};

/// Real Postfix and Dovecot.
pub const MAIL: ProbedService = ProbedService {
    name: "mail",
    port: 25,
    yaml: r#"  mail:
    recipe: mail
    settings:
      domain: maison.example
      accounts: { marie: { password: secret:mail/marie } }
    volumes: [ "mail:/srv/mail" ]
"#,
    volume: true,
    interval_ms: 50,
};

/// The radiator that loses its power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    /// The active one, which has the address and is not the leader.
    Active,
    /// The active one, which has the address and is the leader.
    ActiveAndLeader,
}

pub struct PowerCutHome {
    pub home: Home,
    /// When the active radiator last lost its power.
    pub last_cut: Option<Instant>,
    services: Vec<ProbedService>,
}

fn yaml(address: &str, services: &[ProbedService], room: &str) -> String {
    let radiators: String = RADIATORS.iter().map(|name| format!("  {name}: {room}\n")).collect();
    let volumes: String = services
        .iter()
        .filter(|s| s.volume)
        .map(|s| format!("  {}: {{ size: 256m, replicas: 3, durability: 2 }}\n", s.name))
        .collect();
    let services: String = services.iter().map(|s| s.yaml).collect();
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{radiators}\
         placement: {{ minimum_stay: 1s, moves_per_day: 1000, move_gain_w: {NEVER_W} }}\nservices:\n{services}volumes:\n{volumes}"
    )
}

impl PowerCutHome {
    /// Forms the home and waits until all services run.
    pub fn form(environment: &BenchEnvironment, name: &str, services: &[ProbedService]) -> Result<Self> {
        Self::form_with(environment, name, services, "{ heats: room, power: 250 }", "")
    }

    /// Like [`Self::form`], with `room` as the declaration of each radiator, and `more` lines for home.yaml.
    pub fn form_with(
        environment: &BenchEnvironment,
        name: &str,
        services: &[ProbedService],
        room: &str,
        more: &str,
    ) -> Result<Self> {
        let name = format!("{name}-{}", std::process::id());
        let mail = services.iter().any(|s| s.name == MAIL.name);
        let options = Options { binary: environment.thermidor.clone(), ..options(&home_images())? };
        let home = Home::new(Lab::new(&name, &RADIATORS, options)?, RADIATORS[0]);
        home.form()?;

        if mail {
            home.set_secret("mail/marie", "lavande-et-thym-7")?;
        }
        home.apply(&(yaml(&home.lab.floating().to_string(), services, room) + more))?;
        let power_cut_home = Self::around(home, services);
        power_cut_home.wait_until_healed()?;
        Ok(power_cut_home)
    }

    /// Wraps a home that runs these services already. With two radiators, only [`Self::cut`] and the clients work.
    pub fn around(home: Home, services: &[ProbedService]) -> Self {
        Self { home, last_cut: None, services: services.to_vec() }
    }

    pub fn wait_until_healed(&self) -> Result<Status> {
        self.home.wait(STEP_TIMEOUT_S, "the home to heal", |s| {
            self.services.iter().all(|p| s.runs_on(p.name).is_some())
                && (self.services.iter().all(|p| !p.volume) || RADIATORS.iter().all(|r| s.in_sync(r)))
                && RADIATORS
                    .iter()
                    .all(|r| s.member(r).is_some_and(|m| m.state == RadiatorState::On && m.votes))
        })
    }

    /// Where the first service runs, and what kind of victim that radiator would be.
    pub fn active(&self) -> Result<(String, Victim)> {
        let status = self.wait_until_healed()?;
        let first = self.services.first().context("a service")?;
        let active = status.runs_on(first.name).context("it runs")?.to_owned();
        let leads = status.leader.as_deref() == Some(&*active);
        Ok((active, if leads { Victim::ActiveAndLeader } else { Victim::Active }))
    }

    /// Moves all services and the address to one radiator of this kind, unless they are on one. Returns its name.
    pub fn gather(&self, kind: Victim) -> Result<String> {
        let (active, present) = self.active()?;
        let status = self.wait_until_healed()?;
        let leader = status.leader.as_deref().context("a leader")?;
        let to = match kind {
            _ if kind == present => active.as_str(),
            Victim::ActiveAndLeader => leader,
            Victim::Active => RADIATORS.into_iter().find(|r| *r != leader).context("a standby")?,
        };

        for service in self.services.iter().filter(|service| status.runs_on(service.name) != Some(to)) {
            self.home.run_here(&["move", service.name, to])?;
        }
        let is_gathered = |s: &Status| {
            self.services.iter().all(|p| s.runs_on(p.name) == Some(to)) && s.address_holder() == Some(to)
        };
        if !is_gathered(&status) {
            self.home.wait(STEP_TIMEOUT_S, "everything on one radiator", is_gathered)?;
            ensure!(self.active()? == (to.to_owned(), kind), "another leads by now");
        }

        wait_for_holders(&self.home.lab, &RADIATORS, to)?;
        Ok(to.to_owned())
    }

    fn run_commands_away_from(&mut self, name: &str) -> Result<()> {
        let seat = RADIATORS.iter().find(|r| **r != name).context("another radiator")?;
        self.home.switch_to(seat);
        Ok(())
    }

    /// Cuts the power; returns for each service the time in which no client was greeted.
    pub fn pull_active(&mut self, kind: Victim) -> Result<Vec<Gap>> {
        let dead = self.gather(kind)?;
        let gaps = self.cut(&dead)?;
        self.power_on(&dead)?;
        Ok(gaps)
    }

    /// Cuts the power of `dead`, which has all services, and leaves it off. Returns the gap of each service.
    pub fn cut(&mut self, dead: &str) -> Result<Vec<Gap>> {
        self.run_commands_away_from(dead)?;
        let clients: Vec<GreetedClient> =
            self.services.iter().map(|service| self.client(service)).collect::<Result<_>>()?;

        // The cut comes at any moment between two renewals of the lease, and between two reports.
        let phase_ms = rand::rng().random_range(0..Timing::default().report_ms);
        std::thread::sleep(Duration::from_millis(phase_ms));
        self.last_cut = Some(Instant::now());
        self.radiator(dead)?.power_off()?;
        std::thread::sleep(UNDISTURBED_DURATION);

        self.home.wait(STEP_TIMEOUT_S, "the services to run elsewhere", |s| {
            self.services.iter().all(|p| s.runs_on(p.name).is_some_and(|on| on != dead))
        })?;
        clients.into_iter().map(GreetedClient::longest_gap).collect()
    }

    /// Returns once the radiator could take the services again.
    pub fn power_on(&self, name: &str) -> Result<Status> {
        let radiator = self.radiator(name)?;
        radiator.power_on()?;
        radiator.engine_ready()?;
        self.wait_until_healed()
    }

    /// Moves the first service away from that radiator; returns the time in which no client was greeted.
    pub fn move_first(&self, from: &str) -> Result<Gap> {
        let service = self.services.first().context("a service")?;
        let to = *RADIATORS.iter().find(|r| **r != from).context("another radiator")?;
        let client = self.client(service)?;
        self.home.run_here(&["move", service.name, to])?;
        std::thread::sleep(UNDISTURBED_DURATION);
        self.home.wait(STEP_TIMEOUT_S, "it to move", |s| s.runs_on(service.name) == Some(to))?;
        client.longest_gap()
    }

    pub fn log(&self) -> Vec<Line> {
        self.home.lab.radiators().iter().flat_map(logged).collect()
    }

    /// Cuts the power of a standby, which is the leader or not, while lines are written. Returns the seconds in
    /// which no line was acknowledged. The service must not move.
    pub fn pull_standby(&mut self, leads: bool) -> Result<f64> {
        let active = self.gather(Victim::Active)?;
        let leader = self.wait_until_healed()?.leader.context("a leader")?;
        let third = RADIATORS.iter().find(|r| **r != leader && **r != active).context("a third")?.to_string();
        let dead = if leads { leader } else { third };
        self.run_commands_away_from(&dead)?;

        let to = format!("{}:{}", self.home.lab.floating(), RECORD.port);
        let prefix = format!("stall-{}", jiff::Timestamp::now().as_millisecond());
        let args = ["record", "--to", &to, "--prefix", &prefix, "--pause-ms", "5"];
        let writer = ClientProcess::start(&self.home.lab, &args, &[])?;

        std::thread::sleep(WRITE_DURATION);
        self.radiator(&dead)?.power_off()?;
        std::thread::sleep(WRITE_DURATION * 3);
        let delivered: DeliveryReport = writer.stop()?;

        let status = self.power_on(&dead)?;
        ensure!(status.runs_on(RECORD.name) == Some(&*active), "a standby's loss moved the service");
        Ok(delivered.longest_gap_ms as f64 / 1000.0)
    }

    pub fn radiator(&self, name: &str) -> Result<&Radiator> {
        Ok(self.home.lab.radiator(name)?)
    }

    /// A client of a service, once it is being greeted.
    pub fn client(&self, service: &ProbedService) -> Result<GreetedClient> {
        GreetedClient::start(
            &self.home.lab,
            (self.home.lab.floating(), service.port).into(),
            Duration::from_millis(service.interval_ms),
        )
    }
}

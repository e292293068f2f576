//! A home of a given size in a lab, and the times of what people do with it.

use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use std::cell::Cell;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use thermidor_api::states::{RadiatorState, ReplicaCondition, ServiceState};
use thermidor_api::{client, request};
use thermidor_lab::command::{LabError, until};
use thermidor_lab::home::{Home, Replica, Status};
use thermidor_lab::supervised_process::Unit;
use thermidor_lab::{Lab, Options, Radiator, home_images};
use thermidor_machine::guard::end_pauses;
use thermidor_model::Outcome;
use thermidor_model::testing::marker;
use thermidor_raft::HomeClient;
use thermidor_tests::options;

/// How long anything may take.
const WAIT_TIMEOUT_S: u64 = 900;
/// This is longer than standbys wait before they start their network holders.
const QUIET_S: u64 = 10;
const REPLICAS: usize = 3;
/// How many entries of history are proposed at once, and how long each may take.
const CALLERS: usize = 100;
const ENTRY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct HomeSize {
    pub radiators: u32,
    /// The first of them has the volume.
    pub services: u32,
    pub volume_gib: u32,
    /// How many events are recorded beforehand, each by its own entry of the log.
    pub history: u32,
}

impl HomeSize {
    pub const LEAST: Self = Self { radiators: 3, services: 1, volume_gib: 1, history: 0 };

    fn radiator_names(self) -> Vec<String> {
        (1..=self.radiators).map(|number| format!("r{number}")).collect()
    }

    /// Each service only sleeps, and has a published port and its own network.
    fn yaml(self, address: Ipv4Addr, power_w: u32) -> String {
        let mut lines = vec![format!("home: maison\naddress: {address}/24\nradiators:")];
        for name in self.radiator_names() {
            lines.push(format!("  {name}: {{ heats: room, power: {power_w} }}"));
        }
        lines.push("services:".into());
        for number in 1..=self.services {
            lines.push(format!("  service-{number}:\n    image: thermidor/record:1"));
            lines.push(format!("    command: [ sleep, 1d ]\n    ports: [ \"{}:7000\" ]", 20_000 + number));
            if number == 1 {
                lines.push("    volumes: [ \"data:/data\" ]".into());
            }
        }
        lines.push(format!("volumes:\n  data: {{ size: {}g, replicas: {REPLICAS} }}\n", self.volume_gib));
        lines.join("\n")
    }

    /// Whether all radiators are on, all services run, and all replicas are in sync.
    fn is_healthy(self, status: &Status) -> bool {
        let works = |r: &&Replica| {
            r.in_sync && matches!(r.state, ReplicaCondition::Active | ReplicaCondition::Following)
        };
        status.quorum
            && status.address_holder().is_some()
            && status.radiators.iter().filter(|m| m.state == RadiatorState::On).count()
                == self.radiators as usize
            && status.services.iter().filter(|s| s.state == ServiceState::Runs).count()
                == self.services as usize
            && status.volumes.iter().flat_map(|v| &v.replicas).filter(works).count() == REPLICAS
    }
}

pub struct SizedHome {
    home: Home,
    size: HomeSize,
    /// The radiators' declared power. Every `apply` raises it: a change that restarts nothing.
    power_w: Cell<u32>,
}

impl SizedHome {
    /// Forms the home and waits until it is healthy.
    pub fn form(environment: &BenchEnvironment, size: HomeSize) -> Result<Self> {
        static FORMED: AtomicU32 = AtomicU32::new(0);
        let name = format!("scale{}-{}", FORMED.fetch_add(1, Ordering::Relaxed), std::process::id());
        let names = size.radiator_names();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let options = Options { binary: environment.thermidor.clone(), ..options(&home_images())? };
        let home = Home::new(Lab::new(&name, &names, options)?, names[0]);
        home.form()?;

        let formed = Self { home, size, power_w: Cell::new(250) };
        record_events(formed.seat()?, size.history)?;

        let began = Instant::now();
        formed.time_apply()?;
        formed.wait_until_healthy()?;
        let seconds = began.elapsed().as_secs_f64();

        let used = formed.seat()?.run("sh", &["-c", "du -shx $THERMIDOR_DATA/ | cut -f1"])?;
        environment.log(format!(
            "{size:?}: healthy {seconds:.1} s after the first apply; the first radiator's data take {}",
            used.trim()
        ));
        wait_until_quiet(formed.radiators())?;
        Ok(formed)
    }

    pub fn radiators(&self) -> &[Radiator] {
        self.home.lab.radiators()
    }

    pub fn time_status(&self) -> Result<f64> {
        self.time_command(&["status"], &format!("service-{}", self.size.services))
    }

    pub fn time_apply(&self) -> Result<f64> {
        self.power_w.set(self.power_w.get() + 1);
        let path = self.seat()?.dir().join("home.yaml");
        let yaml = self.size.yaml(self.home.lab.floating(), self.power_w.get());
        std::fs::write(&path, yaml).context("write home.yaml")?;
        self.time_command(&["apply", &path.to_string_lossy(), "--yes"], "Applied")
    }

    /// Kills all daemons, ends the pauses that follow, and waits until the guards have ended all containers.
    /// The time is from the start of the daemons until the home is healthy.
    pub fn time_start(&self) -> Result<f64> {
        let before = self.wait_until_healthy()?;
        self.with_daemons(Unit::down9)?;
        for radiator in self.radiators() {
            let run_dir = radiator.paths()?.run;
            until(Duration::from_secs(WAIT_TIMEOUT_S), "all containers to end", || {
                std::thread::sleep(Duration::from_millis(100));
                end_pauses(&run_dir, false).map_err(|source| LabError::File {
                    what: "end the pauses in",
                    path: run_dir.clone(),
                    source,
                })?;
                let containers = radiator.run("docker", &["ps", "-q", "--filter", "label=thermidor.home"])?;
                Ok(containers.trim().is_empty().then_some(()))
            })?;
        }

        let began = Instant::now();
        self.with_daemons(Unit::up)?;
        self.home.wait(WAIT_TIMEOUT_S, "all services to run again", |status| {
            let mut services = status.services.iter().zip(&before.services);
            self.size.is_healthy(status) && services.all(|(now, was)| now.epoch > was.epoch)
        })?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Like [`Self::time_start`], and then waits until the home no longer slows another measurement.
    pub fn time_start_and_settle(&self) -> Result<f64> {
        let seconds = self.time_start()?;
        wait_until_quiet(self.radiators())?;
        Ok(seconds)
    }

    fn with_daemons(&self, act: fn(&Unit)) -> Result<()> {
        Ok(self.radiators().iter().try_for_each(|radiator| radiator.unit("run", act))?)
    }

    fn seat(&self) -> Result<&Radiator> {
        Ok(self.home.lab.radiator(self.home.current_radiator())?)
    }

    fn wait_until_healthy(&self) -> Result<Status> {
        self.home.wait(WAIT_TIMEOUT_S, "a healthy home", |status| self.size.is_healthy(status))
    }

    /// The time of a command that must succeed and print a text.
    fn time_command(&self, args: &[&str], expected: &str) -> Result<f64> {
        let began = Instant::now();
        let output = self.seat()?.thermidor(args, WAIT_TIMEOUT_S)?;
        let seconds = began.elapsed().as_secs_f64();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success() && text.contains(expected), "`thermidor {}`: {text}", args.join(" "));
        Ok(seconds)
    }
}

/// Waits until no container has started for a while. Standbys start their network holders last, which would count as
/// the home's idle cost, and slow other measurements.
pub fn wait_until_quiet(radiators: &[Radiator]) -> Result<()> {
    Ok(until(Duration::from_secs(2 * WAIT_TIMEOUT_S), "the last network holder", || {
        std::thread::sleep(Duration::from_secs(QUIET_S));
        let since = format!("--since={QUIET_S}s");
        let mut starts = String::new();
        for radiator in radiators {
            starts += &radiator.run("docker", &["events", &since, "--until=0s", "--filter=event=start"])?;
        }
        Ok(starts.trim().is_empty().then_some(()))
    })?)
}

/// Records events, each by its own entry of the log.
pub fn record_events(seat: &Radiator, entries: u32) -> Result<()> {
    let paths = seat.paths()?;
    seat.on_network(|| -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let home = HomeClient::open(&paths.data)?;
            let numbers = stream::iter(0..entries).map(anyhow::Ok);
            numbers.try_for_each_concurrent(CALLERS, |number| record_event(&home, number)).await
        })
    })??;

    let what = "the first radiator to have all events";
    Ok(until(ENTRY_TIMEOUT, what, || {
        let state = client::call(&paths, request::State);
        Ok(state.is_ok_and(|state| state.next_event > u64::from(entries)).then_some(()))
    })?)
}

async fn record_event(home: &HomeClient, number: u32) -> Result<()> {
    let text = format!("this is entry {number} of the home's history");

    let outcome = home.propose(marker(text), tokio::time::Instant::now() + ENTRY_TIMEOUT).await?;
    ensure!(outcome == Outcome::Done, "an event was refused: {outcome:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_largest_home_is_valid() {
        let size = HomeSize { radiators: 9, services: 100, volume_gib: 100, history: 0 };
        let yaml = size.yaml(Ipv4Addr::new(192, 168, 1, 50), 250);
        let parsed = thermidor_yaml::parse(&yaml, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files);
        let (spec, _) = parsed.unwrap_or_else(|errors| panic!("{}", errors.render(false)));
        assert_eq!((spec.radiators.len(), spec.services.len()), (9, 100));
        assert_eq!(spec.volumes.values().map(|volume| volume.size_bytes).sum::<u64>(), 100 << 30);
    }
}

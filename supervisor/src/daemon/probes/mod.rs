//! Probes the services that are active here as a client would: through their published ports, at the home's address. A
//! failure is shown in `status`. Nothing moves because of it.

mod mail;
pub(in crate::daemon) mod vault;
mod web;

use anyhow::Context as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_mail::config::probe_password;
use thermidor_model::spec::{JOBS_PORT, MailSpec, PROBE_ACCOUNT, RecipeSpec, ServiceSpec, WEB_HTTPS};
use thermidor_model::{ServiceName, State};
use thermidor_radiator::health::probe_health::ProbeSchedule;
use thermidor_radiator::ingress::routes::client_address;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::{self, Engine};
use thermidor_services::probe::{MailProbe, Probe, ProbeOutcome};
use thermidor_services::recipe::mail::{PROXY_OFFSET, mail_authority};
use thermidor_services::recipe::{jobs, yacy};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::mpsc;

/// How often the scheduler checks for probes that are due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long each step of a mail probe may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a whole probe may take, whatever its steps do.
const PROBE_TIMEOUT: Duration = Duration::from_secs(180);

/// How long a service may take to answer after a start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// YaCy may rebuild its index after a crash, which takes half a day for a large one.
const YACY_STARTUP_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// How often YaCy is probed: it may accept clients and then hang, which only a probe shows.
const YACY_INTERVAL: Duration = Duration::from_secs(30);

/// How often the web server is probed.
const WEB_INTERVAL: Duration = Duration::from_secs(300);

/// How often a vault is probed: its friends connect every few minutes. The jobs service has the same interval.
const VAULT_INTERVAL: Duration = Duration::from_secs(30);

/// How often Docker is asked for the result of its health check.
const HEALTH_INTERVAL: Duration = Duration::from_secs(15);

/// How many probes may be in progress. Each service has at most one.
const PROBES_MAX: usize = 64;

/// The result of a probe of one container.
struct FinishedProbe {
    service: ServiceName,
    instance: docker::ContainerStatus,
    probed: ProbeOutcome,
}

/// Starts each probe that is due in a task of its own, and records the results.
pub struct ProbeScheduler {
    probes: Probes,
    under_way: BTreeSet<ServiceName>,
    result_sender: mpsc::Sender<FinishedProbe>,
    results: mpsc::Receiver<FinishedProbe>,
    /// The result that the next round records.
    finished: Option<FinishedProbe>,
}

impl ProbeScheduler {
    pub fn new(probes: Probes) -> Self {
        let (result_sender, results) = mpsc::channel(PROBES_MAX);
        Self { probes, under_way: BTreeSet::new(), result_sender, results, finished: None }
    }

    fn spawn_probe(&self, state: Arc<State>, service: ServiceName, instance: docker::ContainerStatus) {
        let probes = self.probes.clone();
        let result_sender = self.result_sender.clone();
        thermidor_worker::spawn(async move {
            let limit = slowness::stretched_less(PROBE_TIMEOUT);
            let probed = tokio::time::timeout(limit, probes.probe_with_present_trust(&state, &instance))
                .await
                .unwrap_or_else(|_| {
                    ProbeOutcome::of(vec![], Some(format!("no answer in {} s", limit.as_secs())))
                });
            // The scheduler outlives every probe; if it is gone, the daemon is ending.
            let _ended_daemon = result_sender.send(FinishedProbe { service, instance, probed }).await;
        });
    }
}

impl Worker for ProbeScheduler {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "probes"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        if let Some(FinishedProbe { service, instance, probed }) = self.finished.take() {
            self.under_way.remove(&service);
            self.probes.shared.record_probe(&service, &instance, probed);
        }

        let state = self.probes.node.state().borrow();
        for (service, instance) in self.probes.due_probes(&state) {
            if self.under_way.len() < PROBES_MAX && self.under_way.insert(service.clone()) {
                self.spawn_probe(state.clone(), service, instance);
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.finished = Some(self.results.recv().await.ok_or(Stopped)?);
        Ok(())
    }
}

/// Returns how often a service is probed, or `None` if there is nothing to probe.
fn schedule(spec: &ServiceSpec) -> Option<ProbeSchedule> {
    let interval = match &spec.recipe {
        Some(RecipeSpec::Mail(settings)) => {
            mail::round_interval(Duration::from_secs(settings.probe_interval_s))
        }
        Some(RecipeSpec::Yacy(_)) => {
            return Some(ProbeSchedule { interval: YACY_INTERVAL, start_timeout: YACY_STARTUP_TIMEOUT });
        }
        Some(RecipeSpec::Web(_)) => WEB_INTERVAL,
        Some(RecipeSpec::Vault(_) | RecipeSpec::Jobs) => VAULT_INTERVAL,
        None if spec.is_probed() => HEALTH_INTERVAL,
        None => return None,
    };
    Some(ProbeSchedule { interval, start_timeout: slowness::stretched_less(STARTUP_TIMEOUT) })
}

/// Probes the services that are active on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Probes {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
    pub deliveries: mail::Deliveries,
}

impl Probes {
    /// Returns the instances whose probe is due now, and forgets the health of instances that no longer run.
    fn due_probes(&self, state: &State) -> Vec<(ServiceName, docker::ContainerStatus)> {
        let now = Instant::now();
        let me = self.node.id();
        let mut found = self.shared.lock();
        let running: Vec<(ServiceName, docker::ContainerStatus, ProbeSchedule)> = found
            .containers()
            .iter()
            .filter_map(|(name, seen)| {
                let service = state.services.get(name)?;
                let container = seen.status.main();
                let is_active_here = service.active == Some(me) && service.epoch == container.epoch;
                let schedule = schedule(state.declared_service(name)?)?;
                (is_active_here && container.running).then(|| (name.clone(), container.clone(), schedule))
            })
            .collect();

        found.schedule_probes(running, now)
    }

    /// Probes an instance. If mail has taken a new certificate during a failed probe, it is probed again.
    async fn probe_with_present_trust(
        &self,
        state: &State,
        instance: &docker::ContainerStatus,
    ) -> ProbeOutcome {
        let service = &instance.service;
        let probed = self.probe(state, instance).await;
        let current = self.node.state().borrow();
        let trusted = |state: &State| state.mail_settings(service).map(|mail| mail_authority(state, mail));
        if probed.healthy == Some(false) && trusted(state) != trusted(&current) {
            return self.probe(&current, instance).await;
        }
        probed
    }

    async fn probe(&self, state: &State, instance: &docker::ContainerStatus) -> ProbeOutcome {
        let service = &instance.service;
        let Some(spec) = state.declared_service(service) else {
            return ProbeOutcome::unknown("it is not declared");
        };

        let own = self.node.address().ip();
        match &spec.recipe {
            Some(RecipeSpec::Mail(settings)) => match self.mail_probe(state, service, spec, settings) {
                Ok(probe) => self.mail_round(instance, spec, settings, Box::new(probe)).await,
                Err(e) => ProbeOutcome::unknown(format!("{e:#}")),
            },
            Some(RecipeSpec::Yacy(_)) => match client_address(state, own, spec, &[yacy::http_port(spec)]) {
                Some(address) => yacy::probe(address.port()).run(service, address.ip(), &self.engine).await,
                None => ProbeOutcome::unknown("its port is not published"),
            },
            Some(RecipeSpec::Jobs) => match client_address(state, own, spec, &[JOBS_PORT]) {
                Some(address) => jobs::probe(address.port()).run(service, address.ip(), &self.engine).await,
                None => ProbeOutcome::unknown("its port is not published"),
            },
            Some(RecipeSpec::Vault(settings)) => self.probe_vault(state, service, spec, settings).await,
            Some(RecipeSpec::Web(settings)) => match client_address(state, own, spec, &[WEB_HTTPS]) {
                Some(address) => web::probe(&self.engine, state, service, settings, address).await,
                None => ProbeOutcome::unknown("its port is not published"),
            },
            None => Probe::Health.run(service, own, &self.engine).await,
        }
    }

    async fn mail_round(
        &self,
        instance: &docker::ContainerStatus,
        spec: &ServiceSpec,
        settings: &MailSpec,
        probe: Box<MailProbe>,
    ) -> ProbeOutcome {
        let interval = Duration::from_secs(settings.probe_interval_s);
        let queue = mail::read_queue(&self.paths, spec);
        let round = self.deliveries.begin(instance, interval, Instant::now(), queue).await;

        let probe = if round.delivers { Probe::Mail(probe) } else { Probe::MailLogin(probe) };
        let probed = probe.run(&instance.service, self.node.address().ip(), &self.engine).await;
        if probed.healthy == Some(true) {
            self.deliveries.succeed(&instance.service, round);
        }
        probed
    }

    fn mail_probe(
        &self,
        state: &State,
        service: &ServiceName,
        spec: &ServiceSpec,
        settings: &MailSpec,
    ) -> anyhow::Result<MailProbe> {
        let own = self.node.address().ip();
        let client_address = |port: u16| {
            let address = client_address(state, own, spec, &[port, port + PROXY_OFFSET]);
            address.with_context(|| format!("its port {port} is not published, so no client can reach it"))
        };
        Ok(MailProbe {
            smtp: client_address(25).ok(),
            submission: client_address(465)?,
            imap: client_address(993)?,
            server_name: settings.hostname.clone(),
            authority_pem: mail_authority(state, settings),
            user: PROBE_ACCOUNT.into(),
            address: format!("{PROBE_ACCOUNT}@{}", settings.domain),
            password: probe_password(&self.node, service)?,
            own_mailbox: true,
            timeout: slowness::stretched_less(STEP_TIMEOUT),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, SocketAddr};
    use thermidor_model::testing::serving_home;

    #[test]
    fn clients_come_in_by_the_homes_address_and_the_published_port() {
        let mut state = serving_home(3, 1);
        let own: IpAddr = [10, 0, 0, 1].into();
        let mut spec = thermidor_model::testing::service_on(thermidor_model::testing::box_volume());
        spec.ports =
            vec![thermidor_model::spec::PortSpec { published: 8080, target: 80, proxy_protocol: false }];
        assert_eq!(client_address(&state, own, &spec, &[80, 81]), Some(SocketAddr::new(own, 8080)));
        assert_eq!(client_address(&state, own, &spec, &[443]), None);
        if let Some(declared) = &mut state.declared {
            let ip = [192, 168, 1, 50].into();
            declared.spec.address = Some(thermidor_model::spec::AddressSpec { ip, prefix: 24 });
        }
        assert_eq!(client_address(&state, own, &spec, &[80]).unwrap().to_string(), "192.168.1.50:8080");
    }

    #[test]
    fn a_health_check_that_is_switched_off_is_not_asked_for() {
        let mut spec = thermidor_model::testing::service_on(thermidor_model::testing::box_volume());
        let health = |test: &str| thermidor_model::spec::HealthSpec {
            test: vec![test.into()],
            interval_ms: 0,
            timeout_ms: 0,
            start_period_ms: 0,
            retries: 0,
        };
        spec.healthcheck = Some(health("CMD-SHELL"));
        assert!(schedule(&spec).is_some());
        spec.healthcheck = Some(health("NONE"));
        assert!(schedule(&spec).is_none());
    }

    #[test]
    fn yacy_is_waited_for_longer_than_its_longest_rebuild_and_a_plain_image_is_not_asked() {
        let mut spec = thermidor_model::testing::service_on(thermidor_model::testing::box_volume());
        assert_eq!(schedule(&spec), None);
        let settings = thermidor_model::spec::YacySpec {
            network: "intranet".into(),
            heap_mib: 600,
            password: None,
            ..Default::default()
        };
        spec.recipe = Some(RecipeSpec::Yacy(settings));
        assert!(schedule(&spec).unwrap().start_timeout > Duration::from_secs(12 * 3600));
    }
}

//! Probes the services that are active here as a client would: through their published ports, at the home's address. A
//! change of health becomes an event and is shown in `status`. Nothing moves because of it.

pub(in crate::daemon) mod vault;
mod web;

use anyhow::Context as _;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_host::slowness;
use thermidor_host::ticks::tick;
use thermidor_mail::config::probe_password;
use thermidor_model::spec::{
    JOBS_PORT, MailSpec, PROBE_ACCOUNT, PROBE_EVERY_DEFAULT_S, RecipeSpec, ServiceSpec, WEB_HTTPS,
};
use thermidor_model::state::Weight;
use thermidor_model::{ServiceName, State};
use thermidor_radiator::command_support::tell;
use thermidor_radiator::health::probe_health::{Health, ProbeSchedule};
use thermidor_radiator::ingress::routes::client_address;
use thermidor_radiator::notify::problem_tracker::{Episodes, Sighting, Sightings, all_gone};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use thermidor_services::docker::{self, Engine};
use thermidor_services::probe::{MailProbe, Probe, Probed};
use thermidor_services::recipe::mail::mail_authority;
use thermidor_services::recipe::{certificate, jobs, mail, yacy};
use tokio::sync::mpsc;
use tracing::{debug, info};

/// How often due probes are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Time limit for each step of a mail probe.
const LEG_MAX: Duration = Duration::from_secs(30);

/// Time limit for a whole probe, whatever its steps do.
const PROBE_MAX: Duration = Duration::from_secs(180);

/// How long a service may take to answer after a start.
const PATIENCE: Duration = Duration::from_secs(120);

/// YaCy may rebuild its index after a crash: half a day for a large one.
const PATIENCE_YACY: Duration = Duration::from_secs(24 * 3600);

/// How often YaCy is probed: it may accept clients and then hang, which only a probe shows.
const YACY_EVERY: Duration = Duration::from_secs(30);

/// How often a vault is probed: its friends connect every few minutes.
const VAULT_EVERY: Duration = Duration::from_secs(30);

/// How often Docker is asked for the result of its health check.
const HEALTH_EVERY: Duration = Duration::from_secs(15);

/// A day, and how long before its end people are warned about a given certificate, ms.
const DAY_MS: u64 = 86_400_000;
const ENDING_MS: u64 = 14 * DAY_MS;

/// How long an app must run before it is said to work again, ms.
const STEADY_MS: u64 = 60_000;

/// Probes in progress: one for each service.
const PROBES_MAX: usize = 64;

/// Probes for as long as the daemon lives.
pub async fn run(probes: Probes) {
    let (done, mut ended) = mpsc::channel::<(ServiceName, docker::ContainerStatus, Probed)>(PROBES_MAX);
    let mut under_way: BTreeSet<ServiceName> = BTreeSet::new();
    let mut episodes = Episodes::default();
    loop {
        tokio::select! {
            _ = tick(LOOK_EVERY) => {}
            Some((service, of, probed)) = ended.recv() => {
                under_way.remove(&service);
                probes.note_probe(&service, &of, probed);
                probes.tell_ending(&service).await;
            }
        }
        let state = probes.node.state().borrow();
        for (service, found) in probes.due_probes(&state) {
            if under_way.len() >= PROBES_MAX || !under_way.insert(service.clone()) {
                continue;
            }
            let (probes, state, done) = (probes.clone(), state.clone(), done.clone());
            tokio::spawn(async move {
                let limit = slowness::stretched_less(PROBE_MAX);
                let probed = tokio::time::timeout(limit, probes.probe_with_present_trust(&state, &service))
                    .await
                    .unwrap_or_else(|_| {
                        Probed::of(vec![], Some(format!("no answer in {} s", limit.as_secs())))
                    });
                // The loop outlives every probe; if it is gone, the daemon is ending.
                let _ended_daemon = done.send((service, found, probed)).await;
            });
        }
        probes.shared.tracker.publish(&mut episodes, &state, probes.health(&state));
    }
}

/// How often a service is probed; `None`: there is nothing to probe.
fn rhythm(spec: &ServiceSpec) -> Option<ProbeSchedule> {
    let every = match &spec.recipe {
        Some(RecipeSpec::Mail(mail)) => Duration::from_secs(mail.probe_every_s),
        Some(RecipeSpec::Yacy(_)) => {
            return Some(ProbeSchedule { every: YACY_EVERY, patience: PATIENCE_YACY });
        }
        Some(RecipeSpec::Web(_)) => Duration::from_secs(PROBE_EVERY_DEFAULT_S),
        Some(RecipeSpec::Vault(_) | RecipeSpec::Jobs) => VAULT_EVERY,
        None => spec.is_probed().then_some(HEALTH_EVERY)?,
    };
    Some(ProbeSchedule { every, patience: slowness::stretched_less(PATIENCE) })
}

fn ending_key(service: &ServiceName) -> String {
    format!("certificate/{service}")
}

/// The warning about a service's given or obtained certificate, if it expires soon and there was no warning lately.
fn ending(state: &State, service: &ServiceName, now_ms: u64) -> Option<String> {
    let since_ms = state.last_told(&ending_key(service)).and_then(|it| now_ms.checked_sub(it.at_ms));
    expiry(state, service, now_ms).filter(|_| since_ms.is_none_or(|ms| ms >= DAY_MS))
}

/// The end of that warning.
fn renewed(state: &State, service: &ServiceName, now_ms: u64) -> Sightings {
    let mut gone = all_gone(state, &ending_key(service));
    gone.retain(|key, _| *key == ending_key(service) && expiry(state, service, now_ms).is_none());
    gone
}

fn expiry(state: &State, service: &ServiceName, now_ms: u64) -> Option<String> {
    let mail = state.mail_settings(service)?;
    let (chain, ending_ms, advice) = match &mail.certificate {
        Some(given) => (
            given.chain_pem.as_str(),
            ENDING_MS,
            "put the renewed files in place and run `thermidor apply` again",
        ),
        None => {
            let chain = state.acme_chain(service)?;
            // Caddy begins to renew when a third is left.
            let overdue_ms = ENDING_MS.min(certificate::life_ms(chain).ok()? / 6);
            (chain, overdue_ms, "the web server has not renewed it, and `thermidor status` says why")
        }
    };
    let left_ms = i128::from(certificate::ends_ms(chain).ok()?) - i128::from(now_ms);
    if left_ms > i128::from(ending_ms) {
        return None;
    }
    let when = match left_ms {
        ..0 => "has expired".into(),
        left => format!("expires in {} days", left / i128::from(DAY_MS)),
    };
    Some(format!("the certificate of {service} {when}: {advice}"))
}

/// Probes the services that are active on this radiator. Cheap to clone.
#[derive(Clone)]
pub struct Probes {
    pub node: Node,
    pub paths: Paths,
    pub engine: Engine,
    pub shared: SharedObserved,
}

impl Probes {
    /// The instances whose probe is due now. Forgets the health of instances that no longer run.
    fn due_probes(&self, state: &State) -> Vec<(ServiceName, docker::ContainerStatus)> {
        let now = Instant::now();
        let me = self.node.id();
        let mut found = self.shared.lock();
        let running: Vec<(ServiceName, docker::ContainerStatus, ProbeSchedule)> = found
            .containers
            .iter()
            .filter_map(|(name, seen)| {
                let service = state.services.get(name)?;
                let mine = service.active == Some(me) && service.epoch == seen.found.epoch;
                let rhythm = rhythm(state.declared_service(name)?)?;
                (mine && seen.found.running).then(|| (name.clone(), seen.found.clone(), rhythm))
            })
            .collect();
        for (name, record) in found.services.iter_mut() {
            record.probe.take_if(|health| !running.iter().any(|(n, f, _)| n == name && health.is_about(f)));
        }
        let mut due = Vec::new();
        for (name, instance, rhythm) in running {
            let is_paused = found.services.of(&name).is_paused();
            let health =
                found.services.edit(&name).probe.get_or_insert_with(|| Health::new(&instance, rhythm, now));
            health.set_schedule(rhythm, now);
            if health.is_due(now) && !is_paused {
                due.push((name, instance));
            }
        }
        due
    }

    fn note_probe(&self, service: &ServiceName, of: &docker::ContainerStatus, probed: Probed) {
        let mut found = self.shared.lock();
        if found.services.of(service).is_paused() {
            return;
        }
        // A different instance runs by now: the result says nothing about it.
        let Some(health) = found.services.edit(service).probe.as_mut().filter(|h| h.is_about(of)) else {
            return;
        };
        let before = health.healthy();
        match (before, &probed.healthy) {
            (Some(true), Some(true)) => debug!(%service, "{probed}"),
            _ => info!(%service, "{probed}"),
        }
        health.record(probed, Instant::now());
        if health.healthy() != before {
            self.shared.report_now.notify_one();
        }
    }

    /// Mail may take a new certificate while it is probed: then it is probed again.
    async fn probe_with_present_trust(&self, state: &State, service: &ServiceName) -> Probed {
        let probed = self.probe(state, service).await;
        let now = self.node.state().borrow();
        let trusted = |state: &State| state.mail_settings(service).map(|mail| mail_authority(state, mail));
        if probed.healthy == Some(false) && trusted(state) != trusted(&now) {
            return self.probe(&now, service).await;
        }
        probed
    }

    async fn probe(&self, state: &State, service: &ServiceName) -> Probed {
        let Some(spec) = state.declared_service(service) else {
            return Probed::unknown("it is not declared");
        };
        let own = self.node.address().ip();
        match &spec.recipe {
            Some(RecipeSpec::Mail(settings)) => match self.mail_probe(state, service, spec, settings) {
                Ok(probe) => Probe::Mail(Box::new(probe)).run(service, own, &self.engine).await,
                Err(e) => Probed::unknown(format!("{e:#}")),
            },
            Some(RecipeSpec::Yacy(_)) => match client_address(state, own, spec, &[yacy::http_port(spec)]) {
                Some(address) => yacy::probe(address.port()).run(service, address.ip(), &self.engine).await,
                None => Probed::unknown("its port is not published"),
            },
            Some(RecipeSpec::Jobs) => match client_address(state, own, spec, &[JOBS_PORT]) {
                Some(address) => jobs::probe(address.port()).run(service, address.ip(), &self.engine).await,
                None => Probed::unknown("its port is not published"),
            },
            Some(RecipeSpec::Vault(settings)) => self.probe_vault(state, service, spec, settings).await,
            Some(RecipeSpec::Web(settings)) => match client_address(state, own, spec, &[WEB_HTTPS]) {
                Some(address) => web::probe(&self.engine, state, service, settings, address).await,
                None => Probed::unknown("its port is not published"),
            },
            None => Probe::Health.run(service, own, &self.engine).await,
        }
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
            let found = client_address(state, own, spec, &[port, port + mail::PROXY_OFFSET]);
            found.with_context(|| format!("its port {port} is not published, so no client can reach it"))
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
            limit: slowness::stretched_less(LEG_MAX),
        })
    }

    /// Warns people once a day about a certificate that is about to expire, and says when it is renewed.
    async fn tell_ending(&self, service: &ServiceName) {
        let state = self.node.state().borrow();
        self.shared.tracker.publish(&mut Episodes::default(), &state, renewed(&state, service, unix_ms()));
        let Some(text) = ending(&state, service, unix_ms()) else { return };
        tell(&self.node, Weight::Mail, ending_key(service), text).await;
    }

    /// Which of the services that are active here are sick, and which are surely healthy.
    fn health(&self, state: &State) -> Sightings {
        let known: Vec<(ServiceName, bool, String)> = {
            let found = self.shared.lock();
            let known = |(name, h): (&ServiceName, &Health)| {
                Some((name.clone(), h.healthy()?, h.last_error().unwrap_or_default()))
            };
            // An app has no probe: its parts' states are its health.
            let apps = found.apps.decisions().iter().filter(|(name, _)| !found.services.of(name).is_stopping);
            // One that keeps crashing runs for a moment after each start.
            let is_steady = |name: &ServiceName| {
                found.instance(name, Instant::now()).is_some_and(|it| {
                    let has_lasted =
                        it.serving.unchanged_ms >= STEADY_MS && it.parts.values().all(|part| part.ends == 0);
                    has_lasted && it.healthy == Some(true) && !it.serving.awaits_answer
                })
            };
            let apps = apps.filter(|(name, app)| app.healthy() != Some(true) || is_steady(name));
            let apps = apps.filter_map(|(name, app)| Some((name.clone(), app.healthy()?, app.detail())));
            found.services.select(|it| it.probe.clone()).iter().filter_map(known).chain(apps).collect()
        };
        let here = state.name_of(self.node.id());
        let sighting = |(service, healthy, trouble): (ServiceName, bool, String)| {
            let spec =
                state.declared_service(&service).filter(|_| !state.overrides.stopped.contains(&service))?;
            let how = if spec.app.is_some() {
                "each part runs or has completed"
            } else {
                "every step of its probe succeeded"
            };
            let sighting = match healthy {
                true => Sighting::Gone(Duration::ZERO, format!("{service} works again on {here}: {how}")),
                false => Sighting::Present(
                    Duration::ZERO,
                    format!(
                        "{service} is unhealthy on {here}: {trouble}. `thermidor status` says what to do"
                    ),
                ),
            };
            Some((format!("sick/{service}"), sighting))
        };
        known.into_iter().filter_map(sighting).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::net::{IpAddr, SocketAddr};
    use thermidor_model::Proposal;
    use thermidor_model::testing::{mail as service, serving_home};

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
        assert!(rhythm(&spec).is_some());
        spec.healthcheck = Some(health("NONE"));
        assert!(rhythm(&spec).is_none());
    }

    #[test]
    fn an_expiring_certificate_is_reported_once_a_day() {
        let mut state = serving_home(3, 1);
        let mut own = rcgen::CertificateParams::new(vec!["mail.example.org".into()]).unwrap();
        own.not_after = rcgen::date_time_ymd(2027, 1, 1);
        let chain_pem = own.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let ends_ms = certificate::ends_ms(&chain_pem).unwrap();
        let certificate = thermidor_model::spec::CertificateSpec {
            chain_pem,
            key: thermidor_model::spec::SecretName("k".into()),
            key_file: None,
        };
        let settings = MailSpec {
            domain: "example.org".into(),
            hostname: "mail.example.org".into(),
            accounts: BTreeMap::new(),
            message_max_bytes: 1000,
            certificate: Some(certificate),
            probe_every_s: 300,
            features: Box::default(),
        };
        let declared = state.declared.as_mut().unwrap();
        let spec = declared.spec.services.get_mut(&service()).unwrap();
        spec.recipe = Some(RecipeSpec::Mail(settings));
        assert_eq!(ending(&state, &service(), ends_ms - 15 * DAY_MS), None);
        let at_ms = ends_ms - 9 * DAY_MS;
        let text = ending(&state, &service(), at_ms).unwrap();
        assert!(text.contains("expires in 9 days") && text.contains("thermidor apply"), "{text}");
        let command =
            thermidor_model::Command::Tell { weight: Weight::Mail, key: ending_key(&service()), text };
        state.apply(&Proposal { at_ms, command });
        thermidor_model::testing::flood(&mut state);
        assert_eq!(ending(&state, &service(), at_ms + DAY_MS / 2), None, "told today");
        assert!(ending(&state, &service(), at_ms + 2 * DAY_MS).unwrap().contains("7 days"));
        assert!(ending(&state, &service(), ends_ms + 1).unwrap().contains("has expired"));

        assert!(renewed(&state, &service(), at_ms).is_empty());
        // With 90 days left it is as good as renewed.
        let gone = renewed(&state, &service(), ends_ms - 90 * DAY_MS);
        state.notified = state.next_event - 1;
        for command in Episodes::default().due(&state, gone, Instant::now()).into_values() {
            state.apply(&Proposal { at_ms, command });
        }
        let sent = thermidor_radiator::notify::outbox::due_mail(&state, u64::MAX).unwrap().body;
        assert!(sent.starts_with("this no longer applies: the certificate of"), "{sent}");
    }

    #[test]
    fn an_obtained_certificate_is_trusted_and_reported_once_its_renewal_is_overdue() {
        use thermidor_model::mail::certificates::acme_secret;
        let mut own = rcgen::CertificateParams::new(vec!["mail.example.org".into()]).unwrap();
        own.not_before = rcgen::date_time_ymd(2027, 1, 1);
        own.not_after = rcgen::date_time_ymd(2027, 1, 31);
        let chain_pem = own.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let mut spec = thermidor_model::testing::mail_on(thermidor_model::testing::box_volume());
        let Some(RecipeSpec::Mail(settings)) = &mut spec.recipe else { panic!("no mail") };
        settings.features.acme = true;
        let settings = settings.clone();
        let mut state = serving_home(3, 1);
        state.declared.as_mut().unwrap().spec.services.insert(service(), spec);
        let record = &mut state.mail.entry(service()).or_default().acme;
        (record.hostname, record.chain_pem) = (settings.hostname.clone(), chain_pem.clone());
        let sealed = thermidor_model::state::Sealed { nonce: [0; 12], bytes: vec![1], key: 0 };
        state.secrets.insert(acme_secret(&settings.hostname), sealed);
        let trusted = mail_authority(&state, &settings);
        assert!(trusted.starts_with(&state.authority_pem) && trusted.contains(&chain_pem));
        let ends_ms = certificate::ends_ms(&chain_pem).unwrap();
        assert_eq!(ending(&state, &service(), ends_ms - 9 * DAY_MS), None);
        assert!(ending(&state, &service(), ends_ms - 4 * DAY_MS).unwrap().contains("has not renewed it"));
    }

    #[test]
    fn yacy_is_waited_for_longer_than_its_longest_rebuild_and_a_plain_image_is_not_asked() {
        let mut spec = thermidor_model::testing::service_on(thermidor_model::testing::box_volume());
        assert_eq!(rhythm(&spec), None);
        let settings = thermidor_model::spec::YacySpec {
            network: "intranet".into(),
            heap_mib: 600,
            password: None,
            ..Default::default()
        };
        spec.recipe = Some(RecipeSpec::Yacy(settings));
        assert!(rhythm(&spec).unwrap().patience > Duration::from_secs(12 * 3600));
    }
}

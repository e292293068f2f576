//! Issues the certificates that the home's root signs for mail, and puts them into the home's state.

use crate::daemon_parts::MailParts;
use crate::turns::LastErrors;
use anyhow::Context as _;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_model::mail::own_certificate::{CertificateFacts, CertificateStep, OwnCertificate, own_secret};
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::home_keys;
use thermidor_radiator::ingress::web_config::{authority, ensure_authority, record_unless_stale};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

/// How often the active radiator checks whether a certificate is due for renewal.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(600);

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Issues and renews the certificates that the home's root signs for mail.
pub(super) struct CertificateIssuer {
    parts: MailParts,
    states: StateWatch,
    errors: LastErrors<String>,
    started: Instant,
    /// `None` while no host needs a certificate from this radiator.
    interval: Option<Duration>,
}

impl CertificateIssuer {
    pub fn new(parts: MailParts) -> Self {
        Self {
            states: parts.node.state(),
            parts,
            errors: LastErrors::new(),
            started: Instant::now(),
            interval: None,
        }
    }
}

impl Worker for CertificateIssuer {
    fn name(&self) -> &'static str {
        "mail-own-certificates"
    }

    fn interval(&self) -> Option<Duration> {
        self.interval
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        let hosts = hosts(&state, &self.parts);
        self.interval = if hosts.is_empty() { None } else { Some(RENEWAL_CHECK_INTERVAL) };

        for (service, host) in &hosts {
            let outcome = maintain(&self.parts, &state, service, host, self.started.elapsed()).await;
            if outcome.is_err() {
                self.interval = Some(RETRY_DELAY);
            }
            if let Some(error) = self.errors.record(host.clone(), outcome) {
                warn!(%service, "can't make the certificate for {host} yet: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.states.changed().await?)
    }
}

/// The host names that need a certificate from the home's root, of the services that run here or nowhere.
fn hosts(state: &State, parts: &MailParts) -> Vec<(ServiceName, String)> {
    let mut all = Vec::new();
    for (service, settings) in state.mail_services() {
        if state.active_radiator(service).is_none_or(|active| active == parts.node.id()) {
            let hosts = state.own_certificate_hosts(service, settings);
            all.extend(hosts.into_iter().map(|host| (service.clone(), host.to_owned())));
        }
    }
    all
}

/// Adopts, issues or renews the certificate of `host`, if one of these is due.
async fn maintain(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    host: &str,
    uptime: Duration,
) -> anyhow::Result<()> {
    let node = &parts.node;
    let recorded = state.mail_certificates.get(host);
    let present = parts.configs.stored_certificate(state, own_secret(host));
    let inherited = parts.configs.inherited_certificate(state, service, host)?;
    let names = state.own_certificate_names(host);
    let root_id = authority(node, state)?.map(|authority| authority.id());
    let facts = CertificateFacts {
        recorded,
        has_secret: present.is_some(),
        has_inherited: inherited.is_some(),
        is_active_here: state.active_radiator(service) == Some(node.id()),
        is_stopped: state.overrides.stopped.contains(service),
        names: &names,
        root_id: root_id.as_deref(),
        thefts: state.keys.sealed_under,
        now_ms: unix_ms(),
        uptime,
    };
    let Some(step) = facts.next_step() else { return Ok(()) };

    let (made, root_id, signer_pem) = if step == CertificateStep::Adopt {
        (inherited.context("this radiator has none to adopt")?, None, state.authority_pem.clone())
    } else {
        ensure_authority(node, state, &names).await?;
        let now = node.state().borrow();
        let root = authority(node, &now)?.filter(|authority| authority.root.permits(&names));
        // Another radiator has changed the root meanwhile, which begins another round.
        let Some(root) = root else { return Ok(()) };
        let key_pem = if step == CertificateStep::Renew { present.map(|it| it.key_pem) } else { None };
        (root.certify_mail(&names, key_pem.as_deref(), facts.now_ms)?, Some(root.id()), root.root.pem)
    };

    let certificate = OwnCertificate {
        names: names.clone(),
        root_id,
        signer_pem,
        former_signer_pem: recorded.map(|it| it.signer_pem.clone()).unwrap_or_default(),
        issued_ms: facts.now_ms,
        thefts: facts.thefts,
    };
    let command = Command::SetMailCertificate {
        host: host.to_owned(),
        issued_was_ms: recorded.map(|it| it.issued_ms),
        certificate: Box::new(certificate),
        sealed: home_keys::seal(node, &own_secret(host), made.to_secret().as_bytes())?,
    };
    record_unless_stale(node, command).await.map(drop)
}

//! Carries the certificates that the web server obtains for mail into the home's state, from where mail gets them on
//! any radiator. The radiator on which the web server is active does it.

pub(super) mod account;
mod stored;

use super::daemon_parts::MailParts;
use super::turns::{LastErrors, keep_secret, propose, record};
use anyhow::Context as _;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::event::{MailEvent, MailEventKind};
use thermidor_model::mail::MailChange;
use thermidor_model::mail::certificates::{ACME_SECRET_PREFIX, AcmeChange, acme_secret};
use thermidor_model::spec::{WEB_DATA, WebSpec};
use thermidor_model::{Command, NodeId, ServiceName, State};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

/// How often the volume is read while a certificate is missing.
const AWAITED_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often the volume is read while all certificates are there.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Copies mail's certificates from the web server's volume into the home's state, and deletes unused ones there.
pub(super) struct CertificateCopier {
    parts: MailParts,
    states: StateWatch,
    errors: LastErrors<String>,
    /// `None` while this radiator has nothing to do.
    interval: Option<Duration>,
}

impl CertificateCopier {
    pub fn new(parts: MailParts) -> Self {
        Self { states: parts.node.state(), parts, errors: LastErrors::new(), interval: None }
    }
}

impl Worker for CertificateCopier {
    fn name(&self) -> &'static str {
        "mail-acme-certificates"
    }

    fn interval(&self) -> Option<Duration> {
        self.interval
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let parts = &self.parts;
        let me = parts.node.id();
        let state = self.states.borrow_and_update();
        self.interval = has_work(&state, me).then_some(RENEWAL_POLL_INTERVAL);

        for (service, host) in wanted_hosts(&state, me) {
            let carried = carry_over(parts, &state, service, host).await;
            if carried.is_err() || state.acme_chain(service).is_none() {
                self.interval = Some(AWAITED_POLL_INTERVAL);
            }
            if let Some(error) = self.errors.record(host.to_owned(), carried) {
                warn!(%service, "can't take the web server's certificate for {host}: {error}");
            }
        }

        if let Some(name) = unused_secret(&state, me) {
            self.interval = Some(AWAITED_POLL_INTERVAL);
            if let Err(e) = propose(parts, Command::SetSecret { name: name.clone(), sealed: None }).await {
                warn!("can't delete the secret {name} yet: {e:#}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.interval.is_some() {
            return std::future::pending().await;
        }
        let me = self.parts.node.id();
        self.states.wait_for(|state| has_work(state, me)).await?;
        Ok(())
    }
}

fn has_work(state: &State, me: NodeId) -> bool {
    !wanted_hosts(state, me).is_empty() || unused_secret(state, me).is_some()
}

/// The mail services whose certificates this radiator looks after, with their present and former host names.
fn wanted_hosts(state: &State, me: NodeId) -> Vec<(&ServiceName, &str)> {
    let server = state.spec().and_then(|home| home.web_server());
    let is_here = server.is_some_and(|(server, ..)| state.is_active_on(server, me));
    if is_here { hosts(state) } else { Vec::new() }
}

fn hosts(state: &State) -> Vec<(&ServiceName, &str)> {
    let mut all = Vec::new();
    for (service, settings) in state.mail_services().filter(|(_, settings)| settings.features.acme) {
        all.push((service, settings.hostname.as_str()));
        all.extend(state.former_acme_hosts(service).into_iter().map(|host| (service, host.as_str())));
    }
    all
}

/// The secret of a certificate that nobody renews any more. The web server may be gone, so a radiator that runs mail
/// deletes it.
fn unused_secret(state: &State, me: NodeId) -> Option<&String> {
    let is_used = |host: &str| hosts(state).iter().any(|(_, used)| *used == host);
    let unused = state
        .secrets
        .keys()
        .find(|name| name.strip_prefix(ACME_SECRET_PREFIX).is_some_and(|host| !is_used(host)))?;
    let runs_mail = state.mail_services().any(|(service, _)| state.is_active_on(service, me));
    runs_mail.then_some(unused)
}

/// Where the web server keeps its certificates and its account.
struct WebStorage<'s> {
    web: &'s WebSpec,
    volume: PathBuf,
    /// The web server's folder in the volume.
    below: PathBuf,
}

/// Returns `None` unless the web server runs here. Its volume is otherwise not mounted, or about to be taken away.
fn storage<'s>(parts: &MailParts, state: &'s State) -> anyhow::Result<Option<WebStorage<'s>>> {
    let (server, spec, web) =
        state.spec().and_then(|home| home.web_server()).context("no web server is declared")?;
    if !parts.shared.lock().is_running(server) {
        return Ok(None);
    }

    let mount = spec.volumes.iter().find(|mount| mount.path.trim_end_matches('/') == WEB_DATA);
    let mount = mount.context("the web server has no volume")?;
    let volume = parts.paths.volume(mount.volume.as_str()).join("mnt");
    let below = mount.subpath.as_ref().map(PathBuf::from).unwrap_or_default();
    Ok(Some(WebStorage { web, volume, below }))
}

/// Copies the certificate of `host` into the home's state, if the web server has a new one.
async fn carry_over(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    host: &str,
) -> anyhow::Result<()> {
    let Some(WebStorage { web, volume, below }) = storage(parts, state)? else { return Ok(()) };
    let directory = web.acme.clone();
    let hostname = host.to_owned();
    let reading = move || stored::read(&volume, &below, directory.as_deref(), &hostname, unix_ms());
    let Some(pair) = tokio::task::spawn_blocking(reading).await?? else { return Ok(()) };

    let known = state.mail.get(service).map(|records| &records.acme);
    let is_present = state.mail_settings(service).is_some_and(|settings| settings.hostname == host);
    if is_present && !known.is_some_and(|known| known.hostname == host && known.chain_pem == pair.chain_pem) {
        let change = AcmeChange { hostname: host.to_owned(), chain_pem: pair.chain_pem.clone() };
        record(parts, service, MailChange::Acme(change)).await?;
    }

    if !keep_secret(parts, state, acme_secret(host), &pair.to_secret()).await? {
        return Ok(());
    }
    let event = MailEvent::new(service, MailEventKind::CertificateObtained { host: host.to_owned() });
    propose(parts, Command::Record { fact: Box::new(event.into()) }).await
}

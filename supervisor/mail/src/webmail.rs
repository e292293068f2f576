//! Probes webmail. If it does not respond, that is a problem to report, but no reason to restart or move mail.

use super::daemon_parts::MailParts;
use super::turns::Turns;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::spec::mail_sites::WEBMAIL_PORT;
use thermidor_model::{Problem, ProblemCode, ServiceName};
use thermidor_services::probe;
use thermidor_worker::{Stopped, Worker};
use tokio::net::TcpStream;

const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval after a failed probe.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many failures in a row are no problem, because webmail may be starting.
const FAILURES_EXCUSED: u32 = 5;

/// Probes the webmail of each service that runs here, and reports it after repeated failures.
pub(super) struct WebmailMonitor {
    parts: MailParts,
    turns: Turns,
    /// How many probes in a row have failed, for each service whose last probe did.
    failures: BTreeMap<ServiceName, u32>,
}

impl WebmailMonitor {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, PROBE_INTERVAL, |_, _, settings| settings.features.webmail);
        Self { parts, turns, failures: BTreeMap::new() }
    }
}

impl Worker for WebmailMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-webmail"
    }

    fn interval(&self) -> Option<Duration> {
        if self.failures.is_empty() { self.turns.interval() } else { Some(RETRY_INTERVAL) }
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        // A failure is followed up even if webmail was turned off or has moved, so that its problem ends.
        if self.failures.is_empty() && self.turns.begin().is_none() {
            return Ok(());
        }

        let before = std::mem::take(&mut self.failures);
        let mut problems = Vec::new();
        for (service, address) in running_here(&self.parts) {
            let Err(error) = probe_health(address).await else { continue };
            let count = before.get(&service).map_or(1, |count| count + 1);
            if count > FAILURES_EXCUSED {
                let problem = Problem::new(
                    ProblemCode::Webmail,
                    format!("{service}: webmail does not answer: {error:#}"),
                );
                problems.push(problem.about(&service).with_hint(format!("read `thermidor logs {service}`")));
            }
            self.failures.insert(service, count);
        }

        self.parts.shared.lock().set_problems(ProblemCode::Webmail, problems);
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

/// The address of each webmail that runs on this radiator and is not paused.
fn running_here(parts: &MailParts) -> Vec<(ServiceName, SocketAddr)> {
    let state = parts.node.state().borrow();
    let found = parts.shared.lock();
    let mut all = Vec::new();
    for (service, _) in state.mail_services().filter(|(_, settings)| settings.features.webmail) {
        let ip = found.backend(service).filter(|_| !found.service(service).is_paused());
        all.extend(ip.map(|ip| (service.clone(), SocketAddr::new(ip, WEBMAIL_PORT))));
    }
    all
}

async fn probe_health(address: SocketAddr) -> anyhow::Result<()> {
    let request = async {
        probe::page(TcpStream::connect(address).await?, &address, "/health").await?;
        anyhow::Ok(())
    };
    tokio::time::timeout(PROBE_TIMEOUT, request).await.ok().context("the request has timed out")?
}

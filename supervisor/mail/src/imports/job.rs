//! Carries imports out: a round every few minutes, longer delays after failures, and the end.

use super::logins::{self, IMAP_PORT, LoginError};
use super::title;
use crate::daemon_parts::MailParts;
use crate::dns;
use crate::import_login::until_admitted;
use anyhow::Context as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_mail_import::{ImapCopy, ImportError};
use thermidor_model::mail::MailChange;
use thermidor_model::mail::imports::{
    ImportEndReason, ImportJob, ImportProgress, ImportsChange, import_secret,
};
use thermidor_model::{Backoff, Command, ServiceName, State};
use thermidor_radiator::{command_support, home_keys};
use thermidor_services::recipe::mail::ImportClient;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

const ROUND_INTERVAL: Duration = Duration::from_secs(300);
/// How often progress is written to the home's state during a round.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);

const BACKOFF: Backoff = Backoff::from_secs(2, 1800);
/// After this many failures in a row the household is notified. A move or a provider's hiccup causes fewer. A server
/// that asks for a pause counts as this many at once.
const FAILURES_REPORTED: u32 = 7;

struct RunningImport {
    parts: MailParts,
    service: ServiceName,
    job: ImportJob,
    /// The progress that the home's state has.
    recorded: ImportProgress,
    failures: u32,
    due: Instant,
}

/// Runs the imports of one account until they have ended.
pub async fn take_turns(parts: MailParts, service: ServiceName, ids: Vec<u32>) {
    let state = parts.node.state().borrow();
    let jobs = state.mail.get(&service).into_iter().flat_map(|records| records.imports.running());
    let mut imports = Vec::new();
    for job in jobs.filter(|job| ids.contains(&job.id)) {
        let parts = parts.clone();
        let service = service.clone();
        let recorded = job.progress.clone();
        imports.push(RunningImport {
            parts,
            service,
            job: job.clone(),
            recorded,
            failures: 0,
            due: Instant::now(),
        });
    }
    drop(state);

    loop {
        imports.sort_by_key(|import| import.due);
        let Some(next) = imports.first_mut() else { return };
        sleep_until(next.due).await;
        if next.turn().await {
            imports.remove(0);
        }
    }
}

impl RunningImport {
    fn state(&self) -> Arc<State> {
        self.parts.node.state().borrow()
    }

    /// Runs one round, and sets when the next is due. Returns whether the import has ended.
    async fn turn(&mut self) -> bool {
        let address = self.wait_for_container().await;
        let began_ms = unix_ms();
        let mut delay = ROUND_INTERVAL;
        if !self.state().mail_account_names(&self.service).contains(&self.job.account) {
            self.due = Instant::now() + delay;
            return self
                .propose(ImportsChange::End { id: self.job.id, reason: ImportEndReason::AccountGone })
                .await;
        }

        match self.round(address).await {
            Ok(()) => {
                self.clear_failures();
                self.record_progress().await;
                self.check_mx().await;
            }
            Err(e) => {
                self.failures += 1;
                if matches!(e.downcast_ref::<ImportError>(), Some(ImportError::Later(_))) {
                    self.failures = self.failures.max(FAILURES_REPORTED);
                }
                delay = BACKOFF.delay(self.failures);
                info!(service = %self.service, "{} pauses for {} s: {e:#}", title(&self.job), delay.as_secs());
                if self.failures >= FAILURES_REPORTED {
                    self.job.progress.paused = Some(format!("{e:#}"));
                }
            }
        }

        self.record_progress().await;
        self.due = Instant::now() + delay;
        let may_end = self.failures == 0 || self.job.progress.paused.is_some();
        match self.job.reason_to_end(began_ms) {
            Some(reason) if may_end => self.propose(ImportsChange::End { id: self.job.id, reason }).await,
            _ => false,
        }
    }

    fn clear_failures(&mut self) {
        self.failures = 0;
        self.job.progress.paused = None;
    }

    /// Waits for the container's address. The import connects to it directly, so that a radiator that has lost the
    /// service stores nothing.
    async fn wait_for_container(&self) -> SocketAddr {
        loop {
            let ip = self.parts.shared.lock().container(&self.service).and_then(|seen| seen.status.address);
            if let Some(ip) = ip {
                return SocketAddr::new(ip, IMAP_PORT);
            }
            sleep(BACKOFF.first).await;
        }
    }

    async fn round(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        until_admitted(&self.parts, &self.service, ImportClient::Host).await?;
        let (password, access) = {
            let node = &self.parts.node;
            let state = self.state();
            let name = import_secret(self.job.id);
            let sealed = state.secrets.get(&name).context("its password was deleted: start it again")?;
            let access = logins::access(node, &state, &self.service, &self.job.account, address)?;
            (home_keys::open(node, &name, sealed)?, access)
        };

        let source = logins::log_in(&self.job.source, &password).await.map_err(|e| match e {
            LoginError::Imap(ImportError::Refused(message)) => {
                ImportError::Later(format!("{message}; if the password has changed, start the import again"))
            }
            LoginError::Imap(other) => other,
            LoginError::OnlyOauth(error) => ImportError::Later(error.to_string()),
            untrusted @ LoginError::Untrusted { .. } => ImportError::Broken(untrusted.to_string()),
        })?;
        let Some(mut copy) = ImapCopy::begin(source, &access, self.job.id, &mut self.job.progress).await?
        else {
            return Ok(());
        };

        let mut recorded_at = Instant::now();
        let before = self.job.progress.counts.dealt_with();
        if self.job.progress.rounds == 0 {
            self.record_progress().await;
        }
        while copy.step(&mut self.job.progress).await? {
            if self.job.progress.counts.dealt_with() > before {
                self.clear_failures();
            }
            if recorded_at.elapsed() >= RECORD_INTERVAL {
                self.record_progress().await;
                recorded_at = Instant::now();
            }
        }
        copy.finish().await;
        Ok(())
    }

    /// Keeps track of since when the MX records lead to this home.
    async fn check_mx(&mut self) {
        let Some(settings) = self.state().mail_settings(&self.service).cloned() else { return };
        let gateway = self.state().mail_gateway();
        let turned = &mut self.job.progress.mx_turned_ms;
        match dns::mx_has_turned(&settings, gateway.as_ref()).await {
            Ok(true) => *turned = turned.or(Some(unix_ms())),
            Ok(false) => *turned = None,
            Err(e) => info!(service = %self.service, "can't tell whether the MX record has turned: {e}"),
        }
    }

    /// Records the progress if it has changed. Messages whose progress is not recorded are only inspected again.
    async fn record_progress(&mut self) {
        let progress = self.job.progress.clone();
        if progress != self.recorded
            && self.propose(ImportsChange::Advance { id: self.job.id, progress: progress.clone() }).await
        {
            self.recorded = progress;
        }
    }

    /// Returns whether the home has recorded the change.
    async fn propose(&self, change: ImportsChange) -> bool {
        let command =
            Command::Mail { service: self.service.clone(), change: Box::new(MailChange::Imports(change)) };
        let Err(error) = command_support::record(&self.parts.node, command).await else { return true };
        warn!(service = %self.service, "can't record how far {} is: {error}", title(&self.job));
        false
    }
}

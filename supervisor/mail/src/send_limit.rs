//! Notifies the household when an account has run into its limit of recipients. The container records that on the
//! volume, which is read from here: a command in the container every few seconds would keep an idle radiator busy.

use super::daemon_parts::MailParts;
use super::turns::{LastErrors, Turn, Turns, propose};
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::clock::unix_ms;
use thermidor_model::event::Fact;
use thermidor_model::mail::send_limit::LimitRefusal;
use thermidor_model::{Command, ServiceName, State};
use thermidor_services::recipe::mail::{DATA, refusal_file};
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The most bytes that are read from the file of a refusal.
const LINE_MAX: u64 = 200;

/// Records an event when an account has reached its `send_limit`.
pub(super) struct SendLimitMonitor {
    parts: MailParts,
    turns: Turns,
    errors: LastErrors<ServiceName>,
}

impl SendLimitMonitor {
    pub fn new(parts: MailParts) -> Self {
        let turns = Turns::new(&parts, POLL_INTERVAL, |_, _, _| true);
        Self { parts, turns, errors: LastErrors::new() }
    }
}

impl Worker for SendLimitMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-send-limit"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, _) in services {
            let outcome = report(&self.parts, &state, &service).await;
            if let Some(error) = self.errors.record(service.clone(), outcome) {
                warn!(%service, "can't report accounts that have reached their `send_limit`: {error}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

async fn report(parts: &MailParts, state: &State, service: &ServiceName) -> anyhow::Result<()> {
    // Unless the service runs, its volume is not mounted, or about to be taken away.
    if !parts.shared.lock().is_running(service) {
        return Ok(());
    }

    let spec = state.declared_service(service).context("it is not declared")?;
    let mount = spec.volumes.iter().find(|mount| mount.path.trim_end_matches('/') == DATA);
    let mount = mount.context("it has no volume")?;
    let volume = parts.paths.volume(mount.volume.as_str()).join("mnt");
    let below = mount.subpath.as_ref().map(PathBuf::from).unwrap_or_default();
    let accounts = state.mail_account_names(service);
    let refusals = tokio::task::spawn_blocking(move || read_refusals(&volume, &below, &accounts)).await??;

    for refusal in refusals {
        let Some(fact) = refusal.event(service, unix_ms()).map(Fact::from) else { continue };
        if state.last_event(|known| *known == fact).is_none() {
            propose(parts, Command::Record { fact: Box::new(fact) }).await?;
        }
    }
    Ok(())
}

/// Reads the last refusal of each account. This function blocks.
fn read_refusals(volume: &Path, below: &Path, accounts: &BTreeSet<String>) -> io::Result<Vec<LimitRefusal>> {
    let folder = OpenFolder::open(volume)?;
    let mut refusals = Vec::new();
    for account in accounts {
        let mut line = String::new();
        match folder.file(below.join(refusal_file(account)), false) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?.take(LINE_MAX).read_to_string(&mut line)?,
        };
        let damaged = || io::Error::other(format!("{} is damaged", refusal_file(account)));
        refusals.push(LimitRefusal::read(account, &line).ok_or_else(damaged)?);
    }
    Ok(refusals)
}

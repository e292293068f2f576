//! The login by which imports open an account. It works only from where an import needs it, and only while one does.

use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use super::turns::{Turn, Turns, record};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_host::clock::unix_ms;
use thermidor_host::ip_routes::source_towards;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::people::PeopleChange;
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::mail::ImportClient;
use thermidor_worker::{Stopped, Worker};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// How often admissions that have run out are looked for, while there are any.
const CLOSE_INTERVAL: Duration = Duration::from_secs(30);

/// The container takes new files once a second.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the container may take to admit a client.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(20);

/// Closes the login for imports to the radiators whose admission has run out.
pub(super) struct ImportLoginCloser {
    parts: MailParts,
    turns: Turns,
}

impl ImportLoginCloser {
    pub fn new(parts: MailParts) -> Self {
        let turns =
            Turns::new(&parts, CLOSE_INTERVAL, |state, service, _| first_end_ms(state, service).is_some());
        Self { parts, turns }
    }
}

impl Worker for ImportLoginCloser {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "mail-import-login"
    }

    fn interval(&self) -> Option<Duration> {
        self.turns.interval()
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(Turn { state, services }) = self.turns.begin() else { return Ok(()) };

        for (service, _) in services {
            if first_end_ms(&state, &service).is_some_and(|end_ms| end_ms <= unix_ms())
                && let Err(e) =
                    record(&self.parts, &service, MailChange::People(PeopleChange::DismissImporters)).await
            {
                warn!(%service, "can't close the login for imports yet: {e:#}");
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        self.turns.wait_for_work().await
    }
}

/// When the first of a service's admissions runs out.
fn first_end_ms(state: &State, service: &ServiceName) -> Option<u64> {
    state.mail.get(service)?.people.importers.values().copied().min()
}

/// Lets a command on this radiator log in at a published port.
pub(super) async fn admit_this_radiator(
    parts: &MailParts,
    service: &ServiceName,
    server: SocketAddr,
) -> Result<(), CommandError> {
    let address = source_towards(server)
        .map_err(|e| CommandError::new(format!("this radiator has no route to {server}: {e}")))?
        .to_canonical();
    parts.change(service, MailChange::People(PeopleChange::AdmitImporter { address })).await?;
    until_admitted(parts, service, ImportClient::Radiator(address)).await
}

/// Waits until the container admits a client. A login that came earlier would count as one with a wrong password.
pub(super) async fn until_admitted(
    parts: &MailParts,
    service: &ServiceName,
    client: ImportClient,
) -> Result<(), CommandError> {
    let deadline = Instant::now() + ADMISSION_TIMEOUT;
    loop {
        match run_in(parts, service, Tool::ListImportClients).await {
            Ok(listed) if listed.lines().any(|line| line == client.to_string()) => return Ok(()),
            Ok(_) if Instant::now() >= deadline => {
                let text = format!("{service} has not opened its login for imports");
                return Err(CommandError::advised(text, ": ", format!("see `thermidor logs {service}`")));
            }
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

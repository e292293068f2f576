//! Lets a command wait until the running mail server follows what the home has agreed on.

use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::ServiceName;
use thermidor_radiator::command_support::current_state;
use thermidor_radiator::member_call::{MemberCall, call};
use thermidor_services::recipe::mail::config_name;
use tokio::time::{Instant, sleep};

/// The container looks for a new configuration once a second.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// This leaves time for a failover. Together with `CALL_TIMEOUT` it is shorter than the command line's own timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to the active radiator, which alone knows the configuration that it writes.
#[derive(Serialize, Deserialize)]
pub struct ConfigQuery(ServiceName);

/// Whether the mail server has taken its newest configuration.
#[derive(Debug, Serialize, Deserialize)]
pub enum ConfigProgress {
    InForce,
    Pending,
    /// The server reads the newest configuration when it starts.
    NotRunning,
}

impl MemberCall for ConfigQuery {
    const NAME: &'static str = "mail-config";
    type Response = ConfigProgress;
}

/// Waits until the server follows the newest configuration. Returns whether the service runs.
pub(super) async fn await_changes(parts: &MailParts, service: &ServiceName) -> Result<bool, CommandError> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let active = parts.node.state().borrow().active_radiator(service);
        let Some(active) = active else { return Ok(false) };
        let reason = match call(&parts.node, active, &ConfigQuery(service.clone()), CALL_TIMEOUT).await {
            Ok(ConfigProgress::InForce) => return Ok(true),
            Ok(ConfigProgress::NotRunning) => return Ok(false),
            Ok(ConfigProgress::Pending) => "it still has its former configuration".to_owned(),
            Err(error) => error.to_string(),
        };

        if Instant::now() >= deadline {
            return Err(CommandError::new(format!(
                "the change is saved, but {service} has not taken it yet: {reason}"
            ))
            .with_hint(format!("see `thermidor status` and `thermidor logs {service}`")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Handles a [`ConfigQuery`] for the container on this radiator.
pub async fn config_progress(parts: &MailParts, query: ConfigQuery) -> anyhow::Result<ConfigProgress> {
    let ConfigQuery(service) = query;
    if !parts.shared.lock().is_running(&service) {
        return Ok(ConfigProgress::NotRunning);
    }

    // This member may not have applied the change yet.
    let state = current_state(&parts.node).await?;
    let settings = state.mail_settings(&service).context("it is not a mail service")?;
    let wanted = config_name(&parts.configs.mail_config(&state, &service, settings)?)?;
    let present = run_in(parts, &service, Tool::ListConfigs).await?;
    Ok(if present.trim() == wanted { ConfigProgress::InForce } else { ConfigProgress::Pending })
}

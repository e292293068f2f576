//! Runs one of a fixed set of commands in a mail service's container, wherever that runs.

use super::daemon_parts::MailParts;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::{Refusal, ServiceName};
use thermidor_radiator::member_call::{MemberCall, MemberError, call};
use thermidor_services::docker::ExecError;
use thermidor_services::recipe::mail_filter::MAKE_KEYS;

/// Time limit for a command.
const RUN_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for a command on another member, including the way there and back.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);

const QUEUE: &str = "/usr/share/thermidor/features/relay/queue";

const PASSWORD_NOTICE: &str = "/usr/share/thermidor/features/people/password-notice";

/// This command brings its own settings, because Dovecot's have no quotas until the container has taken the first one.
/// Dovecot 2.4 ignores `plugin/`, which is for an older image.
const USED_SPACE: [&str; 12] = [
    "doveadm",
    "-o",
    "mail_plugins=quota",
    "-o",
    "plugin/quota=count:Mailbox",
    "-o",
    "plugin/quota_vsizes=yes",
    "-f",
    "tab",
    "quota",
    "get",
    "-A",
];

/// A command in the container. Values become single arguments, never a part of a shell's line. None may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Tool {
    /// Prints a table of the space that each account uses.
    UsedSpace,
    /// Prints from where the login for imports works.
    ListImportClients,
    SendPasswordNotice {
        to: String,
        client: IpAddr,
        #[serde(rename = "deed")]
        action: String,
    },
    /// Prints private keys.
    MakeDkimKeys,
    /// Prints a line of JSON for each waiting message.
    ListQueue,
    /// Retries these messages, or all if there are no ids.
    RetryQueued {
        ids: Vec<String>,
    },
    RemoveQueued {
        ids: Vec<String>,
    },
    SendTest {
        from: String,
        to: String,
        token: String,
    },
    /// Prints a new pair of keys for `age`.
    DrawSealingKey,
    /// Prints the name of each mailbox on the volume. Dovecot lists only those that have an account.
    ListMailboxes,
    /// Prints the name of each configuration that the server has. While it takes a new one, there are two.
    ListConfigs,
}

impl Tool {
    fn command(self) -> Vec<String> {
        let (fixed, values): (&[&str], Vec<String>) = match self {
            Self::UsedSpace => (&USED_SPACE, Vec::new()),
            Self::ListMailboxes => (&["ls", "-1A", "/srv/mail/boxes"], Vec::new()),
            Self::ListConfigs => (&["sh", "-c", "cd /run/thermidor && echo v-*"], Vec::new()),
            Self::ListImportClients => (&["cat", "/run/thermidor/current/importers"], Vec::new()),
            Self::SendPasswordNotice { to, client, action } => {
                (&[PASSWORD_NOTICE], vec![to, client.to_string(), action])
            }
            Self::MakeDkimKeys => (&[MAKE_KEYS], Vec::new()),
            Self::ListQueue => (&[QUEUE, "list"], Vec::new()),
            Self::RetryQueued { ids } => (&[QUEUE, "retry"], ids),
            Self::RemoveQueued { ids } => (&[QUEUE, "remove"], ids),
            Self::SendTest { from, to, token } => (&[QUEUE, "test"], vec![from, to, token]),
            Self::DrawSealingKey => (&["sh", "-c", "age-keygen 2>/dev/null"], Vec::new()),
        };
        fixed.iter().map(|argument| (*argument).to_owned()).chain(values).collect()
    }
}

/// A request to the member on which a mail service is active, to run a command in its container.
#[derive(Serialize, Deserialize)]
pub struct ToolRequest {
    service: ServiceName,
    tool: Tool,
}

impl MemberCall for ToolRequest {
    const NAME: &'static str = "mail-tool";
    type Response = Result<String, ToolFailure>;
}

/// Why a command has failed where the service runs.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(untagged)]
pub enum ToolFailure {
    #[error("{service} has not answered within {limit_s} s, perhaps because its radiator is busy")]
    Late { service: ServiceName, limit_s: u64 },
    #[error("{0}")]
    Other(String),
}

impl ToolFailure {
    fn of(service: &ServiceName, error: &ExecError) -> Self {
        match error {
            ExecError::Late(limit) => Self::Late { service: service.clone(), limit_s: limit.as_secs() },
            other => Self::Other(other.to_string()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ToolError {
    #[error(transparent)]
    UnknownService(Refusal),
    #[error("{0} is not running on any radiator")]
    NotRunning(ServiceName),
    #[error("{radiator} runs it but does not answer: {reason}")]
    Silent { radiator: String, reason: MemberError },
    #[error(transparent)]
    Failed(#[from] ToolFailure),
}

impl From<ToolError> for CommandError {
    fn from(error: ToolError) -> Self {
        let text = error.to_string();
        match error {
            ToolError::UnknownService(refusal) => refusal.into(),
            ToolError::NotRunning(service) => {
                Self::advised(text, ": ", format!("see `thermidor explain {service}`"))
            }
            ToolError::Failed(ToolFailure::Late { service, .. }) => {
                Self::advised(text, ": ", format!("try again, or see `thermidor logs {service}`"))
            }
            ToolError::Silent { .. } | ToolError::Failed(ToolFailure::Other(_)) => Self::new(text),
        }
    }
}

/// Returns what the command has printed, on both of its outputs. If the command fails, its output is the error.
pub(super) async fn run_in(
    parts: &MailParts,
    service: &ServiceName,
    tool: Tool,
) -> Result<String, ToolError> {
    let state = parts.node.state().borrow();
    let known = state
        .services
        .get(service)
        .ok_or_else(|| ToolError::UnknownService(state.unknown_service(service)))?;
    let active = known.active.ok_or_else(|| ToolError::NotRunning(service.clone()))?;

    let request = ToolRequest { service: service.clone(), tool };
    if active == parts.node.id() {
        return Ok(handle_tool_request(parts, request).await?);
    }
    let response = call(&parts.node, active, &request, CALL_TIMEOUT).await;
    Ok(response.map_err(|reason| ToolError::Silent { radiator: state.name_of(active), reason })??)
}

/// Runs a command on this radiator, for this member or another.
pub async fn handle_tool_request(parts: &MailParts, request: ToolRequest) -> Result<String, ToolFailure> {
    let ToolRequest { service, tool } = request;
    let is_mail = parts.node.state().borrow().mail_settings(&service).is_some();
    if !is_mail {
        return Err(ToolFailure::Other(format!("{service} is not a service with the recipe `mail`")));
    }
    parts
        .engine
        .run_tool(&service, tool.command(), RUN_TIMEOUT)
        .await
        .map_err(|e| ToolFailure::of(&service, &e))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::mail;

    #[test]
    fn a_late_command_names_the_service_and_what_to_do() {
        assert_eq!(
            CommandError::from(ToolError::from(ToolFailure::of(&mail(), &ExecError::Late(RUN_TIMEOUT))))
                .to_string(),
            "mail has not answered within 20 s, perhaps because its radiator is busy: try again, or see \
             `thermidor logs mail`"
        );
    }
}

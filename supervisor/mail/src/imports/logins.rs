//! The logins that an import needs: to the old mailbox, and to an account of the home's own server.

use crate::config::{import_password, probe_password};
use anyhow::Context as _;
use std::net::SocketAddr;
use thermidor_imap::ImapSession;
use thermidor_mail_import::{ImportError, MailboxAccess};
use thermidor_model::mail::imports::ImportSource;
use thermidor_model::{ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::recipe::mail::{IMPORT_LOGIN, mail_authority};
use thermidor_tls::{CertificateCheck, Distrust, ServerTrust};

pub const IMAP_PORT: u16 = 993;

/// The addresses and logins with which an import reaches an account of the home's own server.
pub fn access(
    node: &Node,
    state: &State,
    service: &ServiceName,
    account: &str,
    address: SocketAddr,
) -> anyhow::Result<MailboxAccess> {
    let settings = state.mail_settings(service).with_context(|| format!("{service} is no mail service"))?;
    Ok(MailboxAccess {
        address,
        server_name: settings.hostname.clone(),
        authority_pem: mail_authority(state, settings),
        account: account.to_owned(),
        user: format!("{account}*{IMPORT_LOGIN}"),
        password: import_password(node, service)?,
        probe_password: probe_password(node, service)?,
    })
}

#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(
        "the certificate of {host} {reason}; starting the import again, without `--certificate`, shows it and asks about it"
    )]
    Untrusted { host: String, reason: Distrust },
    #[error(transparent)]
    OnlyOauth(ImportError),
    /// With [`ImportError::Refused`], the server does not accept the user and password.
    #[error(transparent)]
    Imap(#[from] ImportError),
}

/// Connects to the old provider, and logs in.
pub async fn log_in(source: &ImportSource, password: &str) -> Result<ImapSession, LoginError> {
    let ImportSource { host, port, user, root_pem, certificate } = source;
    let broken = |error: &dyn std::error::Error| ImportError::Broken(format!("can't set TLS up: {error}"));
    let trust = match (certificate, root_pem) {
        (Some(pinned), _) => ServerTrust::Pinned(pinned.0),
        (None, Some(pem)) => ServerTrust::of_pem(pem),
        (None, None) => tokio::task::spawn_blocking(ServerTrust::of_machine).await.map_err(|e| broken(&e))?,
    };
    let check = CertificateCheck::new(trust);
    let tls = check.client_config().map_err(|e| broken(&e))?;

    let connected = ImapSession::connect(host, *port, host, tls.into()).await;
    let mut session = connected.map_err(|error| match check.refused() {
        Some(refused) => LoginError::Untrusted { host: host.clone(), reason: refused.reason },
        None => error.into(),
    })?;
    match session.log_in(user, password).await {
        Ok(()) => Ok(session),
        Err(error) if session.takes_only_oauth() => Err(LoginError::OnlyOauth(error)),
        Err(error) => Err(error.into()),
    }
}

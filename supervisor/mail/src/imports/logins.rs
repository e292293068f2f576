//! The ways into an old mailbox and into an account of the home's own server.

use crate::config::{import_password, probe_password};
use anyhow::Context as _;
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::Arc;
use thermidor_model::mail::imports::ImportSource;
use thermidor_model::{ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::imap::{ImapSession, client_config};
use thermidor_services::mail_import::{ImportError, MailboxAccess};
use thermidor_services::recipe::mail::{IMPORT_LOGIN, mail_authority};

pub const IMAP_PORT: u16 = 993;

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

/// [`ImportError::Refused`]: the server does not take user and password.
pub async fn log_in(source: &ImportSource, password: &str) -> Result<ImapSession, ImportError> {
    let tls = match &source.root_pem {
        Some(pem) => client_config(pem)?,
        None => machine_roots().await.map_err(|e| ImportError::Broken(format!("{e:#}")))?,
    };
    let mut session = ImapSession::connect(&source.host, source.port, &source.host, tls).await?;
    session.log_in(&source.user, password).await?;
    Ok(session)
}

async fn machine_roots() -> anyhow::Result<Arc<rustls::ClientConfig>> {
    let found: Vec<CertificateDer<'static>> =
        tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?.certs;
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(found);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

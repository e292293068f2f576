//! What the daemon does for mail services besides running them.
//!
//! - [`MailConfigs`] writes a container's files from the home's state.
//! - [`spawn_workers`] starts the workers for DNS records, DKIM keys, certificates, imports and held mail.
//! - [`handle_request`] carries out the commands of `thermidor mail`.
//! - [`problems()`] finds the problems of mail in the home's state.
//!
//! Workers and commands reach the rest of the daemon through [`MailParts`].
//!
//! ```no_run
//! use thermidor_mail::{MailParts, spawn_workers};
//! use thermidor_worker::Workers;
//!
//! # async fn daemon(parts: MailParts) {
//! # let (_reporter, reports) = tokio::sync::watch::channel(None);
//! let workers = Workers::default();
//! spawn_workers(&workers, parts, reports);
//! # }
//! ```

#![forbid(unsafe_code)]

pub(crate) mod acme;
pub mod config;
mod config_in_force;
mod daemon_parts;
mod dkim;
mod dns;
mod former_hosts;
mod holding;
mod import_login;
mod imports;
mod in_container;
mod left_mailboxes;
mod login_pauses;
mod new_logins;
mod own_certificate;
mod own_mailbox;
pub(crate) mod pages;
mod people;
mod problems;
mod queue;
mod relays;
mod search_index;
mod send_limit;
mod turns;
mod webmail;

pub use config::MailConfigs;
pub use config_in_force::{ConfigProgress, ConfigQuery, config_progress};
pub use daemon_parts::MailParts;
pub use in_container::{ToolRequest, handle_tool_request};
pub use login_pauses::LoginPauses;
pub use new_logins::{check_declared_logins, check_reopening};
pub use own_mailbox::change_own_mailbox;
pub use problems::problems;

use thermidor_api::mail::MailRequest;
use thermidor_api::{CommandError, EncodedResponse};
use thermidor_model::ServiceName;
use thermidor_model::telemetry::Report;
use thermidor_worker::Workers;
use tokio::sync::watch;

/// Starts the workers for mail. Each sleeps until the state has work for it.
pub fn spawn_workers(workers: &Workers, parts: MailParts, reports: watch::Receiver<Option<Report>>) {
    workers.spawn(acme::CertificateCopier::new(parts.clone()));
    workers.spawn(acme::account::AcmeAccountKeeper::new(parts.clone()));
    workers.spawn(dkim::DkimKeeper::new(parts.clone()));
    workers.spawn(dns::DnsKeeper::new(parts.clone()));
    workers.spawn(former_hosts::FormerHostsMonitor::new(parts.clone()));
    workers.spawn(holding::HoldRequester::new(parts.clone()));
    workers.spawn(holding::HoldRequestReceiver::new(parts.clone()));
    workers.spawn(import_login::ImportLoginCloser::new(parts.clone()));
    workers.spawn(imports::ImportRunner::new(parts.clone()));
    workers.spawn(left_mailboxes::LeftMailboxFinder::new(parts.clone()));
    workers.spawn(own_certificate::CertificateIssuer::new(parts.clone()));
    workers.spawn(pages::FormServer::new(parts.clone()));
    workers.spawn(webmail::WebmailMonitor::new(parts.clone()));
    workers.spawn(relays::RelayMonitor::new(parts.clone()));
    workers.spawn(search_index::IndexerPacer::new(parts.clone(), reports));
    workers.spawn(send_limit::SendLimitMonitor::new(parts));
}

/// Carries out a command of `thermidor mail` for one service.
pub async fn handle_request(
    parts: &MailParts,
    service: ServiceName,
    request: MailRequest,
) -> Result<EncodedResponse, CommandError> {
    match request {
        MailRequest::People(request) => people::handle(parts, service, request).await,
        MailRequest::Dns(request) => dns::handle(parts, service, request).await,
        MailRequest::Imports(request) => imports::handle(parts, service, request).await,
        MailRequest::Queue(request) => queue::handle(parts, service, request).await,
    }
}

//! What the daemon does for mail services besides running them.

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
pub use config_in_force::{ConfigProgress, ConfigQuestion, config_progress};
pub use daemon_parts::MailParts;
pub use in_container::{ToolRequest, answer_member};
pub use login_pauses::LoginPauses;
pub use new_logins::{check_declared_logins, check_reopening};
pub use own_mailbox::change_own_mailbox;
pub use problems::problems;

use thermidor_api::mail::MailRequest;
use thermidor_api::{CommandError, EncodedAnswer};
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

pub async fn answer(
    parts: &MailParts,
    service: ServiceName,
    ask: MailRequest,
) -> Result<EncodedAnswer, CommandError> {
    match ask {
        MailRequest::People(ask) => people::answer(parts, service, ask).await,
        MailRequest::Dns(ask) => dns::answer(parts, service, ask).await,
        MailRequest::Imports(ask) => imports::answer(parts, service, ask).await,
        MailRequest::Queue(ask) => queue::answer(parts, service, ask).await,
    }
}

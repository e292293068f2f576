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
use tokio::sync::watch;

/// Each task sleeps until the state has work for it.
pub async fn run(parts: MailParts, reports: watch::Receiver<Option<Report>>) {
    tokio::select! {
        () = acme::run(&parts) => {}
        () = Box::pin(acme::account::run(&parts)) => {}
        () = dkim::run(&parts) => {}
        () = dns::run(&parts) => {}
        () = former_hosts::run(&parts) => {}
        () = holding::run(&parts) => {}
        () = import_login::run(&parts) => {}
        () = imports::run(&parts) => {}
        () = Box::pin(left_mailboxes::run(&parts)) => {}
        () = Box::pin(own_certificate::run(&parts)) => {}
        () = pages::run(&parts) => {}
        () = webmail::run(&parts) => {}
        () = relays::run(&parts) => {}
        () = search_index::run(&parts, reports) => {}
        () = send_limit::run(&parts) => {}
    }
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

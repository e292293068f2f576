//! Handles `thermidor mail import`, on any radiator.

use super::logins::{self, IMAP_PORT};
use super::{advice, title};
use crate::daemon_parts::MailParts;
use crate::import_login::admit_this_radiator;
use std::time::Duration;
use thermidor_api::mail::imports::{ImportView, ImportsRequest};
use thermidor_api::{CommandError, EncodedResponse};
use thermidor_mail_import::MailboxAccess;
use thermidor_model::mail::MailChange;
use thermidor_model::mail::imports::{
    ImportEndReason, ImportJob, ImportSource, ImportsChange, import_secret,
};
use thermidor_model::{ServiceName, State};
use thermidor_radiator::home_keys;
use thermidor_radiator::ingress::routes::client_address;
use thermidor_raft::Node;
use thermidor_services::recipe::mail::PROXY_OFFSET;

/// This is shorter than the command line's own timeout.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(40);

pub async fn handle(
    parts: &MailParts,
    service: ServiceName,
    request: ImportsRequest,
) -> Result<EncodedResponse, CommandError> {
    let node = &parts.node;
    let service = &service;
    let state = node.state().borrow();
    let Some(settings) = state.mail_settings(service) else {
        return Err(CommandError::new(format!("{service} is not a service with the recipe `mail`"))
            .with_hint("name the mail service with `--service`"));
    };

    match request {
        ImportsRequest::List { account, reply } => {
            let views: Vec<ImportView> =
                jobs(&state, service, &account).into_iter().map(ImportView::from).collect();
            if views.is_empty() {
                ensure_account(&state, service, &account)?;
            }
            reply.with(views)
        }
        ImportsRequest::Address { account, reply } => {
            ensure_account(&state, service, &account)?;
            reply.with(format!("{account}@{}", settings.domain))
        }
        ImportsRequest::Start { account, source, password, again, reply } => {
            ensure_account(&state, service, &account)?;
            try_login(&source, &account, &password).await?;
            if again {
                forget(node, &state, service, &account).await?;
            }

            let id: u32 = rand::random();
            let password = home_keys::seal(node, &import_secret(id), password.as_bytes());
            let password = password.map_err(|e| CommandError::new(format!("{e:#}")))?;
            let start = ImportsChange::Start { id, account, source, password };
            parts.change(service, MailChange::Imports(start)).await?;
            reply.with(id)
        }
        ImportsRequest::Stop { account, reply } => {
            let ids: Vec<u32> = running_jobs(&state, service, &account).iter().map(|job| job.id).collect();
            if ids.is_empty() {
                return Err(CommandError::new(format!("no import into {account} is running")));
            }
            for id in ids {
                let end = ImportsChange::End { id, reason: ImportEndReason::Stopped };
                parts.change(service, MailChange::Imports(end)).await?;
            }
            reply.with(())
        }
        ImportsRequest::Access { account, again, reply } => {
            ensure_account(&state, service, &account)?;
            if let Some(job) =
                running_jobs(&state, service, &account).iter().find(|job| job.progress.rounds == 0)
            {
                return Err(CommandError::new(format!("{} is still copying", title(job))).with_hint(format!(
                    "wait until `thermidor mail import {account} --status` says `following`, or end it with `--stop`"
                )));
            }

            if again {
                forget(node, &state, service, &account).await?;
            }
            let access = published_access(node, &state, service, &account)?;
            admit_this_radiator(parts, service, access.address).await?;
            reply.with(access)
        }
    }
}

fn jobs<'a>(state: &'a State, service: &ServiceName, account: &str) -> Vec<&'a ImportJob> {
    let all = state.mail.get(service).into_iter().flat_map(|records| &records.imports.jobs);
    all.filter(|job| job.account == account).collect()
}

fn running_jobs<'a>(state: &'a State, service: &ServiceName, account: &str) -> Vec<&'a ImportJob> {
    jobs(state, service, account).into_iter().filter(|job| job.ended.is_none()).collect()
}

fn ensure_account(state: &State, service: &ServiceName, account: &str) -> Result<(), CommandError> {
    if state.mail_account_names(service).contains(account) {
        return Ok(());
    }
    Err(CommandError::new(format!("{service} has no account {account}")).with_hint(
        "`thermidor mail account ls` lists the accounts, and `thermidor mail account add` adds one",
    ))
}

async fn try_login(source: &ImportSource, account: &str, password: &str) -> Result<(), CommandError> {
    let Ok(tried) = tokio::time::timeout(LOGIN_TIMEOUT, logins::log_in(source, password)).await else {
        return Err(CommandError::new(format!(
            "{} does not answer in {} s",
            source.host,
            LOGIN_TIMEOUT.as_secs()
        )));
    };

    let error = match tried {
        Ok(session) => {
            session.log_out().await;
            return Ok(());
        }
        Err(error) => error,
    };
    let hint = advice::after_failed_login(&source.host, account, &error);
    Err(CommandError::new(format!("can't log in as {}: {error}", source.user)).with_hint(hint))
}

/// Access to an account at the published port, which mail programs use too.
fn published_access(
    node: &Node,
    state: &State,
    service: &ServiceName,
    account: &str,
) -> Result<MailboxAccess, CommandError> {
    let active = state.services.get(service).and_then(|placed| state.members.get(&placed.active?));
    let active = active.ok_or_else(|| {
        CommandError::new(format!("{service} does not run")).with_hint("`thermidor status` says why")
    })?;

    let spec = state.declared_service(service);
    let ports = [IMAP_PORT, IMAP_PORT + PROXY_OFFSET];
    let address = spec.and_then(|spec| client_address(state, active.address.ip(), spec, &ports));
    let address = address.ok_or_else(|| {
        CommandError::new(format!("{service} does not publish its port {IMAP_PORT}"))
            .with_hint("add it to `ports:` in home.yaml")
    })?;
    logins::access(node, state, service, account, address).map_err(|e| CommandError::new(format!("{e:#}")))
}

/// Forgets what earlier imports have brought into an account, unless one is still running.
async fn forget(
    node: &Node,
    state: &State,
    service: &ServiceName,
    account: &str,
) -> Result<(), CommandError> {
    if !running_jobs(state, service, account).is_empty() {
        return Err(CommandError::new(format!("an import into {account} is running"))
            .with_hint(format!("end it first: `thermidor mail import {account} --stop`")));
    }
    let access = published_access(node, state, service, account)?;
    access.forget().await.map_err(|e| CommandError::new(format!("can't forget the earlier imports: {e}")))
}

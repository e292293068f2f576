//! A person changes their own password or gets an app password, on mail's page or on the home's.

use crate::daemon_parts::MailParts;
use crate::people::{PasswordRefusal, change_own_password, new_own_app_password, notify_of_change};
use std::time::{Duration, Instant};
use thermidor_api::mail::people::{MailboxChange, MailboxForm, MailboxOutcome, change_text};
use thermidor_model::event::MailboxChangeKind;
use tracing::{info, warn};

/// A wrong login gets its response this long after it began, so that the time does not tell whether the account exists.
const WRONG_LOGIN_DURATION: Duration = Duration::from_secs(1);

/// Carries out a form, unless its client must pause after wrong passwords.
pub async fn change_own_mailbox(parts: &MailParts, form: MailboxForm) -> MailboxOutcome {
    let MailboxForm { service, client, login, password, change } = form;
    let state = parts.node.state().borrow();
    let began = Instant::now();
    let Some(settings) = state.mail_settings(&service) else { return MailboxOutcome::Wrong };

    let allowed = parts.pauses.lock().begin(client, began);
    if let Err(remaining) = allowed {
        return MailboxOutcome::Paused { seconds: remaining.as_secs() + 1 };
    }

    let login = login.trim().to_ascii_lowercase();
    let account = settings.account_in(&login).unwrap_or_default();
    let (result, change) = match &change {
        MailboxChange::Password { new } => {
            let result = change_own_password(parts, &service, account, &password, new).await;
            (result.map(|()| MailboxOutcome::Changed), MailboxChangeKind::Password)
        }
        MailboxChange::AppPassword { label } => {
            let result = new_own_app_password(parts, &service, account, &password, label).await;
            (
                result.map(MailboxOutcome::AppPassword),
                MailboxChangeKind::AppPassword { label: label.trim().to_owned() },
            )
        }
    };
    if !matches!(result, Err(PasswordRefusal::Wrong)) {
        parts.pauses.lock().take_back(client);
    }

    match result {
        Ok(outcome) => {
            info!(%service, account, %client, "somebody {} on the page", change_text(&change));
            let parts = parts.clone();
            let address = format!("{account}@{}", settings.domain);
            // The response must not wait for a mail server that is moving.
            thermidor_worker::spawn(async move {
                notify_of_change(&parts, &service, address, client, change).await
            });
            outcome
        }
        Err(PasswordRefusal::Wrong) => {
            info!(%service, %client, "a wrong login on the page");
            tokio::time::sleep(WRONG_LOGIN_DURATION.saturating_sub(began.elapsed())).await;
            MailboxOutcome::Wrong
        }
        Err(PasswordRefusal::Unfit(reason)) => MailboxOutcome::Unfit(reason),
        Err(PasswordRefusal::Failed(reason)) => {
            warn!(%service, "can't carry out a form of the page: {reason}");
            MailboxOutcome::Failed
        }
    }
}

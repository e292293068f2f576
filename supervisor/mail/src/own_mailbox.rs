//! A person changes their own password or gets an app password, on mail's page or on the home's.

use crate::daemon_parts::MailParts;
use crate::people::{PasswordRefusal, change_own_password, new_own_app_password, notify_of_change};
use std::time::{Duration, Instant};
use thermidor_api::mail::people::{MailboxChange, MailboxForm, MailboxOutcome, deed};
use thermidor_model::event::MailboxChangeKind;
use tracing::{info, warn};

/// A wrong login is answered this long after it began, so that the time does not tell whether the account exists.
const WRONG_TAKES: Duration = Duration::from_secs(1);

pub async fn change_own_mailbox(parts: &MailParts, form: MailboxForm) -> MailboxOutcome {
    let MailboxForm { service, client, login, password, change } = form;
    let state = parts.node.state().borrow();
    let began = Instant::now();
    let Some(settings) = state.mail_settings(&service) else { return MailboxOutcome::Wrong };
    let allowed = parts.pauses.lock().begin(client, began);
    if let Err(left) = allowed {
        return MailboxOutcome::Paused { seconds: left.as_secs() + 1 };
    }
    let login = login.trim().to_ascii_lowercase();
    let account = settings.account_in(&login).unwrap_or_default();
    let (done, change) = match &change {
        MailboxChange::Password { new } => {
            let done = change_own_password(parts, &service, account, &password, new).await;
            (done.map(|()| MailboxOutcome::Changed), MailboxChangeKind::Password)
        }
        MailboxChange::AppPassword { label } => {
            let done = new_own_app_password(parts, &service, account, &password, label).await;
            (
                done.map(MailboxOutcome::AppPassword),
                MailboxChangeKind::AppPassword { label: label.trim().to_owned() },
            )
        }
    };
    if !matches!(done, Err(PasswordRefusal::Wrong)) {
        parts.pauses.lock().was_not_wrong(client);
    }
    match done {
        Ok(outcome) => {
            info!(%service, account, %client, "somebody {} on the page", deed(&change));
            let parts = parts.clone();
            let address = format!("{account}@{}", settings.domain);
            // The answer must not wait for a mail server that is moving.
            thermidor_worker::spawn(async move {
                notify_of_change(&parts, &service, address, client, change).await
            });
            outcome
        }
        Err(PasswordRefusal::Wrong) => {
            info!(%service, %client, "a wrong login on the page");
            tokio::time::sleep(WRONG_TAKES.saturating_sub(began.elapsed())).await;
            MailboxOutcome::Wrong
        }
        Err(PasswordRefusal::Unfit(why)) => MailboxOutcome::Unfit(why),
        Err(PasswordRefusal::Failed(why)) => {
            warn!(%service, "can't carry out a form of the page: {why}");
            MailboxOutcome::Failed
        }
    }
}

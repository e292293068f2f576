//! Refuses new logins for what the home's state can't show: a short password, or a mailbox whose filters may be on.

use super::config_in_force::await_changes;
use super::daemon_parts::MailParts;
use thermidor_api::CommandError;
use thermidor_model::mail::people::{GUESSABLE_PASSWORD, PASSWORD_MIN, is_guessable};
use thermidor_model::mail::removed_accounts::ChangedLogin;
use thermidor_model::refusal::account_path;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};

/// Checks the accounts that `new` adds, or to which it gives another secret.
pub async fn check_declared_logins(
    parts: &MailParts,
    state: &State,
    new: &HomeSpec,
) -> Result<(), CommandError> {
    for login in state.changed_mail_logins(new) {
        if let Some(password) = parts.configs.secret(state, login.secret) {
            ensure_strong_enough(&login, &password)?;
        }
        if login.reopens {
            check_reopening(parts, state, &login.service, login.account).await?;
        }
    }
    Ok(())
}

/// Refuses to reopen a removed account until the server has followed a configuration without it. Only then has the
/// server switched the mailbox's filters off.
pub async fn check_reopening(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    account: &str,
) -> Result<(), CommandError> {
    if !state.is_removed_mail_account(service, account) {
        return Ok(());
    }
    ensure_followed(service, account, await_changes(parts, service).await)
}

/// `awaited` is the outcome of [`await_changes`], whose error speaks of a change that is saved.
fn ensure_followed(
    service: &ServiceName,
    account: &str,
    awaited: Result<bool, CommandError>,
) -> Result<(), CommandError> {
    let (reason, hint) = match awaited {
        Ok(true) => return Ok(()),
        Ok(false) => (
            "is not running",
            format!(
                "let it run without that account first, as with `thermidor service start {service}`, and try again"
            ),
        ),
        Err(_) => (
            "has not taken its newest configuration",
            format!("see `thermidor status` and `thermidor logs {service}`, and try again"),
        ),
    };
    let text = format!(
        "{service} {reason}, so the former filters of {account} may still be on; nothing was changed"
    );
    Err(CommandError::new(text).with_hint(hint))
}

fn ensure_strong_enough(login: &ChangedLogin<'_>, password: &str) -> Result<(), CommandError> {
    let path = account_path(login.declared_in, login.account);
    let secret = &login.secret.0;
    let reason = if password.chars().count() < PASSWORD_MIN {
        format!("a password must have at least {PASSWORD_MIN} characters, and the secret {secret} has fewer")
    } else if is_guessable(password) {
        GUESSABLE_PASSWORD.to_owned()
    } else {
        return Ok(());
    };
    Err(CommandError::new(format!("`{path}`: {reason}; nothing was changed"))
        .with_hint(format!("run `thermidor secret set {secret}`, and try again")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{MailAccountSpec, RecipeSpec, SecretName};
    use thermidor_model::testing::{box_volume, declare, done, home_spec, joined, mail_on};

    fn with_marie(service_name: &str, secret: &str) -> HomeSpec {
        let mut service = mail_on(box_volume());
        if let Some(RecipeSpec::Mail(settings)) = &mut service.recipe {
            let password = SecretName(secret.into());
            settings.accounts = [("marie".into(), MailAccountSpec { password, aliases: [].into() })].into();
        }
        let mut spec = home_spec(1);
        spec.services = [(ServiceName::new(service_name).unwrap(), service)].into();
        spec
    }

    #[test]
    fn a_short_secret_is_refused_only_where_an_account_newly_gets_it() {
        let mut state = joined(1);
        let first = with_marie("mail", "mail/marie");
        let logins = state.changed_mail_logins(&first);
        let refusal = ensure_strong_enough(&logins[0], "sesame").unwrap_err();
        assert!(refusal.to_string().contains("accounts.marie") && !format!("{refusal:?}").contains("sesame"));
        ensure_strong_enough(&logins[0], "password123").unwrap_err();
        ensure_strong_enough(&logins[0], "thym-sauge").unwrap();

        let command = declare(&state, first);
        done(&mut state, command);
        for (service, secret, checked) in
            [("mail", "mail/marie", 0), ("post", "mail/marie", 0), ("mail", "other", 1)]
        {
            assert_eq!(
                state.changed_mail_logins(&with_marie(service, secret)).len(),
                checked,
                "{service} {secret}"
            );
        }
    }

    #[test]
    fn a_mailbox_is_reopened_only_once_the_running_server_has_followed() {
        let service = ServiceName::new("mail").unwrap();
        ensure_followed(&service, "lea", Ok(true)).unwrap();
        for awaited in [Ok(false), Err(CommandError::new("the change is saved"))] {
            let refusal = ensure_followed(&service, "lea", awaited).unwrap_err();
            assert!(
                refusal.text.ends_with("filters of lea may still be on; nothing was changed"),
                "{refusal}"
            );
        }
    }
}

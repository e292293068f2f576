//! `thermidor mail account`: lists the accounts, and turns a change of one into a command for the home.

use std::collections::BTreeSet;
use thermidor_api::CommandError;
use thermidor_api::status::AccountLine;
use thermidor_model::spec::PROBE_ACCOUNT;
use thermidor_model::state::MailAccount;
use thermidor_model::{Command, ServiceName, State};

pub(super) fn list_accounts(state: &State, service: &ServiceName) -> Result<Vec<AccountLine>, CommandError> {
    let Some(mail) = state.mail_settings(service) else {
        return Err(CommandError::new(format!("{service} is not a mail service"))
            .with_hint("`thermidor mail setup DOMAIN` makes one; name another with --service"));
    };

    let line = |name: &str, aliases: &BTreeSet<String>, from: &str| AccountLine {
        address: format!("{name}@{}", mail.domain),
        aliases: aliases.iter().cloned().collect(),
        from: from.into(),
        quota_bytes: state.mail_quota_bytes(service, name),
        used_bytes: None,
    };

    let declared = mail.accounts.iter().map(|(name, account)| line(name, &account.aliases, "home.yaml"));
    let made = state.mail_accounts.get(service).into_iter().flatten();
    Ok(declared.chain(made.map(|(name, account)| line(name, &account.aliases, "command line"))).collect())
}

/// Returns the command that adds, changes or removes an account. `aliases` is given only when an account is added.
pub(super) fn account_command(
    state: &State,
    service: ServiceName,
    account: String,
    password: Option<String>,
    aliases: Option<Vec<String>>,
    remove: bool,
    reopen: bool,
) -> Result<Command, CommandError> {
    if remove {
        return Ok(Command::SetMailAccount { service, account, value: None, reopen });
    }

    let names = std::iter::once(&account).chain(aliases.iter().flatten());
    if names.clone().any(|name| name == PROBE_ACCOUNT) {
        return Err(CommandError::advised(
            format!("{PROBE_ACCOUNT} is the mailbox of the home's own probe"),
            ": ",
            "choose another name",
        ));
    }
    if let Some(bad) = names.clone().find(|name| !thermidor_services::recipe::mail::is_account(name)) {
        return Err(CommandError::advised(
            format!("`{bad}` is not a valid account name"),
            ": ",
            "use a-z, 0-9, `.`, `_` and `-`",
        ));
    }

    let known = state.mail_accounts.get(&service).and_then(|accounts| accounts.get(&account));
    if aliases.is_none() && known.is_none() {
        return Err(no_such_account(state, &service, &account));
    }
    if aliases.is_some() {
        names.clone().try_for_each(|name| state.ensure_mail_name_is_free(&service, name, &account))?;
    }

    let password_hash = match (password, known) {
        (Some(password), Some(known))
            if thermidor_services::recipe::mail::is_password_of(&known.password_hash, &password) =>
        {
            known.password_hash.clone()
        }
        // `add` with a name that is in use would hand that mailbox to somebody else.
        (Some(_), Some(_)) if aliases.is_some() => {
            return Err(CommandError::new(format!(
                "the account {account} exists already, with another password"
            ))
            .with_hint(format!("choose another name, or run `thermidor mail account password {account}`")));
        }
        (Some(password), _) => thermidor_services::recipe::mail::hash_password(&password)
            .map_err(|e| CommandError::new(e.to_string()))?,
        (None, Some(known)) => known.password_hash.clone(),
        (None, None) => return Err(CommandError::new(format!("{account} needs a password"))),
    };

    let kept = known.into_iter().flat_map(|known| known.aliases.iter().cloned());
    let aliases = kept.chain(aliases.into_iter().flatten()).collect();
    Ok(Command::SetMailAccount {
        service,
        account,
        value: Some(MailAccount { password_hash, aliases }),
        reopen,
    })
}

/// Explains why the password can't be changed for an account that was not made by a command.
fn no_such_account(state: &State, service: &ServiceName, account: &str) -> CommandError {
    let Some(mail) = state.mail_settings(service) else {
        return CommandError::advised(
            format!("{service} is not a mail service"),
            ": ",
            "name one with --service",
        );
    };

    match mail.accounts.get(account) {
        Some(declared) => {
            CommandError::new(format!("{account} is declared in home.yaml, with a secret as password"))
                .with_hint(format!("run `thermidor secret set {}`", declared.password.0))
        }
        None => CommandError::new(format!("{service} has no account {account}")).with_hint(
            "`thermidor mail account ls` lists all accounts, and `thermidor mail account add` makes one",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{MailAccountSpec, RecipeSpec, SecretName};
    use thermidor_model::testing::{box_volume, declare, done, home_spec, joined, mail_on, serving_home};

    #[test]
    fn another_kind_of_service_and_an_invalid_name_are_refused() {
        let state = serving_home(3, 1);
        let mail = ServiceName::new("mail").unwrap();
        assert!(list_accounts(&state, &mail).unwrap_err().to_string().contains("not a mail service"));
        let bad = account_command(&state, mail, "Marie Dupont".into(), Some("x".into()), None, false, false);
        assert!(bad.unwrap_err().to_string().contains("not a valid account name"));
    }

    #[test]
    fn only_an_account_that_is_there_gets_another_password() {
        let mut state = joined(1);
        let name = ServiceName::new("mail").unwrap();
        let mut service = mail_on(box_volume());
        if let Some(RecipeSpec::Mail(settings)) = &mut service.recipe {
            let password = SecretName("mail/marie".into());
            settings.accounts.insert("marie".into(), MailAccountSpec { password, aliases: [].into() });
        }
        let mut spec = home_spec(1);
        spec.services.insert(name.clone(), service);
        let first = declare(&state, spec);
        done(&mut state, first);

        let change = |state: &State, account: &str, aliases| {
            account_command(state, name.clone(), account.into(), Some("x".into()), aliases, false, false)
        };
        assert!(change(&state, "mari", None).unwrap_err().to_string().contains("mail has no account mari"));
        assert_eq!(
            change(&state, "marie", None).unwrap_err().hint.unwrap(),
            "run `thermidor secret set mail/marie`"
        );

        let made = change(&state, "paul", Some(vec![])).unwrap();
        done(&mut state, made.clone());
        assert_eq!(change(&state, "paul", None).unwrap(), made, "the same password keeps its hash");
    }

    #[test]
    fn an_account_is_added_again_only_with_its_password_and_keeps_its_aliases() {
        let mut state = joined(1);
        let service = ServiceName::new("mail").unwrap();
        let password_hash = thermidor_services::recipe::mail::hash_password("old").unwrap();
        let old = MailAccount { password_hash, aliases: ["office".to_owned()].into() };
        state.mail_accounts.entry(service.clone()).or_default().insert("lea".into(), old);

        let add = |password: &str| {
            let aliases = Some(vec!["shop".into()]);
            account_command(
                &state,
                service.clone(),
                "lea".into(),
                Some(password.into()),
                aliases,
                false,
                false,
            )
        };
        assert!(add("new").unwrap_err().to_string().contains("exists already"));
        let Command::SetMailAccount { value: Some(new), .. } = add("old").unwrap() else {
            panic!("no account")
        };
        assert_eq!(Vec::from_iter(new.aliases), ["office", "shop"]);
    }
}

//! `thermidor mail account`, `alias` and `app-password`.

use crate::change::secrets::print_lost_app_passwords;
use crate::console::output::{Format, Output, local_time, print_line, print_rows};
use crate::console::secret_input::read_new_password;
use clap::Subcommand;
use std::convert::Infallible;
use thermidor_api::mail::people::{
    AddAlias, AddAppPassword, AliasLine, Aliases, AppPasswordLine, AppPasswords, AwaitChanges, RemoveAlias,
    RemoveAppPassword, SetQuota, UsedSpace,
};
use thermidor_api::status::AccountLine;
use thermidor_api::{CommandError, client, format, request};
use thermidor_host::paths::Paths;
use thermidor_model::mail::addresses::MailAlias;
use thermidor_model::mail::people::{GUESSABLE_PASSWORD, PASSWORD_MIN, is_guessable};
use thermidor_model::spec::size_bytes;
use thermidor_model::{ServiceName, State};

#[derive(Debug, Subcommand)]
pub enum AccountArgs {
    /// List all accounts.
    Ls(Output),
    /// Add an account; its password is read from standard input.
    Add {
        /// Part of the address before the @, such as `marie` of marie@example.org.
        account: String,
        /// Another name whose mail the account receives; repeat for several.
        #[arg(long, value_parser = lowercase)]
        alias: Vec<String>,
        /// Give it the mail that a removed account of this name has left.
        #[arg(long)]
        reopen: bool,
    },
    /// Change an account's password, read from standard input; ends its sessions and app passwords.
    Password {
        /// Part of the address before the @.
        account: String,
    },
    /// Limit the space of an account that was made by command.
    Quota {
        /// Part of the address before the @.
        account: String,
        /// Such as `10g`, or `default` for the quota in home.yaml.
        size: String,
    },
    /// Delete an account; its mail stays on the volume.
    Rm {
        /// Part of the address before the @.
        account: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum AliasArgs {
    /// List all aliases.
    Ls(Output),
    /// Add an alias, or lead it to further accounts.
    Add {
        /// A name for all domains, such as `family`, or a whole address.
        #[arg(value_parser = lowercase)]
        alias: String,
        /// The accounts that receive its mail.
        #[arg(required = true)]
        accounts: Vec<String>,
    },
    /// Delete an alias, or take accounts out of it.
    Rm {
        /// The alias as `ls` shows it.
        #[arg(value_parser = lowercase)]
        alias: String,
        /// The accounts that no longer receive its mail; all if omitted.
        accounts: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
pub enum AppPasswordArgs {
    /// List all app passwords by their labels.
    Ls(Output),
    /// Create an app password for an account, and show it once.
    Add {
        /// Part of the address before the @.
        account: String,
        /// What it is for, such as `phone`.
        label: String,
    },
    /// Delete an app password, and end the account's sessions.
    Rm {
        /// Part of the address before the @.
        account: String,
        /// The label as `ls` shows it.
        label: String,
    },
}

fn lowercase(typed: &str) -> Result<String, Infallible> {
    Ok(typed.to_ascii_lowercase())
}

/// Returns once the server follows the change that was just made.
fn await_changes(paths: &Paths, service: &ServiceName) -> Result<(), CommandError> {
    if !client::call(paths, request::Mail { service: service.clone(), request: AwaitChanges })? {
        eprintln!("{service} is not running, so this takes effect when it starts");
    }
    Ok(())
}

/// Waits like [`await_changes`] after a secret was set or removed, for the services that have it as a password. It goes
/// by the state from `before`, since this member may not have applied the change yet.
pub fn await_secret(paths: &Paths, before: &State, secret: &str) -> Result<(), CommandError> {
    for (service, settings) in before.mail_services() {
        if settings.accounts.values().any(|account| account.password.0 == secret) {
            client::call(paths, request::Mail { service: service.clone(), request: AwaitChanges })?;
        }
    }
    Ok(())
}

/// Waits like [`await_changes`] after a change of home.yaml, for the services whose people it has changed.
pub fn await_declared_changes(paths: &Paths, before: &State) -> Result<(), CommandError> {
    if before.mail_services().next().is_none() {
        return Ok(());
    }

    let now: State = client::call(paths, request::State)?;
    for (service, settings) in now.mail_services() {
        let Some(was) = before.mail_settings(service) else { continue };
        let secrets: Vec<_> = settings.accounts.values().map(|account| &account.password.0).collect();
        let has_changed = was.accounts != settings.accounts
            || before.mail_recipients(service) != now.mail_recipients(service)
            || secrets.iter().any(|name| before.secrets.get(*name) != now.secrets.get(*name));
        if has_changed && now.awaited_mail_secret(service, settings).is_none() {
            client::call(paths, request::Mail { service: service.clone(), request: AwaitChanges })?;
        }
    }
    Ok(())
}

pub fn account(paths: &Paths, service: ServiceName, verb: AccountArgs) -> Result<(), CommandError> {
    match verb {
        AccountArgs::Ls(output) => list_accounts(paths, service, output.format),
        AccountArgs::Add { account, alias, reopen } => add_account(paths, service, account, alias, reopen),
        AccountArgs::Password { account } => change_password(paths, service, account),
        AccountArgs::Quota { account, size } => set_quota(paths, service, account, &size),
        AccountArgs::Rm { account } => remove_account(paths, service, account),
    }
}

fn add_account(
    paths: &Paths,
    service: ServiceName,
    account: String,
    aliases: Vec<String>,
    reopen: bool,
) -> Result<(), CommandError> {
    let account = account_named(paths, &service, account)?;
    let state: State = client::call(paths, request::State)?;
    let done = if state.mail_account_names(&service).contains(&account) {
        format!("the account {account} existed already")
    } else if reopen && state.is_removed_mail_account(&service, &account) {
        format!("the account {account} was added, with its former mail and with its filters switched off")
    } else {
        format!("the account {account} was added")
    };
    let done = with_aliases(done, "it also gets the mail of", &aliases);

    let password = Some(read_new_password(&format!("password of {account}: "))?);
    let change =
        request::MailAccount { service, account, password, aliases: Some(aliases), remove: false, reopen };
    change_account(paths, change, &done)
}

fn change_password(paths: &Paths, service: ServiceName, account: String) -> Result<(), CommandError> {
    let account = account_named(paths, &service, account)?;
    let password = Some(read_new_password(&format!("new password of {account}: "))?);
    let done = format!("the password of {account} was changed; sessions with the old one end");

    // An account of home.yaml has its password in a secret.
    let state: State = client::call(paths, request::State)?;
    if let Some(declared) = state.mail_settings(&service).and_then(|mail| mail.accounts.get(&account)) {
        let name = declared.password.0.clone();
        // The secret must have no other use, which would get the password too.
        if state.spec().is_some_and(|home| home.secrets()[name.as_str()].len() == 1) {
            client::call(paths, request::SetSecret { name, value: password })?;
            eprintln!("{done}");
            print_lost_app_passwords(&state, &service, &account);
            return await_changes(paths, &service);
        }
    }

    let change =
        request::MailAccount { service, account, password, aliases: None, remove: false, reopen: false };
    change_account(paths, change, &done)
}

fn set_quota(paths: &Paths, service: ServiceName, account: String, size: &str) -> Result<(), CommandError> {
    let bytes = size_bytes(size);
    if bytes.is_none() && size != "default" {
        return Err(CommandError::new(format!("`{size}` is not a size"))
            .with_hint("write it like `10g` or `500m`, or `default`"));
    }

    let account = account_named(paths, &service, account)?;
    let quota = bytes.map_or_else(|| "that of home.yaml, if it has one".to_owned(), format::bytes);
    let done = format!("the quota of {account} is now {quota}");
    client::call(paths, request::Mail { service: service.clone(), request: SetQuota { account, bytes } })?;
    eprintln!("{done}");
    await_changes(paths, &service)
}

fn remove_account(paths: &Paths, service: ServiceName, account: String) -> Result<(), CommandError> {
    let account = account_named(paths, &service, account)?;
    let state: State = client::call(paths, request::State)?;
    let gone = aliases_only_of(state.mail_aliases(&service), &account);
    let done = format!("the account {account} was deleted, and its mail stays on the volume");
    let done = with_aliases(done, "these aliases went with it:", &gone);

    let change =
        request::MailAccount { service, account, password: None, aliases: None, remove: true, reopen: false };
    change_account(paths, change, &done)
}

/// Sends the change of an account, prints `done`, and waits until the server follows.
fn change_account(paths: &Paths, change: request::MailAccount, done: &str) -> Result<(), CommandError> {
    let before: State = client::call(paths, request::State)?;
    client::call(paths, change.clone())?;
    eprintln!("{done}");

    let is_password_change = change.password.is_some() && change.aliases.is_none();
    if is_password_change {
        print_lost_app_passwords(&before, &change.service, &change.account);
    }
    await_changes(paths, &change.service)
}

/// Adds an account for the web page. It reopens no mailbox and confirms no password: an admin's phone must not open the
/// mailboxes of others.
pub fn add_from_page(
    paths: &Paths,
    service: ServiceName,
    typed: String,
    password: String,
) -> Result<(), CommandError> {
    let account = account_named(paths, &service, typed)?;
    let state: State = client::call(paths, request::State)?;
    if state.mail_account_names(&service).contains(&account) {
        return Err(CommandError::new(format!("the account {account} exists already; nothing was changed"))
            .with_hint(format!("`thermidor mail account password {account}` gives it a new password")));
    }
    if password.chars().count() < PASSWORD_MIN {
        return Err(CommandError::new(format!("the password must have at least {PASSWORD_MIN} characters")));
    }
    if is_guessable(&password) {
        return Err(CommandError::new(GUESSABLE_PASSWORD));
    }

    let done = format!("the account {account} was added");
    let request = request::MailAccount {
        service: service.clone(),
        account,
        password: Some(password),
        aliases: Some(Vec::new()),
        remove: false,
        reopen: false,
    };
    client::call(paths, request)?;
    eprintln!("{done}");
    await_changes(paths, &service)
}

fn with_aliases(done: String, label: &str, aliases: &[String]) -> String {
    if aliases.is_empty() { done } else { format!("{done}; {label} {}", aliases.join(", ")) }
}

/// Returns the aliases made by command that lead to nobody but `account`.
fn aliases_only_of(aliases: Vec<MailAlias>, account: &str) -> Vec<String> {
    let is_own = |alias: &MailAlias| !alias.is_declared && alias.accounts.iter().all(|to| to == account);
    aliases.into_iter().filter(is_own).map(|alias| alias.name).collect()
}

/// Returns the name of the account that `given` means: a name, or an address in one of the service's domains.
pub(super) fn account_named(
    paths: &Paths,
    service: &ServiceName,
    given: String,
) -> Result<String, CommandError> {
    if !given.contains('@') {
        return Ok(given.to_ascii_lowercase());
    }

    let state: State = client::call(paths, request::State)?;
    // The daemon says what is wrong with a service that is not one for mail.
    let Some(settings) = state.mail_settings(service) else { return Ok(given) };

    let address = given.to_ascii_lowercase();
    settings.account_in(&address).map(str::to_owned).ok_or_else(|| {
        CommandError::new(format!("{given} is not in a domain of {service}, so it names no account")).with_hint(
            "`thermidor mail account ls` lists the accounts. To forward mail, give an account a Sieve filter with \
             `redirect :copy`",
        )
    })
}

pub fn alias(paths: &Paths, service: ServiceName, verb: AliasArgs) -> Result<(), CommandError> {
    let named = |accounts: Vec<String>| -> Result<Vec<String>, CommandError> {
        accounts.into_iter().map(|account| account_named(paths, &service, account)).collect()
    };
    let done = match verb {
        AliasArgs::Ls(output) => {
            let lines: Vec<AliasLine> = client::call(paths, request::Mail { service, request: Aliases })?;
            let row = |line: AliasLine| [line.alias, line.accounts.join(" "), line.from];
            return print_rows(lines, output.format, ["ALIAS", "ACCOUNTS", "SET IN"], row);
        }
        AliasArgs::Add { alias, accounts } => {
            let accounts = named(accounts)?;
            let done = format!("mail for {alias} now reaches {}", accounts.join(", "));
            let request = AddAlias { alias, accounts: accounts.into_iter().collect() };
            client::call(paths, request::Mail { service: service.clone(), request })?;
            done
        }
        AliasArgs::Rm { alias, accounts } => {
            let accounts = named(accounts)?;
            let done = if accounts.is_empty() {
                format!("the alias {alias} was deleted")
            } else {
                format!("{alias} no longer leads to {}", accounts.join(", "))
            };
            let request = RemoveAlias { alias, accounts: accounts.into_iter().collect() };
            client::call(paths, request::Mail { service: service.clone(), request })?;
            done
        }
    };

    eprintln!("{done}");
    await_changes(paths, &service)
}

pub fn app_password(paths: &Paths, service: ServiceName, verb: AppPasswordArgs) -> Result<(), CommandError> {
    match verb {
        AppPasswordArgs::Ls(output) => {
            let lines: Vec<AppPasswordLine> =
                client::call(paths, request::Mail { service, request: AppPasswords })?;
            let row = |line: AppPasswordLine| [line.account, line.label, local_time(line.made_ms)];
            print_rows(lines, output.format, ["ACCOUNT", "LABEL", "MADE"], row)
        }
        AppPasswordArgs::Add { account, label } => {
            let account = account_named(paths, &service, account)?;
            let request = AddAppPassword { account, label };
            let password: String = client::call(paths, request::Mail { service: service.clone(), request })?;
            eprintln!(
                "Type this in place of the account's password. It is not shown again, and holds until that is changed."
            );
            print_line(&password);
            await_changes(paths, &service)
        }
        AppPasswordArgs::Rm { account, label } => {
            let account = account_named(paths, &service, account)?;
            let request = RemoveAppPassword { account, label };
            client::call(paths, request::Mail { service: service.clone(), request })?;
            await_changes(paths, &service)
        }
    }
}

fn list_accounts(paths: &Paths, service: ServiceName, format: Format) -> Result<(), CommandError> {
    let mut lines: Vec<AccountLine> =
        client::call(paths, request::MailAccounts { service: service.clone() })?;
    if lines.iter().all(|line| line.quota_bytes.is_none()) {
        let row = |line: AccountLine| [line.address, line.aliases.join(" "), line.from];
        return print_rows(lines, format, ["ACCOUNT", "ALIASES", "SET IN"], row);
    }

    match client::call(paths, request::Mail { service, request: UsedSpace }) {
        Ok(used) => {
            for line in &mut lines {
                line.used_bytes = line.address.split_once('@').and_then(|(name, _)| used.get(name)).copied();
            }
        }
        Err(e) => eprintln!("warning: the used space is not known: {e}"),
    }

    let size = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), format::bytes);
    let row = |line: AccountLine| {
        [line.address, line.aliases.join(" "), line.from, size(line.used_bytes), size(line.quota_bytes)]
    };
    print_rows(lines, format, ["ACCOUNT", "ALIASES", "SET IN", "USED", "QUOTA"], row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_alias_that_has_nobody_else_goes_with_an_account() {
        let alias = |name: &str, to: &str, is_declared| MailAlias {
            name: name.into(),
            accounts: to.split(' ').map(String::from).collect(),
            is_declared,
        };
        let all = vec![
            alias("office", "lea", false),
            alias("family", "lea paul", false),
            alias("info", "lea", true),
        ];
        assert_eq!(aliases_only_of(all, "lea"), ["office"]);
    }
}

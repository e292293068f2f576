//! Aliases, quotas and passwords: what the command line asks for, and what people may do for their own accounts.

use super::config_in_force::await_changes;
use super::daemon_parts::MailParts;
use super::in_container::{Tool, run_in};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use thermidor_api::mail::people::{AliasLine, AppPasswordLine, PeopleRequest, change_text};
use thermidor_api::{CommandError, Done, EncodedResponse};
use thermidor_model::event::{MailEvent, MailEventKind, MailboxChangeKind};
use thermidor_model::mail::MailChange;
use thermidor_model::mail::people::{GUESSABLE_PASSWORD, PASSWORD_MIN, PeopleChange, is_guessable};
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::MailAccount;
use thermidor_model::{Command, ServiceName, State};
use thermidor_radiator::command_support::{propose_command, record_event};
use thermidor_radiator::home_keys;
use thermidor_services::recipe::mail::{hash_password, is_password_of};
use tracing::warn;

/// The most characters in a password that people set for themselves.
const PASSWORD_MAX: usize = 200;

/// A password is compared with this hash if there is no such account, so that the response takes as long.
const NOBODYS_HASH: &str = "$6$0000000000000000$";

/// These letters are easy to type on a phone and to tell apart. Twenty of them have more than 90 bits.
const APP_PASSWORD_LETTERS: &[u8] = b"abcdefghjkmnpqrstuvwxyz";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PasswordRefusal {
    /// The account or the password is wrong. The person is not told which.
    Wrong,
    /// The person can mend it, and may read the text.
    Unfit(String),
    /// The home can't do it now; the text is for the log.
    Failed(String),
}

pub(super) async fn handle(
    parts: &MailParts,
    service: ServiceName,
    request: PeopleRequest,
) -> Result<EncodedResponse, CommandError> {
    let state = parts.node.state().borrow();
    if state.mail_settings(&service).is_none() {
        return Err(CommandError::advised(
            format!("{service} is not a mail service"),
            ": ",
            "name one with --service",
        ));
    }

    let (change, reply) = match request {
        PeopleRequest::Aliases(reply) => return reply.with(aliases(&state, &service)),
        PeopleRequest::AppPasswords(reply) => return reply.with(app_passwords(&state, &service)),
        PeopleRequest::UsedSpace(reply) => {
            let output = run_in(parts, &service, Tool::UsedSpace).await?;
            return reply.with(used_bytes(&output));
        }
        PeopleRequest::AwaitChanges(reply) => return reply.with(await_changes(parts, &service).await?),
        PeopleRequest::AddAppPassword { account, label, reply } => {
            return reply.with(add_app_password(parts, &service, account, label).await?);
        }
        PeopleRequest::RemoveAlias { alias, accounts, reply } => {
            return reply.with(remove_alias(parts, &state, &service, alias, accounts).await?);
        }
        PeopleRequest::AddAlias { alias, accounts, reply } => {
            (PeopleChange::AddAlias { alias, accounts }, reply)
        }
        PeopleRequest::SetQuota { account, bytes, reply } => {
            (PeopleChange::SetQuota { account, bytes }, reply)
        }
        PeopleRequest::RemoveAppPassword { account, label, reply } => {
            (PeopleChange::RemoveAppPassword { account, label }, reply)
        }
    };
    reply.with(parts.change(&service, MailChange::People(change)).await?)
}

/// Changes an account's password. `old` can't be an app password. For an account of home.yaml this sets the secret.
pub(super) async fn change_own_password(
    parts: &MailParts,
    service: &ServiceName,
    account: &str,
    old: &str,
    new: &str,
) -> Result<(), PasswordRefusal> {
    check_new_password(old, new)?;
    check_password(parts, service, account, old).await?;

    let state = parts.node.state().borrow();
    let declared = &state.mail_settings(service).ok_or(PasswordRefusal::Wrong)?.accounts;
    let made = state.mail_accounts.get(service).and_then(|all| all.get(account));
    let command = match (made, declared.get(account)) {
        (Some(made), _) => {
            let value =
                Some(MailAccount { password_hash: hash_password(new).map_err(failed)?, ..made.clone() });
            Command::SetMailAccount {
                service: service.clone(),
                account: account.to_owned(),
                value,
                reopen: false,
            }
        }
        (None, Some(own)) => {
            if state.spec().is_some_and(|home| has_other_uses(home, &own.password.0)) {
                let reason =
                    "home.yaml uses this password for something else too, so it can't be changed here";
                return Err(PasswordRefusal::Unfit(reason.to_owned()));
            }
            let name = own.password.0.clone();
            let sealed = Some(home_keys::seal(&parts.node, &name, new.as_bytes()).map_err(failed)?);
            Command::SetSecret { name, sealed }
        }
        (None, None) => return Err(PasswordRefusal::Wrong),
    };
    propose_command(&parts.node, command).await.map(drop).map_err(failed)
}

fn check_new_password(old: &str, new: &str) -> Result<(), PasswordRefusal> {
    if !(PASSWORD_MIN..=PASSWORD_MAX).contains(&new.chars().count()) || new.contains(char::is_control) {
        let reason =
            format!("the new password must have {PASSWORD_MIN} to {PASSWORD_MAX} characters, in one line");
        return Err(PasswordRefusal::Unfit(reason));
    }
    if is_guessable(new) {
        return Err(PasswordRefusal::Unfit(GUESSABLE_PASSWORD.to_owned()));
    }
    if new == old {
        return Err(PasswordRefusal::Unfit("the new password must differ from the present one".to_owned()));
    }
    Ok(())
}

/// An account's owner must not set the password of another account, of a relay or of an app's database.
fn has_other_uses(home: &HomeSpec, secret: &str) -> bool {
    home.secrets().get(secret).is_some_and(|places| places.len() > 1)
}

/// Returns a new app password, of which the home keeps only a hash. `password` can't be another app password.
pub(super) async fn new_own_app_password(
    parts: &MailParts,
    service: &ServiceName,
    account: &str,
    password: &str,
    label: &str,
) -> Result<String, PasswordRefusal> {
    check_password(parts, service, account, password).await?;
    let added = add_app_password(parts, service, account.to_owned(), label.trim().to_owned()).await;
    added.map_err(|e| if e.refusal.is_some() { PasswordRefusal::Unfit(e.to_string()) } else { failed(e) })
}

/// Notifies the account of what was done on the page. The household is notified too, because a thief can delete the
/// account's mail.
pub(super) async fn notify_of_change(
    parts: &MailParts,
    service: &ServiceName,
    address: String,
    client: IpAddr,
    change: MailboxChangeKind,
) {
    let notice = Tool::SendPasswordNotice { to: address.clone(), client, action: change_text(&change) };
    let event = MailEventKind::ChangedOnPage { address: address.clone(), client, change };
    record_event(&parts.node, MailEvent::new(service, event)).await;
    if let Err(reason) = run_in(parts, service, notice).await {
        warn!(%service, "can't tell {address} what was done on the page: {reason}");
    }
}

async fn check_password(
    parts: &MailParts,
    service: &ServiceName,
    account: &str,
    password: &str,
) -> Result<(), PasswordRefusal> {
    let state = parts.node.state().borrow();
    let hash = parts.configs.account_hash(&state, service, account).map_err(failed)?;
    let hash = hash.unwrap_or_else(|| NOBODYS_HASH.to_owned());
    let password = password.to_owned();
    let is_right =
        tokio::task::spawn_blocking(move || is_password_of(&hash, &password)).await.map_err(failed)?;
    if is_right { Ok(()) } else { Err(PasswordRefusal::Wrong) }
}

fn failed(reason: impl std::fmt::Display) -> PasswordRefusal {
    PasswordRefusal::Failed(format!("{reason:#}"))
}

async fn add_app_password(
    parts: &MailParts,
    service: &ServiceName,
    account: String,
    label: String,
) -> Result<String, CommandError> {
    let password = generate_app_password();
    let hash = hash_password(&password).map_err(|e| CommandError::new(e.to_string()))?;
    parts.change(service, MailChange::People(PeopleChange::AddAppPassword { account, label, hash })).await?;
    Ok(password)
}

fn generate_app_password() -> String {
    let letter =
        |_| char::from(APP_PASSWORD_LETTERS[rand::rng().random_range(0..APP_PASSWORD_LETTERS.len())]);
    let groups: Vec<String> = (0..4).map(|_| (0..5).map(letter).collect()).collect();
    groups.join("-")
}

async fn remove_alias(
    parts: &MailParts,
    state: &State,
    service: &ServiceName,
    alias: String,
    accounts: BTreeSet<String>,
) -> Result<Done, CommandError> {
    let commands = without_own_alias(state, service, &alias, &accounts)?;
    let is_recorded =
        state.mail.get(service).is_some_and(|records| records.people.aliases.contains_key(&alias));

    let mut done = None;
    for command in commands {
        done = Some(propose_command(&parts.node, command).await?);
    }
    match done {
        Some(done) if !is_recorded => Ok(done),
        _ => parts.change(service, MailChange::People(PeopleChange::RemoveAlias { alias, accounts })).await,
    }
}

/// The commands that take an alias from the accounts in `leaving` that have it by `account add --alias`. If `leaving`
/// is empty, all such accounts lose it.
fn without_own_alias(
    state: &State,
    service: &ServiceName,
    alias: &str,
    leaving: &BTreeSet<String>,
) -> Result<Vec<Command>, CommandError> {
    let made =
        state.mail_aliases(service).into_iter().find(|known| known.name == alias && !known.is_declared);
    if let Some(stranger) = made.as_ref().and_then(|made| leaving.difference(&made.accounts).next()) {
        return Err(CommandError::new(format!(
            "no command has led {alias} to {stranger}; nothing was changed"
        ))
        .with_hint("`thermidor mail alias ls` lists the accounts of each alias, and where it is set"));
    }

    let mut commands = Vec::new();
    for (account, made) in state.mail_accounts.get(service).into_iter().flatten() {
        let mut value = made.clone();
        if (leaving.is_empty() || leaving.contains(account)) && value.aliases.remove(alias) {
            commands.push(Command::SetMailAccount {
                service: service.clone(),
                account: account.clone(),
                value: Some(value),
                reopen: false,
            });
        }
    }
    Ok(commands)
}

fn aliases(state: &State, service: &ServiceName) -> Vec<AliasLine> {
    let lines = state.mail_aliases(service).into_iter().map(|alias| AliasLine {
        alias: alias.name,
        accounts: alias.accounts.into_iter().collect(),
        from: if alias.is_declared { "home.yaml" } else { "command line" }.to_owned(),
    });
    lines.collect()
}

fn app_passwords(state: &State, service: &ServiceName) -> Vec<AppPasswordLine> {
    let mut lines = Vec::new();
    for (account, own) in
        state.mail.get(service).into_iter().flat_map(|records| &records.people.app_passwords)
    {
        for (label, password) in own {
            lines.push(AppPasswordLine {
                account: account.clone(),
                label: label.clone(),
                made_ms: password.made_ms,
            });
        }
    }
    lines
}

/// Reads the table of `doveadm quota get`, which counts in KiB.
fn used_bytes(table: &str) -> BTreeMap<String, u64> {
    let used = |line: &str| match line.split('\t').collect::<Vec<_>>()[..] {
        [account, _, "STORAGE", kib, ..] => {
            Some((account.to_owned(), kib.parse::<u64>().ok()?.saturating_mul(1024)))
        }
        _ => None,
    };
    table.lines().filter_map(used).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};
    use thermidor_yaml::{no_files, parse};

    fn home_that_notifies_with(other: &str) -> HomeSpec {
        let text = format!(
            "home: maison
radiators: {{ salon: {{ heats: room, power: 250 }} }}
services:
  mail:
    recipe: mail
    settings: {{ domain: example.org, accounts: {{ marie: {{ password: \"secret:marie\" }} }} }}
    volumes: [mail]
volumes: {{ mail: }}
notify: {{ to: a@b.c, smtp: {{ host: s, user: u, password: \"secret:{other}\" }} }}
"
        );
        parse(&text, "home.yaml", &BTreeMap::new(), &no_files).unwrap().0
    }

    #[test]
    fn only_a_named_account_loses_its_own_alias_and_a_stranger_is_refused() {
        let mut state = serving_home(1, 1);
        state.declared.as_mut().unwrap().spec = home_that_notifies_with("notify");
        for account in ["lea", "paul"] {
            let made = MailAccount { password_hash: "$6$".into(), aliases: ["office".to_owned()].into() };
            state.mail_accounts.entry(mail()).or_default().insert(account.into(), made);
        }

        let losers = |leaving: &[&str]| {
            let leaving = leaving.iter().map(|account| (*account).to_owned()).collect();
            let name = |command| match command {
                Command::SetMailAccount { account, value: Some(left), .. } if left.aliases.is_empty() => {
                    account
                }
                other => panic!("{other:?}"),
            };
            let commands = without_own_alias(&state, &mail(), "office", &leaving);
            commands.map(|all| all.into_iter().map(name).collect::<Vec<String>>()).map_err(|e| e.to_string())
        };

        assert_eq!(losers(&["paul"]).unwrap(), ["paul"]);
        assert_eq!(losers(&[]).unwrap(), ["lea", "paul"]);
        assert!(losers(&["paul", "pol"]).unwrap_err().contains("to pol; nothing was changed"));
    }

    #[test]
    fn a_secret_that_anything_else_uses_is_not_the_accounts_own() {
        let is_shared = |other: &str| has_other_uses(&home_that_notifies_with(other), "marie");
        assert_eq!(["notify", "marie"].map(is_shared), [false, true]);
    }

    #[test]
    fn used_space_is_read_from_dovecots_table() {
        let table = "Username\tQuota name\tType\tValue\tLimit\t%\nmarie\tMailbox\tSTORAGE\t3\t-\t0\n\
                     marie\tMailbox\tMESSAGE\t7\t-\t0\n";
        assert_eq!(used_bytes(table), BTreeMap::from([("marie".to_owned(), 3072)]));
    }

    #[test]
    fn an_app_password_is_new_each_time_and_fits_only_its_own_hash() {
        let one = generate_app_password();
        let other = generate_app_password();
        assert_eq!(one.len(), 23);
        let hash = hash_password(&one).unwrap();
        assert!(is_password_of(&hash, &one));
        assert!(!is_password_of(&hash, &other) && !is_password_of(NOBODYS_HASH, ""));
    }
}

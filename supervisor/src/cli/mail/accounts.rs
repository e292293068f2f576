//! `thermidor mail account`, `alias` and `app-password`.

use crate::api::mail::MailRequest;
use crate::api::mail::people::{AliasLine, AppPasswordLine, PeopleRequest};
use crate::api::status::AccountLine;
use crate::api::{CommandError, Request, client};
use crate::cli::output::{Format, Output, local_time, print_line, print_list, table};
use crate::cli::secret_input::read_secret;
use crate::paths::Paths;
use clap::Subcommand;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::size_bytes;

#[derive(Debug, Subcommand)]
pub enum AccountArgs {
    /// List all accounts.
    Ls(Output),
    /// Add an account; its password is read from standard input.
    Add {
        /// Part of the address before the @, such as `marie` of marie@example.org.
        account: String,
        /// Another name whose mail the account receives; repeat for several.
        #[arg(long)]
        alias: Vec<String>,
    },
    /// Change an account's password, which is read from standard input.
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
        alias: String,
        /// The accounts that receive its mail.
        #[arg(required = true)]
        accounts: Vec<String>,
    },
    /// Delete an alias.
    Rm {
        /// The alias as `ls` shows it.
        alias: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum AppPasswordArgs {
    /// List all app passwords by their labels.
    Ls(Output),
    /// Draw a further password for an account, and show it once.
    Add {
        /// Part of the address before the @.
        account: String,
        /// What it is for, such as `phone`.
        label: String,
    },
    /// Delete an app password, and end the account's IMAP sessions.
    Rm {
        /// Part of the address before the @.
        account: String,
        /// The label as `ls` shows it.
        label: String,
    },
}

pub fn account(paths: &Paths, service: ServiceName, verb: AccountArgs) -> Result<(), CommandError> {
    let request = match verb {
        AccountArgs::Ls(output) => return list_accounts(paths, service, output.format),
        AccountArgs::Add { account, alias } => {
            let password = Some(read_secret(&format!("password of {account}: "))?);
            Request::MailAccount { service, account, password, aliases: Some(alias), remove: false }
        }
        AccountArgs::Password { account } => {
            let password = Some(read_secret(&format!("new password of {account}: "))?);
            Request::MailAccount { service, account, password, aliases: None, remove: false }
        }
        AccountArgs::Quota { account, size } => {
            let bytes = size_bytes(&size);
            if bytes.is_none() && size != "default" {
                return Err(CommandError::new(format!("`{size}` is not a size"))
                    .with_hint("write it like `10g` or `500m`, or `default`"));
            }
            people(service, PeopleRequest::SetQuota { account, bytes })
        }
        AccountArgs::Rm { account } => {
            Request::MailAccount { service, account, password: None, aliases: None, remove: true }
        }
    };
    client::ask(paths, &request).map(drop)
}

pub fn alias(paths: &Paths, service: ServiceName, verb: AliasArgs) -> Result<(), CommandError> {
    let ask = match verb {
        AliasArgs::Ls(output) => {
            let lines: Vec<AliasLine> = client::ask_for(paths, &people(service, PeopleRequest::Aliases))?;
            let row = |line: AliasLine| [line.alias, line.accounts.join(" "), line.from];
            return list(lines, output.format, ["ALIAS", "ACCOUNTS", "SET IN"], row);
        }
        AliasArgs::Add { alias, accounts } => {
            PeopleRequest::AddAlias { alias, accounts: accounts.into_iter().collect() }
        }
        AliasArgs::Rm { alias } => PeopleRequest::RemoveAlias { alias },
    };
    client::ask(paths, &people(service, ask)).map(drop)
}

pub fn app_password(paths: &Paths, service: ServiceName, verb: AppPasswordArgs) -> Result<(), CommandError> {
    match verb {
        AppPasswordArgs::Ls(output) => {
            let lines: Vec<AppPasswordLine> =
                client::ask_for(paths, &people(service, PeopleRequest::AppPasswords))?;
            let row = |line: AppPasswordLine| [line.account, line.label, local_time(line.made_ms)];
            list(lines, output.format, ["ACCOUNT", "LABEL", "MADE"], row)
        }
        AppPasswordArgs::Add { account, label } => {
            let ask = PeopleRequest::AddAppPassword { account, label };
            let password: String = client::ask_for(paths, &people(service, ask))?;
            eprintln!("Type this in place of the account's password. It is not shown again.");
            print_line(&password);
            Ok(())
        }
        AppPasswordArgs::Rm { account, label } => {
            client::ask(paths, &people(service, PeopleRequest::RemoveAppPassword { account, label }))
                .map(drop)
        }
    }
}

fn list_accounts(paths: &Paths, service: ServiceName, format: Format) -> Result<(), CommandError> {
    let mut lines: Vec<AccountLine> =
        client::ask_for(paths, &Request::MailAccounts { service: service.clone() })?;
    if lines.iter().all(|line| line.quota_bytes.is_none()) {
        let row = |line: AccountLine| [line.address, line.aliases.join(" "), line.from];
        return list(lines, format, ["ACCOUNT", "ALIASES", "SET IN"], row);
    }
    match client::ask_for::<BTreeMap<String, u64>>(paths, &people(service, PeopleRequest::UsedSpace)) {
        Ok(used) => {
            for line in &mut lines {
                line.used_bytes = line.address.split_once('@').and_then(|(name, _)| used.get(name)).copied();
            }
        }
        Err(e) => eprintln!("warning: the used space is not known: {e}"),
    }
    let size = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), crate::format::bytes);
    let row = |line: AccountLine| {
        [line.address, line.aliases.join(" "), line.from, size(line.used_bytes), size(line.quota_bytes)]
    };
    list(lines, format, ["ACCOUNT", "ALIASES", "SET IN", "USED", "QUOTA"], row)
}

fn list<T: serde::Serialize, const N: usize>(
    lines: Vec<T>,
    format: Format,
    header: [&str; N],
    row: impl Fn(T) -> [String; N],
) -> Result<(), CommandError> {
    if format != Format::Table {
        return print_list(lines, format);
    }
    print_line(&table(header, lines.into_iter().map(row)));
    Ok(())
}

fn people(service: ServiceName, ask: PeopleRequest) -> Request {
    Request::Mail { service, ask: MailRequest::People(ask) }
}

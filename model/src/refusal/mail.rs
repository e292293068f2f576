//! Refusals of commands about mail and certificates.

use crate::mail::holding::HoldRequestError;
use crate::mail::imports::IMPORTS_MAX;
use crate::mail::people::{APP_PASSWORDS_MAX, LABEL_MAX};
use crate::name::{HomeName, ServiceName};
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailRefusal {
    /// The key, certificate, secret or update that the command is about is no longer the present one.
    Outdated,
    ImportEnded,
    NotMail(ServiceName),
    NotWebServer(ServiceName),

    NoAccount {
        service: ServiceName,
        account: String,
    },
    NameIsAccount(String),
    NameIsAlias {
        name: String,
        owner: String,
    },
    /// home.yaml declares an account under the name of a mailbox that a removed account has left.
    MailboxLeft {
        service: ServiceName,
        account: String,
    },
    /// home.yaml declares an account that was made by command.
    AccountMadeByCommand {
        service: ServiceName,
        account: String,
    },
    /// A command can't change the account or alias, because it is in home.yaml.
    Declared(String),
    InvalidAlias(String),
    ForeignDomain {
        service: ServiceName,
        domain: String,
    },
    AliasWithoutAccount(String),
    NoAlias {
        service: ServiceName,
        alias: String,
    },
    QuotaTooSmall,
    InvalidLabel,
    LabelTaken {
        account: String,
        label: String,
    },
    TooManyAppPasswords {
        account: String,
    },
    NoAppPassword {
        account: String,
    },

    TooManyImports,
    InvalidDkimKey,
    NoRelay {
        domain: String,
    },
    InvalidHolder(HomeName),
    InvalidHoldOrder(HoldRequestError),
    DomainNotRequested(HomeName),
}

impl MailRefusal {
    pub(super) fn is_stale(&self) -> bool {
        matches!(self, Self::Outdated | Self::ImportEnded)
    }

    pub(super) fn problem(&self) -> Problem {
        let refused = |text: String| Problem::new(ProblemCode::Refused, text);
        let taken = |text: String| Problem::new(ProblemCode::NameTaken, text);
        match self {
            Self::Outdated => {
                refused("the home has changed meanwhile".into()).advise(": ", "run the command again")
            }
            Self::ImportEnded => refused("this import has ended".into()),
            Self::NotMail(service) => refused(format!("{service} is not a service with the recipe `mail`")),
            Self::NotWebServer(service) => {
                refused(format!("{service} is not a service with the recipe `web`"))
            }

            Self::NoAccount { service, account } => refused(format!("{service} has no account {account}"))
                .advise(": ", "`thermidor mail account ls` lists all accounts"),
            Self::NameIsAccount(name) => {
                taken(format!("{name} is an account")).advise(": ", "choose another name for the alias")
            }
            Self::NameIsAlias { name, owner } => refused(format!("{name} is an alias of {owner}"))
                .advise(": ", "see `thermidor mail alias ls`"),
            Self::MailboxLeft { service, account } => {
                let path = account_path(service, account);
                let hint = "choose another name, or add `reopen: true` to give that mail to this account";
                taken(format!("`{path}`: a removed account {account} still has its mailbox"))
                    .advise(": ", hint)
            }
            Self::AccountMadeByCommand { service, account } => {
                let path = account_path(service, account);
                let hint = "choose another name, or add `reopen: true` to declare it with its mail, aliases and filters";
                taken(format!("`{path}`: the account {account} was made by command")).advise(": ", hint)
            }
            Self::Declared(name) => refused(format!(
                "{name} is declared in home.yaml: change it there and run `thermidor apply home.yaml`"
            )),
            Self::InvalidAlias(alias) => refused(format!("`{alias}` is not a valid alias"))
                .advise(": ", "use a-z, 0-9, `.`, `_` and `-`"),
            Self::ForeignDomain { service, domain } => {
                refused(format!("{domain} is not a domain of {service}"))
                    .advise(": ", "add it to `domains` in home.yaml")
            }
            Self::AliasWithoutAccount(alias) => {
                refused(format!("name an account that gets the mail of {alias}"))
            }
            Self::NoAlias { service, alias } => refused(format!("{service} has no alias {alias}"))
                .advise(": ", "`thermidor mail alias ls` lists all"),
            Self::QuotaTooSmall => {
                refused("a quota is at least 1m".into()).advise(": ", "write it like `10g`")
            }
            Self::InvalidLabel => {
                refused(format!("a label has 1 to {LABEL_MAX} letters, digits and spaces, like `phone`"))
            }
            Self::LabelTaken { account, label } => {
                refused(format!("{account} has an app password `{label}` already"))
                    .advise(": ", "choose another label")
            }
            Self::TooManyAppPasswords { account } => {
                refused(format!("{account} has {APP_PASSWORDS_MAX} app passwords"))
                    .advise(": ", "delete one first")
            }
            Self::NoAppPassword { account } => refused(format!("{account} has no such app password"))
                .advise(": ", "`thermidor mail app-password ls` lists all"),

            Self::TooManyImports => refused(format!("{IMPORTS_MAX} imports are running"))
                .advise(": ", "end one with `thermidor mail import ACCOUNT --stop`"),
            Self::InvalidDkimKey => refused("this is not a new DKIM key".into()),
            Self::NoRelay { domain } => refused(format!("no relay is declared for `{domain}`")),
            Self::InvalidHolder(friend) => refused(format!("{friend} names no valid mail server")),
            Self::InvalidHoldOrder(error) => refused(error.to_string()),
            Self::DomainNotRequested(friend) => refused(format!("{friend} has not asked for that domain")),
        }
    }
}

/// The place of an account in home.yaml.
pub fn account_path(service: &ServiceName, account: &str) -> String {
    format!("services.{service}.settings.accounts.{account}")
}

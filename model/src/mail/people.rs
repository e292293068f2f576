//! What commands add to a mail service's accounts: aliases, quotas and app passwords.

use super::MailView;
use crate::command::Refusal;
use crate::event::{MailEventKind, PeopleEvent};
use crate::name::UnixMs;
use crate::refusal::MailRefusal;
use crate::spec::{PROBE_ACCOUNT, is_account_name, is_default};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The most app passwords of one account. A wrong password is compared with each of them.
pub const APP_PASSWORDS_MAX: usize = 20;
/// The shortest password that a person may choose for an account, in characters.
pub const PASSWORD_MIN: usize = 10;

/// Why a password that [`is_guessable`] is refused.
pub const GUESSABLE_PASSWORD: &str = "the password is among the first that attackers try";

/// Whether a password is a usual word between digits or signs, a run of keys, or made of very few characters.
pub fn is_guessable(password: &str) -> bool {
    const WORDS: &str = "password passw0rd p@ssword p@ssw0rd passwort motdepasse qwerty qwertz azerty qwertyuiop \
                         qwertzuiop azertyuiop admin administrator welcome letmein iloveyou changeme secret test abc \
                         abcd thermidor";
    const RUNS: [&str; 5] = [
        "012345678901234567890",
        "098765432109876543210",
        "abcdefghijklmnopqrstuvwxyz",
        "1q2w3e4r5t6y7u8i9o0p",
        "1qaz2wsx3edc4rfv",
    ];
    const DISTINCT_MIN: usize = 4;

    let lower = password.to_lowercase();
    let stem = lower.trim_matches(|c: char| !c.is_alphabetic());
    WORDS.split_ascii_whitespace().any(|word| stem == word || stem == word.repeat(2))
        || RUNS.iter().any(|run| run.contains(&lower))
        || BTreeSet::from_iter(lower.chars()).len() < DISTINCT_MIN
}

/// The longest label of an app password, in characters.
pub const LABEL_MAX: usize = 40;
/// The smallest quota. A smaller one is a number whose unit was forgotten.
const QUOTA_MIN_BYTES: u64 = 1 << 20;
/// How long an import from files may log in after it has asked. Its sessions last longer.
const IMPORTER_LOGIN_TIMEOUT_MS: u64 = 120_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeopleRecord {
    /// The accounts that get the mail of a name, or of a whole address.
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    /// The quota of each account, in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub quotas: BTreeMap<String, u64>,
    /// The app passwords, by account and label.
    #[serde(skip_serializing_if = "is_default")]
    pub app_passwords: BTreeMap<String, BTreeMap<String, AppPassword>>,
    /// The names that have a mailbox, but no account any more.
    #[serde(skip_serializing_if = "is_default")]
    pub removed: BTreeSet<String>,
    /// The radiators on which an import from files is about to log in, and until when it may.
    #[serde(skip_serializing_if = "is_default")]
    pub importers: BTreeMap<IpAddr, UnixMs>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppPassword {
    /// The password's hash, as SHA512-crypt.
    pub hash: String,
    pub made_ms: UnixMs,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// Makes an alias, or leads it to further accounts.
    AddAlias {
        alias: String,
        accounts: BTreeSet<String>,
    },
    /// Takes these accounts out of an alias, or all accounts if none is given.
    RemoveAlias {
        alias: String,
        accounts: BTreeSet<String>,
    },
    /// With `None` the account has the service's quota again.
    SetQuota {
        account: String,
        bytes: Option<u64>,
    },
    AddAppPassword {
        account: String,
        label: String,
        hash: String,
    },
    RemoveAppPassword {
        account: String,
        label: String,
    },
    AdmitImporter {
        address: IpAddr,
    },
    /// Removes the importers whose time has run out.
    DismissImporters,
    /// The volume has these mailboxes. Those without an account count as removed.
    FoundMailboxes {
        names: BTreeSet<String>,
    },
}

impl PeopleRecord {
    pub fn change(
        &mut self,
        view: MailView<'_>,
        change: &PeopleChange,
    ) -> Result<Vec<MailEventKind>, Refusal> {
        let event = match change {
            PeopleChange::AddAlias { alias, accounts } => self.add_alias(view, alias, accounts),
            PeopleChange::RemoveAlias { alias, accounts } => self.remove_alias(view, alias, accounts),
            PeopleChange::SetQuota { account, bytes } => self.set_quota(view, account, *bytes),
            PeopleChange::AddAppPassword { account, label, hash } => {
                self.add_app_password(view, account, label, hash)
            }
            PeopleChange::RemoveAppPassword { account, label } => {
                self.remove_app_password(view, account, label)
            }
            PeopleChange::AdmitImporter { address } => {
                self.importers.insert(*address, view.at.saturating_add(IMPORTER_LOGIN_TIMEOUT_MS));
                Ok(PeopleEvent::ImporterAdmitted { address: *address })
            }
            PeopleChange::DismissImporters => {
                self.importers.retain(|_, until_ms| *until_ms > view.at);
                return Ok(Vec::new());
            }
            PeopleChange::FoundMailboxes { names } => {
                self.removed.extend(names.difference(&view.state.mail_account_names(view.service)).cloned());
                return Ok(Vec::new());
            }
        }?;
        Ok(vec![MailEventKind::People(event)])
    }

    /// Forgets all other accounts, so that a reopened one has no former password and no alias.
    pub fn keep_only(&mut self, accounts: &BTreeSet<String>) {
        self.removed.retain(|account| !accounts.contains(account));
        self.quotas.retain(|account, _| accounts.contains(account));
        self.app_passwords.retain(|account, _| accounts.contains(account));
        self.aliases.retain(|_, to| {
            to.retain(|account| accounts.contains(account));
            !to.is_empty()
        });
    }

    fn add_alias(
        &mut self,
        view: MailView<'_>,
        alias: &str,
        to: &BTreeSet<String>,
    ) -> Result<PeopleEvent, Refusal> {
        let (name, domain) = alias.split_once('@').unwrap_or((alias, view.settings.domain.as_str()));
        if !is_account_name(name) || name == PROBE_ACCOUNT {
            return Err(MailRefusal::InvalidAlias(alias.to_owned()).into());
        }
        if !view.settings.all_domains().any(|own| own == domain) {
            return Err(MailRefusal::ForeignDomain {
                service: view.service.clone(),
                domain: domain.to_owned(),
            }
            .into());
        }
        if domain == view.settings.domain && view.state.mail_account_names(view.service).contains(name) {
            return Err(MailRefusal::NameIsAccount(name.to_owned()).into());
        }

        ensure_undeclared(view, alias)?;
        if to.is_empty() {
            return Err(MailRefusal::AliasWithoutAccount(alias.to_owned()).into());
        }
        to.iter().try_for_each(|account| view.state.ensure_mail_account(view.service, account))?;

        let members = self.aliases.entry(alias.to_owned()).or_default();
        members.extend(to.iter().cloned());
        Ok(PeopleEvent::AliasChanged { alias: alias.to_owned(), accounts: members.clone() })
    }

    fn remove_alias(
        &mut self,
        view: MailView<'_>,
        alias: &str,
        leaving: &BTreeSet<String>,
    ) -> Result<PeopleEvent, Refusal> {
        let Some(members) = self.aliases.get_mut(alias) else {
            ensure_undeclared(view, alias)?;
            return Err(
                MailRefusal::NoAlias { service: view.service.clone(), alias: alias.to_owned() }.into()
            );
        };

        members.retain(|account| !leaving.is_empty() && !leaving.contains(account));
        let accounts = members.clone();
        if accounts.is_empty() {
            self.aliases.remove(alias);
        }
        Ok(PeopleEvent::AliasChanged { alias: alias.to_owned(), accounts })
    }

    fn set_quota(
        &mut self,
        view: MailView<'_>,
        account: &str,
        bytes: Option<u64>,
    ) -> Result<PeopleEvent, Refusal> {
        view.state.ensure_mail_account(view.service, account)?;
        if view.settings.accounts.contains_key(account) {
            return Err(MailRefusal::Declared(account.to_owned()).into());
        }

        match bytes {
            Some(..QUOTA_MIN_BYTES) => return Err(MailRefusal::QuotaTooSmall.into()),
            Some(bytes) => self.quotas.insert(account.to_owned(), bytes),
            None => self.quotas.remove(account),
        };
        Ok(PeopleEvent::QuotaChanged { account: account.to_owned() })
    }

    fn add_app_password(
        &mut self,
        view: MailView<'_>,
        account: &str,
        label: &str,
        hash: &str,
    ) -> Result<PeopleEvent, Refusal> {
        view.state.ensure_mail_account(view.service, account)?;
        if label.contains(char::is_control)
            || label.trim() != label
            || !(1..=LABEL_MAX).contains(&label.chars().count())
        {
            return Err(MailRefusal::InvalidLabel.into());
        }

        let passwords = self.app_passwords.entry(account.to_owned()).or_default();
        if passwords.contains_key(label) {
            return Err(
                MailRefusal::LabelTaken { account: account.to_owned(), label: label.to_owned() }.into()
            );
        }
        if passwords.len() >= APP_PASSWORDS_MAX {
            return Err(MailRefusal::TooManyAppPasswords { account: account.to_owned() }.into());
        }
        passwords.insert(label.to_owned(), AppPassword { hash: hash.to_owned(), made_ms: view.at });
        Ok(PeopleEvent::AppPasswordAdded { account: account.to_owned(), label: label.to_owned() })
    }

    fn remove_app_password(
        &mut self,
        view: MailView<'_>,
        account: &str,
        label: &str,
    ) -> Result<PeopleEvent, Refusal> {
        view.state.ensure_mail_account(view.service, account)?;
        let removed = self.app_passwords.get_mut(account).and_then(|passwords| passwords.remove(label));
        if removed.is_none() {
            return Err(MailRefusal::NoAppPassword { account: account.to_owned() }.into());
        }
        self.app_passwords.retain(|_, passwords| !passwords.is_empty());
        Ok(PeopleEvent::AppPasswordRemoved { account: account.to_owned(), label: label.to_owned() })
    }
}

fn ensure_undeclared(view: MailView<'_>, alias: &str) -> Result<(), MailRefusal> {
    let is_declared =
        view.state.mail_aliases(view.service).iter().any(|known| known.is_declared && known.name == alias);
    if is_declared { Err(MailRefusal::Declared(alias.to_owned())) } else { Ok(()) }
}

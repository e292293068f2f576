//! Requests about aliases, quotas and app passwords.

use crate::answer::{Done, requests};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::event::MailboxChangeKind;

requests! {
    pub enum PeopleRequest {
        Aliases -> Vec<AliasLine>,
        AddAlias { alias: String, accounts: BTreeSet<String> } -> Done,
        /// Takes these accounts out of an alias; without any, all.
        RemoveAlias {
            alias: String,
            #[serde(default)]
            accounts: BTreeSet<String>,
        } -> Done,
        SetQuota { account: String, bytes: Option<u64> } -> Done,
        /// Bytes by account. Only a service with a quota counts them.
        UsedSpace -> BTreeMap<String, u64>,
        /// Answered once the server follows the accounts and addresses that the home has now. `false`: it is not running.
        AwaitChanges -> bool,
        AppPasswords -> Vec<AppPasswordLine>,
        /// Answered with the password.
        AddAppPassword { account: String, label: String } -> String,
        RemoveAppPassword { account: String, label: String } -> Done,
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasLine {
    /// A name in all domains, a whole address, or `@domain` for a catch-all.
    pub alias: String,
    pub accounts: Vec<String>,
    /// `home.yaml`, or `command line`.
    pub from: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppPasswordLine {
    pub account: String,
    pub label: String,
    pub made_ms: u64,
}

/// What a person asks of their own account, with its present password.
#[derive(Clone, Serialize, Deserialize)]
pub struct MailboxForm {
    pub service: thermidor_model::ServiceName,
    pub client: std::net::IpAddr,
    /// The account's name or address.
    pub login: String,
    pub password: String,
    pub change: MailboxChange,
}

/// Shows no password.
impl std::fmt::Debug for MailboxForm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MailboxForm").field("login", &self.login).finish_non_exhaustive()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub enum MailboxChange {
    Password { new: String },
    AppPassword { label: String },
}

#[derive(Clone, Serialize, Deserialize)]
pub enum MailboxOutcome {
    Changed,
    AppPassword(String),
    /// The account or the password.
    Wrong,
    /// After too many wrong passwords.
    Paused {
        seconds: u64,
    },
    /// The person can fix it, and may read why.
    Unfit(String),
    /// The home can't do it now.
    Failed,
}

/// What somebody has done on the page, as it follows "somebody".
pub fn deed(change: &MailboxChangeKind) -> String {
    match change {
        MailboxChangeKind::Password => "changed the password".to_owned(),
        MailboxChangeKind::AppPassword { label } => format!("made the app password `{label}`"),
    }
}

//! Requests about aliases, quotas and app passwords.

use crate::response::{Done, requests};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::event::MailboxChangeKind;

requests! {
    pub enum PeopleRequest {
        Aliases -> Vec<AliasLine>,
        AddAlias { alias: String, accounts: BTreeSet<String> } -> Done,
        /// Takes these accounts out of an alias, or all accounts if none is given.
        RemoveAlias {
            alias: String,
            #[serde(default)]
            accounts: BTreeSet<String>,
        } -> Done,
        SetQuota { account: String, bytes: Option<u64> } -> Done,
        /// The bytes that each account uses. Only a service with a quota counts them.
        UsedSpace -> BTreeMap<String, u64>,
        /// Answered once the server has the home's present accounts and addresses; `false` if it is not running.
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
    /// The account or the password is wrong.
    Wrong,
    /// Logins are paused after too many wrong passwords.
    Paused {
        seconds: u64,
    },
    /// The change is refused for this reason, which the person may read and can fix.
    Unfit(String),
    /// The home can't do it now.
    Failed,
}

/// Describes a change on the page, as the text that follows "somebody".
pub fn change_text(change: &MailboxChangeKind) -> String {
    match change {
        MailboxChangeKind::Password => "changed the password".to_owned(),
        MailboxChangeKind::AppPassword { label } => format!("made the app password `{label}`"),
    }
}

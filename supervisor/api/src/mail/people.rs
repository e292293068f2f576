//! Requests about aliases, quotas and app passwords.

use crate::answer::{Done, requests};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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

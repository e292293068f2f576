//! Requests about aliases, quotas and app passwords.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PeopleRequest {
    /// A list of [`AliasLine`].
    Aliases,
    AddAlias {
        alias: String,
        accounts: BTreeSet<String>,
    },
    /// Takes these accounts out of an alias; without any, all.
    RemoveAlias {
        alias: String,
        #[serde(default)]
        accounts: BTreeSet<String>,
    },
    SetQuota {
        account: String,
        bytes: Option<u64>,
    },
    /// Bytes by account. Only a service with a quota counts them.
    UsedSpace,
    /// A list of [`AppPasswordLine`].
    AppPasswords,
    /// Answered with the password.
    AddAppPassword {
        account: String,
        label: String,
    },
    RemoveAppPassword {
        account: String,
        label: String,
    },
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

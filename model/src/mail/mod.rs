//! What the home knows of a mail service besides home.yaml and the accounts' passwords.

pub mod addresses;
pub mod caa;
pub mod certificates;
pub mod checks;
pub mod dkim;
pub mod dns_plan;
pub mod dns_providers;
pub mod dns_records;
pub mod faults;
pub mod findings;
pub mod former_hosts;
pub mod holding;
pub mod home_address;
pub mod imports;
mod in_state;
pub mod own_certificate;
pub mod people;
pub mod relays;
pub mod removed_accounts;
pub mod send_limit;
pub mod spf;
pub mod sts;
mod unseen;

pub use in_state::MailView;
pub use unseen::Unseen;

use crate::auto_update;
use crate::spec::is_default;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailRecords {
    #[serde(skip_serializing_if = "is_default")]
    pub people: people::PeopleRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub dkim: dkim::DkimRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub checks: checks::ChecksRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub imports: imports::ImportsRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub holding: holding::HoldingRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub acme: certificates::AcmeRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub relays: relays::RelaysRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub auto_update: auto_update::AutoUpdateRecord,
    #[serde(skip_serializing_if = "is_default")]
    pub former_hosts: former_hosts::FormerHostsRecord,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MailChange {
    People(people::PeopleChange),
    Dkim(dkim::DkimChange),
    Checks(checks::ChecksChange),
    Imports(imports::ImportsChange),
    Holding(holding::HoldingChange),
    Acme(certificates::AcmeChange),
    Relays(relays::RelaysChange),
    AutoUpdate(auto_update::AutoUpdateChange),
    FormerHosts(former_hosts::FormerHostsChange),
}

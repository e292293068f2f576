//! Requests of `thermidor mail dns` and `thermidor mail check`, and their answers.

use crate::response::requests;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use thermidor_model::mail::dns_plan::PlannedRecord;
use thermidor_model::mail::findings::CheckFinding;
use thermidor_model::spec::MailSpec;

requests! {
    pub enum DnsRequest {
        Show -> DnsReport,
        /// Writes the records. With `turn_mx`, that includes those that take mail away from the old provider.
        Write { turn_mx: bool } -> DnsReport,
        Check -> Vec<CheckFinding>,
        /// The findings about the line and the domains of a service that is not declared yet.
        CheckBefore { settings: Box<MailSpec> } -> Vec<CheckFinding>,
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DnsReport {
    pub provider: Option<String>,
    /// Each IPv4 address should have this reverse name.
    pub hostname: String,
    pub addresses: Vec<IpAddr>,
    pub items: Vec<PlannedRecord>,
    /// The records that this request has changed, each as its name and type.
    pub written: Vec<String>,
    /// What could not be written.
    pub failures: Vec<String>,
}

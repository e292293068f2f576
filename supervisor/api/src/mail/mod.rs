//! Requests of `thermidor mail`.

pub mod dns;
pub mod imports;
pub mod people;
pub mod queue;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MailRequest {
    People(people::PeopleRequest),
    Dns(dns::DnsRequest),
    Imports(imports::ImportsRequest),
    Queue(queue::QueueRequest),
}

impl From<people::PeopleRequest> for MailRequest {
    fn from(ask: people::PeopleRequest) -> Self {
        Self::People(ask)
    }
}

impl From<dns::DnsRequest> for MailRequest {
    fn from(ask: dns::DnsRequest) -> Self {
        Self::Dns(ask)
    }
}

impl From<imports::ImportsRequest> for MailRequest {
    fn from(ask: imports::ImportsRequest) -> Self {
        Self::Imports(ask)
    }
}

impl From<queue::QueueRequest> for MailRequest {
    fn from(ask: queue::QueueRequest) -> Self {
        Self::Queue(ask)
    }
}

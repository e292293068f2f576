//! Requests of `thermidor mail`.

pub mod dns;
pub mod imports;
pub mod people;
pub mod queue;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize, derive_more::From)]
pub enum MailRequest {
    People(people::PeopleRequest),
    Dns(dns::DnsRequest),
    Imports(imports::ImportsRequest),
    Queue(queue::QueueRequest),
}

//! A mail service's records in the DNS, and the checks of how the internet sees it.

mod line;
pub(super) mod lookup;
mod service_dns;
mod upkeep;
mod zones;

pub(super) use lookup::mx_has_turned;
pub(super) use upkeep::run;

use super::daemon_parts::MailParts;
use serde_json::Value;
use service_dns::{ServiceDns, WriteScope};
use thermidor_api::CommandError;
use thermidor_api::mail::dns::{DnsReport, DnsRequest};
use thermidor_model::ServiceName;
use thermidor_radiator::command_support::{to_json, with_warnings};

pub(super) async fn answer(
    parts: &MailParts,
    service: ServiceName,
    ask: DnsRequest,
) -> Result<Value, CommandError> {
    let scope = match ask {
        DnsRequest::CheckBefore { settings } => {
            let resolver = lookup::resolver(&settings).await.map_err(CommandError::new)?;
            let addresses = lookup::addresses(&settings, &resolver).await;
            return to_json(&line::findings(&settings, &resolver, &addresses, None).await);
        }
        DnsRequest::Check => return to_json(&ServiceDns::of(parts, &service).await?.check(true).await?),
        DnsRequest::Show => None,
        DnsRequest::Write { turn_mx } => Some(WriteScope::All { turn_mx }),
    };
    let mut dns = ServiceDns::of(parts, &service).await?;
    let outcome = match scope {
        Some(scope) => dns.write(scope).await?,
        None => dns.show().await?,
    };
    let report = DnsReport {
        provider: dns.provider().map(|provider| provider.name.clone()),
        hostname: dns.settings.hostname.clone(),
        addresses: dns.inputs.addresses.clone(),
        items: outcome.records,
        written: outcome.written,
        failures: outcome.failures,
    };
    Ok(with_warnings(to_json(&report)?, dns.warnings()))
}

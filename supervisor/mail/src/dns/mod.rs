//! A mail service's records in the DNS, and the checks of how the internet sees it.

mod gateway;
mod line;
pub(super) mod lookup;
mod service_dns;
mod upkeep;
mod zones;

pub(super) use lookup::mx_has_turned;
pub(super) use upkeep::DnsKeeper;

use super::daemon_parts::MailParts;
use service_dns::{ServiceDns, WriteScope};
use thermidor_api::mail::dns::{DnsReport, DnsRequest};
use thermidor_api::{CommandError, EncodedResponse, Warned};
use thermidor_model::ServiceName;

pub(super) async fn handle(
    parts: &MailParts,
    service: ServiceName,
    request: DnsRequest,
) -> Result<EncodedResponse, CommandError> {
    let (scope, reply) = match request {
        DnsRequest::CheckBefore { settings, reply } => {
            let resolver = lookup::resolver(&settings).await.map_err(|e| CommandError::new(e.to_string()))?;
            let gateway = parts.node.state().borrow().mail_gateway();
            let addresses = lookup::addresses(&settings, gateway.as_ref(), &resolver).await;
            return reply.with(Box::pin(line::findings(parts, &settings, &resolver, &addresses, None)).await);
        }
        DnsRequest::Check(reply) => {
            return reply.with(ServiceDns::of(parts, &service).await?.check(true).await?);
        }
        DnsRequest::Show(reply) => (None, reply),
        DnsRequest::Write { turn_mx, reply } => (Some(WriteScope::All { turn_mx }), reply),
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
    reply.with_warnings(Warned { response: report, warnings: dns.warnings() })
}

//! The MTA-STS policy of a domain (RFC 8461), as a sender fetches it.

use crate::{DnsError, Kind, Resolver, web_client};

/// Fetches the text of a domain's policy. A domain without one is an error.
pub async fn of(resolver: &Resolver, domain: &str) -> Result<String, DnsError> {
    let request = web_client::client(resolver, Kind::A)?
        .get(format!("https://mta-sts.{domain}/.well-known/mta-sts.txt"));
    web_client::body(request).await?.ok_or_else(|| DnsError::new(format!("mta-sts.{domain} has no policy")))
}

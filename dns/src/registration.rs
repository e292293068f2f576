//! When a domain was registered and when it expires, from its registry (RDAP, RFC 9083 and 9224).

use crate::{DnsError, Kind, Resolver, web_client};
use serde_json::Value;

const REGISTRIES: &str = "https://data.iana.org/rdap/dns.json";

/// The dates of a domain, in Unix milliseconds. Not every registry publishes both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registration {
    pub registered_ms: Option<u64>,
    pub expires_ms: Option<u64>,
}

pub async fn of(resolver: &Resolver, domain: &str) -> Result<Registration, DnsError> {
    query(resolver, REGISTRIES, domain).await
}

async fn query(resolver: &Resolver, registries: &str, domain: &str) -> Result<Registration, DnsError> {
    let client = web_client::client(resolver, Kind::A)?;
    let json = async |url: &str| {
        let body =
            web_client::body(client.get(url).header("accept", "application/rdap+json, application/json"))
                .await?;
        body.map(|text| serde_json::from_str::<Value>(&text).map_err(|e| DnsError::at(url, &e))).transpose()
    };

    // IANA lists the registry of each top-level domain.
    let top = domain.rsplit('.').next().unwrap_or(domain);
    let all = json(registries).await?.unwrap_or_default();
    let registry = items(&all["services"]).find(|service| items(&service[0]).any(|name| name == top));
    let urls = registry.into_iter().flat_map(|service| items(&service[1])).filter_map(Value::as_str);
    let base = urls.max_by_key(|url| url.starts_with("https:"));
    let base = base.ok_or_else(|| DnsError::new(format!("the registry of .{top} does not publish it")))?;

    // The registered domain is this name or one above it.
    let mut name = domain;
    while let Some((_, parent)) = name.split_once('.') {
        if let Some(entry) = json(&format!("{}/domain/{name}", base.trim_end_matches('/'))).await? {
            let time = |action: &str| {
                let event = items(&entry["events"]).find(|event| event["eventAction"] == action)?;
                let at: jiff::Timestamp = event["eventDate"].as_str()?.parse().ok()?;
                u64::try_from(at.as_millisecond()).ok()
            };
            return Ok(Registration { registered_ms: time("registration"), expires_ms: time("expiration") });
        }
        name = parent;
    }
    Err(DnsError::new(format!("the registry of .{top} does not know {domain}")))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Knot, web_server};

    #[tokio::test]
    async fn the_dates_are_those_of_the_registered_domain() {
        let knot = Knot::start(&[("iana.org", "")]).await;
        let entry = r#"{"events":[{"eventAction":"registration","eventDate":"1970-01-02T01:00:00+01:00"}]}"#;
        let registry = web_server(move |path, _| (path == "/domain/example.org").then(|| entry.into())).await;
        let list = format!(r#"{{"services":[[["net","org"],["http://ns.iana.org:{registry}/"]]]}}"#);
        let url = format!("http://ns.iana.org:{}/", web_server(move |_, _| Some(list.clone())).await);

        let dates = async |domain| query(&knot.resolver(), &url, domain).await.map_err(|e| e.to_string());
        assert_eq!(
            dates("home.example.org").await,
            Ok(Registration { registered_ms: Some(86_400_000), expires_ms: None })
        );
        assert_eq!(dates("example.net").await.unwrap_err(), "the registry of .net does not know example.net");
        assert_eq!(dates("example.de").await.unwrap_err(), "the registry of .de does not publish it");
    }
}

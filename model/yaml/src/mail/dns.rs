//! `dns:`: who writes the records, and which resolver the checks query.

use super::relays::relay_address;
use crate::diagnostics::Findings;
use crate::fields::{Fields, non_empty_text, report_unknown_key, text};
use crate::secret_reference::password;
use crate::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use thermidor_model::mail::dns_providers;
use thermidor_model::mail::dns_providers::{PROVIDERS, Provider};
use thermidor_model::spec::{DnsProviderSpec, DnsSpec, nearest};

const MANUAL: &str = "manual";

pub(crate) fn read(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<DnsSpec> {
    if let Value::Text(word) = &node.value {
        if word != MANUAL {
            findings.error(node.place, format!("`{path}` must be `manual` or a mapping, not `{word}`")).help(
                "to have the records written, name the provider, as in `dns: { provider: cloudflare }`",
            );
        }
        return Some(DnsSpec::default());
    }

    let mut fields = Fields::of(node, key.place, path, findings)?;
    let addresses = addresses(&mut fields, findings);
    let resolver = fields.read("resolver", resolver, findings);

    let mut known = vec!["provider", "addresses", "resolver"];
    let named = match fields.take("provider") {
        None => Some(None),
        Some(node) => read_provider(node, &fields.path_of("provider"), findings),
    };
    let provider = named.flatten().map(|provider| {
        known.extend(provider.keys.iter().map(|key| key.name));
        provider_keys(provider, &mut fields, findings)
    });

    // A remaining value may be a token under a wrong key.
    for (key, node) in fields.take_all() {
        if matches!(&node.value, Value::Text(value) if !value.starts_with("secret:")) {
            findings.conceal(node.place);
        }
        // If the provider is unknown, its keys are not reported as further mistakes.
        if named.is_some() {
            report_unknown_key(key, path, &known, findings);
        }
    }
    Some(DnsSpec { provider, addresses, resolver })
}

/// Reads `provider:`. Returns `Some(None)` if a person writes the records, and `None` after an error.
fn read_provider(node: &Node, path: &str, findings: &mut Findings) -> Option<Option<&'static Provider>> {
    let given = text(node, path, findings)?;
    let provider = dns_providers::provider(given);
    if provider.is_none() && given != MANUAL {
        let names: Vec<&str> = PROVIDERS.iter().map(|provider| provider.name).collect();
        let help = match nearest(given, names.iter().copied().chain([MANUAL])) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("known: {}; with any other write `dns: manual`", names.join(", ")),
        };
        findings.error(node.place, format!("`{path}`: unknown provider `{given}`")).help(help);
        return None;
    }
    Some(provider)
}

fn provider_keys(provider: &Provider, fields: &mut Fields<'_>, findings: &mut Findings) -> DnsProviderSpec {
    let mut values = BTreeMap::new();
    let mut secrets = BTreeMap::new();
    for key in provider.keys {
        let path = fields.path_of(key.name);
        let example = key.example;
        let node =
            if key.required { fields.require(key.name, example, findings) } else { fields.take(key.name) };
        let Some(node) = node else { continue };

        if key.secret {
            let suggested_name = example.trim_start_matches("secret:");
            if let Some(name) = password(node, &path, suggested_name, findings) {
                secrets.insert(key.name.to_string(), name);
            }
        } else if let Some(value) = non_empty_text(node, &path, findings).map(str::trim) {
            if value.starts_with("secret:") || value.contains(char::is_control) {
                findings
                    .error(node.place, format!("`{path}` must be plain text on one line, and no secret"))
                    .help(format!("write it as in `{}: {example}`", key.name));
            }
            values.insert(key.name.to_string(), value.to_string());
        }
    }
    DnsProviderSpec { name: provider.name.to_string(), values, secrets }
}

fn addresses(fields: &mut Fields<'_>, findings: &mut Findings) -> Vec<IpAddr> {
    let path = fields.path_of("addresses");
    let mut addresses = Vec::new();
    for (given, place) in fields.take_texts("addresses", findings) {
        match given.trim().parse::<IpAddr>().ok().filter(|ip| !ip.is_unspecified() && !ip.is_multicast()) {
            Some(ip) if addresses.contains(&ip) => {
                findings.error(place, format!("`{path}` names {ip} twice")).help("keep one of them");
            }
            Some(ip) => addresses.push(ip),
            None => {
                findings
                    .error(place, format!("`{path}`: `{given}` is not the IP address of a machine"))
                    .help("write the router's address in the internet, or leave `addresses` out to have it found");
            }
        }
    }
    addresses
}

fn resolver(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?.trim();
    let is_host = given.parse::<IpAddr>().is_ok()
        || given.parse::<SocketAddr>().is_ok()
        || relay_address(given).is_some();

    if !is_host {
        findings
            .error(node.place, format!("`{path}`: `{given}` is not a host, or a host and a port"))
            .help("write it as in `192.168.1.1` or `192.168.1.1:53`");
    }
    is_host.then(|| given.to_string())
}

//! The settings of the recipe `mail`.

pub(crate) mod certificate;
pub(crate) mod dns;
mod junk;
mod people;
pub(crate) mod relays;

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, duration, name, non_empty_text, size};
use super::service::SpecInputs;
use super::yaml_tree::{Node, Value};
use std::collections::BTreeSet;
use thermidor_model::name::HomeName;
use thermidor_model::spec::{
    HomeSpec, MailFeatures, MailSpec, PROBE_INTERVAL_DEFAULT_S, PortSpec, RecipeSpec, mail_domain,
};

/// The ports of SMTP, submissions, submission and IMAPS.
const PORTS: [u16; 4] = [25, 465, 587, 993];

/// The port of ManageSieve.
pub const SIEVE_PORT: u16 = 4190;

/// The default size limit of a message.
const MESSAGE_DEFAULT_BYTES: u64 = 50 << 20;

const KEYS: [&str; 28] = [
    "domain",
    "domains",
    "hostname",
    "accounts",
    "aliases",
    "catch_all",
    "quota",
    "send_limit",
    "message_max",
    "dots_in_folders",
    "certificate",
    "search_index",
    "sieve",
    "dkim",
    "spam_filter",
    "allow_senders",
    "block_senders",
    "trusted_forwarders",
    "expire",
    "relay",
    "dns",
    "pages",
    "calendars",
    "webmail",
    "held_by",
    "holds_for",
    "auto_update",
    "probe_every",
];

pub(super) fn read(
    mut fields: Fields<'_>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<MailSpec> {
    let domain = fields.read_required("domain", "example.org", host_name, findings);
    let hostname = fields.take("hostname").map(|n| host_name(n, &fields.path_of("hostname"), findings));
    let message_max_bytes = match fields.take("message_max") {
        Some(node) => size(node, &fields.path_of("message_max"), 64 << 10..=1 << 30, findings),
        None => Some(MESSAGE_DEFAULT_BYTES),
    };
    let probe_every_s = match fields.take("probe_every") {
        Some(node) => {
            duration(node, &fields.path_of("probe_every"), 5_000..=86_400_000, findings).map(|ms| ms / 1000)
        }
        None => Some(PROBE_INTERVAL_DEFAULT_S),
    };

    let mut features = switches(&mut fields, findings);
    let search_index = fields.read("search_index", boolean, findings);
    features.no_search_index = search_index == Some(false);
    features.auto_update_off = fields.read("auto_update", boolean, findings) == Some(false);

    features.domains = other_domains(&mut fields, domain.as_deref(), findings);
    // Without the first domain, no address is reported as foreign.
    let domains: Vec<String> = match &domain {
        Some(first) => std::iter::once(first).chain(&features.domains).cloned().collect(),
        None => Vec::new(),
    };
    let accounts = people::read(&mut fields, &domains, &mut features, findings);

    features.junk = junk::read(&mut fields, features.spam_filter, findings);
    features.relays = relays::read(&mut fields, &domains, inputs, findings);
    features.dns =
        fields.take_entry("dns").and_then(|(k, n)| dns::read(k, n, &fields.path_of("dns"), findings));
    features.held_by = friends(&mut fields, "held_by", findings);
    features.holds_for = friends(&mut fields, "holds_for", findings);

    // The outer `None` stands for an error, the inner one for a service without a certificate of its own.
    let certificate = match fields.take_entry("certificate") {
        None => Some(None),
        Some((_, Node { value: Value::Text(signer), .. })) if signer == "acme" || signer == "home" => {
            features.acme = signer == "acme";
            Some(None)
        }
        Some((key, node)) => certificate::read(key, node, inputs, findings).map(Some),
    };
    fields.finish(&KEYS, findings);

    let domain = domain?;
    let hostname = hostname.unwrap_or_else(|| Some(format!("mail.{domain}")))?;
    Some(MailSpec {
        domain,
        hostname,
        accounts,
        message_max_bytes: message_max_bytes?,
        certificate: certificate?,
        probe_interval_s: probe_every_s?,
        features: Box::new(features),
    })
}

fn switches(fields: &mut Fields<'_>, findings: &mut Findings) -> MailFeatures {
    let mut is_on = |key: &str| fields.read(key, boolean, findings) == Some(true);
    MailFeatures {
        dots_in_folders: is_on("dots_in_folders"),
        sieve: is_on("sieve"),
        dkim: is_on("dkim"),
        spam_filter: is_on("spam_filter"),
        pages: is_on("pages"),
        calendars: is_on("calendars"),
        webmail: is_on("webmail"),
        ..MailFeatures::default()
    }
}

fn host_name(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    let domain = mail_domain(given);
    if domain.is_none() {
        let given = given.trim().trim_end_matches('.').to_ascii_lowercase();
        findings
            .error(node.place, format!("`{path}` is `{given}`, which is not a domain"))
            .help("write it as in `example.org`");
    }
    domain
}

fn other_domains(fields: &mut Fields<'_>, first: Option<&str>, findings: &mut Findings) -> BTreeSet<String> {
    let path = fields.path_of("domains");
    let mut domains = BTreeSet::new();
    for item in fields.take_items("domains", findings) {
        let Some(domain) = host_name(item, &path, findings) else { continue };
        if first == Some(domain.as_str()) {
            findings
                .error(item.place, format!("`{path}` names {domain}, which is the `domain` already"))
                .help("list only the other domains");
        } else if !domains.insert(domain.clone()) {
            findings.error(item.place, format!("`{path}` names {domain} twice")).help("keep one of them");
        }
    }
    domains
}

/// Reads a list of homes. Whether they are friends is checked later, against the home's state.
fn friends(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> BTreeSet<HomeName> {
    let path = fields.path_of(key);
    let mut homes = BTreeSet::new();
    for (given, place) in fields.take_texts(key, findings) {
        let Some(friend) = name::<HomeName>(given, place, findings) else { continue };
        if !homes.insert(friend) {
            findings.error(place, format!("`{path}` names {given} twice")).help("keep one of them");
        }
    }
    homes
}

fn has_sieve(recipe: Option<&RecipeSpec>) -> bool {
    matches!(recipe, Some(RecipeSpec::Mail(mail)) if mail.features.sieve)
}

/// The ports of a service that has no `ports:`.
pub(super) fn default_ports(recipe: Option<&RecipeSpec>) -> Vec<PortSpec> {
    let mut ports = PORTS.to_vec();
    if has_sieve(recipe) {
        ports.push(SIEVE_PORT);
    }
    ports.into_iter().map(|port| PortSpec { published: port, target: port, proxy_protocol: true }).collect()
}

/// Warns if `sieve` is on but its port is not published. A service's own `ports:` replace all the default ones.
pub(super) fn check_ports(recipe: Option<&RecipeSpec>, ports: &[(PortSpec, Place)], findings: &mut Findings) {
    let is_missing = has_sieve(recipe) && ports.iter().all(|(port, _)| port.target != SIEVE_PORT);
    if is_missing && let Some((_, place)) = ports.first() {
        findings.notice(
            *place,
            format!("no mail program can reach `sieve`: add \"{SIEVE_PORT}:{SIEVE_PORT}\" to `ports`"),
        );
    }
}

/// Checks `held_by` and `holds_for` against the rest of the file.
pub(crate) fn check_holding(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    // A vault with a wrong setting has no recipe here, and an error of its own.
    let lacks_vault = findings.problems.is_empty()
        && !spec.services.values().any(|service| matches!(service.recipe, Some(RecipeSpec::Vault(_))));

    for (name, service) in &spec.services {
        let Some(RecipeSpec::Mail(mail)) = &service.recipe else { continue };
        for (key, homes) in [("held_by", &mail.features.held_by), ("holds_for", &mail.features.holds_for)] {
            let path = format!("services.{name}.settings.{key}");
            let place = root.key_at(&path).unwrap_or(root.place);
            if homes.contains(&spec.home) {
                findings
                    .error(place, format!("`{path}` names this home itself"))
                    .help("name a friend's home; `thermidor friend ls` lists them");
            } else if key == "holds_for" && !homes.is_empty() && lacks_vault {
                findings
                    .error(place, format!("`{path}` needs a vault, to which friends send their addresses"))
                    .help("add a service with `recipe: vault`");
            }
        }
    }
}

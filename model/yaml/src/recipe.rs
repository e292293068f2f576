//! `recipe:` and `settings:`.

use super::certificate_file::certificate_file;
use super::diagnostics::Findings;
use super::fields::{
    Fields, boolean, items, name as name_of, non_empty_text, report_invalid_choice, size, text,
};
use super::mail;
use super::service::SpecInputs;
use super::yacy::YACY_PORT;
use super::yaml_tree::{Key, Node, Value};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::friends::ADDRESSES_MAX;
use thermidor_model::name::HomeName;
use thermidor_model::restore::MAIL_DATA;
use thermidor_model::spec::{
    JOBS_DATA, JOBS_PORT, PortSpec, RecipeSpec, VAULT_PORT, VaultSpec, VaultTermsSpec, WEB_DATA, WebSpec,
    mail_domain,
};

/// What a recipe fills in where home.yaml sets nothing.
#[derive(Default)]
pub struct Defaults {
    pub ports: Vec<PortSpec>,
    pub volume_path: Option<&'static str>,
    /// Whether the service gets a volume if it names none.
    pub brings_volume: bool,
    pub stop_grace_s: Option<u64>,
}

/// The longest address of a vault.
const ADDRESS_MAX_BYTES: usize = 255;

/// The range of the space that may be lent to a friend.
const LEND_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 50;

/// The range of the upload and download limits, in bytes a second.
const RATE_BYTES_S: std::ops::RangeInclusive<u64> = 1 << 10..=1 << 40;

/// YaCy writes its index to disk when it stops, which takes over half a minute.
const YACY_STOP_GRACE_S: u64 = 60;

fn defaults(recipe: &str, spec: Option<&RecipeSpec>) -> Defaults {
    match recipe {
        "mail" => Defaults {
            ports: mail::default_ports(spec),
            volume_path: Some(MAIL_DATA),
            brings_volume: false,
            stop_grace_s: Some(10),
        },
        "vault" => Defaults {
            ports: vec![PortSpec { published: VAULT_PORT, target: VAULT_PORT, proxy_protocol: false }],
            volume_path: Some("/srv/vault"),
            brings_volume: false,
            stop_grace_s: Some(10),
        },
        "yacy" => Defaults {
            ports: vec![PortSpec { published: YACY_PORT, target: YACY_PORT, proxy_protocol: false }],
            volume_path: Some("/opt/yacy_search_server/DATA"),
            brings_volume: false,
            stop_grace_s: Some(YACY_STOP_GRACE_S),
        },
        "jobs" => Defaults {
            ports: vec![PortSpec { published: JOBS_PORT, target: JOBS_PORT, proxy_protocol: false }],
            volume_path: Some(JOBS_DATA),
            ..Defaults::default()
        },
        // The web server's ports and volume are added when the whole file is read.
        "web" => Defaults { volume_path: Some(WEB_DATA), brings_volume: true, ..Defaults::default() },
        _ => Defaults::default(),
    }
}

/// Reads `recipe:` and `settings:` of a service. Returns the recipe's defaults even if the settings are wrong, so that
/// one mistake is not reported as several.
pub(super) fn read(
    fields: &mut Fields<'_>,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> (Option<RecipeSpec>, Defaults) {
    let recipe = fields.take("recipe");
    let settings = fields.take_entry("settings");
    let Some(recipe) = recipe else {
        if let Some((key, _)) = settings {
            findings
                .error(key.place, format!("`{}` needs a `recipe:`", fields.path_of("settings")))
                .help("only recipes have settings; configure an image with `environment:`");
        }
        return (None, Defaults::default());
    };
    let Some(name) = text(recipe, &fields.path_of("recipe"), findings) else {
        return (None, Defaults::default());
    };

    let path = fields.path_of("settings");
    let inner = match settings {
        Some((key, node)) => Fields::of(node, key.place, &path, findings),
        None => Some(Fields::empty(fields.place, &path)),
    };

    let spec = inner.and_then(|inner| match name {
        "mail" => mail::read(inner, inputs, findings).map(RecipeSpec::Mail),
        "vault" => vault(inner, findings).map(RecipeSpec::Vault),
        "web" => Some(RecipeSpec::Web(web(inner, inputs, findings))),
        "yacy" => super::yacy::read(inner, findings).map(RecipeSpec::Yacy),
        "jobs" => {
            inner.finish(&[], findings);
            Some(RecipeSpec::Jobs)
        }
        other => {
            report_invalid_choice(
                recipe,
                &fields.path_of("recipe"),
                other,
                &["jobs", "mail", "vault", "web", "yacy"],
                findings,
            );
            None
        }
    });

    let defaults = defaults(name, spec.as_ref());
    (spec, defaults)
}

fn web(mut fields: Fields<'_>, inputs: &SpecInputs<'_>, findings: &mut Findings) -> WebSpec {
    let mut setting = |key: &str, what: &str, example: &str, is_valid: fn(&str) -> bool| {
        let node = fields.take(key)?;
        let given = non_empty_text(node, &fields.path_of(key), findings)?.trim();
        // Caddy would replace what stands in braces.
        if !is_valid(given) || !given.chars().all(|c| c.is_ascii_graphic() && !"{}".contains(c)) {
            findings
                .error(node.place, format!("`{}`: `{given}` is not {what}", fields.path_of(key)))
                .help(format!("write it as in `{example}`"));
        }
        Some(given.to_string())
    };

    let email = setting("email", "a mail address", "marie@example.org", |given| {
        given.split_once('@').is_some_and(|(local, host)| !local.is_empty() && mail_domain(host).is_some())
    });
    let acme = setting("acme", "the URL of an ACME directory", "https://ca.example.org/directory", |given| {
        given.strip_prefix("https://").is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
    });

    let acme_root_pem = fields.take("acme_root").and_then(|node| {
        let path = fields.path_of("acme_root");
        if acme.is_none() {
            findings
                .error(node.place, format!("`{path}` needs `acme:`"))
                .help("it is the root for the connection to that directory; Let's Encrypt needs none");
        }
        certificate_file(node, &path, "such as the authority's root.crt", inputs, findings)
    });

    let auto_update = fields.read("auto_update", boolean, findings);
    let dns = fields
        .take_entry("dns")
        .and_then(|(key, node)| mail::dns::read(key, node, &fields.path_of("dns"), findings));
    fields.finish(&["email", "acme", "acme_root", "dns", "auto_update"], findings);

    WebSpec {
        email,
        acme,
        acme_root_pem,
        auto_update_off: auto_update == Some(false),
        home_names: BTreeSet::new(),
        open_names: BTreeSet::new(),
        closed_names: BTreeSet::new(),
        dns: dns.map(Box::new),
    }
}

fn vault(mut fields: Fields<'_>, findings: &mut Findings) -> Option<VaultSpec> {
    let lend = fields.require("lend", "50g", findings);
    let lend_bytes = lend.and_then(|n| size(n, &fields.path_of("lend"), LEND_BYTES, findings));
    let addresses = match fields.take("addresses") {
        Some(node) => addresses(node, &fields.path_of("addresses"), findings),
        None => Some(Vec::new()),
    };

    let mut friends = BTreeMap::new();
    for (key, node) in fields.take_entries("friends", findings) {
        let path = format!("{}.{}", fields.path_of("friends"), key.text);
        let friend = name_of::<HomeName>(&key.text, key.place, findings);
        friends.extend(friend.zip(terms(key, node, &path, findings)));
    }

    let passes = super::gateway::passes(&mut fields, findings);
    fields.finish(&["addresses", "lend", "friends", "passes"], findings);
    Some(VaultSpec { addresses: addresses?, lend_bytes: lend_bytes?, friends, passes })
}

fn addresses(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    let mut addresses = Vec::new();
    for item in items(node, path, findings) {
        let given = non_empty_text(item, path, findings)?.trim();
        let host = match given.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok_and(|port| port > 0) => Some(host),
            Some((host, _)) => host.contains(':').then_some(given),
            None => Some(given),
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:[]%".contains(c);
        let is_host = host.is_some_and(|host| !host.is_empty() && host.chars().all(is_plain));
        if given.len() > ADDRESS_MAX_BYTES || !is_host {
            findings
                .error(item.place, format!("`{path}`: `{given}` is not an address"))
                .help("write a host, or host and port, as in `maison.example.org:7746`");
            return None;
        }
        addresses.push(given.to_string());
    }

    if addresses.len() > ADDRESSES_MAX {
        findings.error(node.place, format!("`{path}` names more than {ADDRESSES_MAX} addresses"));
        return None;
    }
    Some(addresses)
}

fn terms(key: &Key, node: &Node, path: &str, findings: &mut Findings) -> Option<VaultTermsSpec> {
    let mut fields = Fields::of(node, key.place, path, findings)?;
    let mut bytes = |key: &str, range, findings: &mut Findings| {
        fields.take(key).map(|n| size(n, &format!("{path}.{key}"), range, findings))
    };
    let lend_bytes = bytes("lend", LEND_BYTES, findings);
    let down_bytes_s = bytes("down", RATE_BYTES_S, findings);

    let (up_bytes_s, up_by_hours) = match fields.take("up") {
        Some(node) if matches!(node.value, Value::Map(_)) => {
            (None, super::backup::limits_by_hours(node, &fields.path_of("up"), findings))
        }
        up => (up.map(|node| size(node, &fields.path_of("up"), RATE_BYTES_S, findings)), Vec::new()),
    };
    let hours = super::backup::windows(&mut fields, "hours", findings);
    fields.finish(&["lend", "up", "down", "hours"], findings);

    // A missing key is no error, but an invalid value is.
    let optional = |read: Option<Option<u64>>| match read {
        None => Some(None),
        Some(read) => read.map(Some),
    };
    Some(VaultTermsSpec {
        lend_bytes: optional(lend_bytes)?,
        up_bytes_s: optional(up_bytes_s)?,
        up_by_hours,
        down_bytes_s: optional(down_bytes_s)?,
        hours,
    })
}

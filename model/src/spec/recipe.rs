//! `recipe:` and `settings:`.

use super::diagnostics::{Findings, Place};
use super::environment::{password, secret_name};
use super::fields::{Fields, duration, items, name as name_of, non_empty_text, size, text};
use super::service::{SpecInputs, choice};
use super::yaml_tree::{Key, Node, Value};
use super::{
    CertificateSpec, MailAccountSpec, MailSpec, PROBE_EVERY_DEFAULT_S, PortSpec, RecipeSpec, SecretName,
    VaultSpec, VaultTermsSpec, WEB_DATA, WebSpec, YacySpec,
};
use crate::friends::ADDRESSES_MAX;
use crate::name::HomeName;
use std::collections::{BTreeMap, BTreeSet};

/// What a recipe fills in where home.yaml sets nothing.
pub(super) struct Defaults {
    pub ports: Vec<PortSpec>,
    pub volume_path: Option<&'static str>,
    /// Whether it gets a volume if it names none.
    pub brings_volume: bool,
    pub stop_grace_s: u64,
}

impl Default for Defaults {
    fn default() -> Self {
        Self { ports: Vec::new(), volume_path: None, brings_volume: false, stop_grace_s: 10 }
    }
}

/// SMTP, submissions, submission, IMAPS.
const MAIL_PORTS: [u16; 4] = [25, 465, 587, 993];

/// Port of a vault, to which friends' homes connect.
pub const VAULT_PORT: u16 = 7746;

/// Longest address of a vault, bytes.
const ADDRESS_MAX: usize = 255;

/// Allowed space for a friend, bytes.
const LEND_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 50;

/// Allowed upload and download limits, bytes a second.
const RATE_BYTES_S: std::ops::RangeInclusive<u64> = 1 << 10..=1 << 40;

const YACY_PORT: u16 = 8090;

/// YaCy writes its index to disk when it stops, which takes over half a minute.
const YACY_STOP_S: u64 = 60;

/// Default Java heap of YaCy, MiB.
const YACY_HEAP_MIB: u64 = 600;

/// The mailbox to which the mail probe sends its test messages; no account may have this name.
pub const PROBE_ACCOUNT: &str = "thermidor-probe";

/// Prefix of the names of secrets that `apply` creates for certificate keys.
pub const CERTIFICATE_KEYS: &str = "certificate/key-of-";

/// Default size limit of a message, bytes.
const MESSAGE_DEFAULT_BYTES: u64 = 50 << 20;

fn defaults(recipe: &str) -> Defaults {
    match recipe {
        "mail" => Defaults {
            ports: MAIL_PORTS.map(|p| PortSpec { published: p, target: p, proxy_protocol: true }).to_vec(),
            volume_path: Some("/srv/mail"),
            brings_volume: false,
            stop_grace_s: 10,
        },
        "vault" => Defaults {
            ports: vec![PortSpec { published: VAULT_PORT, target: VAULT_PORT, proxy_protocol: false }],
            volume_path: Some("/srv/vault"),
            brings_volume: false,
            stop_grace_s: 10,
        },
        "yacy" => Defaults {
            ports: vec![PortSpec { published: YACY_PORT, target: YACY_PORT, proxy_protocol: false }],
            volume_path: Some("/opt/yacy_search_server/DATA"),
            brings_volume: false,
            stop_grace_s: YACY_STOP_S,
        },
        // Its ports and its volume are added when the whole file is read.
        "web" => Defaults { volume_path: Some(WEB_DATA), brings_volume: true, ..Defaults::default() },
        _ => Defaults::default(),
    }
}

/// Reads `recipe:` and `settings:` of a service. Returns the recipe's defaults even if the settings are wrong, so that
/// one mistake is not reported as several.
pub(super) fn read(
    fields: &mut Fields<'_>,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> (Option<RecipeSpec>, Defaults) {
    let recipe = fields.take("recipe");
    let settings = fields.take_entry("settings");
    let Some(recipe) = recipe else {
        if let Some((key, _)) = settings {
            findings
                .error(key.place, format!("`{}` needs a `recipe:`", fields.at("settings")))
                .help("only recipes have settings; configure an image with `environment:`");
        }
        return (None, Defaults::default());
    };
    let Some(name) = text(recipe, &fields.at("recipe"), findings) else { return (None, Defaults::default()) };
    let path = fields.at("settings");
    let inner = match settings {
        Some((key, node)) => Fields::of(node, key.place, &path, findings),
        None => Some(Fields::empty(fields.place, &path)),
    };
    let spec = inner.and_then(|inner| match name {
        "mail" => mail(inner, outside, findings).map(RecipeSpec::Mail),
        "vault" => vault(inner, findings).map(RecipeSpec::Vault),
        "web" => Some(RecipeSpec::Web(web(inner, outside, findings))),
        "yacy" => yacy(inner, findings).map(RecipeSpec::Yacy),
        other => {
            choice(recipe, &fields.at("recipe"), other, &["mail", "vault", "web", "yacy"], findings);
            None
        }
    });
    (spec, defaults(name))
}

fn mail(mut fields: Fields<'_>, outside: &SpecInputs<'_>, findings: &mut Findings) -> Option<MailSpec> {
    let domain = fields.need("domain", "example.org", findings);
    let domain = domain.and_then(|n| host_name(n, &fields.at("domain"), findings));
    let hostname = fields.take("hostname").map(|n| host_name(n, &fields.at("hostname"), findings));
    let message_max_bytes = fields.take("message_max").map_or(Some(MESSAGE_DEFAULT_BYTES), |n| {
        size(n, &fields.at("message_max"), 64 << 10..=1 << 30, findings)
    });
    let accounts = match fields.take("accounts") {
        Some(node) => accounts(node, &fields.at("accounts"), findings),
        None => BTreeMap::new(),
    };
    let probe_every_s = fields.take("probe_every").map_or(Some(PROBE_EVERY_DEFAULT_S), |n| {
        duration(n, &fields.at("probe_every"), 5_000..=86_400_000, findings).map(|ms| ms / 1000)
    });
    let certificate = fields.take_entry("certificate").map(|(k, n)| certificate(k, n, outside, findings));
    let known = ["domain", "hostname", "accounts", "message_max", "certificate", "probe_every"];
    fields.finish(&known, findings);
    let domain = domain?;
    let hostname = hostname.unwrap_or_else(|| Some(format!("mail.{domain}")))?;
    Some(MailSpec {
        domain,
        hostname,
        accounts,
        message_max_bytes: message_max_bytes?,
        certificate: certificate.map_or(Some(None), |given| given.map(Some))?,
        probe_every_s: probe_every_s?,
        features: Box::default(),
    })
}

/// `certificate:`: a chain in a file beside home.yaml, and its key as a sealed secret or in a file too. `apply` checks
/// whether the two belong together, and the dates.
fn certificate(
    key: &Key,
    node: &Node,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<CertificateSpec> {
    const PATH: &str = "certificate";
    let mut fields = Fields::of(node, key.place, PATH, findings)?;
    let chain = fields.need("chain", "fullchain.pem", findings);
    let example = "such as certbot's fullchain.pem";
    let chain_pem = chain.and_then(|n| certificate_file(n, "certificate.chain", example, outside, findings));
    let given = fields.need("key", "secret:mail/certificate-key", findings);
    let given = given.and_then(|n| Some((n, non_empty_text(n, "certificate.key", findings)?)));
    fields.finish(&["chain", "key"], findings);
    let (chain_pem, (key_node, given)) = (chain_pem?, given?);
    if given.starts_with("secret:") {
        let name = secret_name(given, key_node.place, findings)?;
        return Some(CertificateSpec { chain_pem, key: name, key_file: None });
    }
    if given.contains("-----BEGIN") {
        findings.conceal(key_node.place);
        findings
            .error(key_node.place, "the private key must not be in the file")
            .help("name the file that contains it, or seal it and write `secret:NAME`");
        return None;
    }
    // Another chain gets another secret, so that chain and key change together.
    let hash = blake3::hash(chain_pem.as_bytes()).to_hex();
    let name = SecretName(format!("{CERTIFICATE_KEYS}{}", &hash[..16]));
    Some(CertificateSpec { chain_pem, key: name, key_file: Some(given.to_string()) })
}

/// The certificates in the PEM file that a value names.
fn certificate_file(
    node: &Node,
    path: &str,
    example: &str,
    outside: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<String> {
    let file = non_empty_text(node, path, findings)?;
    let text = match (outside.files)(file) {
        Ok(text) => text,
        Err(e) => {
            findings.error(node.place, e);
            return None;
        }
    };
    if !text.contains("-----BEGIN CERTIFICATE-----") {
        findings
            .error(node.place, format!("`{file}` contains no certificate"))
            .help(format!("name a PEM file, {example}"));
        return None;
    }
    // The file may contain more than certificates, perhaps the private key: that must not get into the home's state.
    Some(certificates_of(&text))
}

/// Only the certificates of a PEM file.
fn certificates_of(text: &str) -> String {
    let (mut kept, mut inside) = (String::new(), false);
    for line in text.lines().map(str::trim_end) {
        inside |= line == "-----BEGIN CERTIFICATE-----";
        if inside {
            kept.push_str(line);
            kept.push('\n');
        }
        inside &= line != "-----END CERTIFICATE-----";
    }
    kept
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

/// A domain as it is used; `None` if the text is not a valid domain.
pub fn mail_domain(given: &str) -> Option<String> {
    let given = given.trim().trim_end_matches('.').to_ascii_lowercase();
    let label_good = |l: &str| {
        (1..=63).contains(&l.len())
            && !l.starts_with('-')
            && !l.ends_with('-')
            && l.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let sound = given.len() <= 253 && given.contains('.') && given.split('.').all(label_good);
    sound.then_some(given)
}

fn accounts(node: &Node, path: &str, findings: &mut Findings) -> BTreeMap<String, MailAccountSpec> {
    let mut read = BTreeMap::new();
    // Who already has which local part, and where that is written.
    let mut taken: BTreeMap<String, (String, Place)> = BTreeMap::new();
    let Some(mut all) = Fields::of(node, node.place, path, findings) else { return read };
    let entries = all.take_all();
    for (key, _) in &entries {
        taken.insert(key.text.clone(), (format!("the account {}", key.text), key.place));
    }
    for (key, value) in entries {
        let path = format!("{path}.{}", key.text);
        local_part(&key.text, key.place, findings);
        let Some(mut fields) = Fields::of(value, key.place, &path, findings) else { continue };
        let suggest = format!("mail/{}", key.text);
        let password = fields
            .need("password", &format!("secret:{suggest}"), findings)
            .and_then(|n| password(n, &fields.at("password"), &suggest, findings));
        let mut aliases = BTreeSet::new();
        if let Some(node) = fields.take("aliases") {
            for item in items(node, &fields.at("aliases"), findings) {
                let Some(alias) = text(item, &fields.at("aliases"), findings) else { continue };
                if !local_part(alias, item.place, findings) {
                    continue;
                }
                if let Some((owner, place)) = taken.get(alias) {
                    findings
                        .error(item.place, format!("`{path}`: the alias `{alias}` is taken by {owner}"))
                        .also(*place, format!("{owner} here"))
                        .help("an address can belong to only one account");
                    continue;
                }
                taken.insert(alias.to_string(), (format!("an alias of {}", key.text), item.place));
                aliases.insert(alias.to_string());
            }
        }
        fields.finish(&["password", "aliases"], findings);
        if let Some(password) = password {
            read.insert(key.text.clone(), MailAccountSpec { password, aliases });
        }
    }
    read
}

/// Whether a mail account can have this name, the part of its address before the `@`.
pub fn is_account_name(given: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_');
    (1..=64).contains(&given.len())
        && given.chars().all(good)
        && given.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !given.ends_with('.')
        && !given.contains("..")
}

fn local_part(given: &str, place: Place, findings: &mut Findings) -> bool {
    let sound = is_account_name(given);
    if !sound {
        let help = match given.split_once('@') {
            Some((local, _)) => format!("write only the part before the @: `{local}`"),
            None => "use a-z, 0-9, `.`, `-` and `_`".to_string(),
        };
        findings.error(place, format!("`{given}` is not a valid account name")).help(help);
    }
    if given == PROBE_ACCOUNT {
        findings
            .error(place, format!("`{given}` is reserved for the home's own probe"))
            .help("choose another name");
        return false;
    }
    sound
}

fn yacy(mut fields: Fields<'_>, findings: &mut Findings) -> Option<YacySpec> {
    const NETWORKS: &[&str] = &["freeworld", "webportal", "intranet"];
    let network = fields.take("network").map_or(Some("freeworld".to_string()), |n| {
        let given = text(n, &fields.at("network"), findings)?;
        if !NETWORKS.contains(&given) {
            choice(n, &fields.at("network"), given, NETWORKS, findings);
            return None;
        }
        Some(given.to_string())
    });
    let heap_mib = fields.take("heap").map_or(Some(YACY_HEAP_MIB), |n| {
        size(n, &fields.at("heap"), 256 << 20..=256 << 30, findings).map(|bytes| bytes >> 20)
    });
    let password = fields
        .take("password")
        .map_or(Some(None), |n| password(n, &fields.at("password"), "search", findings).map(Some));
    fields.finish(&["network", "heap", "password"], findings);
    Some(YacySpec { network: network?, heap_mib: heap_mib?, password: password? })
}

fn web(mut fields: Fields<'_>, outside: &SpecInputs<'_>, findings: &mut Findings) -> WebSpec {
    let mut setting = |key: &str, what: &str, example: &str, is_valid: fn(&str) -> bool| {
        let node = fields.take(key)?;
        let given = non_empty_text(node, &fields.at(key), findings)?.trim();
        // Caddy would replace what stands in braces.
        if !is_valid(given) || !given.chars().all(|c| c.is_ascii_graphic() && !"{}".contains(c)) {
            findings
                .error(node.place, format!("`{}`: `{given}` is not {what}", fields.at(key)))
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
        let path = fields.at("acme_root");
        if acme.is_none() {
            findings
                .error(node.place, format!("`{path}` needs `acme:`"))
                .help("it is the root for the connection to that directory; Let's Encrypt needs none");
        }
        certificate_file(node, &path, "such as the authority's root.crt", outside, findings)
    });
    fields.finish(&["email", "acme", "acme_root"], findings);
    WebSpec { email, acme, acme_root_pem, home_names: BTreeSet::new(), open_names: BTreeSet::new() }
}

fn vault(mut fields: Fields<'_>, findings: &mut Findings) -> Option<VaultSpec> {
    let lend = fields.need("lend", "50g", findings);
    let lend_bytes = lend.and_then(|n| size(n, &fields.at("lend"), LEND_BYTES, findings));
    let addresses = match fields.take("addresses") {
        Some(node) => addresses(node, &fields.at("addresses"), findings),
        None => Some(Vec::new()),
    };
    let mut friends = BTreeMap::new();
    if let Some((key, node)) = fields.take_entry("friends")
        && let Some(mut all) = Fields::of(node, key.place, &fields.at("friends"), findings)
    {
        for (key, node) in all.take_all() {
            let path = all.at(&key.text);
            let friend = name_of::<HomeName>(&key.text, key.place, findings);
            let terms = terms(key, node, &path, findings);
            if let (Some(friend), Some(terms)) = (friend, terms) {
                friends.insert(friend, terms);
            }
        }
    }
    fields.finish(&["addresses", "lend", "friends"], findings);
    Some(VaultSpec { addresses: addresses?, lend_bytes: lend_bytes?, friends })
}

fn addresses(node: &Node, path: &str, findings: &mut Findings) -> Option<Vec<String>> {
    let mut read = Vec::new();
    for item in items(node, path, findings) {
        let given = non_empty_text(item, path, findings)?.trim();
        let host = match given.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok_and(|port| port > 0) => Some(host),
            Some((host, _)) => Some(given).filter(|_| host.contains(':')),
            None => Some(given),
        };
        let plain = |c: char| c.is_ascii_alphanumeric() || "-._:[]%".contains(c);
        if given.len() > ADDRESS_MAX || !host.is_some_and(|host| !host.is_empty() && host.chars().all(plain))
        {
            findings
                .error(item.place, format!("`{path}`: `{given}` is not an address"))
                .help("write a host, or host and port, as in `maison.example.org:7746`");
            return None;
        }
        read.push(given.to_string());
    }
    if read.len() > ADDRESSES_MAX {
        findings.error(node.place, format!("`{path}` names more than {ADDRESSES_MAX} addresses"));
        return None;
    }
    Some(read)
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
            (None, super::backup::limits_by_hours(node, &fields.at("up"), findings))
        }
        up => (up.map(|node| size(node, &fields.at("up"), RATE_BYTES_S, findings)), Vec::new()),
    };
    let hours = match fields.take("hours") {
        Some(node) => super::backup::windows(node, &fields.at("hours"), findings),
        None => Vec::new(),
    };
    fields.finish(&["lend", "up", "down", "hours"], findings);
    let given = |read: Option<Option<u64>>| match read {
        None => Some(None),
        Some(read) => read.map(Some),
    };
    Some(VaultTermsSpec {
        lend_bytes: given(lend_bytes)?,
        up_bytes_s: given(up_bytes_s)?,
        up_by_hours,
        down_bytes_s: given(down_bytes_s)?,
        hours,
    })
}

//! One `web:` of a service or an app: its names, and the port that each leads to.

use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, bounded_integer, non_empty_text, report_invalid_choice};
use super::yaml_tree::{Node, Value};
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_model::spec::{
    LAN_DOMAINS, PartName, PartNetwork, PartSpec, ServiceSpec, WebSite, mail_domain,
};

/// The usual ports of SSH, mail, DNS, directories, shares, brokers, databases, caches, search engines and torrents.
const NON_HTTP_PORTS: [u16; 35] = [
    21, 22, 25, 53, 110, 139, 143, 389, 445, 465, 587, 636, 993, 995, 1433, 1883, 2222, 3306, 4222, 5432,
    5672, 6379, 6432, 6881, 7687, 7700, 8883, 9042, 9092, 9200, 9300, 11211, 22000, 27017, 51413,
];

const USUAL_TLS_PORTS: [u16; 3] = [443, 8443, 9443];

/// The longest name or path of a site. It is limited because the web server names files after a site.
const NAME_MAX: usize = 200;

/// A site as it is written.
pub(super) struct SiteDraft {
    pub name: String,
    /// The path, without a final slash.
    pub path: String,
    strip_path: bool,
    pub place: Place,
    /// Whether the site has `authority: home`.
    pub is_signed_at_home: bool,
    pub internet: Option<bool>,
    part: Option<PartName>,
    port: Option<u16>,
    tls: Option<bool>,
}

/// Reads a name, a mapping, or a list of those.
pub(super) fn read(node: &Node, path: &str, findings: &mut Findings) -> Vec<SiteDraft> {
    let all = match &node.value {
        Value::List(items) => items.as_slice(),
        Value::Null => &[],
        _ => std::slice::from_ref(node),
    };
    all.iter().filter_map(|item| site(item, path, findings)).collect()
}

fn site(node: &Node, path: &str, findings: &mut Findings) -> Option<SiteDraft> {
    let problems_before = findings.problems.len();
    let (mut fields, name) = match &node.value {
        Value::Map(_) => {
            let mut fields = Fields::of(node, node.place, path, findings)?;
            let name = fields.require("name", "cloud.example.org", findings);
            (fields, name)
        }
        _ => (Fields::empty(node.place, path), Some(node)),
    };

    let prefix = fields.read("path", url_path, findings).unwrap_or_default();
    let strip_path = fields.read("strip_path", boolean, findings) == Some(true);
    if strip_path && prefix.is_empty() && findings.problems.len() == problems_before {
        findings
            .error(node.place, format!("`{path}.strip_path` needs a `path`"))
            .help("add one, as in `path: /api`");
    }

    let part = fields.read("part", non_empty_text, findings);
    let port = fields.read_within("port", bounded_integer, 1..=u16::MAX, findings);
    let tls = fields.read("tls", boolean, findings);
    let internet = fields.read("internet", boolean, findings);

    let authority = fields.take("authority");
    if let Some(node) = authority
        && let Some(given) = non_empty_text(node, &fields.path_of("authority"), findings)
        && given != "home"
    {
        report_invalid_choice(node, &fields.path_of("authority"), given, &["home"], findings);
    }
    fields.finish(&["name", "path", "strip_path", "part", "port", "tls", "authority", "internet"], findings);

    let place = name?.place;
    let given = non_empty_text(name?, path, findings)?.trim();
    let Some(name) = host_name(given) else {
        findings.error(place, format!("`{path}`: `{given}` is not a host name")).help(host_name_hint(given));
        return None;
    };

    let part = part.map(str::to_string);
    let is_signed_at_home = authority.is_some();
    (findings.problems.len() == problems_before).then_some(SiteDraft {
        name,
        path: prefix,
        strip_path,
        place,
        is_signed_at_home,
        internet,
        part,
        port,
        tls,
    })
}

fn url_path(node: &Node, key: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, key, findings)?;
    let path = site_path(given);
    if path.is_none() {
        findings.error(node.place, format!("`{key}`: `{given}` is not a path")).help(format!(
            "write up to {NAME_MAX} letters, digits and `/-._~`, as in `/api/v1`; it includes everything below it"
        ));
    }
    path.map(str::to_owned)
}

/// Returns a path without its final slash, or `None` if the web server would take a character of it for a pattern.
pub(super) fn site_path(given: &str) -> Option<&str> {
    let path = given.strip_suffix('/').unwrap_or(given);
    let is_plain = |step: &str| {
        !matches!(step, "" | "." | "..")
            && step.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~".contains(&b))
    };
    (given.starts_with('/') && path.len() <= NAME_MAX && path.split('/').skip(1).all(is_plain))
        .then_some(path)
}

/// Normalises a host name. Returns `None` if the text is no host name, or if no authority signs it.
pub fn host_name(given: &str) -> Option<String> {
    let name = given.strip_suffix('.').unwrap_or(given).to_ascii_lowercase();
    let last = name.rsplit('.').next().unwrap_or_default();
    // With a domain behind it, a name without a dot is checked as any other.
    let is_valid = mail_domain(&format!("{name}.lan")).is_some()
        && name.len() <= NAME_MAX
        && !last.bytes().all(|b| b.is_ascii_digit())
        && last != "localhost"
        && !LAN_DOMAINS.contains(&name.as_str());
    is_valid.then_some(name)
}

/// Says what to write instead of a text that is no host name.
fn host_name_hint(given: &str) -> String {
    let address = given.split_once("://").map_or(given, |(_, rest)| rest);
    let host = address.split(['/', ':', '?', '#']).next().unwrap_or_default();
    if given.parse::<IpAddr>().is_ok() || host.parse::<IpAddr>().is_ok() {
        "certificates are for names: write one as in `cloud.lan`, and let it lead to the home's address"
            .into()
    } else if given.contains('*') {
        "there are no certificates for wildcards: list the names, as in `[ a.example.org, b.example.org ]`"
            .into()
    } else if !given.is_ascii() {
        "write it in Punycode, as your registrar shows it: `bücher.example` is `xn--bcher-kva.example`".into()
    } else if let Some(name) = host_name(host) {
        format!("write only `{name}`; for a port of the container, `{{ name: {name}, port: 8080 }}`")
    } else {
        format!("write up to {NAME_MAX} of a-z, 0-9, `-` and `.`, as in `cloud.example.org` or `cloud.lan`")
    }
}

impl SiteDraft {
    /// Returns the site with its part and port, but without its inner port.
    pub fn resolve(&self, service: &ServiceSpec, path: &str, findings: &mut Findings) -> Option<WebSite> {
        match self.target(service) {
            Ok((part, port)) => {
                let tls = self.tls.unwrap_or(USUAL_TLS_PORTS.contains(&port));
                Some(WebSite {
                    name: self.name.clone(),
                    path: self.path.clone(),
                    strip_path: self.strip_path,
                    part: part.cloned(),
                    port,
                    tls,
                    inner_port: 0,
                })
            }
            Err((message, help)) => {
                findings.error(self.place, format!("`{path}`: {message}")).help(help);
                None
            }
        }
    }

    /// Finds the part and the port that serve the site. An error is a message and its hint.
    fn target<'s>(&self, service: &'s ServiceSpec) -> Result<(Option<&'s PartName>, u16), (String, String)> {
        let name = &self.name;
        let parts = self.parts(service)?;
        let mut known = BTreeSet::new();
        for &part in &parts {
            known.extend(tcp_ports(service, part).into_iter().map(|port| (part, port)));
        }

        let fits = |port: u16| match self.port {
            Some(given) => given == port,
            None => !NON_HTTP_PORTS.contains(&port),
        };
        let mut candidates: Vec<_> = known.into_iter().filter(|(_, port)| fits(*port)).collect();
        if let ([], [part], Some(port)) = (candidates.as_slice(), parts.as_slice(), self.port) {
            candidates.push((*part, port));
        }

        let line = |part: Option<&PartName>, port: &str| {
            let part = part.map_or_else(String::new, |part| format!("part: {part}, "));
            let path = if self.path.is_empty() { String::new() } else { format!("path: {}, ", self.path) };
            format!("`web: {{ name: {name}, {path}{part}port: {port} }}`")
        };
        let (part, port) = match candidates.as_slice() {
            [only] => *only,
            [(part, 80), (same, 443)] if part == same => {
                (*part, if self.tls == Some(true) { 443 } else { 80 })
            }
            [] => {
                let port = self.port.map_or_else(|| "PORT".to_string(), |port| port.to_string());
                let lines: Vec<String> = parts.iter().take(6).map(|part| line(*part, &port)).collect();
                let help = format!("name the port in the container: {}", lines.join(" or "));
                return Err((format!("no port is known at which {name} is served"), help));
            }
            several => {
                let lines: Vec<String> =
                    several.iter().take(6).map(|(part, port)| line(*part, &port.to_string())).collect();
                return Err((
                    format!("several ports may serve {name}"),
                    format!("write {}", lines.join(" or ")),
                ));
            }
        };

        if service.ports.iter().any(|p| p.target == port && p.proxy_protocol) {
            let help = "the web server sends none: name a port without `proxy_protocol`".to_string();
            return Err((format!("port {port} expects a PROXY header"), help));
        }
        Ok((part, port))
    }

    /// Returns the parts that may serve the site. For a service that is no app, that is a single `None`.
    fn parts<'s>(&self, service: &'s ServiceSpec) -> Result<Vec<Option<&'s PartName>>, (String, String)> {
        let Some(app) = &service.app else {
            return match self.part {
                Some(_) => Err(("only an app has parts".into(), "leave `part:` out".into())),
                None => Ok(vec![None]),
            };
        };

        let has_network = |name: &&PartName| {
            app.parts.get(app.network_owner(name)).is_some_and(|p| p.network != PartNetwork::Off)
        };
        let reachable: Vec<&PartName> = app.parts.keys().filter(has_network).collect();
        let is_meant = |name: &&PartName| self.part.as_ref().is_none_or(|given| given == *name);
        let meant: Vec<_> = reachable.iter().copied().filter(is_meant).map(Some).collect();

        if meant.is_empty() {
            let which = self.part.as_ref().map_or_else(String::new, |part| format!(" `{part}`"));
            let names: Vec<&str> = reachable.iter().map(|name| name.as_str()).collect();
            let help = if names.is_empty() {
                "leave `network_mode: none` out of its Compose file".to_string()
            } else {
                format!("write one of these: {}", names.join(", "))
            };
            return Err((format!("the app has no part{which} with a network"), help));
        }
        Ok(meant)
    }
}

/// The TCP ports in a container that its declaration names.
fn tcp_ports(service: &ServiceSpec, part: Option<&PartName>) -> Vec<u16> {
    match service.app.as_ref().zip(part).and_then(|(app, part)| app.parts.get(part)) {
        Some(part) => tcp_ports_of_part(part).collect(),
        None => service.ports.iter().map(|port| port.target).collect(),
    }
}

pub(super) fn tcp_ports_of_part(part: &PartSpec) -> impl Iterator<Item = u16> {
    let published = part.ports.iter().filter(|port| !port.udp).map(|port| port.target);
    published.chain(part.inner_ports.iter().copied())
}

//! `relay:`: one server that sends in the home's place, or a list of them.

use super::host_name;
use crate::certificate_file::certificate_file;
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, items, non_empty_text};
use crate::secret_reference::password;
use crate::service::SpecInputs;
use crate::yaml_tree::{Node, Value};
use std::collections::BTreeSet;
use thermidor_model::spec::{RelayLogin, RelaySpec, RelayUse, mail_domain, nearest};

const PORT_DEFAULT: u16 = 587;

/// The mechanisms of SPF that name another sender.
const SPF_MECHANISMS: [&str; 6] = ["include", "ip4", "ip6", "a", "mx", "exists"];

pub(super) fn read(
    fields: &mut Fields<'_>,
    own_domains: &[String],
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Vec<RelaySpec> {
    let path = fields.path_of("relay");
    let nodes: &[Node] = match fields.take("relay") {
        None => &[],
        Some(Node { value: Value::List(listed), .. }) => listed,
        Some(one) => std::slice::from_ref(one),
    };

    let mut relays: Vec<(RelaySpec, Place)> = Vec::new();
    for node in nodes {
        let Some(new) = relay(node, &path, own_domains, inputs, findings) else { continue };
        let clash = relays.iter().find_map(|(other, place)| Some((shared_use(other, &new)?, *place)));
        if let Some((what, first)) = clash {
            findings
                .error(node.place, format!("`{path}`: two relays are for {what}"))
                .also(first, "the other one here")
                .help("keep one of them, or give each its own domains, as in `for: [ outlook.com ]`");
        }
        relays.push((new, node.place));
    }
    relays.into_iter().map(|(relay, _)| relay).collect()
}

/// Describes the mail that both relays would send, if there is any. A relay for domains goes before the others.
fn shared_use(one: &RelaySpec, other: &RelaySpec) -> Option<String> {
    match (&one.used_for, &other.used_for) {
        (RelayUse::Domains(one), RelayUse::Domains(other)) => one.intersection(other).next().cloned(),
        (RelayUse::Domains(_), _) | (_, RelayUse::Domains(_)) => None,
        (RelayUse::All, RelayUse::All) => Some("all mail".into()),
        _ => Some("mail that is refused".into()),
    }
}

fn relay(
    node: &Node,
    path: &str,
    own_domains: &[String],
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) -> Option<RelaySpec> {
    let mut fields = Fields::of(node, node.place, path, findings)?;
    let address = fields.read_required("host", "smtp.example.net:587", address, findings);
    let login = login(&mut fields, findings);
    let used_for = match fields.take("for") {
        Some(node) => used_for(node, &fields.path_of("for"), own_domains, findings),
        None => Some(RelayUse::All),
    };
    let spf = fields.read("spf", spf, findings);
    let example = "such as the authority's root.crt";
    let root_pem = fields
        .take("root")
        .and_then(|n| certificate_file(n, &fields.path_of("root"), example, inputs, findings));
    fields.finish(&["host", "user", "password", "for", "spf", "root"], findings);

    let (host, port) = address?;
    Some(RelaySpec { host, port, login, used_for: used_for?, spf, root_pem })
}

/// The host and the port of a relay: a name or an IPv4 address, with or without `:PORT`.
pub fn relay_address(given: &str) -> Option<(String, u16)> {
    let (host, port) = match given.trim().split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
        None => (given.trim(), PORT_DEFAULT),
    };
    // A name in the LAN may have one label.
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    mail_domain(&format!("{host}.lan")).is_some().then_some((host, port))
}

fn address(node: &Node, path: &str, findings: &mut Findings) -> Option<(String, u16)> {
    let address = relay_address(non_empty_text(node, path, findings)?);
    if address.is_none() {
        // A URL may contain a password.
        if matches!(&node.value, Value::Text(given) if given.contains('@')) {
            findings.conceal(node.place);
        }
        findings
            .error(
                node.place,
                format!("`{path}` must be a host name or an IPv4 address, with or without a port"),
            )
            .help("write it as in `smtp.example.net:587`");
    }
    address
}

fn login(fields: &mut Fields<'_>, findings: &mut Findings) -> Option<RelayLogin> {
    let user = fields.take("user");
    let password_node = fields.take("password");
    let password =
        password_node.and_then(|n| password(n, &fields.path_of("password"), "mail/relay", findings));

    let path = &fields.path;
    let user_path = fields.path_of("user");
    match (user, password_node) {
        (Some(user), None) => {
            findings
                .error(user.place, format!("`{path}` has a user without a password"))
                .help("run `thermidor secret set mail/relay` and write `password: secret:mail/relay`");
        }
        (None, Some(password_node)) => {
            findings
                .error(password_node.place, format!("`{path}` has a password without a user"))
                .help("write `user:` with your login there");
        }
        _ => {}
    }

    let node = user?;
    let user = non_empty_text(node, &user_path, findings)?;
    // Postfix ends the user at the first colon.
    if !user.chars().all(|c| c.is_ascii_graphic() && c != ':') {
        findings
            .error(node.place, format!("`{user_path}` must be ASCII, without spaces and colons"))
            .help("write only the login; the password has its own key");
        return None;
    }
    Some(RelayLogin { user: user.to_string(), password: password? })
}

fn used_for(node: &Node, path: &str, own_domains: &[String], findings: &mut Findings) -> Option<RelayUse> {
    match &node.value {
        Value::Text(word) if word == "all" => return Some(RelayUse::All),
        Value::Text(word) if word == "refused" => return Some(RelayUse::Refused),
        Value::Text(word) if !word.contains('.') => {
            let message = format!("`{path}` must be all, refused or a list of domains, not `{word}`");
            findings.error(node.place, message).help(match nearest(word, ["all", "refused"]) {
                Some(near) => format!("did you mean `{near}`?"),
                None => "write it as in `for: [ outlook.com ]`".to_string(),
            });
            return None;
        }
        Value::List(listed) if listed.is_empty() => {
            findings.error(node.place, format!("`{path}` names no domain")).help("leave it out for all mail");
            return None;
        }
        _ => {}
    }

    let mut domains = BTreeSet::new();
    for item in items(node, path, findings) {
        let Some(domain) = host_name(item, path, findings) else { continue };
        if own_domains.contains(&domain) {
            findings
                .error(item.place, format!("`{path}` names {domain}, whose mail stays in this home"))
                .help("list the domains of recipients, such as `outlook.com`");
        }
        domains.insert(domain);
    }
    Some(RelayUse::Domains(domains))
}

fn spf(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?.trim();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
    let is_mechanism = given.split_once(':').is_some_and(|(mechanism, value)| {
        SPF_MECHANISMS.contains(&mechanism) && (1..=253).contains(&value.len()) && value.chars().all(is_plain)
    });

    if !is_mechanism {
        findings
            .error(node.place, format!("`{path}`: `{given}` is not one term of an SPF record"))
            .help("write it as in `include:spf.example.net`, without `v=spf1` and `~all`");
    }
    is_mechanism.then(|| given.to_string())
}

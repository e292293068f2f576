//! `notify:` and `silence:`

use super::diagnostics::Findings;
use super::fields::{Fields, boolean, bounded_integer, items, non_empty_text};
use super::secret_reference::password;
use super::yaml_tree::{Key, Node};
use std::collections::BTreeSet;
use thermidor_model::spec::{EnvValue, NotifySpec, NotifyUrl, Reminder, SmtpSpec};

pub(super) fn read(key: &Key, node: &Node, findings: &mut Findings) -> Option<NotifySpec> {
    let mut fields = Fields::of(node, key.place, "notify", findings)?;

    let ntfy = fields.take("ntfy");
    let webhook = fields.take("webhook");
    let heartbeat = fields.take("heartbeat");
    let has_url = ntfy.is_some() || webhook.is_some() || heartbeat.is_some();
    let ntfy = ntfy.and_then(|node| url_with_token("ntfy", node, findings));
    let webhook = webhook.and_then(|node| url_with_token("webhook", node, findings));
    let heartbeat = heartbeat.and_then(|node| url_with_token("heartbeat", node, findings));

    // Mail is optional beside a URL, but any of its keys makes `to` and `smtp` required.
    let mut to = fields.take("to");
    let from = fields.take("from");
    let mut smtp = fields.take("smtp");
    if !has_url || to.is_some() || from.is_some() || smtp.is_some() {
        to = to.or_else(|| fields.require("to", "[marie@elsewhere.example]", findings));
        smtp = smtp.or_else(|| fields.require("smtp", "{ host: smtp.elsewhere.example }", findings));
    }

    let to: Vec<String> = to.map_or_else(Vec::new, |n| {
        items(n, "notify.to", findings).iter().filter_map(|i| mailbox(i, "notify.to", findings)).collect()
    });
    let from = from.and_then(|n| mailbox(n, "notify.from", findings));
    let smtp = smtp.and_then(|n| smtp_server(n, findings));
    fields.finish(&["to", "from", "smtp", "ntfy", "webhook", "heartbeat"], findings);

    Some(NotifySpec { to, from, smtp, ntfy, webhook, heartbeat })
}

/// Reads a URL, or `{ url: …, token: secret:NAME }`.
fn url_with_token(name: &str, node: &Node, findings: &mut Findings) -> Option<NotifyUrl> {
    let path = format!("notify.{name}");
    let mut fields = Fields::of_or_short(node, node.place, &path, findings)?;
    let read = |node: &Node, _: &str, findings: &mut Findings| url(name, node, findings);
    let address = fields.read_required("url", "https://ntfy.example/topic", read, findings);
    let token = fields.take("token").and_then(|n| password(n, &format!("{path}.token"), name, findings));
    fields.finish(&["url", "token"], findings);
    Some(NotifyUrl { url: address?, token })
}

/// Reads a URL. No message repeats the URL, because its path is often a key.
fn url(name: &str, node: &Node, findings: &mut Findings) -> Option<EnvValue> {
    let path = format!("notify.{name}");
    let given = non_empty_text(node, &path, findings)?.trim();
    if given.starts_with("secret:") {
        return password(node, &path, name, findings).map(EnvValue::Secret);
    }

    let rest = given.strip_prefix("http://").or_else(|| given.strip_prefix("https://"));
    let parts = rest.map(|rest| rest.split_once('/').unwrap_or((rest, "")));
    let error = match parts.filter(|(host, _)| !host.is_empty() && !given.contains(char::is_whitespace)) {
        None => "must be an http or https address",
        Some((_, "")) if name == "ntfy" => "names no topic",
        Some(_) => return Some(EnvValue::Plain(given.to_owned())),
    };

    findings.conceal(node.place);
    let example = if name == "ntfy" { "https://ntfy.sh/TOPIC" } else { "https://example.org/PATH" };
    findings
        .error(node.place, format!("`{path}` {error}"))
        .help(format!("write `{example}`, or `secret:NAME`"));
    None
}

pub(super) fn silence(node: &Node, findings: &mut Findings) -> BTreeSet<Reminder> {
    let mut silenced = BTreeSet::new();
    for item in items(node, "silence", findings).iter() {
        let Some(given) = non_empty_text(item, "silence", findings) else { continue };
        match Reminder::ALL.into_iter().find(|known| known.as_str() == given) {
            Some(known) => {
                silenced.insert(known);
            }
            None => {
                findings
                    .error(item.place, format!("`silence`: there is no reminder `{given}`"))
                    .help(format!("write some of {}", Reminder::ALL.map(Reminder::as_str).join(", ")));
            }
        }
    }
    silenced
}

fn mailbox(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?.trim();
    let is_valid = given.split_once('@').is_some_and(|(local, host)| {
        !local.is_empty() && !host.is_empty() && !host.contains('@') && !given.contains(char::is_whitespace)
    });
    if !is_valid {
        findings
            .error(node.place, format!("`{path}`: `{given}` is not a mail address"))
            .help("write it as in `marie@elsewhere.example`");
        return None;
    }
    Some(given.to_string())
}

fn smtp_server(node: &Node, findings: &mut Findings) -> Option<SmtpSpec> {
    let mut fields = Fields::of(node, node.place, "notify.smtp", findings)?;
    let host = fields.read_required("host", "smtp.elsewhere.example", non_empty_text, findings);
    let port = match fields.take("port") {
        Some(node) => bounded_integer(node, "notify.smtp.port", 1..=u16::MAX, findings),
        None => Some(465),
    };
    let tls = match fields.take("tls") {
        Some(node) => boolean(node, "notify.smtp.tls", findings),
        None => Some(true),
    };

    let user = fields.take_entry("user");
    let secret = fields.take_entry("password");
    match (user, secret) {
        (Some((key, _)), None) => {
            findings
                .error(key.place, "`notify.smtp` has a user without a password")
                .help("run `thermidor secret set notify` and write `password: secret:notify`");
        }
        (None, Some((key, _))) => {
            findings
                .error(key.place, "`notify.smtp` has a password without a user")
                .help("write `user: NAME`");
        }
        _ => {}
    }

    let user = user.and_then(|(_, n)| non_empty_text(n, "notify.smtp.user", findings)).map(str::to_string);
    let password = secret.and_then(|(_, n)| password(n, "notify.smtp.password", "notify", findings));
    fields.finish(&["host", "port", "tls", "user", "password"], findings);

    Some(SmtpSpec { host: host?.to_string(), port: port?, tls: tls?, user, password })
}

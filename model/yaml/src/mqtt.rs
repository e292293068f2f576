//! `mqtt:`, the home's broker, and the names of topics.

use super::diagnostics::Findings;
use super::fields::{Fields, boolean, bounded_integer, non_empty_text, text};
use super::secret_reference::password;
use super::yaml_tree::{Key, Node};
use std::net::IpAddr;
use thermidor_model::spec::MqttSpec;

/// The prefix under which Home Assistant looks for devices by default.
const DISCOVERY_PREFIX: &str = "homeassistant";

/// The longest topic, in bytes.
const TOPIC_MAX_BYTES: usize = 1024;

pub(super) fn read(key: &Key, node: &Node, findings: &mut Findings) -> Option<MqttSpec> {
    let mut fields = Fields::of_or_short(node, key.place, "mqtt", findings)?;
    let host = fields.read_required("host", "broker.lan", host, findings);
    let tls = fields.take("tls").and_then(|n| boolean(n, "mqtt.tls", findings)).unwrap_or(false);
    let port = fields.take("port").and_then(|n| bounded_integer(n, "mqtt.port", 1..=u16::MAX, findings));

    if fields.place_of("user").is_none()
        && let Some(place) = fields.place_of("password")
    {
        findings.error(place, "`mqtt` has a password without a user").help("write `user: NAME`");
    }
    let user = fields.take("user").and_then(|n| non_empty_text(n, "mqtt.user", findings)).map(str::to_string);
    let password = fields.take("password").and_then(|n| password(n, "mqtt.password", "mqtt", findings));

    let home_assistant_node = fields.take("home_assistant");
    let home_assistant = home_assistant_node.and_then(|n| discovery_prefix(n, findings));
    let declines_home_assistant = home_assistant_node.is_some() && home_assistant.is_none();
    fields.finish(&["host", "port", "tls", "user", "password", "home_assistant"], findings);

    let port = port.unwrap_or(if tls { 8883 } else { 1883 });
    Some(MqttSpec { host: host?, port, tls, user, password, home_assistant, declines_home_assistant })
}

fn host(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?.trim();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if given.chars().all(is_plain) || given.parse::<IpAddr>().is_ok() {
        return Some(given.to_string());
    }

    // A URL may have a password in it.
    if given.contains('@') {
        findings.conceal(node.place);
    }
    findings
        .error(node.place, format!("`{path}` must be only a host name or an address"))
        .help("write `mqtt: { host: broker.lan, port: 1883 }`; `tls`, `user` and `password` are keys too");
    None
}

/// Reads `home_assistant:`. Returns `None` if it is off or invalid.
fn discovery_prefix(node: &Node, findings: &mut Findings) -> Option<String> {
    const PATH: &str = "mqtt.home_assistant";
    match text(node, PATH, findings)?.to_ascii_lowercase().as_str() {
        "true" => Some(DISCOVERY_PREFIX.to_string()),
        "false" => None,
        // Whoever writes these does not mean a prefix.
        given
            if ["on", "off", "yes", "no"].contains(&given)
                || given.starts_with('/')
                || given.ends_with('/') =>
        {
            findings
                .error(node.place, format!("`{PATH}` must be true, false or a prefix, not `{given}`"))
                .help(format!("a prefix is written as in `{DISCOVERY_PREFIX}`"));
            None
        }
        _ => topic(node, PATH, findings),
    }
}

/// Reads the name of a single topic, which has no wildcards.
pub(super) fn topic(node: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let given = non_empty_text(node, path, findings)?;
    if given.contains(char::is_control) || given.len() > TOPIC_MAX_BYTES {
        findings
            .error(node.place, format!("`{path}` must be a single line of at most {TOPIC_MAX_BYTES} bytes"));
        return None;
    }

    if given.contains(['+', '#']) {
        findings
            .error(node.place, format!("`{path}`: `{given}` has a wildcard"))
            .help("name one topic, without `+` and `#`");
        return None;
    }
    Some(given.to_string())
}

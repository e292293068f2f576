//! `ports:` in Compose's short and long form, TCP only.

use super::compose::AS_APP;
use super::compose_syntax::{WrittenPort, port_line};
use super::diagnostics::{Findings, Place};
use super::fields::{Fields, boolean, items};
use super::yaml_tree::Node;
use thermidor_model::spec::PortSpec;

const OPEN_TO_LAN: &str = "a service's ports are open to the whole LAN: leave this one out";

/// Reads a service's `ports:`. The recipe's own ports define which of them get a PROXY header.
pub(super) fn read(
    node: &Node,
    service: &str,
    recipe_ports: &[PortSpec],
    findings: &mut Findings,
) -> Vec<(PortSpec, Place)> {
    let path = format!("{service}.ports");
    let mut ports = Vec::new();
    for item in items(node, &path, findings) {
        let mut proxy_protocol = false;
        let take_own_keys = |fields: &mut Fields<'_>, findings: &mut Findings| {
            proxy_protocol = fields.read("proxy_protocol", boolean, findings).unwrap_or(false);
            take_unused(fields, findings);
        };
        let line =
            port_line(item, &path, "target published protocol proxy_protocol", take_own_keys, findings);
        if let Some((published, target)) = line.and_then(|line| one_port(&line, item.place, &path, findings))
        {
            proxy_protocol |= recipe_ports.iter().any(|k| k.target == target && k.proxy_protocol);
            ports.push((PortSpec { published, target, proxy_protocol }, item.place));
        }
    }
    ports
}

/// Returns the published port and the container's port. Refuses a line that uses what only an app can have.
fn one_port(line: &str, place: Place, path: &str, findings: &mut Findings) -> Option<(u16, u16)> {
    let mut refuse = |what: String, help: String| {
        findings.error(place, format!("`{path}`: {what}")).help(help);
        None
    };
    let write_hint =
        |published: u16, target: u16| format!("write `\"{published}:{target}\"`, published:container");

    let port = match WrittenPort::parse(line) {
        Ok(port) => port,
        Err(error) => return refuse(format!("`{line}` is not a port: {error}"), write_hint(8080, 80)),
    };
    let published = port.published.as_ref().map(|ports| *ports.start());
    let target = *port.targets.start();

    if port.udp {
        return refuse("udp is refused".into(), format!("a service publishes only TCP; for UDP {AS_APP}"));
    }
    if let Some(host) = port.host {
        let help = match host {
            "0.0.0.0" | "[::]" => format!(
                "ports are published on every address: {}",
                write_hint(published.unwrap_or(target), target)
            ),
            _ => format!("{OPEN_TO_LAN}, or {AS_APP}"),
        };
        return refuse(format!("`{line}` binds to {host}"), help);
    }
    if port.targets.len() > 1 || port.published.is_some_and(|ports| ports.len() > 1) {
        return refuse(
            format!("`{line}` is a range"),
            format!("write each port on its own line, or {AS_APP}"),
        );
    }

    match published {
        Some(published) => Some((published, target)),
        None => refuse(format!("`{line}` has no published port"), write_hint(target, target)),
    }
}

/// Takes the keys of Compose's long form that a service can't use: `host_ip` is refused, and the others are ignored.
fn take_unused(fields: &mut Fields<'_>, findings: &mut Findings) {
    if let Some((key, _)) = fields.take_entry("host_ip") {
        findings
            .error(key.place, format!("`{}`: `host_ip` is refused", fields.path))
            .help(format!("{OPEN_TO_LAN}, or {AS_APP}"));
    }

    let reason = "every port is published on the home's address";
    fields.ignore(&["mode", "name", "app_protocol"], reason, findings);
}

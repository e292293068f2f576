//! Reads a part's `ports:` and `expose:`, as its Compose file has them.

use super::project::ComposeProject;
use super::values::{ignore_keys, placed_strings, warn_no_effect};
use crate::compose_syntax::{PortError, WrittenPort, port_line};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use std::net::{IpAddr, Ipv4Addr};

/// One port as a Compose file publishes it.
#[derive(Clone, Copy)]
pub(super) struct FilePort {
    /// `None` if Docker would choose the number.
    pub published: Option<u16>,
    pub target: u16,
    pub udp: bool,
    /// `None` if the port is bound to all addresses of the machine.
    pub ip: Option<IpAddr>,
    pub place: Place,
}

/// Reads `ports:`. A range yields one item for each of its ports.
pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<FilePort> {
    let path = fields.path_of("ports");
    let mut ports = Vec::new();
    for item in fields.take_items("ports", findings) {
        let Some(line) = port_line(item, &path, "target published host_ip protocol", take_unused, findings)
        else {
            continue;
        };
        match ports_of_line(&line, item.place) {
            Ok(range) if project.spend(range.len(), item.place, findings).is_none() => return Vec::new(),
            Ok(range) => ports.extend(range),
            Err(error) => {
                findings
                    .error(item.place, format!("`{path}`: `{line}` is not a port: {error}"))
                    .help("write `\"8080:80\"`, published:container, and `/udp` after it for UDP");
            }
        }
    }
    ports
}

fn take_unused(fields: &mut Fields<'_>, findings: &mut Findings) {
    ignore_keys(fields, "mode", "ports are published on the home's address", findings);
    // These keys only describe the port.
    fields.take("name");
    fields.take("app_protocol");
}

fn ports_of_line(
    line: &str,
    place: Place,
) -> Result<impl ExactSizeIterator<Item = FilePort> + use<>, PortError> {
    let WrittenPort { host, published, targets, udp } = WrittenPort::parse(line)?;
    let ip = match host.unwrap_or_default().trim_matches(['[', ']']) {
        "" => None,
        "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        given => Some(given.parse::<IpAddr>().map_err(|_| PortError::Host)?),
    };
    let ip = ip.filter(|ip| !ip.is_unspecified());

    // A range may be published for a single target: Docker then takes the first free port of the range.
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err(PortError::Ranges);
    }

    let first = *targets.start();
    let file_port = move |target: u16| {
        let published = published.as_ref().map(|published| published.start() + (target - first));
        FilePort { published, target, udp, ip, place }
    };
    Ok(targets.map(file_port))
}

/// The TCP ports of `expose:`.
pub(super) fn exposed(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<u16> {
    let mut ports = Vec::new();
    for (line, place) in placed_strings(fields, "expose", findings) {
        match ports_of_line(&line, place) {
            Ok(range) if project.spend(range.len(), place, findings).is_none() => return Vec::new(),
            Ok(range) => ports.extend(range.filter(|port| !port.udp).map(|port| port.target)),
            Err(error) => warn_no_effect(place, &format!("expose: {line}"), &error.to_string(), findings),
        }
    }
    ports
}

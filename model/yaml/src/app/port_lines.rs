//! `ports:` and `expose:` of a part, as its Compose file has them.

use super::project::ComposeProject;
use super::values::{no_effect, pass_over, placed_words};
use crate::compose_syntax::{PortError, WrittenPort, port_line};
use crate::diagnostics::{Findings, Place};
use crate::fields::Fields;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Clone, Copy)]
pub(super) struct FilePort {
    /// `None`: Docker would choose one.
    pub published: Option<u16>,
    pub target: u16,
    pub udp: bool,
    /// `None`: all addresses of the machine.
    pub ip: Option<IpAddr>,
    pub place: Place,
}

/// Each port of a range by itself.
pub(super) fn read(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<FilePort> {
    let path = fields.at("ports");
    let mut ports = Vec::new();
    for item in fields.take_items("ports", findings) {
        let Some(line) = port_line(item, &path, "target published host_ip protocol", take_unused, findings)
        else {
            continue;
        };
        match of_line(&line, item.place) {
            Ok(more) if project.spend(more.len(), item.place, findings).is_none() => return Vec::new(),
            Ok(more) => ports.extend(more),
            Err(why) => {
                findings
                    .error(item.place, format!("`{path}`: `{line}` is not a port: {why}"))
                    .help("write `\"8080:80\"`, published:container, and `/udp` after it for UDP");
            }
        }
    }
    ports
}

fn take_unused(fields: &mut Fields<'_>, findings: &mut Findings) {
    pass_over(fields, "mode", "ports are published on the home's address", findings);
    // These only describe it.
    fields.take("name");
    fields.take("app_protocol");
}

fn of_line(line: &str, place: Place) -> Result<impl ExactSizeIterator<Item = FilePort> + use<>, PortError> {
    let WrittenPort { host, published, targets, udp } = WrittenPort::parse(line)?;
    let ip = match host.unwrap_or_default().trim_matches(['[', ']']) {
        "" => None,
        "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        given => Some(given.parse::<IpAddr>().map_err(|_| PortError::Host)?),
    };
    let ip = ip.filter(|ip| !ip.is_unspecified());
    // For one port in the container Docker takes the first free one of a range.
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err(PortError::Ranges);
    }
    let first = *targets.start();
    let one = move |target: u16| {
        let published = published.as_ref().map(|published| published.start() + (target - first));
        FilePort { published, target, udp, ip, place }
    };
    Ok(targets.map(one))
}

/// The TCP ports of `expose:`.
pub(super) fn exposed(
    fields: &mut Fields<'_>,
    project: &ComposeProject<'_>,
    findings: &mut Findings,
) -> Vec<u16> {
    let mut ports = Vec::new();
    for (line, place) in placed_words(fields, "expose", findings) {
        match of_line(&line, place) {
            Ok(more) if project.spend(more.len(), place, findings).is_none() => return Vec::new(),
            Ok(more) => ports.extend(more.filter(|port| !port.udp).map(|port| port.target)),
            Err(why) => no_effect(place, &format!("expose: {line}"), &why.to_string(), findings),
        }
    }
    ports
}

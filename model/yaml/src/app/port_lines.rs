//! `ports:` and `expose:` of a part, as its Compose file has them.

use super::project::ComposeProject;
use super::tree::as_text;
use super::values::{close, is_udp, needed_word, no_effect, pass_over, placed_words, port_range, word};
use crate::diagnostics::{Findings, Place};
use crate::fields::{Fields, items};
use crate::yaml_tree::Node;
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
    for item in fields.take("ports").map(|node| items(node, &path, findings)).unwrap_or_default() {
        let Some(line) = as_text(item).map(str::to_string).or_else(|| as_line(item, &path, findings)) else {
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

/// The short form of a long one.
fn as_line(item: &Node, path: &str, findings: &mut Findings) -> Option<String> {
    let mut fields = Fields::of(item, item.place, path, findings)?;
    let target = needed_word(&mut fields, "target", findings);
    let [ip, published, protocol] =
        ["host_ip", "published", "protocol"].map(|key| word(&mut fields, key, findings).unwrap_or_default());
    pass_over(&mut fields, "mode", "ports are published on the home's address", findings);
    // These only describe it.
    fields.take("name");
    fields.take("app_protocol");
    close(fields, "target published host_ip protocol", findings);
    let line = format!("{ip}:{published}:{}/{protocol}", target?.0);
    let line = if ip.is_empty() { line.trim_start_matches(':') } else { line.as_str() };
    Some(line.trim_end_matches('/').to_string())
}

fn of_line(
    line: &str,
    place: Place,
) -> Result<impl ExactSizeIterator<Item = FilePort> + use<>, &'static str> {
    let (numbers, protocol) = line.split_once('/').unwrap_or((line, "tcp"));
    let udp = is_udp(protocol).ok_or("only TCP and UDP are published")?;
    let mut pieces = numbers.rsplitn(3, ':').map(str::trim);
    let range = |given: &str| port_range(given).ok_or("a port is a number from 1 to 65535");
    let targets = range(pieces.next().unwrap_or_default())?;
    let published = pieces.next().filter(|given| !matches!(*given, "" | "0")).map(range).transpose()?;
    let ip = match pieces.next().unwrap_or_default().trim_matches(['[', ']']) {
        "" => None,
        "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        given => {
            Some(given.parse::<IpAddr>().map_err(|_| "before the ports stands an IP address, or nothing")?)
        }
    };
    let ip = ip.filter(|ip| !ip.is_unspecified());
    // For one port in the container Docker takes the first free one of a range.
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err("the two ranges differ in length");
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
            Err(why) => no_effect(place, &format!("expose: {line}"), why, findings),
        }
    }
    ports
}

//! Decides which ports of an app the home publishes: those that its files open to everybody, as home.yaml changes
//! them.

use super::entry::{AppEntry, PortChange};
use super::part::PartDraft;
use super::port_lines::FilePort;
use crate::diagnostics::{Findings, Place};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use thermidor_model::spec::{AppNetwork, AppPort, PartName, PartNetwork};

/// How many ports one app may publish. Every radiator has a socket for each.
const PORTS_MAX: usize = 1024;

/// The first number that is proposed for a port whose own number is taken.
const SPARE_PORT_FIRST: u16 = 8001;

/// The UDP ports of DHCP clients, for IPv4 and IPv6. A radiator that can't open them may lose its address.
const DHCP_CLIENT_PORTS: [u16; 2] = [68, 546];

const DHCP_NOTICE: &str = "not published, since the radiators renew their own addresses there: %; DHCP needs \
                            `network_mode: host`";
const ONE_ADDRESS_NOTICE: &str = "not published, since they are for one address of a machine: %; the app's `web:` shows one \
                              under a name";
const NO_NUMBER_NOTICE: &str = "not published, since the file gives them no port outside: %; the app's `ports: { PORT: \
                              PORT }` publishes one";
const HOST_NETWORK_NOTICE: &str =
    "the `ports:` of % have no effect: with `network_mode: host` it listens on its radiator's address";
const NO_NETWORK_NOTICE: &str = "the `ports:` of % are not published: it has no network that leads outside";

/// How the file publishes a port. A change in home.yaml applies to the first of these kinds that has its number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PortReach {
    Everybody,
    OneAddress,
    NoNumber,
}

/// The number by which home.yaml names the port.
fn number(port: &FilePort) -> u16 {
    port.published.unwrap_or(port.target)
}

fn reach(port: &FilePort, home_ip: Option<IpAddr>) -> PortReach {
    match port.published {
        None => PortReach::NoNumber,
        Some(_) if port.ip.is_none() || port.ip == home_ip => PortReach::Everybody,
        Some(_) => PortReach::OneAddress,
    }
}

/// Sets `ports` and `inner_ports` of all parts, adds the ports of 127.0.0.1 to `loopback`, and returns the published
/// ports.
pub(super) fn publish(
    drafts: &mut BTreeMap<PartName, PartDraft>,
    networks: &BTreeMap<String, AppNetwork>,
    entry: &AppEntry,
    home_ip: Option<IpAddr>,
    loopback: &mut Vec<(PartName, AppPort)>,
    findings: &mut Findings,
) -> Vec<(AppPort, Place)> {
    let changes = matched_changes(drafts, networks, entry, home_ip, findings);

    let written: Vec<FilePort> = drafts.values().flat_map(|draft| &draft.ports).copied().collect();
    let mut bound: Vec<FilePort> = Vec::new();
    let mut all: Vec<(AppPort, Place)> = Vec::new();
    for (name, draft) in drafts {
        let obstacle = obstacle(&draft.spec.network, networks);
        let mut reported = BTreeSet::new();
        let mut taken = BTreeSet::new();
        for port in &draft.ports {
            let kind = reach(port, home_ip);
            let change = changes.iter().find(|(change, changed_kind)| {
                *changed_kind == kind && change.applies_to(port.ip, number(port), port.udp)
            });
            let published = match (obstacle, change, kind) {
                (Some(sentence), ..) => {
                    findings.sum_up(port.place, sentence, name.as_str());
                    None
                }
                (None, Some((change, _)), _) => {
                    change.to.map(|first| (first + (number(port) - change.from.start()), change.place))
                }
                (None, None, PortReach::Everybody) => Some((number(port), port.place)),
                (None, None, PortReach::OneAddress)
                    if port.ip == Some(IpAddr::V4(Ipv4Addr::LOCALHOST))
                        && !port.udp
                        && loopback.len() < PORTS_MAX =>
                {
                    loopback.push((
                        name.clone(),
                        AppPort { published: number(port), target: port.target, udp: false },
                    ));
                    bound.push(*port);
                    None
                }
                (None, None, _) => {
                    let sentence =
                        if kind == PortReach::NoNumber { NO_NUMBER_NOTICE } else { ONE_ADDRESS_NOTICE };
                    if kind == PortReach::OneAddress {
                        bound.push(*port);
                    }
                    // One number stands for a whole range.
                    if reported.insert(port.place) {
                        findings.sum_up(port.place, sentence, format!("{} of {name}", number(port)));
                    }
                    None
                }
            };

            match published {
                Some((published, place)) if port.udp && DHCP_CLIENT_PORTS.contains(&published) => {
                    findings.sum_up(place, DHCP_NOTICE, format!("{published}/udp of {name}"));
                }
                Some((published, place)) => {
                    let port = AppPort { published, target: port.target, udp: port.udp };
                    if taken.insert(port) {
                        draft.spec.ports.push(port);
                        all.push((port, place));
                    }
                }
                None if port.udp => {}
                None => draft.spec.inner_ports.push(port.target),
            }
        }

        // `inner_ports` has each port once, and none that is published.
        let open = draft.spec.ports.iter().filter(|port| !port.udp);
        let mut known: BTreeSet<u16> = open.map(|port| port.target).collect();
        draft.spec.inner_ports.retain(|port| known.insert(*port));
    }

    if let Some((_, place)) = all.get(PORTS_MAX) {
        findings
            .error(*place, format!("{} publishes {} ports; at most {PORTS_MAX} are possible", entry.name, all.len()))
            .help("leave most of a range out with the app's `ports: { FIRST-LAST: none }`, or use `network_mode: host`");
        return Vec::new();
    }

    let taken: BTreeSet<u16> = all.iter().map(|(port, _)| port.published).collect();
    propose_publishing(bound, &written, taken, entry, findings);
    all
}

/// Pairs each change of the app's `ports:` with the kind of ports that it applies to, and reports the changes that
/// match no port. Changes that name an address come first.
fn matched_changes<'e>(
    drafts: &BTreeMap<PartName, PartDraft>,
    networks: &BTreeMap<String, AppNetwork>,
    entry: &'e AppEntry,
    home_ip: Option<IpAddr>,
    findings: &mut Findings,
) -> Vec<(&'e PortChange, PortReach)> {
    let mut changes = Vec::new();
    for change in &entry.ports {
        let usable = drafts.values().filter(|draft| obstacle(&draft.spec.network, networks).is_none());
        let named = usable
            .flat_map(|draft| &draft.ports)
            .filter(|port| change.applies_to(port.ip, number(port), port.udp));
        match named.map(|port| reach(port, home_ip)).min() {
            Some(kind) => changes.push((change, kind)),
            None => {
                let first = change.from.start();
                findings
                    .error(
                        change.place,
                        format!("{} has no port {first} that the home can publish", entry.name),
                    )
                    .help("name it by the number before the colon in the `ports:` of its Compose file");
            }
        }
    }

    changes.sort_by_key(|(change, _)| change.ip.is_none());
    changes
}

/// Proposes a line of home.yaml for the ports that are `bound` to one address, and so are not published.
fn propose_publishing(
    bound: Vec<FilePort>,
    written: &[FilePort],
    mut taken: BTreeSet<u16>,
    entry: &AppEntry,
    findings: &mut Findings,
) {
    let (local, outer): (Vec<FilePort>, Vec<FilePort>) =
        bound.into_iter().partition(|port| port.ip.is_some_and(|ip| ip.is_loopback()));
    for (ports, whose, is_needed) in [(outer, "another address", true), (local, "localhost", false)] {
        let Some(first) = ports.first() else { continue };
        if ports.len() > PORTS_MAX {
            continue;
        }

        let line = publishing_line(&ports, written, &mut taken);
        let message = format!(
            "{}: `{line}` would open the ports of {whose} to the LAN, at the home's address",
            entry.name
        );
        findings.propose(
            first.place,
            message,
            (is_needed && entry.ports.is_empty()).then_some(line + "  # opens them to the whole LAN"),
        );
    }
}

/// Returns the line of home.yaml that publishes `ports`, each at a number that is not `taken`. `written` are all ports
/// of the app.
fn publishing_line(ports: &[FilePort], written: &[FilePort], taken: &mut BTreeSet<u16>) -> String {
    let mut keys = BTreeSet::new();
    let mut changes = Vec::new();
    for range in ports.chunk_by(|a, b| a.place == b.place && number(a) < number(b)) {
        let ip = range[0].ip;
        let first = number(&range[0]);
        let last = number(&range[range.len() - 1]);
        let numbers = if first == last { first.to_string() } else { format!("{first}-{last}") };

        // The key includes the address if another address has one of these numbers too.
        let is_ambiguous = written
            .iter()
            .any(|other| other.ip != ip && other.published.is_some_and(|at| (first..=last).contains(&at)));
        let key = match ip {
            Some(ip) if is_ambiguous => format!("\"{ip}:{numbers}\""),
            _ => numbers,
        };

        let more = last - first;
        let mut starts = std::iter::once(first).chain(SPARE_PORT_FIRST..=u16::MAX - more);
        let free = starts.find(|start| taken.range(*start..=*start + more).next().is_none());
        if let Some(start) = free
            && keys.insert(key.clone())
        {
            taken.extend(start..=start + more);
            changes.push(format!("{key}: {start}"));
        }
    }
    format!("ports: {{ {} }}", changes.join(", "))
}

/// Returns the notice that says why no port of a part can be published, or `None` if its ports can be.
fn obstacle(network: &PartNetwork, networks: &BTreeMap<String, AppNetwork>) -> Option<&'static str> {
    let is_internal = |name: &String| networks.get(name).is_some_and(|network| network.internal);
    match network {
        PartNetwork::Host => Some(HOST_NETWORK_NOTICE),
        PartNetwork::Off => Some(NO_NETWORK_NOTICE),
        PartNetwork::Joined(joined) if joined.keys().all(is_internal) => Some(NO_NETWORK_NOTICE),
        PartNetwork::Joined(_) | PartNetwork::OfPart(_) => None,
    }
}

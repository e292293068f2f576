//! Which ports of an app the home publishes: those that its files open to everybody, as home.yaml changes them.

use super::entry::AppEntry;
use super::part::PartDraft;
use super::port_lines::FilePort;
use crate::diagnostics::{Findings, Place};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use thermidor_model::spec::{AppNetwork, AppPort, PartName, PartNetwork};

/// Most ports that one app publishes: every radiator has a socket for each.
const PORTS_MAX: usize = 1024;

/// The first number that is proposed for a port whose own is taken.
const SPARE_FIRST: u16 = 8001;

/// The UDP ports of DHCP clients, for IPv4 and IPv6. A radiator that can't open them may lose its address.
const DHCP_CLIENT: [u16; 2] = [68, 546];

const OF_RADIATORS: &str = "not published, since the radiators renew their own addresses there: %; DHCP needs \
                            `network_mode: host`";
const OF_ONE_ADDRESS: &str = "not published, since they are for one address of a machine: %; the app's `web:` shows one \
                              under a name";
const WITHOUT_NUMBER: &str = "not published, since the file gives them no port outside: %; the app's `ports: { PORT: \
                              PORT }` publishes one";
const OF_HOST: &str =
    "the `ports:` of % have no effect: with `network_mode: host` it listens on its radiator's address";
const CUT_OFF: &str = "the `ports:` of % are not published: it has no network that leads outside";

/// How the file publishes a port. A change in home.yaml means the first kind that has its number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PortReach {
    Everybody,
    OneAddress,
    NoNumber,
}

/// The number by which home.yaml names it.
fn number(port: &FilePort) -> u16 {
    port.published.unwrap_or(port.target)
}

/// Sets `ports` and `inner_ports` of all parts, adds those of 127.0.0.1 to `loopback`, and returns the published ones.
pub(super) fn publish(
    drafts: &mut BTreeMap<PartName, PartDraft>,
    networks: &BTreeMap<String, AppNetwork>,
    entry: &AppEntry,
    home_ip: Option<IpAddr>,
    loopback: &mut Vec<(PartName, AppPort)>,
    findings: &mut Findings,
) -> Vec<(AppPort, Place)> {
    let reach = |port: &FilePort| match port.published {
        None => PortReach::NoNumber,
        Some(_) if port.ip.is_none() || port.ip == home_ip => PortReach::Everybody,
        Some(_) => PortReach::OneAddress,
    };
    let mut changes = Vec::new();
    for change in &entry.ports {
        let usable = drafts.values().filter(|draft| obstacle(&draft.spec.network, networks).is_none());
        let named = usable
            .flat_map(|draft| &draft.ports)
            .filter(|port| change.names(port.ip, number(port), port.udp));
        match named.map(reach).min() {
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

    let written: Vec<FilePort> = drafts.values().flat_map(|draft| &draft.ports).copied().collect();
    let mut bound: Vec<FilePort> = Vec::new();
    let mut all: Vec<(AppPort, Place)> = Vec::new();
    for (name, draft) in drafts {
        let obstacle = obstacle(&draft.spec.network, networks);
        let mut said = BTreeSet::new();
        let mut taken = BTreeSet::new();
        for port in &draft.ports {
            let kind = reach(port);
            let change = changes
                .iter()
                .find(|(change, of)| *of == kind && change.names(port.ip, number(port), port.udp));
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
                    let sentence = if kind == PortReach::NoNumber { WITHOUT_NUMBER } else { OF_ONE_ADDRESS };
                    bound.extend((kind == PortReach::OneAddress).then_some(*port));
                    // One number stands for a whole range.
                    if said.insert(port.place) {
                        findings.sum_up(port.place, sentence, format!("{} of {name}", number(port)));
                    }
                    None
                }
            };
            match published {
                Some((published, place)) if port.udp && DHCP_CLIENT.contains(&published) => {
                    findings.sum_up(place, OF_RADIATORS, format!("{published}/udp of {name}"));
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
    let mut taken: BTreeSet<u16> = all.iter().map(|(port, _)| port.published).collect();
    let (local, outer): (Vec<FilePort>, Vec<FilePort>) =
        bound.into_iter().partition(|port| port.ip.is_some_and(|ip| ip.is_loopback()));
    for (ports, whose, is_needed) in [(outer, "another address", true), (local, "localhost", false)] {
        let Some(first) = ports.first().filter(|_| ports.len() <= PORTS_MAX) else { continue };
        let line = publishing_line(&ports, &written, &mut taken);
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
    all
}

/// The line of home.yaml that publishes these of the `written` ports, each at a number that is not `taken`.
fn publishing_line(ports: &[FilePort], written: &[FilePort], taken: &mut BTreeSet<u16>) -> String {
    let mut keys = BTreeSet::new();
    let mut changes = Vec::new();
    for range in ports.chunk_by(|a, b| a.place == b.place && number(a) < number(b)) {
        let ip = range[0].ip;
        let first = number(&range[0]);
        let last = number(&range[range.len() - 1]);
        let numbers = if first == last { first.to_string() } else { format!("{first}-{last}") };
        let is_ambiguous = written
            .iter()
            .any(|it| it.ip != ip && it.published.is_some_and(|at| (first..=last).contains(&at)));
        let key = match ip.filter(|_| is_ambiguous) {
            Some(ip) => format!("\"{ip}:{numbers}\""),
            None => numbers,
        };
        let more = last - first;
        let mut starts = std::iter::once(first).chain(SPARE_FIRST..=u16::MAX - more);
        let free = starts.find(|start| taken.range(*start..=*start + more).next().is_none());
        if let Some(start) = free.filter(|_| keys.insert(key.clone())) {
            taken.extend(start..=start + more);
            changes.push(format!("{key}: {start}"));
        }
    }
    format!("ports: {{ {} }}", changes.join(", "))
}

/// Why no port of a part can be published.
fn obstacle(network: &PartNetwork, networks: &BTreeMap<String, AppNetwork>) -> Option<&'static str> {
    let is_internal = |name: &String| networks.get(name).is_some_and(|network| network.internal);
    match network {
        PartNetwork::Host => Some(OF_HOST),
        PartNetwork::Off => Some(CUT_OFF),
        PartNetwork::Joined(joined) if joined.keys().all(is_internal) => Some(CUT_OFF),
        PartNetwork::Joined(_) | PartNetwork::OfPart(_) => None,
    }
}

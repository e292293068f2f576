//! Whether a firewall is in the way. This machine's rules are read, and the other members try its ports, which also
//! finds a firewall between the machines.

use super::Finding;
use crate::machines::listen_address::saved_address;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_api::peers::PeerLine;
use thermidor_api::ports::{NeededPorts, with_volume_ports};
use thermidor_api::status::HomeStatus;
use thermidor_api::{client, request};
use thermidor_host::paths::Paths;
use thermidor_model::ProblemCode;
use thermidor_model::problem::sentences_of;
use thermidor_network::{HostFirewall, port_range_texts};
use thermidor_raft::Identity;

/// The address at which the other members reach this one.
pub fn own_address(paths: &Paths) -> Option<IpAddr> {
    let saved = saved_address(paths).map(|address| address.ip()).filter(|ip| !ip.is_unspecified());
    saved.or_else(|| Identity::load(&paths.data).ok().map(|identity| identity.own.advertise_ip))
}

/// The findings about the member with this address. `peers` are the members that have tried its ports.
pub fn check(needed: &NeededPorts, own: IpAddr, peers: &[PeerLine]) -> Vec<Finding> {
    let firewall = HostFirewall::read();
    let read_failure = match firewall.failure() {
        Some(failure) if peers.is_empty() => Some(String::from(failure)),
        _ => None,
    };
    let step = if peers.is_empty() {
        "no firewall was found in the way"
    } else {
        "no firewall blocks the other radiators from reaching this one"
    };

    let by_rules = needed
        .closed_tcp(&firewall, own)
        .or_else(|| needed.closed_targets(&firewall))
        .map(|problem| problem.to_string());
    let mut findings = vec![
        Finding::new("firewall", by_rules.or_else(|| blocked_message(peers)).or(read_failure))
            .with_step(step),
    ];

    if needed.has_ports_for_apps() {
        let message = sentences_of(&needed.closed_for_apps(&firewall, own)).join("; ");
        findings.push(Finding::new("firewall for apps", Some(message).filter(|message| !message.is_empty())));
    }
    findings
}

/// This radiator's daemon knows the networks of its containers, and reports if they can't reach the internet.
pub fn closed_way_out(paths: &Paths, home: &HomeStatus) -> Option<Finding> {
    let node = Identity::load(&paths.data).ok()?.own.node;
    let state = client::call(paths, request::State).ok()?;
    let name = state.members.get(&node)?.name.as_str();
    let radiator = home.radiators.iter().find(|radiator| radiator.name == name)?;
    let problem = radiator.problems.iter().find(|problem| problem.code == ProblemCode::NoWayOut)?;
    Some(Finding::new("firewall for containers", Some(problem.to_string())))
}

/// Warns of ports that this machine's rules close. No member tries them: while a Compose project has a port, Docker
/// leads its connections past the firewall.
pub fn warn_of_closed(paths: &Paths, needed: &NeededPorts) {
    let Some(own) = own_address(paths) else { return };
    if *needed == NeededPorts::default() {
        return;
    }

    for problem in needed.all_closed(&HostFirewall::read(), own) {
        eprintln!("warning: on this machine {problem}");
    }
}

fn blocked_message(peers: &[PeerLine]) -> Option<String> {
    let blocked_peers = || peers.iter().filter(|peer| !peer.blocked.is_empty());
    let names: Vec<&str> = blocked_peers().map(|peer| peer.name.as_str()).collect();
    let ports: BTreeSet<u16> = blocked_peers().flat_map(|peer| peer.blocked.iter().copied()).collect();
    if ports.is_empty() {
        return None;
    }

    Some(format!(
        "{} can't reach this machine on TCP {}; allow that in the firewall here (`nft list ruleset` shows it), or in \
         the network between the machines",
        names.join(" and "),
        port_range_texts(&with_volume_ports(ports), "-").join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_a_member_does_not_reach_are_named_with_that_member() {
        let peer = |name: &str, blocked: &[u16]| PeerLine {
            name: name.into(),
            ahead_ms: 0,
            blocked: blocked.into(),
        };
        assert_eq!(blocked_message(&[peer("salon", &[])]), None);
        let message = blocked_message(&[peer("salon", &[7500, 7471]), peer("cave", &[])]).unwrap();
        assert!(
            message.starts_with("salon can't reach this machine on TCP 7471, 7500-7599; allow"),
            "{message}"
        );
    }
}

//! Whether a firewall is in the way. Only other members can really try that; without them, its rules are read.

use super::{Finding, find_program};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::process::{Command, Stdio};
use thermidor_api::peers::PeerLine;
use thermidor_host::paths::TUNNEL_PORT;

/// Volumes get their ports from here on. The first stands for all of them, and a household needs no more than these.
const VOLUME_PORTS: RangeInclusive<u16> = 7500..=7599;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Firewall {
    Ufw,
    Firewalld,
    Nftables,
}

/// The ports on which a member must be reached by the others.
pub fn member_ports(home_port: u16, is_witness: bool) -> Vec<u16> {
    if is_witness { vec![home_port] } else { vec![home_port, TUNNEL_PORT, *VOLUME_PORTS.start()] }
}

/// What the other members have found when they tried the ports; `None`: none has answered.
pub fn tried(peers: &[PeerLine]) -> Option<Finding> {
    peers.first()?;
    let wrong = peers.iter().any(|peer| !peer.blocked.is_empty());
    let words = wrong.then(|| blocked_words(peers, active().map(|(firewall, _)| firewall)));
    Some(
        Finding::new("firewall", words)
            .with_step("no firewall blocks the other radiators from reaching this one"),
    )
}

/// For a machine that nobody can try: the ports that the rules of an active firewall do not name.
pub fn read_from_rules(ports: &[u16]) -> Finding {
    let words = active().and_then(|(firewall, rules)| {
        let closed: BTreeSet<u16> = ports.iter().copied().filter(|port| !names_port(&rules, *port)).collect();
        closed.first()?;
        let (list, fix) = (listed(&closed, "-").join(", "), opening(Some(firewall), &closed));
        Some(format!("one is active here, and none of its rules names TCP {list}; {fix}"))
    });
    Finding::new("firewall", words).with_step("no firewall was found in the way")
}

fn blocked_words(peers: &[PeerLine], firewall: Option<Firewall>) -> String {
    let hindered = || peers.iter().filter(|peer| !peer.blocked.is_empty());
    let names: Vec<&str> = hindered().map(|peer| peer.name.as_str()).collect();
    let ports: BTreeSet<u16> = hindered().flat_map(|peer| peer.blocked.iter().copied()).collect();
    let (list, fix) = (listed(&ports, "-").join(", "), opening(firewall, &ports));
    format!("{} can't reach this machine on TCP {list}; {fix}", names.join(" and "))
}

/// The firewall that drops what its rules do not allow, and those rules.
pub(super) fn active() -> Option<(Firewall, String)> {
    let printed = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(find_program(program)?);
        let done = command.args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).output().ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
    };
    let ufw = printed("ufw", &["status"]).filter(|rules| rules.starts_with("Status: active"));
    let nftables = || {
        printed("nft", &["list", "ruleset"])
            .map(|all| without_own_table(&all))
            .filter(|rules| drops_input(rules))
    };
    ufw.map(|rules| (Firewall::Ufw, rules))
        .or_else(|| Some((Firewall::Firewalld, printed("firewall-cmd", &["--list-all"])?)))
        .or_else(|| Some((Firewall::Nftables, nftables()?)))
}

/// The table of the services names their ports, but lets nobody in.
fn without_own_table(ruleset: &str) -> String {
    let own = format!("table {} {{", thermidor_network::TABLE);
    ruleset.split_inclusive("\n}\n").filter(|table| !table.starts_with(&own)).collect()
}

fn drops_input(ruleset: &str) -> bool {
    ruleset.lines().any(|line| line.contains("hook input") && line.contains("policy drop"))
}

/// Whether the port is among the numbers and ranges in the rules.
pub(super) fn names_port(rules: &str, port: u16) -> bool {
    rules.split(|c: char| !c.is_ascii_digit() && !"-:.".contains(c)).any(|word| {
        let (first, last) = word.split_once(['-', ':']).unwrap_or((word, word));
        matches!((first.parse::<u16>(), last.parse::<u16>()), (Ok(first), Ok(last)) if (first..=last).contains(&port))
    })
}

fn listed(ports: &BTreeSet<u16>, range_sign: &str) -> Vec<String> {
    let text = |port: &u16| match port == VOLUME_PORTS.start() {
        true => format!("{port}{range_sign}{}", VOLUME_PORTS.end()),
        false => port.to_string(),
    };
    ports.iter().map(text).collect()
}

/// How to open these ports.
fn opening(firewall: Option<Firewall>, ports: &BTreeSet<u16>) -> String {
    match firewall {
        Some(Firewall::Ufw) => format!("run `ufw allow {}/tcp`", listed(ports, ":").join(",")),
        Some(Firewall::Firewalld) => {
            let flags: Vec<_> = listed(ports, "-").iter().map(|port| format!("--add-port={port}/tcp")).collect();
            format!("run `firewall-cmd --permanent {} && firewall-cmd --reload`", flags.join(" "))
        }
        Some(Firewall::Nftables) => format!(
            "add `tcp dport {{ {} }} accept` to the input chain in /etc/nftables.conf, and run `systemctl reload \
             nftables`",
            listed(ports, "-").join(", ")
        ),
        None => "allow that in the firewall here (`nft list ruleset` shows it), or in the network between the machines".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_in_the_table_of_the_services_do_not_count_as_open() {
        let table =
            |name: &str, port: u16| format!("table inet {name} {{\n\tset s {{\n\t\t{port}\n\t}}\n}}\n");
        let rules =
            without_own_table(&[table("filter", 22), table("thermidor", 25), table("more", 80)].concat());
        assert_eq!([22, 25, 80].map(|port| names_port(&rules, port)), [true, false, true]);
    }

    #[test]
    fn ports_that_a_member_does_not_reach_are_reported_with_the_command_that_opens_them() {
        let peer = |name: &str, blocked: &[u16]| PeerLine {
            name: name.into(),
            ahead_ms: 0,
            blocked: blocked.into(),
        };
        assert!(tried(&[]).is_none(), "nobody has tried");
        assert_eq!(tried(&[peer("salon", &[])]).unwrap().wrong, None);
        let words = |firewall| blocked_words(&[peer("salon", &[7500, 7471]), peer("cave", &[])], firewall);
        assert_eq!(
            words(Some(Firewall::Ufw)),
            "salon can't reach this machine on TCP 7471, 7500-7599; run `ufw allow 7471,7500:7599/tcp`"
        );
        assert!(words(Some(Firewall::Firewalld)).contains("--add-port=7471/tcp --add-port=7500-7599/tcp"));
        assert!(words(Some(Firewall::Nftables)).contains("`tcp dport { 7471, 7500-7599 } accept`"));
    }

    #[test]
    fn rules_name_a_port_alone_or_in_a_range() {
        for rules in
            ["7470,7500:7599/tcp  ALLOW", "ports: 7470/tcp 7500-7599/tcp", "dport { 7470, 7500-7599 }"]
        {
            assert!(
                names_port(rules, 7470) && names_port(rules, 7510) && !names_port(rules, 7471),
                "{rules}"
            );
        }
        assert!(!names_port("22/tcp  ALLOW  192.168.1.25", 25));
        assert!(drops_input("chain input {\n type filter hook input priority filter; policy drop;\n}"));
        assert!(!drops_input("type filter hook forward priority filter; policy drop;"), "Docker sets that");
    }
}

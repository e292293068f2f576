//! Whether the rules of a firewall let in what no other member can try: UDP, and the web server on its way to the sites.

use super::Finding;
use super::firewall::{Firewall, active, names_port};
use std::collections::BTreeSet;
use thermidor_ingress::Routes;
use thermidor_network::{BRIDGES, DNS_PORT, port_range_texts};

/// `None` in a home that has neither.
pub fn read_from_rules(table: &Routes) -> Option<Finding> {
    let udp: BTreeSet<u16> = table.parts().flat_map(|(_, part)| part.udp.keys().copied()).collect();
    let inner: BTreeSet<u16> = table.parts().flat_map(|(_, part)| part.inner.keys().copied()).collect();
    if udp.is_empty() && inner.is_empty() {
        return None;
    }
    let words = active().map(|(firewall, rules)| {
        let words = [closed_udp(firewall, &rules, &udp), closed_inner(firewall, &rules, &inner)];
        words.into_iter().flatten().collect::<Vec<_>>().join("; ")
    });
    Some(Finding::new("firewall for apps", words.filter(|words| !words.is_empty())))
}

fn closed_udp(firewall: Firewall, rules: &str, ports: &BTreeSet<u16>) -> Option<String> {
    let lines = rules.lines().filter(|line| !line.contains("tcp dport"));
    let words: Vec<&str> =
        lines.flat_map(str::split_whitespace).filter(|word| !word.ends_with("/tcp")).collect();
    let (rules, names_dns) = (words.join(" "), words.iter().any(|word| word.eq_ignore_ascii_case("dns")));
    let is_open = |port: u16| names_port(&rules, port) || (port == DNS_PORT && names_dns);
    let closed: BTreeSet<u16> = ports.iter().copied().filter(|port| !is_open(*port)).collect();
    closed.first()?;
    let list = port_range_texts(&closed, "-");
    let fix = match firewall {
        Firewall::Ufw => format!("run `ufw allow {}/udp`", port_range_texts(&closed, ":").join(",")),
        Firewall::Firewalld => {
            let flags: Vec<String> = list.iter().map(|port| format!("--add-port={port}/udp")).collect();
            format!("run `firewall-cmd --permanent {} && firewall-cmd --reload`", flags.join(" "))
        }
        Firewall::Nftables => in_nftables(&format!("udp dport {{ {} }}", list.join(", "))),
    };
    Some(format!("no rule of the firewall names UDP {}; {fix}", list.join(", ")))
}

fn closed_inner(firewall: Firewall, rules: &str, ports: &BTreeSet<u16>) -> Option<String> {
    if rules.contains(BRIDGES) || ports.iter().all(|port| names_port(rules, *port)) {
        return None;
    }
    let fix = match firewall {
        Firewall::Ufw => format!("run `ufw allow in on {BRIDGES}+`"),
        // Docker and Podman put their bridges into a zone that accepts everything.
        Firewall::Firewalld => return None,
        Firewall::Nftables => in_nftables(&format!("iifname \"{BRIDGES}*\"")),
    };
    Some(format!("no rule of the firewall lets the web server reach the sites; {fix}"))
}

fn in_nftables(condition: &str) -> String {
    format!(
        "add `{condition} accept` to the input chain in /etc/nftables.conf, and run `systemctl reload nftables`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_tcp_does_not_open_udp() {
        let ports = [53, 5000, 5001].into();
        let closed = |rules: &str| closed_udp(Firewall::Ufw, rules, &ports);
        for open in [
            "53 ALLOW\n5000:5100/udp ALLOW",
            "services: dns\nports: 5000-5001/udp",
            "udp dport { 53, 5000-5001 }",
        ] {
            assert_eq!(closed(open), None, "{open}");
        }
        for tcp in ["53,5000:5001/tcp ALLOW", "tcp dport { 53, 5000-5001 } accept"] {
            let words = "no rule of the firewall names UDP 53, 5000-5001; run `ufw allow 53,5000:5001/udp`";
            assert_eq!(closed(tcp).as_deref(), Some(words));
        }
    }

    #[test]
    fn the_web_server_needs_a_rule_for_its_bridge() {
        let closed = |rules: &str| closed_inner(Firewall::Ufw, rules, &[7700].into());
        assert!(closed("443/tcp ALLOW Anywhere").unwrap().ends_with("`ufw allow in on br-thm+`"));
        assert_eq!(closed("Anywhere on br-thm+ ALLOW Anywhere"), None);
        assert!(read_from_rules(&Routes::default()).is_none());
    }
}

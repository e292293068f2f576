//! The commands that open ports in each kind of firewall.

use super::chains::Protocol;
use crate::port_ranges::port_range_texts;
use crate::rules::BRIDGES;
use std::collections::BTreeSet;

/// One rule of iptables, and so of ufw, takes 15 ports, and a range counts as two.
const RANGES_PER_RULE: usize = 7;

/// The program with which a person changes the rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frontend {
    /// `has_denials` matters, because a rule that denies a port wins over a later one that allows it.
    Ufw {
        has_denials: bool,
    },
    Firewalld,
    Iptables,
    /// `chain` is `FAMILY TABLE CHAIN`.
    Nftables {
        chain: String,
    },
}

impl Frontend {
    /// Returns the advice for opening these ports.
    pub fn advice_for_ports(&self, protocol: Protocol, ports: &BTreeSet<u16>) -> String {
        let protocol = protocol.name();
        let listed = port_range_texts(ports, "-");
        let for_each_rule = |command: &dyn Fn(String) -> String| {
            let ranges = port_range_texts(ports, ":");
            let commands: Vec<_> =
                ranges.chunks(RANGES_PER_RULE).map(|some| command(some.join(","))).collect();
            commands.join(" && ")
        };

        self.advice(match self {
            Self::Ufw { .. } => for_each_rule(&|ports| format!("ufw allow {ports}/{protocol}")),
            Self::Firewalld => {
                let flags: Vec<_> =
                    listed.iter().map(|port| format!("--add-port={port}/{protocol}")).collect();
                format!("firewall-cmd {0} && firewall-cmd --permanent {0}", flags.join(" "))
            }
            Self::Iptables => for_each_rule(&|ports| {
                format!("iptables -I INPUT -p {protocol} -m multiport --dports {ports} -j ACCEPT")
            }),
            Self::Nftables { chain } => {
                format!("nft 'insert rule {chain} {protocol} dport {{ {} }} accept'", listed.join(", "))
            }
        })
    }

    /// Returns the advice for letting the containers of services reach this machine.
    pub fn advice_for_containers(&self) -> Option<String> {
        Some(self.advice(match self {
            Self::Ufw { .. } => format!("ufw allow in on {BRIDGES}+"),
            // Docker and Podman put their bridges into a zone that accepts everything.
            Self::Firewalld => return None,
            Self::Iptables => format!("iptables -I INPUT -i {BRIDGES}+ -j ACCEPT"),
            Self::Nftables { chain } => format!("nft 'insert rule {chain} iifname \"{BRIDGES}*\" accept'"),
        }))
    }

    /// Returns the advice for letting this machine reach the containers of services.
    pub fn advice_for_way_in(&self) -> Option<String> {
        Some(self.advice(match self {
            Self::Ufw { .. } => format!("ufw allow out on {BRIDGES}+"),
            Self::Firewalld => return None,
            Self::Iptables => format!("iptables -I OUTPUT -o {BRIDGES}+ -j ACCEPT"),
            Self::Nftables { chain } => format!("nft 'insert rule {chain} oifname \"{BRIDGES}*\" accept'"),
        }))
    }

    /// Returns the advice for letting the containers of services reach the internet, or `None` if the container engine
    /// has to add its rules.
    pub fn advice_for_way_out(&self) -> Option<String> {
        Some(self.advice(match self {
            Self::Ufw { .. } => format!("ufw route allow in on {BRIDGES}+"),
            Self::Firewalld | Self::Iptables => return None,
            Self::Nftables { chain } => format!(
                "nft 'insert rule {chain} iifname \"{BRIDGES}*\" accept; insert rule {chain} oifname \"{BRIDGES}*\" accept'"
            ),
        }))
    }

    /// Wraps a command in a sentence of advice. No advice loads a file of rules again, since that would remove the
    /// rules of the container engine.
    fn advice(&self, command: String) -> String {
        match self {
            Self::Ufw { has_denials: false } => format!("run `{command}`"),
            Self::Ufw { .. } => format!(
                "run `{command}`, and delete any rule that denies it (`ufw status numbered` lists them)"
            ),
            Self::Firewalld => {
                format!("run `{command}`, with `--zone` if the LAN is not in the default zone")
            }
            Self::Iptables => {
                format!("run `{command}`, and add the same to the rules that are loaded at boot")
            }
            Self::Nftables { .. } => {
                format!(
                    "run `{command}`, and for the next boot append the text between its single quotes to /etc/nftables.conf"
                )
            }
        }
    }
}

//! Reads the rules of iptables, which ufw and Docker write. `nft` can't show most of their conditions.

use super::advice::Frontend;
use super::chains::{Action, BaseChain, Condition, Hook, Rule, Table};
use super::output;
use crate::subnet::Subnet;
use std::io;
use std::ops::RangeInclusive;

/// Reads the table `filter` or `nat`.
pub(super) fn read(name: &str) -> io::Result<Table> {
    let listing = output("iptables", &["--wait", "5", "--table", name, "--list-rules"])?;

    let mut table = Table::default();
    let mut policies = Vec::new();
    for line in String::from_utf8_lossy(&listing).lines() {
        // No text between quotes matters: comments, and prefixes for the log.
        let line = line.replace("\\\"", "").split('"').step_by(2).collect::<Vec<_>>().join("text");
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["-P", "INPUT", policy] => policies.push(("INPUT", Hook::Input, policy == "DROP")),
            ["-P", "FORWARD", policy] => policies.push(("FORWARD", Hook::Forward, policy == "DROP")),
            ["-P", "OUTPUT", policy] => policies.push(("OUTPUT", Hook::Output, policy == "DROP")),
            ["-A", chain, ref tokens @ ..] => {
                table.chains.entry(chain.into()).or_default().extend(parse_rule(tokens))
            }
            _ => {}
        }
    }

    let denies_ports = |rule: &Rule| matches!(rule.action, Action::Drop) && rule.names_ports();
    let frontend = if table.chains.contains_key("ufw-before-input") {
        Frontend::Ufw {
            has_denials: table.chains.get("ufw-user-input").into_iter().flatten().any(denies_ports),
        }
    } else {
        Frontend::Iptables
    };

    for (name, hook, drops_by_default) in policies {
        table.bases.push(BaseChain { name: name.into(), hook, drops_by_default, frontend: frontend.clone() });
    }
    Ok(table)
}

/// Parses a rule. Returns `None` for a rule that only counts.
fn parse_rule(tokens: &[&str]) -> Option<Rule> {
    let target = tokens.iter().position(|token| ["-j", "-g"].contains(token))?;
    let action = match (tokens[target], *tokens.get(target + 1)?) {
        (_, "ACCEPT" | "NFQUEUE") => Action::Accept,
        (_, "DROP" | "REJECT") => Action::Drop,
        (_, "RETURN") => Action::Return,
        (_, "MASQUERADE" | "SNAT") => Action::Masquerade,
        ("-g", chain) => Action::Goto(chain.into()),
        // A target such as LOG works like an empty chain.
        (_, chain) => Action::Jump(chain.into()),
    };

    let options = (0..target).filter(|at| tokens[*at].starts_with('-'));
    let condition_at =
        |at: usize| parse_condition(tokens[at], tokens[at + 1]).negated_if(tokens[..at].last() == Some(&"!"));
    Some(Rule { conditions: options.map(condition_at).collect(), action })
}

fn parse_condition(option: &str, value: &str) -> Condition {
    let values = || value.split(',');
    let known = match option {
        "-m" | "--comment" => Some(Condition::Constant(true)),
        "-p" => Some(Condition::Protocols(vec![value.into()])),
        "-i" => Some(Condition::Interfaces(vec![value.into()])),
        "-s" => Subnet::parse(value).map(|subnet| Condition::Sources(vec![subnet])),
        "-o" => Some(Condition::LeavingBy(vec![value.into()])),
        "-d" => Subnet::parse(value).map(|subnet| Condition::Destinations(vec![subnet])),
        "--dport" | "--dports" => values().map(parse_ports).collect::<Option<_>>().map(Condition::Ports),
        "--sport" | "--sports" => {
            values().map(parse_ports).collect::<Option<Vec<_>>>().as_deref().map(Condition::from_ports)
        }
        "--ctstate" | "--state" => Some(Condition::Constant(values().any(|state| state == "NEW"))),
        "--dst-type" => Some(Condition::Constant(values().any(|kind| kind == "LOCAL"))),
        "--mark" => Some(Condition::Marked),
        _ => None,
    };
    known.unwrap_or(Condition::Unknown)
}

fn parse_ports(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once(':').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

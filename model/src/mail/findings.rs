//! Turns what was seen of the line, the domains and the records into findings that say what to do.

use super::dns_plan::{PlannedRecord, RecordStanding};
use super::dns_records::RecordKind;
use super::faults::{
    DynamicSign, GIVE_ADDRESS, MailFault, RecordFault, delete_policy_advice, open_port_advice, ttl_label,
};
use super::sts;
use super::unseen::Unseen;
use crate::name::HomeName;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

const DAY_MS: u64 = 86_400_000;
/// For how long a domain counts as new and a changed address as dynamic, and how early an expiry is reported.
const RECENT_MS: u64 = 30 * DAY_MS;

/// The key of the finding of the home's address. The other checks of the address depend on it.
pub const ADDRESS_FINDING: &str = "address";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckVerdict {
    Good,
    Problem,
    /// The check could not be made, or was inconclusive.
    Unchecked,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFinding {
    /// The name of the check. It is the same each night, whatever the address is.
    pub key: String,
    pub verdict: CheckVerdict,
    pub text: String,
    /// The line is closed to mail, and a gateway is a way around that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_gateway: bool,
    /// Why the check could not be made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unseen: Option<Unseen>,
    /// What the home stores of a problem.
    #[serde(skip)]
    pub fault: Option<MailFault>,
}

impl CheckFinding {
    pub fn new(key: &str, verdict: CheckVerdict, text: String) -> Self {
        Self { key: key.into(), verdict, text, needs_gateway: false, unseen: None, fault: None }
    }

    /// Ends the text with what to do.
    fn advise(self, advice: &str) -> Self {
        Self { text: format!("{}. {advice}", self.text), ..self }
    }
}

fn good(key: &str, text: impl Into<String>) -> CheckFinding {
    CheckFinding::new(key, CheckVerdict::Good, text.into())
}

fn problem(key: &str, fault: MailFault) -> CheckFinding {
    let finding = CheckFinding::new(key, CheckVerdict::Problem, fault.problem().to_string());
    CheckFinding { needs_gateway: fault.needs_gateway(), fault: Some(fault), ..finding }
}

/// The finding of a check that was made, but decides nothing.
fn inconclusive(key: &str, what: &str, reason: &str) -> CheckFinding {
    CheckFinding::new(key, CheckVerdict::Unchecked, format!("{what} could not be checked: {reason}"))
}

fn unchecked(key: &str, what: &str, error: &Unseen) -> CheckFinding {
    CheckFinding { unseen: Some(error.clone()), ..inconclusive(key, what, &error.to_string()) }
}

/// Which mail goes through a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relayed {
    Nothing,
    Refused,
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListEntry {
    Clean,
    HomeLine,
    Listed,
}

/// The reverse name of an address, and whether that name leads back to it.
pub type ReverseName = Result<Option<(String, bool)>, Unseen>;

/// What was seen of the home's line. Each error says why something could not be seen.
pub struct LineFacts {
    pub hostname: String,
    pub relayed: Relayed,
    /// The large provider's server that greeted on port 25, or why none did.
    pub outgoing: Result<Result<String, Unseen>, Unseen>,
    pub ipv4: Result<AddressFacts, Unseen>,
    pub ipv6: Option<(IpAddr, ReverseName)>,
    /// If there is a gateway, `outgoing` and `ipv4` describe the route that mail takes.
    pub gateway: Option<GatewayFacts>,
}

pub struct GatewayFacts {
    pub name: HomeName,
    pub receives: bool,
    pub sends: bool,
    /// The gateway's address, if it sends the home's mail while mail arrives elsewhere.
    pub sender: Option<Result<AddressFacts, Unseen>>,
    /// From where the greeting on port 25 was requested.
    pub seen_from: Vantage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vantage {
    /// Across the internet, from a line that lets port 25 out.
    Outside,
    /// The gateway has connected to its own public address.
    GatewayItself,
    /// From a line that blocks port 25, or from behind the router itself, so that a failure proves nothing.
    Home,
}

pub struct AddressFacts {
    pub address: IpAddr,
    pub reverse: ReverseName,
    pub lists: Vec<(String, Result<ListEntry, Unseen>)>,
    /// The greeting on port 25 of the address. `None` if mail does not run yet.
    pub incoming: Option<Result<String, Unseen>>,
    /// The router's outer address, and whether it is a private one. `None` if a person has given the address.
    pub router: Option<Result<(IpAddr, bool), Unseen>>,
    pub changed_ago_ms: Option<u64>,
}

/// Returns the findings about the home's addresses and about port 25.
pub fn of_line(line: &LineFacts) -> Vec<CheckFinding> {
    let mut findings = match &line.ipv4 {
        Ok(facts) => of_ipv4(line, facts),
        Err(error) => {
            let finding =
                unchecked(ADDRESS_FINDING, "the home's address, its reverse name and the block lists", error);
            vec![finding.advise(&format!("If the home has a fixed IPv4 address, {GIVE_ADDRESS}"))]
        }
    };

    findings.push(outgoing(line));
    if let Some((address, reverse)) = &line.ipv6 {
        findings.push(of_ipv6(*address, reverse));
    }
    findings
}

fn of_ipv4(line: &LineFacts, facts: &AddressFacts) -> Vec<CheckFinding> {
    let receiver = line.gateway.as_ref().filter(|gateway| gateway.receives);
    let whose = receiver.map(|gateway| format!(", that of its gateway {}", gateway.name));
    let text = format!("the home's address in the internet is {}", facts.address);
    let mut findings = vec![good(ADDRESS_FINDING, text + &whose.unwrap_or_default())];

    if let Some(router) = &facts.router {
        findings.push(carrier_nat(facts.address, router));
    }
    if let Some(greeting) = &facts.incoming {
        findings.push(incoming(line, facts.address, greeting));
    }
    findings.extend(of_sending(line, facts));
    findings
}

/// Returns the findings about the address from which mail leaves.
fn of_sending(line: &LineFacts, facts: &AddressFacts) -> Vec<CheckFinding> {
    if line.relayed == Relayed::All {
        return vec![good(
            "relay",
            "all mail leaves through a relay, so the reverse name and block lists do not matter",
        )];
    }

    match &line.gateway {
        Some(GatewayFacts { sender: Some(Ok(sender)), .. }) => of_sender(&line.hostname, sender, true),
        Some(GatewayFacts { sender: Some(Err(error)), .. }) => {
            vec![unchecked("reverse-name", "the gateway's reverse name", error)]
        }
        Some(GatewayFacts { name, receives: true, sends: false, .. }) => {
            vec![problem("port-25-sender", MailFault::SenderUnnamed { gateway: name.clone() })]
        }
        Some(GatewayFacts { receives: true, .. }) => of_sender(&line.hostname, facts, true),
        _ => of_sender(&line.hostname, facts, false),
    }
}

fn of_ipv6(address: IpAddr, reverse: &ReverseName) -> CheckFinding {
    match reverse {
        Ok(Some((name, true))) => good("ipv6", format!("{address} has the reverse name {name}")),
        Ok(_) => good(
            "ipv6",
            format!(
                "{address} has no reverse name that agrees, which does no harm: mail leaves by IPv4 only"
            ),
        ),
        Err(error) => unchecked("ipv6", &format!("the reverse name of {address}"), error),
    }
}

/// Checks the reputation of a sending address. `is_gateways` says whether the address belongs to the gateway.
fn of_sender(hostname: &str, facts: &AddressFacts, is_gateways: bool) -> Vec<CheckFinding> {
    let lists = facts.lists.iter().map(|(list, entry)| listed(list, facts.address, entry));
    [reverse_name(hostname, facts, is_gateways), fixed_address(facts)].into_iter().chain(lists).collect()
}

fn carrier_nat(address: IpAddr, router: &Result<(IpAddr, bool), Unseen>) -> CheckFinding {
    let key = "carrier-nat";
    let what = "whether the address is shared with other customers";
    let compare = format!("See whether the router's own page shows {address}");
    match router {
        Ok((outer, _)) if *outer == address => good(key, "the router has this address itself"),
        Ok((outer, true)) => problem(key, MailFault::CarrierNat { outer: *outer, address }),
        Ok((outer, false)) => problem(key, MailFault::Tunnel { outer: *outer, address }),
        Err(error) => unchecked(key, what, error).advise(&compare),
    }
}

fn incoming(line: &LineFacts, address: IpAddr, greeting: &Result<String, Unseen>) -> CheckFinding {
    let key = "port-25-in";
    let hostname = &line.hostname;
    let seen_from = line.gateway.as_ref().map_or(Vantage::Home, |gateway| gateway.seen_from);
    let receiver = line.gateway.as_ref().filter(|gateway| gateway.receives).map(|gateway| &gateway.name);

    match greeting {
        Ok(line) if line.split([' ', '\t']).any(|word| word.trim_start_matches("220-") == hostname) => {
            let from = match seen_from {
                Vantage::Outside => "outside",
                Vantage::GatewayItself => {
                    "the gateway itself, which a firewall of its provider does not affect"
                }
                Vantage::Home => "the home",
            };
            good(key, format!("port 25 of {address} leads to this mail server, seen from {from}"))
        }
        Err(error) if seen_from == Vantage::Outside => {
            problem(key, MailFault::Unreachable { address, gateway: receiver.cloned(), error: error.clone() })
        }
        Err(error) if receiver.is_some() => unchecked(key, "port 25 from the internet", error)
            .advise("Send yourself a message from elsewhere")
            .advise(&open_port_advice(receiver)),
        Ok(line) => {
            problem(key, MailFault::OtherServer { address, gateway: receiver.cloned(), greeting: line.clone() })
        }
        Err(error) => unchecked(key, "port 25 from the internet", error).advise(
            "Many routers do not let the home reach its own outer address. Send yourself a message from elsewhere; if it \
             does not arrive, let the router forward port 25 to the home's floating address, and ask the provider whether \
             it blocks that port",
        ),
    }
}

fn outgoing(line: &LineFacts) -> CheckFinding {
    let key = "port-25-out";
    let sender = line.gateway.as_ref().filter(|gateway| gateway.sends).map(|gateway| &gateway.name);
    let through = sender.map(|name| format!(" through {name}")).unwrap_or_default();
    match &line.outgoing {
        Ok(Ok(host)) => good(key, format!("port 25 to the internet is open{through}: {host} answers")),
        Ok(Err(_)) if line.relayed != Relayed::Nothing => {
            good(key, "port 25 to the internet is blocked, and the relay takes the mail")
        }
        Ok(Err(error)) => {
            problem(key, MailFault::CannotSend { gateway: sender.cloned(), error: error.clone() })
        }
        Err(error) => unchecked(key, "port 25 to the internet", error),
    }
}

impl AddressFacts {
    /// Before the home has written its records, a right reverse name can't lead back to the address yet.
    pub fn expect_record_of(&mut self, hostname: &str) {
        if matches!(&self.reverse, Ok(Some((name, false))) if name == hostname) {
            self.reverse =
                Err(Unseen::failed(format!("it is {hostname}, whose A record is still to be written")));
        }
    }
}

fn reverse_name(hostname: &str, facts: &AddressFacts, is_gateways: bool) -> CheckFinding {
    let key = "reverse-name";
    let address = facts.address;
    match &facts.reverse {
        Ok(Some((name, true))) if name == hostname => {
            good(key, format!("{address} has the reverse name {name}, and they agree"))
        }
        Ok(found) => {
            let hostname = hostname.to_owned();
            problem(key, MailFault::ReverseName { address, hostname, found: found.clone(), is_gateways })
        }
        Err(error) => unchecked(key, "the reverse name", error),
    }
}

fn fixed_address(facts: &AddressFacts) -> CheckFinding {
    let key = "dynamic-address";
    let is_pooled = |name: &str| {
        let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
        words.any(|word| ["dyn", "dynamic", "dynip", "dhcp", "pool", "dialup"].contains(&word))
    };

    let sign = if facts.changed_ago_ms.is_some_and(|ago| ago < RECENT_MS) {
        DynamicSign::Changed
    } else if facts.lists.iter().any(|(_, entry)| *entry == Ok(ListEntry::HomeLine)) {
        DynamicSign::ListedAsHomeLine
    } else if matches!(&facts.reverse, Ok(Some((name, _))) if is_pooled(name)) {
        DynamicSign::ReverseName
    } else if facts.reverse.is_err() && facts.lists.iter().all(|(_, entry)| entry.is_err()) {
        return inconclusive(
            key,
            "whether the address is dynamic",
            "neither its reverse name nor a block list could be read",
        );
    } else {
        return good(key, "nothing says that the address is dynamic");
    };
    problem(key, MailFault::DynamicAddress(sign))
}

fn listed(list: &str, address: IpAddr, entry: &Result<ListEntry, Unseen>) -> CheckFinding {
    let key = &format!("block-list/{list}");
    match entry {
        Ok(ListEntry::Clean) => good(key, format!("{address} is not on {list}")),
        Ok(ListEntry::HomeLine) => {
            good(key, format!("{address} is on {list} only as a home line, not for spam"))
        }
        Ok(ListEntry::Listed) => problem(key, MailFault::AddressListed { address, list: list.to_owned() }),
        Err(error) => list_unchecked(key, list, error),
    }
}

fn list_unchecked(key: &str, list: &str, error: &Unseen) -> CheckFinding {
    unchecked(key, &format!("the block list {list}"), error).advise(
        "Lists refuse large public resolvers; name another with `resolver` under `dns:`, or use the list's web site",
    )
}

pub fn of_domain_list(domain: &str, list: &str, entry: &Result<ListEntry, Unseen>) -> CheckFinding {
    let key = &format!("block-list/{list}/{domain}");
    match entry {
        Ok(ListEntry::Clean) => good(key, format!("{domain} is not on {list}")),
        Ok(_) => problem(key, MailFault::DomainListed { domain: domain.to_owned(), list: list.to_owned() }),
        Err(error) => list_unchecked(key, &format!("{list} for {domain}"), error),
    }
}

/// Checks the age and the expiry of a domain. `dates` are when it was registered, and when it expires.
pub fn of_registration(
    domain: &str,
    dates: &Result<(Option<u64>, Option<u64>), Unseen>,
    now_ms: u64,
) -> Vec<CheckFinding> {
    let key = &format!("age/{domain}");
    let what = format!("the age of {domain}");
    let age = match dates {
        Ok((Some(since), _)) if now_ms.saturating_sub(*since) < RECENT_MS => {
            problem(key, MailFault::NewDomain { domain: domain.to_owned() })
        }
        Ok((Some(_), _)) => good(key, format!("{domain} is more than 30 days old")),
        Ok((None, _)) => inconclusive(key, &what, "its registry does not publish it"),
        Err(error) => unchecked(key, &what, error),
    };

    let key = &format!("expiry/{domain}");
    let expiry = dates.iter().filter_map(|(_, end)| *end).map(|end| match end.saturating_sub(now_ms) {
        ..RECENT_MS => problem(key, MailFault::DomainExpires { domain: domain.to_owned() }),
        _ => good(key, format!("{domain} does not expire within 30 days")),
    });
    // Without a finding, a problem that was reported would be forgotten, and then be mailed again.
    let unread = dates.as_ref().err().map(|error| unchecked(key, &format!("the expiry of {domain}"), error));
    [age].into_iter().chain(expiry).chain(unread).collect()
}

/// What a domain tells senders by MTA-STS, unless that is the home's own policy.
pub enum OtherPolicy {
    Absent,
    /// A record announces a policy. This is its text, or why the text can't be read.
    Announced(Result<String, Unseen>),
}

pub fn of_other_policy(domain: &str, hostname: &str, found: &Result<OtherPolicy, Unseen>) -> CheckFinding {
    let key = &format!("old-mta-sts/{domain}");
    let what = format!("an old MTA-STS policy of {domain}");
    let policy = match found {
        Ok(OtherPolicy::Absent) => return good(key, format!("{domain} has no old MTA-STS policy")),
        Ok(OtherPolicy::Announced(Ok(policy))) => policy,
        Ok(OtherPolicy::Announced(Err(error))) => {
            let advice = format!("If it is the old provider's, {}", delete_policy_advice(domain));
            return inconclusive(key, &what, &format!("a record announces one, but {error}")).advise(&advice);
        }
        Err(error) => return unchecked(key, &what, error),
    };

    let Some(kept_s) = sts::forbids_for_s(policy, hostname) else {
        return good(key, format!("the MTA-STS policy of {domain} does not forbid {hostname}"));
    };
    problem(key, MailFault::OldPolicy { domain: domain.to_owned(), hostname: hostname.to_owned(), kept_s })
}

/// Checks `found`, the TLSA records for port 25 of the host. A person who brings a certificate may have made them
/// for it.
pub fn of_tlsa(
    hostname: &str,
    has_own_certificate: bool,
    found: &Result<Vec<String>, Unseen>,
) -> CheckFinding {
    let key = "old-tlsa";
    let name = format!("_25._tcp.{hostname}");
    let what = format!("the TLSA record of {name}");
    match found {
        Ok(values) if values.is_empty() => good(key, format!("{hostname} has no old TLSA record")),
        Ok(_) if has_own_certificate => inconclusive(
            key,
            &what,
            "it is not compared with your certificate. If it is the old provider's, delete it",
        ),
        Ok(_) => problem(key, MailFault::OldTlsa { hostname: hostname.to_owned() }),
        Err(error) => unchecked(key, &what, error),
    }
}

/// Returns a finding for each record, except for those that are rightly absent. `can_write` says whether `dns:` names
/// a provider.
pub fn of_records(records: &[PlannedRecord], can_write: bool) -> Vec<CheckFinding> {
    let finding = |planned: &PlannedRecord| {
        let PlannedRecord { record, standing, .. } = planned;
        let reason = planned.reason.as_deref();
        let key = &format!("record/{}/{}", record.name, record.kind.as_str());
        let fault = RecordFault {
            name: record.name.clone(),
            kind: record.kind,
            purpose: record.purpose,
            standing: *standing,
            can_write,
        };

        Some(match standing {
            RecordStanding::Right if record.values.is_empty() => return None,
            RecordStanding::Right => good(key, format!("{} is right", fault.label())),
            RecordStanding::Unknown => {
                unchecked(key, &fault.label(), &Unseen::failed(reason.unwrap_or_default()))
            }
            RecordStanding::Missing
            | RecordStanding::Differs
            | RecordStanding::Waits
            | RecordStanding::ByHand => {
                let text = fault.problem(reason).to_string();
                CheckFinding { text, ..problem(key, MailFault::Record(fault)) }
            }
        })
    };
    records.iter().filter_map(finding).collect()
}

/// `published_s` is the TTL of the host's address record, if it has one.
pub fn of_ttl(
    hostname: &str,
    kind: RecordKind,
    published_s: Result<Option<u32>, Unseen>,
) -> Option<CheckFinding> {
    let key = &format!("ttl/{hostname}/{}", kind.as_str());
    let what = ttl_label(hostname, kind);
    Some(match published_s.transpose()? {
        Ok(ttl_s) if ttl_s <= kind.ttl_max_s() => good(key, format!("{what} is {ttl_s} s")),
        Ok(ttl_s) => problem(key, MailFault::LongTtl { hostname: hostname.to_owned(), kind, ttl_s }),
        Err(error) => unchecked(key, &what, &error),
    })
}

#[cfg(test)]
#[path = "findings_tests.rs"]
mod tests;

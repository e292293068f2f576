//! Turns what was seen of the line, the domains and the records into findings that say what to do.

use super::dns_plan::{PlannedRecord, RecordStanding};
use super::dns_records::RecordKind;
use super::sts;
use super::unseen::Unseen;
use crate::name::HomeName;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::net::IpAddr;

const DAY_MS: u64 = 86_400_000;
/// For how long a domain counts as new, an address as one that changes, and how early an expiry is told.
const RECENT_MS: u64 = 30 * DAY_MS;

/// The key of the finding without which those about the address can't be made.
pub const ADDRESS_FINDING: &str = "address";

pub const GIVE_ADDRESS: &str = "give it in mail's settings, as in `dns: { addresses: [ 203.0.113.7 ] }`";

const USE_RELAY: &str = "send through your provider's mail server with `relay:` in home.yaml";

const USE_GATEWAY: &str =
    "let a friend or a small rented server with a public address be the home's `gateway:`";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckVerdict {
    Good,
    Problem,
    /// It says nothing for or against.
    Unchecked,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFinding {
    /// Names the check; the same each night, whatever the address is.
    pub key: String,
    pub verdict: CheckVerdict,
    pub text: String,
    /// The line is closed to mail, and a gateway is a way around that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_gateway: bool,
}

fn good(key: &str, text: impl Into<String>) -> CheckFinding {
    CheckFinding { key: key.into(), verdict: CheckVerdict::Good, text: text.into(), needs_gateway: false }
}

fn problem(key: &str, text: impl Into<String>) -> CheckFinding {
    CheckFinding { verdict: CheckVerdict::Problem, ..good(key, text) }
}

fn closed_line(key: &str, text: String) -> CheckFinding {
    CheckFinding { needs_gateway: true, ..problem(key, format!("{text}, or {USE_GATEWAY}")) }
}

fn unchecked(key: &str, what: &str, why: impl Display) -> CheckFinding {
    CheckFinding {
        verdict: CheckVerdict::Unchecked,
        ..good(key, format!("{what} could not be checked: {why}"))
    }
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
    /// With it, `outgoing` and `ipv4` are about the way that mail takes.
    pub gateway: Option<GatewayFacts>,
}

pub struct GatewayFacts {
    pub name: HomeName,
    pub receives: bool,
    pub sends: bool,
    /// Its address, if it sends mail that arrives elsewhere.
    pub sender: Option<Result<AddressFacts, Unseen>>,
    /// Where the greeting on port 25 was asked for.
    pub seen_from: Vantage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vantage {
    /// Across the internet, from a line that lets port 25 out.
    Outside,
    /// The gateway has connected to its own public address.
    GatewayItself,
    /// From a line that blocks port 25, or from behind the router itself: a failure says nothing.
    Home,
}

pub struct AddressFacts {
    pub address: IpAddr,
    pub reverse: ReverseName,
    pub lists: Vec<(String, Result<ListEntry, Unseen>)>,
    /// The greeting on its port 25; `None`: mail does not run yet.
    pub incoming: Option<Result<String, Unseen>>,
    /// The router's outer address, and whether it is a private one; `None`: a person has given the address.
    pub router: Option<Result<(IpAddr, bool), Unseen>>,
    pub changed_ago_ms: Option<u64>,
}

pub fn of_line(line: &LineFacts) -> Vec<CheckFinding> {
    let mut all = Vec::new();
    match &line.ipv4 {
        Ok(facts) => {
            let gateway = line.gateway.as_ref();
            let whose =
                gateway.filter(|it| it.receives).map(|it| format!(", that of its gateway {}", it.name));
            let text = format!("the home's address in the internet is {}", facts.address);
            all.push(good(ADDRESS_FINDING, text + &whose.unwrap_or_default()));
            all.extend(facts.router.iter().map(|router| carrier_nat(facts.address, router)));
            all.extend(facts.incoming.iter().map(|greeting| incoming(line, facts.address, greeting)));
            let mut sending = match gateway {
                Some(GatewayFacts { sender: Some(Ok(sender)), .. }) => {
                    of_sender(&line.hostname, sender, GATEWAYS_PROVIDER)
                }
                Some(GatewayFacts { sender: Some(Err(why)), .. }) => {
                    vec![unchecked("reverse-name", "the gateway's reverse name", why)]
                }
                Some(GatewayFacts { name, receives: true, sends: false, .. }) => vec![problem(
                    "port-25-sender",
                    format!(
                        "mail arrives through {name} but leaves from the home's own line, which the DNS records don't \
                         name, so it lands in junk. Ask {name} for `sends: true`, or {USE_RELAY}"
                    ),
                )],
                Some(GatewayFacts { receives: true, .. }) => {
                    of_sender(&line.hostname, facts, GATEWAYS_PROVIDER)
                }
                _ => of_sender(&line.hostname, facts, "your internet provider"),
            };
            if line.relayed == Relayed::All {
                sending = vec![good(
                    "relay",
                    "all mail leaves through a relay, so the reverse name and block lists do not matter",
                )];
            }
            all.extend(sending);
        }
        Err(why) => {
            let why = format!("{why}. If the home has a fixed IPv4 address, {GIVE_ADDRESS}");
            all.push(unchecked(
                ADDRESS_FINDING,
                "the home's address, its reverse name and the block lists",
                why,
            ));
        }
    }
    all.push(outgoing(line));
    all.extend(line.ipv6.iter().map(|(address, reverse)| match reverse {
        Ok(Some((name, true))) => good("ipv6", format!("{address} has the reverse name {name}")),
        Ok(_) => good(
            "ipv6",
            format!(
                "{address} has no reverse name that agrees, which does no harm: mail leaves by IPv4 only"
            ),
        ),
        Err(why) => unchecked("ipv6", &format!("the reverse name of {address}"), why),
    }));
    all
}

const GATEWAYS_PROVIDER: &str = "the gateway's hoster or internet provider";

/// `provider` owns the address.
fn of_sender(hostname: &str, facts: &AddressFacts, provider: &str) -> Vec<CheckFinding> {
    let lists = facts.lists.iter().map(|(list, entry)| listed(list, facts.address, entry));
    [reverse_name(hostname, facts, provider), fixed_address(facts)].into_iter().chain(lists).collect()
}

fn carrier_nat(address: IpAddr, router: &Result<(IpAddr, bool), Unseen>) -> CheckFinding {
    let (key, what) = ("carrier-nat", "whether the address is shared with other customers");
    let compare = format!("See whether the router's own page shows {address}");
    match router {
        Ok((outer, _)) if *outer == address => good(key, "the router has this address itself"),
        Ok((outer, true)) => closed_line(
            key,
            format!(
                "the router's outer address is {outer}, not {address}: there is another router before it. If that is \
                 yours, forward the ports there too. If it is the provider's (carrier NAT), no mail can arrive: ask the \
                 provider for a public IPv4 address"
            ),
        ),
        Ok((outer, false)) => problem(
            key,
            format!(
                "the router's outer address is {outer}, but connections leave from {address}, perhaps through a VPN. \
                 The records get the router's. If mail is to arrive at another, {GIVE_ADDRESS}"
            ),
        ),
        Err(why) => unchecked(key, what, format!("{why}. {compare}")),
    }
}

fn incoming(line: &LineFacts, address: IpAddr, greeting: &Result<String, Unseen>) -> CheckFinding {
    let (key, hostname) = ("port-25-in", &line.hostname);
    let seen_from = line.gateway.as_ref().map_or(Vantage::Home, |gateway| gateway.seen_from);
    let receiver = line.gateway.as_ref().filter(|gateway| gateway.receives).map(|gateway| &gateway.name);
    let fix = match receiver {
        Some(name) => format!(
            "Ask {name} to open that port in its firewall and router; `thermidor status` shows whether {name} is reached"
        ),
        None => "Let the router forward that port to the home's floating address".to_owned(),
    };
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
        Err(why) if seen_from == Vantage::Outside => {
            problem(key, format!("port 25 of {address} does not lead to this mail server ({why}). {fix}"))
        }
        Err(why) if receiver.is_some() => {
            let why = format!("{why}. Send yourself a message from elsewhere. {fix}");
            unchecked(key, "port 25 from the internet", why)
        }
        Ok(line) => {
            problem(key, format!("another server answers on port 25 of {address}: \"{line}\". {fix}"))
        }
        Err(why) => {
            let why = format!(
                "{why}. Many routers do not let the home reach its own outer address. Send yourself a message from \
                 elsewhere; if it does not arrive, let the router forward port 25 to the home's floating address, and ask \
                 the provider whether it blocks that port"
            );
            unchecked(key, "port 25 from the internet", why)
        }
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
        Ok(Err(why)) if sender.is_some() => problem(
            key,
            format!(
                "no mail can be sent{through} ({why}). Many hosters block port 25 until their customer asks them to open \
                 it; otherwise {USE_RELAY}"
            ),
        ),
        Ok(Err(why)) => closed_line(
            key,
            format!(
                "port 25 to the internet is blocked ({why}), so no mail can be sent. Some routers and providers have a \
                 switch for it; otherwise {USE_RELAY}"
            ),
        ),
        Err(why) => unchecked(key, "port 25 to the internet", why),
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

fn reverse_name(hostname: &str, facts: &AddressFacts, provider: &str) -> CheckFinding {
    let (key, address) = ("reverse-name", facts.address);
    let wrong = match &facts.reverse {
        Ok(Some((name, true))) if name == hostname => {
            return good(key, format!("{address} has the reverse name {name}, and they agree"));
        }
        Ok(Some((name, false))) if name == hostname => {
            let text = format!(
                "{address} has the reverse name {name}, but that does not lead back to it. `thermidor mail dns` shows its record"
            );
            return problem(key, text);
        }
        Ok(Some((name, true))) => {
            format!("the reverse name of {address} is {name}, so mail from here often lands in junk")
        }
        Ok(Some((name, false))) => format!(
            "the reverse name of {address} is {name}, which does not lead back to it, so large providers refuse mail from here"
        ),
        Ok(None) => format!("{address} has no reverse name, so large providers refuse mail from here"),
        Err(why) => return unchecked(key, "the reverse name", why),
    };
    problem(key, format!("{wrong}. Ask {provider} to set it to {hostname}, or {USE_RELAY}"))
}

fn fixed_address(facts: &AddressFacts) -> CheckFinding {
    let key = "dynamic-address";
    let is_pooled = |name: &str| {
        let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
        words.any(|word| ["dyn", "dynamic", "dynip", "dhcp", "pool", "dialup"].contains(&word))
    };
    let sign = if facts.changed_ago_ms.is_some_and(|ago| ago < RECENT_MS) {
        "it has changed in the last 30 days"
    } else if facts.lists.iter().any(|(_, entry)| *entry == Ok(ListEntry::HomeLine)) {
        "Spamhaus knows it as that of a home line"
    } else if matches!(&facts.reverse, Ok(Some((name, _))) if is_pooled(name)) {
        "its reverse name says so"
    } else if facts.reverse.is_err() && facts.lists.iter().all(|(_, entry)| entry.is_err()) {
        return unchecked(
            key,
            "whether the address is dynamic",
            "neither its reverse name nor a block list could be read",
        );
    } else {
        return good(key, "nothing says that the address is dynamic");
    };
    let text = format!(
        "the address seems to be dynamic: {sign}. Many servers refuse mail from such an address. Ask for a fixed one, or {USE_RELAY}"
    );
    problem(key, text)
}

fn listed(list: &str, address: IpAddr, entry: &Result<ListEntry, Unseen>) -> CheckFinding {
    let key = &format!("block-list/{list}");
    match entry {
        Ok(ListEntry::Clean) => good(key, format!("{address} is not on {list}")),
        Ok(ListEntry::HomeLine) => {
            good(key, format!("{address} is on {list} only as a home line, not for spam"))
        }
        Ok(ListEntry::Listed) => problem(
            key,
            format!(
                "{address} is on the block list {list}, so many servers refuse mail from here. See whether a device or \
                 an account of the home sends spam (`thermidor mail queue`), then ask for removal on the list's web site. \
                 Until then {USE_RELAY}"
            ),
        ),
        Err(why) => list_unchecked(key, list, why),
    }
}

fn list_unchecked(key: &str, list: &str, why: &Unseen) -> CheckFinding {
    let why = format!(
        "{why}. Lists refuse large public resolvers; name another with `resolver` under `dns:`, or use the list's web site"
    );
    unchecked(key, &format!("the block list {list}"), why)
}

pub fn of_domain_list(domain: &str, list: &str, entry: &Result<ListEntry, Unseen>) -> CheckFinding {
    let key = &format!("block-list/{list}/{domain}");
    match entry {
        Ok(ListEntry::Clean) => good(key, format!("{domain} is not on {list}")),
        Ok(_) => problem(
            key,
            format!(
                "{domain} is on the block list {list}, so many servers refuse its mail, also through a relay. Ask for removal on the list's web site"
            ),
        ),
        Err(why) => list_unchecked(key, &format!("{list} for {domain}"), why),
    }
}

/// `dates`: when the domain was registered, and when it expires.
pub fn of_registration(
    domain: &str,
    dates: &Result<(Option<u64>, Option<u64>), Unseen>,
    now_ms: u64,
) -> Vec<CheckFinding> {
    let (key, what) = (&format!("age/{domain}"), format!("the age of {domain}"));
    let age = match dates {
        Ok((Some(since), _)) if now_ms.saturating_sub(*since) < RECENT_MS => problem(
            key,
            format!(
                "{domain} is less than 30 days old, and mail from new domains often lands in junk. That passes; until then send little, and to people who expect it"
            ),
        ),
        Ok((Some(_), _)) => good(key, format!("{domain} is more than 30 days old")),
        Ok((None, _)) => unchecked(key, &what, "its registry does not publish it"),
        Err(why) => unchecked(key, &what, why),
    };
    let key = &format!("expiry/{domain}");
    let expiry = dates.iter().filter_map(|(_, end)| *end).map(|end| match end.saturating_sub(now_ms) {
        ..RECENT_MS => problem(key, format!("{domain} expires within 30 days, and all of its mail stops then. See at your registrar that it is renewed")),
        _ => good(key, format!("{domain} does not expire within 30 days")),
    });
    // Without a finding, a problem that was told would be forgotten, and be mailed again.
    let unread = dates.as_ref().err().map(|why| unchecked(key, &format!("the expiry of {domain}"), why));
    [age].into_iter().chain(expiry).chain(unread).collect()
}

/// What a domain tells senders by MTA-STS, unless that is the home's own policy.
pub enum OtherPolicy {
    Absent,
    /// A record announces it: its text, or why that can't be read.
    Announced(Result<String, Unseen>),
}

pub fn of_other_policy(domain: &str, hostname: &str, found: &Result<OtherPolicy, Unseen>) -> CheckFinding {
    let (key, what) = (&format!("old-mta-sts/{domain}"), format!("an old MTA-STS policy of {domain}"));
    let delete = format!("delete the records _mta-sts.{domain} and mta-sts.{domain}");
    let policy = match found {
        Ok(OtherPolicy::Absent) => return good(key, format!("{domain} has no old MTA-STS policy")),
        Ok(OtherPolicy::Announced(Ok(policy))) => policy,
        Ok(OtherPolicy::Announced(Err(why))) => {
            let why = format!("a record announces one, but {why}. If it is the old provider's, {delete}");
            return unchecked(key, &what, why);
        }
        Err(why) => return unchecked(key, &what, why),
    };
    let Some(kept_s) = sts::forbids_for_s(policy, hostname) else {
        return good(key, format!("the MTA-STS policy of {domain} does not forbid {hostname}"));
    };
    let text = format!(
        "the MTA-STS policy of {domain} does not name {hostname}, so large providers deliver nothing here. If it is the \
         old provider's, {delete}; otherwise add the name to it. Senders may keep it for {} hours more, so wait that long \
         before you turn the MX",
        kept_s.div_ceil(3600)
    );
    problem(key, text)
}

/// `found`: the TLSA records for port 25 of the host. Who brings his own certificate may have made them for it.
pub fn of_tlsa(
    hostname: &str,
    has_own_certificate: bool,
    found: &Result<Vec<String>, Unseen>,
) -> CheckFinding {
    let (key, name) = ("old-tlsa", format!("_25._tcp.{hostname}"));
    let what = format!("the TLSA record of {name}");
    match found {
        Ok(values) if values.is_empty() => good(key, format!("{hostname} has no old TLSA record")),
        Ok(_) if has_own_certificate => unchecked(
            key,
            &what,
            "it is not compared with your certificate. If it is the old provider's, delete it",
        ),
        Ok(_) => problem(
            key,
            format!(
                "{name} has a TLSA record, which the home does not keep in step with its certificate. Senders that use \
                 DANE deliver nothing here unless the two agree: delete it before {hostname} leads to this home"
            ),
        ),
        Err(why) => unchecked(key, &what, why),
    }
}

/// `can_write`: whether `dns:` names a provider. What should not be there, and is not, gives no finding.
pub fn of_records(records: &[PlannedRecord], can_write: bool) -> Vec<CheckFinding> {
    let one = |planned: &PlannedRecord| {
        let (record, why) = (&planned.record, planned.why.as_deref().unwrap_or_default());
        let key = &format!("record/{}/{}", record.name, record.kind.as_str());
        let what =
            format!("the {} record of {} ({})", record.kind.as_str(), record.name, record.purpose.describe());
        let by_hand = "`thermidor mail dns` shows what to enter at your DNS provider";
        let fix = if can_write { "Run `thermidor mail dns --write`" } else { by_hand };
        let turn = if can_write { "run `thermidor mail dns --write --turn-mx`" } else { by_hand };
        Some(match planned.standing {
            RecordStanding::Right if record.values.is_empty() => return None,
            RecordStanding::Right => good(key, format!("{what} is right")),
            RecordStanding::Missing => problem(key, format!("{what} is missing. {fix}")),
            RecordStanding::Differs => problem(key, format!("{what} is not what it should be. {fix}")),
            RecordStanding::Waits => {
                problem(key, format!("{what} waits: {why}. When mail is to come here, {turn}"))
            }
            RecordStanding::ByHand => problem(key, format!("{what} needs you: {why}. {by_hand}")),
            RecordStanding::Unknown => unchecked(key, &what, why),
        })
    };
    records.iter().filter_map(one).collect()
}

/// `published_s` is the TTL of the host's address record, if it has one.
pub fn of_ttl(
    hostname: &str,
    kind: RecordKind,
    published_s: Result<Option<u32>, Unseen>,
) -> Option<CheckFinding> {
    let key = &format!("ttl/{hostname}/{}", kind.as_str());
    let what = format!("the TTL of the {} record of {hostname}", kind.as_str());
    Some(match published_s.transpose()? {
        Ok(ttl_s) if ttl_s <= kind.ttl_max_s() => good(key, format!("{what} is {ttl_s} s")),
        Ok(ttl_s) => problem(
            key,
            format!(
                "{what} is {ttl_s} s, so mail would go to an old address for that long. At your DNS provider, set the \
                 TTL of the record or of its zone to {} s",
                kind.ttl_s()
            ),
        ),
        Err(why) => unchecked(key, &what, why),
    })
}

#[cfg(test)]
#[path = "findings_tests.rs"]
mod tests;

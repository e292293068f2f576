//! What a check of mail can find wrong. The home stores these values, and `mail check` and `status` word them alike.

use super::dns_plan::RecordStanding;
use super::dns_records::{RecordKind, RecordPurpose};
use super::unseen::Unseen;
use crate::name::HomeName;
use crate::problem::{Problem, ProblemCode};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub const GIVE_ADDRESS: &str = "give it in mail's settings, as in `dns: { addresses: [ 203.0.113.7 ] }`";

const USE_RELAY: &str = "send through your provider's mail server with `relay:` in home.yaml";

const USE_GATEWAY: &str =
    "let a friend or a small rented server with a public address be the home's `gateway:`";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MailFault {
    /// Mail arrives through the gateway, but leaves from the home's own line.
    SenderUnnamed {
        gateway: HomeName,
    },
    /// The router's `outer` address is a private one.
    CarrierNat {
        outer: IpAddr,
        address: IpAddr,
    },
    /// Connections leave from another address than the router's.
    Tunnel {
        outer: IpAddr,
        address: IpAddr,
    },
    /// Port 25 does not lead to the mail server. `gateway` is the gateway that receives the home's mail, if any.
    Unreachable {
        address: IpAddr,
        gateway: Option<HomeName>,
        error: Unseen,
    },
    OtherServer {
        address: IpAddr,
        gateway: Option<HomeName>,
        greeting: String,
    },
    /// Outgoing port 25 is blocked at the gateway or, without a gateway, on the home's line.
    CannotSend {
        gateway: Option<HomeName>,
        error: Unseen,
    },
    /// The reverse name is missing or wrong. `found` is that name, and whether it leads back to the address.
    ReverseName {
        address: IpAddr,
        hostname: String,
        found: Option<(String, bool)>,
        is_gateways: bool,
    },
    DynamicAddress(DynamicSign),
    AddressListed {
        address: IpAddr,
        list: String,
    },
    DomainListed {
        domain: String,
        list: String,
    },
    NewDomain {
        domain: String,
    },
    DomainExpires {
        domain: String,
    },
    /// An MTA-STS policy forbids the host. Senders may keep that policy for `kept_s` seconds.
    OldPolicy {
        domain: String,
        hostname: String,
        kept_s: u64,
    },
    OldTlsa {
        hostname: String,
    },
    Record(RecordFault),
    LongTtl {
        hostname: String,
        kind: RecordKind,
        ttl_s: u32,
    },
}

/// Why an address seems to be dynamic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DynamicSign {
    Changed,
    ListedAsHomeLine,
    ReverseName,
}

/// A DNS record that is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordFault {
    pub name: String,
    pub kind: RecordKind,
    pub purpose: RecordPurpose,
    pub standing: RecordStanding,
    /// Whether `dns:` names a provider.
    pub can_write: bool,
}

fn advised_problem(text: String, hint: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::MailRecords, text).advise(". ", hint)
}

impl MailFault {
    /// Whether the line is closed to mail, so that a gateway is a way around it.
    pub fn needs_gateway(&self) -> bool {
        matches!(self, Self::CarrierNat { .. } | Self::CannotSend { gateway: None, .. })
    }

    pub fn problem(&self) -> Problem {
        match self {
            Self::SenderUnnamed { gateway } => advised_problem(
                format!(
                    "mail arrives through {gateway} but leaves from the home's own line, which the DNS records don't \
                     name, so it lands in junk"
                ),
                format!("ask {gateway} for `sends: true`, or {USE_RELAY}"),
            ),
            Self::CarrierNat { outer, address } => advised_problem(
                format!(
                    "the router's outer address is {outer}, not {address}: there is another router before it"
                ),
                format!(
                    "if that is yours, forward the ports there too. If it is the provider's (carrier NAT), no mail can \
                     arrive: ask the provider for a public IPv4 address, or {USE_GATEWAY}"
                ),
            ),
            Self::Tunnel { outer, address } => advised_problem(
                format!(
                    "the router's outer address is {outer}, but connections leave from {address}, perhaps through a \
                     VPN. The records get the router's"
                ),
                format!("if mail is to arrive at another, {GIVE_ADDRESS}"),
            ),
            Self::Unreachable { address, gateway, error } => advised_problem(
                format!("port 25 of {address} does not lead to this mail server ({error})"),
                open_port_advice(gateway.as_ref()),
            ),
            Self::OtherServer { address, gateway, greeting } => advised_problem(
                format!("another server answers on port 25 of {address}: \"{greeting}\""),
                open_port_advice(gateway.as_ref()),
            ),
            Self::CannotSend { gateway: Some(gateway), error } => advised_problem(
                format!("no mail can be sent through {gateway} ({error})"),
                format!(
                    "many hosters block port 25 until their customer asks them to open it; otherwise {USE_RELAY}"
                ),
            ),
            Self::CannotSend { gateway: None, error } => advised_problem(
                format!("port 25 to the internet is blocked ({error}), so no mail can be sent"),
                format!(
                    "some routers and providers have a switch for it; otherwise {USE_RELAY}, or {USE_GATEWAY}"
                ),
            ),
            Self::ReverseName { address, hostname, found, is_gateways } => {
                reverse_name_problem(*address, hostname, found.as_ref(), *is_gateways)
            }
            Self::DynamicAddress(sign) => {
                let sign = match sign {
                    DynamicSign::Changed => "it has changed in the last 30 days",
                    DynamicSign::ListedAsHomeLine => "Spamhaus knows it as that of a home line",
                    DynamicSign::ReverseName => "its reverse name says so",
                };
                advised_problem(
                    format!(
                        "the address seems to be dynamic: {sign}. Many servers refuse mail from such an address"
                    ),
                    format!("ask for a fixed one, or {USE_RELAY}"),
                )
            }
            Self::AddressListed { address, list } => advised_problem(
                format!("{address} is on the block list {list}, so many servers refuse mail from here"),
                format!(
                    "see whether a device or an account of the home sends spam (`thermidor mail queue`), then ask for \
                     removal on the list's web site. Until then {USE_RELAY}"
                ),
            ),
            Self::DomainListed { domain, list } => advised_problem(
                format!(
                    "{domain} is on the block list {list}, so many servers refuse its mail, also through a relay"
                ),
                "ask for removal on the list's web site",
            ),
            Self::NewDomain { domain } => advised_problem(
                format!("{domain} is less than 30 days old, and mail from new domains often lands in junk"),
                "that passes; until then send little, and to people who expect it",
            ),
            Self::DomainExpires { domain } => advised_problem(
                format!("{domain} expires within 30 days, and all of its mail stops then"),
                "see at your registrar that it is renewed",
            ),
            Self::OldPolicy { domain, hostname, kept_s } => advised_problem(
                format!(
                    "the MTA-STS policy of {domain} does not name {hostname}, so large providers deliver nothing here"
                ),
                format!(
                    "if it is the old provider's, {}; otherwise add the name to it. Senders may keep it for {} hours \
                     more, so wait that long before you turn the MX",
                    delete_policy_advice(domain),
                    kept_s.div_ceil(3600)
                ),
            ),
            Self::OldTlsa { hostname } => {
                let text = format!(
                    "_25._tcp.{hostname} has a TLSA record, which the home does not keep in step with its certificate. \
                     Senders that use DANE deliver nothing here unless the two agree"
                );
                Problem::new(ProblemCode::MailRecords, text)
                    .advise(": ", format!("delete it before {hostname} leads to this home"))
            }
            Self::Record(record) => record.problem(None),
            Self::LongTtl { hostname, kind, ttl_s } => advised_problem(
                format!(
                    "{} is {ttl_s} s, so mail would go to an old address for that long",
                    ttl_label(hostname, *kind)
                ),
                format!(
                    "at your DNS provider, set the TTL of the record or of its zone to {} s",
                    kind.ttl_s()
                ),
            ),
        }
    }
}

impl RecordFault {
    pub(super) fn label(&self) -> String {
        format!("the {} record of {} ({})", self.kind.as_str(), self.name, self.purpose.describe())
    }

    /// `reason` is the plan's explanation for a record that waits or needs a person. The home does not store it.
    pub(super) fn problem(&self, reason: Option<&str>) -> Problem {
        const BY_HAND: &str = "`thermidor mail dns` shows what to enter at your DNS provider";

        let label = self.label();
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let write = if self.can_write { "run `thermidor mail dns --write`" } else { BY_HAND };

        match self.standing {
            RecordStanding::Missing => advised_problem(format!("{label} is missing"), write),
            RecordStanding::Waits => {
                let turn =
                    if self.can_write { "run `thermidor mail dns --write --turn-mx`" } else { BY_HAND };
                advised_problem(
                    format!("{label} waits{reason}"),
                    format!("when mail is to come here, {turn}"),
                )
                .without_command()
            }
            RecordStanding::ByHand => advised_problem(format!("{label} needs you{reason}"), BY_HAND),
            _ => advised_problem(format!("{label} is not what it should be"), write),
        }
    }
}

fn reverse_name_problem(
    address: IpAddr,
    hostname: &str,
    found: Option<&(String, bool)>,
    is_gateways: bool,
) -> Problem {
    let text = match found {
        Some((name, _)) if name == hostname => {
            let text = format!("{address} has the reverse name {name}, but that does not lead back to it");
            return advised_problem(text, "`thermidor mail dns` shows its record");
        }
        Some((name, true)) => {
            format!("the reverse name of {address} is {name}, so mail from here often lands in junk")
        }
        Some((name, false)) => format!(
            "the reverse name of {address} is {name}, which does not lead back to it, so large providers refuse mail from here"
        ),
        None => format!("{address} has no reverse name, so large providers refuse mail from here"),
    };

    let owner =
        if is_gateways { "the gateway's hoster or internet provider" } else { "your internet provider" };
    advised_problem(text, format!("ask {owner} to set it to {hostname}, or {USE_RELAY}"))
}

/// Returns how to open a port. `gateway` is the gateway that receives the home's mail, if any.
pub(super) fn open_port_advice(gateway: Option<&HomeName>) -> String {
    match gateway {
        Some(name) => format!(
            "Ask {name} to open that port in its firewall and router; `thermidor status` shows whether {name} is reached"
        ),
        None => "Let the router forward that port to the home's floating address".to_owned(),
    }
}

pub(super) fn delete_policy_advice(domain: &str) -> String {
    format!("delete the records _mta-sts.{domain} and mta-sts.{domain}")
}

pub(super) fn ttl_label(hostname: &str, kind: RecordKind) -> String {
    format!("the TTL of the {} record of {hostname}", kind.as_str())
}

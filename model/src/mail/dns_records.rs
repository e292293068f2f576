//! The DNS records that a mail service wants. Names have no final dot, and a text is whole and has no quotes.

use super::caa::{CaaBinding, LETS_ENCRYPT};
use super::spf;
use crate::gateway::MailGateway;
use crate::spec::MailSpec;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub(super) const MX_PRIORITY: u16 = 10;
/// How much later than the home its friends are tried.
pub(super) const FRIENDS_LATER: u16 = 10;
pub(super) const DMARC_LENIENT: &str = "v=DMARC1; p=none";

/// Those that the home's own CAA records may name. Earlier releases also allowed ZeroSSL, which is never asked.
pub(super) const AUTHORITIES: [&str; 2] = [LETS_ENCRYPT, "sectigo.com"];

/// The longest piece of a text.
const PIECE_MAX_BYTES: usize = 255;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum RecordKind {
    A,
    Aaaa,
    Cname,
    Mx,
    Txt,
    Srv,
    Caa,
}

impl RecordKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Cname => "CNAME",
            Self::Mx => "MX",
            Self::Txt => "TXT",
            Self::Srv => "SRV",
            Self::Caa => "CAA",
        }
    }

    pub fn ttl_s(self) -> u32 {
        if matches!(self, Self::A | Self::Aaaa) { 300 } else { 3600 }
    }

    /// The longest TTL that does no harm. Senders try an old address for that long, and the home keeps former names and
    /// keys for more than a day.
    pub fn ttl_max_s(self) -> u32 {
        if matches!(self, Self::A | Self::Aaaa) { 3600 } else { 86_400 }
    }

    /// A value as a zone file has it. No control character is left in it.
    pub fn in_zone_file(self, value: &str) -> String {
        let escaped = |bytes: &[u8], special: &[u8]| -> String {
            let one = |&byte: &u8| match byte {
                _ if special.contains(&byte) => format!("\\{}", char::from(byte)),
                b' '..=b'~' => char::from(byte).to_string(),
                _ => format!("\\{byte:03}"),
            };
            bytes.iter().map(one).collect()
        };
        match self {
            Self::Txt => {
                let pieces = value.as_bytes().chunks(PIECE_MAX_BYTES).map(|piece| escaped(piece, b"\"\\"));
                format!("\"{}\"", pieces.collect::<Vec<_>>().join("\" \""))
            }
            Self::Cname | Self::Mx | Self::Srv => escaped(value.trim_end_matches('.').as_bytes(), b"") + ".",
            Self::A | Self::Aaaa | Self::Caa => escaped(value.as_bytes(), b""),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordPurpose {
    Address,
    Mx,
    Spf,
    Dkim,
    Dmarc,
    /// Where mail programs find their settings.
    Programs,
    MtaStsHost,
    MtaSts,
    TlsReports,
    Caa,
}

impl RecordPurpose {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Address => "the mail server's address",
            Self::Mx => "MX: where mail is delivered",
            Self::Spf => "SPF: who may send",
            Self::Dkim => "DKIM: a key for signatures",
            Self::Dmarc => "DMARC: what to do with forged mail",
            Self::Programs => "settings for mail programs",
            Self::MtaStsHost => "MTA-STS: where the policy is",
            Self::MtaSts => "MTA-STS: senders use TLS",
            Self::TlsReports => "TLS-RPT: where senders report",
            Self::Caa => "CAA: who may sign the certificate",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedRecord {
    pub purpose: RecordPurpose,
    /// The mail domain that has the name; `None`: it is in none of them, and is never written.
    pub domain: Option<String>,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: RecordKind,
    /// None: there should be no such record.
    pub values: Vec<String>,
}

/// What the records depend on besides the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordInputs {
    /// None: they are not known, and their records are left alone.
    pub addresses: Vec<IpAddr>,
    /// Selectors and their texts; a retired one has none.
    pub dkim: Vec<(String, Option<String>)>,
    pub backup_hosts: Vec<String>,
    pub policy_id: String,
    /// Whether the web server asks the usual authorities.
    pub has_usual_authorities: bool,
    pub gateway: Option<MailGateway>,
    /// Those of a gateway that sends mail, which arrives elsewhere.
    pub sending_addresses: Vec<IpAddr>,
    pub binding: Option<CaaBinding>,
}

/// The mail domain that has a name.
pub fn domain_of<'a>(settings: &'a MailSpec, name: &str) -> Option<&'a str> {
    let has_name =
        |domain: &&str| name.strip_suffix(*domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    settings.all_domains().filter(has_name).max_by_key(|domain| domain.len())
}

/// In the order in which they are written: what a record relies on comes before it.
pub fn wanted(settings: &MailSpec, inputs: &RecordInputs) -> Vec<WantedRecord> {
    use {RecordKind as Kind, RecordPurpose as For};
    let host = settings.hostname.as_str();
    let features = &settings.features;
    let mut all = Vec::new();
    let mut add = |purpose, name: &str, kind, values: Vec<String>| {
        let domain = domain_of(settings, name);
        all.push(WantedRecord { purpose, domain: domain.map(String::from), name: name.into(), kind, values });
    };
    for kind in [Kind::A, Kind::Aaaa].into_iter().filter(|_| !inputs.addresses.is_empty()) {
        let of_kind = inputs.addresses.iter().filter(|address| address.is_ipv4() == (kind == Kind::A));
        add(For::Address, host, kind, of_kind.map(IpAddr::to_string).collect());
    }
    let of_gateway = Vec::from_iter(inputs.sending_addresses.iter().map(|address| format!("ip4:{address}")));
    let of_relays = features.relays.iter().filter_map(|relay| relay.spf.as_deref());
    let senders = spf::record(host, of_relays.chain(of_gateway.iter().map(String::as_str)));
    let binding = inputs.binding.as_ref().filter(|binding| binding.authority.is_some());
    let services = [
        ("imaps", 993, true),
        ("submissions", 465, true),
        ("submission", 587, true),
        ("sieve", 4190, features.sieve),
        ("autodiscover", 443, features.pages),
        ("caldavs", 443, features.calendars),
        ("carddavs", 443, features.calendars),
    ];
    for domain in settings.all_domains() {
        let below = |label: &str| format!("{label}.{domain}");
        let friends =
            inputs.backup_hosts.iter().map(|friend| format!("{} {friend}", MX_PRIORITY + FRIENDS_LATER));
        add(
            For::Mx,
            domain,
            Kind::Mx,
            [format!("{MX_PRIORITY} {host}")].into_iter().chain(friends).collect(),
        );
        add(For::Spf, domain, Kind::Txt, vec![senders.clone()]);
        for (selector, text) in inputs.dkim.iter().filter(|_| features.dkim) {
            add(
                For::Dkim,
                &below(&format!("{selector}._domainkey")),
                Kind::Txt,
                Vec::from_iter(text.clone()),
            );
        }
        let dmarc = if features.dkim { "v=DMARC1; p=quarantine" } else { DMARC_LENIENT };
        add(For::Dmarc, &below("_dmarc"), Kind::Txt, vec![dmarc.into()]);
        if features.pages {
            add(For::MtaStsHost, &below("mta-sts"), Kind::Cname, vec![host.into()]);
            add(
                For::MtaSts,
                &below("_mta-sts"),
                Kind::Txt,
                vec![format!("v=STSv1; id={}", inputs.policy_id)],
            );
            let reports = format!("v=TLSRPTv1; rua=mailto:postmaster@{domain}");
            add(For::TlsReports, &below("_smtp._tls"), Kind::Txt, vec![reports]);
            add(For::Programs, &below("autoconfig"), Kind::Cname, vec![host.into()]);
            add(For::Programs, &below("autodiscover"), Kind::Cname, vec![host.into()]);
        }
        for (service, port, _) in services.iter().filter(|(_, _, is_on)| *is_on) {
            add(
                For::Programs,
                &below(&format!("_{service}._tcp")),
                Kind::Srv,
                vec![format!("0 1 {port} {host}")],
            );
        }
    }
    // A CAA record applies to all names below its own, so a domain gets none.
    let is_below = |domain: &str| host.ends_with(&format!(".{domain}"));
    let is_above = |domain: &str| format!(".{domain}").ends_with(&format!(".{host}"));
    if settings.all_domains().any(is_below) && !settings.all_domains().any(is_above) {
        // Bounces are checked by the server's name.
        add(For::Spf, host, Kind::Txt, vec![senders]);
        if features.acme && inputs.has_usual_authorities && binding.is_none() {
            add(For::Caa, host, Kind::Caa, vec![format!("0 issue \"{LETS_ENCRYPT}\"")]);
        }
    }
    if let Some(binding) = binding {
        // An alias of the host has the host's record. Names outside the mail domains are not the home's to write.
        let aliases =
            Vec::from_iter(all.iter().filter(|it| it.kind == Kind::Cname).map(|it| it.name.clone()));
        for name in binding.names.iter().filter(|name| !aliases.contains(name)) {
            let domain = domain_of(settings, name).map(String::from);
            let record = WantedRecord {
                purpose: For::Caa,
                domain,
                name: name.clone(),
                kind: Kind::Caa,
                values: vec![binding.value()],
            };
            all.extend(record.domain.is_some().then_some(record));
        }
    }
    all
}

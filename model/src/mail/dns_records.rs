//! The DNS records that a mail service wants. Names have no final dot, and a text is whole and has no quotes.

use super::caa::{CaaBinding, LETS_ENCRYPT};
use super::spf;
use crate::gateway::MailGateway;
use crate::spec::MailSpec;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub(super) const MX_PRIORITY: u16 = 10;
/// What is added to the home's MX priority for its friends, so that senders try them later.
pub(super) const FRIEND_PRIORITY_OFFSET: u16 = 10;

pub(super) const DMARC_LENIENT: &str = "v=DMARC1; p=none";

/// The authorities that the home's own CAA records may name. Earlier releases also allowed ZeroSSL, which is never
/// asked.
pub(super) const AUTHORITIES: [&str; 2] = [LETS_ENCRYPT, "sectigo.com"];

/// The longest quoted string in a TXT record.
const CHUNK_MAX_BYTES: usize = 255;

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

    /// Formats a value for a zone file, with all control characters escaped.
    pub fn in_zone_file(self, value: &str) -> String {
        let escaped = |bytes: &[u8], special: &[u8]| -> String {
            let escape = |&byte: &u8| match byte {
                _ if special.contains(&byte) => format!("\\{}", char::from(byte)),
                b' '..=b'~' => char::from(byte).to_string(),
                _ => format!("\\{byte:03}"),
            };
            bytes.iter().map(escape).collect()
        };

        match self {
            Self::Txt => {
                let chunks = value.as_bytes().chunks(CHUNK_MAX_BYTES).map(|chunk| escaped(chunk, b"\"\\"));
                format!("\"{}\"", chunks.collect::<Vec<_>>().join("\" \""))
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
    /// The mail domain that contains the name. `None` if no mail domain does, and then the record is never written.
    pub domain: Option<String>,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: RecordKind,
    /// Empty if there should be no such record.
    pub values: Vec<String>,
}

/// What the records depend on besides the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordInputs {
    /// The home's addresses. Empty if they are not known, and then their records are left alone.
    pub addresses: Vec<IpAddr>,
    /// The DKIM selectors and their texts. A retired selector has no text.
    pub dkim: Vec<(String, Option<String>)>,
    pub backup_hosts: Vec<String>,
    pub policy_id: String,
    /// Whether the web server asks the usual authorities.
    pub has_usual_authorities: bool,
    pub gateway: Option<MailGateway>,
    /// The addresses of a gateway that sends the home's mail while mail arrives elsewhere.
    pub sending_addresses: Vec<IpAddr>,
    pub binding: Option<CaaBinding>,
}

/// Returns the longest mail domain that contains a name.
pub fn domain_of<'a>(settings: &'a MailSpec, name: &str) -> Option<&'a str> {
    let has_name =
        |domain: &&str| name.strip_suffix(*domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    settings.all_domains().filter(has_name).max_by_key(|domain| domain.len())
}

/// Returns the records in the order in which they are written: what a record relies on comes before it.
pub fn wanted_records(settings: &MailSpec, inputs: &RecordInputs) -> Vec<WantedRecord> {
    let host = settings.hostname.as_str();
    let features = &settings.features;
    let mut list = WantedList { settings, records: Vec::new() };

    if !inputs.addresses.is_empty() {
        for kind in [RecordKind::A, RecordKind::Aaaa] {
            let of_kind =
                inputs.addresses.iter().filter(|address| address.is_ipv4() == (kind == RecordKind::A));
            list.add(RecordPurpose::Address, host, kind, of_kind.map(IpAddr::to_string).collect());
        }
    }

    let of_gateway: Vec<_> =
        inputs.sending_addresses.iter().map(|address| format!("ip4:{address}")).collect();
    let of_relays = features.relays.iter().filter_map(|relay| relay.spf.as_deref());
    let senders = spf::record(host, of_relays.chain(of_gateway.iter().map(String::as_str)));
    for domain in settings.all_domains() {
        list.add_delivery(domain, inputs, &senders);
        if features.pages {
            list.add_pages(domain, &inputs.policy_id);
        }
        list.add_services(domain);
    }

    // A CAA record applies to all names below its own, so a domain gets none.
    let binding = inputs.binding.as_ref().filter(|binding| binding.authority.is_some());
    let is_below = |domain: &str| host.ends_with(&format!(".{domain}"));
    let is_above = |domain: &str| format!(".{domain}").ends_with(&format!(".{host}"));
    if settings.all_domains().any(is_below) && !settings.all_domains().any(is_above) {
        // Bounces are checked by the server's name.
        list.add(RecordPurpose::Spf, host, RecordKind::Txt, vec![senders]);
        if features.acme && inputs.has_usual_authorities && binding.is_none() {
            list.add(RecordPurpose::Caa, host, RecordKind::Caa, vec![format!("0 issue \"{LETS_ENCRYPT}\"")]);
        }
    }

    if let Some(binding) = binding {
        list.add_binding(binding);
    }
    list.records
}

/// Collects the records that a mail service wants.
struct WantedList<'a> {
    settings: &'a MailSpec,
    records: Vec<WantedRecord>,
}

impl WantedList<'_> {
    fn add(&mut self, purpose: RecordPurpose, name: &str, kind: RecordKind, values: Vec<String>) {
        let domain = domain_of(self.settings, name).map(String::from);
        self.records.push(WantedRecord { purpose, domain, name: name.into(), kind, values });
    }

    /// Adds the MX, SPF, DKIM and DMARC records of a domain. `senders` is the text of the SPF record.
    fn add_delivery(&mut self, domain: &str, inputs: &RecordInputs, senders: &str) {
        let host = &self.settings.hostname;
        let has_dkim = self.settings.features.dkim;

        let friends = inputs
            .backup_hosts
            .iter()
            .map(|friend| format!("{} {friend}", MX_PRIORITY + FRIEND_PRIORITY_OFFSET));
        let servers = [format!("{MX_PRIORITY} {host}")].into_iter().chain(friends).collect();
        self.add(RecordPurpose::Mx, domain, RecordKind::Mx, servers);
        self.add(RecordPurpose::Spf, domain, RecordKind::Txt, vec![senders.to_owned()]);

        if has_dkim {
            for (selector, text) in &inputs.dkim {
                let name = subdomain(&format!("{selector}._domainkey"), domain);
                self.add(RecordPurpose::Dkim, &name, RecordKind::Txt, Vec::from_iter(text.clone()));
            }
        }

        let dmarc = if has_dkim { "v=DMARC1; p=quarantine" } else { DMARC_LENIENT };
        self.add(RecordPurpose::Dmarc, &subdomain("_dmarc", domain), RecordKind::Txt, vec![dmarc.into()]);
    }

    /// Adds the records for MTA-STS, for TLS reports, and for the pages with the settings for mail programs.
    fn add_pages(&mut self, domain: &str, policy_id: &str) {
        let host = self.settings.hostname.as_str();
        let below = |label: &str| subdomain(label, domain);

        self.add(RecordPurpose::MtaStsHost, &below("mta-sts"), RecordKind::Cname, vec![host.into()]);
        let policy = format!("v=STSv1; id={policy_id}");
        self.add(RecordPurpose::MtaSts, &below("_mta-sts"), RecordKind::Txt, vec![policy]);
        let reports = format!("v=TLSRPTv1; rua=mailto:postmaster@{domain}");
        self.add(RecordPurpose::TlsReports, &below("_smtp._tls"), RecordKind::Txt, vec![reports]);

        self.add(RecordPurpose::Programs, &below("autoconfig"), RecordKind::Cname, vec![host.into()]);
        self.add(RecordPurpose::Programs, &below("autodiscover"), RecordKind::Cname, vec![host.into()]);
    }

    /// Adds an SRV record for each protocol that is on.
    fn add_services(&mut self, domain: &str) {
        let host = &self.settings.hostname;
        let features = &self.settings.features;
        let services = [
            ("imaps", 993, true),
            ("submissions", 465, true),
            ("submission", 587, true),
            ("sieve", 4190, features.sieve),
            ("autodiscover", 443, features.pages),
            ("caldavs", 443, features.calendars),
            ("carddavs", 443, features.calendars),
        ];

        for (service, port, is_on) in services {
            if is_on {
                let name = subdomain(&format!("_{service}._tcp"), domain);
                self.add(RecordPurpose::Programs, &name, RecordKind::Srv, vec![format!("0 1 {port} {host}")]);
            }
        }
    }

    /// Adds the CAA records that allow certificates only to the home's account.
    fn add_binding(&mut self, binding: &CaaBinding) {
        let aliases = self.records.iter().filter(|record| record.kind == RecordKind::Cname);
        let aliases: Vec<_> = aliases.map(|record| record.name.clone()).collect();
        for name in &binding.names {
            // An alias of the host has the host's record. Names outside the mail domains are not the home's to write.
            if !aliases.contains(name) && domain_of(self.settings, name).is_some() {
                self.add(RecordPurpose::Caa, name, RecordKind::Caa, vec![binding.value()]);
            }
        }
    }
}

fn subdomain(label: &str, domain: &str) -> String {
    format!("{label}.{domain}")
}

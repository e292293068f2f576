//! Converts the values of records between text and the types of `hickory_proto` (lookups) and `dns_update`
//! (providers).

use crate::DnsError;
use dns_update::{CAARecord, DnsRecord, KeyValue, MXRecord, SRVRecord};
use hickory_proto::rr::{Name, RData};

/// The type of a record.
pub use dns_update::DnsRecordType as Kind;

/// Returns a name in lower case and without its final dot. The root is `.`.
fn normalized(name: &str) -> String {
    match name.trim_end_matches('.') {
        "" => ".".into(),
        name => name.to_ascii_lowercase(),
    }
}

pub(crate) fn of_name(name: &Name) -> String {
    normalized(&name.to_ascii())
}

pub(crate) fn of_answer(data: &RData) -> String {
    match data {
        RData::CNAME(name) => of_name(&name.0),
        RData::NS(name) => of_name(&name.0),
        RData::PTR(name) => of_name(&name.0),
        RData::MX(mx) => format!("{} {}", mx.preference, of_name(&mx.exchange)),
        RData::SRV(srv) => format!("{} {} {} {}", srv.priority, srv.weight, srv.port, of_name(&srv.target)),
        RData::TXT(txt) => String::from_utf8_lossy(&txt.txt_data.concat()).into_owned(),
        // The providers' library writes the parameters without spaces between them.
        RData::CAA(caa) => caa.to_string().replace("; ", ";"),
        other => other.to_string(),
    }
}

/// Returns the full name of a record's target. Some providers list a target relative to the zone: `@`, or one label.
fn in_zone(zone: &str, name: &str) -> String {
    match name {
        "@" => normalized(zone),
        _ if name.is_empty() || name.contains('.') => normalized(name),
        _ => normalized(&format!("{name}.{zone}")),
    }
}

/// Returns a TXT value as one string. Some providers list it as it was entered, which may be in quoted chunks.
fn unquoted(text: &str) -> String {
    match text.strip_circumfix('"', '"') {
        Some(chunks) => chunks.replace("\" \"", "").replace("\"\"", ""),
        None => text.into(),
    }
}

pub(crate) fn of_record(zone: &str, record: &DnsRecord) -> String {
    match record {
        DnsRecord::CNAME(name) => in_zone(zone, name),
        DnsRecord::MX(mx) => format!("{} {}", mx.priority, in_zone(zone, &mx.exchange)),
        DnsRecord::SRV(srv) => {
            format!("{} {} {} {}", srv.priority, srv.weight, srv.port, in_zone(zone, &srv.target))
        }
        DnsRecord::TXT(text) => unquoted(text),
        other => other.to_string(),
    }
}

pub(crate) fn to_record(kind: Kind, value: &str) -> Result<DnsRecord, DnsError> {
    let fields: Vec<&str> = value.split(' ').collect();
    let parsed = || {
        Some(match (kind, fields.as_slice()) {
            (Kind::A, _) => DnsRecord::A(value.parse().ok()?),
            (Kind::AAAA, _) => DnsRecord::AAAA(value.parse().ok()?),
            (Kind::TXT, _) => DnsRecord::TXT(value.into()),
            (Kind::CNAME, [_]) => DnsRecord::CNAME(value.into()),
            (Kind::MX, [priority, host]) => {
                DnsRecord::MX(MXRecord { priority: priority.parse().ok()?, exchange: (*host).into() })
            }
            (Kind::SRV, [priority, weight, port, host]) => DnsRecord::SRV(SRVRecord {
                priority: priority.parse().ok()?,
                weight: weight.parse().ok()?,
                port: port.parse().ok()?,
                target: (*host).into(),
            }),
            (Kind::CAA, ["0", "issue", text]) => {
                let mut parts = text.trim_matches('"').split(';');
                let name = parts.next().map(String::from);
                let option = |part: &str| {
                    part.split_once('=').map(|(key, value)| KeyValue { key: key.into(), value: value.into() })
                };
                let options = parts.map(option).collect::<Option<_>>()?;
                DnsRecord::CAA(CAARecord::Issue { issuer_critical: false, name, options })
            }
            _ => return None,
        })
    };
    parsed().ok_or_else(|| DnsError::new(format!("`{value}` is not a value of a record {kind}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_provider_lists_is_read_as_the_internet_sees_it() {
        for (kind, listed, seen) in [
            (Kind::TXT, r#""v=spf1 include:" "old.net -all""#, "v=spf1 include:old.net -all"),
            (Kind::TXT, r#""v=DMARC1; p=reject""#, "v=DMARC1; p=reject"),
            (Kind::TXT, r#"say "yes""#, r#"say "yes""#),
            (Kind::CNAME, "@", "example.org"),
            (Kind::CNAME, "Old.net", "old.net"),
            (Kind::MX, "10 mail", "10 mail.example.org"),
            (Kind::MX, "0 .", "0 ."),
        ] {
            assert_eq!(of_record("example.org", &to_record(kind, listed).unwrap()), seen);
        }
    }
}

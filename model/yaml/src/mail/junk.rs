//! What goes to Junk and how long it stays: the filter's lists, and `expire:`.

use crate::diagnostics::Findings;
use crate::fields::{Fields, items, text};
use crate::yaml_tree::Node;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_model::spec::{JunkSpec, mail_domain};

/// The filter reads its lists for each message.
const ENTRIES_MAX: usize = 1000;
const DAYS_MAX: u16 = 3650;
const FORWARDERS: &str = "trusted_forwarders";

pub(super) fn read(fields: &mut Fields<'_>, has_filter: bool, findings: &mut Findings) -> JunkSpec {
    let none = BTreeSet::new();
    let allow = list(fields, "allow_senders", &none, has_filter, findings);
    let block = list(fields, "block_senders", &allow, has_filter, findings);
    let forwarders = list(fields, FORWARDERS, &none, has_filter, findings);
    let mut junk = JunkSpec { allow, block, forwarders, junk_days: None, trash_days: None };
    let path = fields.at("expire");
    if let Some((key, node)) = fields.take_entry("expire")
        && let Some(mut expire) = Fields::of(node, key.place, &path, findings)
    {
        junk.junk_days = expire.read("junk", days, findings);
        junk.trash_days = expire.read("trash", days, findings);
        expire.finish(&["junk", "trash"], findings);
    }
    junk
}

fn list(
    fields: &mut Fields<'_>,
    key: &str,
    allowed: &BTreeSet<String>,
    has_filter: bool,
    findings: &mut Findings,
) -> BTreeSet<String> {
    let path = fields.at(key);
    let mut read = BTreeSet::new();
    let Some(node) = fields.take(key) else { return read };
    let entries = items(node, &path, findings);
    if entries.len() > ENTRIES_MAX {
        findings
            .error(node.place, format!("`{path}` has more than {ENTRIES_MAX} entries"))
            .help("list whole domains instead of their addresses");
        return read;
    }
    for item in entries {
        let Some(given) = text(item, &path, findings) else { continue };
        let (entry, help) = if key == FORWARDERS {
            let help = "write `marie@example.com`, `example.com`, `192.0.2.7`, or a network of at most /8, \
                        such as `192.0.2.0/24`";
            (network(given).or_else(|| sender(given)), help)
        } else if !given.is_ascii() {
            (None, "write the domain in its ASCII form: `idn2 müller.de` prints `xn--mller-kva.de`")
        } else {
            (sender(given), "write `ann@example.com`, or `example.com` for a domain and its subdomains")
        };
        let Some(entry) = entry else {
            findings.error(item.place, format!("`{path}` has the invalid entry `{given}`")).help(help);
            continue;
        };
        if allowed.contains(&entry) {
            findings
                .error(item.place, format!("{entry} is both allowed and blocked"))
                .help("keep one of them");
        }
        read.insert(entry);
    }
    if !has_filter && !read.is_empty() {
        findings.notice(node.place, format!("`{path}` has no effect without `spam_filter: true`"));
    }
    read
}

/// An address or a domain, in lower case.
fn sender(given: &str) -> Option<String> {
    // Digits alone are meant as an IP address.
    let domain = |name: &str| mail_domain(name).filter(|it| it.contains(char::is_alphabetic));
    let Some((local, rest)) = given.split_once('@') else { return domain(given) };
    let is_valid = (1..=64).contains(&local.len())
        && local.chars().all(|c| c.is_ascii_alphanumeric() || ".-_+='&#%~".contains(c));
    domain(rest).filter(|_| is_valid).map(|at| format!("{}@{at}", local.to_ascii_lowercase()))
}

/// `ADDRESS/BITS`, also for a single address.
fn network(given: &str) -> Option<String> {
    let address: IpAddr = given.split('/').next()?.parse().ok()?;
    let all: u8 = if address.is_ipv4() { 32 } else { 128 };
    let bits: u8 = match given.split_once('/') {
        Some((_, bits)) => bits.parse().ok()?,
        None => all,
    };
    (8..=all).contains(&bits).then(|| format!("{address}/{bits}"))
}

fn days(node: &Node, path: &str, findings: &mut Findings) -> Option<u16> {
    let given = text(node, path, findings).filter(|given| *given != "never")?;
    let count = given.strip_suffix('d').and_then(|number| number.parse::<u16>().ok());
    let count = count.filter(|count| (1..=DAYS_MAX).contains(count));
    if count.is_none() {
        findings
            .error(node.place, format!("`{path}` must be from 1d to {DAYS_MAX}d, not `{given}`"))
            .help("write whole days, as in `30d`, or `never` to keep the messages");
    }
    count
}

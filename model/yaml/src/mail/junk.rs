//! What goes to Junk and how long it stays: the filter's lists, and `expire:`.

use crate::diagnostics::Findings;
use crate::fields::{Fields, items, text};
use crate::yaml_tree::Node;
use std::collections::BTreeSet;
use std::net::IpAddr;
use thermidor_model::spec::{JunkSpec, mail_domain};

/// The most entries of a list. It is limited because the filter reads its lists for each message.
const ENTRIES_MAX: usize = 1000;

const DAYS_MAX: u16 = 3650;
const FORWARDERS: &str = "trusted_forwarders";

pub(super) fn read(fields: &mut Fields<'_>, has_filter: bool, findings: &mut Findings) -> JunkSpec {
    let empty = BTreeSet::new();
    let allow = read_list(fields, "allow_senders", &empty, has_filter, findings);
    let block = read_list(fields, "block_senders", &allow, has_filter, findings);
    let forwarders = read_list(fields, FORWARDERS, &empty, has_filter, findings);
    let mut junk = JunkSpec { allow, block, forwarders, junk_days: None, trash_days: None };

    let path = fields.path_of("expire");
    if let Some((key, node)) = fields.take_entry("expire")
        && let Some(mut expire) = Fields::of(node, key.place, &path, findings)
    {
        junk.junk_days = expire.read("junk", days, findings);
        junk.trash_days = expire.read("trash", days, findings);
        expire.finish(&["junk", "trash"], findings);
    }
    junk
}

/// Reads the list of senders at `key`. An entry that is also in `allowed` is an error.
fn read_list(
    fields: &mut Fields<'_>,
    key: &str,
    allowed: &BTreeSet<String>,
    has_filter: bool,
    findings: &mut Findings,
) -> BTreeSet<String> {
    let path = fields.path_of(key);
    let mut senders = BTreeSet::new();
    let Some(node) = fields.take(key) else { return senders };

    let entries = items(node, &path, findings);
    if entries.len() > ENTRIES_MAX {
        findings
            .error(node.place, format!("`{path}` has more than {ENTRIES_MAX} entries"))
            .help("list whole domains instead of their addresses");
        return senders;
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
        senders.insert(entry);
    }

    if !has_filter && !senders.is_empty() {
        findings.notice(node.place, format!("`{path}` has no effect without `spam_filter: true`"));
    }
    senders
}

/// Parses an address or a domain, and returns it in lower case.
fn sender(given: &str) -> Option<String> {
    // Digits alone are meant as an IP address.
    let domain = |name: &str| mail_domain(name).filter(|it| it.contains(char::is_alphabetic));
    let Some((local, rest)) = given.split_once('@') else { return domain(given) };
    let is_valid = (1..=64).contains(&local.len())
        && local.chars().all(|c| c.is_ascii_alphanumeric() || ".-_+='&#%~".contains(c));
    let domain = domain(rest)?;
    is_valid.then(|| format!("{}@{domain}", local.to_ascii_lowercase()))
}

/// Parses a network or a single address, and returns it as `ADDRESS/BITS`.
fn network(given: &str) -> Option<String> {
    let address: IpAddr = given.split('/').next()?.parse().ok()?;
    let address_bits: u8 = if address.is_ipv4() { 32 } else { 128 };
    let bits: u8 = match given.split_once('/') {
        Some((_, bits)) => bits.parse().ok()?,
        None => address_bits,
    };
    (8..=address_bits).contains(&bits).then(|| format!("{address}/{bits}"))
}

fn days(node: &Node, path: &str, findings: &mut Findings) -> Option<u16> {
    let given = text(node, path, findings)?;
    if given == "never" {
        return None;
    }

    let count = given.strip_suffix('d').and_then(|number| number.parse::<u16>().ok());
    let count = count.filter(|count| (1..=DAYS_MAX).contains(count));
    if count.is_none() {
        findings
            .error(node.place, format!("`{path}` must be from 1d to {DAYS_MAX}d, not `{given}`"))
            .help("write whole days, as in `30d`, or `never` to keep the messages");
    }
    count
}

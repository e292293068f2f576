//! SPF records (RFC 7208): ours, and how it joins one that is there.

/// A record that causes more look-ups than this fails for every sender.
pub const LOOKUPS_MAX: usize = 10;

const VERSION: &str = "v=spf1";

pub fn is_record(text: &str) -> bool {
    text.split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case(VERSION))
}

/// `a:` follows an address that changes.
pub(super) fn record<'a>(host: &str, of_relays: impl Iterator<Item = &'a str>) -> String {
    let terms = of_relays.collect::<Vec<_>>().join(" ");
    merged(&[format!("{VERSION} a:{host} {terms} ~all")], VERSION)
}

fn terms(record: &str) -> impl Iterator<Item = &str> {
    record.split_whitespace().skip(1)
}

fn is_same(a: &str, b: &str) -> bool {
    a.trim_start_matches('+').eq_ignore_ascii_case(b.trim_start_matches('+'))
}

/// A term's name in lower case, and what follows it.
fn parts(term: &str) -> (String, &str) {
    let term = term.trim_start_matches(['+', '-', '~', '?']);
    let (name, rest) = term.split_once([':', '=', '/']).unwrap_or((term, ""));
    (name.to_ascii_lowercase(), rest)
}

/// Whether a term says what becomes of all other senders.
fn is_ending(term: &str) -> bool {
    matches!(parts(term).0.as_str(), "all" | "redirect")
}

/// The terms that count: none after `all` does.
fn senders(record: &str) -> impl Iterator<Item = &str> {
    terms(record).take_while(|term| parts(term).0 != "all").filter(|term| !is_ending(term))
}

/// Whether a record names every sender that another does.
pub(super) fn covers(record: &str, other: &str) -> bool {
    senders(other).all(|term| senders(record).any(|known| is_same(known, term)))
}

/// Whether a record lets somebody send who is not in ours.
pub(super) fn allows_others(record: &str, ours: &str) -> bool {
    !covers(ours, record) || terms(record).any(|term| parts(term).0 == "redirect")
}

/// One record with our senders and all that are there. It ends as the first that is there does.
pub(super) fn merged(there: &[String], ours: &str) -> String {
    let mut all = vec![VERSION];
    for term in senders(ours).chain(there.iter().flat_map(|record| senders(record))) {
        if !all.iter().any(|known| is_same(known, term)) {
            all.push(term);
        }
    }
    all.extend(terms(there.first().map_or(ours, String::as_str)).filter(|term| is_ending(term)));
    all.join(" ")
}

/// How many look-ups a record causes itself, and the names of the records that it brings in.
pub fn lookups(record: &str) -> (usize, Vec<String>) {
    let mut count = 0;
    let mut names = Vec::new();
    for (name, rest) in terms(record).map(parts) {
        let brings_in = matches!(name.as_str(), "include" | "redirect");
        count += usize::from(brings_in || matches!(name.as_str(), "a" | "mx" | "ptr" | "exists"));
        // A name with a macro depends on the message.
        if brings_in && !rest.contains('%') {
            names.push(rest.trim_end_matches('.').to_ascii_lowercase());
        }
    }
    (count, names)
}

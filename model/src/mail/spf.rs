//! SPF records (RFC 7208): the home's own, and how it is merged with existing ones.

/// A record that causes more look-ups than this fails for every sender.
pub const LOOKUPS_MAX: usize = 10;

const VERSION: &str = "v=spf1";

pub fn is_record(text: &str) -> bool {
    text.split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case(VERSION))
}

/// Returns the home's record. It names the host with `a:`, which follows an address that changes.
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

/// Splits a term into its name, in lower case, and the rest.
fn parts(term: &str) -> (String, &str) {
    let term = term.trim_start_matches(['+', '-', '~', '?']);
    let (name, rest) = term.split_once([':', '=', '/']).unwrap_or((term, ""));
    (name.to_ascii_lowercase(), rest)
}

/// Whether a term says what becomes of all other senders.
fn is_ending(term: &str) -> bool {
    matches!(parts(term).0.as_str(), "all" | "redirect")
}

/// Returns the terms that name senders. No term after `all` counts.
fn senders(record: &str) -> impl Iterator<Item = &str> {
    terms(record).take_while(|term| parts(term).0 != "all").filter(|term| !is_ending(term))
}

/// Whether a record names every sender that another does.
pub(super) fn covers(record: &str, other: &str) -> bool {
    senders(other).all(|term| senders(record).any(|known| is_same(known, term)))
}

/// Whether a record allows a sender that `ours` does not name.
pub(super) fn allows_others(record: &str, ours: &str) -> bool {
    !covers(ours, record) || terms(record).any(|term| parts(term).0 == "redirect")
}

/// Returns one record with the senders of `ours` and of all existing records. It ends as the first existing one does.
pub(super) fn merged(existing: &[String], ours: &str) -> String {
    let mut all = vec![VERSION];
    for term in senders(ours).chain(existing.iter().flat_map(|record| senders(record))) {
        if !all.iter().any(|known| is_same(known, term)) {
            all.push(term);
        }
    }

    let ending_from = existing.first().map_or(ours, String::as_str);
    all.extend(terms(ending_from).filter(|term| is_ending(term)));
    all.join(" ")
}

/// Returns how many look-ups a record causes itself, and the names of the records that it includes.
pub fn lookups(record: &str) -> (usize, Vec<String>) {
    let mut count = 0;
    let mut names = Vec::new();
    for (name, rest) in terms(record).map(parts) {
        let includes = matches!(name.as_str(), "include" | "redirect");
        if includes || matches!(name.as_str(), "a" | "mx" | "ptr" | "exists") {
            count += 1;
        }
        // A name with a macro depends on the message.
        if includes && !rest.contains('%') {
            names.push(rest.trim_end_matches('.').to_ascii_lowercase());
        }
    }
    (count, names)
}

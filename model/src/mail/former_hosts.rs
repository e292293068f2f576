//! The host names that a mail service had before. Senders deliver to such a name for as long as an MX record has it, so
//! it stays in the MTA-STS policy and keeps its certificate until then.

use super::MailView;
use crate::event::MailEventKind;
use crate::name::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How long a name stays after the last MX record has lost it. Resolvers keep a record for a day at most.
const RETENTION_MS: u64 = 2 * 24 * 3_600_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerHostsRecord {
    /// Since when each name has been in no MX record. `None` if an MX record has it, or if that is not known yet.
    pub unused_since_ms: BTreeMap<String, Option<UnixMs>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerHostsChange {
    /// The names that were looked for in the MX records of all domains.
    pub sought: BTreeSet<String>,
    /// The sought names that an MX record has.
    pub found: BTreeSet<String>,
}

impl FormerHostsRecord {
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.unused_since_ms.keys()
    }

    /// The names that an MX record may still have.
    pub fn used(&self) -> impl Iterator<Item = &String> {
        self.unused_since_ms.iter().filter(|(_, since)| since.is_none()).map(|(name, _)| name)
    }

    /// Returns this record as it is after a check of the MX records.
    pub fn after(&self, check: &FormerHostsChange, at: UnixMs) -> Self {
        let next = |(name, since): (&String, &Option<UnixMs>)| {
            let since = match (check.sought.contains(name), check.found.contains(name)) {
                (false, _) => *since,
                (true, true) => None,
                (true, false) if since.is_some_and(|since| at.abs_diff(since) >= RETENTION_MS) => {
                    return None;
                }
                (true, false) => since.or(Some(at)),
            };
            Some((name.clone(), since))
        };
        Self { unused_since_ms: self.unused_since_ms.iter().filter_map(next).collect() }
    }

    pub fn change(&mut self, view: MailView<'_>, check: &FormerHostsChange) -> Vec<MailEventKind> {
        let before = self.clone();
        *self = before.after(check, view.at);
        let gone = before.names().filter(|name| !self.unused_since_ms.contains_key(*name));
        gone.map(|name| MailEventKind::FormerHostDropped { host: name.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_while_an_mx_record_has_it_and_two_days_longer() {
        let names = |all: &[&str]| all.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let check = |found: &[&str]| FormerHostsChange { sought: names(&["old"]), found: names(found) };
        let new =
            FormerHostsRecord { unused_since_ms: ["old", "newer"].map(|n| (n.to_owned(), None)).into() };
        assert_eq!(new.after(&check(&["old"]), 9 * RETENTION_MS), new);

        let turned = new.after(&check(&[]), 1);
        assert_eq!(Vec::from_iter(turned.used()), ["newer"]);
        assert_eq!(turned.after(&check(&[]), RETENTION_MS), turned);
        assert_eq!(turned.after(&check(&["old"]), 9 * RETENTION_MS), new, "the record was turned back");
        assert_eq!(Vec::from_iter(turned.after(&check(&[]), RETENTION_MS + 1).names()), ["newer"]);
    }
}

//! Checks that every acknowledged item is there.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The result of the check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The number of acknowledged items.
    pub acknowledged: usize,
    /// Acknowledged items that are lost.
    pub missing: Vec<String>,
    /// The number of items that are present more than once. This is allowed, since an acknowledgement may be lost.
    pub duplicates: usize,
    /// The number of present items, including duplicates.
    pub present: usize,
}

/// Compares the acknowledged items with the present ones.
pub fn audit(acknowledged: &[String], present: &[String]) -> Audit {
    let mut occurrences: BTreeMap<&str, usize> = BTreeMap::new();
    for name in present {
        *occurrences.entry(name).or_default() += 1;
    }

    Audit {
        acknowledged: acknowledged.len(),
        missing: acknowledged.iter().filter(|n| !occurrences.contains_key(n.as_str())).cloned().collect(),
        duplicates: occurrences.values().filter(|n| **n > 1).count(),
        present: present.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_named_and_duplicates_are_counted() {
        let names = |list: &[&str]| list.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let result = audit(&names(&["a", "b", "c"]), &names(&["a", "a", "c", "never-acknowledged"]));
        assert_eq!(result.missing, ["b"]);
        assert_eq!((result.acknowledged, result.present, result.duplicates), (3, 4, 1));
    }
}

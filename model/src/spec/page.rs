//! The settings of the home's web page.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const PAGE_PORT: u16 = 7472;

/// `page:`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PageSpec {
    /// `page: false`
    pub is_closed: bool,
    pub port: u16,
    /// Further host names at which the page is served.
    pub names: BTreeSet<String>,
    /// The lowest and the highest target that the family may set.
    pub family_range_c: (f64, f64),
    /// What the page calls radiators, services and apps, by their names.
    pub titles: BTreeMap<String, String>,
}

impl Default for PageSpec {
    fn default() -> Self {
        Self {
            is_closed: false,
            port: PAGE_PORT,
            names: BTreeSet::new(),
            family_range_c: (15.0, 24.0),
            titles: BTreeMap::new(),
        }
    }
}

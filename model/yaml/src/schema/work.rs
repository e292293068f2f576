//! The settings of YaCy, and `jobs:`.

use super::TextOr;
use schemars::JsonSchema;
use std::collections::BTreeMap;

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct YacySettings {
    /// The search network. Default: what is set in YaCy's own pages, at first `webportal`. `contribute` switches to `freeworld`.
    network: Option<YacyNetwork>,
    /// Java heap. Default: what is set in YaCy's own pages, at first 600m.
    heap: Option<String>,
    /// The administrator's password: `secret:NAME`, set with `thermidor secret set NAME`. Without it nobody can log in.
    #[schemars(regex(pattern = "^secret:"))]
    password: Option<String>,
    /// The web sites to index.
    sites: Option<Vec<TextOr<CrawledSite>>>,
    /// Whether it crawls for the public network while heat is wanted. Default: false.
    contribute: Option<Contribution>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum YacyNetwork {
    Freeworld,
    Webportal,
    Intranet,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct CrawledSite {
    /// Where the crawl begins. It stays in that folder of the site.
    url: String,
    /// How many links it follows from there. Default: 3.
    depth: Option<u32>,
    /// Interval between crawls. Default: 7d.
    every: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Contribution {
    Switch(bool),
    Limited(ContributionLimit),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct ContributionLimit {
    /// The most pages that YaCy loads in a minute. With `true` it is 60.
    pages_a_minute: u32,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct Lending {
    /// The friends whose jobs run here while heat is wanted, by name.
    r#for: Option<BTreeMap<String, LendingTerms>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct LendingTerms {
    /// The most energy that its jobs get in a calendar month, from the whole home.
    kwh_a_month: f64,
    /// The most memory that they get on each radiator: `4g`.
    memory: String,
    /// The most disk space that they get on each radiator: `20g`.
    disk: String,
}

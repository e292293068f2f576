//! Which sites YaCy has crawled, and which is due. The code is pure: time comes in as an argument.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::CrawledSite;
use thermidor_services::yacy_admin::{CrawlerStatus, UnmarkedCrawl, UnwantedPages};
use thermidor_services::yacy_scope::CrawlScope;

/// A crawl has ended when the queue has been empty for so long. Pages that are being parsed are in no queue.
const QUIET_MS: u64 = 15_000;
/// A busy YaCy may take so long to show a page that it has loaded.
const INDEXING_MS: u64 = 60_000;
/// For so long after a start, a rejection is looked for without waiting for the queue, which all sites share.
const STARTING_MS: u64 = 300_000;

/// A crawl whose first page has failed is tried again after this delay.
const FAILED_RETRY_DELAY_MS: u64 = 3_600_000;
/// Any other crawl that has indexed nothing may have loaded the whole site, so it waits longer.
const EMPTY_RETRY_DELAY_MS: u64 = 24 * FAILED_RETRY_DELAY_MS;

/// The crawls of one YaCy. The record is kept in YaCy's volume, so it moves and is restored with the index.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrawlRecord {
    /// Whether the pause was set by the daemon, for the thermostat or for lack of space, and not by a person.
    pub is_paused_for_heat: bool,
    /// The line of YaCy's settings that names its network.
    network: String,
    /// The last crawl of each site, by URL.
    crawls: BTreeMap<String, Crawl>,
    /// The URL on which YaCy's viewer has just failed.
    #[serde(skip)]
    unviewed: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Crawl {
    pub started_ms: UnixMs,
    depth: u32,
    /// How many documents the crawl has indexed, or `None` if it has not ended.
    documents: Option<u64>,
    /// This is `None` in the record of an earlier version, whose filter and count were wrong.
    pub scope: Option<CrawlScope>,
    /// The scopes of all the site's crawls.
    pub scopes: BTreeSet<CrawlScope>,
    /// The ids under which YaCy knows this crawl.
    handles: Vec<String>,
    /// Where the redirects of the site's address have ended.
    pub first_page: Option<CrawlScope>,
    /// Whether the crawl was lost or deleted.
    is_void: bool,
    /// Why the first page was not loaded.
    pub failure: Option<String>,
    /// YaCy's reason for not indexing a page that it has loaded.
    pub rejection: Option<String>,
    /// Whether the index has pages of the site, if only from earlier crawls.
    pub has_pages: bool,
    /// The start of the last crawl that has indexed something.
    succeeded_ms: Option<UnixMs>,
    /// When the site's pages were first deleted, after it had left home.yaml.
    removed_ms: Option<UnixMs>,
    /// When the crawl was last started or found under way, if that was since YaCy's start.
    #[serde(skip)]
    busy_ms: Option<UnixMs>,
    /// When the index was last asked for the crawl's result.
    #[serde(skip)]
    reviewed_ms: Option<UnixMs>,
}

/// What the index has of a site.
#[derive(Default)]
pub struct CrawlYield {
    /// How many documents were indexed since the crawl's start.
    pub documents: u64,
    pub has_pages: bool,
    pub failure: Option<String>,
}

/// What is to be done about a site that home.yaml no longer has.
pub struct SiteRemoval {
    pub url: String,
    /// The handles of the crawls to end.
    pub handles: Vec<String>,
    pub pages: UnwantedPages,
}

impl Crawl {
    fn is_valid(&self) -> bool {
        self.scope.is_some() && !self.is_void
    }

    fn is_running(&self) -> bool {
        self.is_valid() && self.documents.is_none()
    }

    fn is_empty(&self) -> bool {
        self.is_valid() && self.documents == Some(0)
    }

    fn is_quiet_for(&self, ms: u64, now: UnixMs) -> bool {
        self.busy_ms.is_none_or(|busy| busy.abs_diff(now) >= ms)
    }

    pub fn has_ended(&self, now: UnixMs) -> bool {
        self.documents.is_some() || self.is_quiet_for(QUIET_MS, now)
    }

    /// Late pages become ever less likely, so the backoff is a quarter of the time since the crawl's end.
    fn is_review_due(&self, now: UnixMs) -> bool {
        let ended_ms = self.busy_ms.unwrap_or(self.started_ms);
        self.reviewed_ms.is_none_or(|last| last.abs_diff(now) >= last.abs_diff(ended_ms) / 4)
    }

    fn is_due(&self, site: &CrawledSite, now: UnixMs) -> bool {
        let retry_delay_ms =
            if self.failure.is_some() { FAILED_RETRY_DELAY_MS } else { EMPTY_RETRY_DELAY_MS };
        let every_ms = if self.is_empty() { retry_delay_ms.min(site.interval_ms) } else { site.interval_ms };
        let is_old = self.depth != site.depth || self.started_ms.abs_diff(now) >= every_ms;
        !self.is_valid() || (is_old && !self.is_running())
    }
}

impl CrawlRecord {
    /// Forgets the crawls if the network has changed. Each network has an index of its own, but a pause holds for all.
    pub fn in_network(mut self, network: &str) -> Self {
        if std::mem::replace(&mut self.network, network.to_owned()) != network {
            self.crawls.clear();
        }
        self
    }

    /// Records which crawls were lost with a queue. Returns the crawls to query the index about: young ones, those that
    /// have just ended, and now and then the empty ones, whose pages may come late.
    pub fn crawls_to_review<'a>(
        &mut self,
        sites: &'a [CrawledSite],
        status: &CrawlerStatus,
        now: UnixMs,
    ) -> Vec<(&'a CrawledSite, Crawl)> {
        let mut open = Vec::new();
        for site in sites {
            let Some(crawl) = self.crawls.get_mut(&site.url) else { continue };
            crawl.removed_ms = None;
            if crawl.is_running() {
                if status.queue > 0 && status.alive.iter().any(|(_, handle)| crawl.handles.contains(handle)) {
                    crawl.busy_ms = Some(now);
                }
                crawl.is_void = crawl.busy_ms.is_none();
            }

            let is_young = crawl.started_ms.abs_diff(now) < STARTING_MS;
            let may_have_late_pages = crawl.is_empty() && crawl.is_review_due(now);
            if may_have_late_pages || (crawl.is_running() && (is_young || crawl.has_ended(now))) {
                open.push((site, crawl.clone()));
            }
        }
        open
    }

    pub fn record_rejection(&mut self, site: &CrawledSite, reason: String) {
        if let Some(crawl) = self.crawls.get_mut(&site.url) {
            crawl.rejection = Some(reason);
        }
    }

    /// Records the end of a crawl. Returns the pages that two crawls in a row have missed, since a single crawl may
    /// have met a site under repair.
    pub fn record_end(
        &mut self,
        sites: &[CrawledSite],
        site: &CrawledSite,
        crawl_yield: CrawlYield,
        now: UnixMs,
    ) -> Option<UnwantedPages> {
        let crawl = self.crawls.get_mut(&site.url)?;
        crawl.reviewed_ms = Some(now);
        let failure = crawl.failure.take().or(crawl_yield.failure);
        crawl.failure = if crawl_yield.documents == 0 { failure } else { None };
        if crawl_yield.documents > 0 || crawl.failure.is_some() || crawl.is_quiet_for(INDEXING_MS, now) {
            crawl.documents = Some(crawl_yield.documents);
            crawl.has_pages = crawl_yield.has_pages;
        }

        if crawl_yield.documents == 0 {
            return None;
        }
        let before = crawl.succeeded_ms.replace(crawl.started_ms)?;
        let within = crawl.scopes.clone();
        Some(UnwantedPages {
            loaded_before_ms: Some(before),
            ..self.exclusive_pages(&site.url, within, sites)
        })
    }

    /// Returns the handles that the site's last crawl has left in YaCy.
    pub fn handles(&self, site: &CrawledSite) -> Vec<String> {
        self.crawls.get(&site.url).map(|crawl| crawl.handles.clone()).unwrap_or_default()
    }

    /// Records that YaCy's viewer has failed on a site. The second failure in a row counts as the site's, or the site
    /// would be loaded without end and hold up all others.
    pub fn record_viewer_failure(&mut self, site: &CrawledSite, reason: String, now: UnixMs) {
        if self.unviewed.replace(site.url.clone()).is_some_and(|url| url == site.url) {
            let scope = CrawlScope::below(&site.url);
            let handles = self.handles(site);
            self.record_start(site, &site.url, scope, handles, Some(reason), now);
        }
    }

    pub fn record_start(
        &mut self,
        site: &CrawledSite,
        first_page: &str,
        scope: CrawlScope,
        handles: Vec<String>,
        refusal: Option<String>,
        now: UnixMs,
    ) {
        self.unviewed = None;
        let crawl = self.crawls.entry(site.url.clone()).or_default();
        crawl.is_void = false;
        crawl.rejection = None;
        crawl.reviewed_ms = None;
        crawl.has_pages |= crawl.scope.is_none() && crawl.documents.is_some_and(|count| count > 0);

        crawl.first_page = Some(CrawlScope::below(first_page));
        crawl.scopes.insert(scope.clone());
        crawl.scope = Some(scope);
        crawl.depth = site.depth;
        crawl.handles = handles;
        crawl.started_ms = now;
        crawl.busy_ms = Some(now);

        // A crawl that YaCy has refused has ended already.
        crawl.documents = refusal.is_some().then_some(0);
        crawl.failure = refusal;
    }

    /// Returns the next site to crawl. A site waits while its host is crawled, which after a redirect may be a
    /// subdomain, because a new crawl would end the running one.
    pub fn due<'a>(&self, sites: &'a [CrawledSite], now: UnixMs) -> Option<&'a CrawledSite> {
        sites.iter().find(|site| {
            let first = CrawlScope::below(&site.url);
            let running = self.crawls.values().filter(|crawl| crawl.is_running());
            self.crawls.get(&site.url).is_none_or(|crawl| crawl.is_due(site, now))
                && running.filter_map(|crawl| crawl.scope.as_ref()).all(|scope| !first.has_in_domain(scope))
        })
    }

    fn known_scopes(&self, site: &CrawledSite) -> Option<&BTreeSet<CrawlScope>> {
        self.crawls.get(&site.url).map(|crawl| &crawl.scopes).filter(|scopes| !scopes.is_empty())
    }

    /// Returns the pages of a site, except what the other sites cover or may turn out to cover.
    fn exclusive_pages(
        &self,
        url: &str,
        within: BTreeSet<CrawlScope>,
        sites: &[CrawledSite],
    ) -> UnwantedPages {
        let mut except = BTreeSet::<CrawlScope>::new();
        for site in sites.iter().filter(|site| site.url != url) {
            let known = self.known_scopes(site).cloned();
            except.extend(known.unwrap_or_else(|| BTreeSet::from([CrawlScope::around(&site.url)])));
        }
        except.retain(|other| within.iter().any(|own| own.contains(other) || other.contains(own)));
        UnwantedPages { within, except, ..UnwantedPages::default() }
    }

    /// Returns what is to be deleted now of the sites that have left home.yaml. A site is deleted twice: at once, and
    /// when its last pages have arrived and the other sites' scopes are known.
    pub fn removals(&self, sites: &[CrawledSite], status: &CrawlerStatus, now: UnixMs) -> Vec<SiteRemoval> {
        let is_known = sites.iter().all(|site| self.known_scopes(site).is_some());
        let mut all = Vec::new();
        for (url, crawl) in &self.crawls {
            let waits = crawl.removed_ms.is_some_and(|at| !is_known || at.abs_diff(now) < INDEXING_MS);
            if waits || sites.iter().any(|site| site.url == *url) {
                continue;
            }

            let is_unmarked = crawl.scope.is_none();
            let within =
                if is_unmarked { BTreeSet::from([CrawlScope::below(url)]) } else { crawl.scopes.clone() };
            let is_unnamed = is_unmarked && crawl.documents.is_none() && !crawl.is_void;
            let mut handles = if is_unnamed { status.handles(url) } else { crawl.handles.clone() };
            handles.retain(|handle| sites.iter().all(|site| !self.handles(site).contains(handle)));

            let unmarked =
                is_unmarked.then_some(UnmarkedCrawl { started_ms: crawl.started_ms, depth: crawl.depth });
            let pages = UnwantedPages { unmarked, ..self.exclusive_pages(url, within, sites) };
            all.push(SiteRemoval { url: url.clone(), handles, pages });
        }
        all
    }

    pub fn record_removal(&mut self, url: &str, now: UnixMs) {
        let Some(crawl) = self.crawls.get_mut(url) else { return };
        crawl.is_void = true;
        crawl.has_pages = false;
        if crawl.removed_ms.replace(now).is_some() {
            self.crawls.remove(url);
        }
    }

    /// Returns the crawls that have indexed nothing, by URL.
    pub fn empty(&self) -> impl Iterator<Item = (&String, &Crawl)> {
        self.crawls.iter().filter(|(_, crawl)| crawl.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK_MS: u64 = 7 * 86_400_000;

    fn site(url: &str) -> CrawledSite {
        CrawledSite { url: url.into(), depth: 3, interval_ms: WEEK_MS }
    }

    fn sites() -> [CrawledSite; 2] {
        ["https://a.org/one/", "https://www.a.org/two/"].map(site)
    }

    /// Here a crawl's handle is its site's address.
    fn with_queue(queue: u64) -> CrawlerStatus {
        CrawlerStatus { queue, alive: vec![("a.org".into(), "https://a.org/one/".into())], is_paused: false }
    }

    fn start(record: &mut CrawlRecord, site: &CrawledSite, now: UnixMs) {
        let scope = CrawlScope::below(&site.url);
        record.record_start(site, &site.url, scope, vec![site.url.clone()], None, now);
    }

    fn pages(documents: u64) -> CrawlYield {
        CrawlYield { documents, ..CrawlYield::default() }
    }

    #[test]
    fn the_sites_of_one_host_take_turns_and_come_again_in_their_time() {
        let sites = sites();
        let mut record = CrawlRecord::default();
        start(&mut record, &sites[0], 0);
        for (queue, now, has_ended) in [(3, 30_000, false), (0, 40_000, false), (0, 50_000, true)] {
            assert_eq!(
                record.crawls_to_review(&sites, &with_queue(queue), now)[0].1.has_ended(now),
                has_ended
            );
            assert_eq!(record.due(&sites, now), None);
        }
        record.record_end(&sites, &sites[0], pages(5), 50_000);
        assert_eq!(record.due(&sites, 60_000), Some(&sites[1]));

        record.record_start(
            &sites[1],
            &sites[1].url,
            CrawlScope::below(&sites[1].url),
            Vec::new(),
            Some("503".into()),
            60_000,
        );
        assert_eq!(record.empty().next().unwrap().1.failure.as_deref(), Some("503"));
        assert_eq!(
            [70_000, 2 * FAILED_RETRY_DELAY_MS, WEEK_MS].map(|now| record.due(&sites, now)),
            [None, Some(&sites[1]), Some(&sites[0])]
        );
    }

    #[test]
    fn a_site_on_which_the_viewer_keeps_failing_lets_the_next_one_go() {
        let sites = sites();
        let mut record = CrawlRecord::default();
        for next in &sites {
            record.record_viewer_failure(&sites[0], "500".into(), 0);
            assert_eq!(record.due(&sites, 0), Some(next));
        }
        assert_eq!(record.due(&sites, FAILED_RETRY_DELAY_MS), Some(&sites[0]));
    }

    #[test]
    fn pages_that_come_late_count_and_those_missed_twice_go() {
        let sites = [site("https://a.org/")];
        let mut record = CrawlRecord::default();
        start(&mut record, &sites[0], 0);
        for (now, documents, empty) in
            [(QUIET_MS, 0, 0), (INDEXING_MS, 0, 1), (2 * FAILED_RETRY_DELAY_MS, 9, 0)]
        {
            assert_eq!(
                (record.crawls_to_review(&sites, &with_queue(0), now).len(), record.due(&sites, now)),
                (1, None)
            );
            assert_eq!(record.record_end(&sites, &sites[0], pages(documents), now), None);
            assert_eq!(record.empty().count(), empty);
        }
        start(&mut record, &sites[0], WEEK_MS);
        assert_eq!(
            record.record_end(&sites, &sites[0], pages(8), WEEK_MS).unwrap().loaded_before_ms,
            Some(0)
        );
    }

    #[test]
    fn the_index_is_asked_ever_less_often_about_a_site_that_stays_empty() {
        let sites = [site("https://a.org/")];
        let mut record = CrawlRecord::default();
        start(&mut record, &sites[0], 0);
        let mut reviews = 0;
        for now in (INDEXING_MS..EMPTY_RETRY_DELAY_MS).step_by(10_000) {
            for (site, _) in record.crawls_to_review(&sites, &with_queue(0), now) {
                record.record_end(&sites, site, pages(0), now);
                reviews += 1;
            }
        }
        assert!((20..40).contains(&reviews), "{reviews}");
    }

    #[test]
    fn a_site_that_forbids_indexing_has_a_reason_and_is_not_loaded_every_hour() {
        let sites = [site("https://a.org/")];
        let mut record = CrawlRecord::default();
        start(&mut record, &sites[0], 0);
        record.record_rejection(&sites[0], "denied".into());
        record.record_end(&sites, &sites[0], pages(0), INDEXING_MS);
        assert_eq!(record.empty().next().unwrap().1.rejection.as_deref(), Some("denied"));
        assert_eq!(
            [FAILED_RETRY_DELAY_MS, EMPTY_RETRY_DELAY_MS].map(|now| record.due(&sites, now)),
            [None, Some(&sites[0])]
        );
    }

    #[test]
    fn a_removed_site_leaves_what_another_covers() {
        let whole = site("https://a.org/");
        let remaining = [site("https://a.org/docs")];
        let mut record = CrawlRecord::default();
        let status = with_queue(9);
        start(&mut record, &whole, 0);
        let first = record.removals(&remaining, &status, 0).remove(0);
        assert_eq!(first.handles, ["https://a.org/"]);
        assert_eq!(first.pages.except, first.pages.within, "/docs may be a page");

        record.record_removal(&whole.url, 0);
        assert!(record.removals(&remaining, &status, WEEK_MS).is_empty());
        assert!(record.due(std::slice::from_ref(&whole), 0).is_some(), "if it comes back");

        start(&mut record, &remaining[0], 0);
        let last = record.removals(&remaining, &status, WEEK_MS).remove(0);
        assert_eq!(last.pages.except, BTreeSet::from([CrawlScope::below(&remaining[0].url)]));
        record.record_removal(&whole.url, WEEK_MS);
        assert_eq!(record.crawls.len(), 1);
    }

    #[test]
    fn the_sites_in_an_earlier_versions_record_are_due_and_can_be_removed() {
        let stored = r#"{"is_paused_for_heat":true,"network":"","crawls":{
            "https://a.org/one/":{"started_ms":0,"depth":3,"documents":null},
            "https://b.org/":{"started_ms":0,"depth":3,"documents":0}}}"#;
        let sites = sites();
        let record = serde_json::from_str::<CrawlRecord>(stored).unwrap();
        assert!(record.is_paused_for_heat && record.empty().next().is_none());
        assert_eq!(record.due(&sites, 0), Some(&sites[0]));
        let removal = record.removals(&[], &with_queue(9), 0).remove(0);
        assert_eq!(removal.pages.unmarked, Some(UnmarkedCrawl { started_ms: 0, depth: 3 }));
        assert_eq!(removal.handles.len(), 1);
    }

    #[test]
    fn in_another_network_the_sites_are_due_and_the_pause_is_still_the_thermostats() {
        let sites = sites();
        let mut record = CrawlRecord { is_paused_for_heat: true, ..CrawlRecord::default() };
        start(&mut record, &sites[0], 0);
        assert_eq!(record.clone().in_network(""), record);
        let other = record.in_network("intranet");
        assert!(other.is_paused_for_heat && other.due(&sites, 0).is_some());
    }

    #[test]
    fn a_crawl_starts_again_only_if_a_restart_has_lost_its_queue() {
        let sites = sites();
        let mut record = CrawlRecord::default();
        start(&mut record, &sites[0], 0);
        for (queue, due) in [(7, None), (0, Some(&sites[0]))] {
            let mut restarted: CrawlRecord =
                serde_json::from_str(&serde_json::to_string(&record).unwrap()).unwrap();
            assert!(restarted.crawls_to_review(&sites, &with_queue(queue), STARTING_MS).is_empty());
            assert_eq!(restarted.due(&sites, STARTING_MS), due);
        }
    }
}

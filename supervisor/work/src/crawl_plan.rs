//! Which sites YaCy has crawled, and which is due. Pure: time comes in as an argument.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::UnixMs;
use thermidor_model::spec::CrawledSite;
use thermidor_services::yacy_admin::CrawlerStatus;

/// A crawl counts as under way for so long after its start, whatever the queue has, ms.
const STARTING_MS: u64 = 15_000;

/// A crawl that has found nothing is tried again after this, ms.
const EMPTY_AGAIN_MS: u64 = 3_600_000;

/// It is kept in YaCy's volume, so it moves and is restored with the index.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrawlRecord {
    /// The pause is the thermostat's, not a person's.
    pub is_paused_for_heat: bool,
    /// The line of YaCy's settings that names its network.
    network: String,
    /// By URL.
    crawls: BTreeMap<String, Crawl>,
    /// The URLs whose crawls were started or found under way since YaCy's start.
    #[serde(skip)]
    seen: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Crawl {
    started_ms: UnixMs,
    depth: u32,
    /// Of its host, at its end; `None`: it has not ended.
    documents: Option<u64>,
}

impl CrawlRecord {
    /// Each network has an index of its own, while a pause holds for all.
    pub fn in_network(mut self, network: &str) -> Self {
        if std::mem::replace(&mut self.network, network.to_owned()) != network {
            self.crawls.clear();
        }
        self
    }

    /// Forgets the crawls that were lost with a queue, and returns those that have just ended.
    pub fn look<'a>(
        &mut self,
        sites: &'a [CrawledSite],
        status: &CrawlerStatus,
        now: UnixMs,
    ) -> Vec<&'a CrawledSite> {
        self.crawls.retain(|url, _| sites.iter().any(|site| site.url == *url));
        let mut ended = Vec::new();
        for site in sites {
            let Some(crawl) = self.crawls.get(&site.url).filter(|crawl| crawl.documents.is_none()) else {
                continue;
            };
            if status.queue > 0 && status.alive.contains(&site.host()) {
                self.seen.insert(site.url.clone());
            } else if !self.seen.contains(&site.url) {
                self.crawls.remove(&site.url);
            } else if crawl.started_ms.abs_diff(now) > STARTING_MS {
                ended.push(site);
            }
        }
        ended
    }

    pub fn note_end(&mut self, site: &CrawledSite, documents: u64) {
        self.crawls.entry(site.url.clone()).and_modify(|crawl| crawl.documents = Some(documents));
    }

    pub fn note_start(&mut self, site: &CrawledSite, now: UnixMs) {
        self.crawls.insert(site.url.clone(), Crawl { started_ms: now, depth: site.depth, documents: None });
        self.seen.insert(site.url.clone());
    }

    /// A new crawl would end another one of its host.
    pub fn due<'a>(&self, sites: &'a [CrawledSite], now: UnixMs) -> Option<&'a CrawledSite> {
        let is_running =
            |site: &CrawledSite| self.crawls.get(&site.url).is_some_and(|crawl| crawl.documents.is_none());
        let is_due = |site: &&CrawledSite| {
            self.crawls.get(&site.url).is_none_or(|crawl| {
                let every_ms = if crawl.documents == Some(0) { EMPTY_AGAIN_MS } else { site.every_ms };
                crawl.depth != site.depth || crawl.started_ms.abs_diff(now) >= every_ms
            })
        };
        sites
            .iter()
            .filter(is_due)
            .find(|site| !sites.iter().any(|other| is_running(other) && other.host() == site.host()))
    }

    /// The URLs at which nothing was found.
    pub fn empty(&self) -> impl Iterator<Item = &String> {
        self.crawls.iter().filter(|(_, crawl)| crawl.documents == Some(0)).map(|(url, _)| url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn sites() -> [CrawledSite; 2] {
        ["https://a.org/one/", "https://a.org/two/"].map(|url| CrawledSite {
            url: url.into(),
            depth: 3,
            every_ms: DAY_MS,
        })
    }

    fn with_queue(queue: u64) -> CrawlerStatus {
        CrawlerStatus { queue, alive: vec!["a.org".into()], ..CrawlerStatus::default() }
    }

    #[test]
    fn the_sites_of_one_host_take_turns_and_come_again_in_their_time() {
        let (sites, mut record) = (sites(), CrawlRecord::default());
        record.note_start(record.due(&sites, 0).unwrap(), 0);
        assert!(record.look(&sites, &with_queue(0), 1000).is_empty() && record.due(&sites, 1000).is_none());
        assert_eq!(record.look(&sites, &with_queue(0), 60_000), [&sites[0]]);
        record.note_end(&sites[0], 5);
        record.note_start(record.due(&sites, 60_000).unwrap(), 60_000);
        record.note_end(&sites[1], 0);
        assert_eq!(Vec::from_iter(record.empty()), [&sites[1].url]);
        assert_eq!(
            [70_000, 2 * EMPTY_AGAIN_MS, DAY_MS].map(|now| record.due(&sites, now)),
            [None, Some(&sites[1]), Some(&sites[0])]
        );
    }

    #[test]
    fn in_another_network_the_sites_are_due_and_the_pause_is_still_the_thermostats() {
        let (sites, mut record) =
            (sites(), CrawlRecord { is_paused_for_heat: true, ..CrawlRecord::default() });
        record.note_start(&sites[0], 0);
        assert_eq!(record.clone().in_network(""), record);
        let other = record.in_network("intranet");
        assert!(other.is_paused_for_heat && other.due(&sites, 0).is_some());
    }

    #[test]
    fn a_crawl_starts_again_only_if_a_restart_has_lost_its_queue() {
        let (sites, mut record) = (sites(), CrawlRecord::default());
        record.note_start(&sites[0], 0);
        for (queue, due) in [(7, None), (0, Some(&sites[0]))] {
            let mut restarted: CrawlRecord =
                serde_json::from_str(&serde_json::to_string(&record).unwrap()).unwrap();
            assert!(restarted.look(&sites, &with_queue(queue), 60_000).is_empty());
            assert_eq!(restarted.due(&sites, 60_000), due);
        }
    }
}

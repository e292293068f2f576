//! Steers each YaCy (a search engine) that runs here: starts the crawls of its sites, pauses it in a warm room, and
//! reports its progress.

use crate::WorkParts;
use crate::crawl_plan::{CrawlRecord, CrawlYield};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::disk_space::DiskSpace;
use thermidor_model::spec::{CrawledSite, HeatClass, RecipeSpec, ServiceSpec, YacySpec};
use thermidor_model::telemetry::{CrawlerPause, CrawlerReport};
use thermidor_model::{Problem, ProblemCode, ServiceName, State};
use thermidor_services::recipe::yacy::{self, DATA};
use thermidor_services::yacy_admin::{CrawlEntrance, CrawlerStatus, YacyAdmin, YacyError};
use thermidor_services::yacy_scope::CrawlScope;
use thermidor_worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a YaCy is steered while its permission to crawl stays the same.
const STEER_INTERVAL: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// YaCy pauses its crawler with fewer free bytes than this.
const FREE_BYTES_MIN: u64 = 4 << 30;

/// A YaCy that answers its probe.
struct RunningYacy<'a> {
    name: &'a ServiceName,
    settings: &'a YacySpec,
    pid: u32,
    address: SocketAddr,
    may_crawl: bool,
}

/// What is known of a YaCy, for as long as its process lives.
#[derive(Default)]
struct Steering {
    pid: u32,
    login: Option<YacyAdmin>,
    record: Option<CrawlRecord>,
    /// The record as it is stored in YaCy's volume.
    saved: String,
    /// When this YaCy was last steered, and whether it was to crawl then.
    last_steered: Option<(Instant, bool)>,
    report: Option<CrawlerReport>,
    failure: Option<String>,
}

/// Steers every YaCy that runs on this radiator, and publishes its report and its problems.
pub struct CrawlerController {
    parts: WorkParts,
    steerings: BTreeMap<ServiceName, Steering>,
}

impl CrawlerController {
    pub fn new(parts: WorkParts) -> Self {
        Self { parts, steerings: BTreeMap::new() }
    }

    async fn steer_if_due(&mut self, yacy: &RunningYacy<'_>) {
        let steering = self
            .steerings
            .entry(yacy.name.clone())
            .or_insert_with(|| Steering { pid: yacy.pid, ..Steering::default() });
        let is_due = steering
            .last_steered
            .is_none_or(|(at, may_crawl)| at.elapsed() >= STEER_INTERVAL || may_crawl != yacy.may_crawl);
        if !is_due {
            return;
        }

        steering.last_steered = Some((Instant::now(), yacy.may_crawl));
        let steered = steering.steer(&self.parts, yacy).await;
        let had_failed = steering.report.is_none();
        if steered.is_err() {
            steering.report = None;
        }

        // The first failure is not shown, because a person may just have changed the password.
        steering.failure = if had_failed { steered.err().map(|reason| format!("{reason:#}")) } else { None };
    }

    fn publish(&self) {
        let mut found = self.parts.shared.lock();
        let reports = self
            .steerings
            .iter()
            .filter_map(|(name, steering)| Some((name.clone(), steering.report?)))
            .collect();
        found.record_crawlers(reports);
        found.set_problems(
            ProblemCode::Crawler,
            self.steerings.iter().flat_map(|(name, it)| it.problems(name)).collect(),
        );
    }
}

impl Worker for CrawlerController {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "yacy-crawler"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.parts.node.state().borrow();
        let running = running(&self.parts, &state);
        self.steerings
            .retain(|name, steering| running.iter().any(|it| it.name == name && it.pid == steering.pid));
        for yacy in &running {
            self.steer_if_due(yacy).await;
        }
        self.publish();
        Ok(())
    }
}

fn running<'a>(parts: &WorkParts, state: &'a State) -> Vec<RunningYacy<'a>> {
    let crawls = parts.heat.lock().crawls.clone();
    let found = parts.shared.lock();
    let of = |(name, spec): (&'a ServiceName, &'a ServiceSpec)| {
        let Some(RecipeSpec::Yacy(settings)) = &spec.recipe else { return None };
        let record = found.service(name);
        record.probe().filter(|health| health.healthy() == Some(true) && !record.is_held())?;
        let pid = found.container(name)?.status.pid?;
        let address = (found.backend(name)?, yacy::http_port(spec)).into();
        let may_crawl = spec.heat == HeatClass::Steady || *crawls.get(name)?;
        Some(RunningYacy { name, settings, pid, address, may_crawl })
    };
    state.spec().into_iter().flat_map(|home| &home.services).filter_map(of).collect()
}

/// Deletes the sites that were removed, and records what the crawls of the others have found.
async fn review_sites(
    admin: &YacyAdmin,
    record: &mut CrawlRecord,
    sites: &[CrawledSite],
    status: &CrawlerStatus,
) -> Result<(), YacyError> {
    let now = unix_ms();
    for removal in record.removals(sites, status, now) {
        for handle in &removal.handles {
            admin.end_crawl(handle).await?;
        }
        admin.delete(&removal.pages).await?;
        record.record_removal(&removal.url, unix_ms());
    }

    for (site, crawl) in record.crawls_to_review(sites, status, now) {
        let documents = admin.indexed_by(site, crawl.started_ms).await?;
        if documents == 0
            && crawl.failure.is_none()
            && crawl.rejection.is_none()
            && let Some(scope) = &crawl.scope
            && let Some(reason) = admin.rejection_in(scope).await?
        {
            record.record_rejection(site, reason);
        }

        if !crawl.has_ended(now) {
            continue;
        }

        if documents == 0
            && let Some(page) = &crawl.first_page
        {
            admin.delete_viewed(page, crawl.started_ms).await?;
        }
        let has_pages = documents > 0 || admin.documents_in(&crawl.scopes).await? > 0;
        let crawl_yield =
            CrawlYield { documents, has_pages, failure: admin.failure_of(site, crawl.started_ms).await? };
        if let Some(stale) = record.record_end(sites, site, crawl_yield, now) {
            admin.delete(&stale).await?;
        }
    }
    Ok(())
}

async fn start_site(
    admin: &YacyAdmin,
    record: &mut CrawlRecord,
    site: &CrawledSite,
    before: &CrawlerStatus,
) -> Result<(), YacyError> {
    let now = unix_ms();
    let CrawlEntrance { url, scope } = admin.entrance_of(site).await.inspect_err(|reason| {
        record.record_viewer_failure(site, format!("YaCy can't show its first page: {reason}"), now);
    })?;

    let own = record.handles(site);
    for handle in &own {
        admin.end_crawl(handle).await?;
    }

    let Some(scope) = scope else {
        // A login's query differs each time, and may hold a token.
        let target = url.split(['?', ';']).next().unwrap_or_default();
        let reason = format!("it redirects to {target:.200}, which is another site or a login");
        record.record_start(site, &url, CrawlScope::below(&site.url), Vec::new(), Some(reason), now);
        return Ok(());
    };
    let refusal = admin.start_crawl(site, &url, &scope).await?;

    // YaCy does not name the handle. It is a new one, or that of an equal earlier order whose response was lost.
    let earlier = before.handles(&url);
    let present = admin.crawler().await?.handles(&url);
    let (ours, others): (Vec<String>, Vec<String>) =
        present.into_iter().partition(|it| own.contains(it) || !earlier.contains(it));
    let handles = if ours.is_empty() && refusal.is_none() { others } else { ours };
    record.record_start(site, &url, scope, handles, refusal, now);
    Ok(())
}

impl Steering {
    async fn steer(&mut self, parts: &WorkParts, yacy: &RunningYacy<'_>) -> anyhow::Result<()> {
        let admin = match self.login.take() {
            Some(admin) => admin,
            None => YacyAdmin::of(&parts.engine, yacy.name, yacy.address).await?,
        };
        let mut record = match self.record.take() {
            Some(record) => record,
            None => self.load(parts, yacy).await?,
        };

        let steered = self.apply_settings(parts, yacy, &admin, &mut record).await;
        let saved = self.save(parts, yacy, &record).await;
        self.record = Some(record);
        self.report = Some(steered?);
        self.login = Some(admin);
        saved
    }

    /// Pauses or resumes the crawler, starts the crawl that is due, and returns the report.
    async fn apply_settings(
        &mut self,
        parts: &WorkParts,
        yacy: &RunningYacy<'_>,
        admin: &YacyAdmin,
        record: &mut CrawlRecord,
    ) -> anyhow::Result<CrawlerReport> {
        let status = admin.crawler().await?;
        let sites = &yacy.settings.sites;
        let has_space =
            DiskSpace::of(format!("/proc/{}/root{DATA}", yacy.pid).as_ref())?.free >= FREE_BYTES_MIN;

        // A pause for lack of space is recorded like the thermostat's, so that it too ends by itself. A pause that a
        // person has set in YaCy is left alone.
        let is_to_pause = !yacy.may_crawl || !has_space;
        let mut is_paused = status.is_paused;
        if is_to_pause && (!is_paused || !has_space) {
            record.is_paused_for_heat = true;
            self.save(parts, yacy, record).await?;
        }
        if is_paused != is_to_pause && record.is_paused_for_heat {
            admin.set_paused(is_to_pause).await?;
            is_paused = is_to_pause;
        }
        record.is_paused_for_heat &= is_paused;

        review_sites(admin, record, sites, &status).await?;
        let due = if is_paused { None } else { record.due(sites, unix_ms()) };
        if let Some(site) = due {
            start_site(admin, record, site, &status).await?;
        }

        let reason = if !has_space {
            CrawlerPause::LittleSpace
        } else if record.is_paused_for_heat {
            CrawlerPause::NoHeatWanted
        } else {
            CrawlerPause::InYacy
        };
        let is_public = yacy.settings.declared_network().is_none_or(|network| network == "freeworld");
        Ok(CrawlerReport {
            documents: admin.documents().await?,
            queue: status.queue + u64::from(due.is_some()),
            paused: is_paused.then_some(reason),
            is_senior: if is_public { admin.is_senior().await? } else { None },
        })
    }

    /// Runs a shell script in YaCy's settings folder, where `$file` is the record and `$1` is `text`.
    async fn run_script(
        parts: &WorkParts,
        yacy: &RunningYacy<'_>,
        script: &str,
        text: &str,
    ) -> anyhow::Result<String> {
        let script = format!("cd {DATA}/SETTINGS && file=thermidor-crawls && {script}");
        let arguments = ["sh", "-c", &script, "sh", text].map(String::from);
        Ok(parts.engine.run_tool(yacy.name, arguments.to_vec(), SCRIPT_TIMEOUT).await?)
    }

    async fn load(&mut self, parts: &WorkParts, yacy: &RunningYacy<'_>) -> anyhow::Result<CrawlRecord> {
        let script =
            r#"echo "$(grep ^network.unit.definition= yacy.conf)" && { [ ! -e "$file" ] || cat "$file"; }"#;
        let output = Self::run_script(parts, yacy, script, "").await?;
        let (network, saved) = output.split_once('\n').unwrap_or((&output, ""));
        self.saved = saved.to_owned();

        // Without a readable record, every site is crawled again.
        Ok(serde_json::from_str::<CrawlRecord>(saved).unwrap_or_default().in_network(network.trim()))
    }

    async fn save(
        &mut self,
        parts: &WorkParts,
        yacy: &RunningYacy<'_>,
        record: &CrawlRecord,
    ) -> anyhow::Result<()> {
        let text = serde_json::to_string(record)?;
        if text != self.saved {
            Self::run_script(
                parts,
                yacy,
                r#"printf %s "$1" >"$file.new" && sync "$file.new" && mv "$file.new" "$file" && sync ."#,
                &text,
            )
            .await?;
            self.saved = text;
        }
        Ok(())
    }

    fn problems(&self, name: &ServiceName) -> Vec<Problem> {
        let problem = |text: String, hint: String| {
            Problem::new(ProblemCode::Crawler, format!("{name}: {text}")).about(name).advise(". ", hint)
        };

        let logs = format!("`thermidor logs {name}` may show why");
        let mut problems = Vec::new();
        if let Some(reason) = &self.failure {
            problems.push(problem(format!("its crawler can't be steered: {reason}"), logs));
        }
        if self.report.is_some_and(|report| report.paused == Some(CrawlerPause::LittleSpace)) {
            let text = "it does not crawl, because its volume has less than 4 GiB free";
            problems.push(problem(text.into(), "raise its `size:` with `thermidor edit`".into()));
        }

        for (url, crawl) in self.record.iter().flat_map(CrawlRecord::empty) {
            let text = if crawl.has_pages {
                format!("its last crawl of {url} has failed, so it has only older pages")
            } else {
                format!("it has indexed nothing of {url}")
            };
            problems.push(match (&crawl.failure, &crawl.rejection) {
                (Some(reason), _) => problem(
                    format!("{text}: {reason}"),
                    "check that address; it is tried again every hour".into(),
                ),
                (None, Some(reason)) => problem(
                    format!("{text}: {reason}"),
                    "check whether its pages say `noindex`; it is tried again within a day".into(),
                ),
                (None, None) => {
                    problem(text, "YaCy lists what it rejects at /IndexCreateParserErrors_p.html".into())
                }
            });
        }
        problems
    }
}

//! The daemon's worker for the sites. In rounds it keeps their records, obtains the certificates that are due, and
//! removes what no site needs.

use crate::certificates::{self, PendingCertificate, Standing};
use crate::duties::Duties;
use crate::records::{self, RecordError};
use crate::tries::Tries;
use anyhow::Context as _;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::unix_ms;
use thermidor_model::site_dns::{KeptSite, SITE_CERTIFICATE_SECRET_PREFIX, certificate_secret};
use thermidor_model::{Command, Problem, ProblemCode, State};
use thermidor_radiator::command_support::{current_state, record};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::time::{Instant, sleep_until};

/// How often the home's address is looked up. No round is later than this, also because the clock may be set.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(300);

/// How often a record that was right is read again at the provider.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// The longest delay after a failed order.
const ORDER_RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

/// How long name servers may take to publish a record. The slowest providers do so every quarter of an hour.
const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// How long a failure that does no harm yet must last before it is a problem.
const FAILURE_REPORT_DELAY: Duration = Duration::from_secs(180);

/// The delay after a round for which the home had no majority.
const ROUND_RETRY_DELAY: Duration = Duration::from_secs(10);

const PROBLEM_CODES: [ProblemCode; 4] = [
    ProblemCode::SiteRecord,
    ProblemCode::SiteElsewhere,
    ProblemCode::SiteCertificate,
    ProblemCode::SiteCertificateAwaited,
];

/// Keeps the DNS records and certificates of the home's sites. It sleeps while this radiator has no duties.
pub struct SiteKeeper {
    upkeep: Upkeep,
    states: StateWatch,
    duties: Option<Duties>,
    /// The state before the last round. A change of its secrets begins the next round.
    before: Arc<State>,
    next_round: Instant,
}

impl SiteKeeper {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        let states = node.state();
        Self {
            upkeep: Upkeep { node, shared, memory: Memory::default() },
            before: states.borrow(),
            states,
            duties: None,
            next_round: Instant::now(),
        }
    }

    /// Takes up the present duties, and makes all of them due.
    fn start_over(&mut self) {
        self.duties = Duties::of(&self.states.borrow(), self.upkeep.node.id());
        self.upkeep.memory.start_over(self.duties.as_ref());
        self.upkeep.report();
        self.next_round = Instant::now();
    }
}

impl Worker for SiteKeeper {
    fn name(&self) -> &'static str {
        "domain-sites"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn start(&mut self) {
        self.start_over();
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(duties) = &self.duties else { return Ok(()) };
        let me = self.upkeep.node.id();
        self.before = self.states.borrow();

        // An order that is cut short here is placed again.
        let has_changed = self.states.wait_for(|state| Duties::of(state, me) != self.duties);
        let outcome = tokio::select! {
            changed = has_changed => {
                if changed.is_ok() {
                    self.start_over();
                }
                return Ok(());
            }
            outcome = Box::pin(self.upkeep.round(duties)) => outcome,
        };

        self.next_round = match &outcome {
            Ok(next) => *next,
            Err(_) => Instant::now() + ROUND_RETRY_DELAY,
        };
        self.upkeep.report();
        outcome.context("can't look after the names of the sites yet")?;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let me = self.upkeep.node.id();
        let has_duties = self.duties.is_some();
        let has_other_duties = |state: &State| Duties::of(state, me) != self.duties;
        let has_other_secrets = |state: &State| has_duties && state.secrets != self.before.secrets;

        let has_changed = self.states.wait_for(|state| has_other_duties(state) || has_other_secrets(state));
        let state = tokio::select! {
            state = has_changed => state?,
            () = sleep_until(self.next_round), if has_duties => return Ok(()),
        };
        if has_other_duties(&state) {
            self.start_over();
        }
        Ok(())
    }
}

/// The attempts at each record, certificate and removal, by DNS name.
#[derive(Default)]
struct Memory {
    records: BTreeMap<String, Tries>,
    /// The addresses with which a record was found right, and when.
    verified: BTreeMap<String, (BTreeSet<IpAddr>, Instant)>,
    certificates: BTreeMap<String, Tries>,
    removals: BTreeMap<String, Tries>,
}

impl Memory {
    /// Makes everything due. The problem of a site that is still there stays until a try has disproved it.
    fn start_over(&mut self, duties: Option<&Duties>) {
        let Some(duties) = duties else {
            *self = Self::default();
            return;
        };

        self.verified.clear();
        self.records.retain(|name, _| duties.sites.iter().any(|site| site.name == *name));
        self.certificates.retain(|name, _| duties.lan_sites().any(|site| site.name == *name));
        for tries in
            self.records.values_mut().chain(self.certificates.values_mut()).chain(self.removals.values_mut())
        {
            tries.next = None;
        }
    }

    fn all(&self) -> impl Iterator<Item = &Tries> {
        self.records.values().chain(self.certificates.values()).chain(self.removals.values())
    }
}

/// Does the work of a round.
struct Upkeep {
    node: Node,
    shared: SharedObserved,
    memory: Memory,
}

impl Upkeep {
    fn report(&self) {
        let problems = Vec::from_iter(self.memory.all().filter_map(|tries| tries.problem.as_ref()));
        let mut shared = self.shared.lock();
        for code in PROBLEM_CODES {
            let of_code = problems.iter().filter(|it| it.code == code).map(|it| (*it).clone()).collect();
            shared.set_problems(code, of_code);
        }
    }

    /// Does all that is due. Returns when the next round is due.
    async fn round(&mut self, duties: &Duties) -> anyhow::Result<Instant> {
        let node = &self.node.clone();
        let began = Instant::now();
        let state = current_state(node).await?;
        // Otherwise a record that was added a moment ago would look like one that no site needs.
        anyhow::ensure!(
            Duties::of(&state, node.id()).as_ref() == Some(duties),
            "the sites have just changed"
        );

        for site in &duties.sites {
            self.keep_record(&state, duties, site).await;
        }
        let renewal = self.keep_certificates(&state, duties).await;
        let state = current_state(node).await?;
        self.clear_up(&state, duties).await?;

        let retries = self.memory.all().filter_map(|tries| tries.next).filter(|next| *next > began);
        Ok(retries.chain(renewal).fold(began + ADDRESS_INTERVAL, Instant::min))
    }

    async fn keep_record(&mut self, state: &State, duties: &Duties, site: &KeptSite) {
        let tries = self.memory.records.entry(site.name.clone()).or_default();
        if !tries.is_due() {
            return;
        }

        let node = &self.node;
        let verified = &mut self.memory.verified;
        let keeping = async {
            let wanted = records::wanted(state, duties, site).await?;
            verified.retain(|name, (was, at)| {
                *name != site.name || (*was == wanted && at.elapsed() < RECHECK_INTERVAL)
            });
            if !verified.contains_key(&site.name) {
                records::keep(node, state, site, &wanted).await?;
                verified.insert(site.name.clone(), (wanted, Instant::now()));
            }
            Ok::<(), RecordError>(())
        };

        match keeping.await {
            Ok(()) => tries.succeed(ADDRESS_INTERVAL),
            Err(error) => {
                let report_delay = match error {
                    RecordError::Foreign { .. } => Duration::ZERO,
                    RecordError::Unpublished => PUBLICATION_TIMEOUT,
                    _ => FAILURE_REPORT_DELAY,
                };
                tries.fail(error.problem(site), report_delay, ADDRESS_INTERVAL);
            }
        }
    }

    /// Obtains the certificates that are due. Returns when the first of the good certificates is to be renewed.
    async fn keep_certificates(&mut self, state: &State, duties: &Duties) -> Option<Instant> {
        let mut due = Vec::new();
        let mut renewals = Vec::new();
        for site in duties.lan_sites() {
            let tries = self.memory.certificates.entry(site.name.clone()).or_default();
            // A person may remove a certificate, to get a new one.
            let is_removed =
                !tries.is_failing() && !state.secrets.contains_key(&certificate_secret(&site.name));
            match certificates::standing(&self.node, state, duties, &site.name) {
                Standing::GoodUntil(at_ms) => {
                    tries.problem = None;
                    renewals.push(Instant::now() + Duration::from_millis(at_ms.saturating_sub(unix_ms())));
                }
                standing if tries.is_due() || is_removed => {
                    if standing == Standing::Missing {
                        tries.problem.get_or_insert_with(|| awaited_problem(site));
                    }
                    due.push((site, standing));
                }
                _ => {}
            }
        }
        self.report();

        self.obtain_certificates(state, duties, due).await;
        renewals.into_iter().min()
    }

    async fn obtain_certificates(&mut self, state: &State, duties: &Duties, due: Vec<(&KeptSite, Standing)>) {
        // All answers are written first, so that they wait for the name servers together.
        let mut begun = Vec::new();
        for (site, standing) in due {
            begun.push((site, standing, PendingCertificate::begin(&self.node, state, duties, site).await));
        }

        let deadline = Instant::now() + PUBLICATION_TIMEOUT;
        for (site, standing, pending) in begun {
            let outcome = async { pending?.finish(&self.node, duties, site, deadline).await }.await;
            let tries = self.memory.certificates.entry(site.name.clone()).or_default();
            match outcome {
                // The next order waits, because a clock that is far ahead makes each new certificate look due.
                Ok(life) => tries.succeed(life / 10),
                Err(error) => {
                    let report_delay =
                        if standing == Standing::Missing { Duration::ZERO } else { FAILURE_REPORT_DELAY };
                    tries.fail(error.problem(site, standing), report_delay, ORDER_RETRY_DELAY_MAX);
                }
            }
            self.report();
        }
    }

    /// Removes the answers to challenges, and the records and certificates of sites that are gone.
    async fn clear_up(&mut self, state: &State, duties: &Duties) -> anyhow::Result<()> {
        let mut unneeded = state.site_records.clone();
        unneeded.retain(|name, _| duties.sites.iter().all(|site| site.name != *name));
        self.memory.removals.retain(|name, _| unneeded.contains_key(name));
        for (name, own) in &unneeded {
            let tries = self.memory.removals.entry(name.clone()).or_default();
            if !tries.is_due() {
                continue;
            }
            match records::remove(&self.node, state, name, own).await {
                Ok(()) => *tries = Tries::default(),
                Err(error) => {
                    let text = format!("the home can't remove its DNS record of {name}: {error}");
                    let problem = Problem::new(ProblemCode::SiteRecord, text).advise(". ", error.remedy());
                    tries.fail(problem, FAILURE_REPORT_DELAY, RECHECK_INTERVAL);
                }
            }
        }

        for name in state.secrets.keys() {
            let Some(site_name) = name.strip_prefix(SITE_CERTIFICATE_SECRET_PREFIX) else { continue };
            // A site may come back, and an authority gives only a few certificates a week for one name.
            let is_good = matches!(
                certificates::standing(&self.node, state, duties, site_name),
                Standing::GoodUntil(_)
            );
            if !is_good && duties.lan_sites().all(|site| site.name != site_name) {
                record(&self.node, Command::SetSecret { name: name.clone(), sealed: None }).await?;
            }
        }
        Ok(())
    }
}

fn awaited_problem(site: &KeptSite) -> Problem {
    let text = format!("the home is obtaining a certificate for {}", site.name);
    Problem::new(ProblemCode::SiteCertificateAwaited, text).about(&site.service)
}

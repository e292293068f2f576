//! In a home with a gateway: keeps a copy of the web server's ACME account, and checks that the CAA records allow no
//! other. The radiator on which the web server is active does that. A host with another certificate is checked by the
//! radiator that runs its mail.

use super::{AWAITED_POLL_INTERVAL, RENEWAL_POLL_INTERVAL, WebStorage, storage, stored};
use crate::daemon_parts::MailParts;
use crate::turns::{LastErrors, propose};
use std::time::Duration;
use thermidor_dns::{DnsError, Kind, Resolver};
use thermidor_model::mail::caa::{ACCOUNT_SECRET, CaaBinding, CaaStanding, is_open};
use thermidor_model::{Command, NodeId, Problem, ProblemCode, State};
use thermidor_radiator::home_keys;
use thermidor_radiator::ingress::web_config;
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::time::Instant;
use tracing::warn;

/// How often records that were right are read again. Others are read in each round.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);

const UNGUARDED: &str = "no CAA record keeps the gateway from getting a certificate for";

/// Whether this radiator copies the account. A copy that exists is kept up, because records may outlast the gateway.
fn keeps_account(state: &State, me: NodeId) -> bool {
    let Some(spec) = state.spec().filter(|spec| spec.gateway.is_some() || state.acme_account.is_some())
    else {
        return false;
    };
    spec.web_server().is_some_and(|(server, ..)| state.is_active_on(server, me))
}

/// The host names of mail here whose certificates don't come from the web server.
fn other_hosts(state: &State, me: NodeId) -> Vec<String> {
    let here = state.hosts_without_acme().into_iter().filter(|(service, _)| state.is_active_on(service, me));
    here.map(|(_, host)| host.clone()).collect()
}

fn has_work(state: &State, me: NodeId) -> bool {
    keeps_account(state, me) || !other_hosts(state, me).is_empty()
}

/// The names whose records this radiator checks.
#[derive(Default, PartialEq)]
struct GuardedNames {
    binding: Option<CaaBinding>,
    other_hosts: Vec<String>,
}

/// Keeps a copy of the web server's ACME account, and reports CAA records that allow another account.
pub(crate) struct AcmeAccountKeeper {
    parts: MailParts,
    states: StateWatch,
    errors: LastErrors<&'static str>,
    /// The names whose records were last found right, and when.
    verified: Option<(GuardedNames, Instant)>,
    /// `None` while this radiator has nothing to do.
    interval: Option<Duration>,
}

impl AcmeAccountKeeper {
    pub fn new(parts: MailParts) -> Self {
        Self { states: parts.node.state(), parts, errors: LastErrors::new(), verified: None, interval: None }
    }

    fn report(&self, problems: Vec<Problem>) {
        self.parts.shared.lock().set_problems(ProblemCode::Caa, problems);
    }

    /// Reads and reports the CAA records. While the DNS does not answer, the last report stays.
    async fn check_records(&mut self, state: &State, names: GuardedNames) -> anyhow::Result<()> {
        let problems = problems(state, &names).await?;
        self.verified = problems.is_empty().then(|| (names, Instant::now()));
        self.report(problems);
        Ok(())
    }
}

impl Worker for AcmeAccountKeeper {
    fn name(&self) -> &'static str {
        "mail-acme-account"
    }

    fn interval(&self) -> Option<Duration> {
        self.interval
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let me = self.parts.node.id();
        let state = self.states.borrow_and_update();
        if !has_work(&state, me) {
            self.report(Vec::new());
            self.interval = None;
            return Ok(());
        }

        let has_web = keeps_account(&state, me);
        if has_web && let Some(error) = self.errors.record("account", keep_copy(&self.parts, &state).await) {
            warn!("can't keep a copy of the web server's ACME account: {error}");
        }

        let binding = if has_web { state.caa_binding() } else { None };
        let names = GuardedNames { binding, other_hosts: other_hosts(&state, me) };
        self.verified.take_if(|(known, at)| *known != names || at.elapsed() > RECHECK_INTERVAL);
        if names == GuardedNames::default() {
            self.report(Vec::new());
        } else if self.verified.is_none() {
            let checked = self.check_records(&state, names).await;
            if let Some(error) = self.errors.record("records", checked) {
                warn!("can't read the CAA records: {error}");
            }
        }

        let awaits_account = has_web && state.acme_account.is_none();
        self.interval = Some(if awaits_account { AWAITED_POLL_INTERVAL } else { RENEWAL_POLL_INTERVAL });
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.interval.is_some() {
            return std::future::pending().await;
        }
        let me = self.parts.node.id();
        self.states.wait_for(|state| has_work(state, me)).await?;
        Ok(())
    }
}

async fn keep_copy(parts: &MailParts, state: &State) -> anyhow::Result<()> {
    let Some(WebStorage { web, volume, below }) = storage(parts, state)? else { return Ok(()) };
    let web = web.clone();
    let thefts = state.keys.sealed_under;
    let reading = move || stored::account(&volume, &below, &web, thefts);
    let Some((account, url)) = tokio::task::spawn_blocking(reading).await?? else { return Ok(()) };

    if web_config::acme_account(&parts.node, state)?.as_ref() != Some(&account) {
        let sealed = Some(home_keys::seal(&parts.node, ACCOUNT_SECRET, &serde_json::to_vec(&account)?)?);
        propose(parts, Command::SetSecret { name: ACCOUNT_SECRET.into(), sealed }).await?;
    }

    // The URL comes second, so that no record is written for an account that a recovery would lose.
    if state.acme_account.as_ref() != Some(&url) {
        propose(parts, Command::RecordAcmeAccount { url }).await?;
    }
    Ok(())
}

/// The records that an authority obeys: those of the name, or else of the nearest name above it that has any.
async fn applying_records(resolver: &Resolver, mut name: &str) -> Result<Vec<String>, DnsError> {
    loop {
        let values = resolver.values(name, Kind::CAA).await?;
        match name.split_once('.') {
            Some((_, above)) if values.is_empty() && above.contains('.') => name = above,
            _ => return Ok(values),
        }
    }
}

async fn problems(state: &State, names: &GuardedNames) -> Result<Vec<Problem>, DnsError> {
    let dns = state.mail_services().find_map(|(_, settings)| settings.features.dns.as_ref());
    let resolver = Resolver::new(dns.and_then(|dns| dns.resolver.as_deref())).await?;

    let mut all = Vec::new();
    for host in &names.other_hosts {
        if is_open(&applying_records(&resolver, host).await?) {
            let hint =
                "name your certificate's account there with `accounturi`, or allow none with 0 issue \";\"";
            all.push(Problem::new(ProblemCode::Caa, format!("{UNGUARDED} {host}")).advise("; ", hint));
        }
    }

    let Some(binding) = &names.binding else { return Ok(all) };
    let mut open = Vec::new();
    let mut texts = Vec::new();
    for name in &binding.names {
        match binding.standing(&applying_records(&resolver, name).await?) {
            CaaStanding::OnlyOurs => {}
            CaaStanding::Open => open.push(name.as_str()),
            CaaStanding::Other(account, forbids_ours) => {
                let result = if forbids_ours {
                    "so the home gets no certificate for it"
                } else {
                    "which can get a certificate for it"
                };
                let account = account.replace(|c: char| !c.is_ascii_graphic() || c == '`', "");
                texts.push(format!(
                    "the CAA record of {name} names another ACME account, {account}, {result}"
                ));
            }
        }
    }
    if !open.is_empty() {
        texts.push(format!("{UNGUARDED} {}", open.join(", ")));
    }

    let writes = binding.authority.is_some() && dns.is_some_and(|dns| dns.provider.is_some());
    let command = if writes { "; `thermidor mail dns --write` does that in mail's domains" } else { "" };
    let hint = format!("the only CAA record with `issue` there must be {}{command}", binding.value());
    all.extend(texts.into_iter().map(|text| Problem::new(ProblemCode::Caa, text).advise("; ", &hint)));
    Ok(all)
}

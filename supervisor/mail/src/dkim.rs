//! Makes, looks for and retires the DKIM keys of the mail services that are active here.

use super::daemon_parts::MailParts;
use super::dns::lookup;
use super::in_container::{Tool, run_in};
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use thermidor_api::format::timestamp;
use thermidor_dns::Kind;
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::mail::dkim::{DkimChange, DkimPublic, DkimStep};
use thermidor_model::mail::{MailChange, MailView};
use thermidor_model::problem::Delays;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_model::{Command, Outcome, Problem, ProblemCode, ServiceName};
use thermidor_radiator::home_keys;
use thermidor_raft::StateWatch;
use thermidor_services::recipe::mail_filter::SigningKey;
use thermidor_worker::{Stopped, Worker};
use tokio::time::Instant;
use tracing::warn;

/// Time limit for recording a change.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay after a change or a failure. Mail waits for the first key, which fails until the container runs.
const STEP_DELAY: Duration = Duration::from_secs(2);
/// A step that has failed for this long while the container ran is a problem. It is then tried less often.
const FAILURE_REPORT_DELAY: Duration = Duration::from_secs(300);
/// The delay after a failure that has lasted.
const LASTING_FAILURE_DELAY: Duration = Duration::from_secs(60);

/// The longest sleep, because the wall clock may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);

/// The last step for a service. A step of the same kind is not taken again at each change of the state.
struct TakenDkimStep {
    kind: Discriminant<DkimStep>,
    due: Instant,
    failure: Option<DkimFailure>,
}

struct DkimFailure {
    reason: String,
    since: Instant,
    /// A reported failure stays a problem until the step succeeds, also while the container restarts.
    is_reported: bool,
}

impl DkimFailure {
    /// A failure counts as lasting only while the container runs. One that does not run is shown by `status`, and may
    /// be on its way.
    fn after(before: Option<Self>, reason: String, container_runs: bool, now: Instant) -> Self {
        let was_reported = before.as_ref().is_some_and(|before| before.is_reported);
        let since = match before {
            Some(before) if container_runs => before.since,
            _ => now,
        };
        Self { reason, since, is_reported: was_reported || now.duration_since(since) >= FAILURE_REPORT_DELAY }
    }

    fn lasts(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= FAILURE_REPORT_DELAY
    }
}

/// Takes the next step for the DKIM keys of each mail service that is active here.
pub(super) struct DkimKeeper {
    parts: MailParts,
    states: StateWatch,
    last_steps: BTreeMap<ServiceName, TakenDkimStep>,
    /// When the first step is due again. `None` if no service here signs its mail.
    next_due: Option<Instant>,
}

impl DkimKeeper {
    pub fn new(parts: MailParts) -> Self {
        Self { states: parts.node.state(), parts, last_steps: BTreeMap::new(), next_due: None }
    }
}

impl Worker for DkimKeeper {
    fn name(&self) -> &'static str {
        "mail-dkim"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let parts = &self.parts;
        let state = self.states.borrow_and_update();
        let mut due_times = Vec::new();
        let mut problems = Vec::new();

        for (service, settings, step) in steps_here(parts, &state) {
            let last = self.last_steps.remove(service).filter(|last| last.kind == discriminant(&step));
            let newest = match last {
                Some(last) if last.due > Instant::now() && !matches!(step, DkimStep::Wait { .. }) => last,
                last => take_step(parts, service, settings, step, last.and_then(|last| last.failure)).await,
            };
            due_times.push(newest.due);

            if let Some(failure) = &newest.failure {
                let problem = problem(&state, service, &failure.reason);
                // The problem may have begun before this daemon did, or on another radiator.
                if failure.is_reported || state.is_reported(&problem.id()) {
                    problems.push(problem);
                }
            }
            self.last_steps.insert(service.clone(), newest);
        }

        parts.shared.lock().set_problems(ProblemCode::MailSignature, problems);
        self.next_due = due_times.into_iter().min();
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let Some(due) = self.next_due else { return Ok(self.states.changed().await?) };
        tokio::select! {
            changed = self.states.changed() => Ok(changed?),
            () = tokio::time::sleep_until(due) => Ok(()),
        }
    }
}

fn steps_here<'a>(parts: &MailParts, state: &'a State) -> Vec<(&'a ServiceName, &'a MailSpec, DkimStep)> {
    let mut steps = Vec::new();
    for (service, settings) in state.mail_services() {
        if settings.features.dkim && state.is_active_on(service, parts.node.id()) {
            let view = MailView { at: unix_ms(), service, settings, state };
            let step = state.mail.get(service).map_or(DkimStep::Make, |records| records.dkim.step(view));
            steps.push((service, settings, step));
        }
    }
    steps
}

async fn take_step(
    parts: &MailParts,
    service: &ServiceName,
    settings: &MailSpec,
    step: DkimStep,
    failure_before: Option<DkimFailure>,
) -> TakenDkimStep {
    let kind = discriminant(&step);
    let reason = match carry_out(parts, service, settings, step).await {
        Ok(delay) => return TakenDkimStep { kind, due: within(delay.min(SLEEP_MAX)), failure: None },
        Err(e) => format!("{e:#}"),
    };

    if failure_before.as_ref().is_none_or(|before| before.reason != reason) {
        warn!(%service, "its DKIM keys must wait: {reason}");
    }

    let runs = parts.shared.lock().is_running(service);
    let now = Instant::now();
    let failure = DkimFailure::after(failure_before, reason, runs, now);
    let delay = if failure.lasts(now) { LASTING_FAILURE_DELAY } else { STEP_DELAY };
    TakenDkimStep { kind, due: within(delay), failure: Some(failure) }
}

fn problem(state: &State, service: &ServiceName, reason: &str) -> Problem {
    let key = state.mail.get(service).and_then(|records| records.dkim.signing.as_ref());
    let meanwhile = if key.is_some_and(|key| state.secrets.contains_key(&key.public.secret())) {
        "The old key goes on signing"
    } else {
        "No account can send without a key"
    };
    let text =
        format!("{service}: can't make or change its DKIM key, and keeps trying: {reason}. {meanwhile}");
    Problem::new(ProblemCode::MailSignature, text)
        .about(service)
        .notified_after(Delays { end_ms: Delays::USUAL.end_ms, ..Delays::SHORT })
}

/// Carries a step out. Returns the delay until the next one.
async fn carry_out(
    parts: &MailParts,
    service: &ServiceName,
    settings: &MailSpec,
    step: DkimStep,
) -> anyhow::Result<Duration> {
    let change = match step {
        DkimStep::Wait { for_ms } => return Ok(Duration::from_millis(for_ms)),
        DkimStep::Retire => DkimChange::Retire,
        DkimStep::Make => make_key(parts, service).await?,
        DkimStep::Check { public, should_report, retry_delay_ms } => {
            let domains = domains_without(settings, &public).await;
            match (domains.is_empty(), should_report) {
                (true, _) => DkimChange::Seen { name: public.name },
                (false, true) => DkimChange::Missing { name: public.name, domains },
                (false, false) => return Ok(Duration::from_millis(retry_delay_ms)),
            }
        }
    };

    let command = Command::Mail { service: service.clone(), change: Box::new(MailChange::Dkim(change)) };
    if let Outcome::Refused(reason) = parts.node.propose(command, within(PROPOSE_TIMEOUT)).await? {
        anyhow::bail!("{reason}");
    }
    Ok(STEP_DELAY)
}

async fn make_key(parts: &MailParts, service: &ServiceName) -> anyhow::Result<DkimChange> {
    let output = run_in(parts, service, Tool::MakeDkimKeys).await?;
    let month = timestamp(unix_ms()).context("the clock is wrong")?.strftime("%Y%m").to_string();
    let (key, public) = SigningKey::from_output(&output, &month).map_err(anyhow::Error::msg)?;
    let private = home_keys::seal(&parts.node, &public.secret(), key.to_secret().as_bytes())?;
    Ok(DkimChange::Made { public, private })
}

/// The domains in which a key's record is not seen, also because no name server answers.
async fn domains_without(settings: &MailSpec, public: &DkimPublic) -> Vec<String> {
    let mut without = Vec::new();
    let record = public.record();
    for domain in lookup::domains(settings) {
        let name = format!("{}._domainkey.{domain}", record.selector);
        let values = lookup::values(settings, &name, Kind::TXT).await;
        let is_published = match values {
            Ok(values) => record.is_in(&values),
            Err(e) => {
                warn!("can't look up {name}: {e}");
                false
            }
        };
        if !is_published {
            without.push(domain);
        }
    }
    without
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn a_failure_is_a_problem_once_it_has_lasted_while_the_container_ran() {
        let began = Instant::now();
        let later = began + FAILURE_REPORT_DELAY;
        let lasts = |runs: bool| {
            let first = DkimFailure::after(None, "one".into(), runs, began);
            assert!(!first.is_reported);
            DkimFailure::after(Some(first), "another".into(), runs, later).is_reported
        };
        assert_eq!([true, false].map(lasts), [true, false]);
        let text = problem(&serving_home(1, 1), &mail(), "no entropy").text;
        assert!(text.contains("no entropy. No account can send"), "{text}");
    }
}

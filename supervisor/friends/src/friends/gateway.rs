//! The daemon's part in using a gateway: tells the ingress how to reach the gateway, records what the gateway offers,
//! and reports its problems.

use crate::recovery_kit::{kit, kit_for};
use anyhow::Context as _;
use std::time::Duration;
use thermidor_gateway::GatewayAccess;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_ingress::{GatewayStatus, IngressStatus, LastBeat};
use thermidor_machine::replaced_program::running_process;
use thermidor_model::gateway::{GatewayOffer, GatewaySpec, PORTS_MAX};
use thermidor_model::name::HomeName;
use thermidor_model::spec::VAULT_PORT;
use thermidor_model::state::State;
use thermidor_model::{Backoff, Command, Outcome, Problem, ProblemCode};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_transport::TransportKey;
use thermidor_worker::{Stopped, Worker};
use tokio::time::Instant;
use tracing::warn;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the ingress may be disconnected before that is a problem. A gateway's vault restarts faster.
const ABSENCE_REPORT_DELAY: Duration = Duration::from_secs(15);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay after this radiator has recorded an offer. It doubles each time, so that a gateway can't fill the home's
/// log, and is the shortest again after the longest has passed without a change.
const RECORD_BACKOFF: Backoff = Backoff::from_secs(5, 3600);

/// Returns how this home reaches its gateway, or `None` if it has none.
pub fn access(node: &Node, state: &State) -> anyhow::Result<Option<GatewayAccess>> {
    let (Some(gateway), Some(spec)) = (state.gateway(), state.spec()) else { return Ok(None) };
    let own_key = kit_for(node, state, gateway.name)?.context("the home has no recovery kit")?.transport()?;
    let next_key = kit(node)?.map(|newest| newest.transport()).transpose()?.filter(|key| *key != own_key);

    let app_ports = spec.services.values().filter(|service| service.app.is_some()).flat_map(|app| &app.ports);
    Ok(Some(GatewayAccess {
        name: gateway.name.clone(),
        addresses: gateway.friend.identity.addresses.clone(),
        key: TransportKey(gateway.friend.identity.transport.0),
        generation: state.generation,
        own_key,
        next_key,
        ipv4_ports: app_ports.map(|port| port.published).collect(),
        ports: spec.ports_for_gateway(),
        senders: state.senders_through_gateway().into_iter().cloned().collect(),
    }))
}

/// Tells the ingress how to reach the gateway, records what the gateway offers, and reports its problems.
pub struct GatewayMonitor {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
    states: StateWatch,
    has_gateway: bool,
    /// When the ingress was last seen connected to the gateway.
    connected_at: Instant,
    /// No offer is recorded before this moment.
    record_at: Instant,
    record_delay: Duration,
}

impl GatewayMonitor {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self {
            states: node.state(),
            node,
            paths,
            shared,
            has_gateway: false,
            connected_at: Instant::now(),
            record_at: Instant::now(),
            record_delay: Duration::ZERO,
        }
    }

    /// Writes the file from which the ingress learns how to reach the gateway.
    fn save_access(&self, state: &State) -> anyhow::Result<()> {
        // A daemon that has just started knows no declaration yet, and the ingress must keep its lines.
        if state.spec().is_none() {
            return Ok(());
        }
        let access = access(&self.node, state)?;
        Ok(GatewayAccess::save(access.as_ref(), &self.paths.gateway())?)
    }

    /// What a running ingress reports about the declared gateway.
    fn read_status(&self, declared: &GatewaySpec) -> Option<GatewayStatus> {
        let ingress = IngressStatus::read(&self.paths.run)?;
        if !is_ingress_alive(&self.paths) {
            return None;
        }
        ingress.gateway.filter(|status| status.via == declared.via)
    }

    async fn record_if_new(&mut self, state: &State, offer: GatewayOffer) {
        let is_new = state.gateway_offer.as_ref() != Some(&offer) && offer.passage.ports.len() <= PORTS_MAX;
        if is_new && Instant::now() >= self.record_at {
            let was_quiet = self.record_at.elapsed() > RECORD_BACKOFF.max;
            self.record_delay =
                if was_quiet { RECORD_BACKOFF.first } else { RECORD_BACKOFF.after(self.record_delay) };
            self.record_at = Instant::now() + self.record_delay;
            record_offer(&self.node, offer).await;
        }
    }
}

impl Worker for GatewayMonitor {
    fn name(&self) -> &'static str {
        "friend-gateway"
    }

    fn interval(&self) -> Option<Duration> {
        self.has_gateway.then_some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        let saved = self.save_access(&state);

        let declared = state.spec().and_then(|spec| spec.gateway.as_ref());
        self.has_gateway = declared.is_some();
        let Some(declared) = declared else {
            let problem = saved.err().map(|e| format!("the ingress may still use the former gateway: {e:#}"));
            self.shared.lock().set_problem_texts(ProblemCode::Gateway, problem);
            return Ok(());
        };

        let status = self.read_status(declared);
        if let Some(passage) = status.as_ref().and_then(|status| status.offer.clone()) {
            self.connected_at = Instant::now();
            let offer = GatewayOffer { via: declared.via.clone(), passage, generation: state.generation };
            self.record_if_new(&state, offer).await;
        }

        let observed = GatewayObservation {
            save_error: saved.err(),
            status,
            is_away: self.connected_at.elapsed() > ABSENCE_REPORT_DELAY,
        };
        let problems = problems(&state, declared, &observed).into_iter().map(|it| it.about(&declared.via));
        self.shared.lock().set_problems(ProblemCode::Gateway, problems.collect());
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.has_gateway {
            return std::future::pending().await;
        }
        self.states.changed().await?;
        self.connected_at = Instant::now();
        Ok(())
    }
}

/// The ingress's status file outlasts the process, so its heartbeat is checked.
fn is_ingress_alive(paths: &Paths) -> bool {
    let heartbeat = running_process(paths, "ingress")
        .and_then(|pid| LastBeat::of(&paths.run, pid.as_raw_nonzero().get()));
    heartbeat.is_some_and(|heartbeat| !heartbeat.is_overdue())
}

async fn record_offer(node: &Node, offer: GatewayOffer) {
    match node.propose(Command::RecordGatewayOffer { offer }, within(PROPOSE_TIMEOUT)).await {
        Ok(Outcome::Refused(reason)) => warn!("the home did not record what its gateway offers: {reason}"),
        Ok(_) => {}
        Err(e) => warn!("can't record yet what the gateway offers: {e}"),
    }
}

/// What this radiator knows of the gateway.
struct GatewayObservation {
    /// Why the ingress could not be told of the gateway.
    save_error: Option<anyhow::Error>,
    status: Option<GatewayStatus>,
    is_away: bool,
}

fn problems(state: &State, declared: &GatewaySpec, observed: &GatewayObservation) -> Vec<Problem> {
    let via = &declared.via;
    let unusable = |reason: &str, hint: String| {
        let meaning = Some(
            "Nothing from the internet reaches the home through it, but senders of mail try again later."
                .into(),
        );
        vec![Problem { meaning, ..problem(format!("the gateway {via} {reason}"), hint) }]
    };
    let there = state.name_at(via).map(ToString::to_string).unwrap_or_default();

    match state.friends.get(via) {
        None => {
            return unusable("is not a friend", "pair with it, or correct `gateway:` in home.yaml".into());
        }
        Some(friend) if !friend.is_confirmed() => {
            return unusable("is not confirmed", format!("run `thermidor friend confirm {via}`"));
        }
        Some(friend) if !friend.lends() => {
            return unusable("has no address", format!("run `thermidor friend readdress {via} ADDRESS`"));
        }
        Some(_) => {}
    }
    if let Some(e) = &observed.save_error {
        return unusable(&format!("can't be used: {e:#}"), "`thermidor doctor` checks this radiator".into());
    }

    let Some(GatewayStatus { offer: Some(offer), send_refusal, .. }) = &observed.status else {
        return match observed.status.as_ref().and_then(|status| status.failure.as_deref()) {
            _ if !observed.is_away => Vec::new(),
            Some(reason) => unusable(
                reason,
                format!("check this home's line, and ask whether {via} runs and has confirmed {there}"),
            ),
            None => {
                unusable("is not dialled by the ingress", "`thermidor doctor` checks this radiator".into())
            }
        };
    };

    // The gateway is connected, but may offer less than the home needs.
    let terms = format!("ask for that under `passes.{there}` in the settings of its vault");
    let mut all = Vec::new();
    if declared.ports.is_some() {
        let accepted = state.spec().map(|spec| spec.ports_for_gateway()).unwrap_or_default();
        let lacking = accepted.keys().filter(|port| **port != VAULT_PORT && !offer.ports.contains(port));
        let lacking: Vec<_> = lacking.map(u16::to_string).collect();
        if !lacking.is_empty() {
            let text = format!("the gateway {via} does not pass on port {}", lacking.join(", "));
            all.push(problem(text, format!("{terms}, or change `gateway.ports`")));
        }
    }
    all.extend(incoming_mail_problems(state, via, &terms));

    if declared.sends == Some(true) && offer.sends_a_day == 0 {
        let text = format!("outgoing mail waits, because the gateway {via} has not agreed to send it");
        all.push(problem(text, format!("{terms}, or change `gateway.sends`")));
    } else if let Some(reason) = send_refusal {
        let hint = format!(
            "`thermidor mail queue` shows it, and `passes.{there}.sends` at the gateway is the limit"
        );
        all.push(problem(format!("outgoing mail waits, because the gateway {via} {reason}"), hint));
    }
    all
}

/// The problems of mail services that need a port which the gateway does not pass on. Each hint begins with `terms`.
fn incoming_mail_problems(state: &State, via: &HomeName, terms: &str) -> Vec<Problem> {
    let receives = state.mail_gateway().is_some_and(|gateway| gateway.receives == Some(true));
    let mut all = Vec::new();
    for (service, settings) in state.mail_services() {
        if !receives
            && state.mail.get(service).is_some_and(|records| records.checks.gateway.as_ref() == Some(via))
        {
            let text =
                format!("no mail arrives: the DNS names the gateway {via}, which does not pass on port 25");
            all.push(problem(text, format!("{terms}, or change the records with `thermidor mail dns`")));
        } else if receives && settings.features.acme && state.gateway_passes_web() != Some(true) {
            let text = format!(
                "{service} gets no certificate, because the gateway {via} does not pass on port 80 or 443"
            );
            all.push(problem(text, format!("{terms}, or give mail another `certificate:`")));
        }
    }
    all
}

fn problem(text: String, hint: String) -> Problem {
    Problem::new(ProblemCode::Gateway, text).advise("; ", hint)
}

/// The addresses at which friends reach this home's vault through its gateway.
pub(super) fn vault_addresses(state: &State) -> Vec<String> {
    let Some(gateway) = state.gateway() else { return Vec::new() };
    if !state.spec().is_some_and(|it| it.ports_for_gateway().contains_key(&VAULT_PORT)) {
        return Vec::new();
    }
    let Some(there) = state.name_at(gateway.name) else { return Vec::new() };

    let direct = gateway.friend.identity.addresses.iter().filter(|address| !address.contains('/'));
    direct.map(|address| format!("{address}/{there}")).collect()
}

//! The daemon's part in using a gateway: it tells the ingress how to reach it, records what it offers, and reports what
//! is wrong.

use crate::recovery_kit::{kit, kit_for};
use anyhow::Context as _;
use std::time::Duration;
use thermidor_gateway::GatewayAccess;
use thermidor_host::paths::Paths;
use thermidor_host::ticks::within;
use thermidor_ingress::{GatewayStatus, IngressStatus, LastBeat};
use thermidor_machine::replaced_program::running_process;
use thermidor_model::gateway::{GatewayOffer, GatewaySpec, PORTS_MAX};
use thermidor_model::spec::VAULT_PORT;
use thermidor_model::state::State;
use thermidor_model::{Backoff, Command, Outcome, Problem, ProblemCode};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_transport::TransportKey;
use thermidor_worker::{Stopped, Worker};
use tokio::time::Instant;
use tracing::warn;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the ingress may be without a line before that is a problem: a gateway's vault restarts faster.
const AWAY_MAX: Duration = Duration::from_secs(15);
const PROPOSE_MAX: Duration = Duration::from_secs(5);
/// The pause after this radiator has recorded an offer. It doubles each time, so that a gateway can't fill the home's log,
/// and is the shortest again after the longest has passed without a change.
const RECORD_BACKOFF: Backoff = Backoff::from_secs(5, 3600);

/// How this home reaches its gateway; `None`: it has none.
pub fn access(node: &Node, state: &State) -> anyhow::Result<Option<GatewayAccess>> {
    let (Some(gateway), Some(spec)) = (state.gateway(), state.spec()) else { return Ok(None) };
    let own_key = kit_for(node, state, gateway.name)?.context("the home has no recovery kit")?.transport()?;
    let next_key = kit(node)?.map(|newest| newest.transport()).transpose()?.filter(|key| *key != own_key);
    let of_apps = spec.services.values().filter(|service| service.app.is_some()).flat_map(|app| &app.ports);
    Ok(Some(GatewayAccess {
        name: gateway.name.clone(),
        addresses: gateway.friend.identity.addresses.clone(),
        key: TransportKey(gateway.friend.identity.transport.0),
        generation: state.generation,
        own_key,
        next_key,
        ipv4_ports: of_apps.map(|port| port.published).collect(),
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
            record(&self.node, offer).await;
        }
    }
}

impl Worker for GatewayMonitor {
    fn name(&self) -> &'static str {
        "friend-gateway"
    }

    fn interval(&self) -> Option<Duration> {
        self.has_gateway.then_some(LOOK_EVERY)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow_and_update();
        let saved = self.save_access(&state);

        let declared = state.spec().and_then(|spec| spec.gateway.as_ref());
        self.has_gateway = declared.is_some();
        let Some(declared) = declared else {
            let left = saved.err().map(|e| format!("the ingress may still use the former gateway: {e:#}"));
            self.shared.lock().set_troubles(ProblemCode::Gateway, left);
            return Ok(());
        };

        let status = self.read_status(declared);
        if let Some(passage) = status.as_ref().and_then(|status| status.offer.clone()) {
            self.connected_at = Instant::now();
            let offer = GatewayOffer { via: declared.via.clone(), passage, generation: state.generation };
            self.record_if_new(&state, offer).await;
        }

        let seen = Seen { unsaved: saved.err(), status, is_away: self.connected_at.elapsed() > AWAY_MAX };
        let problems = problems(&state, declared, &seen).into_iter().map(|it| it.about(&declared.via));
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

/// Its file outlasts it.
fn is_ingress_alive(paths: &Paths) -> bool {
    let beat = running_process(paths, "ingress")
        .and_then(|pid| LastBeat::of(&paths.run, pid.as_raw_nonzero().get()));
    beat.is_some_and(|beat| !beat.is_overdue())
}

async fn record(node: &Node, offer: GatewayOffer) {
    match node.propose(Command::HearGateway { offer }, within(PROPOSE_MAX)).await {
        Ok(Outcome::Refused(why)) => warn!("the home did not record what its gateway offers: {why}"),
        Ok(_) => {}
        Err(e) => warn!("can't record yet what the gateway offers: {e}"),
    }
}

/// What this radiator knows of the gateway.
struct Seen {
    /// Why the ingress could not be told of it.
    unsaved: Option<anyhow::Error>,
    status: Option<GatewayStatus>,
    is_away: bool,
}

fn problems(state: &State, declared: &GatewaySpec, seen: &Seen) -> Vec<Problem> {
    let via = &declared.via;
    let problem = |text: String, hint: String| Problem::new(ProblemCode::Gateway, text).advise("; ", hint);
    let unused = |why: &str, hint: String| {
        let meaning = Some(
            "Nothing from the internet reaches the home through it, but senders of mail try again later."
                .into(),
        );
        vec![Problem { meaning, ..problem(format!("the gateway {via} {why}"), hint) }]
    };
    let there = state.name_at(via).map(ToString::to_string).unwrap_or_default();
    match state.friends.get(via) {
        None => return unused("is not a friend", "pair with it, or correct `gateway:` in home.yaml".into()),
        Some(friend) if !friend.is_confirmed() => {
            return unused("is not confirmed", format!("run `thermidor friend confirm {via}`"));
        }
        Some(friend) if !friend.lends() => {
            return unused("has no address", format!("run `thermidor friend readdress {via} ADDRESS`"));
        }
        Some(_) => {}
    }
    if let Some(e) = &seen.unsaved {
        return unused(&format!("can't be used: {e:#}"), "`thermidor doctor` checks this radiator".into());
    }
    let Some(GatewayStatus { offer: Some(offer), send_refusal, .. }) = &seen.status else {
        return match seen.status.as_ref().and_then(|status| status.failure.as_deref()) {
            _ if !seen.is_away => Vec::new(),
            Some(why) => unused(
                why,
                format!("check this home's line, and ask whether {via} runs and has confirmed {there}"),
            ),
            None => unused("is not dialled by the ingress", "`thermidor doctor` checks this radiator".into()),
        };
    };
    let terms = format!("ask for that under `passes.{there}` in the settings of its vault");
    let accepted = state.spec().map(|spec| spec.ports_for_gateway()).unwrap_or_default();
    let lacking = accepted.keys().filter(|port| **port != VAULT_PORT && !offer.ports.contains(port));
    let lacking = Vec::from_iter(lacking.filter(|_| declared.ports.is_some()).map(u16::to_string));
    let mut all = Vec::new();
    if !lacking.is_empty() {
        let text = format!("the gateway {via} does not pass on port {}", lacking.join(", "));
        all.push(problem(text, format!("{terms}, or change `gateway.ports`")));
    }
    let receives = state.mail_gateway().is_some_and(|gateway| gateway.receives == Some(true));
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
    if declared.sends == Some(true) && offer.sends_a_day == 0 {
        let text = format!("outgoing mail waits, because the gateway {via} has not agreed to send it");
        all.push(problem(text, format!("{terms}, or change `gateway.sends`")));
    } else if let Some(why) = send_refusal {
        let hint = format!(
            "`thermidor mail queue` shows it, and `passes.{there}.sends` at the gateway is the limit"
        );
        all.push(problem(format!("outgoing mail waits, because the gateway {via} {why}"), hint));
    }
    all
}

/// The addresses at which friends reach this home's vault through its gateway.
pub(super) fn vault_addresses(state: &State) -> Vec<String> {
    let gateway = state
        .gateway()
        .filter(|_| state.spec().is_some_and(|it| it.ports_for_gateway().contains_key(&VAULT_PORT)));
    let Some((gateway, there)) =
        gateway.and_then(|gateway| Some((gateway.friend, state.name_at(gateway.name)?)))
    else {
        return Vec::new();
    };
    let direct = gateway.identity.addresses.iter().filter(|address| !address.contains('/'));
    direct.map(|address| format!("{address}/{there}")).collect()
}

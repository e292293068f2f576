//! Polls the other radiators, switches off the heater of a silent one, and warns the household. [`HeaterWatch`]
//! decides. Nothing here needs a leader.

use crate::element::{ForeignPlug, Switch};
use crate::shared::SharedHeat;
use anyhow::Context as _;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::events::Wording;
use thermidor_host::clock::boottime_ns;
use thermidor_host::slowness;
use thermidor_host::ticks::within;
use thermidor_model::event::{Fact, SilentHeater, SilentRadiator, Weight};
use thermidor_model::problem::heater_aspect::{ABSENT, MAY_BE_ON};
use thermidor_model::{Command, NodeId, Problem, ProblemCode, ProblemSubject, State};
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::member_call::{MemberCall, MemberError, call};
use thermidor_radiator::notify::notifier;
use thermidor_radiator::sealed_declaration::SealedDeclaration;
use thermidor_raft::{CallError, Node, StateWatch};
use thermidor_regulator::{DrawRound, HeaterMessage, HeaterNews, HeaterNotice, HeaterWatch};
use thermidor_worker::{Stopped, Worker};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

#[derive(Debug, Serialize, Deserialize)]
pub struct ShowHeaters;

impl MemberCall for ShowHeaters {
    const NAME: &'static str = "heaters";
    type Response = HeaterNews;
}

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a radiator may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay after a failure, and the time limit for recording an event.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A task that ends when this is dropped.
struct AbortingTask(JoinHandle<()>);

impl Drop for AbortingTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn now_ms() -> i64 {
    (boottime_ns() / 1_000_000).cast_signed()
}

/// Responds to another radiator with what this one knows.
pub fn handle(shared: &SharedHeat, _: ShowHeaters) -> HeaterNews {
    let facts = shared.lock();
    let mut news = facts.heaters.news(now_ms());
    news.draw = facts.draw;
    news
}

/// Returns the problem of each silent radiator that heats.
pub fn problems(shared: &SharedHeat, state: &State, me: NodeId) -> Vec<Problem> {
    shared.lock().heaters.silent_radiators(state, me).iter().map(problem).collect()
}

fn problem(silent: &SilentRadiator) -> Problem {
    let aspect = match silent.heater {
        SilentHeater::Absent => ABSENT,
        SilentHeater::SwitchedOff => "switched-off",
        SilentHeater::PlugUnreachable | SilentHeater::SwitchIsLocal => MAY_BE_ON,
    };

    let Wording { text, advice } = Wording::of_silent_radiator(silent);
    let problem = Problem::new(ProblemCode::HeaterUnwatched, text)
        .about(ProblemSubject::Radiator { name: silent.name.clone() })
        .with_aspect(aspect);
    match advice {
        Some(advice) => problem.advise(": ", advice),
        None => problem.with_hint(format!("switch {} on, and check its network", silent.name)),
    }
}

/// Polls the other radiators, and carries out the duties that [`HeaterWatch`] derives from their silence. While no
/// other radiator heats, it only waits for a change of the state.
pub struct HeaterMonitor {
    node: Node,
    declaration: SealedDeclaration,
    shared: SharedHeat,
    states: StateWatch,
    /// Whether the last round had any radiator to poll.
    is_polling: bool,
    switching: BTreeMap<NodeId, AbortingTask>,
    announcing: BTreeMap<(NodeId, HeaterNotice), AbortingTask>,
}

impl HeaterMonitor {
    pub fn new(node: Node, declaration: SealedDeclaration, shared: SharedHeat) -> Self {
        Self {
            states: node.state(),
            node,
            declaration,
            shared,
            is_polling: false,
            switching: BTreeMap::new(),
            announcing: BTreeMap::new(),
        }
    }

    /// Starts to switch off a radiator's heater, unless that is under way.
    fn start_switching_off(&mut self, id: NodeId) {
        self.switching.entry(id).or_insert_with(|| {
            let task = switch_off(self.node.clone(), self.declaration.clone(), self.shared.clone(), id);
            AbortingTask(thermidor_worker::spawn(task))
        });
    }

    /// Starts to announce a message about a radiator, unless that is under way.
    fn start_announcing(&mut self, id: NodeId, message: HeaterMessage, polled_ms: i64) {
        self.announcing.entry((id, message.notice)).or_insert_with(|| {
            let node = self.node.clone();
            let declaration = self.declaration.clone();
            let shared = self.shared.clone();
            AbortingTask(thermidor_worker::spawn(async move {
                let is_direct = announce(&node, &declaration, id, &message).await;
                shared.lock().heaters.record_announced(id, polled_ms, message.notice, is_direct);
            }))
        });
    }
}

impl Worker for HeaterMonitor {
    fn name(&self) -> &'static str {
        "heater-watch"
    }

    fn interval(&self) -> Option<Duration> {
        self.is_polling.then_some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let me = self.node.id();
        let state = self.states.borrow();
        let others = HeaterWatch::peers_to_poll(&state, me);
        let polled_ms = now_ms();
        self.is_polling = !others.is_empty();
        if !self.is_polling {
            self.announcing.clear();
            self.switching.clear();
            return Ok(());
        }

        // The thermostat needs the others' draws for `energy.limit`.
        let responses = join_all(others.into_iter().map(|other| poll_radiator(&self.node, other))).await;
        let draws = responses.iter().flatten().filter_map(|(id, news)| {
            Some((state.members.get(id)?.name.clone(), news.as_ref().and_then(|news| news.draw)))
        });
        self.shared.lock().draws = DrawRound { asked_s: polled_ms as f64 / 1e3, others: draws.collect() };

        let duties = {
            let watch = &mut self.shared.lock().heaters;
            watch.receive_round(&state, polled_ms, responses.into_iter().flatten().collect());
            self.switching.retain(|id, task| watch.is_silent(&state, *id) && !task.0.is_finished());
            watch.duties(&state, me)
        };
        for id in duties.switch_off {
            self.start_switching_off(id);
        }

        self.announcing.retain(|(id, notice), task| {
            duties.announce.get(id).is_some_and(|due| due.notice == *notice) && !task.0.is_finished()
        });
        for (id, message) in duties.announce {
            self.start_announcing(id, message, polled_ms);
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if self.is_polling {
            return std::future::pending().await;
        }
        let me = self.node.id();
        self.states.wait_for(|state| !HeaterWatch::peers_to_poll(state, me).is_empty()).await?;
        Ok(())
    }
}

/// Requests a radiator's news, and returns `None` if it is silent. A refusal is a response too, without news.
async fn poll_radiator(node: &Node, other: NodeId) -> Option<(NodeId, Option<HeaterNews>)> {
    match call(node, other, &ShowHeaters, slowness::stretched(REQUEST_TIMEOUT)).await {
        Ok(news) => Some((other, Some(news))),
        Err(MemberError::Body(e)) => {
            debug!(other, "can't read the news of heaters: {e}");
            Some((other, None))
        }
        Err(MemberError::Call(CallError::Refused(_) | CallError::Failed(_))) => Some((other, None)),
        Err(MemberError::Call(_)) => None,
    }
}

/// Switches off a silent radiator's heater, and retries until this radiator or another one has succeeded.
async fn switch_off(node: Node, declaration: SealedDeclaration, shared: SharedHeat, radiator: NodeId) {
    let mut has_failed = false;
    loop {
        let state = declaration.state_with_settings();
        if !shared.lock().heaters.duties(&state, node.id()).switch_off.contains(&radiator) {
            return;
        }

        let name = state.name_of(radiator);
        let sent_ms = now_ms();
        match async { ForeignPlug::switch_off(switch_of(&node, &state, radiator)?).await }.await {
            Ok(plug) => {
                info!("{name} is silent, so its heater has been sent `off`");
                shared.lock().heaters.record_off(radiator, sent_ms);
                return plug.repeat_if_unconfirmed().await;
            }
            Err(error) if has_failed => debug!("still can't switch off the heater of {name}: {error:#}"),
            Err(error) => warn!("{name} is silent, and its heater can't be switched off yet: {error:#}"),
        }
        has_failed = true;
        sleep(RETRY_DELAY).await;
    }
}

fn switch_of(node: &Node, state: &State, radiator: NodeId) -> anyhow::Result<Switch> {
    let home = state.spec().context("the home has no home.yaml")?;
    let declared = state.members.get(&radiator).and_then(|member| home.radiators.get(&member.name));
    let element = declared.and_then(|spec| spec.heating.element.as_ref()).context("it has no element")?;
    Switch::of(&element.switch, home.heating.mqtt.as_ref(), |name| open_named(node, state, name))
}

/// Retries until the home has the event or this radiator has sent it, and returns whether this radiator has.
async fn announce(
    node: &Node,
    declaration: &SealedDeclaration,
    radiator: NodeId,
    message: &HeaterMessage,
) -> bool {
    let HeaterMessage { notice, event, is_direct_all_clear } = message;
    let fact = Fact::from(event.clone());
    let text = Wording::of(&fact).to_string();
    let is_warning = *notice != HeaterNotice::Back;
    info!("{text}");

    let mut is_recorded = false;
    let mut send_at = Instant::now();
    let mut retry_delay = notifier::BACKOFF.first;
    loop {
        is_recorded = is_recorded || record(node, &fact).await;

        let state = node.state().borrow();
        let is_unsent = *is_direct_all_clear || (!is_recorded && fact.weight() == Weight::Mail);
        let must_send = is_unsent
            && state.spec().is_some_and(|spec| spec.notify.as_ref().is_some_and(|it| it.reaches_somebody()));
        if is_recorded && !must_send {
            return false;
        }
        if must_send && send_at <= Instant::now() {
            let code = is_warning.then_some(ProblemCode::HeaterUnwatched);
            match notifier::notify_directly(declaration, &state, code, &text).await {
                Ok(()) => return true,
                Err(e) => warn!("can't mail a notification, trying again later: {e:#}"),
            }
            send_at = within(retry_delay);
            retry_delay = notifier::BACKOFF.after(retry_delay);
        }

        sleep(RETRY_DELAY).await;
        // A network that has come back would carry a warning that is no longer true. The next round ends this task.
        while is_warning && poll_radiator(node, radiator).await.is_some() {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Proposes an event, and returns whether the home has it. It does not wait for a leader to be elected.
async fn record(node: &Node, fact: &Fact) -> bool {
    if node.leadership().borrow().leader.is_none() {
        return false;
    }
    let recorded = node.propose(Command::Record { fact: Box::new(fact.clone()) }, within(RETRY_DELAY)).await;
    recorded.inspect_err(|e| debug!("can't record an event about a silent radiator: {e}")).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_heater_that_may_be_on_is_to_be_unplugged() {
        for (heater, aspect, hint) in [
            (SilentHeater::Absent, "no-heater", "switch salon on, and check its network"),
            (SilentHeater::SwitchedOff, "switched-off", "switch salon on, and check its network"),
            (SilentHeater::PlugUnreachable, "may-be-on", "unplug the heater"),
            (SilentHeater::SwitchIsLocal, "may-be-on", "unplug the heater"),
        ] {
            let problem = problem(&SilentRadiator { name: "salon".into(), is_tank: false, heater });
            assert_eq!(problem.id().to_string(), format!("heater-unwatched/radiator/salon#{aspect}"));
            assert_eq!(problem.hint.as_deref(), Some(hint));
        }
    }
}

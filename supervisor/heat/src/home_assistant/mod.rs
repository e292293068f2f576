//! Shows the home in Home Assistant by MQTT discovery, and takes its commands. Each radiator has a connection of its
//! own, for its states, its commands and its last will; the leader also speaks for the home.

mod bridge;
mod discovery;
mod inventory;
mod lookout;
mod orders;
mod states;
#[cfg(test)]
mod tests;
mod topics;

use crate::mqtt::Login;
use crate::shared::SharedHeat;
use bridge::{AssistantBridge, AssistantSettings, BridgeEvent, BridgeInputs};
use lookout::AssistantLookout;
use std::time::Duration;
use thermidor_model::telemetry::Report;
use thermidor_model::{Backoff, ProblemCode};
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker, Workers};
use tokio::sync::watch;

/// The delay after a failure, such as a password that can't be opened because its key has not arrived yet.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Starts the bridge and the lookout. Without `mqtt:` they only wait for a change of the state.
pub fn spawn_workers(
    workers: &Workers,
    node: Node,
    leader: Leader,
    shared: SharedObserved,
    heat: SharedHeat,
    reports: watch::Receiver<Option<Report>>,
) {
    workers.spawn(AssistantLookout::new(node.clone()));
    workers.spawn(BridgeRunner::new(node, leader, shared, heat, reports));
}

/// Keeps a bridge with the declared settings, and passes it one event in each round.
struct BridgeRunner {
    node: Node,
    leader: Leader,
    shared: SharedObserved,
    heat: SharedHeat,
    reports: watch::Receiver<Option<Report>>,
    states: StateWatch,
    connection: Option<(BridgeInputs, AssistantBridge)>,
    /// The event that has ended the last wait.
    event: Option<BridgeEvent>,
}

impl BridgeRunner {
    fn new(
        node: Node,
        leader: Leader,
        shared: SharedObserved,
        heat: SharedHeat,
        reports: watch::Receiver<Option<Report>>,
    ) -> Self {
        Self { states: node.state(), node, leader, shared, heat, reports, connection: None, event: None }
    }

    /// Makes a new bridge, if home.yaml wants one.
    fn connect(&mut self) -> anyhow::Result<()> {
        let Some(settings) = AssistantSettings::of(&self.states.borrow_and_update(), self.node.id()) else {
            self.shared.lock().set_problem_texts(ProblemCode::HomeAssistant, None);
            self.heat.lock().unstored_heat_off = None;
            return Ok(());
        };

        let login =
            match Login::of(&settings.mqtt, |name| open_named(&self.node, &self.states.borrow(), name)) {
                Ok(login) => login,
                Err(e) => {
                    let error = format!("Home Assistant: no password for MQTT: {e:#}");
                    self.shared.lock().set_problem_texts(ProblemCode::HomeAssistant, [error.clone()]);
                    anyhow::bail!(error);
                }
            };

        let bridge = AssistantBridge::connect(
            self.node.clone(),
            self.leader.clone(),
            self.shared.clone(),
            self.heat.clone(),
            settings,
            login,
        );
        self.connection = Some((bridge.subscribe(self.reports.clone()), bridge));
        Ok(())
    }
}

impl Worker for BridgeRunner {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "home-assistant-bridge"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::constant(RETRY_DELAY))
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        if let Some(event) = self.event.take()
            && let Some((inputs, bridge)) = &mut self.connection
            && bridge.handle(event, inputs).await.is_continue()
        {
            return Ok(());
        }
        self.connection = None;
        self.connect()
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        match &mut self.connection {
            Some((inputs, _)) => self.event = Some(inputs.next_event().await?),
            None => self.states.changed().await?,
        }
        Ok(())
    }
}

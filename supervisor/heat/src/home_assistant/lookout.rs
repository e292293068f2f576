//! While `mqtt:` says nothing about Home Assistant, watches for it on the broker, and notifies the household once. It
//! publishes nothing.

use super::RETRY_DELAY;
use super::bridge::BIRTH_TOPIC;
use crate::mqtt::{Broker, Login};
use anyhow::Context as _;
use std::time::Duration;
use thermidor_model::spec::MqttSpec;
use thermidor_model::{Command, State};
use thermidor_radiator::command_support::record;
use thermidor_radiator::home_keys::open_named;
use thermidor_raft::{Node, StateWatch};
use thermidor_worker::{Stopped, Worker};

/// Home Assistant's own message is not retained by default, but those by which devices announce themselves to it are.
const DISCOVERY_TOPICS: [&str; 2] = ["homeassistant/+/+/config", "homeassistant/+/+/+/config"];

fn watched_broker(state: &State) -> Option<MqttSpec> {
    if state.may_notify_of_assistant() { state.spec()?.heating.mqtt.clone() } else { None }
}

/// Listens on the declared broker for a sign of Home Assistant, and then has the home record that.
///
/// An attempt may last for ever and must end when the broker changes, so it is a part of the wait.
pub(super) struct AssistantLookout {
    node: Node,
    states: StateWatch,
    watched: Option<MqttSpec>,
    next_attempt: NextAttempt,
    /// The result of the attempt that has ended the last wait. `None` if a change of the broker has ended it.
    outcome: Option<anyhow::Result<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NextAttempt {
    Now,
    AfterDelay,
    Never,
}

impl AssistantLookout {
    pub(super) fn new(node: Node) -> Self {
        Self { states: node.state(), node, watched: None, next_attempt: NextAttempt::Now, outcome: None }
    }
}

impl Worker for AssistantLookout {
    const EXPECTS_FAILURES: bool = true;

    fn name(&self) -> &'static str {
        "home-assistant-lookout"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let Some(outcome) = self.outcome.take() else {
            self.watched = watched_broker(&self.states.borrow_and_update());
            self.next_attempt = NextAttempt::Now;
            return Ok(());
        };
        self.next_attempt = if outcome.is_ok() { NextAttempt::Never } else { NextAttempt::AfterDelay };
        outcome.context("can't tell of Home Assistant yet")
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let attempt = async {
            let (Some(mqtt), NextAttempt::Now | NextAttempt::AfterDelay) = (&self.watched, self.next_attempt)
            else {
                return std::future::pending().await;
            };
            if self.next_attempt == NextAttempt::AfterDelay {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            notify_once_found(&self.node, mqtt).await
        };

        tokio::select! {
            changed = self.states.wait_for(|state| watched_broker(state) != self.watched) => drop(changed?),
            outcome = attempt => self.outcome = Some(outcome),
        }
        Ok(())
    }
}

async fn notify_once_found(node: &Node, mqtt: &MqttSpec) -> anyhow::Result<()> {
    // An upgraded home that still serves Home Assistant says so at once, since anybody else may give commands too.
    let state = node.state().borrow();
    if state.assistant_prefix().is_none() {
        let login = Login::of(mqtt, |name| open_named(node, &state, name))?;
        drop(state);
        wait_for_assistant(&Broker::connect(login, "thermidor-lookout", None)).await?;
    }
    record(node, Command::NotifyOfHomeAssistant).await
}

/// Waits for the first sign of Home Assistant. What a Thermidor has announced does not count.
async fn wait_for_assistant(broker: &Broker) -> anyhow::Result<()> {
    let mut births = broker.subscribe(BIRTH_TOPIC);
    let mut entities = broker.subscribe(DISCOVERY_TOPICS[0]);
    let mut of_devices = broker.subscribe(DISCOVERY_TOPICS[1]);

    loop {
        let message = tokio::select! {
            Some(message) = births.recv() => message,
            Some(message) = entities.recv() => message,
            Some(message) = of_devices.recv() => message,
            else => anyhow::bail!("the MQTT connection has ended"),
        };
        if !message.payload.is_empty() && !message.topic.contains("/thermidor_") {
            return Ok(());
        }
    }
}

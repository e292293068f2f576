//! While `mqtt:` says nothing about Home Assistant, looks for it on the broker, and tells the household once. It publishes
//! nothing.

use super::AGAIN;
use super::bridge::BIRTH_TOPIC;
use crate::mqtt::{Broker, Login};
use thermidor_model::spec::MqttSpec;
use thermidor_model::{Command, State};
use thermidor_radiator::command_support::record;
use thermidor_radiator::home_keys::open_named;
use thermidor_raft::Node;

/// Home Assistant's own message is not retained by default, but those by which devices announce themselves to it are.
const DISCOVERY_TOPICS: [&str; 2] = ["homeassistant/+/+/config", "homeassistant/+/+/+/config"];

fn watched_broker(state: &State) -> Option<MqttSpec> {
    if state.may_tell_of_assistant() { state.spec()?.heating.mqtt.clone() } else { None }
}

pub(super) async fn run(node: Node) {
    let mut states = node.state();
    loop {
        let watched = watched_broker(&states.borrow_and_update());
        let looking = async {
            if let Some(mqtt) = &watched {
                while let Err(e) = tell_once_found(&node, mqtt).await {
                    tracing::debug!("can't tell of Home Assistant yet: {e:#}");
                    tokio::time::sleep(AGAIN).await;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            changed = states.wait_for(|state| watched_broker(state) != watched) => if changed.is_err() { return },
            () = looking => {}
        }
    }
}

async fn tell_once_found(node: &Node, mqtt: &MqttSpec) -> anyhow::Result<()> {
    // An upgraded home that still serves Home Assistant says so at once, since anybody else may give commands too.
    let state = node.state().borrow();
    if state.assistant_prefix().is_none() {
        let login = Login::of(mqtt, |name| open_named(node, &state, name))?;
        drop(state);
        sign_of_assistant(&Broker::connect(login, "thermidor-lookout", None)).await?;
    }
    record(node, Command::TellOfHomeAssistant).await
}

/// Waits for the first one. What a Thermidor has announced is none.
async fn sign_of_assistant(broker: &Broker) -> anyhow::Result<()> {
    let mut births = broker.subscribe(BIRTH_TOPIC);
    let [mut entities, mut of_devices] = DISCOVERY_TOPICS.map(|topic| broker.subscribe(topic));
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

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
use bridge::{AssistantBridge, AssistantSettings};
use std::time::Duration;
use thermidor_model::ProblemCode;
use thermidor_model::telemetry::Report;
use thermidor_radiator::home_keys::open_named;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::Node;
use tokio::sync::watch;

/// The pause after a password that can't be opened: its key may arrive later.
const AGAIN: Duration = Duration::from_secs(5);

/// Runs for as long as the daemon lives. Without `mqtt:` it only waits for a change of the state.
pub async fn run(
    node: Node,
    leader: Leader,
    shared: SharedObserved,
    heat: SharedHeat,
    reports: watch::Receiver<Option<Report>>,
) {
    tokio::join!(lookout::run(node.clone()), keep_bridge(node, leader, shared, heat, reports));
}

async fn keep_bridge(
    node: Node,
    leader: Leader,
    shared: SharedObserved,
    heat: SharedHeat,
    reports: watch::Receiver<Option<Report>>,
) {
    let mut states = node.state();
    loop {
        let settings = AssistantSettings::of(&states.borrow_and_update(), node.id());
        let Some(settings) = settings else {
            shared.lock().set_troubles(ProblemCode::HomeAssistant, None);
            heat.lock().unstored_heat_off = None;
            if states.changed().await.is_err() {
                return;
            }
            continue;
        };
        let login = Login::of(&settings.mqtt, |name| open_named(&node, &states.borrow(), name));
        match login {
            Ok(login) => {
                let bridge = AssistantBridge::connect(
                    node.clone(),
                    leader.clone(),
                    shared.clone(),
                    heat.clone(),
                    settings,
                    login,
                );
                if bridge.serve(reports.clone()).await.is_err() {
                    return;
                }
            }
            Err(e) => {
                let trouble = format!("Home Assistant: no password for MQTT: {e:#}");
                shared.lock().set_troubles(ProblemCode::HomeAssistant, [trouble]);
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

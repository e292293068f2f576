//! The plug of another radiator, which has fallen silent. It is only ever switched off.

use super::{Plug, Switch};
use crate::mqtt::{Broker, Message};
use std::time::Duration;
use thermidor_host::ticks::within;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout_at};

/// A plug, or zigbee2mqtt, may take this long to find a broker again that has died with the radiator.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);

const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// A plug that has been sent `off`.
pub struct ForeignPlug {
    switch: Switch,
    /// The connection to its broker, and the commands on its topic.
    mqtt: Option<(Broker, mpsc::Receiver<Message>)>,
}

impl ForeignPlug {
    /// Sends `off` once, and waits 5 s at most.
    pub async fn switch_off(switch: Switch) -> anyhow::Result<Self> {
        let mqtt = match &switch {
            Switch::Mqtt { login, topic, off, .. } => {
                // Without a last will, which would switch the plug when its radiator has it again.
                let broker = Broker::connect(login.clone(), "thermidor-heater-watch", None);
                let commands = broker.subscribe(topic);
                broker.deliver(topic, off, false).await?;
                Some((broker, commands))
            }
            Switch::Http { .. } => {
                Plug::new(switch.clone()).send(false).await?;
                None
            }
            Switch::Command { .. } => anyhow::bail!("only its own radiator can run its command"),
        };
        Ok(Self { switch, mqtt })
    }

    /// By MQTT only the broker has confirmed, so `off` is repeated for a plug that connects late. That ends when
    /// anybody sends `on`: its radiator is alive then, or a person wants heat.
    pub async fn repeat_if_unconfirmed(self) {
        let (Switch::Mqtt { topic, on, off, .. }, Some((broker, mut commands))) = (self.switch, self.mqtt)
        else {
            return;
        };

        let repeat = async {
            loop {
                sleep(REPEAT_INTERVAL).await;
                if let Err(e) = broker.deliver(&topic, &off, false).await {
                    tracing::warn!("can't repeat `off` for the heater of a silent radiator: {e}");
                }
            }
        };
        let is_taken_over = async {
            while commands.recv().await.is_some_and(|command| command.retained || command.payload != on) {}
        };

        tokio::select! {
            _ = timeout_at(within(RECONNECT_TIMEOUT), is_taken_over) => {}
            () = repeat => {}
        }
    }
}

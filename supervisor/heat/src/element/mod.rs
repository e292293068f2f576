//! A heater behind a smart plug. It is on only for as long as that is asked for again and again.

mod foreign;
mod report;

pub use foreign::ForeignPlug;
pub use report::{PlugCheck, PlugFault, PlugReport};

use crate::mqtt::{Broker, Link, Login, PublishError, Will};
use crate::sensor::{SensorError, bearer_header, external};
use anyhow::Context as _;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use thermidor_host::ticks::within;
use thermidor_model::spec::{ElementSpec, MqttSpec, SecretName, SwitchSpec};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The element is switched off when nobody has asked for `on` for this long.
const WISH_LASTS: Duration = Duration::from_secs(20);

/// How often the state is sent again: that restarts a plug's own timer. A plug that has rebooted follows, and so does one
/// that another radiator has switched off because it did not hear this one.
const REPEAT_EVERY: Duration = Duration::from_secs(30);

/// Pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// For how long the last `off` is tried.
const LAST_OFF_MAX: Duration = Duration::from_secs(600);

/// How an element is switched, with its secrets in plain text: serialize it only into a pipe.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    Mqtt { login: Login, topic: String, on: String, off: String },
    Http { on: String, off: String, body: Option<String>, token: Option<String> },
    Command { on: Vec<String>, off: Vec<String> },
}

impl Switch {
    /// `open` returns the value of a secret.
    pub fn of(
        spec: &SwitchSpec,
        mqtt: Option<&MqttSpec>,
        open: impl Fn(&SecretName) -> anyhow::Result<String>,
    ) -> anyhow::Result<Self> {
        Ok(match spec.clone() {
            SwitchSpec::Mqtt { topic, on, off } => {
                let login = Login::of(mqtt.context("home.yaml has no `mqtt:`")?, open)?;
                Self::Mqtt { login, topic, on, off }
            }
            SwitchSpec::Http { on, off, body, token } => {
                Self::Http { on, off, body, token: token.as_ref().map(open).transpose()? }
            }
            SwitchSpec::Command { on, off } => Self::Command { on, off },
        })
    }

    /// Switches it off, trying for 10 minutes, for a process that has no [`Element`].
    pub async fn switch_off(&self) -> anyhow::Result<()> {
        Plug::new(self.clone()).insist_on_off().await
    }
}

impl fmt::Debug for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Switch")
    }
}

/// What is known of an element.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ElementState {
    /// The latest command was `on`, and has arrived.
    pub on: bool,
    /// No `off` has arrived since the last attempt at `on`.
    pub maybe_on: bool,
    /// In words that stay the same while it lasts.
    pub trouble: Option<String>,
}

/// The element of one radiator, if it has one. It is switched off first, when it is replaced, and when this is dropped.
#[derive(Default)]
pub struct Element {
    driven: Option<DrivenSwitch>,
    /// The latest task, which may still be switching off.
    task: Option<JoinHandle<()>>,
    /// Replaced switches. Each channel closes when its switch is off or given up.
    replaced: Vec<watch::Receiver<ElementState>>,
    /// Why the declared element can't be used.
    unusable: Option<String>,
}

struct DrivenSwitch {
    switch: Switch,
    /// Until when it is to be on.
    wish: watch::Sender<Option<Instant>>,
    state: watch::Receiver<ElementState>,
}

impl Element {
    /// Adopts the declaration, if it or one of its secrets has changed. `open` returns the value of a secret.
    pub fn follow(
        &mut self,
        spec: Option<&ElementSpec>,
        mqtt: Option<&MqttSpec>,
        open: impl Fn(&SecretName) -> anyhow::Result<String>,
    ) {
        let switch = spec.map(|spec| Switch::of(&spec.switch, mqtt, open)).transpose();
        self.unusable = switch.as_ref().err().map(|why| format!("can't switch the element: {why:#}"));
        let switch = switch.unwrap_or_default();
        if switch.as_ref() == self.switch() {
            return;
        }
        self.replaced.retain(|state| state.has_changed().is_ok());
        self.replaced.extend(self.driven.take().map(|driven| driven.state));
        let Some(switch) = switch else { return };
        let (wish, wished) = watch::channel(None);
        let (tell, state) = watch::channel(ElementState::default());
        let previous = self.task.take();
        let own = switch.clone();
        self.task = Some(thermidor_worker::spawn(async move {
            // The old one's `off` does not follow the new one's `on`.
            finished(previous).await;
            drive(Plug::new(own), wished, tell).await;
        }));
        self.driven = Some(DrivenSwitch { switch, wish, state });
    }

    /// Returns at once. `true` holds for 20 s, so call it every few seconds. It is ignored while a replaced element may
    /// be on: the socket may not bear both.
    pub fn set(&self, on: bool) {
        let on = on && self.replaced_one_on().is_none();
        if let Some(driven) = &self.driven {
            let until = on.then(|| within(WISH_LASTS));
            driven.wish.send_if_modified(|wish| {
                let was_on = is_wished(std::mem::replace(wish, until));
                was_on != on
            });
        }
    }

    pub fn state(&self) -> ElementState {
        let own = match &self.driven {
            Some(driven) => driven.state.borrow().clone(),
            None => ElementState { trouble: self.unusable.clone(), ..ElementState::default() },
        };
        let Some(mut old) = self.replaced_one_on() else { return own };
        if self.driven.is_some() {
            let minutes = LAST_OFF_MAX.as_secs() / 60;
            old.trouble = old.trouble.map(|words| {
                format!("{words}; the new element stays off meanwhile, for {minutes} minutes at most")
            });
        }
        ElementState { on: own.on, maybe_on: true, trouble: old.trouble.or(own.trouble) }
    }

    fn replaced_one_on(&self) -> Option<ElementState> {
        let tried = self.replaced.iter().filter(|state| state.has_changed().is_ok());
        tried.map(|state| state.borrow().clone()).find(|state| state.maybe_on)
    }

    pub fn switch(&self) -> Option<&Switch> {
        self.driven.as_ref().map(|driven| &driven.switch)
    }

    /// Switches off and waits for that, which dropping does not: for the end of the program.
    pub async fn close(&mut self) {
        self.driven = None;
        finished(self.task.take()).await;
    }
}

async fn finished(task: Option<JoinHandle<()>>) {
    if let Some(task) = task
        && let Err(error) = task.await
    {
        tracing::error!(%error, "the task that switches the element has failed");
    }
}

fn is_wished(until: Option<Instant>) -> bool {
    until.is_some_and(|until| Instant::now() < until)
}

/// Whether a command that has failed so has certainly not switched the plug.
fn has_done_nothing(why: &anyhow::Error) -> bool {
    let is_refused =
        |e: &reqwest::Error| e.is_connect() || e.status().is_some_and(|status| status.is_client_error());
    matches!(why.downcast_ref::<PublishError>(), Some(PublishError::Down(_)))
        || matches!(why.downcast_ref::<SensorError>(), Some(SensorError::NotStarted { .. }))
        || why.downcast_ref::<reqwest::Error>().is_some_and(is_refused)
}

/// Keeps the plug as it is wished, and switches it off when the sender of the wishes is dropped.
async fn drive(
    mut plug: Plug,
    mut wish: watch::Receiver<Option<Instant>>,
    tell: watch::Sender<ElementState>,
) {
    let mut state = ElementState::default();
    let mut on = false;
    // A plug gets no `on` before it has taken an `off`, so one that is wrongly declared is never on through us.
    let mut has_obeyed = false;
    'driving: loop {
        let sent = plug.send(on).await;
        has_obeyed |= sent.is_ok();
        let again_at = within(if sent.is_ok() { REPEAT_EVERY } else { RETRY_AFTER });
        state.on = on && sent.is_ok();
        state.maybe_on = match &sent {
            Ok(()) => on,
            Err(why) => state.maybe_on || (on && !has_done_nothing(why)),
        };
        let risk = if state.maybe_on { ", which may be on" } else { "" };
        state.trouble = match sent {
            Ok(()) => None,
            Err(why) => {
                state.trouble.take().or_else(|| Some(format!("can't switch the element{risk}: {why:#}")))
            }
        };
        tell.send_replace(state.clone());
        let mut is_due = false;
        loop {
            if wish.has_changed().is_err() {
                break 'driving;
            }
            let until = *wish.borrow_and_update();
            let wished = has_obeyed && is_wished(until);
            if wished != on || is_due || again_at <= Instant::now() {
                on = wished;
                break;
            }
            let wake_at = until.filter(|_| on).map_or(again_at, |until| until.min(again_at));
            tokio::select! {
                _ = wish.changed() => {}
                () = plug.reconnected() => is_due = true,
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }
    let Err(why) = plug.send(false).await else { return };
    tracing::warn!("can't switch the element off: {why:#}");
    if state.maybe_on {
        let trouble =
            Some(format!("can't switch off the element that was declared before, which may be on: {why:#}"));
        tell.send_replace(ElementState { on: false, maybe_on: true, trouble });
        // The next switch does not wait for this: it may be the same plug at a new address.
        thermidor_worker::spawn(async move {
            if let Err(why) = plug.insist_on_off().await {
                tracing::error!("an element may still be on: switch it off by hand: {why:#}");
            }
            drop(tell);
        });
    }
}

/// A switch, and its connection once it has been used.
struct Plug {
    switch: Switch,
    broker: Option<Broker>,
    client: Option<reqwest::Client>,
    /// The state of the broker's connection after the last command.
    link: Link,
}

impl Plug {
    fn new(switch: Switch) -> Self {
        Self { switch, broker: None, client: None, link: Link::Connecting }
    }

    /// Takes 5 s at most.
    async fn send(&mut self, wanted: bool) -> anyhow::Result<()> {
        match &self.switch {
            Switch::Mqtt { login, topic, on, off } => {
                // Nothing is retained: a plug that reboots must not find an old `on`.
                let broker = self.broker.get_or_insert_with(|| {
                    let will = Will { topic: topic.clone(), payload: off.clone(), retain: false };
                    Broker::connect(login.clone(), "thermidor-element", Some(will))
                });
                let before = broker.link().borrow().clone();
                let sent = broker.deliver(topic, if wanted { on } else { off }, false).await;
                self.link = if before == Link::Connecting && sent.is_ok() { Link::Up(1) } else { before };
                sent?;
            }
            Switch::Http { on, off, body, token } => {
                let client = match self.client.clone() {
                    Some(client) => client,
                    None => {
                        let mut headers = HeaderMap::new();
                        if let Some(token) = token {
                            let value = bearer_header(token).context("its token must be a single line")?;
                            headers.insert(AUTHORIZATION, value);
                        }
                        self.client.insert(external::client(&headers)?).clone()
                    }
                };
                let url = if wanted { on } else { off };
                let request = match body {
                    Some(body) => {
                        client.post(url).header(CONTENT_TYPE, "application/json").body(body.clone())
                    }
                    None => client.get(url),
                };
                // Plugs take their password in the URL, so no error repeats it.
                let answer = request.send().await.and_then(|answer| answer.error_for_status());
                answer.map_err(reqwest::Error::without_url)?;
            }
            Switch::Command { on, off } => {
                external::command(if wanted { on } else { off }, external::ANSWER_MAX).await?;
            }
        }
        Ok(())
    }

    async fn insist_on_off(&mut self) -> anyhow::Result<()> {
        let until = within(LAST_OFF_MAX);
        loop {
            match self.send(false).await {
                Err(why) if Instant::now() < until => {
                    tracing::warn!("can't switch the element off yet: {why:#}")
                }
                done => return done,
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Returns when the broker's connection has ended or begun since the last command, and never for other switches.
    async fn reconnected(&self) {
        if let Some(broker) = &self.broker {
            let mut link = broker.link();
            let has_changed = link.wait_for(|link| *link != self.link).await.is_ok();
            if has_changed {
                return;
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests;

//! A heater behind a smart plug. It is on only for as long as `on` is requested again and again.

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

/// The element is switched off when nobody has requested `on` for this long.
const ON_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// How often the state is sent again, which restarts a plug's own timer. It also corrects a plug that has
/// rebooted, or that another radiator has switched off because it could not reach this one.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long the last `off` is retried.
const LAST_OFF_TIMEOUT: Duration = Duration::from_secs(600);

/// How an element is switched, with its secrets in plain text: serialize it only into a pipe.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    Mqtt { login: Login, topic: String, on: String, off: String },
    Http { on: String, off: String, body: Option<String>, token: Option<String> },
    Command { on: Vec<String>, off: Vec<String> },
}

impl Switch {
    /// Resolves a declared switch. `open` returns the value of a secret.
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

    /// Switches the element off, trying for 10 minutes. It is meant for a process that has no [`Element`].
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
    /// Whether the latest command was `on`, and has arrived.
    pub on: bool,
    /// Whether no `off` has arrived since the last attempt at `on`.
    pub maybe_on: bool,
    /// Why the element can't be switched. The text stays the same for as long as the failure lasts.
    pub error: Option<String>,
}

/// A radiator's element, if it has one. It is switched off at first, when it is replaced, and when this is dropped.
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
    /// The time until which the element is to be on.
    on_until: watch::Sender<Option<Instant>>,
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
        self.unusable = switch.as_ref().err().map(|error| format!("can't switch the element: {error:#}"));
        let switch = switch.unwrap_or_default();
        if switch.as_ref() == self.switch() {
            return;
        }

        self.replaced.retain(|state| state.has_changed().is_ok());
        if let Some(driven) = self.driven.take() {
            self.replaced.push(driven.state);
        }
        let Some(switch) = switch else { return };

        let (on_until, requests) = watch::channel(None);
        let (state_sender, state) = watch::channel(ElementState::default());
        let previous = self.task.take();
        let own = switch.clone();
        self.task = Some(thermidor_worker::spawn(async move {
            // The old switch's `off` must not arrive after the new switch's `on`.
            wait_for_task(previous).await;
            drive(Plug::new(own), requests, state_sender).await;
        }));

        self.driven = Some(DrivenSwitch { switch, on_until, state });
    }

    /// Requests a state without waiting. `true` holds for 20 s, so call this every few seconds. `true` is ignored
    /// while a replaced element may be on, because the socket may not bear both.
    pub fn set(&self, on: bool) {
        let on = on && self.replaced_that_may_be_on().is_none();
        if let Some(driven) = &self.driven {
            let until = on.then(|| within(ON_REQUEST_TIMEOUT));
            driven.on_until.send_if_modified(|on_until| {
                let was_on = is_on_requested(std::mem::replace(on_until, until));
                was_on != on
            });
        }
    }

    pub fn state(&self) -> ElementState {
        let own = match &self.driven {
            Some(driven) => driven.state.borrow().clone(),
            None => ElementState { error: self.unusable.clone(), ..ElementState::default() },
        };

        let Some(mut old) = self.replaced_that_may_be_on() else { return own };
        if self.driven.is_some() {
            let minutes = LAST_OFF_TIMEOUT.as_secs() / 60;
            old.error = old.error.map(|text| {
                format!("{text}; the new element stays off meanwhile, for {minutes} minutes at most")
            });
        }
        ElementState { on: own.on, maybe_on: true, error: old.error.or(own.error) }
    }

    fn replaced_that_may_be_on(&self) -> Option<ElementState> {
        let tried = self.replaced.iter().filter(|state| state.has_changed().is_ok());
        tried.map(|state| state.borrow().clone()).find(|state| state.maybe_on)
    }

    pub fn switch(&self) -> Option<&Switch> {
        self.driven.as_ref().map(|driven| &driven.switch)
    }

    /// Switches the element off and, unlike dropping it, waits for the result. Call it at the end of the program.
    pub async fn close(&mut self) {
        self.driven = None;
        wait_for_task(self.task.take()).await;
    }
}

async fn wait_for_task(task: Option<JoinHandle<()>>) {
    if let Some(task) = task
        && let Err(error) = task.await
    {
        tracing::error!(%error, "the task that switches the element has failed");
    }
}

fn is_on_requested(until: Option<Instant>) -> bool {
    until.is_some_and(|until| Instant::now() < until)
}

/// Whether a command that has failed with this error has certainly not switched the plug.
fn has_done_nothing(error: &anyhow::Error) -> bool {
    let is_refused =
        |e: &reqwest::Error| e.is_connect() || e.status().is_some_and(|status| status.is_client_error());
    matches!(error.downcast_ref::<PublishError>(), Some(PublishError::Down(_)))
        || matches!(error.downcast_ref::<SensorError>(), Some(SensorError::NotStarted { .. }))
        || error.downcast_ref::<reqwest::Error>().is_some_and(is_refused)
}

/// Keeps the plug in the requested state, and switches it off when the sender of the requests is dropped.
async fn drive(
    mut plug: Plug,
    mut on_until: watch::Receiver<Option<Instant>>,
    state_sender: watch::Sender<ElementState>,
) {
    let mut state = ElementState::default();
    let mut on = false;
    // A plug gets no `on` before it has taken an `off`, so we never switch on a plug that is wrongly declared.
    let mut has_obeyed = false;

    'driving: loop {
        let sent = plug.send(on).await;
        has_obeyed |= sent.is_ok();
        let repeat_at = within(if sent.is_ok() { REPEAT_INTERVAL } else { RETRY_DELAY });

        state.on = on && sent.is_ok();
        state.maybe_on = match &sent {
            Ok(()) => on,
            Err(error) => state.maybe_on || (on && !has_done_nothing(error)),
        };
        let risk = if state.maybe_on { ", which may be on" } else { "" };
        state.error = match sent {
            Ok(()) => None,
            Err(error) => {
                state.error.take().or_else(|| Some(format!("can't switch the element{risk}: {error:#}")))
            }
        };

        state_sender.send_replace(state.clone());

        // The next command is due when the request changes, the broker reconnects, or the time to repeat it has come.
        let mut is_due = false;
        loop {
            if on_until.has_changed().is_err() {
                break 'driving;
            }

            let until = *on_until.borrow_and_update();
            let should_be_on = has_obeyed && is_on_requested(until);
            if should_be_on != on || is_due || repeat_at <= Instant::now() {
                on = should_be_on;
                break;
            }

            let wake_at = match until {
                Some(until) if on => until.min(repeat_at),
                _ => repeat_at,
            };
            tokio::select! {
                _ = on_until.changed() => {}
                () = plug.wait_for_link_change() => is_due = true,
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    switch_off_finally(plug, state.maybe_on, state_sender).await;
}

/// Sends the last `off`. If that fails while the element may be on, a task of its own keeps trying.
async fn switch_off_finally(mut plug: Plug, maybe_on: bool, state_sender: watch::Sender<ElementState>) {
    let Err(error) = plug.send(false).await else { return };
    tracing::warn!("can't switch the element off: {error:#}");

    if maybe_on {
        let trouble = Some(format!(
            "can't switch off the element that was declared before, which may be on: {error:#}"
        ));
        state_sender.send_replace(ElementState { on: false, maybe_on: true, error: trouble });
        // The next switch does not wait for this: it may be the same plug at a new address.
        thermidor_worker::spawn(async move {
            if let Err(error) = plug.insist_on_off().await {
                tracing::error!("an element may still be on: switch it off by hand: {error:#}");
            }
            drop(state_sender);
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

    /// Sends `on` or `off`, which takes 5 s at most.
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
                let response = request.send().await.and_then(|response| response.error_for_status());
                response.map_err(reqwest::Error::without_url)?;
            }
            Switch::Command { on, off } => {
                external::command(if wanted { on } else { off }, external::RESPONSE_BYTES_MAX).await?;
            }
        }
        Ok(())
    }

    async fn insist_on_off(&mut self) -> anyhow::Result<()> {
        let until = within(LAST_OFF_TIMEOUT);
        loop {
            match self.send(false).await {
                Err(error) if Instant::now() < until => {
                    tracing::warn!("can't switch the element off yet: {error:#}")
                }
                done => return done,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns when the broker's connection has ended or begun since the last command, and never for other switches.
    async fn wait_for_link_change(&self) {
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

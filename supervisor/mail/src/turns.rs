//! What the workers for mail share: their schedule, changes of the state, and the memory of their last errors.

use super::daemon_parts::MailParts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_model::mail::MailChange;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_model::{Command, NodeId, ServiceName};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::home_keys;
use thermidor_raft::StateWatch;
use thermidor_worker::Stopped;

/// Whether a worker has something to do for a mail service.
type HasWork = fn(&State, &ServiceName, &MailSpec) -> bool;

/// The schedule of a worker that polls the mail services which are active here and have work for it.
///
/// While there is no such service, the worker has no timer, and waits for a change of the state.
pub(super) struct Turns {
    states: StateWatch,
    me: NodeId,
    interval: Duration,
    has_work: HasWork,
    is_idle: bool,
}

/// What one round of a worker is about.
pub(super) struct Turn {
    pub state: Arc<State>,
    /// The services that have work. There is at least one.
    pub services: Vec<(ServiceName, MailSpec)>,
}

impl Turns {
    pub(super) fn new(parts: &MailParts, interval: Duration, has_work: HasWork) -> Self {
        Self { states: parts.node.state(), me: parts.node.id(), interval, has_work, is_idle: false }
    }

    pub(super) fn interval(&self) -> Option<Duration> {
        if self.is_idle { None } else { Some(self.interval) }
    }

    /// Begins a round. Returns `None` if no service has work.
    pub(super) fn begin(&mut self) -> Option<Turn> {
        let state = self.states.borrow_and_update();
        let services = self.services_with_work(&state);
        self.is_idle = services.is_empty();
        if self.is_idle { None } else { Some(Turn { state, services }) }
    }

    /// Returns when an idle worker gets work. For any other worker, only the interval begins a round.
    pub(super) async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if !self.is_idle {
            return std::future::pending().await;
        }
        loop {
            self.states.changed().await?;
            if !self.services_with_work(&self.states.borrow()).is_empty() {
                return Ok(());
            }
        }
    }

    fn services_with_work(&self, state: &State) -> Vec<(ServiceName, MailSpec)> {
        let mut services = Vec::new();
        for (name, settings) in state.mail_services() {
            if state.is_active_on(name, self.me) && (self.has_work)(state, name, settings) {
                services.push((name.clone(), settings.clone()));
            }
        }
        services
    }
}

pub(super) async fn propose(parts: &MailParts, command: Command) -> anyhow::Result<()> {
    propose_command(&parts.node, command).await?;
    Ok(())
}

pub(super) async fn record(
    parts: &MailParts,
    service: &ServiceName,
    change: MailChange,
) -> anyhow::Result<()> {
    parts.change(service, change).await?;
    Ok(())
}

/// Sets a secret, unless it has this value already. Returns whether it was set.
pub(super) async fn keep_secret(
    parts: &MailParts,
    state: &State,
    name: String,
    value: &str,
) -> anyhow::Result<bool> {
    let kept =
        state.secrets.get(&name).map(|sealed| home_keys::open(&parts.node, &name, sealed)).transpose()?;
    if kept.as_deref() == Some(value) {
        return Ok(false);
    }

    let sealed = Some(home_keys::seal(&parts.node, &name, value.as_bytes())?);
    propose(parts, Command::SetSecret { name, sealed }).await?;
    Ok(true)
}

/// The last error of each item of work that is tried every few seconds. It lets a failure be logged once, and again
/// when it changes or comes back.
pub(super) struct LastErrors<Key>(BTreeMap<Key, String>);

impl<Key: Ord> LastErrors<Key> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Records an outcome. Returns the error's text, unless the last attempt failed in the same way.
    pub(super) fn record(&mut self, key: Key, outcome: anyhow::Result<()>) -> Option<String> {
        let before = self.0.remove(&key);
        let error = format!("{:#}", outcome.err()?);
        self.0.insert(key, error.clone());
        (before.as_ref() != Some(&error)).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_news_when_it_begins_changes_or_comes_back() {
        let mut errors = LastErrors::new();
        let mut news = |key: u8, error: Option<&'static str>| {
            errors.record(key, error.map_or(Ok(()), |error| Err(anyhow::Error::msg(error))))
        };
        assert_eq!(news(1, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(2, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(1, Some("down")), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
        assert_eq!(news(1, None), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
    }
}

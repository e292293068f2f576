//! For work that is done in turns, by the radiator on which a mail service is active.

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
    propose(parts, Command::SetSecret { name, sealed }).await.map(|()| true)
}

/// For work that is tried every few seconds: its failure is logged once, and again when it changes or comes back.
pub(super) struct LastTroubles<Whose>(BTreeMap<Whose, String>);

impl<Whose: Ord> LastTroubles<Whose> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Why it has failed, unless the last try failed in the same way.
    pub(super) fn news(&mut self, whose: Whose, outcome: anyhow::Result<()>) -> Option<String> {
        let before = self.0.remove(&whose);
        let why = format!("{:#}", outcome.err()?);
        self.0.insert(whose, why.clone());
        (before.as_ref() != Some(&why)).then_some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_news_when_it_begins_changes_or_comes_back() {
        let mut troubles = LastTroubles::new();
        let mut news = |whose: u8, why: Option<&'static str>| {
            troubles.news(whose, why.map_or(Ok(()), |why| Err(anyhow::Error::msg(why))))
        };
        assert_eq!(news(1, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(2, Some("down")).as_deref(), Some("down"));
        assert_eq!(news(1, Some("down")), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
        assert_eq!(news(1, None), None);
        assert_eq!(news(1, Some("full")).as_deref(), Some("full"));
    }
}

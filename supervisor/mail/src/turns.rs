//! For work that is done in turns, by the radiator on which a mail service is active.

use super::daemon_parts::MailParts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::ticks::tick;
use thermidor_model::mail::MailChange;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_model::{Command, ServiceName};
use thermidor_radiator::command_support::propose_command;
use thermidor_radiator::home_keys;

/// Waits for the next tick, and then until a service that `has_work` is active here. Returns those services.
pub(super) async fn next_turn(
    parts: &MailParts,
    every: Duration,
    has_work: fn(&State, &ServiceName, &MailSpec) -> bool,
) -> (Arc<State>, Vec<(ServiceName, MailSpec)>) {
    tick(every).await;
    let mut applied = parts.node.state();
    loop {
        let state = applied.borrow_and_update();
        let mut due = Vec::new();
        for (name, settings) in state.mail_services() {
            if state.is_active_on(name, parts.node.id()) && has_work(&state, name, settings) {
                due.push((name.clone(), settings.clone()));
            }
        }
        if !due.is_empty() {
            return (state, due);
        }
        drop(state);
        if applied.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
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

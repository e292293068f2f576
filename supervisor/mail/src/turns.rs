//! For work that is done in turns, by the radiator on which a mail service is active.

use super::daemon_parts::MailParts;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::{CommandError, Done};
use thermidor_host::ticks::tick;
use thermidor_model::mail::MailChange;
use thermidor_model::spec::MailSpec;
use thermidor_model::state::State;
use thermidor_model::{Command, Feature, ServiceName};
use thermidor_radiator::command_support::propose_command;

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
            let is_here =
                state.services.get(name).and_then(|service| service.active) == Some(parts.node.id());
            if is_here && state.has(Feature::MailFeatures) && has_work(&state, name, settings) {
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
    for_the_log(propose_command(&parts.node, command).await)
}

pub(super) async fn record(
    parts: &MailParts,
    service: &ServiceName,
    change: MailChange,
) -> anyhow::Result<()> {
    for_the_log(parts.change(service, change).await)
}

fn for_the_log(answer: Result<Done, CommandError>) -> anyhow::Result<()> {
    answer.map(drop).map_err(|e| anyhow::anyhow!(e.text))
}

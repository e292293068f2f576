//! What the files that carry out commands share: finding what a command names, proposing to the home, and answering.

use anyhow::Context as _;
use futures::SinkExt;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::events::Wording;
use thermidor_api::status::MissingVoters;
use thermidor_api::{CommandError, Done, Reply, Request};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::event::Fact;
use thermidor_model::name::UnixMs;
use thermidor_model::placement::StopReason;
use thermidor_model::state::{Phase, Volume};
use thermidor_model::tie_breaker::round_of;
use thermidor_model::timing::CLOCKS_APART_MAX_MS;
use thermidor_model::{
    Command, NodeId, Outcome, Problem, ProblemCode, RadiatorName, ServiceName, State, VolumeName,
};
use thermidor_raft::{Node, ProposeError};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_util::codec::{Framed, LinesCodec};

/// How long a command may wait for a majority.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the caller may take to accept a line of a response.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

pub fn member(state: &State, name: &RadiatorName) -> Result<NodeId, CommandError> {
    state.node(name).ok_or_else(|| CommandError::from(state.unknown_radiator(name)))
}

/// The volume of that name, or an error that a person understands.
pub fn find_volume<'a>(state: &'a State, volume: &VolumeName) -> Result<&'a Volume, CommandError> {
    let unknown = || CommandError::from(state.unknown_volume(volume));
    state.volumes.get(volume).ok_or_else(unknown)
}

/// Refuses an option that names a time, if this machine's clock is not that of most members.
pub async fn ensure_clock_agrees(node: &Node, option: &str) -> Result<(), CommandError> {
    if node.home_time_ms().await.abs_diff(unix_ms()) <= CLOCKS_APART_MAX_MS {
        return Ok(());
    }
    let text = format!(
        "this machine's clock differs from the others' by more than a day, so `{option}` can't be used"
    );
    Err(CommandError::new(text).with_hint("`thermidor doctor` shows which clock to set"))
}

/// Returns the state, including what was agreed on a moment ago.
pub async fn current_state(node: &Node) -> Result<Arc<State>, CommandError> {
    node.current_state(within(COMMAND_TIMEOUT)).await.map_err(|_| no_quorum(node))
}

/// Proposes a command, and turns its outcome into a message for a person.
pub async fn propose_command(node: &Node, command: Command) -> Result<Done, CommandError> {
    propose_command_at(node, unix_ms(), command).await
}

/// Like [`propose_command`], but with another time than that of this machine's clock.
pub async fn propose_command_at(node: &Node, at_ms: UnixMs, command: Command) -> Result<Done, CommandError> {
    match node.propose_once_at(at_ms, command, within(COMMAND_TIMEOUT)).await {
        Ok(outcome) => outcome.try_into(),
        Err(e @ ProposeError::Unknown(_)) => {
            let error = missing_voters(node).map_or_else(|| e.to_string(), |missing| missing.error().text);
            let unknown = Problem::new(
                ProblemCode::OutcomeUnknown,
                format!("{error}. The command may have taken effect"),
            );
            Err(unknown.advise(": ", "check with `thermidor status` before you try again").into())
        }
        Err(ProposeError::NoLeader(_)) => Err(no_quorum(node)),
        Err(e) => Err(CommandError::no_quorum(e.to_string())),
    }
}

/// Proposes a command of the daemon's own. A refusal is an error too.
pub async fn record(node: &Node, command: Command) -> anyhow::Result<()> {
    match node.propose(command, within(COMMAND_TIMEOUT)).await? {
        Outcome::Refused(error) => anyhow::bail!("{error}"),
        _ => Ok(()),
    }
}

/// Records something that has happened, or logs why it can't. Returns whether the home has the event. What lasts and
/// ends is reported as a [`Problem`] instead.
pub async fn record_event(node: &Node, fact: impl Into<Fact>) -> bool {
    let fact = fact.into();
    let recorded = propose_command(node, Command::Record { fact: Box::new(fact.clone()) }).await;
    if let Err(error) = &recorded {
        tracing::warn!("can't record the event \"{}\": {error}", Wording::of(&fact));
    }
    recorded.is_ok()
}

/// The connection of one command.
pub type ApiConnection = Framed<UnixStream, LinesCodec>;

pub async fn send_reply(connection: &mut ApiConnection, reply: Reply) -> anyhow::Result<()> {
    let sending = connection.send(serde_json::to_string(&reply)?);
    Ok(timeout(SEND_TIMEOUT, sending).await.context("it does not read its answer")??)
}

/// The voters that this member can't reach, if the others are no majority.
pub fn missing_voters(node: &Node) -> Option<MissingVoters> {
    MissingVoters::of(&node.state().borrow(), voting_members(node), &node.unreachable_voters())
}

/// How many members vote. The stand-in of a tie-breaker does not count.
pub fn voting_members(node: &Node) -> usize {
    node.leadership().borrow().voters.iter().filter(|voter| round_of(**voter).is_none()).count()
}

/// The error of a command that no leader has accepted: what `status` says, instead of the address that was tried last.
pub fn no_quorum(node: &Node) -> CommandError {
    match missing_voters(node) {
        Some(missing) => missing.error(),
        None => CommandError::no_quorum("the home has no leader, although enough voters are reachable")
            .with_hint("try again in a few seconds. If that does not help, switch all radiators on"),
    }
}

/// Whether a request needs other members in a way of its own, so that its error does not show that a majority is
/// missing.
pub fn needs_others(request: &Request) -> bool {
    matches!(
        request,
        Request::Invite { .. }
            | Request::Leave { .. }
            | Request::LeaveStolen { .. }
            | Request::Promote { .. }
            | Request::Trim { .. }
            | Request::RunBackup { .. }
    )
}

/// Returns the command that restarts a service in place, so that its volumes are attached again. Returns `None` if the
/// service does not run here, or is stopping already.
pub fn restart_here(
    state: &State,
    here: NodeId,
    service: &ServiceName,
    reason: StopReason,
) -> Option<Command> {
    let placed =
        state.services.get(service).filter(|it| it.active == Some(here) && it.phase == Phase::Run)?;

    Some(Command::Stop { service: service.clone(), epoch_was: placed.epoch, next: Some(here), reason })
}

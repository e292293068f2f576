//! The log of a service, wherever it runs. It is requested from that radiator piece by piece, so that a reader who
//! follows it stays with the service when it moves.

use crate::member_call::{MemberCall, call};
use futures::StreamExt;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_model::{NodeId, ServiceName};
use thermidor_raft::Node;
use thermidor_services::docker::{Engine, EngineError};

/// Most lines of one piece.
pub const LINES_MAX: u32 = 2000;

/// Most bytes of one piece; older lines are left out.
const BYTES_MAX: usize = 4 << 20;

/// Time limit for one piece.
const PIECE_MAX: Duration = Duration::from_secs(8);

/// The same for a stopped service, for which all members are asked.
const STOPPED_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogRequest {
    pub service: ServiceName,
    /// Of an app; `None`: all its parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<String>,
    /// Only the last so many lines.
    pub tail: u32,
    /// Only lines after this time, as stamped by the engine.
    pub after: Option<String>,
}

impl MemberCall for LogRequest {
    const NAME: &'static str = "logs";
    type Answer = Vec<LogLine>;
}

/// A line with its time (RFC 3339, UTC, nanoseconds: it sorts as text).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub at: String,
    pub text: String,
}

/// The lines of a service or an app on this radiator.
pub async fn local_lines(engine: &Engine, asked: &LogRequest) -> Result<Vec<LogLine>, EngineError> {
    let found = match asked.part {
        Some(_) => None,
        None => engine.find(&asked.service).await?,
    };
    let Some(app) = found.filter(|found| !found.parts.is_empty()) else {
        return container_lines(engine, asked, asked.part.as_deref()).await;
    };
    let began = jiff::Timestamp::now();
    let mut logs = Vec::new();
    for part in app.parts.into_keys() {
        let lines = container_lines(engine, asked, Some(part.as_str())).await?;
        logs.push((part, lines));
    }
    Ok(merged(logs, began, asked.tail.min(LINES_MAX) as usize))
}

/// The last lines of all parts in the order of their times, each after its part's name. Those since the reading `began`
/// are left to the next piece: it follows the last line of this one, and would miss what another part wrote before that.
fn merged(logs: Vec<(String, Vec<LogLine>)>, began: jiff::Timestamp, tail: usize) -> Vec<LogLine> {
    let width = logs.iter().map(|(part, _)| part.len()).max().unwrap_or(0);
    let is_later = |line: &LogLine| line.at.parse::<jiff::Timestamp>().is_ok_and(|at| at > began);
    let mut all = Vec::new();
    for (part, lines) in logs {
        let lines = lines.into_iter().filter(|line| !is_later(line));
        all.extend(
            lines.map(|line| LogLine { text: format!("{part:<width$} | {}", line.text), at: line.at }),
        );
    }
    all.sort_by(|a, b| a.at.cmp(&b.at));
    let mut bytes = 0;
    let fitting = all.iter().rev().take(tail).take_while(|line| {
        bytes += line.at.len() + line.text.len();
        bytes <= BYTES_MAX
    });
    let first = all.len() - fitting.count();
    all.split_off(first)
}

async fn container_lines(
    engine: &Engine,
    asked: &LogRequest,
    part: Option<&str>,
) -> Result<Vec<LogLine>, EngineError> {
    let since_s = asked.after.as_deref().and_then(seconds);
    let tail = asked.tail.min(LINES_MAX) as usize;
    let lines = engine.stamped_logs(&asked.service, part, tail, since_s).await?;
    let mut lines = Box::pin(lines);
    let mut taken: std::collections::VecDeque<LogLine> = Default::default();
    let mut bytes = 0;
    while let Some(line) = lines.next().await {
        let line = line?;
        let Some((at, text)) = line.text.split_once(' ') else { continue };
        if asked.after.as_deref().is_some_and(|after| at <= after) {
            continue;
        }
        bytes += line.text.len();
        taken.push_back(LogLine { at: at.into(), text: text.into() });
        while bytes > BYTES_MAX {
            let Some(oldest) = taken.pop_front() else { break };
            bytes -= oldest.at.len() + oldest.text.len();
        }
    }
    Ok(taken.into())
}

/// The lines from the radiator that runs the service, or ran it before it was stopped.
pub async fn lines(node: &Node, engine: &Engine, asked: &LogRequest) -> Result<Vec<LogLine>, CommandError> {
    let (state, name) = (node.state().borrow(), &asked.service);
    let Some(service) = state.services.get(name) else {
        return Err(CommandError::new(state.unknown_service(name).to_string()));
    };
    if let Some(part) = &asked.part {
        let Some(app) = state.declared_app(name) else {
            return Err(CommandError::new(format!("{name} has no parts: run `thermidor logs {name}`")));
        };
        if !app.parts.contains_key(part) {
            let parts = Vec::from_iter(app.parts.keys().cloned()).join(", ");
            return Err(CommandError::new(format!("{name} has no part `{part}`: its parts are {parts}")));
        }
    }
    let Some(active) = service.active else {
        // A reader who follows has these lines already, and waits for the next start.
        if state.overrides.stopped.contains(name) && asked.after.is_none() {
            let logs = state.members.keys().map(|member| lines_at(node, engine, *member, asked, STOPPED_MAX));
            // Radiators that are off or have no container of it give errors.
            if let Some(lines) = latest(join_all(logs).await.into_iter().flatten().collect()) {
                return Ok(lines);
            }
        }
        let text = format!("{name} is not running on any radiator: see `thermidor explain {name}`");
        return Err(CommandError::new(text));
    };
    lines_at(node, engine, active, asked, PIECE_MAX).await
}

/// The log that ends last: that of the radiator where the service ran last. `None`: all are empty.
fn latest(logs: Vec<Vec<LogLine>>) -> Option<Vec<LogLine>> {
    logs.into_iter().filter(|log| !log.is_empty()).max_by_key(|log| log.last().map(|line| line.at.clone()))
}

async fn lines_at(
    node: &Node,
    engine: &Engine,
    member: NodeId,
    asked: &LogRequest,
    limit: Duration,
) -> Result<Vec<LogLine>, CommandError> {
    if member == node.id() {
        return local_lines(engine, asked).await.map_err(|e| CommandError::new(e.to_string()));
    }
    let radiator = node.state().borrow().name_of(member);
    let answer = call(node, member, asked, limit).await;
    answer.map_err(|why| CommandError::new(format!("{radiator} runs it but does not answer: {why}")))
}

/// Unix time of a stamp, whole seconds.
fn seconds(stamp: &str) -> Option<i32> {
    let at: jiff::Timestamp = stamp.parse().ok()?;
    i32::try_from(at.as_second()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_parts_are_merged_by_time_up_to_the_moment_of_reading() {
        let at = |second: u32| format!("2026-11-26T04:35:{second}.000000000Z");
        let log = |part: &str, seconds: &[u32]| {
            let lines = seconds.iter().map(|second| LogLine { at: at(*second), text: second.to_string() });
            (part.to_owned(), lines.collect::<Vec<_>>())
        };
        let lines =
            merged(vec![log("db", &[10, 13]), log("cache", &[11, 12, 15])], at(14).parse().unwrap(), 3);
        let texts: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(texts, ["cache | 11", "cache | 12", "db    | 13"]);
    }

    #[test]
    fn of_a_stopped_service_the_log_that_ends_last_is_shown() {
        let log = |at: &str| vec![LogLine { at: at.into(), text: String::new() }];
        assert_eq!(latest(vec![log("08:00"), log("09:00"), Vec::new(), log("07:00")]), Some(log("09:00")));
        assert_eq!(latest(vec![Vec::new()]), None);
    }

    #[test]
    fn a_stamp_gives_its_second_and_nonsense_none() {
        assert_eq!(seconds("2026-11-26T04:35:10.123456789Z"), Some(1_795_667_710));
        assert_eq!(seconds("yesterday"), None);
    }
}

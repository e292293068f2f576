//! The log of a service, wherever it runs. It is requested from that radiator piece by piece, so that a reader who
//! follows it stays with the service when it moves.

use bytes::Bytes;
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_raft::Node;
use thermidor_services::docker::Engine;

/// Most lines of one piece.
pub const LINES_MAX: u32 = 2000;

/// Most bytes of one piece; older lines are left out.
const BYTES_MAX: usize = 4 << 20;

/// Time limit for one piece.
const PIECE_MAX: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogRequest {
    pub service: ServiceName,
    /// Only the last so many lines.
    pub tail: u32,
    /// Only lines after this time, as stamped by the engine.
    pub after: Option<String>,
}

/// A line with its time (RFC 3339, UTC, nanoseconds: it sorts as text).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub at: String,
    pub text: String,
}

/// The lines of a service's container on this radiator.
pub async fn local_lines(engine: &Engine, asked: &LogRequest) -> Result<Vec<LogLine>, String> {
    let since_s = asked.after.as_deref().and_then(seconds);
    let tail = asked.tail.min(LINES_MAX) as usize;
    let lines = engine.stamped_logs(&asked.service, tail, since_s).await.map_err(|e| e.to_string())?;
    let mut lines = Box::pin(lines);
    let mut taken: std::collections::VecDeque<LogLine> = Default::default();
    let mut bytes = 0;
    while let Some(line) = lines.next().await {
        let line = line.map_err(|e| e.to_string())?;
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

/// The same, from the radiator that runs the service.
pub async fn lines(node: &Node, engine: &Engine, asked: &LogRequest) -> Result<Vec<LogLine>, String> {
    let state = node.state().borrow().clone();
    let Some(service) = state.services.get(&asked.service) else {
        return Err(state.unknown_service(&asked.service));
    };
    let Some(active) = service.active else {
        return Err(format!(
            "{0} is not running on any radiator: see `thermidor explain {0}`",
            asked.service
        ));
    };
    if active == node.id() {
        return local_lines(engine, asked).await;
    }
    let body = serde_json::to_vec(asked).map_err(|e| e.to_string())?;
    let said = node.call(active, "logs", body.into(), PIECE_MAX).await;
    let said = said.map_err(|e| format!("{} runs it but does not answer: {e}", state.name_of(active)))?;
    serde_json::from_slice(&said).map_err(|e| e.to_string())
}

/// Answers a request of another member.
pub async fn answer(engine: &Engine, body: Bytes) -> Result<Bytes, String> {
    let asked: LogRequest = serde_json::from_slice(&body).map_err(|e| e.to_string())?;
    let lines = local_lines(engine, &asked).await?;
    serde_json::to_vec(&lines).map(Bytes::from).map_err(|e| e.to_string())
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
    fn a_stamp_gives_its_second_and_nonsense_none() {
        assert_eq!(seconds("2026-11-26T04:35:10.123456789Z"), Some(1_795_667_710));
        assert_eq!(seconds("yesterday"), None);
    }
}

//! The log of a service, wherever it has run. Each radiator has its own share, and the shares are merged by time.

use crate::command_support::current_state;
use crate::containers::Containers;
use crate::member_call::{MemberCall, MemberError, call};
use anyhow::Context as _;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_host::{slowness, time_zone};
use thermidor_model::failure::Failure;
use thermidor_model::spec::PartName;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::{CallError, Node, StateWatch};
use thermidor_services::docker::{Engine, EngineError, LogFilter, LogHistory, StampedLine};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;

/// How many lines a following reader requests at first. The engine reads that many for each request.
const FOLLOWED_LINES_MAX: usize = 2000;

/// The most text in one radiator's response. Older lines are left out.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// How much longer than its engine a radiator may take to answer.
const RESPONSE_MARGIN: Duration = Duration::from_secs(3);

const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);

const NS_PER_MS: i64 = 1_000_000;

/// How long after its time a line may become readable.
const STAMP_LAG_NS: i64 = 5000 * NS_PER_MS;

/// Asks a radiator for its share of a log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadLog {
    service: ServiceName,
    filter: LogFilter,
}

impl MemberCall for ReadLog {
    const NAME: &'static str = "logs";
    type Response = LogShare;
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LogShare {
    history: LogHistory,
    /// When the reading began, by that radiator's clock.
    read_at_ns: i64,
}

impl ReadLog {
    pub async fn handle(self, engine: &Engine) -> Result<LogShare, EngineError> {
        // Lines that are written during this read are left to the next read. That one continues after the last line
        // returned here, and would miss what another part has written before that line.
        let read_at_ns = now_ns();
        let until_ns = self.filter.until_ns.map_or(read_at_ns, |wanted| wanted.min(read_at_ns));
        let filter = LogFilter { until_ns: Some(until_ns), ..self.filter.clone() };
        let mut history = engine.log_history(&self.service, &filter, self.engine_timeout()).await?;

        let mut bytes = 0;
        let too_old = history.lines.iter().rposition(|line| {
            bytes += line.text.len();
            bytes > RESPONSE_BYTES_MAX
        });
        if let Some(last) = too_old {
            history.lines.drain(..=last);
            history.is_cut = true;
        }
        Ok(LogShare { history, read_at_ns })
    }

    /// A small machine needs a while for a whole night's lines.
    fn engine_timeout(&self) -> Duration {
        let seconds = if self.filter.tail > FOLLOWED_LINES_MAX { 20 } else { 5 };
        slowness::stretched(Duration::from_secs(seconds))
    }
}

fn now_ns() -> i64 {
    jiff::Timestamp::now().as_nanosecond().try_into().unwrap_or(i64::MAX)
}

/// What a reader lacks of a log.
#[derive(Debug, thiserror::Error)]
pub enum LogGap {
    #[error("{0} is switched off, so its lines are missing")]
    PoweredOff(String),
    #[error("no answer from {0}, so its lines are missing")]
    Silent(String),
    #[error("the lines of {radiator} are missing: {reason}")]
    Failed { radiator: String, reason: MemberError },
    #[error("the latest lines of {radiator} are missing: {reason}")]
    Engine { radiator: String, reason: Failure },
    #[error(
        "only the newest lines of {0} are shown: its log is too long for one answer. `--since` with `--until` shows earlier ones"
    )]
    Cut(String),
}

async fn request_share(node: &Node, member: NodeId, request: ReadLog) -> Result<LogShare, LogGap> {
    let state = node.state().borrow();
    let radiator = state.name_of(member);
    call(node, member, &request, request.engine_timeout() + slowness::stretched(RESPONSE_MARGIN))
        .await
        .map_err(|reason| match reason {
            MemberError::Call(CallError::Unreachable(_)) if state.is_powered_off(member) => {
                LogGap::PoweredOff(radiator)
            }
            MemberError::Call(CallError::Unreachable(_) | CallError::Lost(_)) => LogGap::Silent(radiator),
            reason => LogGap::Failed { radiator, reason },
        })
}

fn not_running(service: &ServiceName) -> CommandError {
    CommandError::advised(
        format!("{service} is not running on any radiator"),
        ": ",
        format!("see `thermidor explain {service}`"),
    )
}

/// The last lines on the radiator that runs a service.
pub async fn of_active(node: &Node, service: ServiceName) -> Result<Vec<StampedLine>, CommandError> {
    let active = node.state().borrow().active_radiator(&service).ok_or_else(|| not_running(&service))?;
    let filter = LogFilter { part: None, tail: FOLLOWED_LINES_MAX, after_ns: None, until_ns: None };
    let share = request_share(node, active, ReadLog { service, filter }).await;
    let history = share.map_err(|gap| CommandError::new(gap.to_string()))?.history;
    match history.engine_error {
        Some(failure) => Err(CommandError { hint: failure.kind.hint(), ..CommandError::new(failure.text) }),
        None => Ok(history.lines),
    }
}

/// Lines in the order of their times, and what is missing among them.
#[derive(Debug, Default)]
pub struct LogChunk {
    pub lines: Vec<StampedLine>,
    pub gaps: Vec<LogGap>,
}

/// Reads the log of a service: [`Self::begin`] gives its end, and each [`Self::next`] what was written since.
pub struct LogReader {
    node: Node,
    service: ServiceName,
    part: Option<PartName>,
    /// Each radiator's log has been read up to this time of its own clock. So a clock that is behind loses no lines.
    read_until_ns: BTreeMap<NodeId, i64>,
    /// The epoch and the active at the last reading.
    placement: Option<(u64, Option<NodeId>)>,
    /// The radiators whose last request has failed.
    failed: BTreeSet<NodeId>,
    since_ns: Option<i64>,
    until_ns: Option<i64>,
}

impl LogReader {
    pub async fn begin(
        node: &Node,
        service: ServiceName,
        part: Option<PartName>,
        tail: usize,
        (since_ms, until_ms): (Option<u64>, Option<u64>),
    ) -> Result<(Self, LogChunk), CommandError> {
        let state = node.state().borrow();
        ensure_declared(&state, &service, part.as_ref())?;

        let in_ns = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(NS_PER_MS);
        let mut reader = Self {
            node: node.clone(),
            placement: placement(&state, &service),
            service,
            part,
            read_until_ns: BTreeMap::new(),
            failed: BTreeSet::new(),
            since_ns: since_ms.map(in_ns),
            until_ns: until_ms.map(in_ns),
        };

        let radiators = Vec::from_iter(state.radiators().map(|(id, _)| *id));
        let chunk = reader.read(&radiators, Some(tail)).await;
        if reader.failed.len() == radiators.len() && chunk.lines.is_empty() {
            let gaps = Vec::from_iter(chunk.gaps.iter().map(LogGap::to_string)).join("; ");
            return Err(CommandError::new(format!("can't read the log of {}: {gaps}", reader.service))
                .with_hint("`thermidor status` shows what is wrong with the radiators"));
        }

        let has_no_log = chunk.lines.is_empty() && chunk.gaps.is_empty() && tail > 0 && since_ms.is_none();
        if has_no_log && state.active_radiator(&reader.service).is_none() {
            return Err(not_running(&reader.service));
        }
        Ok((reader, chunk))
    }

    /// Returns the lines since the last read. Only the active radiator writes, but after a move the previous one has
    /// the service's last lines, so all radiators are queried once.
    pub async fn next(&mut self) -> LogChunk {
        let state = self.node.state().borrow();
        let present = placement(&state, &self.service);

        let radiators = if std::mem::replace(&mut self.placement, present) == present {
            Vec::from_iter(state.active_radiator(&self.service))
        } else {
            Vec::from_iter(state.radiators().map(|(id, _)| *id))
        };
        self.read(&radiators, None).await
    }

    /// Without a `tail`, all new lines are wanted.
    async fn share_of(&self, member: NodeId, tail: Option<usize>) -> Result<LogShare, LogGap> {
        let after_ns = self.read_until_ns.get(&member).copied().max(self.since_ns);
        let request = |tail| ReadLog {
            service: self.service.clone(),
            filter: LogFilter { part: self.part.clone(), tail, after_ns, until_ns: self.until_ns },
        };

        match request_share(&self.node, member, request(tail.unwrap_or(FOLLOWED_LINES_MAX))).await {
            Ok(share) if tail.is_none() && share.history.has_reached_tail => {
                request_share(&self.node, member, request(usize::MAX)).await
            }
            share => share,
        }
    }

    async fn read(&mut self, radiators: &[NodeId], tail: Option<usize>) -> LogChunk {
        let requested_at_ns = now_ns();
        let responses = join_all(radiators.iter().map(|member| self.share_of(*member, tail))).await;

        let mut chunk = LogChunk::default();
        for (&member, response) in radiators.iter().zip(responses) {
            match response {
                Ok(share) => self.add_share(member, share, &mut chunk),
                Err(gap) => {
                    // If it comes back, its old lines must not appear after newer ones.
                    self.read_until_ns.entry(member).or_insert(requested_at_ns);
                    if self.failed.insert(member) {
                        chunk.gaps.push(gap);
                    }
                }
            }
        }

        chunk.lines.sort_by_key(|line| line.at_ns);
        chunk.lines.drain(..chunk.lines.len().saturating_sub(tail.unwrap_or(usize::MAX)));
        chunk
    }

    /// Adds a radiator's lines and gaps to `chunk`, and records how far its log has been read.
    fn add_share(&mut self, member: NodeId, share: LogShare, chunk: &mut LogChunk) {
        let LogShare { history, read_at_ns } = share;
        let until_ns = self.read_until_ns.entry(member).or_insert(read_at_ns);
        if let Some(last) = history.lines.last() {
            *until_ns = last.at_ns;
        }
        // The engine filters by whole seconds, and would send the end of a burst again and again.
        if history.engine_error.is_none() {
            *until_ns = (*until_ns).max(read_at_ns - STAMP_LAG_NS);
        }
        chunk.lines.extend(history.lines);

        let radiator = self.node.state().borrow().name_of(member);
        if history.is_cut {
            chunk.gaps.push(LogGap::Cut(radiator.clone()));
        }
        match history.engine_error {
            Some(reason) if self.failed.insert(member) => {
                chunk.gaps.push(LogGap::Engine { radiator, reason })
            }
            Some(_) => {}
            None => drop(self.failed.remove(&member)),
        }
    }

    /// Formats the lines for printing.
    pub fn printed(&self, lines: Vec<StampedLine>, timestamps: bool) -> impl Iterator<Item = String> + use<> {
        let state = self.node.state().borrow();
        let parts = state.declared_app(&self.service).into_iter().flat_map(|app| app.parts.keys());
        let part_width = self.part.is_none().then(|| parts.map(String::len).max().unwrap_or(0));
        let zone = timestamps.then(time_zone::get);
        lines.into_iter().map(move |line| printed(line, part_width, zone.as_ref()))
    }
}

/// With a width, the name of its part stands before the text; with a zone, its time stands first.
fn printed(line: StampedLine, part_width: Option<usize>, zone: Option<&jiff::tz::TimeZone>) -> String {
    let text = match line.part.zip(part_width) {
        Some((part, width)) => format!("{part:<width$} | {}", line.text),
        None => line.text,
    };
    match zone.zip(jiff::Timestamp::from_nanosecond(line.at_ns.into()).ok()) {
        Some((zone, at)) => {
            format!("{} {text}", at.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z"))
        }
        None => text,
    }
}

fn placement(state: &State, service: &ServiceName) -> Option<(u64, Option<NodeId>)> {
    state.services.get(service).map(|placed| (placed.epoch, placed.active))
}

fn ensure_declared(state: &State, name: &ServiceName, part: Option<&PartName>) -> Result<(), CommandError> {
    if !state.services.contains_key(name) {
        return Err(state.unknown_service(name).into());
    }

    let Some(part) = part else { return Ok(()) };
    let Some(app) = state.declared_app(name) else {
        return Err(CommandError::advised(
            format!("{name} has no parts"),
            ": ",
            format!("run `thermidor logs {name}`"),
        ));
    };

    if !app.parts.contains_key(part) {
        let parts = Vec::from_iter(app.parts.keys().cloned()).join(", ");
        return Err(CommandError::new(format!("{name} has no part `{part}`: its parts are {parts}")));
    }
    Ok(())
}

/// Deletes the kept logs that are too old, and those of removed services.
pub struct LogCleaner {
    containers: Containers,
    states: StateWatch,
    container_changes: watch::Receiver<u64>,
    /// The home's services in the last round.
    services: BTreeSet<ServiceName>,
    /// The removed services that still had containers then. These go later, and leave their logs.
    leftovers: Vec<ServiceName>,
}

impl LogCleaner {
    pub fn new(containers: Containers) -> Self {
        Self {
            states: containers.node.state(),
            container_changes: containers.shared.watch_containers(),
            services: BTreeSet::new(),
            leftovers: Vec::new(),
            containers,
        }
    }
}

impl Worker for LogCleaner {
    fn name(&self) -> &'static str {
        "log-expiry"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        self.services = self.states.borrow_and_update().services.keys().cloned().collect();
        self.leftovers = leftovers(&self.containers, &self.services);

        // A daemon that has just started may not know all services yet.
        let Ok(current) = current_state(&self.containers.node).await else { return Ok(()) };
        let services = current.services.keys().cloned().collect();
        self.containers.engine.expire_logs(services).await.context("old logs stay")
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let leftovers_changed = async {
            while self.container_changes.changed().await.is_ok() {
                if leftovers(&self.containers, &self.services) != self.leftovers {
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        let has_other_services = |state: &Arc<State>| !state.services.keys().eq(&self.services);

        tokio::select! {
            changed = self.states.wait_for(has_other_services) => drop(changed?),
            () = leftovers_changed => {}
            () = tokio::time::sleep(EXPIRY_INTERVAL) => {}
        }
        Ok(())
    }
}

/// The services that have a container here, but are not among `services`.
fn leftovers(containers: &Containers, services: &BTreeSet<ServiceName>) -> Vec<ServiceName> {
    let observed = containers.shared.lock();
    observed.containers().keys().filter(|name| !services.contains(*name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::tz::{TimeZone, offset};

    #[test]
    fn a_line_is_printed_after_its_time_and_its_part() {
        let zone = TimeZone::fixed(offset(1));
        for (part, width, zone, expected) in [
            (None, Some(0), None, "up"),
            (Some("db"), None, None, "up"),
            (Some("db"), Some(5), None, "db    | up"),
            (Some("db"), Some(2), Some(&zone), "2026-11-26T05:35:10.120+01:00 db | up"),
        ] {
            let line = StampedLine {
                at_ns: 1_795_667_710_120_456_789,
                part: part.map(Into::into),
                text: "up".into(),
            };
            assert_eq!(printed(line, width, zone), expected);
        }
    }
}

//! The history of each radiator's room and heat, without a database and outside the home's log. Every radiator keeps
//! the history of all, so the curve of a dead radiator still shows.

mod files;
mod record;

use crate::sensor::CLOCK_IS_SET_MS;
use crate::shared::SharedHeat;
use anyhow::Context as _;
use files::HistoryFiles;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::history::{CHUNK_MS, HistoryChunk, HistoryPoint, KEPT_MS, PointMean, STEP_MS};
use thermidor_host::clock::unix_ms;
use thermidor_host::slowness;
use thermidor_model::name::UnixMs;
use thermidor_model::{NodeId, RadiatorName, State};
use thermidor_radiator::member_call::{MemberCall, MemberError, RawBytes, call};
use thermidor_raft::Node;
use thermidor_worker::Worker;
use tokio::time::timeout;
use tracing::{debug, warn};

/// The first round of fetching comes this long after the start.
const START_DELAY: Duration = Duration::from_secs(10);

/// Points are written to the disk after this many rounds, which is once an hour.
const ROUNDS_PER_SAVE: u32 = 12;

/// The most points of a radiator that wait for a failing disk, which is a week's worth.
const UNSAVED_MAX: usize = 2016;

/// How long a radiator may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a radiator may take to send its last minutes for a [`curve`].
const CURVE_TIMEOUT: Duration = Duration::from_millis(200);

/// Requests the points that a member has of one radiator, for [`CHUNK_MS`] at most.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadHistory {
    radiator: RadiatorName,
    span: Range<UnixMs>,
    /// Whether the step that is under way is included.
    to_the_present: bool,
}

impl MemberCall for ReadHistory {
    const NAME: &'static str = "history";
    type Response = RawBytes;
}

/// The points that are not on the disk yet.
#[derive(Debug, Default)]
pub struct RecentHistory {
    unsaved: BTreeMap<RadiatorName, Vec<HistoryPoint>>,
    /// This radiator, the beginning of the step that is under way, and its means so far.
    present: Option<(RadiatorName, UnixMs, PointMean)>,
}

impl RecentHistory {
    /// Adds a sample that has held on this radiator for some seconds.
    pub fn record(&mut self, radiator: &RadiatorName, sample: &HistoryPoint, seconds: f64) {
        let step_ms = sample.at_ms - sample.at_ms % STEP_MS;
        if self.present.as_ref().is_some_and(|(name, at_ms, _)| (name, *at_ms) != (radiator, step_ms)) {
            self.end_step();
        }
        if step_ms >= CLOCK_IS_SET_MS {
            let (.., mean) =
                self.present.get_or_insert_with(|| (radiator.clone(), step_ms, PointMean::default()));
            mean.add(sample, seconds);
        }
    }

    fn end_step(&mut self) {
        if let Some((radiator, at_ms, mean)) = self.present.take() {
            self.keep(radiator, vec![mean.point(at_ms)]);
        }
    }

    fn keep(&mut self, radiator: RadiatorName, points: Vec<HistoryPoint>) {
        let unsaved = self.unsaved.entry(radiator).or_default();
        unsaved.extend(points);
        unsaved.drain(..unsaved.len().saturating_sub(UNSAVED_MAX));
    }

    fn points(&self, request: &ReadHistory) -> Vec<HistoryPoint> {
        let present = self
            .present
            .iter()
            .filter(|(radiator, ..)| request.to_the_present && *radiator == request.radiator);
        let present = present.map(|(_, at_ms, mean)| mean.point(*at_ms));
        let all = self.unsaved.get(&request.radiator).into_iter().flatten().copied().chain(present);
        all.filter(|point| request.span.contains(&point.at_ms)).collect()
    }
}

async fn on_disk<T: Send + 'static>(
    data: &Path,
    radiator: &RadiatorName,
    work: impl FnOnce(&HistoryFiles) -> io::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let files = HistoryFiles::of(data, radiator);
    tokio::task::spawn_blocking(move || work(&files))
        .await?
        .with_context(|| format!("the history of {radiator}"))
}

pub async fn handle(data: &Path, heat: &SharedHeat, mut request: ReadHistory) -> anyhow::Result<RawBytes> {
    request.span.end = request.span.end.min(request.span.start.saturating_add(CHUNK_MS));

    // The memory is read first, because a point that leaves it meanwhile is on the disk by then.
    let recent = heat.lock().history.points(&request);
    let span = request.span;
    let saved = on_disk(data, &request.radiator, move |files| files.read(&span)).await?;
    Ok(RawBytes(saved.iter().chain(&recent).flat_map(record::encode).collect()))
}

async fn request_points(
    node: &Node,
    member: NodeId,
    request: &ReadHistory,
) -> Result<Vec<HistoryPoint>, MemberError> {
    let RawBytes(bytes) = call(node, member, request, slowness::stretched(REQUEST_TIMEOUT)).await?;
    Ok(record::decode(&bytes).filter(|point| request.span.contains(&point.at_ms)).collect())
}

fn radiators(state: &State) -> impl Iterator<Item = (NodeId, &RadiatorName)> {
    state.radiators().map(|(id, member)| (*id, &member.name))
}

/// Merges what all responding radiators have of one radiator, which may have left the home. It needs no leader.
pub async fn read_chunk(
    node: &Node,
    state: &State,
    radiator: RadiatorName,
    span: Range<UnixMs>,
) -> Result<HistoryChunk, CommandError> {
    let own = state.node(&radiator);
    let request = &ReadHistory { radiator, span, to_the_present: true };
    let mut responses = join_all(
        radiators(state).map(|(id, _)| async move { (id, request_points(node, id, request).await) }),
    )
    .await;

    // The radiator's own points come last, and so count.
    responses.sort_by_key(|(id, _)| Some(*id) == own);
    if let Some((_, Err(error))) = responses.first()
        && responses.iter().all(|(_, answer)| answer.is_err())
    {
        return Err(CommandError::new(format!("can't read the history: {error}")));
    }

    let is_current = responses.iter().any(|(id, response)| Some(*id) == own && response.is_ok());
    let points = responses.into_iter().flat_map(|(_, response)| response.unwrap_or_default());
    let by_time: BTreeMap<UnixMs, HistoryPoint> = points.map(|point| (point.at_ms, point)).collect();
    Ok(HistoryChunk { points: by_time.into_values().collect(), is_current })
}

/// Returns means over steps that count from the span's start, from this radiator's copy. It hardly waits for the
/// radiator that is shown, so it is fit for a page.
pub async fn curve(
    node: &Node,
    (data, heat): (&Path, &SharedHeat),
    radiator: RadiatorName,
    span: Range<UnixMs>,
    step_ms: u64,
) -> Result<Vec<HistoryPoint>, CommandError> {
    let state = node.state().borrow();
    let now_ms = unix_ms();
    let request_for = |span| ReadHistory { radiator: radiator.clone(), span, to_the_present: true };
    let kept = span.start.max(now_ms.saturating_sub(KEPT_MS))..span.end.min(now_ms + STEP_MS);

    // The copy here lacks another radiator's last minutes, so they are requested from it.
    let recent = request_for(kept.start.max(now_ms.saturating_sub(3 * STEP_MS))..kept.end);
    let newest = match state.node(&radiator).filter(|id| *id != node.id() && !recent.span.is_empty()) {
        Some(id) => timeout(CURVE_TIMEOUT, request_points(node, id, &recent)).await.ok().and_then(Result::ok),
        None => None,
    };

    let copied_until_ms = if newest.is_some() { recent.span.start } else { kept.end };
    let mut means = BTreeMap::<UnixMs, PointMean>::new();
    let mut add = |point: HistoryPoint| {
        means.entry(point.at_ms - (point.at_ms - span.start) % step_ms).or_default().add(&point, 1.0);
    };
    for from_ms in (kept.start..copied_until_ms).step_by(CHUNK_MS as usize) {
        let read = handle(data, heat, request_for(from_ms..copied_until_ms)).await;
        let RawBytes(bytes) = read.map_err(|error| CommandError::new(format!("can't read {error:#}")))?;
        let points = record::decode(&bytes).filter(|point| point.at_ms >= from_ms);
        BTreeMap::from_iter(points.map(|point| (point.at_ms, point))).into_values().for_each(&mut add);
    }
    newest.into_iter().flatten().for_each(add);

    let is_known = state.node(&radiator).is_some()
        || state.spec().is_some_and(|it| it.radiators.contains_key(&radiator));
    if means.is_empty() && !is_known {
        return Err(state.unknown_radiator(&radiator).into());
    }
    Ok(means.iter().map(|(at_ms, mean)| mean.point(*at_ms)).collect())
}

/// Fetches the others' new points every five minutes, and saves all once an hour.
pub struct HistoryFetcher {
    node: Node,
    data: PathBuf,
    heat: SharedHeat,
    started_ms: UnixMs,
    /// The radiators from which this one has got back its own history.
    has_own_from: BTreeSet<NodeId>,
    rounds: u32,
}

impl HistoryFetcher {
    pub fn new(node: Node, data: PathBuf, heat: SharedHeat) -> Self {
        Self { node, data, heat, started_ms: unix_ms(), has_own_from: BTreeSet::new(), rounds: 0 }
    }
}

impl Worker for HistoryFetcher {
    fn name(&self) -> &'static str {
        "heat-history"
    }

    fn interval(&self) -> Option<Duration> {
        Some(Duration::from_millis(STEP_MS))
    }

    async fn start(&mut self) {
        tokio::time::sleep(START_DELAY).await;
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let me = self.node.id();
        let state = self.node.state().borrow();
        for (id, name) in radiators(&state).filter(|(id, _)| *id != me) {
            if let Err(error) = fetch(&self.node, &self.data, &self.heat, (id, name)).await {
                debug!("can't fetch the history of {name} now: {error:#}");
            } else if let Some(own) = state.members.get(&me)
                && !self.has_own_from.contains(&id)
            {
                match fetch_own(&self.node, &self.data, (id, &own.name), self.started_ms).await {
                    Ok(()) => self.has_own_from.extend([id]),
                    Err(error) => debug!("can't fetch this radiator's history from {name} now: {error:#}"),
                }
            }
        }

        self.rounds += 1;
        if self.rounds.is_multiple_of(ROUNDS_PER_SAVE) {
            save(&self.data, &self.heat).await;
        }
        Ok(())
    }
}

async fn fetch(
    node: &Node,
    data: &Path,
    heat: &SharedHeat,
    (id, radiator): (NodeId, &RadiatorName),
) -> anyhow::Result<()> {
    let now_ms = unix_ms();
    let unsaved_ms = heat.lock().history.unsaved.get(radiator).and_then(|points| Some(points.last()?.at_ms));
    let last_ms = match unsaved_ms.filter(|at_ms| *at_ms <= now_ms) {
        Some(at_ms) => Some(at_ms),
        None => on_disk(data, radiator, move |files| files.last_ms(now_ms)).await?,
    };

    let oldest_ms = now_ms.saturating_sub(KEPT_MS);
    let mut from_ms = last_ms.map_or(oldest_ms, |at_ms| oldest_ms.max(at_ms + 1));
    while from_ms < now_ms {
        let span = from_ms..now_ms.min(from_ms + CHUNK_MS);
        from_ms = span.end;
        let points = request_points(
            node,
            id,
            &ReadHistory { radiator: radiator.clone(), span, to_the_present: false },
        )
        .await?;

        // A radiator that catches up must not hold months in its memory.
        if points.len() > ROUNDS_PER_SAVE as usize {
            save(data, heat).await;
            on_disk(data, radiator, move |files| files.append(&points)).await?;
        } else {
            heat.lock().history.keep(radiator.clone(), points);
        }
    }
    Ok(())
}

/// Gets back the points from before its start that this radiator has lost, with a disk or in a power cut.
async fn fetch_own(
    node: &Node,
    data: &Path,
    (from, own): (NodeId, &RadiatorName),
    started_ms: UnixMs,
) -> anyhow::Result<()> {
    let until_ms = started_ms - started_ms % STEP_MS;
    for from_ms in (until_ms.saturating_sub(KEPT_MS)..until_ms).step_by(CHUNK_MS as usize) {
        let span = from_ms..until_ms.min(from_ms + CHUNK_MS);
        let request = ReadHistory { radiator: own.clone(), span, to_the_present: false };
        let points = request_points(node, from, &request).await?;
        on_disk(data, own, move |files| files.complete(&request.span, points)).await?;
    }
    Ok(())
}

async fn save(data: &Path, heat: &SharedHeat) {
    let unsaved = heat.lock().history.unsaved.clone();
    for (radiator, points) in unsaved {
        let times: Vec<UnixMs> = points.iter().map(|point| point.at_ms).collect();
        match on_disk(data, &radiator, move |files| files.append(&points)).await {
            Ok(()) => {
                let mut facts = heat.lock();
                let unsaved = facts.history.unsaved.entry(radiator).or_default();
                unsaved.retain(|point| !times.contains(&point.at_ms));
            }
            Err(error) => warn!("can't save {error:#}"),
        }
    }
}

/// Ends the step that is under way and saves all points, for a daemon that stops.
pub async fn close(data: &Path, heat: &SharedHeat) {
    heat.lock().history.end_step();
    save(data, heat).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_point_is_the_mean_of_its_five_minutes_and_the_disk_gets_nothing_before_it_is_saved() {
        let data = tempfile::tempdir().unwrap();
        let heat = SharedHeat::default();
        let salon = RadiatorName::new("salon").unwrap();
        let start_ms = 6_000_000 * STEP_MS;
        for (at_ms, temperature_c, seconds) in [
            (5, Some(9.0), 1.0),
            (start_ms, Some(19.0), 100.0),
            (start_ms + 1, None, 50.0),
            (start_ms + 2, Some(22.0), 50.0),
            (start_ms + STEP_MS, None, 2.0),
        ] {
            heat.lock().history.record(
                &salon,
                &HistoryPoint { at_ms, temperature_c, ..HistoryPoint::default() },
                seconds,
            );
        }
        let read = async |to_the_present| {
            let request = ReadHistory { radiator: salon.clone(), span: start_ms..u64::MAX, to_the_present };
            let RawBytes(bytes) = handle(data.path(), &heat, request).await.unwrap();
            record::decode(&bytes).map(|point| point.temperature_c).collect::<Vec<_>>()
        };
        assert_eq!((read(false).await, read(true).await), (vec![Some(20.0)], vec![Some(20.0), None]));
        assert!(!data.path().join("history").exists());
        close(data.path(), &heat).await;
        assert_eq!(read(false).await, [Some(20.0), None]);
        assert_eq!(HistoryFiles::of(data.path(), &salon).read(&(0..u64::MAX)).unwrap().len(), 2);
    }
}

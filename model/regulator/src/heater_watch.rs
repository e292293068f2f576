//! What the other radiators do when one that heats falls silent: they switch its heater off, and warn the household.
//! They ask one another, not a leader, so this works without a majority.

use super::house_limit::Draw;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::event::{HeatEvent, SilentHeater, SilentRadiator};
use thermidor_model::problem::{ProblemCode, ProblemId, ProblemSubject};
use thermidor_model::spec::{Heats, RadiatorSpec, SensorSpec};
use thermidor_model::state::Role;
use thermidor_model::{NodeId, State};

/// After this silence the first of the other radiators sends `off`.
const OFF_AFTER_MS: i64 = 10_000;
/// Each further radiator waits this much longer, and sends `off` only if none has succeeded.
const NEXT_AFTER_MS: i64 = 6_000;
/// After this silence the household is warned. By then a broker that is a service of the home runs elsewhere.
const WARN_AFTER_MS: i64 = 30_000;
/// The silence before a warning about a radiator without an element. Nothing can have stayed on, so a reboot is not
/// worth a mail.
const WARN_COLD_AFTER_MS: i64 = 600_000;

/// What the household is told about a radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeaterNotice {
    /// The radiator is silent, and has no element.
    Cold,
    /// The radiator is silent, and its plug has got `off`.
    SentOff,
    /// The radiator is silent, and no `off` has succeeded.
    MayBeOn,
    Back,
}

/// When a radiator was last heard, switched off and reported to the household.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct LastKnown {
    heard_ms: Option<i64>,
    off_ms: Option<i64>,
    #[serde(rename = "told")]
    notified: Option<(i64, HeaterNotice)>,
    /// Whether a warning has been sent without the home, which then sends no all-clear for it. It belongs to `notified`.
    was_warned_directly: bool,
}

impl LastKnown {
    fn shifted(self, by_ms: i64) -> Self {
        Self {
            heard_ms: self.heard_ms.map(|ms| ms.saturating_add(by_ms)),
            off_ms: self.off_ms.map(|ms| ms.saturating_add(by_ms)),
            notified: self.notified.map(|(ms, notice)| (ms.saturating_add(by_ms), notice)),
            ..self
        }
    }

    fn merge(&mut self, other: Self) {
        self.heard_ms = self.heard_ms.max(other.heard_ms);
        self.off_ms = self.off_ms.max(other.off_ms);
        if other.notified.map(|(ms, _)| ms) > self.notified.map(|(ms, _)| ms) {
            self.notified = other.notified;
            self.was_warned_directly = other.was_warned_directly;
        }
    }

    fn is_switched_off(&self) -> bool {
        self.off_ms > self.heard_ms
    }

    /// Returns the last notice, if the radiator has not been heard since.
    fn standing_notice(&self) -> Option<HeaterNotice> {
        self.notified.filter(|(ms, _)| Some(*ms) > self.heard_ms).map(|(_, notice)| notice)
    }
}

/// What one radiator reports to another. Its times count from the moment of the response, so clocks need not agree.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaterNews {
    radiators: BTreeMap<NodeId, LastKnown>,
    /// What the radiator draws, in a home with `energy.limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draw: Option<Draw>,
}

/// An event to record, or to send directly if the home has no majority.
#[derive(Debug, Clone, PartialEq)]
pub struct HeaterMessage {
    pub notice: HeaterNotice,
    pub event: HeatEvent,
    /// Whether the message ends a warning that was sent directly. It is then sent directly even if the home records
    /// it.
    pub is_direct_all_clear: bool,
}

/// What this radiator has to do now, by the radiator that it is about.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HeaterDuties {
    pub switch_off: BTreeSet<NodeId>,
    pub announce: BTreeMap<NodeId, HeaterMessage>,
}

/// What one radiator knows of the others. Times are those of a clock that never jumps and runs during a suspend.
#[derive(Debug, Clone, Default)]
pub struct HeaterWatch {
    /// Since when this radiator has polled the others without a gap, and when it last did.
    polling_ms: Option<(i64, i64)>,
    /// The radiators that keep this watch too, and have answered in the last round.
    watchers: BTreeSet<NodeId>,
    known: BTreeMap<NodeId, LastKnown>,
}

/// The other radiators whose silence matters: those with an element, and those that keep frost away with filler.
fn watched(state: &State, me: NodeId) -> impl Iterator<Item = (NodeId, &RadiatorSpec)> {
    let home = if state.superseded_by().is_none() { state.spec() } else { None };
    state.members.iter().filter_map(move |(id, member)| {
        let spec = home?.radiators.get(&member.name)?;
        if *id == me || member.role != Role::Radiator {
            return None;
        }

        let is_real = spec.sensor.as_ref().is_some_and(|s| !matches!(s, SensorSpec::Simulated { .. }));
        let fills = is_real && spec.comfort.is_some() && home?.heating.has_filler_everywhere();
        (fills || spec.heating.element.is_some()).then_some((*id, spec))
    })
}

fn stretched_ms(state: &State, usual_ms: i64) -> i64 {
    usual_ms * i64::from(state.timing.slowness())
}

impl HeaterWatch {
    /// The radiators to ask in each round: all others, or none if none of them heats and the house has no limit.
    pub fn peers_to_poll(state: &State, me: NodeId) -> Vec<NodeId> {
        let has_limit = state.spec().is_some_and(|home| home.heating.energy.limit.is_some());
        let is_needed = has_limit || watched(state, me).next().is_some();
        if !is_needed {
            return Vec::new();
        }

        state.radiators().map(|(id, _)| *id).filter(|id| *id != me).collect()
    }

    pub fn news(&self, now_ms: i64) -> HeaterNews {
        let radiators = self.known.iter().map(|(id, seen)| (*id, seen.shifted(-now_ms))).collect();
        HeaterNews { radiators, draw: None }
    }

    /// Takes the responses to a round of requests. A response without news is from a daemon that is starting.
    pub fn receive_round(
        &mut self,
        state: &State,
        asked_ms: i64,
        responses: BTreeMap<NodeId, Option<HeaterNews>>,
    ) {
        // Time in which this radiator has not asked, because it slept or hung, is no silence of the others.
        let gap_ms = stretched_ms(state, OFF_AFTER_MS);
        let unbroken = self.polling_ms.filter(|(_, last_ms)| asked_ms - last_ms < gap_ms);
        self.polling_ms = Some((unbroken.map_or(asked_ms, |(since_ms, _)| since_ms), asked_ms));

        self.watchers.clear();
        for (from, news) in responses {
            self.record(from, LastKnown { heard_ms: Some(asked_ms), ..LastKnown::default() });
            let Some(news) = news else { continue };
            self.watchers.insert(from);
            for (id, seen) in news.radiators {
                self.record(id, seen.shifted(asked_ms));
            }
        }

        self.known.retain(|id, _| state.members.contains_key(id));
    }

    /// Records that an `off` that was sent at `sent_ms` has succeeded.
    pub fn record_off(&mut self, radiator: NodeId, sent_ms: i64) {
        self.record(radiator, LastKnown { off_ms: Some(sent_ms), ..LastKnown::default() });
    }

    /// Records that the notice that was due at `due_ms` has been recorded by the home, or sent directly.
    pub fn record_announced(&mut self, radiator: NodeId, due_ms: i64, notice: HeaterNotice, is_direct: bool) {
        let was_warned_directly =
            notice != HeaterNotice::Back && (is_direct || self.seen(radiator).was_warned_directly);
        self.record(
            radiator,
            LastKnown { notified: Some((due_ms, notice)), was_warned_directly, ..LastKnown::default() },
        );
    }

    fn record(&mut self, radiator: NodeId, seen: LastKnown) {
        self.known.entry(radiator).or_default().merge(seen);
    }

    fn seen(&self, radiator: NodeId) -> LastKnown {
        self.known.get(&radiator).copied().unwrap_or_default()
    }

    /// Whether, at the last round, neither this radiator nor any that it reaches had heard `radiator` for `usual_ms`.
    fn is_silent_for(&self, state: &State, radiator: NodeId, usual_ms: i64) -> bool {
        self.polling_ms.is_some_and(|(since_ms, last_ms)| {
            let heard_ms = self.seen(radiator).heard_ms.map_or(since_ms, |ms| ms.max(since_ms));
            last_ms - heard_ms >= stretched_ms(state, usual_ms)
        })
    }

    pub fn is_silent(&self, state: &State, radiator: NodeId) -> bool {
        self.is_silent_for(state, radiator, OFF_AFTER_MS)
    }

    fn notice(&self, radiator: NodeId, spec: &RadiatorSpec) -> HeaterNotice {
        match spec.heating.element {
            None => HeaterNotice::Cold,
            Some(_) if self.seen(radiator).is_switched_off() => HeaterNotice::SentOff,
            Some(_) => HeaterNotice::MayBeOn,
        }
    }

    pub fn duties(&self, state: &State, me: NodeId) -> HeaterDuties {
        let mut duties = HeaterDuties::default();
        for (id, spec) in watched(state, me) {
            let seen = self.seen(id);
            let notice = self.notice(id, spec);
            let watchers_ahead = self.watchers.range(..me).filter(|watcher| **watcher != id).count() as i64;

            if notice == HeaterNotice::MayBeOn
                && is_in_reach(spec)
                && self.is_silent_for(state, id, OFF_AFTER_MS + watchers_ahead * NEXT_AFTER_MS)
            {
                duties.switch_off.insert(id);
            }

            let delay_ms = if notice == HeaterNotice::Cold { WARN_COLD_AFTER_MS } else { WARN_AFTER_MS };
            let due = if self.is_silent_for(state, id, delay_ms) {
                Some(notice).filter(|notice| seen.standing_notice() != Some(*notice))
            } else {
                let was_missed = seen.notified.is_some_and(|(_, notified)| notified != HeaterNotice::Back);
                (was_missed && seen.standing_notice().is_none()).then_some(HeaterNotice::Back)
            };

            if watchers_ahead == 0
                && let Some(notice) = due
            {
                duties.announce.insert(id, message(state, id, spec, notice, seen));
            }
        }
        duties
    }

    /// The radiators that heat and are silent, unless that was announced and no heater can be on.
    pub fn silent_radiators(&self, state: &State, me: NodeId) -> Vec<SilentRadiator> {
        let silent = watched(state, me).filter(|(id, _)| self.is_silent(state, *id));
        silent
            .filter(|(id, spec)| {
                self.notice(*id, spec) == HeaterNotice::MayBeOn || !state.is_powered_off(*id)
            })
            .map(|(id, spec)| silent_radiator(state.name_of(id), spec, self.seen(id)))
            .collect()
    }
}

fn is_in_reach(spec: &RadiatorSpec) -> bool {
    spec.heating.element.as_ref().is_some_and(|element| !element.switch.is_local())
}

fn silent_radiator(name: String, spec: &RadiatorSpec, seen: LastKnown) -> SilentRadiator {
    let heater = match spec.heating.element {
        None => SilentHeater::Absent,
        Some(_) if seen.is_switched_off() => SilentHeater::SwitchedOff,
        Some(_) if is_in_reach(spec) => SilentHeater::PlugUnreachable,
        Some(_) => SilentHeater::SwitchIsLocal,
    };
    SilentRadiator { name, is_tank: spec.heats != Heats::Room, heater }
}

fn message(
    state: &State,
    radiator: NodeId,
    spec: &RadiatorSpec,
    notice: HeaterNotice,
    seen: LastKnown,
) -> HeaterMessage {
    let name = state.name_of(radiator);
    let is_expected = state.is_powered_off(radiator);

    if notice == HeaterNotice::Back {
        let was_warned =
            seen.notified.is_some_and(|(_, notified)| notified == HeaterNotice::MayBeOn || !is_expected);
        // The home has an all-clear of its own for a radiator that it has reported as missing.
        let missing =
            ProblemId::new(ProblemCode::RadiatorUnreachable, ProblemSubject::Radiator { name: name.clone() });
        let is_sent = was_warned && !seen.was_warned_directly && !state.is_reported(&missing);
        let event = HeatEvent::RadiatorIsBack { radiator: name, is_tank: spec.heats != Heats::Room, is_sent };
        return HeaterMessage { notice, event, is_direct_all_clear: seen.was_warned_directly };
    }

    let is_sent = notice == HeaterNotice::MayBeOn || (seen.standing_notice().is_none() && !is_expected);
    let silent = silent_radiator(name, spec, seen);
    let event = HeatEvent::RadiatorIsSilent { silent, heard_ms: seen.heard_ms, is_sent };
    HeaterMessage { notice, event, is_direct_all_clear: false }
}

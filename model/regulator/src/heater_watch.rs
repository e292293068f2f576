//! What the other radiators do when one that heats falls silent: they switch its heater off, and tell the household.
//! They ask one another, not a leader, so this works without a majority.

use super::house_limit::Draw;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::{Heats, RadiatorSpec, SensorSpec};
use thermidor_model::state::{Role, Weight};
use thermidor_model::{NodeId, State};

/// After this silence the first of the other radiators sends `off`, ms.
const OFF_AFTER_MS: i64 = 10_000;
/// Each further one waits this much longer, and sends it only if none has succeeded, ms.
const NEXT_AFTER_MS: i64 = 6_000;
/// After this silence the household is told, ms. By then a broker that is a service of the home runs elsewhere.
const TELL_AFTER_MS: i64 = 30_000;
/// The same without an element, ms: nothing can have stayed on, so a reboot is not worth a mail.
const TELL_COLD_AFTER_MS: i64 = 600_000;

/// What the household is told about a radiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeaterNotice {
    /// It is silent, and has no element.
    Cold,
    /// It is silent, and its plug has got `off`.
    SentOff,
    /// It is silent, and no `off` has succeeded.
    MayBeOn,
    Back,
}

/// The last time of each thing that is known about a radiator, ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Sighting {
    heard_ms: Option<i64>,
    off_ms: Option<i64>,
    told: Option<(i64, HeaterNotice)>,
}

impl Sighting {
    fn shifted(self, by_ms: i64) -> Self {
        Self {
            heard_ms: self.heard_ms.map(|ms| ms.saturating_add(by_ms)),
            off_ms: self.off_ms.map(|ms| ms.saturating_add(by_ms)),
            told: self.told.map(|(ms, notice)| (ms.saturating_add(by_ms), notice)),
        }
    }

    fn merge(&mut self, other: Self) {
        self.heard_ms = self.heard_ms.max(other.heard_ms);
        self.off_ms = self.off_ms.max(other.off_ms);
        self.told = self.told.into_iter().chain(other.told).max_by_key(|(ms, _)| *ms);
    }

    fn is_switched_off(&self) -> bool {
        self.off_ms > self.heard_ms
    }

    /// What was told, if the radiator has not been heard since.
    fn standing_notice(&self) -> Option<HeaterNotice> {
        self.told.filter(|(ms, _)| Some(*ms) > self.heard_ms).map(|(_, notice)| notice)
    }
}

/// What one radiator tells another. Its times count from the moment of the answer, so clocks need not agree.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaterNews {
    radiators: BTreeMap<NodeId, Sighting>,
    /// In a home with `energy.limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draw: Option<Draw>,
}

/// An event to record, or to mail directly if the home has no majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaterMessage {
    pub notice: HeaterNotice,
    pub weight: Weight,
    pub key: String,
    pub text: String,
}

/// What this radiator has to do now, by the radiator that it is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaterDuties {
    pub switch_off: BTreeSet<NodeId>,
    pub tell: BTreeMap<NodeId, HeaterMessage>,
}

/// What one radiator knows of the others. Times are those of a clock that never jumps and runs during a suspend, ms.
#[derive(Debug, Clone, Default)]
pub struct HeaterWatch {
    /// Since when it has asked without a gap, and when it did last.
    asking_ms: Option<(i64, i64)>,
    /// The radiators that keep this watch too, and have answered in the last round.
    fellows: BTreeSet<NodeId>,
    known: BTreeMap<NodeId, Sighting>,
}

/// The other radiators whose silence matters: those with an element, and those that keep frost away with filler.
fn watched(state: &State, me: NodeId) -> impl Iterator<Item = (NodeId, &RadiatorSpec)> {
    let home = state.spec().filter(|_| state.superseded_by().is_none());
    state.members.iter().filter_map(move |(id, member)| {
        let spec =
            home?.radiators.get(&member.name).filter(|_| *id != me && member.role == Role::Radiator)?;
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
    pub fn to_ask(state: &State, me: NodeId) -> Vec<NodeId> {
        let has_limit = state.spec().is_some_and(|home| home.heating.energy.limit.is_some());
        let is_needed = has_limit || watched(state, me).next().is_some();
        let others = state.radiators().filter(|(id, _)| **id != me);
        others.filter(|_| is_needed).map(|(id, _)| *id).collect()
    }

    pub fn news(&self, now_ms: i64) -> HeaterNews {
        let radiators = self.known.iter().map(|(id, seen)| (*id, seen.shifted(-now_ms))).collect();
        HeaterNews { radiators, draw: None }
    }

    /// Takes the answers to a round of questions. One without news is from a daemon that starts.
    pub fn hear(&mut self, state: &State, asked_ms: i64, answers: BTreeMap<NodeId, Option<HeaterNews>>) {
        // Time in which this radiator has not asked, because it slept or hung, is no silence of the others.
        let gap_ms = stretched_ms(state, OFF_AFTER_MS);
        let unbroken = self.asking_ms.filter(|(_, last_ms)| asked_ms - last_ms < gap_ms);
        self.asking_ms = Some((unbroken.map_or(asked_ms, |(since_ms, _)| since_ms), asked_ms));
        self.fellows.clear();
        for (from, news) in answers {
            self.note(from, Sighting { heard_ms: Some(asked_ms), ..Sighting::default() });
            let Some(news) = news else { continue };
            self.fellows.insert(from);
            for (id, seen) in news.radiators {
                self.note(id, seen.shifted(asked_ms));
            }
        }
        self.known.retain(|id, _| state.members.contains_key(id));
    }

    /// An `off` that was sent at this time has succeeded.
    pub fn note_off(&mut self, radiator: NodeId, sent_ms: i64) {
        self.note(radiator, Sighting { off_ms: Some(sent_ms), ..Sighting::default() });
    }

    /// What was due at this time has been told.
    pub fn note_told(&mut self, radiator: NodeId, due_ms: i64, notice: HeaterNotice) {
        self.note(radiator, Sighting { told: Some((due_ms, notice)), ..Sighting::default() });
    }

    fn note(&mut self, radiator: NodeId, seen: Sighting) {
        self.known.entry(radiator).or_default().merge(seen);
    }

    fn seen(&self, radiator: NodeId) -> Sighting {
        self.known.get(&radiator).copied().unwrap_or_default()
    }

    /// Whether neither this radiator nor any that it reaches had heard that one for so long at the last round.
    fn is_silent_for(&self, state: &State, radiator: NodeId, usual_ms: i64) -> bool {
        self.asking_ms.is_some_and(|(since_ms, last_ms)| {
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
            let (seen, notice) = (self.seen(id), self.notice(id, spec));
            let ahead = self.fellows.range(..me).filter(|fellow| **fellow != id).count() as i64;
            if notice == HeaterNotice::MayBeOn
                && is_in_reach(spec)
                && self.is_silent_for(state, id, OFF_AFTER_MS + ahead * NEXT_AFTER_MS)
            {
                duties.switch_off.insert(id);
            }
            let patience_ms = if notice == HeaterNotice::Cold { TELL_COLD_AFTER_MS } else { TELL_AFTER_MS };
            let due = if self.is_silent_for(state, id, patience_ms) {
                Some(notice).filter(|notice| seen.standing_notice() != Some(*notice))
            } else {
                let was_missed = seen.told.is_some_and(|(_, told)| told != HeaterNotice::Back);
                (was_missed && seen.standing_notice().is_none()).then_some(HeaterNotice::Back)
            };
            if let Some(notice) = due.filter(|_| ahead == 0) {
                duties.tell.insert(id, message(state, id, spec, notice, seen));
            }
        }
        duties
    }

    /// A sentence for `status` about each silent radiator that heats.
    pub fn warnings(&self, state: &State, me: NodeId) -> Vec<String> {
        let silent = watched(state, me).filter(|(id, _)| self.is_silent(state, *id));
        silent
            .map(|(id, spec)| (id, spec, self.notice(id, spec)))
            .filter(|(id, _, notice)| *notice == HeaterNotice::MayBeOn || !state.is_powered_off(*id))
            .map(|(id, spec, notice)| sentence(&state.name_of(id), spec, notice))
            .collect()
    }
}

fn is_in_reach(spec: &RadiatorSpec) -> bool {
    spec.heating.element.as_ref().is_some_and(|element| !element.switch.is_local())
}

/// The end of a silence is mailed if its beginning was. Each silence has keys of its own, because a key is mailed only once in an hour.
fn message(
    state: &State,
    radiator: NodeId,
    spec: &RadiatorSpec,
    notice: HeaterNotice,
    seen: Sighting,
) -> HeaterMessage {
    let name = state.name_of(radiator);
    let (topic, is_mailed) = match notice {
        HeaterNotice::MayBeOn => ("heater", true),
        HeaterNotice::Back => {
            let may_be_on = seen.told.is_some_and(|(_, told)| told == HeaterNotice::MayBeOn);
            ("back", may_be_on || !state.is_powered_off(radiator))
        }
        HeaterNotice::Cold | HeaterNotice::SentOff => {
            ("frost", seen.standing_notice().is_none() && !state.is_powered_off(radiator))
        }
    };
    HeaterMessage {
        notice,
        weight: if is_mailed { Weight::Mail } else { Weight::Note },
        key: format!("silent/{name}/{topic}/{}", seen.heard_ms.unwrap_or_default()),
        text: sentence(&name, spec, notice),
    }
}

fn sentence(name: &str, spec: &RadiatorSpec, notice: HeaterNotice) -> String {
    let place = if spec.heats == Heats::Room { "room" } else { "tank" };
    let cold = format!("{name} is silent, so its {place} has no frost protection");
    match notice {
        HeaterNotice::Back => format!("{name} answers again, and looks after its {place}"),
        HeaterNotice::Cold => cold,
        HeaterNotice::SentOff => format!("{cold}. Another radiator has sent `off` to its heater"),
        HeaterNotice::MayBeOn if is_in_reach(spec) => {
            format!(
                "{cold}. Its heater may still be on, because no `off` has reached the plug: unplug the heater"
            )
        }
        HeaterNotice::MayBeOn => {
            format!(
                "{cold}. Its heater may still be on, because only {name} can switch it: unplug the heater"
            )
        }
    }
}

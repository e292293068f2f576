//! Decides what the household is notified of. The member that speaks for the home calls [`review`] every few seconds with
//! the problems that it sees, and proposes the result. All that the decision needs of the past is in the state, so a new
//! leader neither repeats a message nor misses an all-clear.
//!
//! - A problem is sent once it has lasted for its [`Delays`], and gets one all-clear.
//! - Its consequences go into its message, and so do the events that it has caused. A failover does not wait for long, so
//!   it makes its cause due early.
//! - A later consequence is sent only if it is worse than what the household knows.
//! - A consequence that outlasts its cause counts anew.

mod news;

use crate::event::{Ending, Fact, ProblemEvent};
use crate::name::UnixMs;
use crate::problem::{
    Delays, Notified, OpenProblem, Problem, ProblemCode, ProblemId, ProblemSubject, USUAL_DELAY_MS,
};
use crate::state::State;
use news::News;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::iter::once;

const HOUR_MS: u64 = 3_600_000;

/// How long a problem must stay away if it has come back within an hour. So a problem that comes and goes is sent
/// only twice.
const RELAPSE_END_DELAY_MS: u64 = 30 * 60_000;

/// How much longer than its own delay a consequence waits for a cause that comes and goes.
const CAUSE_TIMEOUT_MS: u64 = 3 * 60_000;

/// What [`review`] has decided.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Review {
    /// The [`State::reviews`] from which this review was computed.
    pub reviews_was: u64,
    /// The entries of [`State::problems`] that change; `None` removes one.
    pub problems: Vec<(ProblemId, Option<OpenProblem>)>,
    /// The beginnings and ends to record. Those with `is_sent` go into the outbox.
    pub events: Vec<ProblemEvent>,
    /// The numbers of the other events that go into the outbox.
    pub news: Vec<u64>,
    /// The new [`State::notified`].
    pub up_to: u64,
}

/// Decides which problems begin or end, and what is sent. Returns `None` if nothing changes.
///
/// `seen` is what is wrong now. `is_unknown` says whether a problem that is not in `seen` can't be observed at the
/// moment, as when its radiator is away.
pub fn review(
    state: &State,
    seen: &[Problem],
    is_unknown: impl Fn(&ProblemId) -> bool,
    now_ms: UnixMs,
) -> Option<Review> {
    let mut reviewer = Reviewer {
        state,
        now_ms,
        present: notifiable(seen),
        open: state.problems.clone(),
        events: Vec::new(),
    };
    reviewer.update_present();
    reviewer.end_absent(is_unknown);

    let news = News::due(state, &reviewer.open, now_ms);
    for cause in reviewer.due_causes(&news) {
        reviewer.send_with_consequences(&cause);
    }
    reviewer.handle_later_consequences();

    let Reviewer { open, events, .. } = reviewer;
    let removed = state.problems.keys().filter(|id| !open.contains_key(id));
    let mut problems: Vec<_> = removed.map(|id| (id.clone(), None)).collect();
    let changed = open.into_iter().filter(|(id, entry)| state.problems.get(id) != Some(entry));
    problems.extend(changed.map(|(id, entry)| (id, Some(entry))));

    let has_changes = !problems.is_empty() || news.up_to != state.notified;
    has_changes.then_some(Review {
        reviews_was: state.reviews,
        problems,
        events,
        news: news.numbers,
        up_to: news.up_to,
    })
}

/// Returns the problems of which the household may be notified. If several have the same id, one without a cause wins.
fn notifiable(seen: &[Problem]) -> BTreeMap<ProblemId, (&Problem, Delays)> {
    let mut all = BTreeMap::new();
    let (causes, consequences): (Vec<_>, Vec<_>) = seen.iter().partition(|problem| problem.cause.is_none());
    for problem in causes.into_iter().chain(consequences) {
        if let Some(delays) = Delays::of(problem) {
            for id in own_ids(problem) {
                all.entry(id).or_insert((problem, delays));
            }
        }
    }
    all
}

/// Returns an id for each failure in a problem. The verdict merges the same failure of several radiators or services
/// into one problem, but each of them begins and ends by itself.
fn own_ids(problem: &Problem) -> impl Iterator<Item = ProblemId> {
    let is_merged = |other: &&ProblemSubject| match (&problem.subject, other) {
        (ProblemSubject::Radiator { .. }, ProblemSubject::Radiator { .. }) => true,
        (ProblemSubject::Service { .. }, ProblemSubject::Service { .. }) => {
            problem.code == ProblemCode::ServiceDown
        }
        _ => false,
    };
    let others = problem.affects.iter().filter(is_merged);
    once(problem.id()).chain(others.map(|subject| ProblemId { subject: subject.clone(), ..problem.id() }))
}

struct Reviewer<'a> {
    state: &'a State,
    now_ms: UnixMs,
    present: BTreeMap<ProblemId, (&'a Problem, Delays)>,
    /// What [`State::problems`] becomes.
    open: BTreeMap<ProblemId, OpenProblem>,
    events: Vec<ProblemEvent>,
}

impl Reviewer<'_> {
    /// Opens the new problems, and brings the causes and times of the others up to date.
    fn update_present(&mut self) {
        let now_ms = self.now_ms;
        for (id, (problem, delays)) in &self.present {
            let entry = self.open.entry(id.clone()).or_insert_with(|| OpenProblem::new(problem, now_ms));
            entry.absent_since_ms = None;

            // A problem that has become more urgent must last for its new delay too. It may only be changing its form.
            if entry.delays != *delays {
                entry.due_ms = if delays.begin_ms < entry.delays.begin_ms {
                    entry.due_ms.min(now_ms.saturating_add(delays.begin_ms))
                } else {
                    entry.since_ms.saturating_add(delays.begin_ms)
                };
                entry.delays = *delays;
            }

            // A consequence needs some time to follow its cause's end.
            let recounted_due_ms = now_ms.saturating_add(delays.begin_ms.max(USUAL_DELAY_MS));
            let cause = problem.cause.clone().filter(|cause| cause != id && self.present.contains_key(cause));
            if entry.cause.is_some() && entry.cause != cause {
                entry.due_ms = recounted_due_ms;
                if entry.notified == Notified::WithCause {
                    entry.notified = Notified::OutlastsCause;
                }
            }
            entry.cause = cause;

            // An earlier leader's clock may have been years ahead.
            if entry.is_waiting() && entry.due_ms > recounted_due_ms.saturating_add(HOUR_MS) {
                entry.since_ms = entry.since_ms.min(now_ms);
                entry.due_ms = now_ms.saturating_add(delays.begin_ms);
            }
        }
    }

    /// Closes the problems that have stayed away for long enough.
    fn end_absent(&mut self, is_unknown: impl Fn(&ProblemId) -> bool) {
        let state = self.state;
        for (id, entry) in state.problems.iter().filter(|(id, _)| !self.present.contains_key(id)) {
            let how = ending(state, id);
            if how == Ending::Solved && is_unknown(id) {
                self.open.insert(id.clone(), OpenProblem { absent_since_ms: None, ..entry.clone() });
                continue;
            }

            // An app that keeps crashing is well for a moment after each start, which must not start its count anew.
            let may_flap = matches!(id.code, ProblemCode::ServiceSick | ProblemCode::PartUnwell);
            if !entry.is_reported() && !may_flap {
                self.open.remove(id);
                continue;
            }

            let absent_since_ms = entry.absent_since_ms.unwrap_or(self.now_ms).min(self.now_ms);
            let delay_ms = match how {
                Ending::Solved if entry.is_reported() && has_relapsed(state, id, entry) => {
                    entry.delays.end_ms.max(RELAPSE_END_DELAY_MS)
                }
                Ending::Solved => entry.delays.end_ms,
                Ending::Stopped { .. } | Ending::Removed { .. } => {
                    entry.delays.end_ms.min(Delays::USUAL.end_ms)
                }
            };
            if self.now_ms - absent_since_ms < delay_ms {
                let absent = OpenProblem { absent_since_ms: Some(absent_since_ms), ..entry.clone() };
                self.open.insert(id.clone(), absent);
                continue;
            }

            self.open.remove(id);
            if entry.is_reported() {
                self.events.push(ProblemEvent::Ended {
                    id: id.clone(),
                    lasted_ms: absent_since_ms.saturating_sub(entry.since_ms),
                    how,
                    is_sent: entry.notified == Notified::Sent,
                });
            }
        }
    }

    /// Returns the present problems with this cause, or those without a cause for `None`.
    fn caused_by(&self, cause: Option<&ProblemId>) -> Vec<ProblemId> {
        self.present.keys().filter(|id| self.open[id].cause.as_ref() == cause).cloned().collect()
    }

    fn due_causes(&self, news: &News) -> Vec<ProblemId> {
        let is_overdue = |id: &ProblemId| {
            let entry = &self.open[id];
            let limit_ms = entry.delays.begin_ms.saturating_add(CAUSE_TIMEOUT_MS);
            entry.notified == Notified::NotYet && self.now_ms.saturating_sub(entry.since_ms) >= limit_ms
        };

        let mut causes = self.caused_by(None);
        causes.retain(|id| {
            let entry = &self.open[id];
            let is_due = entry.due_ms <= self.now_ms
                || news.causes.contains(id)
                || self.caused_by(Some(id)).iter().any(is_overdue);
            entry.is_waiting() && is_due
        });
        causes
    }

    fn send_with_consequences(&mut self, cause: &ProblemId) {
        self.begin(cause, Notified::Sent, true);
        for id in self.caused_by(Some(cause)) {
            if self.open[&id].is_waiting() {
                self.begin(&id, Notified::WithCause, true);
            }
        }
    }

    /// Decides about the consequences that have become due since the message about their cause.
    fn handle_later_consequences(&mut self) {
        for cause in self.caused_by(None) {
            if self.open[&cause].is_waiting() {
                continue;
            }

            let mut consequences = self.caused_by(Some(&cause));
            consequences.sort_by_key(|id| self.present[id].0.severity.clone());
            let (mut due, mut known): (Vec<_>, Vec<_>) =
                consequences.into_iter().partition(|id| self.open[id].is_waiting());
            due.retain(|id| self.open[id].due_ms <= self.now_ms);
            known.push(cause);

            for id in due {
                let severity = &self.present[&id].0.severity;
                let is_worse = known.iter().all(|other| *severity < self.present[other].0.severity);
                // The household always learns that data has lost its copies.
                let is_first_degraded_volume =
                    id.code == ProblemCode::VolumeDegraded && known.iter().all(|other| other.code != id.code);
                if is_worse || is_first_degraded_volume {
                    self.begin(&id, Notified::Sent, true);
                } else {
                    self.begin(&id, Notified::WithCause, false);
                }
                known.push(id);
            }
        }
    }

    fn begin(&mut self, id: &ProblemId, notified: Notified, is_sent: bool) {
        let details = OpenProblem::details_of(self.present[id].0);
        let Some(entry) = self.open.get_mut(id) else { return };
        entry.notified = notified;
        entry.details = details.clone();
        self.events.push(ProblemEvent::Began {
            id: id.clone(),
            cause: entry.cause.clone(),
            details,
            is_sent,
        });
    }
}

/// Whether the problem had ended within the hour before it began.
fn has_relapsed(state: &State, id: &ProblemId, entry: &OpenProblem) -> bool {
    let is_its_end = |fact: &Fact| matches!(fact, Fact::Problem(ProblemEvent::Ended { id: ended, is_sent: true, .. }) if ended == id);
    state.last_event(is_its_end).is_some_and(|ended| entry.since_ms.abs_diff(ended.at_ms) < HOUR_MS)
}

/// The services that must run for a problem to be seen.
pub fn services_that_show<'a>(state: &'a State, id: &'a ProblemId) -> Vec<&'a str> {
    match &id.subject {
        ProblemSubject::Service { name } if id.code == ProblemCode::SiteFailing => {
            let server = state.spec().and_then(|spec| spec.web_server());
            [name.as_str()].into_iter().chain(server.map(|(server, ..)| server.as_str())).collect()
        }
        ProblemSubject::Service { name } => vec![name],
        ProblemSubject::Volume { name } => {
            Vec::from_iter(state.volumes.get(name.as_str()).map(|volume| volume.service.as_str()))
        }
        _ => Vec::new(),
    }
}

/// Returns how a problem that is no longer seen has ended.
fn ending(state: &State, id: &ProblemId) -> Ending {
    if let ProblemSubject::Radiator { name } = &id.subject
        && name.parse().is_ok_and(|name| state.has_left(&name) && state.node(&name).is_none())
    {
        return Ending::Removed { name: name.clone() };
    }

    for service in services_that_show(state, id) {
        if state.spec().is_some_and(|spec| !spec.services.contains_key(service)) {
            return Ending::Removed { name: service.to_owned() };
        }
        if state.overrides.stopped.contains(service) {
            return Ending::Stopped { service: service.to_owned() };
        }
    }
    Ending::Solved
}

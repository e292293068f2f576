//! Chooses the events that are sent, other than the beginnings and ends of problems.

use super::HOUR_MS;
use crate::event::{Event, Fact, ServiceEvent, Weight};
use crate::name::UnixMs;
use crate::problem::{Notified, OpenProblem, ProblemCode, ProblemId, ProblemSubject, SHORT_DELAY_MS};
use crate::state::State;
use std::collections::BTreeMap;

/// How long an event waits, so that others can go into the same message.
const GATHER_DELAY_MS: u64 = 3_000;

pub(super) struct News {
    /// The events to send now.
    pub numbers: Vec<u64>,
    /// The problems that have caused these events, and so must not be sent after them.
    pub causes: Vec<ProblemId>,
    /// The number of the last event about which a decision was made.
    pub up_to: u64,
}

impl News {
    pub(super) fn due(state: &State, open: &BTreeMap<ProblemId, OpenProblem>, now_ms: UnixMs) -> Self {
        let mut news = Self { numbers: Vec::new(), causes: Vec::new(), up_to: state.notified };
        let undecided = state.events.iter().filter(|event| event.number > state.notified && is_news(event));

        for event in undecided {
            let cause = event.fact.cause();
            let open_cause = cause.as_ref().and_then(|cause| open.get(cause));
            // The cause of an event may still show, or have further consequences.
            let awaits_cause = cause.is_some()
                && is_recent(event.at_ms, now_ms, SHORT_DELAY_MS)
                && open_cause.is_none_or(|cause| is_recent(cause.since_ms, now_ms, SHORT_DELAY_MS));
            let is_first = news.numbers.is_empty();
            let awaits_others = is_first && is_recent(event.at_ms, now_ms, GATHER_DELAY_MS);
            if awaits_cause || awaits_others {
                break;
            }

            news.up_to = event.number;
            // A failover says nothing new to those who have heard that its radiator is gone.
            let is_expected = matches!(event.fact, Fact::Service(ServiceEvent::FailedOver { .. }))
                && open_cause.is_some_and(|cause| cause.notified == Notified::Sent);
            if !is_expected && !is_repetition(state, event) {
                news.numbers.push(event.number);
                news.causes.extend(cause);
            }
        }
        news
    }
}

impl Fact {
    /// The problem from which this event follows.
    pub fn cause(&self) -> Option<ProblemId> {
        let silent = match self {
            Self::Service(ServiceEvent::FailedOver { from, .. }) => from.as_str(),
            Self::Heat(event) => event.silent_radiator()?,
            _ => return None,
        };
        Some(ProblemId::new(
            ProblemCode::RadiatorUnreachable,
            ProblemSubject::Radiator { name: silent.to_owned() },
        ))
    }
}

fn is_news(event: &Event) -> bool {
    event.fact.weight() == Weight::Mail && !matches!(event.fact, Fact::Problem(_))
}

/// An event has the time of the radiator that has reported it, whose clock may be years off. So a time in the future counts
/// as long ago.
fn is_recent(at_ms: UnixMs, now_ms: UnixMs, span_ms: u64) -> bool {
    now_ms.checked_sub(at_ms).is_some_and(|passed_ms| passed_ms < span_ms)
}

/// Whether the same fact was sent within the hour before. An event that was suppressed suppresses no later one.
fn is_repetition(state: &State, event: &Event) -> bool {
    let mut sent_ms = None;
    for same in state.events.iter().filter(|other| other.number <= event.number && other.fact == event.fact) {
        if sent_ms.is_none_or(|sent_ms| !is_recent(sent_ms, same.at_ms, HOUR_MS)) {
            if same.number == event.number {
                return false;
            }
            sent_ms = Some(same.at_ms);
        }
    }
    true
}

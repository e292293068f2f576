//! The list of events, the open problems and the outbox.

use super::Applied;
use crate::command::Outcome;
use crate::event::{Event, Fact, Weight};
use crate::name::UnixMs;
use crate::notification::Review;
use crate::state::{EVENTS_MAX, OUTBOX_MAX, State};

/// The events of one kind in the list.
struct Kind<'a> {
    example: &'a Fact,
    /// The index of the oldest event of this kind.
    oldest: usize,
    count: usize,
}

impl State {
    /// Records an event. Routine events and the others have separate limits, so that no daily work pushes out a
    /// failure.
    pub(crate) fn record(&mut self, at_ms: UnixMs, fact: impl Into<Fact>) {
        let event = Event { number: self.next_event, at_ms, fact: fact.into() };
        let is_routine = event.is_routine();
        self.next_event += 1;
        self.events.push_back(event);

        if self.events.len() > EVENTS_MAX
            && let Some(index) = self.surplus_event(is_routine)
        {
            self.events.remove(index);
        }
    }

    /// Returns the index of the event to drop if there are too many routine events, or too many others, as `is_routine`
    /// selects. It is the oldest of the most frequent kind, so an app that keeps crashing pushes out only crashes.
    fn surplus_event(&self, is_routine: bool) -> Option<usize> {
        let mut kinds: Vec<Kind<'_>> = Vec::new();
        for (index, event) in
            self.events.iter().enumerate().filter(|(_, event)| event.is_routine() == is_routine)
        {
            match kinds.iter_mut().find(|kind| kind.example.is_same_kind(&event.fact)) {
                Some(kind) => kind.count += 1,
                None => kinds.push(Kind { example: &event.fact, oldest: index, count: 1 }),
            }
        }

        if kinds.iter().map(|kind| kind.count).sum::<usize>() <= EVENTS_MAX {
            return None;
        }
        kinds.iter().max_by_key(|kind| kind.count).map(|kind| kind.oldest)
    }

    /// Applies a review, unless another one has overtaken it. Its proposer decides again in a few seconds anyway.
    pub(super) fn apply_review(&mut self, at_ms: UnixMs, review: &Review) -> Applied {
        if review.reviews_was != self.reviews {
            return Ok(Outcome::Done);
        }
        self.reviews += 1;

        for (id, entry) in &review.problems {
            match entry {
                Some(entry) => self.problems.insert(id.clone(), entry.clone()),
                None => self.problems.remove(id),
            };
        }

        self.notified = review.up_to.min(self.next_event - 1);
        self.outbox.extend(self.events.iter().filter(|event| review.news.contains(&event.number)).cloned());
        for event in &review.events {
            self.record(at_ms, event.clone());
            if let Some(recorded) = self.events.back()
                && recorded.fact.weight() == Weight::Mail
            {
                self.outbox.push(recorded.clone());
            }
        }
        self.outbox.drain(..self.outbox.len().saturating_sub(OUTBOX_MAX));
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{OutageCause, OutageEvent};
    use crate::testing::{flood, home_of};

    fn outage(lasted_ms: u64) -> Fact {
        OutageEvent::Ended { lasted_ms, cause: OutageCause::NoLeader, were_only_paused: true }.into()
    }

    #[test]
    fn routine_events_push_out_no_failure() {
        let mut state = home_of(1);
        state.record(1, outage(30_000));
        flood(&mut state);
        flood(&mut state);

        assert!(state.last_event(|fact| *fact == outage(30_000)).is_some());
        assert_eq!(state.events.iter().filter(|event| event.is_routine()).count(), EVENTS_MAX);
    }

    #[test]
    fn a_frequent_kind_pushes_out_only_its_own_events() {
        let mut state = State::default();
        let rare = Fact::from(OutageEvent::RadiatorIsBack { radiator: "cave".into(), lasted_ms: 1 });
        state.record(1, rare.clone());
        for lasted_ms in 0..2 * EVENTS_MAX as u64 {
            state.record(2, outage(lasted_ms));
        }

        assert_eq!(state.events.len(), EVENTS_MAX);
        assert_eq!((&state.events[0].fact, &state.events[1].fact), (&rare, &outage(EVENTS_MAX as u64 + 1)));
    }

    #[test]
    fn a_review_that_is_proposed_twice_acts_once() {
        let mut state = State::default();
        state.record(1, outage(3_600_000));
        let review = crate::notification::review(&state, &[], |_| false, 60_000).unwrap();
        for _ in 0..2 {
            state.apply_review(60_000, &review).unwrap();
        }

        assert_eq!(state.outbox.len(), 1);
    }
}

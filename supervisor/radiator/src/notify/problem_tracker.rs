//! Makes one event when a problem has lasted long enough, and one when it has ended. Features only publish what they find.
//! The home remembers which problems are open, so neither a restart nor a new leader repeats an event.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::ticks::within;
use thermidor_model::problem::end_key;
use thermidor_model::sentences::reasons::{CLOSED, first_sentence};
use thermidor_model::state::{Event, Weight};
use thermidor_model::{Command, State};
use thermidor_raft::Node;
use tokio::sync::Notify;

/// Timeout for recording an event, and the pause before the next attempt.
const RECORD_MAX: Duration = Duration::from_secs(10);

/// What a feature knows of one problem: how long that must hold, and the text of its event.
#[derive(Debug, Clone)]
pub enum Sighting {
    Present(Duration, String),
    /// It is recorded but not sent, because its cause is. Only for problems with an [`end_key`].
    Consequence(Duration, String),
    Gone(Duration, String),
}

/// By the key of the event with which each problem begins. Nothing is known of a problem that is left out.
pub type Sightings = BTreeMap<String, Sighting>;

/// The open events of all keys that begin so, each with the rest of its key.
pub fn open_under<'s>(state: &'s State, start: &str) -> Vec<(&'s str, &'s Event)> {
    let open = state.told_under(start).into_iter().filter(|it| state.open_event(&it.key) == Some(*it));
    open.map(|event| (&event.key[start.len()..], event)).collect()
}

/// Takes all open problems under `start` as gone. A feature then adds what it still finds, so none stays open for ever.
pub fn all_gone(state: &State, start: &str) -> Sightings {
    let gone =
        |event: &Event| Sighting::Gone(Duration::ZERO, format!("{CLOSED}{}", first_sentence(&event.text)));
    open_under(state, start).into_iter().map(|(_, event)| (event.key.clone(), gone(event))).collect()
}

/// How each problem of one feature was last seen, and since when. A consequence that outlasts its cause counts anew.
#[derive(Debug, Default)]
pub struct Episodes(BTreeMap<String, (Option<Weight>, Instant)>);

impl Episodes {
    /// The events that are due, by the keys of their problems.
    pub fn due(&mut self, state: &State, sightings: Sightings, now: Instant) -> BTreeMap<String, Command> {
        let (before, mut due) = (std::mem::take(&mut self.0), BTreeMap::new());
        for (key, sighting) in sightings {
            let (wanted, after, text) = match sighting {
                Sighting::Present(after, text) => (Some(Weight::Mail), after, text),
                Sighting::Consequence(after, text) => (Some(Weight::Note), after, text),
                Sighting::Gone(after, text) => (None, after, text),
            };
            let goes_on = |was: Option<Weight>| was == wanted || wanted.is_some() && was > wanted;
            let since = before.get(&key).filter(|(was, _)| goes_on(*was)).map_or(now, |(_, since)| *since);
            self.0.insert(key.clone(), (wanted, since));
            let told = state.open_event(&key).map(|event| event.weight);
            let (weight, event_key) = match (wanted, told) {
                _ if now - since < after => continue,
                (Some(weight), _) if wanted > told => (weight, key.clone()),
                (None, Some(weight)) => {
                    end_key(&key).map_or((Weight::Note, key.clone()), |end| (weight, end))
                }
                _ => continue,
            };
            due.insert(key, Command::Tell { weight, key: event_key, text });
        }
        due
    }
}

/// An event that is due, and the number of its problem's last one. It is void once the home has a later one.
type DueEvent = (Command, Option<u64>);

/// Records the events beside the features, which never wait for a majority. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProblemTracker {
    waiting: Arc<Mutex<BTreeMap<String, DueEvent>>>,
    wake: Arc<Notify>,
}

impl ProblemTracker {
    /// A feature calls this whenever it has looked.
    pub fn publish(&self, episodes: &mut Episodes, state: &State, sightings: Sightings) {
        // An all-clear that still waits for a majority is wrong once the problem is back.
        self.waiting.lock().retain(|key, _| {
            !(matches!(sightings.get(key), Some(Sighting::Present(..))) && state.open_event(key).is_some())
        });
        for (key, event) in episodes.due(state, sightings, Instant::now()) {
            let last = state.last_change(&key).map(|it| it.number);
            self.waiting.lock().entry(key).or_insert((event, last));
            self.wake.notify_one();
        }
    }

    /// Runs for as long as the daemon lives.
    pub async fn run(self, node: Node) {
        let mut states = node.state();
        loop {
            let Some((key, (event, last))) =
                self.waiting.lock().first_key_value().map(|(k, v)| (k.clone(), v.clone()))
            else {
                self.wake.notified().await;
                continue;
            };
            let is_over = |state: &State| {
                state.last_change(&key).map(|it| it.number) != last || state.superseded_by().is_some()
            };
            if !is_over(&states.borrow())
                && let Err(e) = node.propose(event, within(RECORD_MAX)).await
            {
                tracing::debug!(key, "can't record the event of a problem yet: {e}");
            }
            // Meanwhile the event arrives in the state here, also one whose outcome is unknown.
            if tokio::time::timeout(RECORD_MAX, states.wait_for(|state| is_over(state))).await.is_ok() {
                self.waiting.lock().remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::outbox::due_mail;
    use thermidor_model::testing::{done, flood, home_of};

    const MINUTE: Duration = Duration::from_secs(60);

    /// What is sent while a daemon starts and finds the same for so many minutes.
    fn sent(state: &mut State, key: &str, minutes: u32, sighting: Option<Sighting>) -> String {
        let (mut episodes, began) = (Episodes::default(), Instant::now());
        state.notified = state.next_event - 1;
        for minute in 0..minutes {
            let sightings = sighting.iter().map(|it| (key.to_owned(), it.clone())).collect();
            for event in episodes.due(state, sightings, began + MINUTE * minute).into_values() {
                done(state, event);
            }
        }
        due_mail(state, u64::MAX).map(|digest| digest.body).unwrap_or_default()
    }

    #[test]
    fn each_kind_of_problem_is_sent_once_if_it_lasts_and_gets_its_all_clear() {
        let present = || Some(Sighting::Present(MINUTE * 2, "begun".into()));
        let gone = || Some(Sighting::Gone(MINUTE * 5, "ended".into()));
        for topic in ["problem", "sick", "heat", "air", "late", "away", "unpaired"] {
            let (state, key) = (&mut home_of(1), &format!("{topic}/salon/it"));
            assert_eq!(sent(state, key, 2, present()) + &sent(state, key, 9, gone()), "", "{key}");
            assert_eq!(sent(state, key, 9, present()), "begun\n", "{key}");
            flood(state);
            assert_eq!(sent(state, key, 5, gone()) + &sent(state, key, 9, present()), "", "{key}");
            assert_eq!(sent(state, key, 99, None), "", "{key}");
            assert_eq!(Vec::from_iter(all_gone(state, &format!("{topic}/")).keys()), [key]);
            assert_eq!(sent(state, key, 9, gone()), "ended\n", "{key}");
            assert!(all_gone(state, &format!("{topic}/")).is_empty(), "{key}");
        }
    }

    #[test]
    fn a_consequence_is_sent_only_if_it_outlasts_its_cause() {
        let (state, key) = (&mut home_of(1), "problem/it");
        let follows = || Some(Sighting::Consequence(MINUTE, "begun".into()));
        assert_eq!(sent(state, key, 9, follows()), "");
        assert!(state.open_problem("it").is_some());
        assert_eq!(sent(state, key, 9, Some(Sighting::Gone(MINUTE, "ended".into()))), "");
        assert_eq!(sent(state, key, 9, follows()), "");
        let (mut episodes, began, alone) =
            (Episodes::default(), Instant::now(), Sighting::Present(MINUTE, "alone".into()));
        for (minute, sighting) in [(0, follows().unwrap()), (9, alone.clone())] {
            assert!(episodes.due(state, [(key.into(), sighting)].into(), began + MINUTE * minute).is_empty());
        }
        assert_eq!(sent(state, key, 9, Some(alone)), "alone\n");
    }
}

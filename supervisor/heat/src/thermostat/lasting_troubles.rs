//! Troubles of heating become events, and so messages: each once, and once more when it is over. The home remembers what was told, so a restart tells
//! nothing again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_host::ticks::within;
use thermidor_model::state::Weight;
use thermidor_model::{Command, RadiatorName, State};
use thermidor_raft::Node;
use tokio::task::JoinHandle;

/// How long a trouble lasts before it is told.
const TELL_AFTER: Duration = Duration::from_secs(10);

/// How long it must stay away before it counts as over: a sensor with a weak battery comes and goes.
const OVER_AFTER: Duration = Duration::from_secs(3600);

/// Time limit for recording an event, and the pause before the next attempt.
const TELL_MAX: Duration = Duration::from_secs(10);

/// The words of each trouble, by a name that stays the same while it lasts.
pub type NamedTroubles = BTreeMap<String, String>;

/// What has been seen of the troubles of one radiator, by the keys of their events.
#[derive(Default)]
struct TroubleEpisodes {
    there_since: BTreeMap<String, Instant>,
    /// Those that were told, and when each was last there.
    told: BTreeMap<String, Instant>,
    /// The number of the last event that was read.
    read_up_to: Option<u64>,
}

impl TroubleEpisodes {
    fn leave_open(&mut self, name: &str, now: Instant) {
        if let Some(last_there) = self.told.get_mut(name) {
            *last_there = now;
        }
    }

    /// The next event to record.
    fn look(
        &mut self,
        state: &State,
        radiator: &RadiatorName,
        troubles: &NamedTroubles,
        now: Instant,
    ) -> Option<Command> {
        let prefix = format!("heat/{radiator}/");
        let read_up_to = self.read_up_to;
        for event in state.told_under(&prefix).into_iter().filter(|event| Some(event.number) > read_up_to) {
            self.read_up_to = Some(event.number);
            let Some(name) = event.key.strip_prefix(&prefix) else { continue };
            match event.weight {
                Weight::Mail => self.told.insert(name.to_owned(), now),
                _ => self.told.remove(name),
            };
        }
        self.there_since.retain(|name, _| troubles.contains_key(name));
        let mut due = None;
        for (name, words) in troubles {
            let since = *self.there_since.entry(name.clone()).or_insert(now);
            match self.told.get_mut(name) {
                Some(last_there) => *last_there = now,
                None if now - since >= TELL_AFTER => {
                    due = Some((name, Weight::Mail, format!("{radiator}: {words}")))
                }
                None => {}
            }
        }
        let over = || {
            let (name, _) = self.told.iter().find(|(_, last_there)| now - **last_there >= OVER_AFTER)?;
            Some((name, Weight::Note, format!("{radiator}: solved an hour ago: {name}")))
        };
        let (name, weight, text) = due.or_else(over)?;
        Some(Command::Tell { weight, key: format!("{prefix}{name}"), text })
    }
}

/// Records the events beside the thermostat, which never waits for a majority.
#[derive(Default)]
pub struct TroubleTeller {
    episodes: TroubleEpisodes,
    proposal: Option<JoinHandle<()>>,
}

impl TroubleTeller {
    /// It is not known whether this trouble is there, so one that was told is not over.
    pub fn leave_open(&mut self, name: &str) {
        self.episodes.leave_open(name, Instant::now());
    }

    pub fn tell(&mut self, node: &Node, state: &State, radiator: &RadiatorName, troubles: &NamedTroubles) {
        let Some(event) = self.episodes.look(state, radiator, troubles, Instant::now()) else { return };
        if self.proposal.as_ref().is_some_and(|task| !task.is_finished()) || state.superseded_by().is_some() {
            return;
        }
        let node = node.clone();
        self.proposal = Some(tokio::spawn(async move {
            if let Err(e) = node.propose(event, within(TELL_MAX)).await {
                tracing::debug!("can't record an event about heating, trying again: {e}");
            }
            // Meanwhile the event arrives in the state here, also one whose outcome is unknown.
            tokio::time::sleep(TELL_MAX).await;
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::{done, flood, home_of};

    struct Watched {
        state: State,
        episodes: TroubleEpisodes,
        now: Instant,
    }

    impl Watched {
        fn new() -> Self {
            Self { state: home_of(1), episodes: TroubleEpisodes::default(), now: Instant::now() }
        }

        /// The weights of the events that this time brings.
        fn pass(&mut self, seconds: u64, is_there: bool) -> Vec<Weight> {
            let (salon, first) = (RadiatorName::new("salon").unwrap(), self.state.next_event);
            for second in 0..seconds {
                self.now += Duration::from_secs(1);
                let trouble = ("no temperature".to_owned(), format!("the reading is {second} s old"));
                let troubles: NamedTroubles = is_there.then_some(trouble).into_iter().collect();
                if let Some(event) = self.episodes.look(&self.state, &salon, &troubles, self.now) {
                    done(&mut self.state, event);
                }
            }
            self.state.events.iter().filter(|e| e.number >= first).map(|e| e.weight).collect()
        }
    }

    #[test]
    fn a_trouble_is_told_once_through_flaps_and_restarts_and_again_after_it_was_over() {
        let mut watched = Watched::new();
        assert_eq!(watched.pass(5, true), []);
        assert_eq!(watched.pass(5, false), []);
        assert_eq!(watched.pass(60, true), [Weight::Mail]);
        assert_eq!(watched.pass(3000, false), []);
        assert_eq!(watched.pass(60, true), []);
        watched.episodes = TroubleEpisodes::default();
        assert_eq!(watched.pass(60, true), []);
        watched.episodes = TroubleEpisodes::default();
        assert_eq!(watched.pass(4000, false), [Weight::Note]);
        assert_eq!(watched.pass(60, true), [Weight::Mail]);
    }

    #[test]
    fn a_trouble_is_not_over_while_its_sensor_is_awaited() {
        let mut watched = Watched::new();
        assert_eq!(watched.pass(60, true), [Weight::Mail]);
        watched.episodes = TroubleEpisodes::default();
        for _ in 0..120 {
            assert_eq!(watched.pass(60, false), []);
            watched.episodes.leave_open("no temperature", watched.now);
        }
        assert_eq!(watched.pass(60, true), []);
    }

    #[test]
    fn a_trouble_is_not_told_again_after_many_other_events_and_a_restart() {
        let mut watched = Watched::new();
        assert_eq!(watched.pass(60, true), [Weight::Mail]);
        flood(&mut watched.state);
        watched.episodes = TroubleEpisodes::default();
        assert_eq!(watched.pass(60, true), []);
    }
}

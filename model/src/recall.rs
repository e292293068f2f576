//! Questions about the home's past, which its memory answers.

use crate::event::{Event, Weight};
use crate::name::{NodeId, RadiatorName, UnixMs, VolumeName};
use crate::problem::{BEGUN_TOPIC, end_key};
use crate::state::State;

impl State {
    /// When a member's replica of a volume was removed since home.yaml was last applied, oldest first.
    pub fn replica_removals(&self, volume: &VolumeName, node: NodeId) -> Vec<UnixMs> {
        self.memory.replica_removals(volume, node).to_vec()
    }

    /// Whether a member of that name has left the home.
    pub fn has_left(&self, name: &RadiatorName) -> bool {
        self.memory.has_left(name)
    }

    /// The last event whose fact matches. The list is limited, but no topic pushes out the last events of another.
    pub fn last_event(&self, matches: impl Fn(&crate::event::Fact) -> bool) -> Option<&Event> {
        self.events.iter().rfind(|event| matches(&event.fact))
    }

    /// Whether the household has heard of this problem or of its cause, and not of its end.
    pub fn is_reported(&self, id: &crate::problem::ProblemId) -> bool {
        self.problems.get(id).is_some_and(|open| open.is_reported())
    }

    /// What was told under the keys that begin so, oldest first. The last event of each key is among it. `start`
    /// contains the whole topic.
    pub fn told_under(&self, start: &str) -> Vec<&Event> {
        self.memory.told(start).iter().filter(|event| event.key.starts_with(start)).collect()
    }

    /// The last event with that key.
    pub fn last_told(&self, key: &str) -> Option<&Event> {
        self.told_under(key).into_iter().rfind(|event| event.key == key)
    }

    /// The last beginning or end of the problem that begins with that key.
    pub fn last_change(&self, key: &str) -> Option<&Event> {
        self.last_told_of(&Vec::from_iter(end_key(key).into_iter().chain([key.to_owned()])))
    }

    /// The event with which a problem has begun, unless it has ended since.
    pub fn open_event(&self, key: &str) -> Option<&Event> {
        self.last_change(key)
            .filter(|it| it.key == key && (it.weight == Weight::Mail || end_key(key).is_some()))
    }

    /// The same by the id of a problem of the verdict.
    pub fn open_problem(&self, id: &str) -> Option<&Event> {
        self.open_event(&format!("{BEGUN_TOPIC}/{id}"))
    }

    /// The last event with any of these keys.
    pub fn last_told_of(&self, keys: &[String]) -> Option<&Event> {
        keys.iter().filter_map(|key| self.last_told(key)).max_by_key(|event| event.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::memory::{TOLD_FOR_MS, TOLD_MAX};
    use crate::testing::{box_volume, declare, done, flood, home_spec, serving_home};

    fn tell(state: &mut State, weight: Weight, key: &str, text: &str) {
        done(state, Command::Tell { weight, key: key.into(), text: text.into() });
    }

    /// bureau has lost its replica, cave has left, and a backup is late.
    fn with_a_past() -> State {
        let mut state = serving_home(3, 1);
        let set_was = state.volumes[&box_volume()].set_version;
        done(&mut state, Command::RemoveReplica { volume: box_volume(), set_was, node: 2 });
        done(&mut state, Command::Leave { node: 3 });
        tell(&mut state, Weight::Note, "late/mail", "it is in time");
        tell(&mut state, Weight::Mail, "late/mail", "it is late");
        tell(&mut state, Weight::Note, "late/mail2", "another one is in time");
        state
    }

    fn answers(state: &State) -> (usize, bool, Option<Weight>) {
        let late = state.last_told("late/mail").map(|event| event.weight);
        (state.replica_removals(&box_volume(), 2).len(), state.has_left(&"cave".parse().unwrap()), late)
    }

    const KNOWN: (usize, bool, Option<Weight>) = (1, true, Some(Weight::Mail));

    #[test]
    fn a_flood_of_events_changes_no_answer() {
        let mut state = with_a_past();
        flood(&mut state);
        assert_eq!(answers(&state), KNOWN);
        assert_eq!(state.told_under("flood/").len(), TOLD_MAX);
        assert!(!state.has_left(&"bureau".parse().unwrap()));
        let again = declare(&state, home_spec(3));
        done(&mut state, again);
        assert_eq!(state.replica_removals(&box_volume(), 2), [0; 0], "home.yaml was applied since");
    }

    #[test]
    fn a_mail_is_forgotten_after_a_month_so_that_its_trouble_is_told_again() {
        let mut state = with_a_past();
        let mailed = state.last_told("late/mail").unwrap().at_ms;
        state.record_event(mailed + TOLD_FOR_MS, Weight::Note, "other", "a month has passed".into());
        assert_eq!(answers(&state), KNOWN);
        state.record_event(mailed + TOLD_FOR_MS + 1, Weight::Note, "other", "and a moment".into());
        assert_eq!(answers(&state), (1, true, None));
    }

    #[test]
    fn notes_of_a_topic_do_not_push_out_its_mails_and_each_finding_is_kept() {
        let mut state = with_a_past();
        (0..2 * TOLD_MAX).for_each(|n| tell(&mut state, Weight::Note, &format!("late/{n}"), "it is in time"));
        assert_eq!(answers(&state), KNOWN);
        ["one", "two", "one"].iter().for_each(|text| tell(&mut state, Weight::Mail, "check/box", text));
        (0..TOLD_MAX).for_each(|n| tell(&mut state, Weight::Mail, "check/other", &n.to_string()));
        let findings: Vec<&str> =
            state.told_under("check/box").iter().map(|event| event.text.as_str()).collect();
        assert_eq!(findings, ["two", "one"]);
    }
}

//! Tracks the friends whose vaults can't be reached, which is a problem even before a backup is late.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_model::name::HomeName;
use thermidor_model::{Problem, ProblemCode, State};

/// A shorter absence is no problem, because a friend's router or home may restart.
const ABSENCE_REPORT_DELAY: Duration = Duration::from_secs(30 * 60);

/// For each unreachable friend, since when it is away and why the last connection failed.
#[derive(Debug, Default)]
pub struct Absences(BTreeMap<HomeName, (Instant, String)>);

impl Absences {
    /// Records the result of a connection. `failure` is `None` if the vault has responded.
    pub fn record(&mut self, friend: &HomeName, failure: Option<String>, now: Instant) {
        let since = self.0.remove(friend).map_or(now, |(since, _)| since);
        if let Some(reason) = failure {
            self.0.insert(friend.clone(), (since, reason));
        }
    }

    /// Returns a problem for each friend that lends space and has been away for long enough. A problem that the home
    /// has already reported goes on, even if this radiator has only just begun to check.
    pub fn problems(&self, state: &State, now: Instant) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (friend, (since, reason)) in &self.0 {
            if !state.friends.get(friend).is_some_and(|it| it.lends()) {
                continue;
            }

            let text = format!("can't reach the friend {friend}: {reason}");
            let hint = format!(
                "ask there whether the address has changed, then run `thermidor friend readdress {friend} ADDRESS`"
            );
            let problem = Problem::new(ProblemCode::FriendUnreachable, text)
                .about(friend)
                .with_hint(hint)
                .without_command();
            if now - *since >= ABSENCE_REPORT_DELAY || state.is_reported(&problem.id()) {
                problems.push(problem);
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::friends::{Friend, FriendIdentity, PublicKey};
    use thermidor_model::testing::{home_of, report_problem};

    #[test]
    fn a_friend_is_a_problem_after_half_an_hour_whoever_looks_and_until_it_answers() {
        let mut state = home_of(1);
        let alpes = HomeName::new("alpes").unwrap();
        let began = Instant::now();
        let key = PublicKey([1; 32]);
        let transport = PublicKey([2; 32]);
        let addresses = vec!["alpes.example".into()];
        let identity = FriendIdentity { key, transport, generation: 1, addresses, calls_us: None };
        let words = ["a", "b", "c", "d"].map(String::from);
        let friend =
            Friend { identity, words, confirmed_ms: Some(1), claimed_generation: None, kit_claims: vec![] };
        state.friends.insert(alpes.clone(), friend);

        let look = |absences: &mut Absences, state: &State, minutes: u64, is_away: bool| {
            let now = began + Duration::from_secs(minutes * 60);
            absences.record(&alpes, is_away.then(|| "no route".into()), now);
            absences.problems(state, now)
        };

        let mut absences = Absences::default();
        assert_eq!([0, 29].map(|minutes| look(&mut absences, &state, minutes, true).len()), [0, 0]);
        let problem = look(&mut absences, &state, 30, true).remove(0);
        report_problem(&mut state, 0, &problem);

        let mut elsewhere = Absences::default();
        assert_eq!([true, false].map(|is_away| look(&mut elsewhere, &state, 31, is_away).len()), [1, 0]);
    }
}

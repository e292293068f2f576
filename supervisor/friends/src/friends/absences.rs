//! Friends whose vaults can't be reached. That is a problem before a backup is late. Pure: time comes in as an argument.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use thermidor_model::name::HomeName;
use thermidor_model::{Problem, ProblemCode, State};

/// A friend's router or home may restart.
const ABSENT_MAX: Duration = Duration::from_secs(30 * 60);

/// Since when each is away, and why the last connection failed.
#[derive(Debug, Default)]
pub struct Absences(BTreeMap<HomeName, (Instant, String)>);

impl Absences {
    /// Takes the result of a connection: `None` if the vault has answered.
    pub fn note(&mut self, friend: &HomeName, failure: Option<String>, now: Instant) {
        let since = self.0.remove(friend).map_or(now, |(since, _)| since);
        self.0.extend(failure.map(|why| (friend.clone(), (since, why))));
    }

    /// One that was told already goes on, although this radiator has only just begun to look.
    pub fn problems(&self, state: &State, now: Instant) -> Vec<Problem> {
        let lending = self.0.iter().filter(|(name, _)| state.friends.get(*name).is_some_and(|it| it.lends()));
        let problems = lending.filter_map(|(friend, (since, why))| {
            let hint = format!("ask there whether the address has changed, then run `thermidor friend readdress {friend} ADDRESS`");
            let problem = Problem::new(ProblemCode::FriendUnreachable, format!("can't reach the friend {friend}: {why}"));
            let problem = problem.about(friend).with_hint(hint).without_command();
            (now - *since >= ABSENT_MAX || state.is_reported(&problem.id())).then_some(problem)
        });
        problems.collect()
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
        let friend = Friend { identity, words, confirmed_ms: Some(1), claims: None, kit_claims: vec![] };
        state.friends.insert(alpes.clone(), friend);
        let look = |absences: &mut Absences, state: &State, minutes: u64, is_away: bool| {
            let now = began + Duration::from_secs(minutes * 60);
            absences.note(&alpes, is_away.then(|| "no route".into()), now);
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

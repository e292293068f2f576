//! Opening and closing the tie-breaker's rounds, and what must stay for as long as one is open.

use super::{Applied, refuse};
use crate::command::Outcome;
use crate::name::{HomeName, NodeId};
use crate::refusal::MemberRefusal;
use crate::state::State;
use crate::tie_breaker::{Round, TiePlace};

impl State {
    pub(super) fn open_tie_round(&mut self, preferred: NodeId, other: NodeId, nonce: u64) -> Applied {
        if let Some(round) = &self.tie_round {
            return refuse(MemberRefusal::TieRoundOpen { number: round.number });
        }
        let Some(place) = self.tie_place() else { return refuse(MemberRefusal::NoTieBreaker) };
        if preferred == other || !self.may_claim(preferred) || !self.may_claim(other) {
            return refuse(MemberRefusal::TieRoundWithoutData);
        }

        self.tie_rounds_opened += 1;
        self.tie_round = Some(Round { number: self.tie_rounds_opened, nonce, preferred, other, place });
        Ok(Outcome::Done)
    }

    pub(super) fn close_tie_round(&mut self, number: u64) -> Applied {
        match self.tie_round.take_if(|round| round.number == number) {
            Some(_) => Ok(Outcome::Done),
            None => refuse(MemberRefusal::TieRoundClosed { number }),
        }
    }

    /// Whether a claim of the open round needs this secret. The round has its own copy of the rest of its place, which
    /// may therefore leave home.yaml at any time.
    pub(super) fn is_tie_password(&self, secret: &str) -> bool {
        match self.tie_round.as_ref().map(|round| &round.place) {
            Some(TiePlace::Own { spec, .. }) => spec.password.as_ref().is_some_and(|name| name.0 == secret),
            _ => false,
        }
    }

    /// Whether this friend is the declared tie-breaker, or the tie-breaker of the open round.
    pub(super) fn is_tie_friend(&self, home: &HomeName) -> bool {
        let is_declared = self.spec().is_some_and(|spec| spec.tie_breaker.as_ref() == Some(home));
        let has_round = self.tie_round.as_ref().is_some_and(|round| round.place.name() == home);
        self.friends.contains_key(home) && (is_declared || has_round)
    }
}

#[cfg(test)]
mod tests {
    use crate::disaster_recovery::Recoverer;
    use crate::spec::HomeSpec;
    use crate::state::Sealed;
    use crate::testing::{box_volume, declare, declare_tie_breaker, done, home_spec, serving_home};
    use crate::{Command, Outcome, Proposal, State};

    fn open() -> Command {
        Command::OpenTieRound { preferred: 1, other: 2, nonce: 7 }
    }

    fn home_with_round() -> State {
        let mut state = serving_home(2, 1);
        declare_tie_breaker(&mut state);
        done(&mut state, open());
        state
    }

    fn assert_refused(state: &State, command: Command, expected_text: &str) {
        let mut after = state.clone();
        let outcome = after.apply(&Proposal { at_ms: 0, command });
        assert!(
            matches!(&outcome, Outcome::Refused(refusal) if refusal.to_string().contains(expected_text)),
            "{outcome:?}"
        );
        assert_eq!(&after, state);
    }

    #[test]
    fn one_round_is_open_at_a_time_and_no_number_is_used_twice() {
        assert_refused(&serving_home(2, 1), open(), "no tie-breaker");
        let mut state = home_with_round();
        assert_refused(&state, open(), "still open");

        done(&mut state, Command::CloseTieRound { number: 1 });
        done(&mut state, open());
        assert_refused(&state, Command::CloseTieRound { number: 1 }, "not open");
        done(&mut state, Command::CloseTieRound { number: 2 });

        state.volumes.get_mut(&box_volume()).unwrap().in_sync.remove(&2);
        assert_eq!([1, 2, 3].map(|node| state.may_claim(node)), [true, false, false]);
        assert_refused(&state, open(), "two radiators");
    }

    #[test]
    fn an_open_round_keeps_its_place_and_its_password() {
        let mut state = home_with_round();
        let secret = |sealed| Command::SetSecret { name: "backup/nas".into(), sealed };
        done(&mut state, secret(Some(Sealed { nonce: [0; 12], bytes: vec![1], key: 0 })));
        let round = state.tie_round.clone();
        let without = declare(&state, home_spec(2));
        done(&mut state, without);
        assert_eq!((&state.tie_round, state.tie_place()), (&round, None));
        assert_refused(&state, secret(None), "the tie-breaker needs");

        done(&mut state, Command::CloseTieRound { number: 1 });
        done(&mut state, secret(None));
    }

    #[test]
    fn an_unknown_name_is_not_declared() {
        let state = serving_home(2, 1);
        let spec = HomeSpec { tie_breaker: Some("nas".parse().unwrap()), ..home_spec(2) };
        assert_refused(&state, declare(&state, spec), "there is no friend nas");
    }

    #[test]
    fn a_rescue_and_a_recovery_end_the_round() {
        let mut state = home_with_round();
        let address = ([10, 0, 0, 9], 7470).into();
        let recoverer = Recoverer { radiator: "cave".parse().unwrap(), address, key: String::new() };
        assert_eq!(state.recovered(0, &recoverer).1.tie_round, None);

        done(&mut state, Command::RaiseGeneration { generation_was: 1, remain: vec![1] });
        assert_eq!((state.tie_round, state.tie_rounds_opened), (None, 1));
    }
}

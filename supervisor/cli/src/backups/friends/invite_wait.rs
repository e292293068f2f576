//! `friend invite` waits until somebody has used the code. The daemon, the clock and the terminal are behind a trait,
//! so that the tests need none of them.

use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::friends::{FriendInvitation, FriendLine, FriendList, InvitationLine};

/// How often the daemon is asked whether somebody has used the code.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many times in a row the daemon may fail to answer: an upgrade or restart takes up to a minute.
const FAILED_POLLS_MAX: u32 = 240;
/// How many times the new friend may still be missing after the code was used: it is recorded a moment later.
const POLLS_AFTER_USE_MAX: u32 = 4;

pub(super) trait InviteEnvironment {
    /// The friends and the code, as the home has them now.
    fn poll(&mut self) -> Result<FriendList, CommandError>;
    /// Sleeps for [`POLL_INTERVAL`].
    fn pause(&mut self);
    /// Returns the time in Unix milliseconds.
    fn now_ms(&self) -> u64;
    /// Prints a message for the user.
    fn notify(&mut self, text: &str);
}

/// Waits until a home has paired with the code. `before` are the friends from before the code was created.
pub(super) fn wait(
    environment: &mut impl InviteEnvironment,
    before: &[FriendLine],
    invitation: &FriendInvitation,
) -> Result<FriendLine, CommandError> {
    let mut failed_polls = 0;
    let mut polls_after_use = 0;

    loop {
        environment.pause();
        let list = match environment.poll() {
            Ok(list) => list,
            // The code is part of the home's state, so it stays valid while the daemon restarts.
            Err(error) if failed_polls < FAILED_POLLS_MAX => {
                if failed_polls == 0 {
                    environment.notify(&format!("{}. The code stays valid; still waiting.", error.text));
                }
                failed_polls += 1;
                continue;
            }
            Err(error) => {
                return Err(CommandError {
                    text: format!(
                        "{}; the code stays valid, and `thermidor friend ls` shows who used it",
                        error.text
                    ),
                    ..error
                });
            }
        };
        if std::mem::take(&mut failed_polls) > 0 {
            environment.notify("The daemon answers again.");
        }

        if let Some(met) = list.items.iter().find(|line| is_new(line, before)) {
            return Ok(met.clone());
        }
        match list.invitation.filter(|open| open.id == invitation.id) {
            None => {
                return Err(CommandError::new("a newer code was created, so this one is no longer valid"));
            }
            Some(InvitationLine { refusal: Some(reason), hint, .. }) => {
                return Err(CommandError { hint, ..CommandError::new(reason) });
            }
            Some(open) if open.burnt && polls_after_use < POLLS_AFTER_USE_MAX => polls_after_use += 1,
            Some(open) if open.burnt => {
                return Err(CommandError::new(
                    "somebody tried the code and the pairing failed, so it is no longer valid",
                )
                .with_hint(
                    "the other person sees why. Run `thermidor friend invite` again; if it is the home's name, with \
                     `--as NAME`",
                ));
            }
            Some(_) if invitation.until_ms <= environment.now_ms() => {
                return Err(CommandError::new("the code has expired, and nobody used it")
                    .with_hint("run `thermidor friend invite` again"));
            }
            Some(_) => {}
        }
    }
}

/// Whether a home has paired since `before`. A known home that has paired again has other words.
fn is_new(line: &FriendLine, before: &[FriendLine]) -> bool {
    !line.confirmed && before.iter().all(|known| known.home != line.home || known.words != line.words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// Gives the daemon's responses in turn, and repeats the last one.
    struct FakeEnvironment {
        responses: VecDeque<Result<FriendList, CommandError>>,
        now_ms: u64,
        polls: u32,
        messages: Vec<String>,
    }

    impl InviteEnvironment for FakeEnvironment {
        fn poll(&mut self) -> Result<FriendList, CommandError> {
            self.polls += 1;
            assert!(self.polls < 1000, "it waits for ever");
            match self.responses.len() {
                1 => self.responses[0].clone(),
                _ => self.responses.pop_front().unwrap(),
            }
        }

        fn pause(&mut self) {
            self.now_ms += POLL_INTERVAL.as_millis() as u64;
        }

        fn now_ms(&self) -> u64 {
            self.now_ms
        }

        fn notify(&mut self, text: &str) {
            self.messages.push(text.to_owned());
        }
    }

    const UNTIL_MS: u64 = 60_000;

    fn given() -> FriendInvitation {
        FriendInvitation { id: 7, code: "one-two-three".into(), until_ms: UNTIL_MS, addresses: vec![] }
    }

    fn met(home: &str, word: &str, confirmed: bool) -> FriendLine {
        FriendLine {
            home: home.into(),
            words: std::array::from_fn(|_| word.to_owned()),
            confirmed,
            generation: 1,
            ..FriendLine::default()
        }
    }

    fn heard(items: &[FriendLine], id: u64, burnt: bool) -> Result<FriendList, CommandError> {
        let invitation = Some(InvitationLine { id, until_ms: UNTIL_MS, burnt, refusal: None, hint: None });
        Ok(FriendList { items: items.to_vec(), invitation, vault_error: None, removed: vec![] })
    }

    fn open() -> Result<FriendList, CommandError> {
        heard(&known(), 7, false)
    }

    /// A friend, and one whose words nobody has compared yet.
    fn known() -> Vec<FriendLine> {
        vec![met("alice", "old", true), met("bob", "old", false)]
    }

    fn with(line: FriendLine) -> Vec<FriendLine> {
        known().into_iter().filter(|known| known.home != line.home).chain([line.clone()]).collect()
    }

    fn away() -> Result<FriendList, CommandError> {
        Err(CommandError::new("no daemon answers"))
    }

    fn waits(
        responses: Vec<Result<FriendList, CommandError>>,
    ) -> (Result<FriendLine, String>, FakeEnvironment) {
        let mut environment =
            FakeEnvironment { responses: responses.into(), now_ms: 0, polls: 0, messages: vec![] };
        let ended = wait(&mut environment, &known(), &given());
        (ended.map_err(|error| error.to_string()), environment)
    }

    fn fails(responses: Vec<Result<FriendList, CommandError>>, because: &str) -> FakeEnvironment {
        let (ended, environment) = waits(responses);
        let error = ended.map(|met| met.home).unwrap_err();
        assert!(error.contains(because), "{error}");
        environment
    }

    #[test]
    fn a_home_that_paired_since_is_returned_and_no_friend_from_before() {
        let carol = met("carol", "new", false);
        let (ended, environment) = waits(vec![open(), open(), heard(&with(carol), 7, true)]);
        assert_eq!((ended.unwrap().home.as_str(), environment.polls), ("carol", 3));
        // A known home that paired again has other words now.
        let bob = met("bob", "new", false);
        let (ended, _) = waits(vec![open(), heard(&with(bob), 7, true)]);
        assert_eq!(ended.unwrap().words[0], "new");
        assert_eq!(environment.messages, Vec::<String>::new());
    }

    #[test]
    fn the_new_friend_may_be_recorded_a_moment_after_the_code_was_used() {
        let carol = met("carol", "new", false);
        let burnt = || heard(&known(), 7, true);
        let (ended, _) = waits(vec![open(), burnt(), burnt(), burnt(), heard(&with(carol), 7, true)]);
        assert_eq!(ended.unwrap().home, "carol");
    }

    #[test]
    fn a_code_is_invalid_after_one_failed_try() {
        let environment = fails(vec![open(), heard(&known(), 7, true)], "the pairing failed");
        assert_eq!(environment.polls, 2 + POLLS_AFTER_USE_MAX);
    }

    #[test]
    fn a_clash_of_names_ends_the_waiting_at_once_with_its_reason() {
        let mut list = heard(&known(), 7, true).unwrap();
        list.invitation.as_mut().unwrap().refusal = Some("both homes are called `maison`".into());
        assert_eq!(fails(vec![open(), Ok(list)], "both homes are called").polls, 2);
    }

    #[test]
    fn a_code_that_nobody_used_in_time_ends_the_waiting() {
        let environment = fails(vec![open()], "nobody used it");
        assert_eq!(environment.now_ms, UNTIL_MS);
    }

    #[test]
    fn a_newer_code_or_none_makes_this_one_invalid() {
        fails(vec![open(), heard(&known(), 8, false)], "a newer code was created");
        let none = FriendList { items: known(), invitation: None, vault_error: None, removed: vec![] };
        fails(vec![Ok(none)], "a newer code was created");
    }

    #[test]
    fn a_daemon_that_is_away_for_a_while_ends_nothing() {
        let carol = met("carol", "new", false);
        let (ended, environment) =
            waits(vec![open(), away(), away(), open(), away(), heard(&with(carol), 7, true)]);
        assert_eq!(ended.unwrap().home, "carol");
        assert_eq!(
            environment.messages.len(),
            4,
            "one message each time it is gone, and one each time it is back: {:?}",
            environment.messages
        );
        assert!(
            environment.messages[0].contains("no daemon answers. The code stays valid"),
            "{:?}",
            environment.messages
        );
        assert_eq!(environment.messages[1], "The daemon answers again.");
    }

    #[test]
    fn a_daemon_that_stays_away_is_not_waited_for_for_ever() {
        let environment =
            fails(vec![open(), away()], "no daemon answers; the code stays valid, and `thermidor friend ls`");
        assert_eq!(environment.polls, 1 + FAILED_POLLS_MAX + 1);
        assert_eq!(environment.messages.len(), 1);
    }
}

//! Only the program that wrote a log knows what its commands mean. So the next release runs this program as a child
//! process, and has it replay them. Both ends of that exchange are fixed for ever.

use crate::storage::log_entry::Logged;
use serde::Deserialize;
use std::io::{self, Read, Write};
use thermidor_model::State;

#[derive(Deserialize)]
struct ReplayInput {
    state: State,
    proposals: Vec<Logged>,
}

/// Reads a state and the proposals that follow it from standard input, and prints the state that they lead to.
pub fn replay_main() -> io::Result<()> {
    replay(io::stdin().lock(), io::stdout().lock())
}

fn replay(input: impl Read, mut output: impl Write) -> io::Result<()> {
    let ReplayInput { mut state, proposals } = serde_json::from_reader(input)?;
    for logged in proposals {
        state.apply(&logged.proposal()?);
    }

    output.write_all(&serde_json::to_vec(&state)?)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use thermidor_model::testing::{home_of, marker, markers};

    #[test]
    fn the_next_release_gets_the_state_that_this_one_would_have() {
        let told = json!(marker("told"));
        let refused = json!({ "Leave": { "node": 9 } });
        let proposals = [told, refused].map(|command| json!({ "at_ms": 5, "command": command }));
        let mut expected = home_of(2);
        let input = json!({ "state": expected, "proposals": proposals }).to_string();
        for proposal in proposals {
            expected.apply(&serde_json::from_value(proposal).unwrap());
        }

        let mut output = Vec::new();
        replay(input.as_bytes(), &mut output).unwrap();
        let replayed: State = serde_json::from_slice(&output).unwrap();
        assert_eq!(markers(&replayed), ["told"]);
        assert_eq!(replayed, expected);
        assert!(replay(&input.as_bytes()[..50], &mut output).is_err());
    }
}

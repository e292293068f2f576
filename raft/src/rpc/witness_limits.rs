//! What a witness may ask of the home. It votes, may lead, and looks after its own membership; everything that is not
//! listed here is refused.

use thermidor_model::refusal::MemberRefusal;
use thermidor_model::state::Role;
use thermidor_model::{Command, NodeId, Problem, Refusal, State};

/// The error of a request that a witness may not send.
pub(crate) fn refusal() -> Problem {
    Refusal::from(MemberRefusal::WitnessOnlyVotes).problem()
}

/// The kinds of request to the daemon that a witness may send. With them its guard finds the leader, and `status` and
/// `energy` work there. The handler of `upgrade` accepts a witness's request only for that witness itself. With
/// `channels` a witness can report that all radiators are gone.
const OPEN_KINDS: [&str; 8] =
    ["lease", "report", "view", "restore", "vault", "energy", "upgrade", "channels"];

pub(crate) fn is_witness(state: &State, node: NodeId) -> bool {
    state.members.get(&node).is_some_and(|member| member.role == Role::Witness)
}

pub(crate) fn may_propose(witness: NodeId, command: &Command) -> bool {
    match command {
        Command::Once { command, .. } => may_propose(witness, command),
        Command::Readdress { node, .. }
        | Command::PinKey { node, .. }
        | Command::HoldsKeys { node, .. }
        | Command::Off { node, .. }
        | Command::RecordUpgrade { node, .. }
        | Command::On { node }
        | Command::Leave { node } => *node == witness,

        _ => false,
    }
}

/// Whether a witness may send this request to a handler of the daemon. The body of `leave` is a member's number.
pub(crate) fn may_call(witness: NodeId, kind: &str, body: &[u8]) -> bool {
    OPEN_KINDS.contains(&kind) || (kind == "leave" && body == witness.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_speaks_only_for_itself() {
        let once = |command| Command::Once { number: 7, command: Box::new(command) };
        assert!(may_propose(3, &once(Command::Leave { node: 3 })));
        assert!(!may_propose(3, &once(Command::Leave { node: 1 })));
        assert!(!may_propose(3, &Command::PinKey { node: 4, key: "its own".into() }));
        assert!(!may_propose(3, &once(Command::Invite { token_hash: "t".into(), expires_ms: 1 })));
        let upgraded = |node| Command::RecordUpgrade { node, release: "0.3.0".into(), error: None };
        assert!(may_propose(3, &upgraded(3)) && !may_propose(3, &upgraded(1)));
        assert!(!may_propose(3, &thermidor_model::testing::marker("any event")));

        assert!(may_call(3, "view", b"") && may_call(3, "leave", b"3"));
        assert!(!may_call(3, "leave", b"31") && !may_call(3, "logs", b"") && !may_call(3, "snapshot", b""));
    }
}

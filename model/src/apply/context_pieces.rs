//! At feature levels 3 and 4, build contexts travel through the log in small pieces, one after another. The log is
//! ordered: behind one entry of megabytes, a failover would wait for as long as a slow network needs for it.
//!
//! Pieces are kept among the contexts, as `HASH/NUMBER`, until the next declaration joins or drops them.

use super::{Applied, advise, invalid};
use crate::Feature;
use crate::base64_bytes::SharedBytes;
use crate::command::{Command, Outcome, Refusal};
use crate::spec::HomeSpec;
use crate::state::State;
use std::collections::BTreeMap;

const PIECE_BYTES: usize = 64 << 10;

/// Limit of all pieces, 64 MiB: more than one request of the command line can contain.
const PIECES_MAX: usize = 1024;

/// Takes the contexts out of a declaration, and returns the commands to propose before it instead. During an upgrade they
/// stay where they are.
pub fn context_pieces(state: &State, contexts: &mut BTreeMap<String, SharedBytes>) -> Vec<Command> {
    if !state.has(Feature::ContextPieces) {
        return Vec::new();
    }
    let mut pieces = Vec::new();
    for (hash, bytes) in std::mem::take(contexts) {
        for (number, piece) in (0..).zip(bytes.chunks(PIECE_BYTES)) {
            pieces.push(Command::ContextPiece { hash: hash.clone(), number, bytes: piece.to_vec().into() });
        }
    }
    pieces
}

impl State {
    pub(super) fn keep_context_piece(&mut self, hash: &str, number: u32, bytes: &SharedBytes) -> Applied {
        if bytes.len() > PIECE_BYTES {
            return invalid(format!("a piece of a build context has at most {PIECE_BYTES} bytes"));
        }
        // So many are left from commands that were interrupted.
        if self.contexts.keys().filter(|key| key.contains('/')).count() >= PIECES_MAX {
            self.contexts.retain(|key, _| !key.contains('/'));
        }
        self.contexts.insert(format!("{hash}/{number}"), bytes.clone());
        Ok(Outcome::Done)
    }

    /// The contexts that a declaration brings, and those that it uses and that have arrived in pieces. The feature level
    /// may have been raised since the pieces were sent.
    pub(super) fn with_joined_pieces(
        &self,
        spec: &HomeSpec,
        brought: &BTreeMap<String, SharedBytes>,
    ) -> Result<BTreeMap<String, SharedBytes>, Refusal> {
        let mut contexts = brought.clone();
        if !self.has(Feature::ContextPieces) {
            return Ok(contexts);
        }
        for (name, service) in &spec.services {
            let Some(hash) = service.build.as_ref().and_then(|build| build.hash.as_ref()) else { continue };
            if contexts.contains_key(hash) || self.contexts.contains_key(hash) {
                continue;
            }
            let pieces = (0u32..).map_while(|number| self.contexts.get(&format!("{hash}/{number}")));
            let joined = pieces.map(|piece| &piece[..]).collect::<Vec<_>>().concat();
            if blake3::hash(&joined).to_hex().as_str() == hash {
                contexts.insert(hash.clone(), joined.into());
            } else if !self.has_context_files() {
                return advise(
                    format!("the build context of {name} has not arrived whole"),
                    ": ",
                    "run the command again",
                );
            }
        }
        Ok(contexts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Proposal;
    use crate::spec::{BuildSpec, ServiceSpec};
    use crate::testing::{declare, done, home_spec, joined};

    /// A home.yaml with a build, and its context of several pieces.
    fn built() -> (HomeSpec, BTreeMap<String, SharedBytes>) {
        let bytes: Vec<u8> = (0..12 * PIECE_BYTES + 7).map(|at| (at % 251) as u8).collect();
        let hash = blake3::hash(&bytes).to_hex().to_string();
        let (context, dockerfile) = ("site".into(), "Dockerfile".into());
        let build = BuildSpec { context, dockerfile, args: BTreeMap::new(), hash: Some(hash.clone()) };
        let mut spec = home_spec(1);
        spec.services
            .insert("web".parse().unwrap(), ServiceSpec { build: Some(build), ..ServiceSpec::bare() });
        (spec, [(hash, bytes.into())].into())
    }

    #[test]
    fn a_context_arrives_in_small_entries_and_counts_only_if_it_is_whole() {
        let (mut state, (spec, whole)) =
            (State { feature_level: Feature::ContextFiles.level() - 1, ..joined(1) }, built());
        let mut left = whole.clone();
        let mut pieces = context_pieces(&state, &mut left);
        assert_eq!((pieces.len(), left.len()), (13, 0));
        let late = pieces.remove(5);
        for piece in pieces {
            done(&mut state, piece);
        }
        let command = declare(&state, spec);
        let early = state.apply(&Proposal { at_ms: 0, command: command.clone() });
        assert!(format!("{early:?}").contains("the build context of web has not arrived whole"), "{early:?}");
        done(&mut state, late);
        done(&mut state, command);
        assert_eq!(state.contexts, whole);
    }

    #[test]
    fn with_files_the_state_has_only_the_hash_whatever_pieces_were_left() {
        let (mut state, (spec, mut whole)) = (joined(1), built());
        let left = context_pieces(&state, &mut whole).remove(0);
        done(&mut state, left);
        let command = declare(&state, spec.clone());
        done(&mut state, command);
        assert!(state.contexts.is_empty());
        assert_eq!(
            (state.used_context_files().len(), state.used_context_files()),
            (1, spec.context_hashes())
        );
    }

    #[test]
    fn a_context_that_was_sent_before_the_level_was_raised_stays_in_the_state_while_it_is_used() {
        let (mut state, (mut spec, whole)) =
            (State { feature_level: Feature::ContextFiles.level() - 1, ..joined(1) }, built());
        for piece in context_pieces(&state, &mut whole.clone()) {
            done(&mut state, piece);
        }
        let raise = state.feature_level_raised(Feature::ContextFiles.level(), 7);
        done(&mut state, raise);
        for _ in 0..2 {
            let command = declare(&state, spec.clone());
            done(&mut state, command);
            assert_eq!(state.contexts, whole);
            assert!(state.used_context_files().is_empty());
        }
        spec.services.get_mut("web").unwrap().build.as_mut().unwrap().hash = Some("another".into());
        let command = declare(&state, spec);
        done(&mut state, command);
        assert_eq!((state.contexts.len(), state.used_context_files().len()), (0, 1));
    }

    #[test]
    fn during_an_upgrade_a_context_stays_in_its_declaration() {
        let (state, (_, mut contexts)) = (State { feature_level: 2, ..joined(1) }, built());
        assert_eq!((context_pieces(&state, &mut contexts).len(), contexts.len()), (0, 1));
    }

    #[test]
    fn pieces_that_nothing_uses_have_a_limit() {
        let mut state = joined(1);
        state.contexts.insert("used".into(), vec![1].into());
        for number in 0..=PIECES_MAX as u32 {
            done(&mut state, Command::ContextPiece { hash: "left".into(), number, bytes: vec![1].into() });
        }
        assert_eq!(state.contexts.keys().collect::<Vec<_>>(), ["left/1024", "used"]);
    }
}

//! At feature levels 3 and 4, build contexts travel through the log in small pieces, one after another. The log is
//! ordered: behind one entry of megabytes, a failover would wait for as long as a slow network needs for it.
//!
//! Pieces are kept among the contexts, as `HASH/NUMBER`, until the next declaration joins or drops them.

use super::{Applied, advise, invalid};
use crate::Feature;
use crate::base64_bytes::SharedBytes;
use crate::command::{Outcome, Refusal};
use crate::spec::HomeSpec;
use crate::state::State;
use std::collections::BTreeMap;

const PIECE_BYTES: usize = 64 << 10;

/// Limit of all pieces, 64 MiB: more than one request of the command line can contain.
const PIECES_MAX: usize = 1024;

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

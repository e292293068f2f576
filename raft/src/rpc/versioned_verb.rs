//! A request names its sender's version after its verb, as in `raft/append@12.0`. So a member of another version can't
//! take it for a request that it knows, not even a release that has no notion of versions.

use crate::leadership::rolled_back_disk;
use crate::version::{Version, trial};

/// The request for a step of an upgrade.
pub(crate) const UPGRADE: &str = "app/upgrade";

/// These verbs name no version, and are fixed for ever. Two lead from one version to the next. By the third, a disk
/// that was put back to before an upgrade learns that it must not lead.
const FOR_ANY_VERSION: [&str; 3] = [trial::VERB, UPGRADE, rolled_back_disk::VERB];

/// The version that this process adds to its verbs.
pub(crate) struct VerbVersion(String);

impl VerbVersion {
    pub(crate) fn of(version: Version) -> Self {
        Self(version.to_string())
    }

    pub(crate) fn versioned(&self, verb: &str) -> String {
        if FOR_ANY_VERSION.contains(&verb) { verb.to_owned() } else { [verb, "@", &self.0].concat() }
    }

    pub(crate) fn is_understood(&self, sent_verb: &str) -> bool {
        match sent_verb.split_once('@') {
            Some((_, version)) => version == self.0,
            None => FOR_ANY_VERSION.contains(&sent_verb),
        }
    }
}

/// The verb without its version.
pub(crate) fn plain(sent_verb: &str) -> &str {
    sent_verb.split_once('@').map_or(sent_verb, |(verb, _)| verb)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upgrades_requests_are_understood_by_another_version() {
        let one = VerbVersion::of(Version { format: 12, round: 0 });
        let next = VerbVersion::of(Version { format: 12, round: 1 });
        let vote = one.versioned("raft/vote");
        assert_eq!(plain(&vote), "raft/vote");
        assert!(one.is_understood(&vote) && !next.is_understood(&vote));
        assert!(!one.is_understood("raft/vote"), "0.2.0 sends this");

        for verb in FOR_ANY_VERSION {
            assert_eq!(one.versioned(verb), verb);
            assert!(next.is_understood(verb));
        }
    }
}

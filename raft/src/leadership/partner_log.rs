//! Notices on a leader that its partner stores no more entries, as when the partner's disk hangs.

use std::time::Duration;
use tokio::time::Instant;

/// The position of a partner that lacks an entry which its leader has flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Behind {
    pub term: u64,
    pub round: u64,
    /// The index of the last entry that the partner is known to have.
    pub matched: Option<u64>,
}

/// Where the partner was last seen to be behind, and when it was first seen there.
#[derive(Default)]
pub(crate) struct PartnerLog(Option<(Behind, Instant)>);

impl PartnerLog {
    /// Records the partner's position, and returns how long it has stood still. Both logs only grow in a term, so the
    /// partner can't have caught up between two observations that find it at the same entry.
    pub(crate) fn observe(&mut self, behind: Option<Behind>, now: Instant) -> Duration {
        let unchanged = self.0.filter(|(before, _)| Some(*before) == behind);
        let since = unchanged.map_or(now, |(_, since)| since);
        self.0 = behind.map(|behind| (behind, since));
        now - since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_a_new_term_and_a_new_round_restart_the_count() {
        let behind = |term, round, matched| Some(Behind { term, round, matched });
        let observations = [
            (None, 0),
            (None, 0),
            (behind(1, 1, None), 0),
            (behind(1, 1, None), 1),
            (behind(1, 1, Some(7)), 0),
            (behind(1, 1, Some(7)), 1),
            (behind(1, 1, Some(7)), 2),
            (behind(2, 1, Some(7)), 0),
            (behind(2, 2, Some(7)), 0),
            (behind(2, 2, Some(7)), 1),
            (None, 0),
            (behind(2, 2, Some(7)), 0),
        ];

        let mut log = PartnerLog::default();
        let start = Instant::now();
        for (second, (seen, still_s)) in (0..).zip(observations) {
            let still = log.observe(seen, start + Duration::from_secs(second));
            assert_eq!(still, Duration::from_secs(still_s), "after {second} s");
        }
    }
}

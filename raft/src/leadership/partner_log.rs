//! Notices on a leader that its partner stores no more entries, as when that one's disk hangs.

use std::time::Duration;
use tokio::time::Instant;

/// How far a partner has come that lacks an entry which its leader has flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Behind {
    pub term: u64,
    pub round: u64,
    /// The last entry that it is known to have.
    pub matched: Option<u64>,
}

/// Where the partner was last seen to be behind, and when it was first seen there.
#[derive(Default)]
pub(crate) struct PartnerLog(Option<(Behind, Instant)>);

impl PartnerLog {
    /// How long the partner has stood still. Both logs only grow in a term, so it can't have caught up between two looks
    /// that find it at the same entry.
    pub(crate) fn look(&mut self, behind: Option<Behind>, now: Instant) -> Duration {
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
        let looks = [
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
        for (second, (seen, still_s)) in (0..).zip(looks) {
            let still = log.look(seen, start + Duration::from_secs(second));
            assert_eq!(still, Duration::from_secs(still_s), "after {second} s");
        }
    }
}

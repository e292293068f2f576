//! Decides whether YaCy's crawler runs. It gets no quota, which its searches would share, so it is on or off like
//! an element. The decision is pure: time comes in as an argument.

use std::time::{Duration, Instant};

/// Missing heat below this counts as none.
const MISSING_MIN_W: f64 = 1.0;

/// How long the crawler stays off after it was paused.
const RESUME_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Crawling {
    is_on: bool,
    paused_at: Option<Instant>,
}

impl Crawling {
    /// Returns whether the crawler is to run. `missing_w` is the heat that is wanted beyond the power that can't be
    /// throttled. `is_over_limit` is whether that power, plus the crawler's, exceeds the limit.
    pub fn decide(&mut self, missing_w: f64, is_over_limit: bool, now: Instant) -> bool {
        let may_resume = self.paused_at.is_none_or(|at| now - at >= RESUME_DELAY);
        let is_on = missing_w >= MISSING_MIN_W && !is_over_limit && may_resume;
        if self.is_on && !is_on {
            self.paused_at = Some(now);
        }
        self.is_on = is_on;
        is_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_pauses_at_once_in_a_warm_room_or_over_the_limit_and_then_rests() {
        let mut crawling = Crawling::default();
        let began = Instant::now();
        let moments = [
            (0, 0.0, false),
            (2, 20.0, false),
            (4, 0.5, false),
            (6, 20.0, false),
            (34, 20.0, false),
            (36, 20.0, true),
        ];

        let decided = moments.map(|(s, missing_w, is_over)| {
            crawling.decide(missing_w, is_over, began + Duration::from_secs(s))
        });
        assert_eq!(decided, [false, true, false, false, true, false]);
    }
}

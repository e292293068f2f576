//! Whether YaCy's crawler is to run. It gets no quota, which its searches would share, so it is on or off like an element.
//! Pure: time comes in as an argument.

use std::time::{Duration, Instant};

/// Less missing heat is none, W.
const MISSING_MIN_W: f64 = 1.0;

/// It rests for so long after it was paused.
const REST: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Crawling {
    is_on: bool,
    paused_at: Option<Instant>,
}

impl Crawling {
    /// `missing_w` is the heat that is wanted beyond what can't be throttled. `is_over_limit` is about the same power,
    /// with the crawler's.
    pub fn decide(&mut self, missing_w: f64, is_over_limit: bool, now: Instant) -> bool {
        let has_rested = self.paused_at.is_none_or(|at| now - at >= REST);
        let is_on = missing_w >= MISSING_MIN_W && !is_over_limit && has_rested;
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

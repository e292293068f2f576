//! Tells a long, close series of changes from the few that a home makes otherwise.

use crate::run_length::Run;
use std::time::Duration;
use tokio::time::Instant;

/// A longer pause ends a burst.
const GAP_MAX: Duration = Duration::from_millis(10);
/// So many changes are no burst yet.
pub(super) const FEW: u32 = 32;

#[derive(Default)]
pub(super) struct Burst(Run);

impl Burst {
    /// Counts a change, and returns whether it is part of a burst.
    pub(super) fn note(&mut self, now: Instant) -> bool {
        self.0 = self.0.extended(now, GAP_MAX);
        self.0.length > FEW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_begins_after_many_close_changes_and_ends_with_a_pause() {
        let (mut burst, start) = (Burst::default(), Instant::now());
        assert!((0..FEW).all(|nth| !burst.note(start + GAP_MAX * nth)));
        assert!(burst.note(start + GAP_MAX * FEW));
        assert!(!burst.note(start + GAP_MAX * (FEW + 2)));
    }
}

//! Tells a long, close series of changes from the few that a home makes otherwise.

use std::time::Duration;
use tokio::time::Instant;

/// A longer pause ends a burst.
const GAP_MAX: Duration = Duration::from_millis(10);
/// So many changes are no burst yet.
pub(super) const FEW: u32 = 32;

#[derive(Default)]
pub(super) struct Burst {
    last: Option<Instant>,
    length: u32,
}

impl Burst {
    /// Counts a change, and returns whether it is part of a burst.
    pub(super) fn note(&mut self, now: Instant) -> bool {
        let follows = self.last.replace(now).is_some_and(|last| now.duration_since(last) <= GAP_MAX);
        self.length = if follows { self.length.saturating_add(1) } else { 1 };
        self.length > FEW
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

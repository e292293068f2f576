//! How many extents may stay marked beyond the usual number. Each mark costs a durable write, and after a power
//! cut each marked extent is compared. So there are more only while the device returns to extents that have lost
//! their mark.

use std::collections::VecDeque;

#[derive(Debug, Clone, Hash)]
pub(super) struct MarkAllowance {
    extents: usize,
    max: usize,
    /// The last `max` extents that lost their mark, oldest first.
    unmarked: VecDeque<u64>,
}

impl MarkAllowance {
    pub fn new(max: usize) -> Self {
        Self { extents: 0, max, unmarked: VecDeque::new() }
    }

    pub fn extents(&self) -> usize {
        self.extents
    }

    /// Records that an extent gets a mark. If it had one shortly before, the allowance was too small.
    pub fn marked(&mut self, extent: u64) {
        let index = self.unmarked.iter().position(|unmarked| *unmarked == extent);
        self.extents = match index.and_then(|index| self.unmarked.remove(index)) {
            Some(_) => self.max.min(self.extents + 1),
            None => self.extents.saturating_sub(1),
        };
    }

    pub fn unmarked(&mut self, extents: &[u64]) {
        self.unmarked.extend(extents);
        self.unmarked.drain(..self.unmarked.len().saturating_sub(self.max));
    }
}

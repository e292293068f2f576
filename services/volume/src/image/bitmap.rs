//! The bitmaps on disk: the activity log and the dirty-extent map, each with one bit per extent. The protocol decides
//! which extents are in them, and when.

use std::collections::BTreeSet;
use std::ops::Range;

/// A bitmap as it is on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bitmap {
    bytes: Vec<u8>,
    extents: u64,
}

impl Bitmap {
    /// A bitmap for `extents` extents; missing bytes are zero.
    pub fn new(mut bytes: Vec<u8>, extents: u64) -> Self {
        bytes.resize(extents.div_ceil(8) as usize, 0);
        Self { bytes, extents }
    }

    /// Changes bits and returns the range of bytes to write, or `None` if nothing changed. Extents outside of the
    /// device are ignored.
    pub fn change(&mut self, mark: &[u64], unmark: &[u64]) -> Option<Range<usize>> {
        let mut changed: Option<Range<usize>> = None;
        for (extents, set) in [(unmark, false), (mark, true)] {
            for extent in extents.iter().filter(|e| **e < self.extents) {
                let at = (extent / 8) as usize;
                let bit = 1 << (extent % 8);
                let Some(byte) = self.bytes.get_mut(at) else { continue };
                if (*byte & bit != 0) != set {
                    *byte ^= bit;
                    changed = Some(match changed {
                        Some(r) => r.start.min(at)..r.end.max(at + 1),
                        None => at..at + 1,
                    });
                }
            }
        }
        changed
    }

    /// Changes the number of extents; new ones are not set.
    pub fn resize(&mut self, extents: u64) {
        // Bits beyond the end belong to no extent.
        for beyond in self.extents.min(extents)..self.bytes.len() as u64 * 8 {
            if let Some(byte) = self.bytes.get_mut((beyond / 8) as usize) {
                *byte &= !(1 << (beyond % 8));
            }
        }

        self.extents = extents;
        self.bytes.resize(extents.div_ceil(8) as usize, 0);
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the extents whose bits are set.
    pub fn set_extents(&self) -> BTreeSet<u64> {
        (0..self.extents)
            .filter(|e| self.bytes.get((e / 8) as usize).is_some_and(|b| b & (1 << (e % 8)) != 0))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_that_change_are_written() {
        let mut marks = Bitmap::new(vec![], 100);
        assert_eq!(marks.change(&[9, 30], &[]), Some(1..4));
        assert_eq!(marks.change(&[9], &[40]), None);
        assert_eq!(marks.change(&[10], &[9, 10]), Some(1..2));
        assert_eq!(marks.set_extents(), BTreeSet::from([10, 30]));
        assert_eq!(marks.bytes()[..4], [0, 4, 0, 64]);
    }

    #[test]
    fn a_longer_device_has_no_new_marks() {
        let mut marks = Bitmap::new(vec![0xff], 5);
        marks.resize(20);
        assert_eq!(marks.set_extents(), (0..5).collect());
        assert_eq!(marks.change(&[19], &[]), Some(2..3));
        marks.resize(3);
        assert_eq!(marks.change(&[19], &[]), None);
        marks.resize(20);
        assert_eq!(marks.set_extents(), (0..3).collect(), "nothing of what was cut off");
    }

    #[test]
    fn marks_end_with_the_device() {
        let mut marks = Bitmap::new(vec![0xff; 2], 12);
        assert_eq!(marks.set_extents().len(), 12);
        assert_eq!(marks.change(&[12, u64::MAX], &[12]), None);
    }
}

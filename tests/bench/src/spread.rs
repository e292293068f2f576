//! How far the samples of a figure lie apart.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Spread {
    pub least: f64,
    pub most: f64,
}

impl Spread {
    /// Returns the spread of the samples, or `None` if there are none.
    pub fn of(samples: &[f64]) -> Option<Self> {
        let least = samples.iter().copied().reduce(f64::min)?;
        let most = samples.iter().copied().reduce(f64::max)?;
        Some(Self { least, most })
    }

    /// Returns the spread of the rounds' ratios, or `None` if the samples don't pair up or a ratio does not exist.
    pub fn of_ratios(ours: &[f64], theirs: &[f64]) -> Option<Self> {
        if ours.len() != theirs.len() || theirs.iter().any(|value| *value <= 0.0) {
            return None;
        }
        let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
        Self::of(&ratios)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_round_by_round_and_only_of_pairs() {
        let spread = Spread::of_ratios(&[2.0, 30.0, 4.0], &[1.0, 10.0, 4.0]);
        assert_eq!(spread, Some(Spread { least: 1.0, most: 3.0 }));
        assert_eq!(Spread::of_ratios(&[2.0, 3.0], &[1.0]), None);
        assert_eq!(Spread::of_ratios(&[2.0, 3.0], &[1.0, 0.0]), None);
        assert_eq!(Spread::of_ratios(&[], &[]), None);
    }
}

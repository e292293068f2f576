//! Rounds in which the compared sides take turns, and the figure that results.

use crate::figures::{Figure, quantile};
use anyhow::{Context, Result, ensure};
use std::num::NonZeroUsize;
use std::ops::RangeInclusive;
use thermidor_tests::setting;

const ROUNDS: NonZeroUsize = NonZeroUsize::new(5).unwrap();

/// The numbers of the rounds; `THERMIDOR_BENCH_ROUNDS` sets how many.
pub fn rounds() -> Result<RangeInclusive<usize>> {
    let rounds =
        setting("THERMIDOR_BENCH_ROUNDS", ROUNDS).context("rounds are a whole number, at least 1")?;
    Ok(1..=rounds.get())
}

/// The sides in the order of this round. Every second round reverses it, so that no side always follows the same one.
pub fn in_turn<T, const N: usize>(round: usize, mut sides: [T; N]) -> [T; N] {
    if round.is_multiple_of(2) {
        sides.reverse();
    }
    sides
}

/// The median of our rounds beside that of the peer's.
pub fn compared(
    name: &'static str,
    unit: &'static str,
    ours: &[f64],
    peer: &str,
    theirs: &[f64],
) -> Result<Figure> {
    ensure!(!ours.is_empty(), "{name} was not measured");
    ensure!(!theirs.is_empty(), "{name} was not measured on {peer}");
    let figure = Figure::new(name, unit, quantile(ours, 0.5), ours.to_vec());
    Ok(figure.with_baseline(peer, quantile(theirs, 0.5), theirs.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_alternates() {
        assert_eq!([1, 2, 3].map(|round| in_turn(round, ['a', 'b'])), [['a', 'b'], ['b', 'a'], ['a', 'b']]);
    }
}

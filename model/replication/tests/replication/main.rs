//! The replication protocol: a scenario per rule, and a simulator in which one seed is one run.
//!
//! `SEEDS=1000000` runs more seeds, `FROM=100000` starts at that one, `SEED=17` repeats one and prints a trace:
//! `SEED=17 cargo test --workspace --test replication whatever -- --nocapture`.

mod catch_up;
mod home_scenarios;
mod mark_scenarios;
mod model_checker;
mod pause_scenarios;
mod primary_fixture;
mod primary_scenarios;
mod resize_scenarios;
mod resync_scenarios;
mod scrub_scenarios;
mod secondary_fixture;
mod secondary_scenarios;
mod simulator;
mod unreadable_scenarios;

/// Decides the outcome of a crash.
pub trait Chance {
    /// Returns true with this probability, in thousandths.
    fn permille(&mut self, of: u64) -> bool;
    /// Returns one of the items, or `None` if there are none.
    fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T>;
}

impl Chance for Dice {
    fn permille(&mut self, of: u64) -> bool {
        Dice::permille(self, of)
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        Dice::pick(self, of)
    }
}

/// A small generator (splitmix64): the same seed gives the same run on every machine and with every version.
#[derive(Debug, Clone)]
pub struct Dice(pub u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number from `low` up to, but not including, `high`.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high - low)
    }

    /// Returns true with this probability, in thousandths.
    pub fn permille(&mut self, of: u64) -> bool {
        self.next() % 1000 < of
    }

    /// Returns one of the items, all equally likely, or `None` if there are none.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        if of.is_empty() { None } else { Some(of[(self.next() % of.len() as u64) as usize]) }
    }
}

//! Homes whose primaries pause when their lease runs out, and blackouts: all links fail at once, and return one by one.

use crate::simulator::world::{LEASE_MS, MS, World, pair};
use std::collections::BTreeMap;
use thermidor_model::NodeId;
use thermidor_replication::Rules;

/// The limit of a pause in runs with other faults. It is so short that some pauses reach it.
const SHORT_PAUSE_MAX_MS: u64 = 600;
/// The longest blackout of an otherwise sound home.
const BLACKOUT_MAX_MS: u64 = 4_000;

impl World {
    /// Returns a home in which a lease that has run out can be renewed for `pause_max_ms`.
    pub fn pausing(seed: u64, rules: Rules, pause_max_ms: u64) -> Self {
        let is_traced = std::env::var("SEED").is_ok_and(|traced| traced == seed.to_string());
        let mut world = Self::new(seed, rules, is_traced);
        world.limits.lease_ms = LEASE_MS;
        world.limits.pause_max_ms = pause_max_ms;
        world
    }

    pub fn pauses(&self) -> bool {
        self.limits.pause_max_ms > 0
    }

    /// Cuts all links for `length_ms`. They return in any order within half as long again, and the leader waits.
    pub fn black_out(&mut self, length_ms: u64) {
        let first_us = self.now_us + length_ms * MS;
        let returns = |id: &NodeId| (*id, first_us + self.dice.range(0, length_ms * MS / 2));
        let back_us: BTreeMap<NodeId, u64> = self.nodes.keys().map(returns).collect();
        self.log(|| format!("all links are cut until {back_us:?}"));

        let mut in_order: Vec<u64> = back_us.values().copied().collect();
        in_order.sort_unstable();
        let majority_us = in_order[in_order.len() / 2];
        self.grace_until_us = majority_us + length_ms * MS;

        for (id, own_us) in &back_us {
            self.node(*id).isolated_until = majority_us.max(*own_us);
            for (other, other_us) in &back_us {
                self.cut_until.insert(pair(*id, *other), *own_us.max(other_us));
            }
        }
    }
}

/// Runs a home with all faults. Returns how often a paused primary went on.
fn run_with_all_faults(seed: u64, rules: Rules) -> Result<u64, String> {
    let mut world = World::pausing(seed, rules, SHORT_PAUSE_MAX_MS);
    world.run().map_err(|broken| format!("seed {seed}: {broken}"))?;
    Ok(world.resumed)
}

/// Runs a home in which nothing fails but the switch. The volume must keep its epoch and its in-sync set.
fn run_with_a_blackout(seed: u64, rules: Rules) -> Result<(), String> {
    let mut world = World::pausing(seed, rules, 2 * BLACKOUT_MAX_MS);
    world.has_slow_links = false;
    world.faults_until_us = world.now_us;
    world.run().map_err(|broken| format!("seed {seed}, before the blackout: {broken}"))?;
    let record = |world: &World| (world.raft.volume().epoch, world.raft.volume().set_version);
    let before = record(&world);

    // The client writes again before the cut, and goes on until lost proposals would have arrived.
    world.faults_until_us = world.now_us;
    let cut_us = world.now_us + world.dice.range(20, 150) * MS;
    world.run_until(|world| world.now_us >= cut_us).map_err(|broken| format!("seed {seed}: {broken}"))?;

    let longest_ms = if seed.is_multiple_of(2) { 4 * LEASE_MS } else { BLACKOUT_MAX_MS };
    let length_ms = world.dice.range(2 * LEASE_MS, longest_ms);
    world.black_out(length_ms);
    world.faults_until_us = world.grace_until_us + 1_000 * MS;
    world.run().map_err(|broken| format!("seed {seed}: {broken}"))?;

    let after = record(&world);
    if world.resumed == 0 || after != before {
        return Err(format!("seed {seed}: invariant 19: epoch and set went from {before:?} to {after:?}"));
    }
    Ok(())
}

#[test]
fn with_pauses_nothing_flushed_is_lost_and_the_home_heals() {
    const SEEDS: u64 = 2_000;
    let run = |seed| run_with_all_faults(seed, Rules::default()).unwrap_or_else(|broken| panic!("{broken}"));
    let resumed: u64 = (0..SEEDS).map(run).sum();
    assert!(resumed > SEEDS / 10, "only {resumed} pauses ended with a renewal in {SEEDS} seeds");
}

#[test]
fn a_blackout_changes_neither_the_epoch_nor_the_in_sync_set() {
    for seed in 0..200 {
        assert_eq!(run_with_a_blackout(seed, Rules::default()), Ok(()));
    }
}

#[test]
fn the_simulator_detects_a_reply_during_a_pause() {
    let rules = Rules { keep_replies: false, ..Rules::default() };
    let broken = (0..2_000).find_map(|seed| run_with_all_faults(seed, rules).err());
    assert!(broken.as_ref().is_some_and(|broken| broken.contains("invariant 1:")), "{broken:?}");
}

fn assert_a_blackout_changes_the_set(rules: Rules) {
    let broken = (0..200).find_map(|seed| run_with_a_blackout(seed, rules).err());
    assert!(broken.as_ref().is_some_and(|broken| broken.contains("invariant 19:")), "{broken:?}");
}

#[test]
fn the_simulator_detects_members_dropped_at_the_end_of_a_pause() {
    assert_a_blackout_changes_the_set(Rules { restart_clocks: false, ..Rules::default() });
}

#[test]
fn the_simulator_detects_members_dropped_at_the_beginning_of_a_blackout() {
    assert_a_blackout_changes_the_set(Rules { drop_when_renewed: false, ..Rules::default() });
}

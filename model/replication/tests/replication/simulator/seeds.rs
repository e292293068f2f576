//! Many seeds of the simulator; and with each rule switched off, the simulator must notice.

use crate::simulator::world::World;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use thermidor_replication::Rules;

/// Number of seeds in `make test`; `make soak` runs more.
const SEEDS: u64 = 10_000;
const REPLAY: &str = "cargo test --workspace --test replication whatever -- --nocapture";

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// The result of a number of seeds.
#[derive(Debug, Default)]
struct Totals {
    flushes: u64,
    failovers: u64,
    repaired: u64,
    rotted: u64,
    fixed: u64,
    undecided: u64,
    copied: u64,
    harmed: u64,
    /// The lowest seed that broke an invariant, and how.
    broken: Option<(u64, String)>,
}

/// Runs seeds from a shared counter until none are left, or one has broken an invariant.
fn run_some(next: &AtomicU64, end: u64, totals: &Mutex<Totals>) {
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end {
            return;
        }

        let mut world = World::new(seed, Rules::default(), false);
        let result = catch_unwind(AssertUnwindSafe(|| world.run()));
        let result = result.unwrap_or_else(|_| Err("it panicked".into()));

        let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
        totals.flushes += world.client.flushes;
        totals.failovers += world.failovers;
        totals.repaired += u64::from(world.repaired);
        let rot = world.rot_outcome();
        totals.rotted += rot.rotted;
        totals.fixed += rot.fixed;
        totals.undecided += rot.undecided;
        totals.copied += rot.copied;
        totals.harmed += world.harmed;

        if let Err(broken) = result {
            next.store(end, Ordering::Relaxed);
            if totals.broken.as_ref().is_none_or(|(known, _)| seed < *known) {
                totals.broken = Some((seed, broken));
            }
        }
    }
}

#[test]
fn whatever_breaks_nothing_flushed_is_lost_and_the_home_heals() {
    if let Some(seed) = env_number("SEED") {
        let result = World::new(seed, Rules::default(), true).run();
        assert_eq!(result, Ok(()), "seed {seed}");
        return;
    }

    let from = env_number("FROM").unwrap_or(0);
    let seeds = env_number("SEEDS").unwrap_or(SEEDS);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let next = AtomicU64::new(from);
    let totals = Mutex::new(Totals::default());
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| run_some(&next, from + seeds, &totals));
        }
    });

    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    if let Some((seed, broken)) = totals.broken {
        panic!("seed {seed}: {broken}\nreplay: SEED={seed} {REPLAY}");
    }

    let Totals { flushes, failovers, repaired, rotted, fixed, undecided, copied, harmed, .. } = totals;
    let seconds = began.elapsed().as_secs();
    println!(
        "{seeds} seeds: {flushes} flushes, {failovers} failovers, {repaired} waited for a lost disk; {seconds} s"
    );
    println!(
        "{rotted} blocks rotted: {copied} were copied before they were found, {fixed} extents repaired, {undecided} told as undecided"
    );
    println!("{harmed} disks were emptied or put back to an older state");

    assert!(harmed * 10 > seeds / 4, "only {harmed} disks were exchanged in {seeds} seeds");
    assert!(fixed * 20 > rotted && rotted * 2 > seeds / 4, "the search for bit rot does nothing");
    assert!(flushes > seeds * 5, "only {flushes} flushes in {seeds} seeds: the simulator does nothing");
    assert!(failovers > seeds * 2, "only {failovers} failovers in {seeds} seeds");
    assert!(repaired * 20 < seeds, "{repaired} of {seeds} runs lost every in-sync disk");
}

/// Runs seeds until one breaks an invariant, and returns the violation. `SEEDS` overrides `within`.
fn assert_detected(rules: Rules, within: u64) -> String {
    for seed in env_number("FROM").unwrap_or(0)..env_number("SEEDS").unwrap_or(within) {
        if let Err(broken) = World::new(seed, rules, env_number("SEED") == Some(seed)).run() {
            println!("seed {seed}: {broken}");
            return broken;
        }
    }
    panic!("{within} seeds did not notice {rules:?}");
}

#[test]
fn the_simulator_detects_flushes_answered_before_a_member_is_dropped() {
    assert_detected(Rules { drop_through_raft: false, ..Rules::default() }, 300);
}

#[test]
fn the_simulator_detects_accepted_old_epochs() {
    assert_detected(Rules { refuse_old_epoch: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_an_ignored_loss_of_the_page_cache() {
    assert_detected(Rules { resume_from_durable: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_a_missing_tail_copy() {
    assert_detected(Rules { copy_tail: false, ..Rules::default() }, 300);
}

#[test]
fn the_simulator_detects_acting_before_a_command_is_applied() {
    assert_detected(Rules { act_on_applied: false, ..Rules::default() }, 10_000);
}

#[test]
fn the_simulator_detects_flushes_answered_by_some_members() {
    assert_detected(Rules { wait_for_all: false, ..Rules::default() }, 300);
}

#[test]
fn the_simulator_detects_an_uncounted_unknown_addition() {
    assert_detected(Rules { unknown_counts_as_in: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_maps_of_another_history() {
    assert_detected(Rules { same_line: false, ..Rules::default() }, 2000);
}

#[test]
fn the_simulator_detects_a_replica_without_the_primarys_map() {
    assert_detected(Rules { take_map: false, ..Rules::default() }, 2000);
}

#[test]
fn the_simulator_detects_writes_not_recorded_for_missing_replicas() {
    assert_detected(Rules { note_for_all: false, ..Rules::default() }, 2000);
}

#[test]
fn the_simulator_detects_writes_before_their_mark() {
    assert_detected(Rules { mark_first: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_scrubs_out_of_stream_order() {
    assert_detected(Rules { scrub_in_order: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_an_outdated_image_that_counts_as_a_member() {
    assert_detected(Rules { prove_position: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_a_primary_that_ignores_later_writes() {
    assert_detected(Rules { yield_to_newer: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_serving_without_asking_other_members() {
    assert_detected(Rules { ask_the_others: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_a_checkpoint_before_its_data_is_durable() {
    assert_detected(Rules { sync_checkpoint: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_a_resumed_resync_that_skips_later_writes() {
    assert_detected(Rules { revisit_written: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_a_revisit_that_vouches_for_extents_beyond_it() {
    assert_detected(Rules { revisit_by_step: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_a_copy_without_the_chunks_written_since_the_comparison() {
    assert_detected(Rules { copy_written_chunks: false, ..Rules::default() }, 1000);
}

// These seeds need a rule that hardly any run needs. After a change of the simulator, other seeds may do so.
const OUTDATED_RECORD: &[u64] = &[2_035_586, 2_041_146, 2_063_646, 2_080_866];
const MEMBERS_AWAITED: &[u64] = &[399_290, 457_666, 589_166, 605_654];
const UNPROVED_EPOCH: &[u64] = &[5_618];

/// Runs a rare seed with the plain resync under which it was found, because each further frame changes its course.
fn run_rare(seed: u64, rules: Rules) -> Result<(), String> {
    let mut world = World::new(seed, Rules { compare_first: false, ..rules }, false);
    world.copies_whole_extents = true;
    world.limits.compared_ahead_max = usize::MAX;
    world.limits.checkpoint_extents = u64::MAX;
    world.run()
}

#[test]
fn seeds_that_need_a_rare_rule_break_nothing() {
    for seed in [OUTDATED_RECORD, MEMBERS_AWAITED, UNPROVED_EPOCH].concat() {
        assert_eq!(run_rare(seed, Rules::default()), Ok(()), "seed {seed}");
    }
}

fn assert_detected_by(rules: Rules, seeds: &[u64]) {
    let broken = seeds.iter().any(|seed| run_rare(*seed, rules).is_err());
    assert!(broken, "none of the seeds {seeds:?} noticed {rules:?}");
}

#[test]
fn the_simulator_detects_a_primary_with_an_outdated_record() {
    let rules = Rules { ask_who_is_in_sync: false, ..Rules::default() };
    assert_detected_by(rules, OUTDATED_RECORD);
}

#[test]
fn the_simulator_detects_replicas_created_while_members_are_awaited() {
    let rules = Rules { copy_when_sure: false, ..Rules::default() };
    assert_detected_by(rules, MEMBERS_AWAITED);
}

#[test]
fn the_simulator_detects_a_full_disk_that_stays_failed() {
    assert_detected(Rules { full_passes: false, ..Rules::default() }, 1000);
}

#[test]
fn the_simulator_detects_a_service_that_stays_on_a_bad_disk() {
    assert_detected(Rules { leave_bad_disk: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_an_epoch_recorded_before_it_is_proved() {
    assert_detected_by(Rules { prove_epoch: false, ..Rules::default() }, UNPROVED_EPOCH);
}

#[test]
fn the_simulator_detects_data_kept_beyond_the_primarys_end() {
    assert_detected(Rules { cut_beyond: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_writes_during_a_repair() {
    assert_detected(Rules { hold_repaired: false, ..Rules::default() }, 4000);
}

#[test]
fn the_simulator_detects_copies_that_outvote_good_data() {
    let broken = assert_detected(Rules { copies_abstain: false, ..Rules::default() }, 4000);
    assert!(broken.contains("takes for right what rotted"), "{broken}");
}

//! The exhaustive search of a small home: every order of a few requests, deliveries, disk operations and faults.
//!
//! It runs the real machines, and visits each state once, by its hash. Two things take no time here: hashing for a
//! comparison, and the restart after a power failure.

use crate::model_checker::{Action, Budget, SmallHome};
use crate::simulator::disk::BLOCK;
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;
use thermidor_replication::{DeviceOp, Op, OpKind, Rules};

/// The path to a state.
#[derive(Debug)]
struct Path {
    action: Action,
    before: Option<Rc<Path>>,
}

#[derive(Debug, Default)]
struct Explored {
    states: usize,
    steps: u64,
    healed: u64,
    /// A broken invariant, and the path to it.
    broken: Option<(String, Vec<Action>)>,
}

/// Hashes by folded multiplication, which is fast and good enough for some millions of states.
#[derive(Debug, Clone, Copy, Default)]
struct Folding(u64);

impl Hasher for Folding {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, word: u8) {
        self.write_u64(u64::from(word));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        let mixed = self.0.rotate_left(23) ^ word ^ 0xa076_1d64_78bd_642f;
        let product = u128::from(mixed) * 0xe703_7ed1_a0b4_28db_u128;
        self.0 = (product as u64) ^ ((product >> 64) as u64) ^ self.0.rotate_left(5);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

fn hash_of(small: &SmallHome) -> u64 {
    let mut hasher = Folding::default();
    small.hash(&mut hasher);
    hasher.finish()
}

fn actions_to(path: Option<Rc<Path>>) -> Vec<Action> {
    let mut actions = Vec::new();
    let mut next = path;
    while let Some(path) = next {
        actions.push(path.action);
        next = path.before.clone();
    }
    actions.reverse();
    actions
}

/// A state that was visited, with the path to it.
type Visited = (SmallHome, Option<Rc<Path>>);
/// States from which nothing was tried yet.
type Frontier = VecDeque<Visited>;

/// Number of states that `make test` visits; with `SEARCH=all`, as in `make soak`, all are visited.
const STATES_MAX: usize = 600_000;

/// Visits all states, or a limited number, or stops at the first broken invariant.
fn explore(
    begin: SmallHome,
    states_max: usize,
    next_of: impl Fn(&mut Frontier) -> Option<Visited>,
) -> Explored {
    let mut explored = Explored::default();
    let mut visited: HashSet<u64, BuildHasherDefault<Folding>> = HashSet::default();
    visited.insert(hash_of(&begin));
    let mut frontier = Frontier::from([(begin, None)]);

    while let Some((small, path)) = next_of(&mut frontier)
        && visited.len() < states_max
    {
        if small.is_quiet() {
            explored.healed += 1;
            if let Err(broken) = small.clone().heal() {
                explored.broken = Some((broken, actions_to(path)));
                break;
            }
        }

        let mut broken = None;
        for action in small.actions() {
            let mut next = small.clone();
            next.act(action);
            explored.steps += 1;
            let path = Some(Rc::new(Path { action, before: path.clone() }));
            if let Some(text) = next.broken() {
                broken = Some((text.clone(), actions_to(path)));
                break;
            }
            if visited.insert(hash_of(&next)) {
                frontier.push_back((next, path));
            }
        }
        if broken.is_some() {
            explored.broken = broken;
            break;
        }
    }

    explored.states = visited.len();
    explored
}

fn write(block: u64) -> DeviceOp {
    DeviceOp::Change(Op { kind: OpKind::Write, offset: block * BLOCK, len: BLOCK })
}

fn whole(extent: u64) -> DeviceOp {
    DeviceOp::Change(Op { kind: OpKind::Write, offset: extent * 4 * BLOCK, len: 4 * BLOCK })
}

/// Checks that no invariant breaks, and prints the number of states.
fn assert_holds(name: &str, small: SmallHome) {
    // Depth first needs the least memory.
    let states_max =
        if std::env::var("SEARCH").is_ok_and(|all| all == "all") { usize::MAX } else { STATES_MAX };
    let explored = explore(small, states_max, Frontier::pop_back);

    println!(
        "{name}: {} states, {} steps, {} quiet states healed",
        explored.states, explored.steps, explored.healed
    );
    if let Some((broken, actions)) = explored.broken {
        panic!("{name}: {broken}\nafter {} steps: {actions:#?}", actions.len());
    }
}

/// Checks that the search finds a broken invariant, as it must when a rule is switched off.
fn assert_breaks(name: &str, small: SmallHome) {
    // The search is breadth first, because without the rule the number of states may be infinite.
    let explored = explore(small, usize::MAX, Frontier::pop_front);
    match explored.broken {
        Some((broken, actions)) => {
            println!("{name}: found in {} states, {} steps long: {broken}", explored.states, actions.len());
        }
        None => panic!("{name}: {} states, and nothing broke", explored.states),
    }
}

// ---- two replicas in sync

fn pair(script: &[DeviceOp], budget: Budget, rules: Rules) -> SmallHome {
    SmallHome::new(2, 2, script, budget, rules)
}

const CRASH_AND_EPOCH: Budget =
    Budget { crashes: 1, cuts: 0, epochs: 1, waits: 0, losses: 0, removals: 0, connects: 1 };
const CUT_AND_DROP: Budget =
    Budget { crashes: 0, cuts: 1, epochs: 0, waits: 2, losses: 1, removals: 0, connects: 1 };
const CRASH: Budget =
    Budget { crashes: 1, cuts: 1, epochs: 0, waits: 0, losses: 0, removals: 0, connects: 1 };

#[test]
fn two_replicas_a_crash_and_a_new_epoch() {
    let script = [write(0), DeviceOp::Flush];
    assert_holds(
        "two replicas, write, flush, a crash, an epoch",
        pair(&script, CRASH_AND_EPOCH, Rules::default()),
    );
}

#[test]
fn two_replicas_a_cut_and_a_lost_answer() {
    let script = [write(0), DeviceOp::Flush];
    assert_holds(
        "two replicas, write, flush, a cut, a drop, a lost answer",
        pair(&script, CUT_AND_DROP, Rules::default()),
    );
}

#[test]
fn two_replicas_a_crash_and_a_cut() {
    let script = [whole(0), write(1), DeviceOp::Flush];
    assert_holds("two replicas, two writes, flush, a crash, a cut", pair(&script, CRASH, Rules::default()));
}

#[test]
fn a_replica_that_joins_while_the_answer_is_lost() {
    let script = [write(0), DeviceOp::Flush];
    let budget = Budget { cuts: 1, losses: 1, connects: 2, ..Budget::default() };
    assert_holds(
        "a replica joins, write, flush, a cut, a lost answer",
        SmallHome::new(2, 1, &script, budget, Rules::default()),
    );
}

#[test]
fn three_replicas_one_of_which_is_removed() {
    let script = [write(0), DeviceOp::Flush];
    let budget = Budget { removals: 1, ..Budget::default() };
    assert_holds(
        "three replicas, write, flush, a removal",
        SmallHome::new(3, 3, &script, budget, Rules::default()),
    );
}

// ---- with each rule switched off

#[test]
fn the_search_finds_a_flush_answered_before_raft_dropped_the_member() {
    let rules = Rules { drop_through_raft: false, ..Rules::default() };
    assert_breaks("drop_through_raft", pair(&[write(0), DeviceOp::Flush], CUT_AND_DROP, rules));
}

#[test]
fn the_search_finds_an_old_epoch_accepted() {
    let rules = Rules { refuse_old_epoch: false, ..Rules::default() };
    assert_breaks("refuse_old_epoch", pair(&[write(0), DeviceOp::Flush], CRASH_AND_EPOCH, rules));
}

#[test]
fn the_search_finds_a_lost_page_cache_forgotten() {
    let rules = Rules { resume_from_durable: false, ..Rules::default() };
    assert_breaks("resume_from_durable", pair(&[whole(0), DeviceOp::Flush], CRASH, rules));
}

#[test]
fn the_search_finds_the_tail_copy_skipped() {
    let rules = Rules { copy_tail: false, ..Rules::default() };
    assert_breaks("copy_tail", pair(&[write(0), DeviceOp::Flush], CRASH_AND_EPOCH, rules));
}

#[test]
fn the_search_finds_an_extent_written_unmarked() {
    let rules = Rules { mark_first: false, ..Rules::default() };
    assert_breaks("mark_first", pair(&[write(0), DeviceOp::Flush], CRASH_AND_EPOCH, rules));
}

#[test]
fn the_search_finds_an_answer_acted_on_before_it_was_applied() {
    let rules = Rules { act_on_applied: false, ..Rules::default() };
    let budget = Budget { waits: 2, removals: 1, ..Budget::default() };
    assert_breaks("act_on_applied", SmallHome::new(3, 3, &[write(0), DeviceOp::Flush], budget, rules));
}

#[test]
fn the_search_finds_a_flush_answered_by_some() {
    let rules = Rules { wait_for_all: false, ..Rules::default() };
    assert_breaks(
        "wait_for_all",
        SmallHome::new(3, 3, &[write(0), DeviceOp::Flush], Budget::default(), rules),
    );
}

#[test]
fn the_search_finds_an_unknown_addition_not_counted() {
    let rules = Rules { unknown_counts_as_in: false, ..Rules::default() };
    let budget = Budget { cuts: 1, losses: 1, connects: 2, ..Budget::default() };
    assert_breaks("unknown_counts_as_in", SmallHome::new(2, 1, &[write(0), DeviceOp::Flush], budget, rules));
}

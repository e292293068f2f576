//! Seasons of a home with the real [`voters`] and the real leases, over a model of Raft in which a call and its
//! answer are one step.

mod place;
mod rounds;
mod takeovers;

use super::{Probation, tie_command, voters};
use crate::simulate::obedient::healthy_report;
use place::Place;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rounds::Claimant;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use thermidor_model::lease::{GrantedLeases, Holder, HolderAction, LeaseScope, LeaseStatus, TermStart};
use thermidor_model::state::Role;
use thermidor_model::telemetry::{Observed, Report};
use thermidor_model::testing::{done, join, mail, serving_home};
use thermidor_model::tie_breaker::round_of;
use thermidor_model::timing::Timing;
use thermidor_model::{NodeId, State};

const NS_PER_MS: u64 = 1_000_000;
const STEP_MS: u64 = 100;

/// The time between faults. It is long enough for a silent member to lose its vote, also under a new leader.
const APART_MS: u64 = 8_000;

/// The homes that are simulated: the number of radiators, and whether there is a witness.
const HOMES: [(usize, bool); 7] =
    [(2, false), (2, true), (3, false), (3, true), (4, false), (4, true), (5, false)];

fn timing() -> Timing {
    Timing { forget_after_ms: 5_000, daemon_absent_timeout_ms: 6_000, ..Timing::default() }
}

fn mail_scope() -> LeaseScope {
    LeaseScope::Service(mail())
}

#[derive(Debug, Clone, Copy, PartialEq)]
/// A rule that is switched off, to show that the simulation notices.
enum Mutant {
    ShrinksWithoutOldMajority,
    KeepsThreeVoters,
    IgnoresExtension,
    ExtendsNothing,
    ListsAfterUnconfirmedWrite,
    DoesNotStoreWin,
    PlaceListsFromCache,
    PlaceLosesClaims,
    LoserPlaysStandIn,
    StandInConfirmsUnflushed,
}

/// A log entry, with the state that follows from it.
#[derive(Clone)]
struct Entry {
    term: u64,
    /// The voters, of which there are two sets during a change.
    voters: Vec<BTreeSet<NodeId>>,
    state: State,
}

#[derive(Clone)]
struct Disk {
    term: u64,
    log: Vec<Rc<Entry>>,
}

impl Disk {
    fn last(&self) -> Rc<Entry> {
        self.log.last().unwrap().clone()
    }

    fn append(&mut self, change: impl FnOnce(&mut Entry)) {
        let mut entry = Entry { term: self.term, ..(*self.last()).clone() };
        change(&mut entry);
        self.log.push(entry.into());
    }

    fn has_quorum(&self, among: &BTreeSet<NodeId>) -> bool {
        self.last().voters.iter().all(|set| set.intersection(among).count() * 2 > set.len())
    }
}

struct Lead {
    since_ms: u64,
    ledger: GrantedLeases,
    answered_ms: BTreeMap<NodeId, u64>,
    probation: Probation,
}

struct Machine {
    disk: Disk,
    /// `None` while the machine has no power.
    guard: Option<Holder>,
    daemon_from_ms: u64,
    followed_ms: u64,
    /// Machines reach those on the same side.
    side: bool,
    lead: Option<Lead>,
    /// Set while the disk hangs: a power cut loses the entries from this index on.
    unflushed_from: Option<usize>,
    claimant: Claimant,
}

struct World {
    now_ms: u64,
    machines: BTreeMap<NodeId, Machine>,
    committed: Vec<Rc<Entry>>,
    place: Place,
    mutant: Option<Mutant>,
}

type Verdict = Result<(), &'static str>;

impl World {
    fn new((radiators, has_witness): (usize, bool), mutant: Option<Mutant>) -> Self {
        let mut state = State { timing: timing(), ..serving_home(radiators, 1) };
        if has_witness {
            join(&mut state, "witness", Role::Witness);
        }
        let log = vec![Rc::new(Entry { term: 0, voters: vec![[1].into()], state })];

        let machine = |&node| {
            let disk = Disk { term: 0, log: log.clone() };
            let guard = Some(Holder::new(node, timing(), 0));
            let machine = Machine {
                disk,
                guard,
                daemon_from_ms: 0,
                followed_ms: 0,
                side: false,
                lead: None,
                unflushed_from: None,
                claimant: Claimant::default(),
            };
            (node, machine)
        };

        let machines = log[0].state.members.keys().map(machine).collect();
        let mut world = Self { now_ms: 0, machines, committed: log, place: Place::default(), mutant };
        world.run(2_000).unwrap();
        world
    }

    fn at(&mut self, node: NodeId) -> &mut Machine {
        self.machines.get_mut(&node).unwrap()
    }

    fn nodes(&self, predicate: impl Fn(&Machine) -> bool) -> BTreeSet<NodeId> {
        self.machines.iter().filter(|(_, it)| predicate(it)).map(|(node, _)| *node).collect()
    }

    fn daemons_beside(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.nodes(|it| {
            it.guard.is_some() && it.daemon_from_ms <= self.now_ms && it.side == self.machines[&node].side
        })
    }

    fn serving(&self) -> BTreeSet<NodeId> {
        let holds = |guard: &Holder| {
            matches!(guard.status(&mail_scope(), self.now_ms * NS_PER_MS), LeaseStatus::Held { .. })
        };
        self.nodes(|it| it.guard.as_ref().is_some_and(holds))
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.committed.last().unwrap().voters.iter().flatten().copied().collect()
    }

    fn toggle_power(&mut self, node: NodeId) {
        let now_ms = self.now_ms;
        let mutant = self.mutant;
        let machine = self.at(node);
        machine.disk.log.truncate(machine.unflushed_from.take().unwrap_or(usize::MAX));
        machine.claimant.restart(now_ms, mutant);
        machine.guard = machine.guard.is_none().then(|| Holder::new(node, timing(), now_ms * NS_PER_MS));
        machine.lead = None;
        machine.followed_ms = now_ms;
    }

    /// A planned restart, which takes longer than three leases.
    fn restart_daemon(&mut self, node: NodeId) -> Verdict {
        let extends = self.voters() == [node].into() && self.mutant != Some(Mutant::ExtendsNothing);
        if extends && let Machine { disk, lead: Some(lead), .. } = self.at(node) {
            let command = lead.ledger.begin_extension(&disk.last().state);
            disk.append(|entry| drop(done(&mut entry.state, command)));
            self.run(2 * STEP_MS)?;
        }

        let back_ms = self.now_ms + 3_000;
        let machine = self.at(node);
        machine.lead = None;
        machine.daemon_from_ms = back_ms;
        machine.followed_ms = back_ms;
        Ok(())
    }

    fn stand_for_election(&mut self, node: NodeId, mut reached: BTreeSet<NodeId>) {
        let now_ms = self.now_ms;
        let own = &self.machines[&node].disk;
        let length = |disk: &Disk| (disk.last().term, disk.log.len());
        reached.retain(|other| {
            let other = &self.machines[other];
            other.followed_ms + timing().election_max_ms <= now_ms && length(&other.disk) <= length(own)
        });

        let votes = reached.iter().copied().chain(self.stand_in_of(node)).collect();
        // A voter whose removal is not committed may have the only log that can be elected.
        let is_voter = own.last().voters.iter().any(|it| it.contains(&node))
            || (own.log.len() > self.committed.len() && self.voters().contains(&node));
        if !reached.contains(&node) || !own.has_quorum(&votes) || !is_voter {
            return;
        }

        let term = reached.iter().map(|it| self.machines[it].disk.term).max().unwrap() + 1;
        for other in reached {
            let other = self.at(other);
            other.disk.term = term;
            other.lead = None;
            other.followed_ms = now_ms;
        }

        let ledger = GrantedLeases::begin(timing(), now_ms * NS_PER_MS, TermStart::Handed);
        let machine = self.at(node);
        machine.disk.append(|_| {});
        machine.lead = Some(Lead {
            since_ms: now_ms,
            ledger,
            answered_ms: BTreeMap::new(),
            probation: Probation::default(),
        });
    }

    /// Replicates, commits, grants and plans. Returns whether the node still leads.
    fn lead(
        &mut self,
        node: NodeId,
        lead: &mut Lead,
        reached: &BTreeSet<NodeId>,
    ) -> Result<bool, &'static str> {
        let now_ms = self.now_ms;
        let disk = self.machines[&node].disk.clone();
        if reached.iter().any(|other| self.machines[other].disk.term > disk.term) {
            return Ok(false);
        }

        let has_quorum = disk.has_quorum(&self.confirming(node, reached));
        self.meet(&disk.last().state, reached);
        for &other in reached {
            lead.answered_ms.insert(other, now_ms);
            if other != node {
                self.at(other).unflushed_from = None;
            }
            let other = self.at(other);
            other.disk = disk.clone();
            other.lead = None;
            other.followed_ms = now_ms;
        }

        let last = disk.last();
        if has_quorum {
            let kept = disk.log.get(self.committed.len() - 1);
            if !kept.is_some_and(|it| Rc::ptr_eq(it, self.committed.last().unwrap())) {
                return Err("a committed entry is lost");
            }
            self.committed = disk.log;
            self.grant(node, lead, &last.state);
        }

        if has_quorum || self.mutant == Some(Mutant::ShrinksWithoutOldMajority) {
            if !last.voters.iter().any(|it| it.contains(&node)) {
                return Ok(false);
            }
            self.plan(node, lead, reached, &last);
        }
        Ok(true)
    }

    /// The members, and the stand-in, that confirm all of a leader's log.
    fn confirming(&self, leader: NodeId, reached: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let machine = &self.machines[&leader];
        let has_flushed = machine.unflushed_from.is_none_or(|index| index >= machine.disk.log.len());
        let mut confirming = reached.clone();
        if !has_flushed {
            confirming.remove(&leader);
        }
        if has_flushed || self.mutant == Some(Mutant::StandInConfirmsUnflushed) {
            confirming.extend(self.stand_in_of(leader));
        }
        confirming
    }

    fn grant(&mut self, node: NodeId, lead: &mut Lead, state: &State) {
        let now_ns = self.now_ms * NS_PER_MS;
        let side = self.machines[&node].side;
        let is_new = self.now_ms < lead.since_ms + 2_000;
        if !(is_new && self.mutant == Some(Mutant::IgnoresExtension)) {
            lead.ledger.observe(state, now_ns);
        }

        for guard in
            self.machines.values_mut().filter(|it| it.side == side).filter_map(|it| it.guard.as_mut())
        {
            let grant = lead.ledger.grant(state, &guard.request(now_ns), now_ns, 0);
            let actions = guard.handle_grant(now_ns, now_ns, &grant);
            obey(guard, actions);
        }
    }

    fn plan(&mut self, node: NodeId, lead: &mut Lead, reached: &BTreeSet<NodeId>, last: &Entry) {
        let now_ms = self.now_ms;
        let state = &last.state;
        let mutant = self.mutant;

        let radiators = reached.iter().copied().filter(|it| state.members[it].role == Role::Radiator);
        let report = |it: NodeId| Report {
            tie: self.machines[&it].claimant.report.clone(),
            ..healthy_report(state, it)
        };
        let mut observed = Observed {
            leader: node,
            reports: radiators.clone().map(|it| (it, report(it))).collect(),
            silent_ms: lead.answered_ms.iter().map(|(it, at)| (*it, now_ms - at)).collect(),
            voters: last.voters[0].clone(),
            has_won_round: self.stand_in_of(node).is_some_and(|it| last.voters[0].contains(&it)),
            leading_ms: now_ms - lead.since_ms,
            ..Observed::default()
        };
        observed.on_probation = lead.probation.observe(state, &observed);

        let wanted = voters(state, &observed, &timing());
        let disk = &mut self.at(node).disk;
        assert_ne!(wanted.len(), 2);
        if let [_, new] = &last.voters[..] {
            disk.append(|entry| entry.voters = vec![new.clone()]);
        } else if wanted != observed.voters
            && wanted.difference(&observed.voters).all(|it| reached.contains(it) || round_of(*it).is_some())
        {
            let is_about_round = wanted.union(&observed.voters).any(|it| round_of(*it).is_some());
            assert!(!is_about_round || wanted.len() == 1 || observed.voters.len() == 1, "{wanted:?}");
            match mutant {
                Some(Mutant::ShrinksWithoutOldMajority) => disk.append(|entry| entry.voters = vec![wanted]),
                Some(Mutant::KeepsThreeVoters) if wanted.len() < observed.voters.len().min(3) => {}
                _ => disk.append(|entry| entry.voters.push(wanted)),
            }
        } else if let Some(command) = tie_command(state, &observed, now_ms) {
            disk.append(|entry| drop(done(&mut entry.state, command)));
        }

        if let Some(command) = lead.ledger.end_extension(now_ms * NS_PER_MS) {
            disk.append(|entry| drop(done(&mut entry.state, command)));
        }
        if let Some(to) = radiators.max()
            && lead.ledger.stop_granting(mail_scope(), state.services["mail"].epoch, now_ms * NS_PER_MS)
        {
            self.activate(node, to);
        }
    }

    fn activate(&mut self, leader: NodeId, to: NodeId) {
        self.at(leader).disk.append(|entry| {
            let service = entry.state.services.get_mut("mail").unwrap();
            service.epoch += 1;
            service.active = Some(to);
            for volume in entry.state.volumes.values_mut() {
                volume.epoch += 1;
                volume.active = Some(to);
            }
        });
    }

    fn step(&mut self) -> Verdict {
        self.now_ms += STEP_MS;
        for node in self.nodes(|it| it.guard.is_some()) {
            let now_ns = self.now_ms * NS_PER_MS;
            let reached = self.daemons_beside(node);
            let guard = self.at(node).guard.as_mut().unwrap();
            let actions = guard.tick(now_ns, 0);
            obey(guard, actions);

            if !reached.contains(&node) {
                continue;
            }
            guard.record_daemon_response(now_ns);
            match self.at(node).lead.take() {
                Some(mut lead) => self.at(node).lead = self.lead(node, &mut lead, &reached)?.then_some(lead),
                None => self.stand_for_election(node, reached),
            }
            self.maintain_round(node);
        }

        if self.serving().len() > 1 { Err("two radiators have the lease") } else { Ok(()) }
    }

    fn run(&mut self, ms: u64) -> Verdict {
        (0..ms / STEP_MS).try_for_each(|_| self.step())
    }

    fn run_serving(&mut self, ms: u64, active: NodeId) -> Verdict {
        (0..ms / STEP_MS).try_for_each(|_| {
            self.step()?;
            if self.serving().contains(&active) { Ok(()) } else { Err("the service was interrupted") }
        })
    }

    fn heal(&mut self) -> Verdict {
        self.machines.values_mut().for_each(|it| it.side = false);
        self.nodes(|it| it.guard.is_none()).into_iter().for_each(|node| self.toggle_power(node));
        self.run(APART_MS)?;
        let is_whole = self.serving().len() == 1 && self.voters().len() + 1 >= self.machines.len();
        if is_whole { Ok(()) } else { Err("the home did not heal") }
    }
}

fn obey(guard: &mut Holder, actions: Vec<HolderAction>) {
    for action in actions {
        if let HolderAction::Fence { right, epoch, .. } = action {
            guard.record_fenced(&right, epoch);
        }
    }
}

/// Simulates one change at a time, far apart. Returns the numbers of voters that the home had.
fn calm_year(seed: u64, mutant: Option<Mutant>) -> Result<BTreeSet<usize>, &'static str> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut counts = BTreeSet::new();
    let mut world = World::new(HOMES[seed as usize % HOMES.len()], mutant);
    for _ in 0..16 {
        let active = *world.serving().first().ok_or("the service does not run")?;
        let node = rng.random_range(1..=world.machines.len() as NodeId);
        counts.insert(world.voters().len());
        if node != active {
            world.toggle_power(node);
            world.run_serving(APART_MS, active)?;
        } else if world.voters().len() > 1 {
            world.toggle_power(node);
            world.run(APART_MS)?;
        } else {
            world.restart_daemon(node)?;
            world.run_serving(APART_MS, active)?;
        }
    }

    world.heal()?;
    Ok(counts)
}

/// Simulates power cuts, partitions, flapping links and restarts at any time.
fn stormy_year(seed: u64, mutant: Option<Mutant>) -> Verdict {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut world = World::new(HOMES[seed as usize % HOMES.len()], mutant);
    let old_disk = world.at(1).disk.clone();

    for _ in 0..60 {
        let node = rng.random_range(1..=world.machines.len() as NodeId);
        match rng.random_range(0..12) {
            0..3 => world.toggle_power(node),
            3..6 => world.at(node).side ^= true,
            6..8 => {
                for _ in 0..6 {
                    world.at(node).side ^= true;
                    world.run(rng.random_range(100..1_500))?;
                }
            }
            8..11 => world.restart_daemon(*world.voters().first().unwrap())?,
            _ => {
                world.heal()?;
                // The only voter would refuse to lead, and ask for a person.
                if world.at(node).lead.is_none() {
                    world.at(node).disk = old_disk.clone();
                }
            }
        }
        world.run([100, 200, 1_000, 5_100, 5_300][rng.random_range(0..5)])?;
    }

    world.heal()
}

#[test]
fn a_service_runs_while_its_radiator_is_up_and_losses_are_far_apart() {
    let year = |seed| calm_year(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    assert_eq!((0..35).flat_map(year).collect::<BTreeSet<_>>(), [1, 3, 5].into());
}

#[test]
fn no_fault_gives_two_leases_or_loses_a_committed_entry() {
    (0..70).for_each(|seed| assert_eq!(stormy_year(seed, None), Ok(()), "seed {seed}"));
}

#[test]
fn the_years_detect_a_wrong_change_of_voters_and_a_missing_extension() {
    for mutant in [Mutant::KeepsThreeVoters, Mutant::ExtendsNothing] {
        assert!(
            (0..35).any(|seed| calm_year(seed, Some(mutant)) == Err("the service was interrupted")),
            "{mutant:?}"
        );
    }

    let mutant = Some(Mutant::ShrinksWithoutOldMajority);
    assert!((0..70).any(|seed| stormy_year(seed, mutant) == Err("a committed entry is lost")));
}

#[test]
fn a_leader_waits_out_the_long_lease_of_a_radiator_that_it_cannot_reach() {
    let cut_off = |mutant| {
        let mut world = World::new((3, false), mutant);
        world.toggle_power(3);
        world.run(APART_MS)?;
        world.restart_daemon(1)?;

        // The radiator's guard hangs with the long lease, which the other processes there still read.
        let long = world.at(1).guard.clone().unwrap();
        for _ in 0..2 * APART_MS / STEP_MS {
            let mut hung = Holder::new(9, timing(), 0);
            if let LeaseStatus::Held { epoch, until_ns } = long.status(&mail_scope(), 0) {
                hung.resume(mail_scope(), epoch, until_ns);
            }
            world.at(1).guard = Some(hung);
            world.step()?;
        }
        Ok(world.serving())
    };

    assert_eq!(cut_off(None), Ok([2].into()));
    assert_eq!(cut_off(Some(Mutant::IgnoresExtension)), Err("two radiators have the lease"));
}

/// The manual states this limit.
#[test]
fn a_disk_from_before_a_change_of_voters_revives_the_old_majority_while_the_only_voter_is_away() {
    let mut world = World::new((3, false), None);
    let old_disk = world.at(2).disk.clone();
    world.toggle_power(3);
    world.run(APART_MS).unwrap();

    world.toggle_power(1);
    world.toggle_power(3);
    assert_eq!((world.run(APART_MS), world.serving().len()), (Ok(()), 0));

    world.at(2).disk = old_disk;
    assert_eq!(world.run(APART_MS), Err("a committed entry is lost"));
}

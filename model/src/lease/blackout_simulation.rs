//! A home of three loses its switch, and the links return one by one: the real holders, grants and grace, over a model
//! of Raft in which a round is one step.

use super::tests::{home, right};
use super::{
    Blackouts, Connectivity, GrantedLeases, Holder, HolderAction, MS, TermStart, grace_after_blackout_ms,
};
use crate::name::NodeId;
use crate::state::State;
use crate::telemetry::{LeaseState, Observed};
use crate::testing::mail;
use crate::timing::Timing;
use std::collections::BTreeMap;

const STEP_MS: u64 = 50;
const CUT_AT_MS: u64 = 3_000;
const FIRST_LEADER: NodeId = 1;
const ORDERS: [[NodeId; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

/// A guard's request gets through so much later than its daemon's responses to the leader.
const GUARD_LAG_MS: u64 = 1_500;

#[derive(Debug, Clone, Copy)]
struct Cut {
    active: NodeId,
    /// The order in which the links return.
    order: [NodeId; 3],
    /// The time until the second link returns, and with it a majority.
    length_ms: u64,
    /// The time from then until the last link returns.
    last_link_ms: u64,
    /// Whether that majority elects a new leader although the old one is in it.
    has_election: bool,
}

impl Cut {
    fn majority_ms(&self) -> u64 {
        CUT_AT_MS + self.length_ms
    }

    /// Whether the node's link has been up for that long.
    fn has_link(&self, node: NodeId, now_ms: u64, for_ms: u64) -> bool {
        let back_ms = match self.order.iter().position(|it| *it == node) {
            Some(0) => self.majority_ms() - 1_000,
            Some(1) => self.majority_ms(),
            _ => self.majority_ms() + self.last_link_ms,
        };
        now_ms < CUT_AT_MS || now_ms >= back_ms + for_ms
    }
}

struct Machine {
    holder: Holder,
    blackouts: Blackouts,
    /// The deadline on the machine's lease page.
    serves_until_ns: u64,
    was_fenced: bool,
}

impl Machine {
    fn execute(&mut self, actions: Vec<HolderAction>) {
        for action in actions {
            match action {
                HolderAction::Serve { until_ns, .. } => self.serves_until_ns = until_ns,
                HolderAction::Pause { .. } => {}
                HolderAction::Fence { right, epoch, .. } => {
                    self.serves_until_ns = 0;
                    self.was_fenced = true;
                    self.holder.record_fenced(&right, epoch);
                }
            }
        }
    }
}

struct BlackoutWorld {
    cut: Cut,
    now_ms: u64,
    machines: BTreeMap<NodeId, Machine>,
    state: State,
    leader: NodeId,
    since_ns: u64,
    ledger: GrantedLeases,
    heard_ms: BTreeMap<NodeId, u64>,
    /// The next active, by a command that is in the leader's log and not committed.
    proposed: Option<NodeId>,
}

impl BlackoutWorld {
    fn new(cut: Cut) -> Self {
        let timing = Timing::default();
        let machine = |node| Machine {
            holder: Holder::new(node, timing, 0),
            blackouts: Blackouts::new(timing),
            serves_until_ns: 0,
            was_fenced: false,
        };

        let mut world = Self {
            cut,
            now_ms: 0,
            machines: (1..=3).map(|node| (node, machine(node))).collect(),
            state: home(1, Some(cut.active)),
            leader: FIRST_LEADER,
            since_ns: 0,
            ledger: GrantedLeases::begin(timing, 0, TermStart::Elected),
            heard_ms: BTreeMap::new(),
            proposed: None,
        };
        world.elect(FIRST_LEADER, 2);
        world
    }

    fn machine_mut(&mut self, node: NodeId) -> &mut Machine {
        self.machines.get_mut(&node).unwrap()
    }

    fn elect(&mut self, leader: NodeId, voter: NodeId) {
        let now_ns = self.now_ms * MS;
        if voter != self.leader {
            self.proposed = None;
        }

        self.leader = leader;
        self.since_ns = now_ns;
        self.heard_ms.clear();
        self.ledger = GrantedLeases::begin(Timing::default(), now_ns, TermStart::Elected);
        self.ledger.earlier_leaders_silent_since(CUT_AT_MS * MS);

        let outages = self.machines[&voter].blackouts.recent_outages(now_ns);
        let blackouts = &mut self.machine_mut(leader).blackouts;
        blackouts.record_leading(now_ns, now_ns, false);
        blackouts.inherit(now_ns, [outages]);
    }

    /// Sends heartbeats; with a majority also commits and grants.
    fn replicate(&mut self) {
        let cut = self.cut;
        let leader = self.leader;
        let since_ns = self.since_ns;
        let now_ms = self.now_ms;
        let now_ns = now_ms * MS;
        let is_reached = |node: NodeId, for_ms| {
            node == leader || (cut.has_link(leader, now_ms, for_ms) && cut.has_link(node, now_ms, for_ms))
        };

        let reached: Vec<NodeId> = (1..=3).filter(|node| is_reached(*node, 0)).collect();
        for &node in &reached {
            self.heard_ms.insert(node, now_ms);
            if node != leader {
                self.machine_mut(node).blackouts.record_following(now_ns);
            }
        }
        if reached.len() < 2 {
            return;
        }

        self.machine_mut(leader).blackouts.record_leading(since_ns, now_ns, false);
        if let Some(to) = self.proposed.take() {
            self.state = home(self.epoch() + 1, Some(to));
        }

        for (_, machine) in self.machines.iter_mut().filter(|(node, _)| is_reached(**node, GUARD_LAG_MS)) {
            let grant = self.ledger.grant(&self.state, &machine.holder.request(now_ns), now_ns, 0);
            let actions = machine.holder.handle_grant(now_ns, now_ns, &grant);
            machine.execute(actions);
        }
    }

    fn plan(&mut self) {
        let now_ns = self.now_ms * MS;
        let connectivity = self.machines[&self.leader].blackouts.connectivity(self.since_ns, false, now_ns);
        let observed = Observed {
            silent_ms: self.heard_ms.iter().map(|(node, at_ms)| (*node, self.now_ms - at_ms)).collect(),
            is_in_grace: connectivity == Connectivity::Grace,
            ..Observed::default()
        };
        self.ledger.observe_members(&observed, now_ns);

        let epoch = self.epoch();
        if connectivity.may_plan()
            && self.ledger.lease_of(&self.state, &mail(), now_ns) == LeaseState::Ended
            && self.ledger.stop_granting(right(), epoch, now_ns)
        {
            self.proposed = Some(self.leader);
        }
    }

    fn epoch(&self) -> u64 {
        self.state.services["mail"].epoch
    }

    fn serving(&self) -> Vec<NodeId> {
        (1..=3).filter(|node| self.machines[node].serves_until_ns > self.now_ms * MS).collect()
    }

    fn step(&mut self) {
        // Nothing new happens in the middle of a long cut.
        let is_uneventful = (CUT_AT_MS + 5_000..self.cut.majority_ms() - 3_000).contains(&self.now_ms);
        self.now_ms += if is_uneventful { 1_000 } else { STEP_MS };

        let [first, second, last] = self.cut.order;
        if self.now_ms == self.cut.majority_ms() && (self.cut.has_election || last == FIRST_LEADER) {
            if first == FIRST_LEADER { self.elect(second, first) } else { self.elect(first, second) }
        }

        for machine in self.machines.values_mut() {
            machine.holder.record_daemon_response(self.now_ms * MS);
            let actions = machine.holder.tick(self.now_ms * MS, 0);
            machine.execute(actions);
        }

        self.replicate();
        self.plan();

        let active = self.state.active_radiator(&mail());
        let serving = self.serving();
        assert!(serving.iter().all(|node| Some(*node) == active), "{serving:?} serve in {:?}", self.cut);
    }
}

/// Simulates the cut, and returns the home a few seconds after the last link has returned.
fn run_through(cut: Cut) -> BlackoutWorld {
    let mut world = BlackoutWorld::new(cut);
    while world.now_ms < cut.majority_ms() + cut.last_link_ms + 4_000 {
        world.step();
    }
    world
}

/// Every cut, with the time of the last link computed from the grace.
fn cuts(last_link_ms: fn(u64) -> u64) -> Vec<Cut> {
    let mut cuts = Vec::new();
    for length_ms in [3_000, 12_000, 600_000] {
        let last_link_ms = last_link_ms(grace_after_blackout_ms(length_ms));
        for order in ORDERS {
            for active in 1..=3 {
                let cut = |has_election| Cut { active, order, length_ms, last_link_ms, has_election };
                cuts.extend([false, true].map(cut));
            }
        }
    }
    cuts
}

#[test]
fn the_epoch_stays_if_the_active_returns_within_the_grace() {
    for cut in cuts(|_| 0).into_iter().chain(cuts(|grace_ms| grace_ms - 500)) {
        let world = run_through(cut);
        assert_eq!((world.epoch(), world.serving()), (1, vec![cut.active]), "{cut:?}");
        assert!(!world.machines[&cut.active].was_fenced, "{cut:?}");
    }
}

#[test]
fn an_active_that_returns_after_the_grace_is_replaced_and_fenced() {
    for cut in cuts(|grace_ms| grace_ms + 500).into_iter().filter(|cut| cut.order[2] == cut.active) {
        let world = run_through(cut);
        assert_eq!((world.epoch(), world.serving()), (2, vec![world.leader]), "{cut:?}");
        assert!(world.machines[&cut.active].was_fenced, "{cut:?}");
    }
}

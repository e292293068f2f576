//! The small home for the exhaustive search: two or three radiators, a few requests, and a budget of faults. Every
//! order of events is one path through [`SmallHome::actions`].

mod home;
mod machines;
mod network;
pub(crate) mod search;

use crate::Chance;
use crate::simulator::client::Client;
use crate::simulator::disk::{BLOCK, Disk, Job, blocks};
use crate::simulator::raft::Raft;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use thermidor_model::command::{ActivationReason, Command, Outcome};
use thermidor_model::state::Volume;
use thermidor_model::testing::{box_volume, mail};
use thermidor_model::{NodeId, ReplicaId};
use thermidor_replication::{
    DeviceOp, Frame, Image, ImageHeader, Limits, LocalEffect, LocalEvent, OpKind, Primary, PrimaryEffect,
    PrimaryEvent, ProposalResult, ResyncMode, Rules, Secondary, SecondaryEffect, SecondaryEvent,
};

/// After two waits a replica counts as unreachable.
const WAIT_MS: u64 = 50;

const LIMITS: Limits = Limits {
    replica_timeout_ms: 2 * WAIT_MS,
    flush_timeout_ms: 100_000,
    doubt_ms: 0,
    lease_ms: 0,
    pause_max_ms: 0,
    propose_retry_delay_ms: 30,
    ring_bytes: 10 * BLOCK,
    window_bytes: 16 * BLOCK,
    marked_max: 3,
    marked_more_max: 0,
    marked_ahead_max: 0,
    noted_max: 0,
    copies_max: 2,
    resync_percent: 50,
    hashes_max: 8,
    compared_ahead_max: 8,
    checkpoint_extents: 1,
    checkpoint_steps_max: 2,
};

/// How often each fault may still happen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    /// A radiator loses power; any subset of its page cache and its running disk operations survives.
    pub crashes: u8,
    /// A connection ends, with everything on it.
    pub cuts: u8,
    /// The leader makes a member active: the same one again, or another.
    pub epochs: u8,
    /// Half a replica timeout passes.
    pub waits: u8,
    /// Raft's answer is lost; the command may still be applied, at any time or never.
    pub losses: u8,
    /// The leader removes a replica.
    pub removals: u8,
    /// Connections made after the first ones.
    pub connects: u8,
}

/// One possible event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Deliver { session: u64, way: usize },
    Disk { node: NodeId, token: u64 },
    Ask,
    Connect { from: NodeId, to: NodeId },
    View { node: NodeId },
    ProposalResult { flight: usize },
    LoseAnswer { flight: usize },
    ApplyLate { flight: usize },
    Wait,
    Cut { session: u64 },
    Crash { node: NodeId, outcome: u64 },
    Activate { node: NodeId },
    Remove { node: NodeId },
}

#[derive(Debug, Clone, Hash)]
#[expect(
    clippy::large_enum_variant,
    reason = "cloned millions of times, and boxes would be allocated each time"
)]
enum Machine {
    Follower(Secondary),
    Active(Primary),
}

#[derive(Debug, Clone, Hash)]
struct Node {
    disk: Disk,
    machine: Machine,
    fenced: bool,
    attached: bool,
    handles: u64,
    tokens: u64,
    /// The payloads, by handle on a secondary. A primary keeps them in `requests` first, and here once numbered.
    payloads: BTreeMap<u64, Vec<u64>>,
    requests: BTreeMap<u64, Vec<u64>>,
    /// The set version that its primary knows.
    view: u64,
}

type Packet = Option<(Frame, Vec<u64>)>;

/// A connection. The primary's end is 0 and the replica's is 1; pipe 0 leads to the replica.
#[derive(Debug, Clone, Hash)]
struct Session {
    number: u64,
    ends: [NodeId; 2],
    open: [bool; 2],
    pipes: [VecDeque<Packet>; 2],
}

/// A command that is not applied yet.
#[derive(Debug, Clone)]
struct Flight {
    node: NodeId,
    epoch: u64,
    command: Command,
    /// Nobody waits for its answer any longer.
    silent: bool,
}

#[derive(Debug, Clone)]
pub struct SmallHome {
    nodes: BTreeMap<NodeId, Rc<Node>>,
    sessions: BTreeMap<u64, Rc<Session>>,
    sessions_made: u64,
    raft: Rc<Raft>,
    flights: Vec<Flight>,
    client: Rc<Client>,
    script: Rc<Vec<DeviceOp>>,
    requests_made: usize,
    now_ms: u64,
    lease_until_ms: u64,
    budget: Budget,
    rules: Rules,
    broken: Option<String>,
}

impl Hash for SmallHome {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.nodes, &self.sessions, self.sessions_made, &self.client, self.requests_made).hash(state);
        (self.now_ms, self.lease_until_ms, self.budget, self.raft.volume()).hash(state);
        for flight in &self.flights {
            (flight.node, flight.epoch, flight.silent).hash(state);
            match &flight.command {
                Command::DropFromSet { set_was, node, .. } => (0, set_was, node).hash(state),
                Command::JoinSet { set_was, node, .. } => (1, set_was, node).hash(state),
                other => panic!("{other:?} is no command of an active"),
            }
        }
    }
}

/// Opens the image for a new process. Disks keep their content here, so no image counts as possibly old.
fn opened(disk: &Disk) -> Image {
    Image { opened_ms: None, ..disk.image(0) }
}

/// Selects one outcome of a crash: each digit of a number decides one choice.
struct Outcomes {
    remaining: u64,
    all: u64,
}

impl Outcomes {
    fn digit(&mut self, of: u64) -> u64 {
        let digit = self.remaining % of;
        self.remaining /= of;
        self.all *= of;
        digit
    }
}

impl Chance for Outcomes {
    fn permille(&mut self, _: u64) -> bool {
        self.digit(2) == 1
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        if of.is_empty() { None } else { Some(of[self.digit(of.len() as u64) as usize]) }
    }
}

impl SmallHome {
    /// A home of `replicas` replicas, the first `in_sync` of which are in sync; the others are blank.
    pub fn new(replicas: u64, in_sync: u64, script: &[DeviceOp], budget: Budget, rules: Rules) -> Self {
        let size_bytes = 2 * 4 * BLOCK;
        let raft = Raft::new(replicas, in_sync, size_bytes);
        let mut small = Self {
            nodes: BTreeMap::new(),
            sessions: BTreeMap::new(),
            sessions_made: 0,
            raft: Rc::new(raft),
            flights: Vec::new(),
            client: Rc::new(Client::new((size_bytes / BLOCK) as usize)),
            script: Rc::new(script.to_vec()),
            requests_made: script.len(),
            now_ms: 0,
            lease_until_ms: 0,
            budget: Budget { connects: 100, ..Budget::default() },
            rules,
            broken: None,
        };

        for id in 1..=replicas {
            small.add_node(id);
        }
        small.activate(1);
        small.heal().expect("the beginning");

        // The other replicas are added only now, so that they start blank.
        for id in in_sync + 1..=replicas {
            Rc::make_mut(&mut small.raft).add_replica(id);
            small.nodes.remove(&id);
            small.add_node(id);
        }
        small.view(1);

        small.requests_made = 0;
        small.budget = budget;
        small.lease_until_ms = small.now_ms + 1_000_000;
        small
    }

    fn add_node(&mut self, id: NodeId) {
        let volume = self.raft.volume();
        let replica = volume.replicas.get(&id).copied().unwrap_or(ReplicaId(0));
        let disk = Disk::new(ImageHeader::new(box_volume(), replica, volume.size_bytes));
        let node = Node {
            machine: Machine::Follower(Secondary::with_rules(opened(&disk), LIMITS, self.rules)),
            disk,
            fenced: false,
            attached: false,
            handles: 0,
            tokens: 0,
            payloads: BTreeMap::new(),
            requests: BTreeMap::new(),
            view: 0,
        };
        self.nodes.insert(id, Rc::new(node));
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        Rc::make_mut(self.nodes.get_mut(&id).expect("a node"))
    }

    fn session(&mut self, number: u64) -> &mut Session {
        Rc::make_mut(self.sessions.get_mut(&number).expect("a session"))
    }

    pub fn broken(&self) -> Option<&String> {
        self.broken.as_ref()
    }

    pub fn volume(&self) -> &Volume {
        self.raft.volume()
    }

    pub fn disk(&self, id: NodeId) -> &Disk {
        &self.nodes[&id].disk
    }

    pub fn epoch_of_service(&self) -> u64 {
        self.raft.state.services[&mail()].epoch
    }

    /// Where the device is attached.
    pub fn attached(&self) -> Option<NodeId> {
        self.client.at.map(|(id, _)| id)
    }

    /// How a primary resyncs a replica.
    pub fn grade(&self, active: NodeId, replica: NodeId) -> Option<ResyncMode> {
        match &self.nodes[&active].machine {
            Machine::Active(active) => active.progress().get(&replica)?.grade,
            Machine::Follower(_) => None,
        }
    }

    pub fn flushes(&self) -> u64 {
        self.client.flushes
    }

    // ---- driven by hand

    pub fn allow(&mut self, budget: Budget) {
        self.budget = budget;
    }

    /// Does everything that needs no request, no fault and no time.
    pub fn settle(&mut self) {
        let is_automatic = |action: &Action| {
            matches!(
                action,
                Action::Deliver { .. }
                    | Action::Disk { .. }
                    | Action::View { .. }
                    | Action::ProposalResult { .. }
            )
        };
        while let Some(action) = self.actions().into_iter().find(is_automatic) {
            self.act(action);
        }
        assert_eq!(self.broken, None);
    }

    /// The connection to a replica breaks and is not replaced; two waits later the replica is dropped.
    pub fn lose(&mut self, id: NodeId) {
        let session = self.sessions.iter().find(|(_, s)| s.ends[1] == id).map(|(number, _)| *number);
        self.allow(Budget { cuts: 1, waits: 3, ..Budget::default() });
        if let Some(session) = session {
            self.act(Action::Cut { session });
        }

        for _ in 0..3 {
            self.settle();
            self.act(Action::Wait);
        }
        self.settle();
    }

    /// Simulates a power failure after which exactly the blocks in `kept` have their last write.
    pub fn crash_keeping(&mut self, id: NodeId, kept: &[usize]) {
        let count = (self.raft.volume().size_bytes / BLOCK) as usize;
        let last: Vec<u64> = (0..count).map(|block| self.disk(id).read(block)).collect();
        let outcome = (0..self.outcomes(id)).find(|outcome| {
            let mut disk = self.disk(id).clone();
            disk.crash(true, &mut Outcomes { remaining: *outcome, all: 1 });
            (0..count).all(|block| {
                let first = self.disk(id).could_be(block).last() == Some(last[block]);
                first || (disk.read(block) == last[block]) == kept.contains(&block)
            })
        });
        self.crash(id, outcome.expect("an outcome"));
    }

    /// Gives the radiator a blank disk with the identity `replica`.
    pub fn exchange_disk(&mut self, id: NodeId, replica: ReplicaId) {
        let size_bytes = self.raft.volume().size_bytes;
        let rules = self.rules;
        let node = self.node(id);
        node.disk = Disk::new(ImageHeader::new(box_volume(), replica, size_bytes));
        node.machine = Machine::Follower(Secondary::with_rules(opened(&node.disk), LIMITS, rules));
        self.hang_up_all(id);
    }

    /// Creates a replica on a blank disk, as the leader would.
    pub fn make_replica(&mut self, id: NodeId) {
        Rc::make_mut(&mut self.raft).add_replica(id);
        let replica = self.raft.volume().replicas[&id];
        self.exchange_disk(id, replica);
    }

    pub fn remove_replica(&mut self, id: NodeId) {
        Rc::make_mut(&mut self.raft).remove_replica(id);
    }

    /// Makes the primary's disk fail.
    pub fn fail_disk(&mut self, id: NodeId) {
        self.handle_primary(id, PrimaryEvent::Local(LocalEvent::Failed { error: "EIO".into() }));
    }

    /// Accepts this disk's content as all there is, as a person would.
    pub fn accept_loss(&mut self, id: NodeId) {
        let count = (self.raft.volume().size_bytes / BLOCK) as usize;
        let held = (0..count).map(|block| self.disk(id).read(block)).collect();
        Rc::make_mut(&mut self.client).believe(held);
    }

    fn violate(&mut self, text: String) {
        self.broken.get_or_insert(text);
    }

    // ---- possible events

    /// Whether only new requests, faults and time could change anything.
    pub fn is_quiet(&self) -> bool {
        self.sessions.values().all(|s| s.pipes.iter().all(VecDeque::is_empty))
            && self.nodes.values().all(|n| n.disk.jobs().next().is_none())
            && self.flights.iter().all(|f| f.silent)
            && !self.nodes.keys().any(|id| self.has_stale_view(*id))
    }

    /// All possible next events.
    pub fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (number, session) in &self.sessions {
            let ways = (0..2).filter(|way| !session.pipes[*way].is_empty());
            actions.extend(ways.map(|way| Action::Deliver { session: *number, way }));
            if self.budget.cuts > 0 && session.open == [true, true] {
                actions.push(Action::Cut { session: *number });
            }
        }

        for (id, node) in &self.nodes {
            actions.extend(node.disk.jobs().map(|token| Action::Disk { node: *id, token }));
            if self.has_stale_view(*id) {
                actions.push(Action::View { node: *id });
            }
            if self.budget.crashes > 0 {
                actions.extend((0..self.outcomes(*id)).map(|outcome| Action::Crash { node: *id, outcome }));
            }
        }

        if self.budget.connects > 0 {
            actions
                .extend(self.missing_sessions().into_iter().map(|(from, to)| Action::Connect { from, to }));
        }

        for (at, flight) in self.flights.iter().enumerate() {
            if flight.silent {
                actions.push(Action::ApplyLate { flight: at });
            } else {
                actions.push(Action::ProposalResult { flight: at });
                if self.budget.losses > 0 {
                    actions.push(Action::LoseAnswer { flight: at });
                }
            }
        }

        if self.can_request() {
            actions.push(Action::Ask);
        }
        if self.budget.waits > 0 {
            actions.push(Action::Wait);
        }

        let volume = self.raft.volume();
        if self.budget.epochs > 0 {
            actions.extend(volume.in_sync.iter().map(|node| Action::Activate { node: *node }));
        }
        if self.budget.removals > 0 && volume.replicas.len() > 2 {
            let others = volume.replicas.keys().filter(|node| volume.active != Some(**node));
            actions.extend(others.map(|node| Action::Remove { node: *node }));
        }
        actions
    }

    pub fn act(&mut self, action: Action) {
        match action {
            Action::Deliver { session, way } => self.deliver(session, way),
            Action::Disk { node, token } => self.disk_done(node, token),
            Action::Ask => self.make_next_request(),
            Action::Connect { from, to } => {
                self.budget.connects -= 1;
                self.connect(from, to);
            }
            Action::View { node } => self.view(node),
            Action::ProposalResult { flight } => self.answer(flight),
            Action::LoseAnswer { flight } => {
                self.budget.losses -= 1;
                self.flights[flight].silent = true;
                let node = self.flights[flight].node;
                let epoch = self.flights[flight].epoch;
                self.deliver_answer(node, epoch, ProposalResult::Unknown);
            }
            Action::ApplyLate { flight } => {
                let command = self.flights.remove(flight).command;
                self.apply(command);
            }
            Action::Wait => {
                self.budget.waits -= 1;
                self.wait();
            }
            Action::Cut { session } => {
                self.budget.cuts -= 1;
                for pipe in &mut self.session(session).pipes {
                    pipe.clear();
                    pipe.push_back(None);
                }
            }
            Action::Crash { node, outcome } => {
                self.budget.crashes -= 1;
                self.crash(node, outcome);
            }
            Action::Activate { node } => {
                self.budget.epochs -= 1;
                self.activate(node);
            }
            Action::Remove { node } => {
                self.budget.removals -= 1;
                Rc::make_mut(&mut self.raft).remove_replica(node);
                self.check_members();
            }
        }
    }
}

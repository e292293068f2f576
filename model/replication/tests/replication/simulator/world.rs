//! The simulated home: its parts, and the order of events.

use crate::Dice;
use crate::simulator::bit_rot::Rot;
use crate::simulator::client::Client;
use crate::simulator::disk::{BLOCK, Disk};
use crate::simulator::disk_harm::Harm;
use crate::simulator::raft::Raft;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use thermidor_model::NodeId;
use thermidor_model::command::Command;
use thermidor_model::state::Volume;
use thermidor_replication::{
    EXTENT_BYTES, Frame, Limits, Primary, PrimaryEvent, ProposalResult, Rules, Secondary,
};

pub const MS: u64 = 1000;
pub const LEASE_MS: u64 = 150;
pub const MARGIN_MS: u64 = 10;

/// Small limits, so that all of them are reached. A lease that runs out ends at once, except in [`World::pausing`].
const LIMITS: Limits = Limits {
    replica_timeout_ms: 100,
    flush_timeout_ms: 800,
    doubt_ms: 5_000,
    lease_ms: 0,
    pause_max_ms: 0,
    propose_retry_delay_ms: 30,
    ring_bytes: 10 * BLOCK,
    window_bytes: 8 * BLOCK,
    marked_max: 3,
    marked_more_max: 0,
    marked_ahead_max: 0,
    noted_max: 4,
    copies_max: 2,
    resync_percent: 50,
    hashes_max: 3,
    compared_ahead_max: 2,
    checkpoint_extents: 2,
    checkpoint_steps_max: 2,
};

#[derive(Debug)]
pub enum Machine {
    Down,
    Follower(Box<Secondary>),
    Active(Box<Primary>),
}

#[derive(Debug)]
pub struct Node {
    pub id: NodeId,
    pub disk: Option<Disk>,
    pub machine: Machine,
    /// A counter that rises with every start of the process.
    pub life: u64,
    pub view: Option<Rc<Volume>>,
    pub lease: (u64, u64),
    pub frozen_until: u64,
    /// The time until which the radiator receives nothing from Raft.
    pub isolated_until: u64,
    pub slow_until: u64,
    pub next_handle: u64,
    pub buffers: BTreeMap<u64, Vec<u64>>,
    pub requests: BTreeMap<u64, Vec<u64>>,
    pub payloads: BTreeMap<u64, Vec<u64>>,
    pub fenced: bool,
    /// Whether the process should run.
    pub up: bool,
    pub attached: bool,
    /// The time until which the radiator's disk has no space for a longer image.
    pub short_until: u64,
    pub harm: Harm,
}

pub type Packet = Option<(Frame, Vec<u64>)>;

#[derive(Debug)]
pub struct Pipe {
    /// The packets that are queued at the sender. `None` ends the session.
    pub queued: VecDeque<Packet>,
    pub travelling: VecDeque<Packet>,
    pub last_us: u64,
}

#[derive(Debug)]
pub struct Connection {
    pub ends: [(NodeId, u64); 2],
    pub pipes: [Pipe; 2],
    pub delay_us: u64,
    /// Whether the primary has closed the connection.
    pub closed: bool,
}

#[derive(Debug)]
pub enum SimulatedEvent {
    Transmit { session: u64, way: usize },
    Arrive { session: u64, way: usize },
    Connect { node: NodeId, life: u64, to: NodeId },
    Disk { node: NodeId, life: u64, token: u64 },
    View { node: NodeId, volume: Rc<Volume> },
    ProposalResult { node: NodeId, life: u64, answer: ProposalResult },
    Apply { node: NodeId, life: u64, command: Box<Command>, silent: bool },
    Tick { node: NodeId },
    Ask,
    Plan,
    Fault,
    InterruptResync { node: NodeId },
    Start { node: NodeId },
}

pub struct World {
    pub dice: Dice,
    pub now_us: u64,
    pub raft: Raft,
    pub nodes: BTreeMap<NodeId, Node>,
    pub client: Client,
    pub cut_until: BTreeMap<(NodeId, NodeId), u64>,
    pub faults_until_us: u64,
    pub calm: bool,
    pub disk_errors: u64,
    /// Whether disks may be replaced.
    pub harms: bool,
    pub harmed: u64,
    pub failovers: u64,
    /// Leases that were renewed after they had run out.
    pub resumed: u64,
    /// The leader plans nothing until then.
    pub grace_until_us: u64,
    /// Whether some connections are so slow that their replica is dropped.
    pub has_slow_links: bool,
    /// Whether a comparison reports all chunks of an extent that differs.
    pub copies_whole_extents: bool,
    /// The size of the largest device in this run.
    pub size_bytes: u64,
    pub rules: Rules,
    pub limits: Limits,
    pub rot: Rot,
    pub connections: BTreeMap<u64, Connection>,
    agenda: BTreeMap<(u64, u64), SimulatedEvent>,
    counter: u64,
    pub trace: bool,
    /// The epoch whose primary was asked to detach.
    pub detaching: u64,
    pub activated_us: u64,
    pub repaired: bool,
    broken: Option<String>,
}

pub fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

impl World {
    pub fn new(seed: u64, rules: Rules, trace: bool) -> Self {
        let mut dice = Dice(seed);
        let radiators = dice.range(3, 6);
        let replicas = dice.range(2, radiators + 1);
        let extents = dice.range(4, 9);
        let size_bytes = extents * 4 * BLOCK - dice.range(0, 2) * BLOCK;
        let raft = Raft::new(radiators, replicas, size_bytes);

        let most_bytes =
            if seed % 4 == 1 || seed % 8 == 7 { size_bytes + 3 * EXTENT_BYTES } else { size_bytes };
        let blocks = |bytes: u64| (bytes / BLOCK) as usize;
        let client = Client::of_a_growing_device(blocks(size_bytes), blocks(most_bytes));

        let mut world = Self {
            faults_until_us: dice.range(300, 1500) * MS,
            dice,
            now_us: 1_000_000,
            raft,
            nodes: BTreeMap::new(),
            client,
            cut_until: BTreeMap::new(),
            calm: false,
            disk_errors: 0,
            harms: seed % 4 == 2,
            harmed: 0,
            failovers: 0,
            resumed: 0,
            grace_until_us: 0,
            has_slow_links: true,
            copies_whole_extents: false,
            size_bytes: most_bytes,
            rules,
            limits: Limits {
                marked_more_max: if seed % 3 == 1 { 2 } else { 0 },
                marked_ahead_max: if seed % 5 == 2 { 2 } else { 0 },
                ..LIMITS
            },
            rot: Rot::new(seed % 4 == 3),
            connections: BTreeMap::new(),
            agenda: BTreeMap::new(),
            counter: 0,
            trace,
            detaching: 0,
            activated_us: 0,
            repaired: false,
            broken: None,
        };
        world.faults_until_us += world.now_us;

        for id in 1..=radiators {
            world.nodes.insert(id, Node::new(id));
            world.after(0, 5, SimulatedEvent::Tick { node: id });
        }
        world.announce();
        for event in [SimulatedEvent::Plan, SimulatedEvent::Ask, SimulatedEvent::Fault] {
            world.after(10, 20, event);
        }
        world
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub fn log(&self, text: impl FnOnce() -> String) {
        if self.trace {
            println!("{:>10.3} ms  {}", (self.now_us - 1_000_000) as f64 / 1000.0, text());
        }
    }

    pub fn violate(&mut self, text: String) {
        self.log(|| format!("VIOLATION {text}"));
        self.broken.get_or_insert(text);
    }

    pub fn count(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub fn at(&mut self, us: u64, event: SimulatedEvent) {
        let number = self.count();
        self.agenda.insert((us, number), event);
    }

    /// Schedules an event between `low_ms` and `high_ms` from now.
    pub fn after(&mut self, low_ms: u64, high_ms: u64, event: SimulatedEvent) {
        let us = self.now_us + self.dice.range(low_ms * MS, high_ms * MS + 1);
        self.at(us, event);
    }

    /// Runs until the home has recovered; an error is a broken invariant.
    pub fn run(&mut self) -> Result<(), String> {
        self.run_until(|world| world.calm && world.healed())
    }

    pub fn run_until(&mut self, is_done: impl Fn(&mut Self) -> bool) -> Result<(), String> {
        let end_us = self.faults_until_us + 20_000 * MS;
        while let Some(((us, _), event)) = self.agenda.pop_first() {
            self.now_us = self.now_us.max(us);
            if !self.calm && self.now_us >= self.faults_until_us {
                self.calm_down();
            }

            self.run_event(event);
            self.check_single_active();

            if let Some(broken) = self.broken.take() {
                return Err(broken);
            }
            if is_done(self) {
                return Ok(());
            }
            if self.now_us > end_us {
                return Err(format!("invariant 9: not healed: {}", self.unhealed_reason()));
            }
        }
        Err("nothing happens any more".into())
    }

    /// Returns the time until which an event must wait, if the radiator that it concerns is frozen.
    pub fn deferred_until(&self, event: &SimulatedEvent) -> Option<u64> {
        let node = match event {
            SimulatedEvent::Disk { node, .. }
            | SimulatedEvent::View { node, .. }
            | SimulatedEvent::ProposalResult { node, .. }
            | SimulatedEvent::Connect { node, .. }
            | SimulatedEvent::Tick { node } => *node,
            SimulatedEvent::Transmit { session, way } => self.connections.get(session)?.ends[*way].0,
            SimulatedEvent::Arrive { session, way } => self.connections.get(session)?.ends[1 - *way].0,
            _ => return None,
        };
        Some(self.nodes[&node].frozen_until).filter(|until| *until > self.now_us)
    }

    pub fn run_event(&mut self, event: SimulatedEvent) {
        if let Some(until) = self.deferred_until(&event) {
            return self.at(until, event);
        }
        match event {
            SimulatedEvent::Transmit { session, way } => self.transmit(session, way),
            SimulatedEvent::Arrive { session, way } => self.arrive(session, way),
            SimulatedEvent::Connect { node, life, to } => self.connect(node, life, to),
            SimulatedEvent::Disk { node, life, token } => self.disk_done(node, life, token),
            SimulatedEvent::View { node, volume } => self.receive_view(node, volume),
            SimulatedEvent::ProposalResult { node, life, answer } => {
                if self.node(node).life == life {
                    self.log(|| format!("{node} hears {answer:?}"));
                    self.handle_primary(node, PrimaryEvent::Answered(answer));
                }
            }
            SimulatedEvent::Apply { node, life, command, silent } => self.apply(node, life, *command, silent),
            SimulatedEvent::Tick { node } => self.tick(node),
            SimulatedEvent::Ask => self.make_random_request(),
            SimulatedEvent::Plan => self.plan(),
            SimulatedEvent::Fault => self.fault(),
            SimulatedEvent::InterruptResync { node } => self.interrupt_resync(node),
            SimulatedEvent::Start { node } => self.start(node),
        }
    }
}

impl Node {
    /// Describes the radiator's machine, for a run in which the home did not recover.
    pub fn describe(&self) -> String {
        match &self.machine {
            Machine::Down => format!("{}: down", self.id),
            Machine::Follower(f) => format!("{}: {f:?}", self.id),
            Machine::Active(a) => {
                format!("{}: epoch {} fenced {} {:#?}", self.id, a.epoch(), self.fenced, a.progress())
            }
        }
    }

    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            disk: None,
            machine: Machine::Down,
            life: 0,
            view: None,
            lease: (0, 0),
            frozen_until: 0,
            isolated_until: 0,
            slow_until: 0,
            next_handle: 0,
            buffers: BTreeMap::new(),
            requests: BTreeMap::new(),
            payloads: BTreeMap::new(),
            fenced: false,
            up: true,
            attached: false,
            short_until: 0,
            harm: Harm::default(),
        }
    }
}

//! Drives one primary by hand: its disk answers at once unless told otherwise, and the test plays the replicas.

use std::collections::BTreeSet;
use thermidor_model::command::Command;
use thermidor_model::name::{NodeId, ReplicaId, ServiceName, VolumeName};
use thermidor_model::spec::OnDegraded;
use thermidor_model::state::Volume;
use thermidor_replication::{
    CannotServe, Chunks, DeviceOp, EXTENT_BYTES, Frame, Image, ImageHeader, Limits, LocalEffect, LocalEvent,
    Op, OpKind, Primary, PrimaryEffect, PrimaryEvent,
};

pub const EPOCH: u64 = 5;
pub const SIZE: u64 = 16 * EXTENT_BYTES;

pub fn name() -> VolumeName {
    VolumeName::new("box").unwrap()
}

pub fn id_of(node: NodeId) -> ReplicaId {
    ReplicaId(100 + node)
}

pub fn config(replicas: &[NodeId], in_sync: &[NodeId]) -> Volume {
    Volume {
        service: ServiceName::new("mail").unwrap(),
        size_bytes: SIZE,
        driver: Default::default(),
        replicas_wanted: 3,
        durability: 2,
        on_degraded: OnDegraded::Continue,
        port: 7480,
        epoch: EPOCH,
        active: Some(1),
        replicas: replicas.iter().map(|node| (*node, id_of(*node))).collect(),
        in_sync: in_sync.iter().copied().collect(),
        set_version: 10,
        passed_over: Default::default(),
        settled: Default::default(),
    }
}

/// A member's image, as the previous epoch left it.
pub fn image(node: NodeId, marked: &[u64]) -> Image {
    let mut header = ImageHeader::new(name(), id_of(node), SIZE);
    header.promised = EPOCH - 1;
    header.epoch = EPOCH - 1;
    header.durable_seq = 40;
    header.line = 1;
    let noted = marked.iter().copied().collect();
    header.past.asked_seq = 40;
    Image { header, marked: marked.iter().copied().collect(), noted, opened_ms: None }
}

pub fn write(block: u64) -> Op {
    Op { kind: OpKind::Write, offset: block * EXTENT_BYTES, len: 4096 }
}

pub struct PrimaryFixture {
    pub active: Primary,
    pub config: Volume,
    pub now_ms: u64,
    pub effects: Vec<PrimaryEffect>,
    /// Whether the disk leaves syncs unanswered.
    pub slow: bool,
    last_request: u64,
}

impl PrimaryFixture {
    pub fn try_new(config: Volume, image: Image) -> Result<Self, CannotServe> {
        let limits = Limits { ring_bytes: 3 * 4096, ..Limits::default() };
        let (active, effects) = Primary::start(1, &name(), &config, image, 1_000_000, limits, 0)?;
        let mut fixture = Self { active, config, now_ms: 0, effects: vec![], slow: false, last_request: 1 };
        fixture.carry_out(effects);
        Ok(fixture)
    }

    /// Primary on 1, with members 2 and 3 connected and in sync.
    pub fn of_three() -> Self {
        let mut fixture = Self::try_new(config(&[1, 2, 3], &[1, 2, 3]), image(1, &[])).unwrap();
        for node in [2, 3] {
            fixture.connect(node, image(node, &[]));
            fixture.acknowledge(node);
        }
        fixture.acknowledge(2);
        fixture.effects.clear();
        fixture
    }

    fn carry_out(&mut self, effects: Vec<PrimaryEffect>) {
        for effect in effects {
            let response = match &effect {
                PrimaryEffect::Local(LocalEffect::Store { id, .. }) => LocalEvent::Stored { id: *id },
                PrimaryEffect::Local(LocalEffect::Mark { .. }) => LocalEvent::Marked { declined: vec![] },
                PrimaryEffect::Local(LocalEffect::Sync { id, .. }) if !self.slow => {
                    LocalEvent::Synced { id: *id }
                }
                PrimaryEffect::Local(LocalEffect::SaveHeader { .. }) => LocalEvent::HeaderSaved,
                _ => {
                    self.effects.push(effect);
                    continue;
                }
            };

            self.effects.push(effect);
            self.handle(PrimaryEvent::Local(response));
        }
    }

    pub fn handle(&mut self, event: PrimaryEvent) {
        let effects = self.active.handle(self.now_ms, event);
        self.carry_out(effects);
    }

    pub fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.handle(PrimaryEvent::Tick);
    }

    pub fn request(&mut self, op: DeviceOp) -> u64 {
        self.last_request += 1;
        self.handle(PrimaryEvent::Device { request: self.last_request, op });
        self.last_request
    }

    pub fn write(&mut self, block: u64) -> u64 {
        self.request(DeviceOp::Change(write(block)))
    }

    pub fn flush(&mut self) -> u64 {
        self.request(DeviceOp::Flush)
    }

    /// Connects a replica. Its session has the number of its radiator.
    pub fn connect(&mut self, node: NodeId, image: Image) {
        self.handle(PrimaryEvent::Connected { replica: node, session: node });

        let marked = image.marked.into_iter().collect();
        let noted = image.noted.into_iter().collect();
        let past = Some(image.header.past);
        let checkpoint = image.header.checkpoint.clone();
        self.receive(node, Frame::Present { header: image.header, marked, noted, past, checkpoint });
    }

    pub fn close(&mut self, node: NodeId) {
        self.handle(PrimaryEvent::Closed { replica: node, session: node });
    }

    pub fn receive(&mut self, node: NodeId, frame: Frame) {
        self.handle(PrimaryEvent::Frame { replica: node, session: node, frame });
    }

    /// Ends the comparison that is under way: these extents differ completely.
    pub fn differ_in(&mut self, node: NodeId, extents: impl IntoIterator<Item = u64>) {
        let differing = extents.into_iter().map(|extent| (extent, Chunks::ALL)).collect();
        self.handle(PrimaryEvent::Compared { replica: node, session: node, differing });
    }

    /// All frames sent to a replica so far.
    pub fn sent(&self, node: NodeId) -> Vec<Frame> {
        let select = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Send { replica, frame, .. } if *replica == node => Some(frame.clone()),
            _ => None,
        };
        self.effects.iter().filter_map(select).collect()
    }

    pub fn last_flush(&self, node: NodeId) -> u64 {
        let flush = |frame: Frame| if let Frame::Flush { seq, .. } = frame { Some(seq) } else { None };
        self.sent(node).into_iter().filter_map(flush).next_back().unwrap_or(0)
    }

    /// Reports that the replica has stored everything that it received, and made it durable up to the last flush.
    pub fn acknowledge(&mut self, node: NodeId) {
        let durable = self.last_flush(node);
        self.receive(node, Frame::Ack { frames: 1000, durable });
    }

    pub fn replies(&self, request: u64) -> Vec<bool> {
        let select = |effect: &PrimaryEffect| match effect {
            PrimaryEffect::Reply { request: r, ok } if *r == request => Some(*ok),
            _ => None,
        };
        self.effects.iter().filter_map(select).collect()
    }

    pub fn proposed(&self) -> Vec<Command> {
        let select = |effect: &PrimaryEffect| {
            if let PrimaryEffect::Propose(command) = effect { Some(command.clone()) } else { None }
        };
        self.effects.iter().filter_map(select).collect()
    }

    pub fn fenced(&self) -> Option<String> {
        self.effects
            .iter()
            .find_map(|e| if let PrimaryEffect::Fenced { reason } = e { Some(reason.clone()) } else { None })
    }

    pub fn copied(&self, node: NodeId) -> BTreeSet<u64> {
        let extent = |frame: Frame| {
            if let Frame::Copy { offset, .. } = frame { Some(offset / EXTENT_BYTES) } else { None }
        };
        self.sent(node).into_iter().filter_map(extent).collect()
    }
}

//! The user of the device, like ext4: it writes, flushes, and reads everything back after each failover. It knows what
//! each block may contain, so it notices lost, old and foreign data.

use crate::Dice;
use crate::simulator::disk::{BLOCK, blocks};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::NodeId;
use thermidor_replication::{DeviceOp, Op, OpKind};

#[derive(Debug, Clone, Hash)]
enum PendingRequest {
    Change {
        op: Op,
        tag: u64,
    },
    /// The content of every block when the flush was requested, and the writes that were not answered then.
    Flush {
        held: Vec<u64>,
        running: BTreeSet<u64>,
    },
}

#[derive(Debug, Clone, Hash)]
pub struct Client {
    /// Number of blocks of the present device.
    blocks: usize,
    /// What a read of each block must return; changes when a write is answered.
    holds: Vec<u64>,
    /// All values that a block may have after a crash: the flushed one, and those written since, each with the request
    /// that wrote it.
    may_hold: Vec<Vec<(u64, u64)>>,
    pending: BTreeMap<u64, PendingRequest>,
    next_request: u64,
    next_tag: u64,
    /// Where the device is attached, and in which epoch.
    pub at: Option<(NodeId, u64)>,
    pub flushes: u64,
}

impl Client {
    pub fn new(blocks: usize) -> Self {
        Self::of_a_growing_device(blocks, blocks)
    }

    /// Returns the client of a device that may grow to `blocks_max` blocks.
    pub fn of_a_growing_device(blocks: usize, blocks_max: usize) -> Self {
        Self {
            blocks,
            holds: vec![0; blocks_max],
            may_hold: vec![vec![(0, 0)]; blocks_max],
            pending: BTreeMap::new(),
            next_request: 1,
            next_tag: 1,
            at: None,
            flushes: 0,
        }
    }

    /// Attaches the device and reads every block back, as a replay of the journal would.
    pub fn attach(&mut self, node: NodeId, epoch: u64, read: impl Fn(usize) -> u64) -> Result<(), String> {
        self.at = Some((node, epoch));
        self.pending.clear();

        for block in 0..self.holds.len() {
            let found = read(block);
            if !self.allows(block, found) {
                return Err(format!(
                    "invariant 2: after failover to {node} block {block} holds {found}, not one of {:?}",
                    self.may_hold[block]
                ));
            }
            self.holds[block] = found;
        }
        Ok(())
    }

    /// Records that the device has grown. The new part is zero, which was checked when the device was attached.
    pub fn resized(&mut self, blocks: usize) {
        self.blocks = blocks;
    }

    /// Makes `held` the only content that is allowed.
    pub fn believe(&mut self, held: Vec<u64>) {
        self.may_hold = held.iter().map(|tag| vec![(0, *tag)]).collect();
        self.holds = held;
        self.detach();
    }

    /// Whether a block may have this value after a crash now.
    pub fn allows(&self, block: usize, tag: u64) -> bool {
        self.may_hold[block].iter().any(|(_, may)| *may == tag)
    }

    pub fn may_hold(&self, block: usize) -> &[(u64, u64)] {
        &self.may_hold[block]
    }

    pub fn detach(&mut self) {
        self.at = None;
        self.pending.clear();
    }

    pub fn running(&self, block: usize) -> bool {
        self.pending
            .values()
            .any(|a| matches!(a, PendingRequest::Change { op, .. } if blocks(op).contains(&block)))
    }

    /// Checks that a read returns the last write that was answered.
    pub fn read(&self, block: usize, found: u64) -> Result<(), String> {
        if self.running(block) || found == self.holds[block] {
            return Ok(());
        }
        Err(format!("block {block} reads {found} instead of {}", self.holds[block]))
    }

    pub fn idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Draws the next request, and returns it with its number and the tag of its blocks.
    pub fn random_request(&mut self, dice: &mut Dice, only_flush: bool) -> Option<(u64, DeviceOp, u64)> {
        if self.pending.len() >= 12 {
            return None;
        }
        if only_flush || dice.permille(180) {
            return Some(self.make_request(DeviceOp::Flush));
        }

        // Most writes go to a small hot area, like a journal.
        let first = if dice.permille(600) { dice.range(0, 6) } else { dice.range(0, self.blocks as u64) };
        let count = dice.range(1, 4).min(self.blocks as u64 - first);
        if (first..first + count).any(|block| self.running(block as usize)) {
            return None;
        }

        let kind = match dice.range(0, 10) {
            0 => OpKind::Discard,
            1 => OpKind::Zero,
            _ => OpKind::Write,
        };
        Some(self.make_request(DeviceOp::Change(Op { kind, offset: first * BLOCK, len: count * BLOCK })))
    }

    /// Makes the request `device`, with the next number.
    pub fn make_request(&mut self, device: DeviceOp) -> (u64, DeviceOp, u64) {
        let request = self.next_request;
        self.next_request += 1;

        let DeviceOp::Change(op) = device else {
            let changes = self.pending.iter().filter(|(_, a)| matches!(a, PendingRequest::Change { .. }));
            let running = changes.map(|(request, _)| *request).collect();
            self.pending.insert(request, PendingRequest::Flush { held: self.holds.clone(), running });
            return (request, device, 0);
        };

        let tag = if op.kind == OpKind::Write { self.next_tag } else { 0 };
        self.next_tag += 1;
        for block in blocks(&op) {
            self.may_hold[block].push((request, tag));
        }
        self.pending.insert(request, PendingRequest::Change { op, tag });
        (request, device, tag)
    }

    /// Records the device's response to a request, and returns whether it completed a flush.
    pub fn answered(&mut self, request: u64, ok: bool) -> bool {
        match self.pending.remove(&request) {
            Some(PendingRequest::Change { op, tag }) if ok => {
                for block in blocks(&op) {
                    self.holds[block] = tag;
                }
                false
            }
            Some(PendingRequest::Flush { held, running }) if ok => {
                self.flushes += 1;
                for (block, may_hold) in self.may_hold.iter_mut().enumerate() {
                    may_hold.retain(|(by, _)| *by > request || running.contains(by));
                    may_hold.insert(0, (0, held[block]));
                }
                true
            }
            _ => false,
        }
    }
}

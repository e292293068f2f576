//! Bit rot in the simulated home: a block on one member's disk changes without being written. The old value is known
//! here, so all other checks continue as if it were still there. The tests notice if the search finds rot where there
//! is none, or overwrites good data.

use crate::simulator::disk::BLOCK;
use crate::simulator::world::{MS, Machine, World};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::NodeId;
use thermidor_model::scrub::{ExtentScan, Pace};
use thermidor_replication::{EXTENT_BYTES, FetchedExtent, PrimaryEvent};

/// Tags of rotten blocks have this bit.
const ROTTEN: u64 = 1 << 63;
/// The search's requests have numbers from here on.
const REQUESTS: u64 = 1 << 40;

/// Passes follow one another, with pauses that are short enough for a run.
const PACE: Pace = Pace {
    pass_interval_ms: 60,
    first_pass_delay_ms: 0,
    interval_min_ms: 3,
    interval_max_ms: 20,
    concurrency: 2,
    record_after_extents: 2,
    record_interval_ms: 20,
};

#[derive(Debug, Default)]
pub struct Rot {
    on: bool,
    /// The original value of each rotten tag.
    was: BTreeMap<u64, u64>,
    /// The extents in which anything has ever rotted.
    extents: BTreeSet<u64>,
    /// Tags that a resync has copied to another replica.
    copied: BTreeSet<u64>,
}

/// What rotted, and what happened to it.
#[derive(Debug, Default)]
pub struct RotOutcome {
    pub rotted: u64,
    pub fixed: u64,
    pub undecided: u64,
    pub copied: u64,
}

impl Rot {
    pub fn new(on: bool) -> Self {
        Self { on, ..Self::default() }
    }

    /// Records that the search may find an error in this block.
    pub fn suspect(&mut self, block: usize) {
        self.extents.insert(block as u64 * BLOCK / EXTENT_BYTES);
    }

    pub fn is_on(&self) -> bool {
        self.on
    }

    /// The original value of a block.
    pub fn was(&self, tag: u64) -> u64 {
        self.was.get(&tag).copied().unwrap_or(tag)
    }

    /// Records the rotten tags of a copy: a resync copies what the primary has, rotten or not.
    pub fn copied(&mut self, payload: &[u64]) {
        self.copied.extend(payload.iter().filter(|tag| **tag & ROTTEN != 0));
    }
}

impl World {
    pub fn begin_to_scrub(&mut self, id: NodeId) {
        if !self.rot.on {
            return;
        }
        let record = self.nodes[&id].disk.as_ref().map(|disk| disk.record.clone()).unwrap_or_default();
        let wall_ms = self.now_us / MS;
        self.handle_primary(id, PrimaryEvent::Scrub { record, pace: PACE, wall_ms });
    }

    /// With some probability a block of this member rots, in an extent without other rotten blocks.
    pub fn rot_something(&mut self, id: NodeId) {
        if !self.rot.on || !self.dice.permille(500) {
            return;
        }

        let volume = self.raft.volume().clone();
        let block = self.dice.range(0, self.size_bytes / BLOCK);
        let extent = block * BLOCK / EXTENT_BYTES;
        if volume.in_sync.len() < 2 || !volume.in_sync.contains(&id) || self.is_damaged(extent) {
            return;
        }

        let tag = ROTTEN | self.count();
        let Some(disk) = &mut self.node(id).disk else { return };
        let Some(was) = disk.rot(block as usize, tag) else { return };
        self.log(|| format!("block {block} of {id} rots, it was {was}"));
        self.rot.was.insert(tag, was);
        self.rot.extents.insert(extent);
    }

    /// Whether any replica has lost a part of the extent. With two faults in it, nobody could know the right data.
    pub fn is_damaged(&self, extent: u64) -> bool {
        let rotten = |tag: &u64| *tag & ROTTEN != 0;
        let disks = self.nodes.values().filter_map(|node| node.disk.as_ref());
        disks.into_iter().any(|disk| disk.extent(extent).iter().any(rotten))
            || self.nodes.keys().any(|id| self.is_unreadable(*id, [extent]))
    }

    /// Checks that something has rotted in an extent in which the search found a difference.
    pub fn differs(&mut self, id: NodeId, extent: u64, found: &BTreeMap<NodeId, ExtentScan>) {
        self.log(|| format!("{id} finds extent {extent} different: {found:?}"));
        if !self.rot.extents.contains(&extent) {
            self.violate(format!("{id} finds extent {extent} different, where nothing rotted: {found:?}"));
        }
    }

    /// Hands the fetched bytes of an extent to the primary.
    pub fn fetched(&mut self, id: NodeId, from: NodeId, extent: u64, payload: Vec<u64>) {
        let request = REQUESTS + self.count();
        let mut hash = [0; 32];
        for (at, tag) in payload.iter().enumerate() {
            hash[at * 8..at * 8 + 8].copy_from_slice(&tag.to_le_bytes());
        }

        self.log(|| format!("{id} has extent {extent} of {from}: {payload:?}"));
        self.node(id).requests.insert(request, payload);
        self.handle_primary(
            id,
            PrimaryEvent::Fetched(FetchedExtent { request, from, extent, hash: Some(hash) }),
        );
    }

    /// Reports to the primary that its own disk could not read a requested extent.
    pub fn not_fetched(&mut self, id: NodeId, extent: u64) {
        let request = REQUESTS + self.count();
        self.handle_primary(
            id,
            PrimaryEvent::Fetched(FetchedExtent { request, from: id, extent, hash: None }),
        );
    }

    /// Checks that a repair, whose bytes the primary takes to be right, contains nothing rotten.
    pub fn check_repair(&mut self, id: NodeId, request: u64, payload: &[u64]) {
        let wrong = |tag: &&u64| **tag & ROTTEN != 0;
        if request >= REQUESTS
            && let Some(tag) = payload.iter().find(wrong)
        {
            self.violate(format!("{id} takes for right what rotted, {tag:#x} among {payload:?}"));
        }
    }

    /// Whether the primary reports that replicas differ in this extent and that the right data is unknown.
    pub fn is_reported_undecided(&self, active: NodeId, extent: u64) -> bool {
        match &self.nodes[&active].machine {
            Machine::Active(a) => a.scrub_record().open.get(&extent).is_some_and(|finding| finding.undecided),
            _ => false,
        }
    }

    /// Counts what happened to everything that rotted.
    pub fn rot_outcome(&self) -> RotOutcome {
        let active = self.raft.volume().active.and_then(|id| match &self.nodes[&id].machine {
            Machine::Active(active) => Some(active),
            _ => None,
        });
        RotOutcome {
            rotted: self.rot.was.len() as u64,
            copied: self.rot.copied.len() as u64,
            fixed: active.map_or(0, |a| a.scrub_record().repaired_ever),
            undecided: active.map_or(0, |a| a.scrub_record().open.len() as u64),
        }
    }
}

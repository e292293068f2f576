//! Disks that change under the home: emptied or put back to an older state while their radiator is off, full for a
//! while, or with an unreadable sector.

use crate::simulator::disk::{BLOCK, Disk};
use crate::simulator::world::{MS, Machine, World};
use thermidor_model::NodeId;
use thermidor_replication::{
    EXTENT_BYTES, ImageHeader, LocalEvent, Op, Position, PrimaryEvent, SecondaryEvent,
};

/// What happened to a radiator's disk.
#[derive(Debug, Default)]
pub struct Harm {
    /// The disk as an earlier power failure left it.
    pub backup: Option<Disk>,
    /// Whether the image is missing.
    pub emptied: bool,
    /// The position of the others when the disk was replaced. Up to there, the disk lacks what it had acknowledged.
    lost: Position,
    /// The time until which there is no space for writes.
    full_until: u64,
    /// A block that can't be read until it is written again.
    sector: Option<usize>,
}

impl Harm {
    /// Records that the radiator has another disk.
    pub fn renewed(&mut self) {
        self.emptied = false;
        self.sector = None;
    }
}

impl World {
    /// With some probability this radiator's disk is full for a while, or has a bad sector where another member has the
    /// data.
    pub fn spoil_disk(&mut self, id: NodeId) {
        if !self.harms && !self.rot.is_on() {
            return;
        }

        if self.dice.permille(60) {
            let until = self.now_us + self.dice.range(20, 600) * MS;
            self.log(|| format!("{id}'s disk is full until {}", until / MS - 1000));
            self.node(id).harm.full_until = until;
        }

        let in_sync = &self.raft.volume().in_sync;
        if self.disk_errors == 0 && in_sync.len() >= 2 && in_sync.contains(&id) && self.dice.permille(60) {
            let block = self.dice.range(0, self.size_bytes / BLOCK) as usize;
            if self.is_damaged(block as u64 * BLOCK / EXTENT_BYTES) {
                return;
            }

            self.disk_errors += 1;
            self.log(|| format!("block {block} of {id} can't be read any more"));
            self.rot.suspect(block);
            self.node(id).harm.sector = Some(block);
        }
    }

    /// Decides whether a write finds no space. If so, the process ends, and starts again once there is some.
    pub fn finds_no_room(&mut self, id: NodeId) -> bool {
        let until = self.nodes[&id].harm.full_until;
        if until <= self.now_us || self.calm || !self.dice.permille(300) {
            return false;
        }

        let event = LocalEvent::Full { error: "the disk is full".into() };
        match self.nodes[&id].machine {
            Machine::Active(_) => self.handle_primary(id, PrimaryEvent::Local(event)),
            _ => self.handle_secondary(id, SecondaryEvent::Local(event)),
        }

        // Without the rule the error goes into the header, which is written before the process ends.
        if self.rules.full_passes {
            self.crash(id, false, (until - self.now_us) / MS + 2);
        }
        true
    }

    /// Whether reading these extents meets a bad sector.
    pub fn is_unreadable(&self, id: NodeId, extents: impl IntoIterator<Item = u64>) -> bool {
        let bad = self.nodes[&id].harm.sector.map(|block| block as u64 * BLOCK / EXTENT_BYTES);
        bad.is_some_and(|bad| extents.into_iter().any(|extent| extent == bad))
    }

    /// Handles a failed read whose bytes the protocol needs. The disk counts as failed, even if it is the only one.
    pub fn give_disk_up(&mut self, id: NodeId) {
        self.log(|| format!("{id} meets its bad sector"));
        let Some(block) = self.node(id).harm.sector.take() else { return };

        if matches!(self.nodes[&id].machine, Machine::Active(_)) {
            let extent = block as u64 * BLOCK / EXTENT_BYTES;
            self.handle_primary(id, PrimaryEvent::Unreadable { extent, given: None, error: "EIO".into() });
            if !self.rules.leave_bad_disk {
                // The service goes on, and reads zeros there.
                if let Some(disk) = &mut self.node(id).disk {
                    disk.rot(block, 0);
                }
                return;
            }
        }

        let node = self.node(id);
        if let Some(disk) = &mut node.disk {
            disk.bad = true;
        }
        let event = LocalEvent::Failed { error: "EIO".into() };
        match self.nodes[&id].machine {
            Machine::Active(_) => self.handle_primary(id, PrimaryEvent::Local(event)),
            _ => self.handle_secondary(id, SecondaryEvent::Local(event)),
        }
    }

    /// Records a write, which makes a bad sector in its blocks readable again.
    pub fn written(&mut self, id: NodeId, op: &Op) {
        let sector = &mut self.node(id).harm.sector;
        *sector = sector.filter(|block| !crate::simulator::disk::blocks(op).contains(block));
    }

    /// With some probability this radiator's disk is replaced, while another member keeps everything that was
    /// acknowledged. An older state is one from before a point that the others know all had, because a loss of only the
    /// last flush or two looks like a power failure.
    pub fn harm_disk(&mut self, id: NodeId, back_ms: u64) {
        if !self.harms || self.disk_errors > 0 || !self.dice.permille(400) {
            return;
        }

        let volume = self.raft.volume().clone();
        let others = volume.in_sync.iter().filter(|other| **other != id);
        let headers: Vec<_> =
            others.filter_map(|o| Some(self.nodes[o].disk.as_ref()?.header.clone())).collect();
        let known = headers.iter().map(|header| header.past.members).min().unwrap_or_default();
        let reached = headers.iter().map(ImageHeader::latest_position).max().unwrap_or_default();
        let Some(present) = self.nodes[&id].disk.as_ref().map(|disk| disk.header.replica) else { return };
        if volume.replicas.get(&id) != Some(&present) || known == Position::default() {
            return;
        }

        let older = |disk: &&Disk| disk.header.replica == present && disk.header.latest_position() < known;
        let backup = self.nodes[&id].harm.backup.as_ref().filter(older).cloned();
        let empty = backup.is_none() || self.dice.permille(300);

        self.crash(id, true, back_ms);
        self.disk_errors += 1;
        self.harmed += 1;
        self.log(|| {
            format!("{id}'s disk is {}", if empty { "emptied" } else { "put back to an older state" })
        });

        let node = self.node(id);
        node.disk = if empty { None } else { backup };
        node.harm.emptied = empty;
        node.harm.sector = None;
        node.harm.lost = reached;
    }

    /// Whether the image lacks what it had acknowledged, and was not resynced since.
    pub fn lacks_acknowledged_data(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        let has_caught_up = |disk: &Disk| !disk.header.torn && disk.header.latest_position() > node.harm.lost;
        node.harm.lost > Position::default() && !node.disk.as_ref().is_some_and(has_caught_up)
    }
}

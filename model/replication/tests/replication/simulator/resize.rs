//! A growing device in the simulated home. The record in Raft asks for it, disks may lack the space, and replicas that
//! are away, crash or become primary meanwhile follow later.

use crate::simulator::disk::BLOCK;
use crate::simulator::world::{MS, Machine, World};
use thermidor_model::NodeId;
use thermidor_replication::{Frame, Image, PrimaryEvent, SecondaryEvent};

impl World {
    /// With some probability the volume should grow, and this radiator may lack the space.
    pub fn grow_something(&mut self, id: NodeId) {
        let wanted = self.raft.volume().size_bytes;
        if wanted == self.size_bytes || !self.dice.permille(400) {
            return;
        }

        if self.dice.permille(400) {
            let until = self.now_us + self.dice.range(20, 600) * MS;
            self.log(|| format!("{id} has no room until {}", until / MS - 1000));
            self.node(id).short_until = until;
        }

        let more = self.dice.range(1, 7) * BLOCK;
        let size_bytes = (wanted + more).min(self.size_bytes);
        self.log(|| format!("the volume is to have {} blocks", size_bytes / BLOCK));
        self.raft.grow(size_bytes);
        self.announce();
    }

    fn has_room(&self, id: NodeId) -> bool {
        self.nodes[&id].short_until <= self.now_us
    }

    /// A new primary grows its image before it attaches the device, or some time later.
    pub fn lengthen(&mut self, id: NodeId, image: &mut Image) {
        let wanted = self.nodes[&id].view.as_ref().map_or(0, |view| view.size_bytes);
        if wanted <= image.header.size_bytes || !self.has_room(id) || !self.dice.permille(500) {
            return;
        }

        image.header.size_bytes = wanted;
        if let Some(disk) = &mut self.node(id).disk {
            disk.resize(wanted);
        }
    }

    /// The primary grows the device that its record asks for, once there is space.
    pub fn grow_device(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let (Some(view), Some(disk)) = (&node.view, &node.disk) else { return };
        let size_bytes = view.size_bytes;
        let short = size_bytes > disk.header.size_bytes && matches!(node.machine, Machine::Active(_));
        if short && self.has_room(id) && self.dice.permille(300) {
            self.handle_primary(id, PrimaryEvent::Grow { size_bytes });
        }
    }

    /// Reports the free space to a secondary before a frame announces a longer device, as its shell would.
    pub fn check_space(&mut self, id: NodeId, frame: &Frame) {
        if let Frame::Hello { size_bytes, .. } | Frame::Grow { size_bytes } = frame {
            let size_bytes = if self.has_room(id) { *size_bytes } else { 0 };
            self.handle_secondary(id, SecondaryEvent::Room { size_bytes });
        }
    }

    /// Lets the client see the size of the image, as a file system would.
    pub fn see_size(&mut self, id: NodeId) {
        if let Some(disk) = &self.nodes[&id].disk {
            self.client.resized((disk.header.size_bytes / BLOCK) as usize);
        }
    }
}

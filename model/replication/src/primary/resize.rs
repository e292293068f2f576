//! Growing the device while it is served.

use super::super::messages::Frame;
use super::Primary;
use thermidor_model::replica::EXTENT_BYTES;

impl Primary {
    /// Every replica receives the new size in the stream, before any write beyond the old end. A replica whose image
    /// can't grow refuses, and leaves the set through Raft. So what is flushed beyond the old end is on every member.
    /// Nothing is stored here before the image durably has the new size.
    pub(super) fn grow(&mut self, size_bytes: u64) {
        let had_bytes = self.config.size_bytes;
        if self.fenced || size_bytes <= had_bytes {
            return;
        }
        self.config.size_bytes = size_bytes;
        self.local.resize(size_bytes);
        self.extend_scrub(had_bytes / EXTENT_BYTES);
        if !self.started {
            // Replicas that connect later get the new size in their `Hello`.
            return;
        }
        let greeted = self.peers.iter().filter_map(|(node, peer)| Some((*node, peer.session?)));
        let greeted: Vec<_> = greeted.collect();
        for (node, session) in greeted {
            self.send(node, session, Frame::Grow { size_bytes });
        }
    }
}

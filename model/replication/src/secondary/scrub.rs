//! The secondary's part in the search for bit rot: scrubs an extent at its place in the stream, and sends an extent
//! that another replica lacks.

use super::super::local_image::LocalEffect;
use super::super::messages::{Frame, SessionRefusal};
use super::{Secondary, SecondaryEffect};
use thermidor_model::replica::EXTENT_BYTES;
use thermidor_model::scrub::ExtentScan;

impl Secondary {
    pub(super) fn scrub_extent(&mut self, handle: u64, seq: u64, extent: u64) {
        if !self.check_extent(extent) {
            return;
        }

        let Some(session) = &mut self.session else { return };
        session.scrubbing.insert(handle, seq);
        if self.rules.scrub_in_order {
            self.local.scrub_extent(handle, extent);
        } else {
            self.out.push(SecondaryEffect::Local(LocalEffect::Scrub { id: handle, extent }));
        }
    }

    pub(super) fn extent_scrubbed(&mut self, handle: u64, found: ExtentScan, holes_after: u64) {
        let Some(session) = &mut self.session else { return };
        // An unknown handle belongs to an earlier session, and nobody waits for its result.
        let Some(seq) = session.scrubbing.remove(&handle) else { return };
        let id = session.id;
        self.send(id, Frame::Scrubbed { seq, found, holes_after });
    }

    /// Records whether a resync has copied the extent. Such a copy has no vote about which data is right.
    pub(super) fn set_copy(&mut self, extent: u64, is_copy: bool) {
        if self.rules.copies_abstain && extent < self.local.header.size_bytes.div_ceil(EXTENT_BYTES) {
            self.out.push(SecondaryEffect::Local(LocalEffect::SetCopy { extent, is_copy }));
        }
    }

    /// Queues an extent to be sent to the primary once all earlier frames are stored.
    pub(super) fn fetch(&mut self, extent: u64) {
        if !self.check_extent(extent) {
            return;
        }
        if let Some(session) = &mut self.session {
            session.fetches.push_back((session.last_handle, extent));
        }
    }

    pub(super) fn send_fetched(&mut self) {
        let size = self.local.header.size_bytes;
        while let Some(session) = &mut self.session {
            let id = session.id;
            let first = session.fetches.front().copied();
            let Some((_, extent)) = first.filter(|(after, _)| self.local.stored_up_to(*after)) else {
                return;
            };

            session.fetches.pop_front();
            let len = EXTENT_BYTES.min(size - extent * EXTENT_BYTES);
            self.send(id, Frame::Extent { extent, len, hole: false });
        }
    }

    /// Returns whether the extent exists, and refuses the session if it does not.
    fn check_extent(&mut self, extent: u64) -> bool {
        let inside = extent.checked_mul(EXTENT_BYTES).is_some_and(|at| at < self.local.header.size_bytes);
        if !inside && let Some(session) = &self.session {
            let id = session.id;
            self.refuse(id, SessionRefusal::Unexpected("extent outside of the volume".into()));
        }
        inside
    }
}

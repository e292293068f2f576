//! Extents that this disk can't read completely, and that no other replica has. The service continues without the
//! unreadable part. A replica that receives such an extent lacks that part as well, so it has no better copy.

use super::Primary;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::name::NodeId;
use thermidor_model::scrub::{ChecksumState, ExtentScan, Finding};

impl Primary {
    /// Handles an extent of which this disk could not read all. `given` is the replica that received the rest. If a
    /// member of the in-sync set has the whole extent, this disk counts as failed.
    pub(super) fn handle_unreadable(&mut self, extent: u64, given: Option<NodeId>, error: String) {
        if self.fenced {
            return;
        }
        if self.rules.leave_bad_disk && given.is_none() && self.had_elsewhere(extent) {
            return self.disk_failed(error);
        }

        let lacking = self.scrub.lost.entry(extent).or_default();
        let is_new_here = lacking.insert(self.me);
        let is_new_there = given.is_some_and(|node| lacking.insert(node));
        if is_new_here || is_new_there {
            let others: Vec<NodeId> = lacking.iter().copied().filter(|node| *node != self.me).collect();
            let groups = if others.is_empty() { vec![] } else { vec![others] };
            let finding =
                Finding { at_ms: self.wall_ms(), groups, unreadable: vec![self.me], undecided: true };
            self.scrub.record.record_finding(extent, finding);
            self.record_progress();
        }
    }

    /// Extents that may be sent without the part that this disk can't read.
    pub fn incomplete_extents(&self) -> BTreeSet<u64> {
        let here = self.scrub.lost.iter().filter(|(_, lacking)| lacking.contains(&self.me));
        here.map(|(extent, _)| *extent).filter(|extent| !self.had_elsewhere(*extent)).collect()
    }

    /// Whether a connected member has the whole extent.
    fn had_elsewhere(&self, extent: u64) -> bool {
        let lacking = self.scrub.lost.get(&extent);
        self.peers.iter().any(|(node, peer)| {
            let lacks = lacking.is_some_and(|lacking| lacking.contains(node));
            self.config.in_sync.contains(node) && peer.stream.is_some() && !lacks
        })
    }

    /// What the replicas found, as evidence of the right data. Replicas that received the extent without its
    /// unreadable part prove nothing as long as another one can't read it.
    pub(super) fn evidence(
        &self,
        extent: u64,
        scans: &BTreeMap<NodeId, ExtentScan>,
    ) -> BTreeMap<NodeId, ExtentScan> {
        let mut scans = scans.clone();
        if let Some(lacking) = self.scrub.lost.get(&extent)
            && scans.values().any(|scan| scan.hash.is_none())
        {
            for (node, scan) in &mut scans {
                if lacking.contains(node) && scan.checksum != ChecksumState::Whole {
                    scan.hash = None;
                }
            }
        }
        scans
    }
}

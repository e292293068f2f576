//! What decisions about members and replicas need to know of the past. The list of events can't serve for that, because it
//! keeps only the last ones.

use crate::name::{NodeId, RadiatorName, UnixMs, VolumeName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most removals that are remembered of one replica. The delay before the next has stopped growing by then.
const REMOVALS_MAX: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// When the replicas of each volume were removed since home.yaml was last applied, oldest first.
    replica_removals: BTreeMap<VolumeName, BTreeMap<NodeId, Vec<UnixMs>>>,

    /// The names of members that have left.
    former_members: BTreeSet<RadiatorName>,
}

impl Memory {
    pub(crate) fn record_replica_removal(&mut self, volume: &VolumeName, node: NodeId, at: UnixMs) {
        let times = self.replica_removals.entry(volume.clone()).or_default().entry(node).or_default();
        times.push(at);
        times.drain(..times.len().saturating_sub(REMOVALS_MAX));
    }

    pub(crate) fn forget_replica_removals(&mut self) {
        self.replica_removals.clear();
    }

    pub(crate) fn replica_removals(&self, volume: &VolumeName, node: NodeId) -> &[UnixMs] {
        self.replica_removals.get(volume).and_then(|all| all.get(&node)).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn record_departure(&mut self, name: RadiatorName) {
        self.former_members.insert(name);
    }

    pub(crate) fn has_left(&self, name: &RadiatorName) -> bool {
        self.former_members.contains(name)
    }
}

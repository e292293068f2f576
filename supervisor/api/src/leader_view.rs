//! What only the leader knows, for `status` and the commands.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::state::{State, Volume};
use thermidor_model::telemetry::Report;
use thermidor_model::tie_breaker::TieStatus;
use thermidor_model::{NodeId, Problem, ServiceName, VolumeName};
use thermidor_planner::placement::Reason;

/// What only the leader knows, in addition to the replicated state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LeaderView {
    pub leader: NodeId,
    /// The last report of each member that reported recently.
    pub reports: BTreeMap<NodeId, Report>,
    /// The time since each member's last report.
    pub silent_ms: BTreeMap<NodeId, u64>,
    /// The time since this leader was elected. A member without a report has been silent at least that long.
    pub leading_ms: u64,
    /// The voters, including the stand-in of a tie-breaker, which is no member.
    pub voters: BTreeSet<NodeId>,
    /// The state of the tie-breaker; `None` if home.yaml names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_breaker: Option<TieStatus>,
    /// Members that run an older version of this program than the leader does.
    #[serde(default)]
    pub older: BTreeSet<NodeId>,
    /// A warning about the voters.
    pub warning: Option<String>,
    /// Warnings about disks that are too small for missing replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub small_disks: Vec<Problem>,
    /// The planner's last decision about each service.
    pub reasons: BTreeMap<ServiceName, Reason>,
}

impl LeaderView {
    /// Returns how long a member has been silent at least.
    pub fn silence_ms(&self, node: NodeId) -> u64 {
        match self.silent_ms.get(&node) {
            _ if node == self.leader => 0,
            Some(ms) => *ms,
            None => self.leading_ms,
        }
    }

    /// Returns the volumes whose devices can't grow to their declared size, each with its actual size in bytes.
    pub fn undersized_volumes(&self, state: &State) -> BTreeMap<VolumeName, u64> {
        let known = |(name, volume): (&VolumeName, &Volume)| {
            Some((name.clone(), self.undersized_bytes(name.as_str(), volume)?))
        };
        state.volumes.iter().filter_map(known).collect()
    }

    /// Returns the size of a volume's device, if it can't grow to the declared size. The device has the size of the
    /// active replica. While none is active, it is that of the largest, provided that all report that they can't grow.
    pub(super) fn undersized_bytes(&self, name: &str, volume: &Volume) -> Option<u64> {
        let bytes = |node: &NodeId| Some(self.reports.get(node)?.replicas.get(name)?.not_grown_bytes);
        let known = |node| bytes(node).filter(|bytes| *bytes > 0);
        let actual_bytes = match &volume.active {
            Some(active) => known(active),
            None => volume.replicas.keys().map(known).try_fold(0, |most, bytes| Some(bytes?.max(most))),
        };
        actual_bytes.filter(|bytes| *bytes < volume.size_bytes && !volume.driver.is_folder())
    }
}

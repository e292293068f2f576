//! Which images of radiators that have left may be overwritten when such a machine joins again. An image is listed only
//! while the volume is known to have every acknowledged write that the image has.

use crate::Feature;
use crate::name::NodeId;
use crate::state::State;

/// How many are listed for one volume. The oldest goes first: its image is then kept like any other.
const FORMER_MAX: usize = 8;

impl State {
    /// Lists the replicas of a member that leaves, except those that may have later writes than the others.
    pub(super) fn list_former_replicas(&mut self, node: NodeId) {
        if !self.has(Feature::FormerReplicas) {
            return;
        }
        for (name, volume) in &self.volumes {
            // With this member goes the record that the volume may have lost writes, which listed images may have.
            if volume.passed_over.contains_key(&node) {
                self.former_replicas.remove(name);
                continue;
            }
            let Some(id) = volume.replicas.get(&node).filter(|_| !volume.driver.is_folder()) else {
                continue;
            };
            let listed = self.former_replicas.entry(name.clone()).or_default();
            listed.push(*id);
            listed.drain(..listed.len().saturating_sub(FORMER_MAX));
        }
    }
}

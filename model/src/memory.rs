//! What decisions need to know of the past. The list of events can't serve for that: it keeps only the last ones, so a
//! busy feature would push out what the others rely on.

use crate::event::{Event, Weight};
use crate::name::{NodeId, RadiatorName, UnixMs, VolumeName};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The topic of what comparisons of replicas find. A volume's findings share a key, which counts as a topic of its own,
/// and each of them is remembered.
pub const FINDINGS_TOPIC: &str = "check";

/// Most events that are remembered of one topic.
pub const TOLD_MAX: usize = 128;

/// An event is forgotten after 30 days, ms. So a trouble that lasts or returns is told again, even if nobody told its end.
pub const TOLD_FOR_MS: UnixMs = 30 * 24 * 3_600_000;

/// Most removals that are remembered of one replica. The pause before the next one has stopped growing by then.
const REMOVALS_MAX: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// When the replicas of each volume were removed since home.yaml was last applied, oldest first.
    replica_removals: BTreeMap<VolumeName, BTreeMap<NodeId, Vec<UnixMs>>>,

    /// The names of members that have left.
    former_members: BTreeSet<RadiatorName>,
    /// The last event of each key, oldest first, by topic. Copies of the state share the lists.
    told: BTreeMap<String, Arc<Vec<Event>>>,
}

fn topic(key: &str) -> &str {
    key.split('/').next().filter(|topic| *topic != FINDINGS_TOPIC).unwrap_or(key)
}

impl Memory {
    pub(crate) fn note_replica_removal(&mut self, volume: &VolumeName, node: NodeId, at: UnixMs) {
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

    pub(crate) fn note_departure(&mut self, name: RadiatorName) {
        self.former_members.insert(name);
    }

    pub(crate) fn has_left(&self, name: &RadiatorName) -> bool {
        self.former_members.contains(name)
    }

    /// A full topic forgets its oldest note, and only without one its oldest mail, which might be sent again.
    pub(crate) fn note_event(&mut self, event: &Event) {
        self.forget_events_before(event.at_ms.saturating_sub(TOLD_FOR_MS));
        let is_finding = event.key.split('/').next() == Some(FINDINGS_TOPIC);
        let told = Arc::make_mut(self.told.entry(topic(&event.key).to_owned()).or_default());
        told.retain(|old| old.key != event.key || (is_finding && old.text != event.text));
        if told.len() >= TOLD_MAX {
            told.remove(told.iter().position(|old| old.weight == Weight::Note).unwrap_or(0));
        }
        told.push(event.clone());
    }

    fn forget_events_before(&mut self, at: UnixMs) {
        self.told.retain(|_, told| {
            if told.iter().any(|event| event.at_ms < at) {
                Arc::make_mut(told).retain(|event| event.at_ms >= at);
            }
            !told.is_empty()
        });
    }

    /// What is remembered of the topic of that key, oldest first.
    pub(crate) fn told(&self, key: &str) -> &[Event] {
        self.told.get(topic(key)).map_or(&[], |told| told.as_slice())
    }
}

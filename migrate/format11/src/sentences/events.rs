//! The list of events, read as the memory that it is below `Feature::Memory`.

use crate::event::Event;
use crate::memory::Memory;
use crate::name::{NodeId, RadiatorName, UnixMs, VolumeName};
use crate::state::State;

pub fn all(state: &State) -> impl DoubleEndedIterator<Item = &Event> {
    state.events.iter()
}

/// When a replica was removed since home.yaml was last applied and its radiator joined, oldest first.
pub fn replica_removals(state: &State, volume: &VolumeName, node: NodeId) -> Vec<UnixMs> {
    let name = state.name_of(node);
    let (removed, joined) = (format!("{volume} is kept on {name} no more"), format!("{name} joined"));
    let since = all(state).rev().take_while(|event| event.key != "apply" && event.text != joined);
    let mut times: Vec<UnixMs> =
        since.filter(|event| event.text == removed).map(|event| event.at_ms).collect();
    times.reverse();
    times
}

/// The members that have left.
pub fn departures(state: &State) -> impl Iterator<Item = RadiatorName> {
    all(state).filter_map(|event| event.text.strip_suffix(" left the home")?.parse().ok())
}

/// The memory with which a home begins when its last older member is upgraded.
pub fn memory(state: &State) -> Memory {
    let mut memory = Memory::default();
    all(state).for_each(|event| memory.note_event(event));
    departures(state).for_each(|name| memory.note_departure(name));
    for volume in state.volumes.keys() {
        for node in state.members.keys() {
            for at in replica_removals(state, volume, *node) {
                memory.note_replica_removal(volume, *node, at);
            }
        }
    }
    memory
}

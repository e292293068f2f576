//! How long the leader has known what the state says now, by its own clock. Times in the state come from the clocks of
//! other members, and say nothing about whether a report is older than a change.

use crate::name::VolumeName;
use crate::state::{State, Volume};
use std::collections::BTreeMap;

/// When the leader first saw the present home.yaml and the present set of each volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownSince {
    now_ms: u64,
    /// The revision of home.yaml.
    declared: KnownVersion,
    /// The set version of each volume.
    sets: BTreeMap<VolumeName, KnownVersion>,
}

/// A version number, and when the leader first saw it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct KnownVersion {
    version: u64,
    since_ms: u64,
}

fn revision(state: &State) -> u64 {
    state.declared.as_ref().map_or(0, |declared| declared.revision)
}

impl KnownSince {
    /// Records the present state. `now_ms` may come from any clock that never goes back.
    pub fn observe(&mut self, state: &State, now_ms: u64) {
        self.now_ms = now_ms;
        if self.declared.version != revision(state) {
            self.declared = KnownVersion { version: revision(state), since_ms: now_ms };
        }

        self.sets.retain(|name, _| state.volumes.contains_key(name));
        for (name, volume) in &state.volumes {
            let present = KnownVersion { version: volume.set_version, since_ms: now_ms };
            let known = self.sets.entry(name.clone()).or_insert(present);
            if known.version != present.version {
                *known = present;
            }
        }
    }

    /// Returns how long the present home.yaml has been known.
    pub fn declared_ms(&self, state: &State) -> u64 {
        if self.declared.version == revision(state) { self.now_ms - self.declared.since_ms } else { 0 }
    }

    /// Returns how long the volume's present set has been known.
    pub fn set_ms(&self, name: &VolumeName, volume: &Volume) -> u64 {
        match self.sets.get(name) {
            Some(known) if known.version == volume.set_version => self.now_ms - known.since_ms,
            _ => 0,
        }
    }
}

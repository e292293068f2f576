//! How long the leader has known what the state says now, by its own clock. Times in the state come from the clocks of
//! other members, and say nothing about whether a report is older than a change.

use crate::name::VolumeName;
use crate::state::{State, Volume};
use std::collections::BTreeMap;

/// When the leader first saw the present home.yaml and the present set of each volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownSince {
    now_ms: u64,
    /// The revision of home.yaml, and since when.
    declared: (u64, u64),
    /// The set version of each volume, and since when.
    sets: BTreeMap<VolumeName, (u64, u64)>,
}

fn revision(state: &State) -> u64 {
    state.declared.as_ref().map_or(0, |declared| declared.revision)
}

impl KnownSince {
    /// Takes note of the present state. The clock may be any that never goes back.
    pub fn observe(&mut self, state: &State, now_ms: u64) {
        self.now_ms = now_ms;
        if self.declared.0 != revision(state) {
            self.declared = (revision(state), now_ms);
        }
        self.sets.retain(|name, _| state.volumes.contains_key(name));
        for (name, volume) in &state.volumes {
            let known = self.sets.entry(name.clone()).or_insert((volume.set_version, now_ms));
            if known.0 != volume.set_version {
                *known = (volume.set_version, now_ms);
            }
        }
    }

    /// How long the present home.yaml has been known, ms.
    pub fn declared_ms(&self, state: &State) -> u64 {
        let (known, since_ms) = self.declared;
        if known == revision(state) { self.now_ms - since_ms } else { 0 }
    }

    /// How long the volume's present set has been known, ms.
    pub fn set_ms(&self, name: &VolumeName, volume: &Volume) -> u64 {
        match self.sets.get(name) {
            Some((known, since_ms)) if *known == volume.set_version => self.now_ms - since_ms,
            _ => 0,
        }
    }
}

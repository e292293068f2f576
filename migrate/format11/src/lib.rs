//! The state machine of formats 0 to 11, as the last program of format 11 had it, without what replaying a log does not
//! need. Only `thermidor-migrate` uses it.
//!
//! **This crate is never changed**, not even to correct a mistake or to reword an event: it must give the state that the
//! members of a home have agreed on. A correction is a step of the migration.

#![forbid(unsafe_code)]

mod app_data;
mod app_hold;
mod app_start;
mod apply;
mod auto_update;
mod backup;
mod backup_days;
mod backup_order;
mod backup_places;
mod base64_bytes;
mod build_contexts;
mod command;
mod disaster_recovery;
mod energy;
mod energy_ledger;
mod event;
mod feature;
mod folder_look;
mod friends;
mod gateway;
mod gateway_use;
mod heat;
mod image_name;
mod lease_extension;
mod mail;
mod memory;
mod name;
mod open_enum;
mod page;
mod place_address;
mod problem;
mod recall;
mod replica;
mod restore;
mod rewind;
mod sealed;
mod sentences;
mod shared_folders;
mod spec;
mod spread;
mod spread_places;
mod state;
mod superseded;
mod timing;
mod unknown_names;
mod update;

use command::{Command, Proposal};
use feature::Feature;
use open_enum::open_enum;
use state::State;

/// A state of format 0 to 11. It goes in and out as JSON, so that no type of this crate is seen outside.
#[derive(Default)]
pub struct OldState(State);

impl OldState {
    pub fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json).map(Self)
    }

    pub fn to_json(&self) -> serde_json::Result<String> {
        serde_json::to_string(&self.0)
    }

    pub fn format(&self) -> u32 {
        self.0.feature_level
    }

    /// Applies the command of the log entry with this index. A refused command changes nothing, and is no error.
    pub fn apply(&mut self, index: u64, at_ms: u64, command: &str) -> serde_json::Result<()> {
        match serde_json::from_str(command)? {
            // Other entries came first, and the state in the command lacks them.
            Command::RaiseFeatureLevel { after, .. } if after != index.saturating_sub(1) => {}
            command => _ = self.0.apply(&Proposal { at_ms, command }),
        }
        Ok(())
    }

    /// Builds the memory from the events, as a raise did, if the format is too old to have one.
    pub fn fill_memory(&mut self) {
        if !self.0.has(Feature::Memory) {
            self.0.memory = sentences::events::memory(&self.0);
        }
    }
}

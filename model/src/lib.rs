//! Thermidor's decisions, as pure functions. Nothing here reads a clock, a file or a socket: time, randomness and
//! reports come in as arguments, so every decision can be tested as a table and replayed from a seed.

#![forbid(unsafe_code)]

pub mod app_data;
pub mod app_hold;
pub mod app_start;
pub mod app_updates;
pub mod apply;
pub mod auto_update;
mod backoff;
pub mod backup;
pub mod backup_check;
pub mod backup_days;
pub mod backup_order;
mod backup_places;
pub mod backup_sources;
pub mod base64_bytes;
mod build_contexts;
pub mod command;
pub mod disaster_recovery;
pub mod disks_in_turn;
pub mod energy;
pub mod energy_ledger;
mod event;
pub mod fingerprint;
pub mod folder_look;
pub mod friends;
pub mod gateway;
pub mod gateway_use;
pub mod heat;
pub mod host_needs;
pub mod image_name;
pub mod invariants;
pub mod kept_backups;
mod known_since;
pub mod lan;
pub mod lease;
mod lease_extension;
pub mod mail;
pub mod memory;
pub mod name;
mod open_enum;
mod own_channels;
pub mod page;
pub mod place_address;
pub mod place_fault;
pub mod problem;
mod recall;
pub mod reconcile;
pub mod replica;
pub mod restore;
pub mod restore_part;
pub mod rewind;
pub mod scrub;
mod sealed;
pub mod sentences;
mod shared_folders;
pub mod spec;
pub mod spread;
mod spread_places;
pub mod state;
pub mod superseded;
pub mod telemetry;
#[doc(hidden)]
pub mod testing;
pub mod time_zone;
pub mod timing;
mod unknown_names;
pub mod update;
pub mod volume_history;

pub use backoff::Backoff;
pub use command::{Command, Outcome, Proposal, Refusal};
pub use known_since::KnownSince;
pub use name::{NodeId, RadiatorName, ReplicaId, ServiceName, SnapshotName, VolumeName};
pub use problem::{Problem, ProblemCode, ProblemSubject};
pub use state::State;

//! The home's replicated state and Thermidor's decisions, as pure functions. Nothing here reads a clock, a file or a
//! socket: time, randomness and reports come in as arguments, so every decision can be tested as a table and replayed
//! from a seed.
//!
//! - [`spec`] has what people declare in home.yaml.
//! - [`State`] is everything that the members agree on, and [`invariants`] lists what must hold in it.
//! - A [`Command`] changes the state through [`State::apply`], or is refused with a [`Refusal`].
//! - [`lease`] has the rules by which a radiator may run a service, and [`reconcile`] decides its next steps.
//! - [`event`] and [`problem`] describe what has happened and what is wrong. [`notification`] decides which of these
//!   the household is notified of.
//!
//! Every member applies the same proposals in the same order, and so arrives at the same state:
//!
//! ```no_run
//! use thermidor_model::{Command, Outcome, Proposal, State};
//!
//! # let now_ms = 0;
//! let mut state = State::default();
//! let proposal = Proposal { at_ms: now_ms, command: Command::Leave { node: 3 } };
//! if let Outcome::Refused(refusal) = state.apply(&proposal) {
//!     eprintln!("nothing was changed: {refusal}");
//! }
//! ```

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
pub mod backup_images;
pub mod backup_order;
mod backup_places;
pub mod backup_sources;
pub mod base64_bytes;
mod build_contexts;
pub mod command;
pub mod completion;
pub mod disaster_recovery;
pub mod disks_in_turn;
pub mod energy;
pub mod energy_ledger;
pub mod event;
pub mod failure;
pub mod fingerprint;
pub mod folder_observation;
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
pub mod layer;
pub mod lease;
mod lease_extension;
pub mod left_out;
pub mod lost_files;
pub mod mail;
pub mod memory;
pub mod name;
pub mod notification;
mod open_enum;
mod own_channels;
pub mod page;
pub mod place_address;
pub mod place_fault;
pub mod placement;
mod principal;
pub mod printable;
pub mod problem;
mod recall;
pub mod reconcile;
pub mod refusal;
pub mod replica;
pub mod restore;
pub mod restore_impossible;
pub mod restore_part;
pub mod restore_result;
pub mod rewind;
pub mod scrub;
mod sealed;
mod shared_folders;
pub mod site_dns;
pub mod spec;
pub mod spread;
mod spread_places;
pub mod state;
pub mod superseded;
pub mod telemetry;
#[doc(hidden)]
pub mod testing;
pub mod tie_breaker;
pub mod time_zone;
pub mod timing;
pub mod update;
pub mod update_cause;
pub mod volume_history;
pub mod way_back;

pub use backoff::Backoff;
pub use command::{Command, Outcome, Proposal};
pub use known_since::KnownSince;
pub use name::{NodeId, RadiatorName, ReplicaId, ServiceName, SnapshotName, VolumeName};
pub use problem::{Problem, ProblemCode, ProblemSubject};
pub use refusal::Refusal;
pub use state::State;

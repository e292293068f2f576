//! Raft's log and state machine on disk.

pub mod disk_reserve;
pub(crate) mod lineage;
mod log_change;
pub(crate) mod log_entry;
mod log_file;
mod log_folder;
mod log_records;
pub mod log_store;
mod published_state;
pub(crate) mod reading;
pub mod state_machine;
pub(crate) mod stored;

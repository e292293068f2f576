//! Raft's log and state machine on disk.

pub mod disk_reserve;
pub(crate) mod lineage;
mod log_change;
mod log_file;
mod log_folder;
mod log_records;
mod log_redb;
pub mod log_store;
mod published_state;
pub mod state_machine;

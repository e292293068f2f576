//! Reads a home's version and state from a disk, for an upgrade. Nothing is written or locked, so a daemon of any
//! version may run meanwhile.

use super::log_store::LogCopy;
use super::stored::{SNAPSHOT, StoredState, version_of_snapshot};
use crate::membership::rescue::raft_dir;
use crate::version::Version;
use openraft::EntryPayload;
use std::io;
use std::path::Path;
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::State;

/// The newest version with which the home has begun, as far as this disk knows.
pub fn committed_version(data: &Path) -> io::Result<Version> {
    let dir = raft_dir(data);
    // The log is read first, because entries leave it only after a snapshot has them.
    let log = LogCopy::read(&dir)?;
    let snapshot = durable_file::read_if_there(&dir.join(SNAPSHOT))?;
    let stored = match snapshot {
        Some(bytes) => version_of_snapshot(&bytes)?,
        None => Version::FROZEN,
    };

    let committed = log.entries.into_iter().filter(|entry| Some(entry.log_id) <= log.committed);
    let versions = committed.filter_map(|entry| match entry.payload {
        EntryPayload::Normal(logged) => Some(logged.version),
        _ => None,
    });
    Ok(versions.fold(stored, Version::max))
}

/// The state that this program would make of the disk's whole log.
pub fn rehearse(data: &Path) -> io::Result<State> {
    let dir = raft_dir(data);
    let log = LogCopy::read(&dir)?;
    Ok(Arc::unwrap_or_clone(StoredState::after_all(&dir, log.entries)?.state))
}

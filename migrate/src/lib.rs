//! Converts the states and logs of older releases to the present format, so that no other crate needs to know an older one.
//!
//! [`replay`] brings an old state to the end of its log, by the rules under which the log was written. [`state`] then
//! converts it.

#![forbid(unsafe_code)]

mod from_format11;
pub mod redb_log;

use serde::Deserialize;
use serde_json::value::RawValue;
use thermidor_format11::OldState;
use thermidor_model::State;
use thermidor_model::state::FORMAT;

/// The last format whose log [`replay`] can apply. A later one is replayed by the program that wrote it.
pub const LAST_FROZEN: u32 = 11;

const _: () = assert!(FORMAT == 12, "`state` needs a conversion from the format before this one");

/// A log entry of a format up to [`LAST_FROZEN`] that holds a command.
#[derive(Debug, Clone, Copy)]
pub struct OldProposal<'a> {
    /// Its place in the log, which counts the entries without a command too.
    pub index: u64,
    pub at_ms: u64,
    pub command: &'a RawValue,
}

#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error(
        "the home's state has format {0} and this program reads up to format {FORMAT}: install the newer thermidor"
    )]
    Newer(u32),
    #[error("a log of format {0} can only be replayed by the program that wrote it")]
    NotFrozen(u32),
    #[error("the home's state is damaged")]
    DamagedState(#[from] serde_json::Error),
    #[error("entry {index} of the home's log is damaged")]
    DamagedEntry { index: u64, source: serde_json::Error },
}

impl From<MigrateError> for std::io::Error {
    fn from(error: MigrateError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Applies the proposals as the last program of format 11 did. The result still has the old format. `None` is the state
/// before the first entry.
pub fn replay(state: Option<&RawValue>, proposals: &[OldProposal]) -> Result<Box<RawValue>, MigrateError> {
    let mut state = match state {
        Some(stored) => {
            require_frozen(format_of(stored)?)?;
            OldState::from_json(stored.get())?
        }
        None => OldState::default(),
    };

    for &OldProposal { index, at_ms, command } in proposals {
        state
            .apply(index, at_ms, command.get())
            .map_err(|source| MigrateError::DamagedEntry { index, source })?;
        // A state that an entry has only labelled with a later format would never be migrated.
        require_frozen(state.format())?;
    }
    Ok(RawValue::from_string(state.to_json()?)?)
}

/// Reads a state from a snapshot, a log entry or a backup, and converts it if its format is older than the present one.
pub fn state(stored: &RawValue) -> Result<State, MigrateError> {
    match format_of(stored)? {
        ..=LAST_FROZEN => Ok(serde_json::from_str(&from_format11::convert(stored.get())?)?),
        FORMAT => Ok(serde_json::from_str(stored.get())?),
        newer => Err(MigrateError::Newer(newer)),
    }
}

fn require_frozen(format: u32) -> Result<(), MigrateError> {
    if format > LAST_FROZEN { Err(MigrateError::NotFrozen(format)) } else { Ok(()) }
}

/// Reads nothing but the format, because the rest of a newer state may look quite different.
fn format_of(stored: &RawValue) -> serde_json::Result<u32> {
    #[derive(Deserialize)]
    struct Header {
        #[serde(default)]
        feature_level: u32,
    }
    serde_json::from_str(stored.get()).map(|header: Header| header.feature_level)
}

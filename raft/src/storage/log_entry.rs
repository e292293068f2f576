//! A proposal as it is in the log. Its command stays text until it is applied, so a member can store and pass on entries of
//! any version. This form is fixed for ever.

use crate::codec;
use crate::version::Version;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use thermidor_host::clock::unix_ms;
use thermidor_model::Proposal;
use thermidor_model::name::UnixMs;

#[derive(Debug, Clone, Serialize, Deserialize, derive_more::Display)]
#[display("a proposal of version {version}")]
pub struct Logged {
    pub(crate) at_ms: UnixMs,
    pub(crate) command: Arc<RawValue>,
    /// That of the leader which has added it.
    #[serde(default = "Version::frozen", skip_serializing_if = "Version::is_frozen")]
    pub(crate) version: Version,
    /// Whether it is the `Begin` of its version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) begins: bool,
}

/// The command of a `Begin`. Under this name the releases from 1b6871b6 to 0.2.0 can have it in their log, and stop when
/// it is committed.
#[derive(Serialize, Deserialize)]
enum Begin<S> {
    RaiseFeatureLevel {
        level: u32,
        /// The index of the entry before it.
        after: u64,
        /// The leader's state in the old format, without build contexts. Members may have run different programs before;
        /// from here on all of them have this state.
        state: S,
    },
}

impl Logged {
    /// Takes a [`Proposal`] as [`codec`] has encoded it.
    pub(crate) fn of(encoded: &[u8], version: Version) -> Result<Self, codec::CodecError> {
        let Self { at_ms, command, .. } = codec::decode(encoded)?;
        Ok(Self { at_ms, command, version, begins: false })
    }

    pub(crate) fn proposal(&self) -> io::Result<Proposal> {
        Ok(Proposal { at_ms: self.at_ms, command: serde_json::from_str(self.command.get())? })
    }

    /// The `Begin` of a version, for a home whose last entry has the index `after` and has led to this state.
    pub(crate) fn begin(version: Version, after: u64, state: &RawValue) -> io::Result<Self> {
        // Build contexts are named by their hash, so they are the same everywhere, and they can be large.
        let mut state: BTreeMap<String, &RawValue> = serde_json::from_str(state.get())?;
        state.insert("contexts".into(), serde_json::from_str("{}")?);

        let command = to_raw_value(&Begin::RaiseFeatureLevel { level: version.format, after, state })?;
        Ok(Self { at_ms: unix_ms(), command: command.into(), version, begins: true })
    }

    /// The state in a `Begin`.
    pub(crate) fn leaders_state(&self) -> io::Result<&RawValue> {
        let Begin::RaiseFeatureLevel { state, .. } = serde_json::from_str(self.command.get())?;
        Ok(state)
    }
}

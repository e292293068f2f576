//! A proposal as it is in the log. Its command stays text until it is applied, so a member can store and pass on
//! entries of any version. This form is fixed for ever.

use crate::codec;
use crate::version::Version;
use serde::de::IgnoredAny;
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
#[serde(try_from = "Envelope")]
pub struct Logged {
    pub(crate) at_ms: UnixMs,
    pub(crate) command: Arc<RawValue>,
    /// The version of the leader that added the entry.
    #[serde(skip_serializing_if = "Version::is_frozen")]
    pub(crate) version: Version,
    /// Whether the entry is the `Begin` of its version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) begins: bool,
}

/// An entry as any release may have written it.
#[derive(Deserialize)]
struct Envelope {
    at_ms: UnixMs,
    command: Arc<RawValue>,
    version: Option<Version>,
    #[serde(default)]
    begins: bool,
}

impl TryFrom<Envelope> for Logged {
    type Error = serde_json::Error;

    fn try_from(Envelope { at_ms, command, version, begins }: Envelope) -> serde_json::Result<Self> {
        // An old leader passes a `Begin` on without the fields that it does not know.
        if version.is_none() && command.get().starts_with(r#"{"RaiseFeatureLevel":"#) {
            let Begin::<IgnoredAny>::RaiseFeatureLevel { level, .. } = serde_json::from_str(command.get())?;
            if level > Version::FROZEN.format {
                return Ok(Self { at_ms, command, version: Version::FROZEN.next(level), begins: true });
            }
        }
        Ok(Self { at_ms, command, version: version.unwrap_or(Version::FROZEN), begins })
    }
}

/// The command of a `Begin`, the entry with which a version starts in the log. It is named `RaiseFeatureLevel`,
/// because under that name the releases from commit 1b6871b6 to 0.2.0 can have it in their log, and stop when it is
/// committed.
#[derive(Serialize, Deserialize)]
enum Begin<S> {
    RaiseFeatureLevel {
        level: u32,
        /// The index of the entry before the `Begin`.
        after: u64,
        /// The leader's state in the old format, without build contexts. Members may have run different programs
        /// before; from here on all of them have this state.
        state: S,
    },
}

impl Logged {
    /// Converts a [`Proposal`] that [`codec`] has encoded.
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

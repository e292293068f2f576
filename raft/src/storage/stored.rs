//! The state that a log leads to, and its snapshot. What a command does is decided in `thermidor_model` alone, and for
//! the logs of 0.2.0 and before in `thermidor_migrate`.

use super::lineage::Lineage;
use super::log_entry::Logged;
use crate::codec;
use crate::type_config::C;
use crate::version::Version;
use openraft::EntryPayload;
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::io;
use std::path::Path;
use std::sync::Arc;
use thermidor_host::advised::Advised;
use thermidor_host::durable_file;
use thermidor_migrate::OldProposal;
use thermidor_model::state::FORMAT;
use thermidor_model::{Outcome, State};

/// The name of the snapshot's file.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// Everything that the applied entries of a log have led to.
#[derive(Clone)]
pub(crate) struct StoredState {
    pub(crate) applied: Option<LogIdOf<C>>,
    pub(crate) membership: StoredMembershipOf<C>,
    pub(crate) state: Arc<State>,
    pub(super) lineage: Lineage,
    /// The version with which the home has last begun.
    version: Version,
    /// The state as the old program has it, while the version is [`Version::FROZEN`]. `state` is migrated from this.
    old_state: Option<Arc<RawValue>>,
    /// Old proposals, with their indexes, that are not in `old_state` yet.
    unreplayed: Vec<(u64, Logged)>,
}

/// A snapshot, as it is sent and stored.
#[derive(Serialize, Deserialize)]
struct Snapshot<S> {
    applied: Option<LogIdOf<C>>,
    membership: StoredMembershipOf<C>,
    state: S,
    #[serde(default)]
    lineage: Lineage,
    #[serde(default = "Version::frozen", skip_serializing_if = "Version::is_frozen")]
    version: Version,
}

/// Returns the version of a snapshot, which can be read whichever version wrote it.
pub(super) fn version_of_snapshot(bytes: &[u8]) -> io::Result<Version> {
    Ok(codec::decode::<Snapshot<serde::de::IgnoredAny>>(bytes)?.version)
}

fn refuse_newer(home: Version, program: Version) -> io::Result<()> {
    if home <= program {
        return Ok(());
    }
    let text = format!(
        "the home has switched to a newer program than this one (format {home} instead of {program})"
    );
    Err(io::Error::other(Advised::new(text, "install the newer thermidor")))
}

fn migrated(old: &RawValue) -> io::Result<State> {
    Ok(thermidor_migrate::state(old)?)
}

impl StoredState {
    /// Returns the state before the first entry of a log.
    pub(crate) fn empty(version: Version) -> Self {
        Self {
            applied: None,
            membership: StoredMembershipOf::<C>::default(),
            state: Arc::default(),
            lineage: Lineage::default(),
            version,
            old_state: None,
            unreplayed: Vec::new(),
        }
    }

    /// Gives a new member its first snapshot. A log without a snapshot is from 0.2.0 or an earlier release, and those
    /// releases refuse a folder with this one.
    pub(crate) fn create(dir: &Path, version: Version) -> io::Result<()> {
        durable_file::make_dir(dir)?;
        durable_file::write_atomic(&dir.join(SNAPSHOT), &Self::empty(version).to_bytes()?)
    }

    /// Decodes a snapshot. The snapshot of a newer version than `program` is refused.
    pub(super) fn from_bytes(bytes: &[u8], program: Version) -> io::Result<Self> {
        let Snapshot::<Arc<RawValue>> { applied, membership, state, lineage, version } =
            codec::decode(bytes)?;
        refuse_newer(version, program)?;
        Ok(Self {
            applied,
            membership,
            state: Arc::new(migrated(&state)?),
            lineage,
            version,
            old_state: version.is_frozen().then_some(state),
            unreplayed: Vec::new(),
        })
    }

    pub(super) fn read(file: &Path, program: Version) -> io::Result<Option<Self>> {
        durable_file::read_if_there(file)?.map(|bytes| Self::from_bytes(&bytes, program)).transpose()
    }

    /// The state after the snapshot in that folder and all of these entries, whether or not they are committed.
    pub(crate) fn after_all(dir: &Path, entries: Vec<EntryOf<C>>) -> io::Result<Self> {
        let any_round = Version { format: FORMAT, round: u32::MAX };
        let snapshot = Self::read(&dir.join(SNAPSHOT), any_round)?;
        let mut stored = snapshot.unwrap_or_else(|| Self::empty(Version::FROZEN));

        for entry in entries {
            if Some(entry.log_id) > stored.applied {
                stored.apply(entry, any_round)?;
            }
        }
        stored.replay()?;
        Ok(stored)
    }

    /// Encodes a snapshot in the format of its version, so that the old program can go on with it after a trial.
    pub(crate) fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let membership = self.membership.clone();
        let lineage = self.lineage.clone();
        let state = self.stored_state()?;
        Ok(codec::encode(&Snapshot {
            applied: self.applied,
            membership,
            state,
            lineage,
            version: self.version,
        })?)
    }

    pub(super) fn stored_state(&self) -> io::Result<Arc<RawValue>> {
        if !self.unreplayed.is_empty() {
            return Err(io::Error::other("the old log is still being replayed"));
        }
        Ok(match &self.old_state {
            Some(old) => old.clone(),
            None if self.version.is_frozen() => thermidor_migrate::replay(None, &[])?.into(),
            None => to_raw_value(&*self.state)?.into(),
        })
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    /// Makes the state that of `version` from now on.
    pub(crate) fn begin_with(&mut self, version: Version) {
        self.version = version;
        self.old_state = None;
    }

    /// Applies one entry; old proposals wait for [`Self::replay`]. The state is copied only if another thread still
    /// reads it, and then once for many entries.
    pub(super) fn apply(&mut self, entry: EntryOf<C>, program: Version) -> io::Result<Outcome> {
        if let EntryPayload::Normal(logged) = &entry.payload {
            refuse_newer(logged.version, program)?;
        }
        self.applied = Some(entry.log_id);
        self.lineage.apply(&entry, self.membership.voter_ids().count());

        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembershipOf::<C>::new(Some(entry.log_id), membership);
            }
            EntryPayload::Normal(logged) => return self.apply_proposal(entry.log_id.index, logged),
        }
        Ok(Outcome::Done)
    }

    fn apply_proposal(&mut self, index: u64, logged: Logged) -> io::Result<Outcome> {
        if logged.begins && logged.version > self.version {
            self.replay()?;
            let contexts = self.state.contexts.clone();
            self.state = Arc::new(State { contexts, ..migrated(logged.leaders_state()?)? });
            self.begin_with(logged.version);
        } else if logged.begins || logged.version != self.version {
            // A leader that went back to the old program has added this after the `Begin`, at which it then stopped.
            if self.state.home.is_none() {
                return Err(io::Error::other(
                    "the log begins with entries of another version than this member's",
                ));
            }
        } else if self.version.is_frozen() {
            self.unreplayed.push((index, logged));
        } else {
            return Ok(Arc::make_mut(&mut self.state).apply(&logged.proposal()?));
        }
        Ok(Outcome::Done)
    }

    /// Brings the state up to date with the old proposals, all at once.
    pub(super) fn replay(&mut self) -> io::Result<()> {
        if self.unreplayed.is_empty() {
            return Ok(());
        }

        let unreplayed = std::mem::take(&mut self.unreplayed);
        let proposals: Vec<_> = unreplayed
            .iter()
            .map(|(index, logged)| OldProposal {
                index: *index,
                at_ms: logged.at_ms,
                command: &logged.command,
            })
            .collect();
        let old = thermidor_migrate::replay(self.old_state.as_deref(), &proposals)?;

        self.state = Arc::new(migrated(&old)?);
        self.old_state = Some(old.into());
        Ok(())
    }

    pub(super) fn meta(&self) -> SnapshotMetaOf<C> {
        SnapshotMetaOf::<C> { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

#[cfg(test)]
mod tests;

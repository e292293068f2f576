//! `recover`: creates the home again from its export, on an empty machine, when nothing else is left. Like `rescue`
//! this makes a home of one member in the next generation, but here no existing data can be damaged.

use crate::identity::{
    Authority, ExportedKeys, Identity, IdentityError, IdentityParts, LocalMember, MemberKey, identity_dir,
};
use crate::membership::rescue::{build_raft, make_only_member, new_dir, raft_dir};
use crate::storage::stored::StoredState;
use crate::version::Version;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file;
use thermidor_model::disaster_recovery::Recoverer;
use thermidor_model::name::UnixMs;
use thermidor_model::state::Role;
use thermidor_model::{RadiatorName, State};

/// The export, and the machine that becomes the home.
#[derive(Clone)]
pub struct RecoverOptions {
    /// The data folder; must not belong to a member.
    pub data: PathBuf,
    /// The exported state.
    pub state: State,
    pub keys: ExportedKeys,
    pub radiator: RadiatorName,
    /// The address that the radiator listens on, and at which other members reach it.
    pub address: SocketAddr,
}

/// Why the home was not recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{0} belongs to a home already")]
    Already(PathBuf),
    #[error("the export contains no home")]
    NoHome,
    /// The machine listens on all addresses, and none was given to reach it at.
    #[error("other radiators need one address to reach this one")]
    Address,
    /// The keys do not belong to that state, or can't be stored.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("can't write the home's log")]
    Io(#[from] io::Error),
}

impl RecoverError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Already(_) => Some("run this on an empty machine, or with another --data"),
            Self::Address => Some(super::bootstrap::ADDRESS_HINT),
            Self::Identity(error) => error.hint(),
            _ => None,
        }
    }
}

/// Makes this radiator a home of its own from an export. The last step makes the folder a member's, so after an
/// interruption this can simply run again. Returns the state with which the first [`crate::Node::start`] begins.
pub async fn recover(options: RecoverOptions) -> Result<State, RecoverError> {
    recover_at(options, unix_ms()).await
}

/// Like [`recover`], at a given time. The clock of an empty machine may be behind, and backups that seem to be from the
/// future would not count as the home's.
pub async fn recover_at(options: RecoverOptions, now: UnixMs) -> Result<State, RecoverError> {
    let RecoverOptions { data, state, keys, radiator, address } = options;
    if Identity::exists(&data) {
        return Err(RecoverError::Already(data));
    }
    if address.ip().is_unspecified() {
        return Err(RecoverError::Address);
    }
    let home = state.home.clone().ok_or(RecoverError::NoHome)?;
    let home_keys = keys.check(&state)?;
    let authority = Authority::load(&state.authority_pem, &keys.authority_key_pem)?;

    durable_file::make_dir(&data)?;
    let key = MemberKey::generate()?;
    let recoverer = Recoverer { radiator, address, key: key.hash() };
    let (node, state) = state.recovered(now, &recoverer);
    let generation = state.generation;
    let own = LocalMember {
        node,
        home: home.clone(),
        role: Role::Radiator,
        advertise_ip: address.ip(),
        timing: state.timing,
        keys: state.keys.number,
    };

    let mut stored = StoredState::empty(Version::of_this_program(&data)?);
    stored.state = Arc::new(state.clone());
    make_only_member(&mut stored, node, 0);
    build_raft(&data, &stored).await?;

    // An interrupted recovery may have left a folder. Nobody has started on it, because there was no identity.
    durable_file::remove_dir_if_there(&raft_dir(&data))?;
    std::fs::rename(new_dir(&data), raft_dir(&data))?;
    durable_file::sync_dir(&data)?;

    let parts = IdentityParts {
        own,
        certificate_pem: authority.issue(&key, &home, node, generation)?,
        authority_pem: authority.pem().to_string(),
        authority_key_pem: Some(authority.key_pem().to_string()),
        home_keys,
    };
    parts.store(&key.pem(), &identity_dir(&data))?;
    Ok(state)
}

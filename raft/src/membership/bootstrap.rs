//! `init`: creates a home of one radiator. This makes the identity; the first start of the daemon founds the home.

use crate::codec;
use crate::identity::{
    Authority, HomeKey, Identity, IdentityError, IdentityParts, LocalMember, MemberKey, identity_dir,
};
use crate::node::Node;
use crate::node::start::StartError;
use openraft::BasicNode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_host::durable_file;
use thermidor_model::name::HomeName;
use thermidor_model::state::Role;
use thermidor_model::timing::{Timing, UnsafeTiming};
use thermidor_model::{Command, Outcome, RadiatorName};
use tokio::time::Instant;

/// A home of one is founded in milliseconds; a disk that takes longer is broken.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub struct InitOptions {
    /// The data folder; must not belong to a member yet.
    pub data: PathBuf,
    pub home: HomeName,
    pub radiator: RadiatorName,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The address at which other members reach this one, or `None` for the one that it listens on.
    pub advertise: Option<SocketAddr>,
    pub timing: Timing,
}

pub(super) const ALREADY_HINT: &str =
    "`thermidor status` shows it, `thermidor leave` removes this machine from it";
pub(super) const ADDRESS_HINT: &str = "name it with --listen IP";

/// Why a home was not created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{0} belongs to a home already")]
    Already(PathBuf),
    /// The machine listens on all addresses, and none was given to reach it at.
    #[error("other radiators need one address to reach this one")]
    Address,
    #[error("the home's timing is invalid: {0}")]
    Timing(UnsafeTiming),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("can't write {0}")]
    Io(PathBuf, #[source] std::io::Error),
}

impl InitError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Already(_) => Some(ALREADY_HINT),
            Self::Address => Some(ADDRESS_HINT),
            Self::Identity(error) => error.hint(),
            _ => None,
        }
    }
}

/// What the first start proposes.
#[derive(Serialize, Deserialize)]
struct BootstrapProposal {
    home: HomeName,
    radiator: RadiatorName,
    authority_pem: String,
    timing: Timing,
}

/// The address at which other members reach this one. Port 0 stands for the listener's port.
pub(crate) fn address_to_advertise(listen: SocketAddr, advertise: Option<SocketAddr>) -> Option<SocketAddr> {
    let address = advertise.unwrap_or(listen);
    if address.ip().is_unspecified() { None } else { Some(address) }
}

fn path(data: &Path) -> PathBuf {
    data.join("found.json")
}

/// Creates a home's certificate authority, its home key and its first member. The home itself is founded by the first
/// [`Node::start`] on this folder.
pub fn init(options: &InitOptions) -> Result<(), InitError> {
    let InitOptions { data, home, radiator, listen, advertise, timing } = options;
    if Identity::exists(data) {
        return Err(InitError::Already(data.clone()));
    }
    timing.check().map_err(InitError::Timing)?;
    let address = address_to_advertise(*listen, *advertise).ok_or(InitError::Address)?;

    durable_file::make_dir(data).map_err(|e| InitError::Io(data.clone(), e))?;
    let authority = Authority::generate(home)?;
    let key = MemberKey::generate()?;

    let founding = BootstrapProposal {
        home: home.clone(),
        radiator: radiator.clone(),
        authority_pem: authority.pem().to_string(),
        timing: *timing,
    };
    // This is written before the identity, since with an identity the folder belongs to a member.
    let bytes = codec::encode(&founding).map_err(|e| InitError::Io(path(data), e.into()))?;
    durable_file::write_atomic(&path(data), &bytes).map_err(|e| InitError::Io(path(data), e))?;

    let parts = IdentityParts {
        own: LocalMember {
            node: 1,
            home: home.clone(),
            role: Role::Radiator,
            advertise_ip: address.ip(),
            timing: *timing,
            keys: 0,
        },
        certificate_pem: authority.issue(&key, home, 1, 1)?,
        authority_pem: authority.pem().to_string(),
        authority_key_pem: Some(authority.key_pem().to_string()),
        home_keys: BTreeMap::from([(0, HomeKey::generate()?)]),
    };
    parts.store(&key.pem(), &identity_dir(data))?;
    Ok(())
}

/// Whether the first start after `init` is still to come, or was interrupted.
pub(crate) fn is_unfinished(data: &Path) -> std::io::Result<bool> {
    path(data).try_exists()
}

/// Founds the home if this folder was just initialised, or if an earlier first start was interrupted.
pub(crate) async fn bootstrap_if_new(node: &Node) -> Result<(), StartError> {
    let file = path(&node.0.data);
    let io_error = |e| StartError::Io(format!("{} can't be read", file.display()), e);
    let Some(bytes) = durable_file::read_if_there(&file).map_err(io_error)? else { return Ok(()) };
    if !node.has_begun() {
        // The previous version has founded the home.
        return durable_file::remove_if_there(&file).map(drop).map_err(io_error);
    }

    let founding: BootstrapProposal = codec::decode(&bytes).map_err(|e| io_error(e.into()))?;
    let raft_error = |e: &dyn std::error::Error| StartError::Raft(e.to_string());
    if !node.raft().is_initialized().await.map_err(|e| raft_error(&e))? {
        let members = BTreeMap::from([(node.id(), BasicNode::new(node.address()))]);
        node.raft().initialize(members).await.map_err(|e| raft_error(&e))?;
    }
    node.raft().runtime_config().elect(true);

    let command = Command::Found {
        home: founding.home,
        radiator: founding.radiator,
        address: node.address(),
        authority_pem: founding.authority_pem,
        timing: founding.timing,
    };
    let deadline = Instant::now() + FOUNDING_TIMEOUT;
    // A refusal means that an earlier start founded the home and could not remove the file.
    if let Outcome::Refused(reason) = node.propose(command, deadline).await.map_err(|e| raft_error(&e))? {
        tracing::debug!(%reason, "the home was founded before");
    }
    node.pin_key(deadline).await.map_err(|e| raft_error(&e))?;

    durable_file::remove_if_there(&file).map(drop).map_err(io_error)
}

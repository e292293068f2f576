//! DATA/members.json: the members' addresses and keys, for the processes that must find the next leader while the
//! daemon is down.

use crate::codec;
use crate::identity::{Credentials, TrustedKeys};
use crate::rpc::addresses::Addresses;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::durable_file;
use thermidor_model::{NodeId, RadiatorName, State};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Members {
    members: BTreeMap<NodeId, SocketAddr>,
    /// The BLAKE3 hashes of the members' public keys, in hex.
    #[serde(default)]
    keys: BTreeMap<NodeId, String>,
    /// The number that the next member gets, or 0 if this member has not received the state yet.
    #[serde(default)]
    next_node: NodeId,
    /// The authority's certificate, as PEM. If it is empty, the one in the identity is used.
    #[serde(default)]
    authority_pem: String,
    /// This member's name. It stays when the member has left, for the day that the machine joins again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    own_name: Option<RadiatorName>,
}

impl Members {
    fn read(data: &Path) -> io::Result<Option<Self>> {
        let Some(bytes) = durable_file::read_if_there(&path(data))? else { return Ok(None) };
        Ok(Some(codec::decode(&bytes)?))
    }
}

fn path(data: &Path) -> PathBuf {
    data.join("members.json")
}

/// The members' last known addresses; empty if the file does not exist.
pub(crate) fn read(data: &Path) -> io::Result<BTreeMap<NodeId, SocketAddr>> {
    Ok(Members::read(data)?.map(|file| file.members).unwrap_or_default())
}

/// The members of this machine's home when its daemon last ran.
pub fn last_known_members(data: &Path) -> io::Result<Vec<NodeId>> {
    Ok(read(data)?.into_keys().collect())
}

/// Returns the name that this machine has or had in its home, or `None` if only an earlier version has run here.
pub fn last_known_name(data: &Path) -> io::Result<Option<RadiatorName>> {
    Ok(Members::read(data)?.and_then(|file| file.own_name))
}

/// The members to trust, as last known.
pub(crate) fn trusted_keys(data: &Path, authority_pem: &str) -> io::Result<TrustedKeys> {
    let Some(file) = Members::read(data)? else {
        return Ok(TrustedKeys { authority_pem: authority_pem.to_string(), ..TrustedKeys::default() });
    };

    let members = file.members.into_keys().filter(|id| *id < file.next_node).collect();
    let authority_pem =
        if file.authority_pem.is_empty() { authority_pem.to_string() } else { file.authority_pem };
    Ok(TrustedKeys { authority_pem, next_node: file.next_node, members, keys: file.keys })
}

/// Writes what a joining machine was sent about the other members.
pub(crate) fn write(
    data: &Path,
    own_name: RadiatorName,
    members: BTreeMap<NodeId, SocketAddr>,
    keys: BTreeMap<NodeId, String>,
) -> io::Result<()> {
    let file =
        Members { members, keys, next_node: 0, authority_pem: String::new(), own_name: Some(own_name) };
    durable_file::write_atomic(&path(data), &codec::encode(&file)?)
}

/// The members' addresses from the state, and for members that are not in it yet the previously known ones.
fn addresses(state: &State, before: &BTreeMap<NodeId, SocketAddr>) -> BTreeMap<NodeId, SocketAddr> {
    let newer = before.iter().filter(|(id, _)| **id >= state.next_node).map(|(id, a)| (*id, *a));
    state.members.iter().map(|(id, m)| (*id, m.address)).chain(newer).collect()
}

/// Updates addresses, file and trusted members whenever the applied state changes.
pub(crate) fn follow(
    data: PathBuf,
    me: NodeId,
    shared_addresses: Addresses,
    credentials: Arc<Credentials>,
    mut state: watch::Receiver<Arc<State>>,
    stop: CancellationToken,
) {
    // A file that can't be read has ended the start before this.
    let mut own_name = last_known_name(&data).ok().flatten();
    let keep_updated = async move {
        let mut written = None;
        loop {
            let state_now = state.borrow_and_update().clone();
            if let Some(trusted) = TrustedKeys::of(&state_now)
                && let Err(e) = credentials.set_trusted(trusted)
            {
                tracing::error!(error = %e, "the certificate of the home's authority is invalid");
            }

            own_name = state_now.members.get(&me).map(|member| member.name.clone()).or(own_name);
            let current = Members {
                own_name: own_name.clone(),
                members: addresses(&state_now, &shared_addresses.all()),
                keys: state_now.keys.members.clone(),
                next_node: if state_now.authority_pem.is_empty() { 0 } else { state_now.next_node },
                authority_pem: state_now.authority_pem.clone(),
            };
            if written.as_ref() != Some(&current) && !state_now.members.is_empty() {
                shared_addresses.set(current.members.clone());
                match write_in_background(&data, current.clone()).await {
                    Ok(()) => written = Some(current),
                    Err(e) => {
                        tracing::warn!(error = %e, "can't write members.json; trying again at the next change")
                    }
                }
            }

            if state.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::spawn(stop.run_until_cancelled_owned(keep_updated));
}

/// Writes the file on a thread that may block.
async fn write_in_background(data: &Path, members: Members) -> io::Result<()> {
    let file = path(data);
    let write = move || durable_file::write_atomic(&file, &codec::encode(&members)?);
    tokio::task::spawn_blocking(write).await.map_err(io::Error::other)?
}

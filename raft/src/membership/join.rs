//! Both sides of `join TOKEN`. The new machine checks the authority's fingerprint, then sends the token's secret and
//! its public key. The home marks the token as used, through Raft, and only then issues the certificate.

use crate::codec;
use crate::identity::{
    Identity, IdentityError, IdentityParts, LocalMember, MemberKey, identity_dir, key_of_request,
    pinned_client, server_name,
};
use crate::members_file;
use crate::membership::bootstrap::{ADDRESS_HINT, ALREADY_HINT, address_to_advertise};
use crate::membership::invitation::ShownInvitation;
use crate::membership::join_token::{Token, TokenError};
use crate::membership::rescue::raft_dir;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::RequestError;
use crate::rpc::dial::tune_socket;
use crate::rpc::frame::{FRAME_MAX, Frame, framing};
use crate::storage::stored::StoredState;
use crate::version::{Version, VersionFile};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file;

use thermidor_model::state::{FORMAT, Role};
use thermidor_model::{Command, NodeId, Outcome, RadiatorName};
use thermidor_model::{Problem, ProblemCode};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::codec::Framed;

/// The request of a machine that has a token.
pub(crate) const VERB: &str = "home/join";
/// How long one member has to admit a new machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the leader has to remove a member whose join was interrupted.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// A leader that has led for less time may not have received an answer from every member yet.
const LEADERSHIP_AGE_MIN_NS: u64 = 2_000_000_000;

/// A machine that wants to join.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// The data folder; must not belong to a member yet.
    pub data: PathBuf,
    pub token: String,
    pub name: RadiatorName,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The address at which other members reach this one, or `None` for the one that it listens on.
    pub advertise: Option<SocketAddr>,
    /// A witness only votes; it gets neither the home key nor the authority's key. A witness's token implies this.
    pub witness: bool,
}

/// Why a machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{0} belongs to a home already")]
    Already(PathBuf),
    /// The machine listens on all addresses, and none was given to reach it at.
    #[error("other radiators need one address to reach this one")]
    Address,
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("the home refused to admit this machine: {}", .0.text)]
    Refused(Box<Problem>),
    #[error("can't reach any member of the home: {0}")]
    Unreachable(String),
    /// Something answers at the token's last address, but does not have the home's key.
    #[error("can't reach any member of the home: {0}")]
    Stranger(String),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An operation on a file or on the listener failed. The text names it.
    #[error("{0}")]
    Io(String, #[source] std::io::Error),
}

impl JoinError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Already(_) => Some(ALREADY_HINT),
            Self::Address => Some(ADDRESS_HINT),
            Self::Token(error) => error.hint(),
            Self::Refused(problem) => problem.hint.as_deref(),
            Self::Identity(error) => error.hint(),
            _ => None,
        }
    }

    /// Whether a member has the name that this machine wanted.
    pub fn is_name_taken(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.code == ProblemCode::NameTaken)
    }

    fn failed(error: impl std::fmt::Display) -> Self {
        Self::Refused(Box::new(Problem::new(ProblemCode::Refused, error.to_string())))
    }
}

/// Why a request without a certificate has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum AnonymousRequestError {
    #[error("unreachable: {0}")]
    Stranger(String),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// The response to a machine that is not admitted.
#[derive(Serialize, Deserialize)]
struct JoinRefusal {
    refused: Box<Problem>,
}

#[derive(Serialize, Deserialize)]
struct JoinRequest {
    secret: String,
    name: RadiatorName,
    address: SocketAddr,
    witness: bool,
    request_pem: String,
    /// The format of the new machine's program. Every release must be able to read it.
    #[serde(default, rename = "feature_level")]
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Welcome {
    parts: IdentityParts,
    members: BTreeMap<NodeId, SocketAddr>,
    /// The BLAKE3 hashes of the members' public keys, in hex.
    keys: BTreeMap<NodeId, String>,
    version: Version,
}

#[derive(Serialize, Deserialize)]
struct PendingMember {
    name: RadiatorName,
    address: SocketAddr,
}

/// Joins a home and stores the identity that it issued; [`Node::start`] then runs the new member. Returns the member's
/// number. After an interruption it can be repeated with a new token.
pub async fn join(options: &JoinOptions) -> Result<NodeId, JoinError> {
    let (token, mut address) = check_options(options)?;
    let listen = options.listen;

    // The listener stays open during the join, so that no other program takes the port that the home is given.
    let listener = TcpListener::bind(listen).await.map_err(io(format!("can't listen on {listen}")))?;
    if address.port() == 0 {
        let bound = listener.local_addr().map_err(io("can't read the listener's address".into()))?;
        address.set_port(bound.port());
    }
    join_at(options, &token, address).await
}

/// Like [`join`], for a machine whose own daemon may still listen on the port with the identity that is to be replaced.
pub async fn join_on_own_port(options: &JoinOptions) -> Result<NodeId, JoinError> {
    let (token, address) = check_options(options)?;
    join_at(options, &token, address).await
}

fn io(what: String) -> impl FnOnce(std::io::Error) -> JoinError {
    move |e| JoinError::Io(what, e)
}

/// Checks the options, and returns the token and the address to give the home.
fn check_options(options: &JoinOptions) -> Result<(Token, SocketAddr), JoinError> {
    if Identity::exists(&options.data) {
        return Err(JoinError::Already(options.data.clone()));
    }
    let token = options.token.parse()?;
    let address = address_to_advertise(options.listen, options.advertise).ok_or(JoinError::Address)?;
    Ok((token, address))
}

async fn join_at(options: &JoinOptions, token: &Token, address: SocketAddr) -> Result<NodeId, JoinError> {
    let JoinOptions { data, name, witness, .. } = options;
    durable_file::make_dir(data).map_err(io(format!("{} can't be made", data.display())))?;

    let key = MemberKey::generate()?;
    let request = JoinRequest {
        secret: token.secret.clone(),
        name: name.clone(),
        address,
        witness: *witness || token.role == Role::Witness,
        request_pem: key.request()?,
        format: FORMAT,
    };
    let welcome: Welcome = request_any_member(token, VERB, &request).await?;

    members_file::write(data, name.clone(), welcome.members, welcome.keys)
        .map_err(io(format!("can't write {}", data.display())))?;
    let version = VersionFile { version: welcome.version, participants: BTreeSet::new() };
    version.write(data).map_err(io(format!("can't write {}", data.display())))?;
    StoredState::create(&raft_dir(data), welcome.version)
        .map_err(io(format!("can't write {}", data.display())))?;

    // The identity comes last, since with it the folder belongs to a member.
    let node = welcome.parts.own.node;
    welcome.parts.store(&key.pem(), &identity_dir(data))?;
    Ok(node)
}

/// Asks the members that the token names, one after another, until one answers or refuses.
pub(super) async fn request_any_member<T: DeserializeOwned>(
    token: &Token,
    verb: &str,
    request: &impl Serialize,
) -> Result<T, JoinError> {
    let body = encode(request).map_err(JoinError::failed)?;
    let mut last_error = JoinError::Unreachable("the token names no member".into());

    for address in &token.addresses {
        match timeout(REQUEST_TIMEOUT, request_with_token(token, *address, verb, body.clone())).await {
            Ok(Ok(bytes)) => {
                if let Ok(JoinRefusal { refused }) = codec::decode(&bytes) {
                    return Err(JoinError::Refused(refused));
                }
                return codec::decode(&bytes).map_err(JoinError::failed);
            }
            Ok(Err(AnonymousRequestError::Request(RequestError::Failed(reason)))) => {
                return Err(JoinError::failed(reason));
            }
            Ok(Err(e @ AnonymousRequestError::Stranger(_))) => {
                last_error = JoinError::Stranger(format!("{address}: {e}"))
            }
            Ok(Err(e)) => last_error = JoinError::Unreachable(format!("{address}: {e}")),
            Err(_) => last_error = JoinError::Unreachable(format!("{address}: timed out")),
        }
    }
    Err(last_error)
}

async fn request_with_token(
    token: &Token,
    address: SocketAddr,
    verb: &str,
    body: Bytes,
) -> Result<Bytes, AnonymousRequestError> {
    let tls = pinned_client(&token.fingerprint).map_err(|e| RequestError::NotSent(e.to_string()))?;
    let home = format!("the home {} that the token is for", token.home);
    request(address, &home, tls, verb, body, REQUEST_TIMEOUT).await
}

/// Sends one request to a member, without a certificate of the home. `tls` decides whether the server is the intended
/// one, and `home` describes that one in errors.
pub(super) async fn request(
    address: SocketAddr,
    home: &str,
    tls: Arc<ClientConfig>,
    verb: &str,
    body: Bytes,
    time_limit: Duration,
) -> Result<Bytes, AnonymousRequestError> {
    let not_sent = |e: &dyn std::fmt::Display| RequestError::NotSent(e.to_string());
    let stream = TcpStream::connect(address).await.map_err(|e| not_sent(&e))?;
    tune_socket(&stream).map_err(|e| not_sent(&e))?;
    let stream = TlsConnector::from(tls).connect(server_name(), stream).await;
    let stream = stream.map_err(|e| AnonymousRequestError::Stranger(format!("this is not {home} ({e})")))?;

    let mut frames = Framed::new(stream, framing(FRAME_MAX));
    let deadline_ms = u32::try_from(time_limit.as_millis()).unwrap_or(u32::MAX);
    let request = Frame::Request { id: 1, deadline_ms, verb: verb.into(), body };
    let lost = |e: &dyn std::fmt::Display| RequestError::Lost(e.to_string());
    frames.send(request.encode()).await.map_err(|e| lost(&e))?;

    let response =
        frames.next().await.ok_or_else(|| lost(&"it closed the connection"))?.map_err(|e| lost(&e))?;
    match Frame::decode(response.freeze()).map_err(|e| lost(&e))? {
        Frame::Response { body, .. } => Ok(body),
        Frame::Failure { text, .. } => Err(RequestError::Failed(text).into()),
        Frame::NotLeader { leader, .. } => Err(RequestError::NotLeader(leader).into()),
        _ => Err(lost(&"it sent an unexpected answer").into()),
    }
}

/// Admits a new machine. This is the member's side of a join.
pub(crate) async fn admit(node: &Node, body: &[u8], deadline: Instant) -> Result<Bytes, RequestError> {
    let request: JoinRequest = decode(body)?;
    let failed = |e: &dyn std::fmt::Display| RequestError::Failed(e.to_string());
    let identity = node.identity();
    if !node.has_begun() || !identity.may_issue() || identity.own.keys != node.state().borrow().keys.number {
        // This is not a refusal: the new machine then asks the next member that its token names.
        return Err(RequestError::NotLeader(None));
    }

    if request.format != FORMAT {
        return encode(&format_refusal(request.format));
    }

    let authority = identity.authority().map_err(|e| failed(&e))?;
    let role = if request.witness { Role::Witness } else { Role::Radiator };
    let ShownInvitation { token_hash, is_known, at_ms } = match node.invitation(&request.secret, role).await {
        Ok(invitation) => invitation,
        Err(refused) => return encode(&JoinRefusal { refused }),
    };

    let state = node.state();
    if is_known && state.borrow().node(&request.name).is_some() {
        // An earlier join of this machine may have been interrupted. On an error the proposal below returns the reason.
        let pending_member = encode(&PendingMember { name: request.name.clone(), address: request.address })?;
        if let Err(e) = remove_through_leader(node, pending_member).await {
            tracing::debug!(name = %request.name, error = %e, "the member of that name was not removed");
        }
    }

    let command = Command::Join { token_hash, name: request.name, address: request.address, role };
    let joined = match node.propose_once_at(at_ms, command, deadline).await.map_err(|e| failed(&e))? {
        Outcome::Joined(joined) => joined,
        Outcome::Refused(refusal) => return encode(&JoinRefusal { refused: Box::new(refusal.problem()) }),
        _ => return Err(RequestError::Failed("the home gave an unexpected answer to the join".into())),
    };

    // The key is refused if the member has left again. If the proposal fails, the member sends its key itself.
    let key = key_of_request(&request.request_pem).map_err(|e| failed(&e))?;
    if let Err(e) = node.propose(Command::PinKey { node: joined, key }, deadline).await {
        tracing::warn!(member = joined, error = %e, "can't store the new member's key; the member will send it itself");
    }

    let own = &identity.own;
    let certificate_pem = authority
        .issue_for(&request.request_pem, &own.home, joined, identity.generation)
        .map_err(|e| failed(&e))?;
    let home_keys = if request.witness { BTreeMap::new() } else { identity.home_keys.clone() };

    let state = state.borrow();
    let welcome = Welcome {
        parts: IdentityParts {
            own: LocalMember {
                node: joined,
                home: own.home.clone(),
                role,
                advertise_ip: request.address.ip(),
                timing: state.timing,
                keys: own.keys,
            },
            certificate_pem,
            authority_pem: authority.pem().to_string(),
            authority_key_pem: (!request.witness).then(|| authority.key_pem().to_string()),
            home_keys,
        },
        members: state.members.iter().map(|(id, m)| (*id, m.address)).collect(),
        keys: state.keys.members.clone(),
        version: identity.version,
    };
    tracing::info!(member = joined, "a machine joined the home");
    encode(&welcome)
}

/// Returns the refusal for a machine whose program has another format than the home's.
fn format_refusal(format: u32) -> JoinRefusal {
    let age = if format < FORMAT { "an older" } else { "a newer" };
    let problem =
        Problem::new(ProblemCode::Refused, format!("it runs {age} version of thermidor than the home"));
    JoinRefusal { refused: Box::new(problem.advise(": ", "install the home's version on it first")) }
}

async fn remove_through_leader(node: &Node, body: Bytes) -> Result<(), RequestError> {
    let leader = node.leadership().borrow().leader;
    match leader {
        Some(leader) if leader == node.id() => remove_interrupted_join(node, &body).await.map(|_| ()),
        Some(leader) => {
            let deadline = Instant::now() + REMOVAL_TIMEOUT;
            let lane = crate::rpc::connection::Lane::App;
            node.pool().call(leader, lane, "home/unborn", body, deadline).await.map(|_| ())
        }
        None => Err(RequestError::NotLeader(None)),
    }
}

/// On the leader: removes the member of that name and address if its join was interrupted: it has never shown its
/// certificate or acknowledged anything, does not vote and has no data.
pub(crate) async fn remove_interrupted_join(node: &Node, body: &[u8]) -> Result<Bytes, RequestError> {
    let PendingMember { name, address } = decode(body)?;
    let refused = |reason: &str| Err(RequestError::Failed(reason.to_string()));

    let state = node.state().borrow();
    let Some(id) = state.node(&name) else { return refused("there is no such member") };
    if state.members.get(&id).is_none_or(|member| member.address.ip() != address.ip()) {
        return refused("a member of that name has another address");
    }
    if state.volumes.values().any(|volume| volume.replicas.contains_key(&id)) {
        return refused("that member has data");
    }

    let votes = node.raft().metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == id);
    let has_acknowledged = votes || node.matched_index(id).is_some();
    let contacted = node.0.contacted.lock().contains(&id);
    if has_acknowledged || contacted || node.silent_ms().contains_key(&id) {
        return refused("that member is running");
    }

    let since = node.leadership().borrow().since_boottime_ns;
    if since == 0 || boottime_ns().saturating_sub(since) < LEADERSHIP_AGE_MIN_NS {
        return refused(
            "the leader was elected a moment ago and does not know yet whether that member is running: try again in a few seconds",
        );
    }

    let command = Command::Leave { node: id };
    let outcome = node.propose(command, Instant::now() + REMOVAL_TIMEOUT).await;
    match outcome.map_err(|e| RequestError::Failed(e.to_string()))? {
        Outcome::Refused(reason) => Err(RequestError::Failed(reason.to_string())),
        _ => Ok(Bytes::new()),
    }
}

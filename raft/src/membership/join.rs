//! Both sides of `join TOKEN`. The new machine checks the authority's fingerprint, then sends the token's secret and
//! its public key. The home marks the token as used, through Raft, and only then issues the certificate.

use crate::codec;
use crate::identity::{
    Identity, IdentityError, LocalMember, MemberKey, Parts, dir_of, key_of_request, pinned_client,
    server_name,
};
use crate::members_file;
use crate::membership::bootstrap::{ADDRESS_HINT, ALREADY_HINT, advertised};
use crate::membership::invitation::ShownInvitation;
use crate::membership::join_token::{Token, TokenError};
use crate::membership::rescue::raft_dir;
use crate::node::{Node, decode, encode};
use crate::rpc::connection::RequestError;
use crate::rpc::dial::tune;
use crate::rpc::frame::{FRAME_MAX, Frame, framing};
use crate::storage::stored::Stored;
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
const ASK_MAX: Duration = Duration::from_secs(20);
/// How long the leader has to remove a member whose join was interrupted.
const UNBORN_MAX: Duration = Duration::from_secs(10);
/// A leader that has led for less time may not have received an answer from every member yet.
const LED_MIN_NS: u64 = 2_000_000_000;

/// A machine that wants to join.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// The data folder; must not belong to a member yet.
    pub data: PathBuf,
    pub token: String,
    pub name: RadiatorName,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The address at which other members reach this one; `None`: the one it listens on.
    pub advertise: Option<SocketAddr>,
    /// A witness only votes; it gets neither the home key nor the authority's key. A witness's token implies this.
    pub witness: bool,
}

/// Why a machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{0} belongs to a home already")]
    Already(PathBuf),
    /// It listens on all addresses, and none was given to reach it at.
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
    /// What failed, on a file or the listener.
    #[error("{0}")]
    Io(String, #[source] std::io::Error),
}

impl JoinError {
    /// What to do next.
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
pub(super) enum AskError {
    #[error("unreachable: {0}")]
    Stranger(String),
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// The answer in place of a welcome.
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
    /// That of the new machine's program. Every release must be able to read it.
    #[serde(default, rename = "feature_level")]
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Welcome {
    parts: Parts,
    members: BTreeMap<NodeId, SocketAddr>,
    /// BLAKE3 of their public keys, hex.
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
    let (token, mut address) = checked(options)?;
    let listen = options.listen;
    // Kept open during the join, so that no other program takes the port that the home is given.
    let listener = TcpListener::bind(listen).await.map_err(io(format!("can't listen on {listen}")))?;
    if address.port() == 0 {
        address
            .set_port(listener.local_addr().map_err(io("can't read the listener's address".into()))?.port());
    }
    join_at(options, &token, address).await
}

/// The same for a machine whose own daemon may still listen on the port, with the identity that is to be replaced.
pub async fn join_on_own_port(options: &JoinOptions) -> Result<NodeId, JoinError> {
    let (token, address) = checked(options)?;
    join_at(options, &token, address).await
}

fn io(what: String) -> impl FnOnce(std::io::Error) -> JoinError {
    move |e| JoinError::Io(what, e)
}

/// The token, and the address to give the home.
fn checked(options: &JoinOptions) -> Result<(Token, SocketAddr), JoinError> {
    if Identity::exists(&options.data) {
        return Err(JoinError::Already(options.data.clone()));
    }
    Ok((options.token.parse()?, advertised(options.listen, options.advertise).ok_or(JoinError::Address)?))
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
    let welcome: Welcome = ask_anyone(token, VERB, &request).await?;
    members_file::write(data, name.clone(), welcome.members, welcome.keys)
        .map_err(io(format!("can't write {}", data.display())))?;
    let version = VersionFile { version: welcome.version, participants: BTreeSet::new() };
    version.write(data).map_err(io(format!("can't write {}", data.display())))?;
    Stored::create(&raft_dir(data), welcome.version)
        .map_err(io(format!("can't write {}", data.display())))?;
    let node = welcome.parts.own.node;
    welcome.parts.store(&key.pem(), &dir_of(data))?;
    Ok(node)
}

/// Asks the members that the token names, one after another, until one answers or refuses.
pub(super) async fn ask_anyone<T: DeserializeOwned>(
    token: &Token,
    verb: &str,
    request: &impl Serialize,
) -> Result<T, JoinError> {
    let body = encode(request).map_err(JoinError::failed)?;
    let mut last = JoinError::Unreachable("the token names no member".into());
    for address in &token.addresses {
        match timeout(ASK_MAX, ask(token, *address, verb, body.clone())).await {
            Ok(Ok(bytes)) => {
                if let Ok(JoinRefusal { refused }) = codec::decode(&bytes) {
                    return Err(JoinError::Refused(refused));
                }
                return codec::decode(&bytes).map_err(JoinError::failed);
            }
            Ok(Err(AskError::Request(RequestError::Failed(why)))) => {
                return Err(JoinError::failed(why));
            }
            Ok(Err(e @ AskError::Stranger(_))) => last = JoinError::Stranger(format!("{address}: {e}")),
            Ok(Err(e)) => last = JoinError::Unreachable(format!("{address}: {e}")),
            Err(_) => last = JoinError::Unreachable(format!("{address}: timed out")),
        }
    }
    Err(last)
}

async fn ask(token: &Token, address: SocketAddr, verb: &str, body: Bytes) -> Result<Bytes, AskError> {
    let tls = pinned_client(&token.fingerprint).map_err(|e| RequestError::NotSent(e.to_string()))?;
    let home = format!("the home {} that the token is for", token.home);
    request(address, (&home, tls), verb, body, ASK_MAX).await
}

/// Sends one request to a member, without a certificate of the home. `tls` decides whether it is the one that is meant.
pub(super) async fn request(
    address: SocketAddr,
    (home, tls): (&str, Arc<ClientConfig>),
    verb: &str,
    body: Bytes,
    time: Duration,
) -> Result<Bytes, AskError> {
    let not_sent = |e: &dyn std::fmt::Display| RequestError::NotSent(e.to_string());
    let stream = TcpStream::connect(address).await.map_err(|e| not_sent(&e))?;
    tune(&stream).map_err(|e| not_sent(&e))?;
    let stream = TlsConnector::from(tls).connect(server_name(), stream).await;
    let stream = stream.map_err(|e| AskError::Stranger(format!("this is not {home} ({e})")))?;
    let mut frames = Framed::new(stream, framing(FRAME_MAX));
    let deadline_ms = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    let request = Frame::Request { id: 1, deadline_ms, verb: verb.into(), body };
    let lost = |e: &dyn std::fmt::Display| RequestError::Lost(e.to_string());
    frames.send(request.encode()).await.map_err(|e| lost(&e))?;
    let answer =
        frames.next().await.ok_or_else(|| lost(&"it closed the connection"))?.map_err(|e| lost(&e))?;
    match Frame::decode(answer.freeze()).map_err(|e| lost(&e))? {
        Frame::Answer { body, .. } => Ok(body),
        Frame::Failure { text, .. } => Err(RequestError::Failed(text).into()),
        Frame::NotLeader { leader, .. } => Err(RequestError::NotLeader(leader).into()),
        _ => Err(lost(&"it sent an unexpected answer").into()),
    }
}

/// The member's side: admits a new machine.
pub(crate) async fn admit(node: &Node, body: &[u8], deadline: Instant) -> Result<Bytes, RequestError> {
    let request: JoinRequest = decode(body)?;
    let failed = |e: &dyn std::fmt::Display| RequestError::Failed(e.to_string());
    let identity = node.identity();
    if !node.has_begun() || !identity.may_issue() || identity.own.keys != node.state().borrow().keys.number {
        // Not a refusal: the new machine then asks the next member that its token names.
        return Err(RequestError::NotLeader(None));
    }
    if request.format != FORMAT {
        let age = if request.format < FORMAT { "an older" } else { "a newer" };
        let problem =
            Problem::new(ProblemCode::Refused, format!("it runs {age} version of thermidor than the home"));
        let refused = Box::new(problem.advise(": ", "install the home's version on it first"));
        return encode(&JoinRefusal { refused });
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
        if let Err(e) = forget_through_leader(node, pending_member).await {
            tracing::debug!(name = %request.name, error = %e, "the member of that name was not removed");
        }
    }
    let command = Command::Join { token_hash, name: request.name, address: request.address, role };
    let joined = match node.propose_once_at(at_ms, command, deadline).await.map_err(|e| failed(&e))? {
        Outcome::Joined(joined) => joined,
        Outcome::Refused(refusal) => return encode(&JoinRefusal { refused: Box::new(refusal.problem()) }),
        _ => return Err(RequestError::Failed("the home gave an unexpected answer to the join".into())),
    };
    // Refused: the member has left again. If this fails, the member sends its key itself.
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
        parts: Parts {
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

async fn forget_through_leader(node: &Node, body: Bytes) -> Result<(), RequestError> {
    let leader = node.leadership().borrow().leader;
    match leader {
        Some(leader) if leader == node.id() => remove_interrupted_join(node, &body).await.map(|_| ()),
        Some(leader) => {
            let deadline = Instant::now() + UNBORN_MAX;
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
    let refused = |why: &str| Err(RequestError::Failed(why.to_string()));
    let state = node.state().borrow();
    let Some(id) = state.node(&name) else { return refused("there is no such member") };
    if state.members.get(&id).is_none_or(|member| member.address.ip() != address.ip()) {
        return refused("a member of that name has another address");
    }
    if state.volumes.values().any(|volume| volume.replicas.contains_key(&id)) {
        return refused("that member has data");
    }
    let votes = node.raft().metrics().borrow_watched().membership_config.voter_ids().any(|voter| voter == id);
    let answered = votes || node.matched_index(id).is_some();
    let contacted = node.0.contacted.lock().contains(&id);
    if answered || contacted || node.silent_ms().contains_key(&id) {
        return refused("that member is running");
    }
    let since = node.leadership().borrow().since_boottime_ns;
    if since == 0 || boottime_ns().saturating_sub(since) < LED_MIN_NS {
        return refused(
            "the leader was elected a moment ago and does not know yet whether that member is running: try again in a few seconds",
        );
    }
    let command = Command::Leave { node: id };
    let left = node.propose(command, Instant::now() + UNBORN_MAX).await;
    match left.map_err(|e| RequestError::Failed(e.to_string()))? {
        Outcome::Refused(why) => Err(RequestError::Failed(why.to_string())),
        _ => Ok(Bytes::new()),
    }
}

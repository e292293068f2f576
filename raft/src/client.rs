//! A client of the home for processes that must work without the local daemon: guard and volumes. It reads identity
//! and members once; after that no request waits for a disk. A separate thread watches for newer files from the daemon.

use crate::identity::{Identity, IdentityError};
use crate::members_file;
use crate::propose::{Attempt, LEADER_RETRY_DELAY, ProposeError, attempt_from, encode_proposal};
use crate::rpc::connection::{Lane, RequestError};
use crate::rpc::connection_pool::ConnectionPool;
use crate::rpc::dispatch::LEADER;
use crate::rpc::versioned_verb::UPGRADE;
use crate::version::{Standing, trial};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::{Command, NodeId, Outcome};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long the last known leader has to answer before all other members are asked too.
const LEADER_HEAD_START: Duration = Duration::from_millis(100);
/// A member that applied a proposal this recently is not asked again whether it leads.
const LEADER_CONFIRMATION_TTL: Duration = Duration::from_millis(300);
/// How long a member has to answer whether it leads.
const LEADER_QUERY_TIMEOUT: Duration = Duration::from_millis(600);

/// Why a client can't be opened, or a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("can't read members.json")]
    Members(#[source] std::io::Error),
    /// No member answered as leader before the deadline.
    #[error("no leader answered: {0}")]
    NoLeader(String),
    /// The member that was asked did not answer.
    #[error("no answer: {0}")]
    NoAnswer(String),
    /// The handler returned this error.
    #[error("{0}")]
    Failed(String),
}

impl From<RequestError> for ClientError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NotSent(reason) | RequestError::Lost(reason) => Self::NoAnswer(reason),
            e => Self::Failed(e.to_string()),
        }
    }
}

/// A client of the home.
pub struct HomeClient {
    identity: Arc<Identity>,
    pool: Arc<ConnectionPool>,
    /// The last member that answered as leader, or 0 if none has yet.
    leader: AtomicU64,
    /// When that member last applied a proposal of this client.
    last_applied_at: Mutex<Option<Instant>>,
}

impl HomeClient {
    /// Reads identity and members from a data folder. Needs a tokio runtime.
    pub fn open(data: &Path) -> Result<Self, ClientError> {
        let identity = Identity::load(data)?;
        identity.follow_files(data)?;
        Self::with_identity(Arc::new(identity), data)
    }

    /// Like [`Self::open`], for a caller that has loaded the identity and already follows its files.
    pub fn with_identity(identity: Arc<Identity>, data: &Path) -> Result<Self, ClientError> {
        identity.addresses().set(members_file::read(data).map_err(ClientError::Members)?);
        let pool = ConnectionPool::new(&identity)?;
        Ok(Self { identity, pool, leader: AtomicU64::new(0), last_applied_at: Mutex::default() })
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Members and their addresses, as known now; empty until this radiator's daemon has run once.
    pub fn members(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.pool.addresses.all()
    }

    /// Takes newer addresses of the members, which the leader sent.
    pub fn set_members(&self, members: BTreeMap<NodeId, SocketAddr>) {
        if !members.is_empty() && self.pool.addresses.all() != members {
            self.pool.addresses.set(members);
        }
    }

    /// The highest generation seen. If it is higher than the identity's, this radiator must stop its services and
    /// rejoin.
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.pool.generation()
    }

    /// The member that last answered as leader.
    pub fn leader(&self) -> Option<NodeId> {
        Some(self.leader.load(Ordering::Relaxed)).filter(|id| *id != 0)
    }

    fn members_except(&self, excluded: Option<NodeId>) -> Vec<NodeId> {
        self.pool.addresses.all().into_keys().filter(|id| Some(*id) != excluded).collect()
    }

    /// Sends a request to the leader's handler: first to the last known leader, and after 100 ms without an answer to
    /// all members at once. So the handler may run more than once and must be idempotent.
    pub async fn call_leader(
        &self,
        kind: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ClientError> {
        let verb = format!("lead/{kind}");
        let mut last_error = RequestError::NotSent("no member is known".into());

        while Instant::now() < deadline {
            match self.request_round(&verb, &body, deadline).await {
                Ok((from, response)) => {
                    self.leader.store(from, Ordering::Relaxed);
                    return Ok(response);
                }
                // The deadline may cut the last round short, which must not hide what a member has answered.
                Err(_) if last_error.is_error_response() => {}
                Err(e) => last_error = e,
            }
            sleep_until(deadline.min(Instant::now() + LEADER_RETRY_DELAY)).await;
        }

        if last_error.is_error_response() {
            Err(ClientError::Failed(last_error.to_string()))
        } else {
            Err(ClientError::NoLeader(last_error.to_string()))
        }
    }

    /// Sends the request to all members once; the first response counts. A failure does not end the round, since a
    /// deposed leader may fail while the new one responds. The failure is returned if no other member responds.
    async fn request_round(
        &self,
        verb: &str,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(NodeId, Bytes), RequestError> {
        let send_to = |id: NodeId| async move {
            (id, self.pool.call_hedged(id, Lane::App, verb, body.clone(), deadline).await)
        };
        let first = self.leader();
        let mut in_flight: FuturesUnordered<_> = first.into_iter().map(send_to).collect();
        let mut others = Some(self.members_except(first)).filter(|others| !others.is_empty());
        if first.is_none() {
            in_flight.extend(others.take().into_iter().flatten().map(send_to));
        }

        // However little time is left, the others are asked too: the known leader may be switched off.
        let time_left = deadline.saturating_duration_since(Instant::now());
        let ask_others_at = Instant::now() + slowness::stretched(LEADER_HEAD_START).min(time_left / 2);
        let mut last_error = RequestError::NotSent("no member is known".into());

        loop {
            tokio::select! {
                response = in_flight.next(), if !in_flight.is_empty() => {
                    let Some((id, response)) = response else { continue };
                    match response {
                        Ok(bytes) => return Ok((id, bytes)),
                        Err(e) if e.is_error_response() || !last_error.is_error_response() => last_error = e,
                        Err(_) => {}
                    }
                    in_flight.extend(others.take().into_iter().flatten().map(send_to));
                }
                () = sleep_until(ask_others_at), if others.is_some() => {
                    in_flight.extend(others.take().into_iter().flatten().map(send_to));
                }
                else => return Err(last_error),
            }
        }
    }

    /// Asks a member of any version for its upgrade status. Returns `None` if the member runs 0.2.0 or an earlier
    /// release, or refuses this member.
    pub async fn standing(&self, member: NodeId, deadline: Instant) -> Result<Option<Standing>, ClientError> {
        Ok(trial::query_standing(&self.pool, member, deadline).await?)
    }

    /// Sends a step of an upgrade to a member of any version. That needs no leader.
    pub async fn call_upgrade(
        &self,
        member: NodeId,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ClientError> {
        Ok(self.pool.call(member, Lane::Call, UPGRADE, body, deadline).await?)
    }

    /// Whether the last known leader applied a proposal so recently that it need not be asked whether it leads.
    fn is_leader_confirmed(&self) -> bool {
        let last_applied_at = *self.last_applied_at.lock();
        last_applied_at.is_some_and(|at| at.elapsed() < LEADER_CONFIRMATION_TTL)
    }

    /// Proposes a command. The leader is found first, by a request without effect, unless it has just applied another
    /// proposal. The command is then sent once, and again only if it was certainly not applied.
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let bytes = encode_proposal(command)?;
        let mut last_error = String::from("no member is known");
        let mut is_confirmed = self.is_leader_confirmed();

        while Instant::now() < deadline {
            let leader = match self.leader() {
                Some(leader) if is_confirmed => leader,
                _ => {
                    let until = deadline.min(Instant::now() + slowness::stretched(LEADER_QUERY_TIMEOUT));
                    match self.request_round(LEADER, &Bytes::new(), until).await {
                        Ok((leader, _)) => leader,
                        Err(e) => {
                            last_error = e.to_string();
                            sleep_until(deadline.min(Instant::now() + LEADER_RETRY_DELAY)).await;
                            continue;
                        }
                    }
                }
            };

            self.leader.store(leader, Ordering::Relaxed);
            let response = self.pool.call(leader, Lane::App, "home/propose", bytes.clone(), deadline).await;
            let attempt = attempt_from(response);
            *self.last_applied_at.lock() = matches!(attempt, Attempt::Finished(Ok(_))).then(Instant::now);

            match attempt {
                Attempt::Finished(result) => return result,
                Attempt::Retry(next, reason) => {
                    last_error = reason;
                    is_confirmed = next.is_some();
                    if let Some(next) = next {
                        self.leader.store(next, Ordering::Relaxed);
                    }
                    sleep_until(deadline.min(Instant::now() + LEADER_RETRY_DELAY)).await;
                }
            }
        }
        Err(ProposeError::NoLeader(last_error))
    }
}

//! A client of the home for processes that must work without the local daemon: guard and volumes. It reads identity
//! and members once; after that no request waits for a disk. A separate thread watches for newer files from the daemon.

use crate::identity::{Identity, IdentityError};
use crate::members_file;
use crate::propose::{Attempt, LOOK_AGAIN, ProposeError, attempt_from, encode_proposal};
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
const LEADER_FIRST: Duration = Duration::from_millis(100);
/// A member that applied a proposal this recently is not asked again whether it leads.
const LEADER_FRESH: Duration = Duration::from_millis(300);
/// How long a member has to answer whether it leads.
const WHO_LEADS_MAX: Duration = Duration::from_millis(600);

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
            RequestError::NotSent(why) | RequestError::Lost(why) => Self::NoAnswer(why),
            e => Self::Failed(e.to_string()),
        }
    }
}

/// A client of the home.
pub struct HomeClient {
    identity: Arc<Identity>,
    pool: Arc<ConnectionPool>,
    /// The last member that answered as leader; 0: none yet.
    leader: AtomicU64,
    /// When that member last applied a proposal of this client.
    led: Mutex<Option<Instant>>,
}

impl HomeClient {
    /// Reads identity and members from a data folder. Needs a tokio runtime.
    pub fn open(data: &Path) -> Result<Self, ClientError> {
        let identity = Identity::load(data)?;
        identity.follow_files(data)?;
        Self::of(Arc::new(identity), data)
    }

    /// The same for a caller that has loaded the identity and already follows its files.
    pub fn of(identity: Arc<Identity>, data: &Path) -> Result<Self, ClientError> {
        identity.addresses().set(members_file::read(data).map_err(ClientError::Members)?);
        let pool = ConnectionPool::new(&identity)?;
        Ok(Self { identity, pool, leader: AtomicU64::new(0), led: Mutex::default() })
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

    fn others(&self, first: Option<NodeId>) -> Vec<NodeId> {
        self.pool.addresses.all().into_keys().filter(|id| Some(*id) != first).collect()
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
        let mut last = RequestError::NotSent("no member is known".into());
        while Instant::now() < deadline {
            match self.ask_round(&verb, &body, deadline).await {
                Ok((from, answer)) => {
                    self.leader.store(from, Ordering::Relaxed);
                    return Ok(answer);
                }
                // The deadline may cut the last round short, which must not hide what a member has answered.
                Err(_) if last.is_answer() => {}
                Err(e) => last = e,
            }
            sleep_until(deadline.min(Instant::now() + LOOK_AGAIN)).await;
        }
        Err(match last {
            e if e.is_answer() => ClientError::Failed(e.to_string()),
            e => ClientError::NoLeader(e.to_string()),
        })
    }

    /// Asks all members once; the first answer counts. A failure does not end the round, since a deposed leader may
    /// fail while the new one answers. It is returned if no other member answers.
    async fn ask_round(
        &self,
        verb: &str,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(NodeId, Bytes), RequestError> {
        let ask = |id: NodeId| async move {
            (id, self.pool.call_hedged(id, Lane::App, verb, body.clone(), deadline).await)
        };
        let first = self.leader();
        let mut asked: FuturesUnordered<_> = first.into_iter().map(ask).collect();
        let mut others = Some(self.others(first)).filter(|others| !others.is_empty());
        if first.is_none() {
            asked.extend(others.take().into_iter().flatten().map(ask));
        }
        // However little time is left, the others are asked too: the known leader may be switched off.
        let time_left = deadline.saturating_duration_since(Instant::now());
        let widen = Instant::now() + slowness::stretched(LEADER_FIRST).min(time_left / 2);
        let mut why = RequestError::NotSent("no member is known".into());
        loop {
            tokio::select! {
                answer = asked.next(), if !asked.is_empty() => {
                    let Some((id, answer)) = answer else { continue };
                    match answer {
                        Ok(bytes) => return Ok((id, bytes)),
                        Err(e) if e.is_answer() || !why.is_answer() => why = e,
                        Err(_) => {}
                    }
                    asked.extend(others.take().into_iter().flatten().map(ask));
                }
                () = sleep_until(widen), if others.is_some() => {
                    asked.extend(others.take().into_iter().flatten().map(ask));
                }
                else => return Err(why),
            }
        }
    }

    /// Asks a member of any version. `None`: it runs 0.2.0 or an earlier release, or refuses this member.
    pub async fn standing(&self, member: NodeId, deadline: Instant) -> Result<Option<Standing>, ClientError> {
        Ok(trial::ask(&self.pool, member, deadline).await?)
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
    fn leads_surely(&self) -> bool {
        let led = *self.led.lock();
        led.is_some_and(|at| at.elapsed() < LEADER_FRESH)
    }

    /// Proposes a command. The leader is found first, by a request without effect, unless it has just applied another
    /// proposal. The command is then sent once, and again only if it was certainly not applied.
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let bytes = encode_proposal(command)?;
        let mut last = String::from("no member is known");
        let mut sure = self.leads_surely();
        while Instant::now() < deadline {
            let leader = match self.leader().filter(|_| sure) {
                Some(leader) => leader,
                None => {
                    let until = deadline.min(Instant::now() + slowness::stretched(WHO_LEADS_MAX));
                    match self.ask_round(LEADER, &Bytes::new(), until).await {
                        Ok((leader, _)) => leader,
                        Err(e) => {
                            last = e.to_string();
                            sleep_until(deadline.min(Instant::now() + LOOK_AGAIN)).await;
                            continue;
                        }
                    }
                }
            };
            self.leader.store(leader, Ordering::Relaxed);
            let answer = self.pool.call(leader, Lane::App, "home/propose", bytes.clone(), deadline).await;
            let attempt = attempt_from(answer);
            *self.led.lock() = matches!(attempt, Attempt::Over(Ok(_))).then(Instant::now);
            match attempt {
                Attempt::Over(result) => return result,
                Attempt::Elsewhere(next, why) => {
                    last = why;
                    sure = next.is_some();
                    if let Some(next) = next {
                        self.leader.store(next, Ordering::Relaxed);
                    }
                    sleep_until(deadline.min(Instant::now() + LOOK_AGAIN)).await;
                }
            }
        }
        Err(ProposeError::NoLeader(last))
    }
}

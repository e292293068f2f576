//! The start of a member: opens its files and its listener, and starts all parts of this crate.

use super::thread::ConsensusThread;
use super::{Handler, Inner, MemberStatus, Node};
use crate::identity::{Identity, IdentityError, key_rotation, vouching};
use crate::leadership::awaited_members::AwaitedMembers;
use crate::leadership::last_append::LastAppend;
use crate::leadership::linearizable::ReadIndexRounds;
use crate::leadership::stand_in::{self, StandIn};
use crate::leadership::{
    check_quorum, heartbeats, only_voter, previous_leaders, rolled_back_disk, split_home,
};
use crate::membership::{bootstrap, lan_discovery, learners, own_address, own_status, rescue};
use crate::raft_config::{SNAPSHOT_INTERVAL, config};
use crate::rpc::connection_pool::ConnectionPool;
use crate::rpc::raft_network::Network;
use crate::rpc::{listener, server};
use crate::storage::disk_reserve::Reserve;
use crate::storage::lineage::Lineage;
use crate::storage::log_store::LogStore;
use crate::storage::state_machine::StateMachine;
use crate::storage::stored::StoredState;
use crate::type_config::Raft;
use crate::version::{Version, trial};
use crate::{leadership, members_file};
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use thermidor_host::clock::boottime_ns;
use thermidor_host::durable_file;
use thermidor_model::NodeId;
use thermidor_model::lease::Blackouts;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub struct StartOptions {
    pub data: PathBuf,
    /// An address of this machine and the port to listen on; with port 0 the system chooses a free one. The member can
    /// be reached at all addresses of its machine, but if this is a loopback address only there.
    pub listen: SocketAddr,
    /// The address at which other members reach this one. With `None` it is the one in the home's state, or that of
    /// `init` or `join`. If the machine gets another address, the member sends that to the home.
    pub advertise: Option<SocketAddr>,
    /// The handlers for `call` and `call_leader`, by kind of request.
    pub handlers: BTreeMap<&'static str, Handler>,
    /// The number of log entries between two snapshots; 5000 by default.
    pub snapshot_interval: Option<u64>,
}

fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> StartError {
    let what = what.into();
    move |e| StartError::Io(what, e)
}

impl Node {
    /// Starts a member from its data folder, for the first time or again.
    ///
    /// A voter that follows a leader votes for no other one for a while, and a restarted voter does not know how long
    /// that still lasts. So in the first `election_max_ms` after its start it grants no vote and is no candidate. A
    /// new leader relies on this when it calculates how long ago the old one can have granted a lease.
    #[inline(never)]
    pub fn start(options: StartOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        // Not an `async fn`: that is compiled in the crate that awaits it, with openraft and all that it spawns.
        Box::pin(ConsensusThread::start(move |thread| Self::start_on(thread, options)))
    }

    async fn start_on(thread: ConsensusThread, options: StartOptions) -> Result<Self, StartError> {
        let StartOptions { data, listen, advertise, handlers, snapshot_interval } = options;
        let started_ns = boottime_ns();

        rescue::finish(&data).map_err(io("can't finish an interrupted `thermidor rescue`"))?;
        let identity = Identity::load(&data)?;
        let participants =
            trial::participants(&data, &identity).map_err(io("can't read who takes part in the upgrade"))?;
        let credentials = identity.credentials().clone();
        let trusted = members_file::trusted_keys(&data, &identity.authority_pem);
        credentials.set_trusted(trusted.map_err(io("members.json can't be read"))?)?;

        let opened = listener::open(listen).await;
        let listener = opened.map_err(|e| StartError::Io(listener::refusal(listen, &e), e))?;
        let port = listener.local_addr().map_err(io("the listener has no address"))?.port();
        let members = members_file::read(&data).map_err(io("can't read members.json"))?;
        let address = advertised_address(advertise, port, &identity, &members);

        let reserve =
            Reserve::open(&data).map_err(io("can't open the disk space reserved for the home's log"))?;
        let (log, machine) = open_storage(&data, &reserve, identity.version).await?;

        let entries_per_snapshot = snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL);
        let timing = identity.own.timing;
        let config =
            config(identity.own.home.as_str(), &timing, entries_per_snapshot).map_err(StartError::Timing)?;
        let addresses = identity.addresses().clone();
        addresses.set(members);
        let pool = ConnectionPool::new(&identity)?;
        let state = machine.state();

        let awaited_members = AwaitedMembers::open(&rescue::raft_dir(&data))
            .map_err(io("can't read which members have not answered yet"))?;
        let stand_in = StandIn::open(&rescue::raft_dir(&data))
            .map_err(io("can't read which round of the tie-breaker this member has won"))?;
        let (other_history, other_histories) = watch::channel(Lineage::default());
        let network = Network {
            pool: pool.clone(),
            awaited_members: awaited_members.clone(),
            stand_in: stand_in.clone(),
            machine: machine.clone(),
            other_history,
        };
        let raft = Raft::new(identity.node(), Arc::new(config), network, log.clone(), machine.clone())
            .await
            .map_err(|e| StartError::Raft(e.to_string()))?;

        let has_begun =
            machine.version().min(log.oldest_version().unwrap_or(identity.version)) == identity.version;
        let has_split = split_home::marker(&data).try_exists().map_err(io("can't open the home's log"))?;
        let stop = CancellationToken::new();
        let member_status = MemberStatus {
            generation: identity.generation,
            seen_generation: identity.generation,
            expelled: false,
        };

        let transfer_requested_ns = Arc::new(AtomicU64::new(0));
        let last_append = Arc::new(LastAppend::since(started_ns));
        let blackouts = Arc::new(Mutex::new(Blackouts::new(timing)));
        let disk = check_quorum::OwnDisk { log: log.clone(), stand_in: stand_in.clone() };
        let silenced = check_quorum::start(raft.clone(), &timing, thread.aside.clone(), disk, stop.clone());
        let send_heartbeats = heartbeats::send(raft.clone(), timing, silenced.clone());

        let node = Self(Arc::new(Inner {
            votes_from: Instant::now() + Duration::from_millis(timing.election_max_ms),
            state: state.clone(),
            leadership: leadership::follow(
                &raft,
                transfer_requested_ns.clone(),
                last_append.clone(),
                blackouts.clone(),
                stand_in.clone(),
                stop.clone(),
            ),
            transfer_requested_ns,
            last_append,
            blackouts,
            previous_leaders: Mutex::default(),
            member_status: watch::Sender::new(member_status),
            rollback_warning: watch::Sender::new(has_split.then(split_home::warning)),
            has_split: has_split.into(),
            committed_elsewhere: watch::Sender::new(0),
            machine,
            outdated_callers: Mutex::default(),
            has_begun: watch::Sender::new(has_begun),
            is_ready: false.into(),
            older_members: watch::Sender::default(),
            awaited_members,
            stand_in,
            partner_log: Mutex::default(),
            read_index_rounds: ReadIndexRounds::start(raft.clone(), silenced, stop.clone()),
            membership_lock: tokio::sync::Mutex::default(),
            proposal_lock: tokio::sync::RwLock::default(),
            incoming_snapshots: Mutex::default(),
            join_code: Mutex::default(),
            invitation_ends_ns: Mutex::default(),
            contacted: Mutex::default(),
            data: data.clone(),
            id: identity.node(),
            identity: RwLock::new(Arc::new(identity)),
            key_rotation_lock: tokio::sync::Mutex::default(),
            address: watch::Sender::new(address),
            raft,
            pool,
            handlers,
            log,
            reserve,
            thread,
            stop: stop.clone(),
        }));

        members_file::follow(data, node.id(), addresses, credentials, state, stop.clone());
        node.spawn(send_heartbeats);
        node.spawn(server::serve(listener, node.clone()));
        node.spawn_on_daemon(own_address::follow(node.clone()));
        if !listen.ip().is_loopback() {
            node.spawn_on_daemon(lan_discovery::follow(node.clone(), port));
        }
        node.spawn_when_begun(learners::follow(node.clone()));
        node.spawn(previous_leaders::follow(node.clone()));
        node.spawn(split_home::follow(node.clone(), other_histories));
        node.spawn(play_stand_in(node.clone()));
        node.spawn(own_status::watch(node.clone()));
        node.spawn_on_daemon(trial::follow(node.clone(), participants));

        // The remaining tasks need a home that is founded.
        bootstrap::bootstrap_if_new(&node).await?;
        node.spawn_when_begun(own_address::publish(node.clone()));
        node.spawn_when_begun(key_rotation::store_own_key(node.clone()));
        node.spawn_when_begun(key_rotation::follow(node.clone()));
        node.spawn(vouching::follow(node.clone()));
        node.spawn(stand_for_election(node.clone()));
        Ok(node)
    }
}

/// Returns the address at which other members reach this one, whose listener has `port`.
fn advertised_address(
    advertise: Option<SocketAddr>,
    port: u16,
    identity: &Identity,
    members: &BTreeMap<NodeId, SocketAddr>,
) -> SocketAddr {
    match advertise {
        Some(address) if address.port() == 0 => SocketAddr::new(address.ip(), port),
        Some(address) => address,
        None => {
            let known = members.get(&identity.node()).map(SocketAddr::ip);
            SocketAddr::new(known.unwrap_or(identity.own.advertise_ip), port)
        }
    }
}

/// Answers for the stand-in, once this member has asked the others what they have committed and may vote.
async fn play_stand_in(node: Node) {
    rolled_back_disk::learn_committed(node.clone()).await;
    tokio::time::sleep_until(node.0.votes_from).await;
    stand_in::play(node).await;
}

/// Waits until this member may be elected, and then runs the tasks that decide when it stands.
async fn stand_for_election(node: Node) {
    tokio::time::sleep_until(node.0.votes_from).await;
    rolled_back_disk::wait_until_electable(&node).await;

    node.spawn(rolled_back_disk::stand_unless_behind(node.clone()));
    node.spawn(only_voter::take_over(node.raft().clone()));
    node.spawn(rolled_back_disk::watch_voter(node.clone()));
    rolled_back_disk::follow(node).await;
}

/// Opens log and snapshot on a thread that may block.
async fn open_storage(
    data: &std::path::Path,
    reserve: &Reserve,
    version: Version,
) -> Result<(LogStore, StateMachine), StartError> {
    let dir = rescue::raft_dir(data);
    let reserve = reserve.clone();
    let is_being_founded = bootstrap::is_unfinished(data).map_err(io("can't open the home's log"))?;

    let opening = tokio::task::spawn_blocking(move || {
        durable_file::make_dir(&dir)?;
        let log = LogStore::open(&dir, &reserve)?;
        if is_being_founded && log.oldest_version().is_none() {
            StoredState::create(&dir, version).inspect_err(|_| log.close())?;
        }
        let machine = StateMachine::open(&dir, &log, reserve, version).inspect_err(|_| log.close())?;
        Ok((log, machine))
    });
    let opened = opening.await.map_err(std::io::Error::other).flatten();
    opened.map_err(io("can't open the home's log"))
}

/// Why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An operation on a file or on the listener failed. The text names it.
    #[error("{0}")]
    Io(String, #[source] std::io::Error),
    #[error("the home's timing is invalid: {0}")]
    Timing(String),
    #[error("can't start consensus: {0}")]
    Raft(String),
}

//! `rescue`: when the majority is permanently lost, one radiator continues the home alone, in a higher generation. New
//! folders are built beside the old ones, then a plan is written, then the folders are renamed. If the renaming
//! is interrupted, the next start finishes it.

use crate::codec;
use crate::identity::{Authority, Identity, IdentityError, IdentityParts, MemberKey, identity_dir};
use crate::storage::disk_reserve::Reserve;
use crate::storage::log_store::LogStore;
use crate::storage::stored::{SNAPSHOT, StoredState};
use crate::type_config::C;
use openraft::alias::{LogIdOf, StoredMembershipOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, Membership};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file;
use thermidor_model::apply::Survivor;
use thermidor_model::event::LaterWrites;
use thermidor_model::replica::Position;
use thermidor_model::{Command, NodeId, Outcome, Proposal, State, VolumeName};

#[derive(Debug, Clone, Default)]
pub struct RescueOptions {
    /// The data folder of the radiator that continues the home; its daemon must not run.
    pub data: PathBuf,
    /// A person has confirmed that every other member is unplugged for good.
    pub confirmed: bool,
    /// The positions of the radiator's replicas.
    pub positions: BTreeMap<VolumeName, Position>,
    /// Whether the leader has confirmed the radiator's state moments ago.
    pub heard_leader_lately: bool,
}

/// The result of a rescue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RescueReport {
    pub generation: u64,
    /// Members that were removed.
    pub gone: Vec<String>,
    /// Members that were kept because only they have some of the data.
    pub kept: Vec<String>,
    /// Removed members that may have later writes, and of what.
    pub later: Vec<LaterWrites>,
    /// Log entries of which this radiator did not know whether a majority had them; all were applied.
    pub uncertain: u64,
    /// Whether the home has a mail service whose replica may be behind.
    pub has_mail: bool,
    /// The services that are held until it is known that no backup is newer.
    pub held: Vec<String>,
    /// Whether the home may have changed much since this member last heard from it.
    pub may_be_stale: bool,
    /// The friends, who must confirm the new generation, each with the home's name there.
    pub friends: Vec<(String, String)>,
}

/// Why the home was not rescued.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// No person has confirmed it.
    #[error(
        "this removes {0} from the home: unplug them for good first, then confirm. If one of them keeps running, two homes serve at once"
    )]
    Unconfirmed(String),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("can't read or write the home's log")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
}

impl RescueError {
    /// Returns what the user can do about this error.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Io(_) => Some("check that the daemon (`thermidor run`) is stopped"),
            Self::Identity(error) => error.hint(),
            _ => None,
        }
    }
}

/// The file that is written when the new folders are complete. From then on they replace the old ones.
#[derive(Serialize, Deserialize)]
struct RescuePlan {
    generation: u64,
}

/// The folder of log and snapshot.
pub(crate) fn raft_dir(data: &Path) -> PathBuf {
    data.join("raft")
}

/// The folder in which a new log and snapshot are built before they replace the old ones.
pub(crate) fn new_dir(data: &Path) -> PathBuf {
    raft_dir(data).with_extension("rescued")
}

fn plan_file(data: &Path) -> PathBuf {
    data.join("rescue.json")
}

/// Rewrites a stopped member's data folder so that it is the only member of the home, in the next generation.
pub async fn rescue(options: &RescueOptions) -> Result<RescueReport, RescueError> {
    let data = &options.data;
    finish(data)?;
    let identity = Identity::load(data)?;
    let authority = identity.authority()?;
    let me = identity.node();

    // All entries are applied, since the lost majority may have acknowledged those that are not known to be committed.
    let mut log = LogStore::open(&raft_dir(data), &Reserve::open(data)?)?;
    let committed = log.read_committed().await?;
    let vote = log.read_vote().await?;
    let entries = log.entries();
    close(&log).await?;
    drop(log);
    let uncertain = entries.iter().filter(|entry| Some(entry.log_id()) > committed).count() as u64;
    let mut stored = StoredState::after_all(&raft_dir(data), entries)?;
    stored.begin_with(identity.version);

    let before = stored.state.clone();
    let name_of = |id: &NodeId| before.name_of(*id);
    let others: Vec<String> = before.members.keys().filter(|id| **id != me).map(name_of).collect();
    if !options.confirmed {
        return Err(RescueError::Unconfirmed(others.join(", ")));
    }

    let raise = Command::RaiseGeneration { generation_was: before.generation, remain: vec![me] };
    let at_ms = unix_ms();
    // This radiator may have been switched off for the summer, and nobody else is left to run the services.
    for command in [raise, Command::On { node: me }] {
        let outcome = Arc::make_mut(&mut stored.state).apply(&Proposal { at_ms, command });
        if let Outcome::Refused(refusal) = outcome {
            return Err(RescueError::Refused(refusal.to_string()));
        }
    }

    let survivor = Survivor {
        node: me,
        positions: options.positions.clone(),
        heard_leader_lately: options.heard_leader_lately && !before.is_powered_off(me),
        was_only_voter: stored.membership.voter_ids().eq([me]),
    };
    Arc::make_mut(&mut stored.state).check_backups_after_rescue(at_ms, &survivor);
    Arc::make_mut(&mut stored.state).record_rescued_replicas(&before, &survivor);
    let generation = stored.state.generation;
    make_only_member(&mut stored, me, vote.map_or(0, |vote| vote.leader_id.term));

    build_raft(data, &stored).await?;
    build_identity(data, &identity, &authority, generation)?;

    let plan = codec::encode(&RescuePlan { generation }).map_err(io::Error::from)?;
    durable_file::write_atomic(&plan_file(data), &plan)?;
    finish(data)?;

    Ok(report(&before, &stored.state, &survivor, uncertain))
}

/// Writes the member's identity for the new generation into a new folder.
fn build_identity(
    data: &Path,
    identity: &Identity,
    authority: &Authority,
    generation: u64,
) -> Result<(), RescueError> {
    // The member keeps its key, by which the others can verify who raised the generation.
    let key = MemberKey::from_pem(&std::fs::read_to_string(identity_dir(data).join("member.key"))?)?;
    let parts = IdentityParts {
        own: identity.own.clone(),
        certificate_pem: authority.issue(&key, &identity.own.home, identity.node(), generation)?,
        authority_pem: authority.pem().to_string(),
        authority_key_pem: Some(authority.key_pem().to_string()),
        home_keys: identity.home_keys.clone(),
    };

    let new_identity = identity_dir(data).with_extension("rescued");
    durable_file::remove_dir_if_there(&new_identity)?;
    Ok(parts.store(&key.pem(), &new_identity)?)
}

/// Describes what a rescue has changed between these two states.
fn report(before: &State, after: &State, survivor: &Survivor, uncertain: u64) -> RescueReport {
    let name_of = |id: &NodeId| before.name_of(*id);
    let others = before.members.keys().filter(|id| **id != survivor.node);
    let (kept, gone): (Vec<NodeId>, Vec<NodeId>) = others.partition(|id| after.members.contains_key(id));
    let held = before.services.keys().filter(|service| after.backup_check(service).is_some());
    let friends = before
        .friends
        .keys()
        .filter_map(|friend| Some((friend.to_string(), before.name_at(friend)?.to_string())));

    RescueReport {
        generation: after.generation,
        held: held.map(ToString::to_string).collect(),
        may_be_stale: !survivor.heard_leader_lately,
        later: gone.iter().filter_map(|id| before.possible_later_writes(*id)).collect(),
        gone: gone.iter().map(name_of).collect(),
        kept: kept.iter().map(name_of).collect(),
        uncertain,
        friends: friends.collect(),
        has_mail: before.services.keys().any(|service| after.mail_rewound(service).is_some()),
    }
}

/// Makes the member the only one of the Raft group, in a higher term than any that it has seen.
pub(crate) fn make_only_member(stored: &mut StoredState, me: NodeId, term_seen: u64) {
    let index = stored.applied.map_or(0, |id| id.index() + 1);
    let term = stored.applied.map_or(0, |id| id.leader_id.term).max(term_seen) + 1;
    let leader = openraft::alias::LeaderIdOf::<C>::new(term, me);
    let id = LogIdOf::<C>::new(leader.to_committed(), index);

    let address = stored.state.members.get(&me).map(|m| m.address.to_string()).unwrap_or_default();
    let nodes = BTreeMap::from([(me, BasicNode::new(address))]);
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([me])], nodes.keys().copied());
    let membership = Membership::new(membership.get_joint_config().clone(), nodes).unwrap_or(membership);
    stored.membership = StoredMembershipOf::<C>::new(Some(id), membership);
    stored.applied = Some(id);
}

/// Writes the snapshot, and a log that begins after it, into a new folder.
pub(crate) async fn build_raft(data: &Path, stored: &StoredState) -> io::Result<()> {
    let building = new_dir(data);
    durable_file::remove_dir_if_there(&building)?;
    durable_file::make_dir(&building)?;
    durable_file::write_atomic(&building.join(SNAPSHOT), &stored.to_bytes()?)?;

    let mut log = LogStore::open(&building, &Reserve::open(data)?)?;
    if let Some(id) = stored.applied {
        log.save_vote(&VoteOf::<C>::new(id.leader_id.term, id.leader_id.node_id)).await?;
        log.purge(id).await?;
    }
    close(&log).await?;
    durable_file::sync_dir(&building)
}

async fn close(log: &LogStore) -> io::Result<()> {
    let log = log.clone();
    tokio::task::spawn_blocking(move || log.close()).await.map_err(io::Error::other)
}

/// Finishes a rescue whose plan was written, if there is one. Each step can be repeated.
pub(crate) fn finish(data: &Path) -> io::Result<()> {
    let Some(bytes) = durable_file::read_if_there(&plan_file(data))? else { return Ok(()) };
    let RescuePlan { generation } = codec::decode(&bytes)?;

    for dir in [raft_dir(data), identity_dir(data)] {
        let new = dir.with_extension("rescued");
        if new.exists() {
            let aside = dir.with_extension(format!("before-generation-{generation}"));
            if dir.exists() {
                durable_file::remove_dir_if_there(&aside)?;
                std::fs::rename(&dir, &aside)?;
            }
            std::fs::rename(&new, &dir)?;
        }
    }

    durable_file::sync_dir(data)?;
    durable_file::remove_if_there(&plan_file(data))?;
    durable_file::sync_dir(data)
}

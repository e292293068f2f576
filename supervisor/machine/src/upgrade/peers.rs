//! What the switcher learns from the members' daemons, including this machine's. It needs no leader.

use super::plan::MemberObservation;
use anyhow::Result;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::TypedRequest;
use thermidor_api::upgrade::{Announce, Inspect, Software, UpgradeStep};
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched;
use thermidor_model::NodeId;
use thermidor_model::state::Role;
use thermidor_raft::HomeClient;
use tokio::time::Instant;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A member that is silent for longer counts as off. A daemon restarts in less.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// How often identity and addresses are read again: a switcher may wait for weeks.
const REOPEN_INTERVAL: Duration = Duration::from_secs(60);

pub struct Peers {
    client: HomeClient,
    opened: Instant,
    /// When each member last answered, or was first asked.
    last_seen: BTreeMap<NodeId, Instant>,
    has_answered: BTreeSet<NodeId>,
}

impl Peers {
    /// Must be called inside a tokio runtime.
    pub fn open(paths: &Paths) -> Result<Self> {
        Ok(Self {
            client: client(paths)?,
            opened: Instant::now(),
            last_seen: BTreeMap::new(),
            has_answered: BTreeSet::new(),
        })
    }

    pub fn identity(&self) -> &thermidor_raft::Identity {
        self.client.identity()
    }

    pub fn members(&self) -> BTreeSet<NodeId> {
        self.client.members().into_keys().collect()
    }

    pub fn refresh(&mut self, paths: &Paths) -> Result<()> {
        if self.opened.elapsed() > REOPEN_INTERVAL {
            self.client = client(paths)?;
            self.opened = Instant::now();
        }
        Ok(())
    }

    pub async fn poll(&mut self, members: BTreeSet<NodeId>) -> BTreeMap<NodeId, MemberObservation> {
        let deadline = Instant::now() + stretched(REQUEST_TIMEOUT);
        let this = &*self;
        let polls = join_all(members.into_iter().map(|member| async move {
            let responses =
                tokio::join!(this.client.standing(member, deadline), this.request(member, Inspect, deadline));
            (member, responses)
        }));

        let is_witness = self.identity().own.role == Role::Witness;
        let mut observations = BTreeMap::new();
        for (member, (standing, software)) in polls.await {
            let last_seen = self.last_seen.entry(member).or_insert_with(Instant::now);
            if standing.is_ok() || software.is_ok() {
                *last_seen = Instant::now();
                self.has_answered.insert(member);
            }

            // The radiators may have left a silent member out long before a witness got the package.
            let has_never_answered = is_witness && !self.has_answered.contains(&member);
            let is_off = has_never_answered || last_seen.elapsed() > stretched(SILENCE_TIMEOUT);
            let software: Option<Software> = software.ok();
            observations
                .insert(member, MemberObservation { standing: standing.ok().flatten(), software, is_off });
        }
        observations
    }

    /// Sends an announcement and ignores failures: members of 0.2.0 refuse it, and members that are off miss it.
    pub async fn announce(&self, members: impl Iterator<Item = NodeId>, announcement: Announce) {
        let deadline = Instant::now() + stretched(REQUEST_TIMEOUT);
        join_all(members.map(|member| self.request(member, announcement.clone(), deadline))).await;
    }

    async fn request<A: TypedRequest<Table = UpgradeStep>>(
        &self,
        member: NodeId,
        step: A,
        deadline: Instant,
    ) -> Result<A::Response> {
        let mut line = serde_json::to_vec(&step.into_table())?;
        line.push(b'\n');
        Ok(serde_json::from_slice(&self.client.call_upgrade(member, line.into(), deadline).await?)?)
    }
}

fn client(paths: &Paths) -> Result<HomeClient> {
    let identity = thermidor_raft::Identity::load(&paths.data)?;
    Ok(HomeClient::with_identity(identity.into(), &paths.data)?)
}

//! The switcher's requests to this machine's daemon. The daemon may be of any release, so only the few keys that all
//! releases have are read.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::time::Duration;
use thermidor_api::upgrade::Report;
use thermidor_api::{CommandError, Request, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched;
use thermidor_model::state::Role;
use thermidor_model::{NodeId, ServiceName};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What the switcher needs to know of the home.
#[derive(Debug, Clone, Default)]
pub struct HomeView {
    pub has_quorum: bool,
    /// The names of the members that vote.
    pub voters: BTreeSet<String>,
    pub state: StateView,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub struct StateView {
    pub members: BTreeMap<NodeId, MemberView>,
    pub services: BTreeMap<ServiceName, ServiceView>,
    pub volumes: BTreeMap<String, VolumeView>,
    pub overrides: OverridesView,
    /// Set for as long as the tie-breaker may be armed.
    #[serde(default)]
    pub tie_round: Option<IgnoredAny>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct MemberView {
    pub name: String,
    pub role: Role,
}

#[derive(Debug, Clone, Deserialize)]
pub struct ServiceView {
    pub epoch: u64,
    pub active: Option<NodeId>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct VolumeView {
    pub service: ServiceName,
    pub active: Option<NodeId>,
    pub durability: usize,
    pub in_sync: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub struct OverridesView {
    #[serde(default)]
    pub stopped: BTreeSet<ServiceName>,
    #[serde(default)]
    pub stopped_parts: BTreeMap<ServiceName, BTreeSet<String>>,
}

#[derive(Deserialize)]
struct StatusView {
    quorum: bool,
    radiators: Vec<RadiatorView>,
}

#[derive(Deserialize)]
struct RadiatorView {
    name: String,
    votes: bool,
}

/// A request from whose response only the keys of `T` are read.
struct PartialRequest<T>(Request, PhantomData<T>);

impl<T: DeserializeOwned> TypedRequest for PartialRequest<T> {
    type Table = Request;
    type Response = T;

    fn into_table(self) -> Request {
        self.0
    }
}

impl StateView {
    /// Whether a service is placed, or one of its volumes is attached.
    pub fn is_active(&self, service: &ServiceName) -> bool {
        self.services.get(service).is_some_and(|it| it.active.is_some())
            || self.volumes.values().any(|volume| volume.service == *service && volume.active.is_some())
    }
}

fn query<T: DeserializeOwned>(
    paths: &Paths,
    request: impl TypedRequest<Table = Request>,
) -> Result<T, CommandError> {
    let request = PartialRequest(request.into_table(), PhantomData);
    let response = client::follow(paths, request, Some(stretched(REQUEST_TIMEOUT)), |_| true)?;
    response.ok_or_else(|| CommandError::new("the daemon closed the connection without an answer"))
}

fn execute(paths: &Paths, request: impl TypedRequest<Table = Request>) -> Result<(), CommandError> {
    query::<IgnoredAny>(paths, request).map(drop)
}

pub fn view(paths: &Paths) -> Result<HomeView, CommandError> {
    let status: StatusView = query(paths, request::Status)?;
    let voters = status.radiators.into_iter().filter(|member| member.votes).map(|member| member.name);
    Ok(HomeView { has_quorum: status.quorum, voters: voters.collect(), state: query(paths, request::State)? })
}

pub fn set_stopped(paths: &Paths, service: &ServiceName, stopped: bool) -> Result<(), CommandError> {
    execute(paths, request::SetStopped { service: service.clone(), stopped })
}

/// Starts a service, or only these parts of it.
pub fn start(
    paths: &Paths,
    service: &ServiceName,
    parts: Option<&BTreeSet<String>>,
) -> Result<(), CommandError> {
    let Some(parts) = parts else { return set_stopped(paths, service, false) };
    for part in parts {
        execute(paths, request::SetPartStopped { app: service.clone(), part: part.clone(), stopped: false })?;
    }
    Ok(())
}

/// Returns once the home has committed an entry of this daemon's version, and so everything before it.
pub fn commit_nothing(paths: &Paths) -> Result<(), CommandError> {
    execute(paths, request::Put { value: String::new() })
}

pub fn report(paths: &Paths) -> Result<(), CommandError> {
    execute(paths, request::Upgrade { radiator: None, step: Report })
}

//! The names of an app's containers. Only the active radiator knows them: a name that a part wants may be taken there.

use crate::member_call::{MemberCall, call};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_host::slowness;
use thermidor_model::spec::PartName;
use thermidor_model::{ServiceName, State};
use thermidor_raft::Node;
use thermidor_services::docker::{Engine, EngineError};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub struct ContainerNamesRequest {
    app: ServiceName,
    parts: Vec<PartName>,
}

impl MemberCall for ContainerNamesRequest {
    const NAME: &'static str = "container-names";
    type Response = BTreeMap<PartName, String>;
}

pub async fn handle_request(
    engine: &Engine,
    request: ContainerNamesRequest,
) -> Result<BTreeMap<PartName, String>, EngineError> {
    let lookups: Vec<_> = request.parts.iter().map(|part| engine.present_name(&request.app, part)).collect();
    let names = try_join_all(lookups).await?;
    Ok(request.parts.iter().cloned().zip(names).collect())
}

/// Asks the active radiator for the names of an app's containers. Returns none if there is no such radiator, or if it
/// does not respond: a guess could name somebody else's container.
pub async fn on_active(node: &Node, state: &State, app: &ServiceName) -> BTreeMap<PartName, String> {
    let active = state.active_radiator(app);
    let Some((active, declared)) = active.zip(state.declared_app(app)) else { return BTreeMap::new() };
    let request = ContainerNamesRequest { app: app.clone(), parts: declared.parts.keys().cloned().collect() };
    call(node, active, &request, slowness::stretched(RESPONSE_TIMEOUT)).await.unwrap_or_else(|e| {
        tracing::warn!(%app, "can't get the names of its containers from {}: {e}", state.name_of(active));
        BTreeMap::new()
    })
}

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

const ANSWER_MAX: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub struct ContainerNamesRequest {
    app: ServiceName,
    parts: Vec<PartName>,
}

impl MemberCall for ContainerNamesRequest {
    const NAME: &'static str = "container-names";
    type Answer = BTreeMap<PartName, String>;
}

pub async fn answer(
    engine: &Engine,
    ask: ContainerNamesRequest,
) -> Result<BTreeMap<PartName, String>, EngineError> {
    let lookups: Vec<_> = ask.parts.iter().map(|part| engine.present_name(&ask.app, part)).collect();
    let names = try_join_all(lookups).await?;
    Ok(ask.parts.iter().cloned().zip(names).collect())
}

/// Empty if the app has no active radiator, or if that does not answer: a guess could name somebody else's container.
pub async fn on_active(node: &Node, state: &State, app: &ServiceName) -> BTreeMap<PartName, String> {
    let active = state.active_radiator(app);
    let Some((active, declared)) = active.zip(state.declared_app(app)) else { return BTreeMap::new() };
    let ask = ContainerNamesRequest { app: app.clone(), parts: declared.parts.keys().cloned().collect() };
    call(node, active, &ask, slowness::stretched(ANSWER_MAX)).await.unwrap_or_else(|e| {
        tracing::warn!(%app, "can't get the names of its containers from {}: {e}", state.name_of(active));
        BTreeMap::new()
    })
}

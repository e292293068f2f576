//! Passes the requests of a copy from the command line on to the radiator that has the app now.

use super::receive::EncodedCopyRequest;
use crate::apps::app_holds::{AppHolds, HeldApp};
use crate::command_support::{ApiConnection, COMMAND_TIMEOUT};
use crate::leader::Leader;
use crate::member_call::call;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{SinkExt, StreamExt};
use std::time::Duration;
use thermidor_app_data::live_orders::LiveOrder;
use thermidor_app_data::protocol::{CopyOrder, CopyRequest, CopyResponse, MESSAGE_MAX, ORDER_TIMEOUT};
use thermidor_host::ticks::within;
use thermidor_model::Problem;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::Node;
use tokio_util::codec::LengthDelimitedCodec;

/// How long a request waits for its app to get a radiator. Each attempt before that fetches the leader's whole view.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Relays the requests on a connection until it closes. After the first line, each message begins with its length.
pub async fn relay(
    node: &Node,
    leader: &Leader,
    holds: &AppHolds,
    connection: ApiConnection,
    app: ServiceName,
) -> anyhow::Result<()> {
    let mut messages =
        connection.map_codec(|_| LengthDelimitedCodec::builder().max_frame_length(MESSAGE_MAX).new_codec());
    let mut held = None;
    while let Some(request) = messages.next().await {
        let request = EncodedCopyRequest(request?.freeze());
        let forwarding = async {
            match CopyRequest::decode(&request.0).map(|(request, _)| request.order) {
                Ok(CopyOrder::Live(LiveOrder::ImageVolumes)) => {
                    return query_any_holder(node, &app, &request).await;
                }
                Ok(CopyOrder::Live(_)) => hold_if_stopped(node, holds, &app, &mut held).await?,
                // The app's radiator says what is wrong with a request.
                _ => {}
            }
            forward(node, leader, &app, &request).await
        };

        let response = match forwarding.await {
            Ok(response) => response,
            Err(local_response) => Bytes::from(serde_json::to_vec(&local_response)?),
        };
        messages.send(response).await?;
    }
    Ok(())
}

/// Takes a hold on a stopped app, which has its volume only while it is held.
async fn hold_if_stopped(
    node: &Node,
    holds: &AppHolds,
    app: &ServiceName,
    held: &mut Option<HeldApp>,
) -> Result<(), CopyResponse> {
    let state = node.state().borrow();
    if state.overrides.stopped.contains(app) && (held.is_none() || !state.is_held(app)) {
        let to_response = |e: thermidor_api::CommandError| match e.problem() {
            problem if e.is_no_quorum() => CopyResponse::Again(problem.text),
            Problem { text, hint: Some(hint), .. } => CopyResponse::Advised { text, hint },
            problem => CopyResponse::Refused(problem.text),
        };
        *held = Some(holds.hold(app, Default::default()).await.map_err(to_response)?);
    }
    Ok(())
}

/// Returns the first response from a radiator that has the app's containers.
async fn query_any_holder(
    node: &Node,
    app: &ServiceName,
    request: &EncodedCopyRequest,
) -> Result<Bytes, CopyResponse> {
    let holders = node.state().borrow().members_with_data(app);
    let mut calls: FuturesUnordered<_> =
        holders.into_iter().map(|member| call(node, member, request, COMMAND_TIMEOUT)).collect();
    while let Some(response) = calls.next().await {
        if let Ok(response) = response
            && matches!(serde_json::from_slice(&response.0), Ok(CopyResponse::Live(_)))
        {
            return Ok(response.0);
        }
    }
    Err(CopyResponse::Again(format!("no radiator that has the containers of {app} answers")))
}

async fn forward(
    node: &Node,
    leader: &Leader,
    app: &ServiceName,
    request: &EncodedCopyRequest,
) -> Result<Bytes, CopyResponse> {
    let mut states = node.state();
    let placement =
        |state: &State| state.services.get(app).and_then(|placed| Some((placed.active?, placed.epoch)));
    let is_placed = async { states.wait_for(|now| placement(now).is_some()).await.is_ok() };
    let _explained_below = tokio::time::timeout(PLACEMENT_TIMEOUT, is_placed).await;

    let state = states.borrow_and_update();
    let Some((active, epoch)) = placement(&state) else {
        return Err(explain_missing_placement(node, leader, app).await);
    };
    let has_moved = async { states.wait_for(|now| placement(now) != Some((active, epoch))).await.is_ok() };
    tokio::select! {
        response = call(node, active, request, ORDER_TIMEOUT) => {
            let silent = |e| CopyResponse::Again(format!("{} does not answer: {e}", state.name_of(active)));
            response.map(|response| response.0).map_err(silent)
        }
        _ = has_moved => Err(CopyResponse::Again(format!("{app} has moved"))),
    }
}

async fn explain_missing_placement(node: &Node, leader: &Leader, app: &ServiceName) -> CopyResponse {
    let (Ok(state), Some(view)) =
        (node.current_state(within(COMMAND_TIMEOUT)).await, leader.query_view().await)
    else {
        return CopyResponse::Again("the home has no leader".into());
    };

    if state.declared_service(app).is_none() {
        return CopyResponse::Refused(format!("{app} is no longer in home.yaml"));
    }
    if state.overrides.stopped.contains(app) && !state.is_held(app) && state.awaits_data(app) {
        return CopyResponse::Advised {
            text: format!("{app} is stopped, and the copy needs its volume"),
            hint: format!("run `thermidor service start {app}`"),
        };
    }

    let reason_text = view
        .reasons
        .get(app)
        .map_or_else(|| format!("{app} has no radiator yet"), |reason| reason.sentence.clone());
    let has_failed = |node: &NodeId| {
        matches!(view.reports.get(node).and_then(|r| r.images.get(app)), Some(Readiness::Failed(_)))
    };
    let holders = state.members_with_data(app);
    if !holders.is_empty() && holders.iter().all(has_failed) {
        CopyResponse::Refused(reason_text)
    } else {
        CopyResponse::Again(reason_text)
    }
}

//! Passes the requests of a copy from the command line on to the radiator that has the app now.

use super::receive::EncodedCopyRequest;
use crate::command_support::{ApiConnection, COMMAND_TIMEOUT};
use crate::leader::Leader;
use crate::member_call::call;
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use thermidor_app_data::protocol::{CopyAnswer, MESSAGE_MAX, ORDER_MAX};
use thermidor_host::ticks::within;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::Node;
use tokio_util::codec::LengthDelimitedCodec;

/// After its first line the connection has messages that begin with their length.
pub async fn relay(
    node: &Node,
    leader: &Leader,
    line: ApiConnection,
    app: ServiceName,
) -> anyhow::Result<()> {
    let mut messages =
        line.map_codec(|_| LengthDelimitedCodec::builder().max_frame_length(MESSAGE_MAX).new_codec());
    while let Some(request) = messages.next().await {
        let answer = match pass_on(node, leader, &app, &EncodedCopyRequest(request?.freeze())).await {
            Ok(answer) => answer,
            Err(own) => Bytes::from(serde_json::to_vec(&own)?),
        };
        messages.send(answer).await?;
    }
    Ok(())
}

async fn pass_on(
    node: &Node,
    leader: &Leader,
    app: &ServiceName,
    request: &EncodedCopyRequest,
) -> Result<Bytes, CopyAnswer> {
    let mut states = node.state();
    let state = states.borrow_and_update();
    let place =
        |state: &State| state.services.get(app).and_then(|placed| Some((placed.active?, placed.epoch)));
    let Some((active, epoch)) = place(&state) else { return Err(why_not_placed(node, leader, app).await) };
    let has_moved = async { states.wait_for(|now| place(now) != Some((active, epoch))).await.is_ok() };
    tokio::select! {
        answer = call(node, active, request, ORDER_MAX) => {
            let silent = |e| CopyAnswer::Again(format!("{} does not answer: {e}", state.name_of(active)));
            answer.map(|answer| answer.0).map_err(silent)
        }
        _ = has_moved => Err(CopyAnswer::Again(format!("{app} has moved"))),
    }
}

async fn why_not_placed(node: &Node, leader: &Leader, app: &ServiceName) -> CopyAnswer {
    let (Ok(state), Some(view)) =
        (node.current_state(within(COMMAND_TIMEOUT)).await, leader.ask_view().await)
    else {
        return CopyAnswer::Again("the home has no leader".into());
    };
    if state.declared_app(app).is_none() {
        return CopyAnswer::Refused(format!("{app} is no longer an app of home.yaml"));
    }
    if state.overrides.stopped.contains(app) {
        return CopyAnswer::Refused(format!(
            "{app} is stopped, and the copy needs its volume: run `thermidor service start {app}`"
        ));
    }
    let why = view
        .reasons
        .get(app)
        .map_or_else(|| format!("{app} has no radiator yet"), |reason| reason.sentence.clone());
    let has_failed = |node: &NodeId| {
        matches!(view.reports.get(node).and_then(|r| r.images.get(app)), Some(Readiness::Failed(_)))
    };
    let holders = state.members_with_data(app);
    match !holders.is_empty() && holders.iter().all(has_failed) {
        true => CopyAnswer::Refused(why),
        false => CopyAnswer::Again(why),
    }
}

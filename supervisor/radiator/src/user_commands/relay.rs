//! Connects the command line with a session on the radiator that has the service.

use super::sessions::{IDLE_TIMEOUT, POLL_TIMEOUT, SessionCall, failure};
use crate::apps::app_holds::AppHolds;
use crate::command_support::{ApiConnection, COMMAND_TIMEOUT};
use crate::leader::Leader;
use crate::member_call::call;
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::command_stream::{CommandOrder, CommandPlace, STREAM_MESSAGE_MAX, StreamMessage};
use thermidor_api::leader_view::LeaderView;
use thermidor_host::slowness;
use thermidor_model::state::Phase;
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::Node;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

/// How long a command waits for its start, and how often it retries.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const START_RETRY_DELAY: Duration = Duration::from_millis(200);

/// How often a waiting command fetches the leader's view, which has the reports of all radiators.
const VIEW_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// For how long a radiator may still report a failure that the last `apply` has corrected.
const STALE_REPORT_WINDOW: Duration = Duration::from_secs(5);

type ToCaller = SplitSink<Framed<UnixStream, LengthDelimitedCodec>, Bytes>;
type FromCaller = SplitStream<Framed<UnixStream, LengthDelimitedCodec>>;

/// Serves one command. After its first line, the connection carries [`StreamMessage`]s.
pub async fn relay(
    node: &Node,
    leader: &Leader,
    holds: &AppHolds,
    line: ApiConnection,
) -> anyhow::Result<()> {
    let codec = LengthDelimitedCodec::builder().max_frame_length(STREAM_MESSAGE_MAX).new_codec();
    let (mut to, mut from): (ToCaller, FromCaller) = line.map_codec(|_| codec).split();
    let last = serve(node, leader, holds, &mut to, &mut from).await;
    send_message(&mut to, &last.unwrap_or_else(failure)).await
}

async fn send_message(caller: &mut ToCaller, message: &StreamMessage) -> anyhow::Result<()> {
    Ok(caller.send(message.encode()?.into()).await?)
}

async fn receive_message(caller: &mut FromCaller) -> anyhow::Result<StreamMessage> {
    Ok(StreamMessage::decode(&caller.next().await.context("the command line has gone")??)?)
}

/// Runs the command, and returns the last message for the caller.
async fn serve(
    node: &Node,
    leader: &Leader,
    holds: &AppHolds,
    to: &mut ToCaller,
    from: &mut FromCaller,
) -> anyhow::Result<StreamMessage> {
    let StreamMessage::Open(order) = timeout(COMMAND_TIMEOUT, receive_message(from)).await?? else {
        bail!("there is no command")
    };

    let state = node.state().borrow();
    let service = &order.service;
    let _held = match order.place {
        CommandPlace::Exec => None,
        CommandPlace::OneOff { with_dependencies } => {
            let part = state.declared_app(service).zip(order.part.as_ref());
            let needed = match part {
                Some((app, part)) if with_dependencies => app.needed_by(part),
                _ => Default::default(),
            };
            let held = holds.hold(service, needed).await?;
            let mut states = node.state();
            let applied = async { states.wait_for(|now| now.is_held(service)).await.is_ok() };
            timeout(COMMAND_TIMEOUT, applied).await.context("this member is behind the others")?;
            Some(held)
        }
    };

    let session = open(node, leader, &order, to).await?;
    let last = tokio::select! {
        last = session.pass_output(to) => last,
        failed = session.pass_input(from) => failed,
        failed = session.keep_alive() => failed,
    };

    if let Err(e) = session.request(StreamMessage::Close, POLL_TIMEOUT).await {
        tracing::debug!(%service, "its radiator will end the command by itself: {e:#}");
    }
    last
}

/// Waits until the command has started.
async fn open<'a>(
    node: &'a Node,
    leader: &Leader,
    order: &CommandOrder,
    caller: &mut ToCaller,
) -> anyhow::Result<RemoteSession<'a>> {
    let began = Instant::now();
    let service = &order.service;
    let mut states = node.state();
    let place = |state: &State| state.services.get(service).and_then(|it| Some((it.active?, it.epoch)));
    let mut view_due = began;
    let mut explanation = None;

    loop {
        let state = states.borrow_and_update();
        ensure!(
            order.place == CommandPlace::Exec || state.is_held(service),
            "{service} was stopped meanwhile"
        );
        let placement = match place(&state) {
            Some(placement) if state.services[service].phase == Phase::Run => Some(placement),
            _ => None,
        };
        let reason = match placement {
            Some((active, _)) => {
                let session = RemoteSession { node, active, number: rand::random() };
                let has_left = async { states.wait_for(|now| place(now) != place(&state)).await.is_ok() };
                let response = tokio::select! {
                    response = session.request(StreamMessage::Open(order.clone().into()), START_TIMEOUT) => response?,
                    _ = has_left => bail!("{service} has left {} while the command was starting", state.name_of(active)),
                };
                let StreamMessage::Waits(reason) = response else { return Ok(session) };
                Some(reason)
            }
            None if order.place == CommandPlace::Exec => {
                bail!(CommandError::advised(
                    format!("{service} is stopping or moving"),
                    ": ",
                    "try again once it runs"
                ))
            }
            None => None,
        };

        // The leader's view explains the wait, and shows whether waiting is of any use.
        let trusts_reports = began.elapsed() >= slowness::stretched(STALE_REPORT_WINDOW);
        let mut cause = None;
        if (reason.is_none() || trusts_reports) && Instant::now() >= view_due {
            let view = leader.query_view().await;
            view_due = Instant::now() + VIEW_POLL_INTERVAL;
            explanation = view.as_ref().and_then(|view| Some(view.reasons.get(service)?.sentence.clone()));
            if trusts_reports && let Some(view) = view {
                cause = preparation_error(&view, &state, service);
            }
        }

        let reason =
            reason.or_else(|| explanation.clone()).unwrap_or_else(|| "the home has no leader".into());
        if cause.is_some() || began.elapsed() >= START_TIMEOUT {
            let reason = cause.unwrap_or(reason);
            bail!(
                CommandError::new(format!("the command has not started: {reason}"))
                    .with_hint(format!("see `thermidor explain {service}`"))
            );
        }
        send_message(caller, &StreamMessage::Waits(reason)).await?;
        sleep(START_RETRY_DELAY).await;
    }
}

/// Why the app's containers can't be created, if that has failed on every radiator that has its data.
fn preparation_error(view: &LeaderView, state: &State, app: &ServiceName) -> Option<String> {
    let mut cause = None;
    let holders = state.members_with_data(app);
    let reports = view.reports.iter().filter(|(node, _)| holders.is_empty() || holders.contains(*node));
    for readiness in reports.filter_map(|(_, report)| report.images.get(app)) {
        let Readiness::Failed(reason) = readiness else { return None };
        cause = Some(reason.in_full());
    }
    cause
}

struct RemoteSession<'a> {
    node: &'a Node,
    active: NodeId,
    number: u64,
}

impl RemoteSession<'_> {
    /// No call is repeated, so no byte is lost or doubled without an error.
    async fn request(&self, message: StreamMessage, call_timeout: Duration) -> anyhow::Result<StreamMessage> {
        let response = call(
            self.node,
            self.active,
            &SessionCall(self.number, message),
            slowness::stretched(call_timeout),
        )
        .await;
        let radiator = || self.node.state().borrow().name_of(self.active);
        let response =
            response.with_context(|| format!("the command may not have finished: lost {}", radiator()))?;

        match StreamMessage::decode(&response.0)? {
            StreamMessage::Failed(error) => Err(error.into()),
            response => Ok(response),
        }
    }

    async fn pass_output(&self, caller: &mut ToCaller) -> anyhow::Result<StreamMessage> {
        let mut message = StreamMessage::Started;
        while !matches!(message, StreamMessage::Exit(_)) {
            send_message(caller, &message).await?;
            message = self.request(StreamMessage::Poll, IDLE_TIMEOUT).await?;
        }
        Ok(message)
    }

    /// Passes the caller's input on to the session. Ends only with an error.
    async fn pass_input(&self, caller: &mut FromCaller) -> anyhow::Result<StreamMessage> {
        loop {
            let message = receive_message(caller).await?;
            while let StreamMessage::Waits(_) = self.request(message.clone(), IDLE_TIMEOUT).await? {}
        }
    }

    /// Keeps the session alive, because nothing is polled while the output waits for a pager. Ends only with an error.
    async fn keep_alive(&self) -> anyhow::Result<StreamMessage> {
        loop {
            sleep(IDLE_TIMEOUT / 6).await;
            self.request(StreamMessage::Idle, IDLE_TIMEOUT).await?;
        }
    }
}

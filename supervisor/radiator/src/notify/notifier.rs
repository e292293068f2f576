//! Sends notifications. One member sends the home's events, and a radiator without a majority sends its own messages.

use crate::home_keys::open_named;
use crate::leader::Leader;
use crate::notify::http_notifications::Endpoint;
use crate::notify::{mail_notifications, typed_url};
use crate::observed::SharedObserved;
use crate::sealed_declaration::SealedDeclaration;
use anyhow::{anyhow, bail};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::digest::{Digest, next_events};
use thermidor_api::notify::{Channel, ChannelTest};
use thermidor_host::clock::unix_ms;
use thermidor_host::ticks::within;
use thermidor_model::spec::{EnvValue, NotifySpec, NotifyUrl, PAGE_NTFY_SECRET};
use thermidor_model::state::{Role, Sealed};
use thermidor_model::{Backoff, Command, NodeId, Problem, ProblemCode, State};
use thermidor_raft::Node;
use thermidor_worker::Worker;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

/// How often the outbox is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The first and the longest delay after a failed delivery.
pub const BACKOFF: Backoff = Backoff::from_secs(10, 600);

/// How many messages may wait for one channel after another channel has accepted them.
const PENDING_MAX: usize = 20;

/// What a channel has failed to send.
struct Backlog {
    /// The unsent messages, oldest first. The home counts them as sent, so they are lost if this daemon ends.
    pending: Vec<Digest>,
    error: String,
    delay: Duration,
    retry_at: Instant,
}

#[derive(Default)]
struct Backlogs(BTreeMap<Channel, Backlog>);

impl Backlogs {
    fn record_failure(&mut self, channel: Channel, error: &anyhow::Error) {
        warn!("can't send a notification by {channel}, trying again later: {error:#}");
        let first = || Backlog {
            pending: Vec::new(),
            error: String::new(),
            delay: Duration::ZERO,
            retry_at: Instant::now(),
        };

        let backlog = self.0.entry(channel).or_insert_with(first);
        backlog.delay = BACKOFF.after(backlog.delay);
        backlog.error = format!("{error:#}");
        backlog.retry_at = within(backlog.delay);
    }

    async fn retry(&mut self, sealed: &SealedDeclaration, state: &State) {
        let declared = channels(state);
        self.0.retain(|channel, _| declared.contains(channel));

        for channel in declared {
            let is_due = |backlog: &&mut Backlog| backlog.retry_at <= Instant::now();
            let Some(backlog) = self.0.get_mut(&channel).filter(is_due) else { continue };
            let Some(oldest) = backlog.pending.first() else { continue };
            match send(sealed, state, channel, oldest).await {
                Ok(()) if backlog.pending.len() == 1 => drop(self.0.remove(&channel)),
                Ok(()) => drop(backlog.pending.remove(0)),
                Err(error) => self.record_failure(channel, &error),
            }
        }
    }

    /// Sends a digest, and returns whether a channel has accepted it or none is declared. The others get it later.
    async fn deliver(&mut self, sealed: &SealedDeclaration, state: &State, digest: &Digest) -> bool {
        let declared = channels(state);
        let is_free = |channel: &&Channel| {
            self.0.get(*channel).is_none_or(|it| it.pending.is_empty() && it.retry_at <= Instant::now())
        };
        let attempts = declared
            .iter()
            .filter(is_free)
            .map(|channel| async { (*channel, send(sealed, state, *channel, digest).await) });

        let mut succeeded = Vec::new();
        for (channel, sent) in join_all(attempts.collect::<Vec<_>>()).await {
            match sent {
                Ok(()) => succeeded.push(channel),
                Err(error) => self.record_failure(channel, &error),
            }
        }

        if !succeeded.is_empty() {
            self.0.retain(|channel, _| !succeeded.contains(channel));
            for backlog in self.0.values_mut() {
                backlog.pending.push(digest.clone());
                backlog.pending.drain(..backlog.pending.len().saturating_sub(PENDING_MAX));
            }
        }

        declared.is_empty() || !succeeded.is_empty()
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(channel, backlog)| format!("notifications by {channel} fail: {}", backlog.error))
    }
}

/// Delivers the home's outbox while this member speaks for the home, and retries what a channel has failed to send.
pub struct Notifier {
    sealed: SealedDeclaration,
    leader: Leader,
    shared: SharedObserved,
    /// The problems that this member saw when it last spoke for the home.
    problems: watch::Receiver<Vec<Problem>>,
    backlogs: Backlogs,
    /// The declaration's revision and the page's secret for ntfy in the last round.
    revision: Option<(u64, Option<Sealed>)>,
    /// The numbers of the events that were sent. A leader without a majority can send, but can't record that.
    delivered: Vec<u64>,
}

impl Notifier {
    pub fn new(
        sealed: SealedDeclaration,
        leader: Leader,
        shared: SharedObserved,
        problems: watch::Receiver<Vec<Problem>>,
    ) -> Self {
        Self {
            backlogs: Backlogs::default(),
            revision: None,
            delivered: Vec::new(),
            sealed,
            leader,
            shared,
            problems,
        }
    }
}

impl Worker for Notifier {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "notifier"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let node = self.sealed.node().clone();
        let state = node.state().borrow();

        // A channel that has just been corrected does not wait out its backoff.
        let applied =
            state.declared.as_ref().map(|it| (it.revision, state.secrets.get(PAGE_NTFY_SECRET).cloned()));
        if self.revision != applied {
            self.revision = applied;
            self.backlogs.0.values_mut().for_each(|backlog| backlog.retry_at = Instant::now());
        }
        self.backlogs.retry(&self.sealed, &state).await;

        self.delivered.retain(|number| state.outbox.iter().any(|event| event.number == *number));
        if !state.outbox.is_empty() && speaks_for_home(&node, &self.leader).await {
            let unsent: Vec<_> =
                state.outbox.iter().filter(|it| !self.delivered.contains(&it.number)).cloned().collect();
            let unsent = next_events(&unsent);
            let digest = Digest::of(&home_name(&state), &unsent, &self.problems.borrow());
            if !unsent.is_empty() && self.backlogs.deliver(&self.sealed, &state, &digest).await {
                self.delivered.extend(unsent.iter().map(|event| event.number));
            }
            record_delivery(&node, &self.delivered).await;
        } else {
            // Another member has sent the outbox, or will.
            self.backlogs.0.retain(|_, backlog| !backlog.pending.is_empty());
        }

        self.shared.lock().set_problem_texts(ProblemCode::NotifyFails, self.backlogs.problems());
        Ok(())
    }
}

async fn record_delivery(node: &Node, numbers: &[u64]) {
    if numbers.is_empty() {
        return;
    }
    let command = Command::Delivered { numbers: numbers.to_vec() };
    if let Err(e) = node.propose(command, within(Duration::from_secs(5))).await {
        warn!("can't record that a notification was sent, so it may be sent again: {e}");
        tokio::time::sleep(BACKOFF.first).await;
    }
}

/// Whether this member sends the home's notifications and its heartbeat. A witness may lead when a radiator has just
/// died. It can't open secrets and reports no problems, so a radiator speaks for it if there is one.
pub async fn speaks_for_home(node: &Node, leader: &Leader) -> bool {
    let leadership = node.leadership().borrow().clone();
    let is_witness =
        |id: &NodeId| node.state().borrow().members.get(id).is_some_and(|it| it.role == Role::Witness);
    match leadership.leader.filter(is_witness) {
        Some(witness) => {
            let speaker =
                leader.query_view().await.map(|view| view.reports.into_keys().next().unwrap_or(witness));
            speaker == Some(node.id())
        }
        None => leadership.is_me,
    }
}

/// Sends a sentence without the home's outbox, which needs a majority. It fails only if no channel has taken it.
pub async fn notify_directly(
    sealed: &SealedDeclaration,
    state: &State,
    code: Option<ProblemCode>,
    text: &str,
) -> anyhow::Result<()> {
    let digest = Digest::unrecorded(&home_name(state), code, text, unix_ms());
    let results =
        join_all(channels(state).into_iter().map(|channel| send(sealed, state, channel, &digest))).await;

    let count = results.len();
    let mut failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if failures.len() == count
        && let Some(error) = failures.pop()
    {
        return Err(error);
    }

    failures.iter().for_each(|error| warn!("a notification has not arrived everywhere: {error:#}"));
    Ok(())
}

/// Sends the heartbeat. Does nothing without `notify.heartbeat`.
pub async fn send_heartbeat(sealed: &SealedDeclaration, state: &State) -> anyhow::Result<()> {
    match declared(state).and_then(|spec| spec.heartbeat.as_ref()) {
        Some(url) => endpoint(sealed, state, url).await?.heartbeat().await,
        None => Ok(()),
    }
}

/// Sends a test message through every channel, for `thermidor notify test`.
pub async fn test(sealed: &SealedDeclaration, state: &State) -> Result<Vec<ChannelTest>, CommandError> {
    let Some(spec) = declared(state) else {
        return Err(CommandError::new("home.yaml has no `notify:`").with_hint("add it with `thermidor edit`"));
    };

    let digest = &test_message(sealed.node(), state);
    let all = channels(state).into_iter().chain(spec.heartbeat.as_ref().map(|_| Channel::Heartbeat));
    let attempts = all.map(|channel| async move {
        ChannelTest {
            channel,
            error: send(sealed, state, channel, digest).await.err().map(|error| format!("{error:#}")),
        }
    });
    Ok(join_all(attempts).await)
}

/// Returns the URL with its token, once its server has accepted a test message.
pub async fn try_ntfy(
    node: &Node,
    state: &State,
    url: &str,
    token: Option<&str>,
) -> Result<String, CommandError> {
    let refused = super::topic_failure::refusal;
    let url = typed_url::of_topic(url, token).map_err(refused)?;
    let endpoint = Endpoint::from_page(url.as_str()).await.map_err(refused)?;

    let host = typed_url::host(&url);
    // The plan can't warn of this, because the address becomes a secret.
    if state.spec().is_some_and(|home| home.is_own_host(state, host)) {
        return Err(refused(anyhow!("{host} is the home itself, so it can't report that the home is down")));
    }

    endpoint.ntfy(&home_name(state), &test_message(node, state), None).await.map_err(refused)?;
    Ok(url.into())
}

fn test_message(node: &Node, state: &State) -> Digest {
    let text =
        format!("this is a test from {}; problems of the home arrive in this way", state.name_of(node.id()));
    Digest::unrecorded(&home_name(state), None, &text, unix_ms())
}

fn declared(state: &State) -> Option<&NotifySpec> {
    state.spec()?.notify.as_ref()
}

/// Returns the declared channels that carry messages, which leaves out the heartbeat.
fn channels(state: &State) -> Vec<Channel> {
    let of = |spec: &NotifySpec| {
        [
            (Channel::Mail, spec.smtp.is_some()),
            (Channel::Ntfy, spec.ntfy.is_some()),
            (Channel::Webhook, spec.webhook.is_some()),
        ]
    };
    declared(state)
        .into_iter()
        .flat_map(of)
        .filter_map(|(channel, is_declared)| is_declared.then_some(channel))
        .collect()
}

fn home_name(state: &State) -> String {
    state.home.as_ref().map(ToString::to_string).unwrap_or_default()
}

async fn endpoint(
    sealed: &SealedDeclaration,
    state: &State,
    declared: &NotifyUrl,
) -> anyhow::Result<Endpoint> {
    let node = sealed.node();
    let url = match &declared.url {
        EnvValue::Plain(url) => sealed
            .channel_values(state)
            .open_value(url)
            .map_err(|_| anyhow!("its URL is sealed, and this member can't open it"))?,
        EnvValue::Secret(name) => open_named(node, state, name)?,
    };

    if declared.is_from_page() {
        return Endpoint::from_page(&url).await;
    }
    Endpoint::new(&url, declared.token.as_ref().map(|name| open_named(node, state, name)).transpose()?)
}

async fn send(
    sealed: &SealedDeclaration,
    state: &State,
    channel: Channel,
    digest: &Digest,
) -> anyhow::Result<()> {
    let node = sealed.node();
    let spec = declared(state).ok_or_else(|| anyhow!("home.yaml has no `notify:`"))?;
    let home = home_name(state);

    match (channel, spec) {
        (Channel::Mail, NotifySpec { smtp: Some(smtp), .. }) => {
            let password = smtp.password.as_ref().map(|name| open_named(node, state, name)).transpose()?;
            let message = mail_notifications::message(spec, smtp, digest, &home, node.id())?;
            mail_notifications::send(smtp, password, message).await?;
        }
        (Channel::Ntfy, NotifySpec { ntfy: Some(url), .. }) => {
            let page = state.page_port().map(|port| format!("https://{home}.local:{port}/#problems"));
            endpoint(sealed, state, url).await?.ntfy(&home, digest, page).await?
        }
        (Channel::Webhook, NotifySpec { webhook: Some(url), .. }) => {
            endpoint(sealed, state, url).await?.webhook(&home, digest).await?
        }
        (Channel::Heartbeat, _) => return send_heartbeat(sealed, state).await,
        _ => bail!("`notify:` has no {channel}"),
    }

    info!("sent a notification by {channel}: {}", digest.subject);
    Ok(())
}

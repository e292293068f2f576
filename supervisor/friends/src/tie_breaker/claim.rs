//! Claims the tie-breaker's round when the other radiator falls silent, and records the takeover as an event.

use super::decisions::Watch;
use super::{TieBreaker, has_stand_in, notes};
use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_backup::tie_breaker::Claim;
use thermidor_host::paths::Paths;
use thermidor_host::slowness::stretched;
use thermidor_model::NodeId;
use thermidor_model::event::FriendEvent;
use thermidor_model::name::HomeName;
use thermidor_model::tie_breaker::Round;
use thermidor_radiator::command_support::record_event;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Leadership, Node, StartOptions};
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tracing::{debug, info, warn};

/// The first delay after a claim that has failed or is undecided. It doubles up to `CLAIM_RETRY_DELAY_MAX`.
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(50);
const CLAIM_RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

const EVENT_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long `rescue` tries the claim.
const LAST_CLAIM_TIMEOUT: Duration = Duration::from_secs(15);

/// What has come of a claim before a `rescue`.
#[derive(Debug)]
pub enum LastClaim {
    /// No round is armed, or this radiator lacks the data.
    NotPossible,
    Won,
    Lost,
    /// A round is armed, but its place is away or has not decided.
    Failed {
        place: HomeName,
        error: anyhow::Error,
    },
}

/// Watches the other radiator while a round is armed, and claims the round when that radiator is missed.
pub(super) struct PartnerWatcher {
    tie_breaker: TieBreaker,
    leadership: watch::Receiver<Leadership>,
    /// The delay after the next claim.
    retry_delay: Duration,
    /// The exact time until the next check. `None` before the first check.
    delay: Option<Duration>,
}

impl PartnerWatcher {
    pub fn new(tie_breaker: TieBreaker) -> Self {
        let leadership = tie_breaker.node.leadership();
        Self { tie_breaker, leadership, retry_delay: CLAIM_RETRY_DELAY, delay: None }
    }

    /// Tries to claim the round. Only a failure of the first attempt is a warning.
    async fn try_claim(&self, round: &Round) {
        match self.tie_breaker.claim(round).await {
            Ok(_) => {}
            Err(e) if self.retry_delay == CLAIM_RETRY_DELAY => {
                warn!("the other radiator is missed, and the tie-breaker can't be claimed yet: {e:#}");
            }
            Err(e) => debug!("the tie-breaker can't be claimed yet: {e:#}"),
        }
    }
}

impl Worker for PartnerWatcher {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "tie-breaker-claim"
    }

    /// Shared ticks would change the moment of a failover, so `wait_for_work` sleeps instead.
    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> Result<()> {
        let situation = self.tie_breaker.situation();
        let next = situation.watch(&self.tie_breaker.findings.lock());

        match next {
            Watch::Wait(delay) => {
                self.delay = Some(delay);
                self.retry_delay = CLAIM_RETRY_DELAY;
            }
            Watch::Claim(round) => {
                self.try_claim(round).await;
                self.delay = Some(self.retry_delay);
                self.retry_delay = (2 * self.retry_delay).min(CLAIM_RETRY_DELAY_MAX);
            }
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        if let Some(delay) = self.delay {
            tokio::time::sleep(delay).await;
        }
        self.leadership.wait_for(has_stand_in).await?;
        Ok(())
    }
}

/// Records an event in the home each time that this radiator has won a round.
pub(super) struct TakeoverReporter {
    node: Node,
    wins: watch::Receiver<Option<u64>>,
}

impl TakeoverReporter {
    pub fn new(tie_breaker: &TieBreaker) -> Self {
        Self { node: tie_breaker.node.clone(), wins: tie_breaker.won.subscribe() }
    }
}

impl Worker for TakeoverReporter {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "tie-breaker-events"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> Result<()> {
        let state = self.node.state().borrow();
        let me = self.node.id();
        let Some(round) = &state.tie_round else { return Ok(()) };
        let event =
            FriendEvent::TieBroken { winner: state.name_of(me), other: state.name_of(partner_of(round, me)) };

        // The event is made only once, because the round may be closed before it is recorded.
        while !record_event(&self.node, event.clone()).await {
            tokio::time::sleep(EVENT_RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        Ok(self.wins.changed().await?)
    }
}

impl TieBreaker {
    async fn claim(&self, round: &Round) -> Result<Claim> {
        let began = Instant::now();
        // Even an attempt that fails may have left a claim there.
        self.record(|findings| findings.spent = Some(round.number));
        let claim = self.ballots.at(&round.place).await?.claim(round, self.node.id()).await?;
        let ms = began.elapsed().as_millis();

        match claim {
            Claim::Won => {
                self.node.win_round(round.number).await.context("can't store the win")?;
                self.won.send_replace(Some(round.number));
                info!(round = round.number, ms, "this radiator has won the tie-breaker");
            }
            Claim::Lost => info!(round = round.number, ms, "this radiator has lost the tie-breaker"),
            Claim::Undecided => return Ok(claim),
        }
        self.record(|findings| findings.decided = Some(round.number));
        Ok(claim)
    }

    async fn claim_until_decided(&self) -> Result<LastClaim> {
        let Some(tie) = self.node.tie() else { return Ok(LastClaim::NotPossible) };
        if tie.is_won {
            return Ok(LastClaim::Won);
        }

        let situation = self.situation();
        let round = situation.round.filter(|round| round.number == tie.round && situation.may_claim);
        let Some(round) = round else { return Ok(LastClaim::NotPossible) };

        loop {
            match self.claim(&round).await? {
                Claim::Won => return Ok(LastClaim::Won),
                Claim::Lost => return Ok(LastClaim::Lost),
                Claim::Undecided => tokio::time::sleep(CLAIM_RETRY_DELAY_MAX).await,
            }
        }
    }
}

pub(super) fn partner_of(round: &Round, me: NodeId) -> NodeId {
    if round.preferred == me { round.other } else { round.preferred }
}

/// Claims the armed round for a radiator whose daemon is stopped. After a win its next start is an ordinary failover,
/// so the home needs no `rescue`.
pub async fn claim_without_daemon(paths: &Paths, listen: SocketAddr) -> Result<LastClaim> {
    let Some(note) = notes::read(paths)?.current else { return Ok(LastClaim::NotPossible) };
    let data = paths.data.clone();
    let options =
        StartOptions { data, listen, advertise: None, handlers: BTreeMap::new(), snapshot_interval: None };
    let node = Node::start(options).await?;

    let tie_breaker =
        TieBreaker::new(node.clone(), Leader::new(node.clone()), paths.clone(), SharedObserved::default());
    tie_breaker.ballots.remember(&note.round.place, &note.addresses);
    let claimed = tokio::time::timeout(stretched(LAST_CLAIM_TIMEOUT), async {
        // Consensus publishes its voters a moment after its start.
        node.leadership().wait_for(|it| !it.voters.is_empty()).await.map(drop)?;
        tie_breaker.claim_until_decided().await
    });
    let claimed = claimed.await.context("the place has not decided in time").flatten();

    let is_armed = node.tie().is_some();
    node.shutdown().await;
    match claimed {
        Err(error) if is_armed => Ok(LastClaim::Failed { place: note.round.place.name().clone(), error }),
        claimed => claimed,
    }
}

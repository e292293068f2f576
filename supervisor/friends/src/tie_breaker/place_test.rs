//! Tests whether a place can break a tie: every radiator probes it, and then they race for rounds that count for
//! nothing. That finds bad places, but can't prove a place good.

use super::TieBreaker;
use super::ballots::Access;
use anyhow::{Context as _, Result, bail, ensure};
use futures::future::{join_all, try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_backup::tie_breaker::{Claim, RoundState};
use thermidor_host::slowness::stretched_less;
use thermidor_model::NodeId;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::HomeSpec;
use thermidor_model::tie_breaker::{Round, TiePlace};
use thermidor_radiator::command_support::no_quorum;
use thermidor_radiator::member_call::{MemberCall, call};

const ROUNDS: usize = 50;

/// How many rounds are prepared and deleted at once.
const BATCH_SIZE: usize = 5;

const STEP_TIMEOUT: Duration = Duration::from_secs(45);

/// How long a network share may answer with a directory listing from its cache.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a passed test spares the `apply` that follows it from repeating the test.
const PASSED_AGE_MAX: Duration = Duration::from_secs(600);

/// The last test that has passed, and when.
pub(super) type PassedTest = Option<(Access, Instant)>;

/// One step of a test, for a radiator. The response says whether a claim has won.
#[derive(Serialize, Deserialize)]
pub struct TestCall {
    place: TiePlace,
    password: Option<String>,
    step: Step,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Probe,
    Prepare(Round),
    ExpectReady(Round),
    Claim(Round, NodeId),
    Forget(Round, NodeId),
}

impl MemberCall for TestCall {
    const NAME: &'static str = "test-tie-breaker";
    type Response = bool;
}

struct Test<'a> {
    tie_breaker: &'a TieBreaker,
    place: &'a TiePlace,
    password: Option<&'a str>,
}

/// A test round, and the radiators that play its preferred and its other side.
struct Race {
    round: Round,
    players: [NodeId; 2],
}

impl TieBreaker {
    /// Tests a place from the radiators that answer. Without `password` the sealed one is used.
    pub async fn test(&self, place: &TiePlace, password: Option<&str>) -> Result<(), CommandError> {
        let view = self.leader.query_view().await.ok_or_else(|| no_quorum(&self.node))?;
        let state = self.node.state().borrow();
        let mut radiators = Vec::from_iter(view.reports.into_keys().filter(|id| *id != self.node.id()));
        radiators.retain(|id| state.is_radiator(*id));
        radiators.push(self.node.id());

        let test = Test { tie_breaker: self, place, password };
        let tested = match test.run(&radiators).await {
            Ok(()) => self.ballots.access(&state, place, password),
            Err(error) => Err(error),
        };

        let name = place.name();
        let access = tested.map_err(|e| {
            CommandError::new(format!("{name} can't break a tie: {e:#}; nothing was changed"))
                .with_hint("mend that and try again, or choose another backup place or friend")
        })?;
        *self.passed_test.lock() = Some((access, Instant::now()));
        Ok(())
    }

    /// Tests the place that a new declaration names, unless it is the present one or has just passed.
    pub async fn test_if_new(&self, spec: &HomeSpec) -> Result<(), CommandError> {
        let state = self.node.state().borrow();
        let Some(place) = named_place(spec) else { return Ok(()) };
        // A declaration that is refused anyway gets a better message from that refusal.
        let is_refused = spec.tie_breaker_refusal(&state).is_some();
        if is_refused || state.spec().and_then(named_place).as_ref() == Some(&place) {
            return Ok(());
        }

        let passed = *self.passed_test.lock();
        let has_passed = passed.is_some_and(|(access, at)| {
            at.elapsed() < PASSED_AGE_MAX
                && self.ballots.access(&state, &place, None).is_ok_and(|it| it == access)
        });
        if has_passed { Ok(()) } else { self.test(&place, None).await }
    }

    /// Carries out a step for the radiator that runs a test.
    pub async fn handle_test_call(
        &self,
        from: NodeId,
        TestCall { place, password, step }: TestCall,
    ) -> Result<bool> {
        // A witness could have a sealed password sent to a server of its choice.
        ensure!(
            self.node.state().borrow().is_radiator(from),
            "a witness holds no keys: run this on a radiator"
        );

        let ballot = self.ballots.with_password(&place, password.as_deref()).await?;
        let began = Instant::now();
        match step {
            Step::Probe => {
                self.ballots.probe(&place, &ballot).await?;
                // The place may just have been repaired, and the person waits for it to be armed.
                if self.node.state().borrow().tie_place().as_ref() == Some(&place) {
                    self.probe_now.notify_one();
                }
            }
            Step::Prepare(round) => ballot.prepare(&round).await?,
            Step::ExpectReady(round) => {
                while ballot.inspect(&round).await? != RoundState::Ready {
                    let may_be_cached = is_share(&place) && began.elapsed() < stretched_less(SETTLE_TIMEOUT);
                    ensure!(may_be_cached, "it does not list at once what another radiator has written");
                    tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
                }
            }
            Step::Claim(round, side) => return Ok(ballot.claim(&round, side).await? == Claim::Won),
            Step::Forget(round, side) => ballot.forget(&round, side).await?,
        }
        Ok(false)
    }
}

fn named_place(home: &HomeSpec) -> Option<TiePlace> {
    let name = home.tie_breaker.clone()?;
    Some(match home.backup_places.get(&name) {
        Some(spec) => TiePlace::Own { name, spec: spec.clone().into() },
        None => TiePlace::Friend(name),
    })
}

/// Whether the place is a mounted folder. There a round is decided by creating a file, so its listings may lag.
fn is_share(place: &TiePlace) -> bool {
    matches!(place, TiePlace::Own { spec, .. } if matches!(spec.address.kind(), PlaceKind::Folder(_)))
}

impl Test<'_> {
    async fn run(&self, radiators: &[NodeId]) -> Result<()> {
        let probes = Vec::from_iter(radiators.iter().map(|radiator| self.run_step(*radiator, Step::Probe)));
        try_join_all(probes).await?;

        for first in (0..ROUNDS).step_by(BATCH_SIZE) {
            self.run_batch(radiators, first).await?;
        }
        Ok(())
    }

    /// Runs one batch of races. The radiators take turns at the two sides, and a radiator that is alone plays both.
    async fn run_batch(&self, radiators: &[NodeId], first: usize) -> Result<()> {
        let races = Vec::from_iter((first..first + BATCH_SIZE).map(|turn| Race {
            // No real round has this number with this nonce.
            round: Round {
                number: 0,
                nonce: rand::random(),
                preferred: 1,
                other: 2,
                place: self.place.clone(),
            },
            players: [turn, turn + 1].map(|at| radiators[at % radiators.len()]),
        }));

        let raced = self.race(&races).await;
        let forgotten = join_all(Vec::from_iter(races.iter().map(|race| self.forget(race)))).await;
        raced?;
        forgotten.into_iter().collect()
    }

    async fn race(&self, races: &[Race]) -> Result<()> {
        try_join_all(Vec::from_iter(races.iter().map(|race| self.prepare(race)))).await?;

        for race in races {
            let mut wins = self.claim(race).await?;
            // If their claims have met, one side has withdrawn by now.
            if wins == (false, false) {
                wins = self.claim(race).await?;
            }
            match wins {
                (true, true) => bail!("a test round had two winners"),
                (false, false) => bail!("a test round had no winner"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Both sides claim at once. Returns which have won.
    async fn claim(&self, Race { round, players }: &Race) -> Result<(bool, bool)> {
        let preferred = self.run_step(players[0], Step::Claim(round.clone(), round.preferred));
        let other = self.run_step(players[1], Step::Claim(round.clone(), round.other));
        try_join(preferred, other).await
    }

    async fn prepare(&self, Race { round, players }: &Race) -> Result<()> {
        self.run_step(players[0], Step::Prepare(round.clone())).await?;
        self.run_step(players[1], Step::ExpectReady(round.clone())).await.map(drop)
    }

    async fn forget(&self, Race { round, players }: &Race) -> Result<()> {
        self.run_step(players[0], Step::Forget(round.clone(), round.preferred)).await?;
        self.run_step(players[1], Step::Forget(round.clone(), round.other)).await.map(drop)
    }

    async fn run_step(&self, radiator: NodeId, step: Step) -> Result<bool> {
        let node = &self.tie_breaker.node;
        let request =
            TestCall { place: self.place.clone(), password: self.password.map(str::to_owned), step };
        let response = if radiator == node.id() {
            self.tie_breaker.handle_test_call(radiator, request).await
        } else {
            call(node, radiator, &request, stretched_less(STEP_TIMEOUT)).await.map_err(anyhow::Error::from)
        };
        response.with_context(|| format!("tested from {}", node.state().borrow().name_of(radiator)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery_kit::ensure_kit;
    use thermidor_radiator::leader::Leader;
    use thermidor_radiator::observed::SharedObserved;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_vault_decides_test_rounds_but_is_refused_on_the_radiator_itself() {
        let home = SmallHome::new().await;
        home.node.state().wait_for(|state| state.is_radiator(home.node.id())).await.unwrap();
        let friend = home.pair("alpes", &ensure_kit(&home.node).await.unwrap()).await;
        let leader = Leader::new(home.node.clone());
        let tie_breaker =
            TieBreaker::new(home.node.clone(), leader, home.paths.clone(), SharedObserved::default());
        let place = TiePlace::Friend(friend.name.clone());
        let test = Test { tie_breaker: &tie_breaker, place: &place, password: None };

        test.run_batch(&[home.node.id()], 0).await.unwrap();
        let refusal = format!("{:#}", test.run(&[home.node.id()]).await.unwrap_err());
        assert!(refusal.contains("on salon, and would fail together with it"), "{refusal}");
    }
}

//! The work at the place while nobody is missed: probes, a round's preparation, and what is left of the last round.

use super::TieBreaker;
use super::claim::partner_of;
use super::decisions::{Chore, Probe};
use super::notes::{self, RoundNote};
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::tie_breaker::RoundState;
use thermidor_host::ticks::within;
use thermidor_model::State;
use thermidor_model::tie_breaker::{Round, TiePlace};
use tokio::time::Instant;
use tracing::{info, warn};

/// How often a radiator looks for a round that is being prepared.
const ROUND_POLL_INTERVAL: Duration = Duration::from_millis(500);

const PROBE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often the winner writes its claim again.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

impl TieBreaker {
    pub(super) async fn keep_up(&self, mut note: Option<RoundNote>) {
        let mut states = self.node.state();
        let mut wins = self.won.subscribe();
        let mut probed: Option<TiePlace> = None;
        let mut probe_due = Instant::now();
        loop {
            let state = states.borrow_and_update();
            let place = state.tie_place();
            if place != probed {
                probed.clone_from(&place);
                self.record(|found| found.probe = None);
                probe_due = Instant::now();
            }

            // First, because a probe may take long and a win must not be forgotten.
            if let Err(e) = self.follow_round(&state, &mut note).await {
                warn!("can't look after the tie-breaker's last round: {e:#}");
            }
            let mut due = note.as_ref().map(|_| within(RENEWAL_INTERVAL));

            if let Some(place) = &place {
                match self.visit(place, &mut probe_due, &mut note).await {
                    Ok(next) => due = Some(due.map_or(next, |due| due.min(next))),
                    Err(e) => {
                        self.record_failure(format!("{e:#}"));
                        probe_due = within(PROBE_RETRY_DELAY);
                        due = Some(probe_due);
                    }
                }
            }

            if due.is_none() {
                self.ballots.close();
            }

            let differs = |now: &Arc<State>| now.tie_round != state.tie_round || now.tie_place() != place;
            tokio::select! {
                changed = states.wait_for(differs) => if changed.is_err() { return },
                _ = wins.changed() => {}
                () = sleep_until_if_set(due) => {}
            }
        }
    }

    /// Probes the place if that is due, and does what the open round needs. Returns when to come again.
    async fn visit(
        &self,
        place: &TiePlace,
        probe_due: &mut Instant,
        note: &mut Option<RoundNote>,
    ) -> Result<Instant> {
        let is_probe_due = *probe_due <= Instant::now();
        if !is_probe_due && self.found.lock().probe != Some(Probe::Passed) {
            return Ok(*probe_due);
        }
        let ballot = self.ballots.at(place).await?;
        if is_probe_due {
            self.ballots.probe(&ballot).await?;
            self.ballots.remember(place, &ballot.addresses());
            *probe_due = within(ballot.probe_interval());
        }

        let situation = self.situation();
        let chore = situation.chore(&self.found.lock()).filter(|(round, _)| round.place == *place);
        let mut next = *probe_due;
        if let Some((round, chore)) = chore {
            // Before the round is reported as ready, so that this radiator can claim it after a power cut.
            let is_won = note.as_ref().is_some_and(|it| it.round == *round && it.is_won);
            let addresses = ballot.addresses();
            self.note(note, Some(RoundNote { round: round.clone(), is_won, addresses })).await?;

            let mut seen = ballot.inspect(round).await?;
            if chore == Chore::Prepare && matches!(seen, RoundState::Missing) {
                ballot.prepare(round).await?;
                seen = ballot.inspect(round).await?;
            }
            let was_there = chore != Chore::Await || situation.tie.is_some_and(|(it, _)| it == round.number);
            match seen {
                RoundState::Ready => self.record(|found| found.ready = Some(round.number)),
                RoundState::Missing if !was_there => next = within(ROUND_POLL_INTERVAL),
                RoundState::Missing | RoundState::Claimed => {
                    self.record(|found| found.spent = Some(round.number))
                }
            }
        }
        self.record(|found| found.probe = Some(Probe::Passed));
        Ok(next)
    }

    fn record_failure(&self, why: String) {
        self.record(|found| {
            if !matches!(found.probe, Some(Probe::Failed(_))) {
                warn!("the tie-breaker's place can't be used: {why}");
            }
            found.probe = Some(Probe::Failed(why));
        });
    }

    /// Renews a won claim for as long as the loser may not know of it, because the place may be put back to an older
    /// state. Then it deletes the round's files.
    async fn follow_round(&self, state: &State, note: &mut Option<RoundNote>) -> Result<()> {
        let Some(mut last) = note.clone() else { return Ok(()) };
        let number = last.round.number;
        last.is_won |= *self.won.borrow() == Some(number)
            || self.node.tie().is_some_and(|tie| tie.round == number && tie.is_won);
        self.note(note, Some(last.clone())).await?;

        let is_over = match &state.tie_round {
            Some(open) => *open != last.round,
            None => self.situation().is_unarmed && !(last.is_won && self.misses(state, &last.round).await),
        };
        if is_over {
            self.note(note, None).await?;
            self.ballots.at(&last.round.place).await?.forget(&last.round, self.node.id()).await?;
            info!(round = number, "a round of the tie-breaker is over");
        } else if last.is_won {
            self.ballots.at(&last.round.place).await?.renew(&last.round, self.node.id()).await?;
        }
        Ok(())
    }

    /// Whether the partner in that round is still a member, and does not report to the leader.
    async fn misses(&self, state: &State, round: &Round) -> bool {
        let partner = partner_of(round, self.node.id());
        state.members.contains_key(&partner)
            && self.leader.ask_view().await.is_none_or(|view| !view.reports.contains_key(&partner))
    }

    async fn note(&self, note: &mut Option<RoundNote>, new: Option<RoundNote>) -> Result<()> {
        if *note != new {
            notes::write(&self.paths, new.as_ref()).await?;
            *note = new;
        }
        Ok(())
    }
}

async fn sleep_until_if_set(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

//! The routine work at the tie-breaker's place: probing it, preparing rounds, and deleting the files of earlier ones.

use super::TieBreaker;
use super::claim::partner_of;
use super::decisions::{Chore, Probe};
use super::notes::{self, Notes};
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use thermidor_backup::tie_breaker::RoundState;
use thermidor_host::ticks::within;
use thermidor_model::State;
use thermidor_model::tie_breaker::{Round, TiePlace};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

/// How often a radiator looks for a round that is being prepared.
const ROUND_POLL_INTERVAL: Duration = Duration::from_millis(500);

const PROBE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often the winner writes its claim again.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// Probes the tie-breaker's place, prepares rounds there, and cleans up after them.
pub(super) struct PlaceKeeper {
    tie_breaker: TieBreaker,
    notes: Notes,
    states: StateWatch,
    wins: watch::Receiver<Option<u64>>,
    /// The declared place, as `work` last saw it.
    place: Option<TiePlace>,
    /// The open round, as `work` last saw it.
    round: Option<Round>,
    probe_due: Instant,
    /// When `work` is next due. `None` if there is neither a place nor a round to follow.
    work_due: Option<Instant>,
}

impl PlaceKeeper {
    pub fn new(tie_breaker: TieBreaker, notes: Notes) -> Self {
        Self {
            states: tie_breaker.node.state(),
            wins: tie_breaker.won.subscribe(),
            tie_breaker,
            notes,
            place: None,
            round: None,
            probe_due: Instant::now(),
            work_due: None,
        }
    }
}

impl Worker for PlaceKeeper {
    fn name(&self) -> &'static str {
        "tie-breaker-place"
    }

    /// The deadlines are exact, so `wait_for_work` sleeps instead.
    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> Result<()> {
        let tie_breaker = &self.tie_breaker;
        let state = self.states.borrow_and_update();
        self.round.clone_from(&state.tie_round);
        let place = state.tie_place();
        if place != self.place {
            self.place = place;
            tie_breaker.record(|findings| findings.probe = None);
            self.probe_due = Instant::now();
        }

        // This comes first, because a probe may take long and a win must not be forgotten.
        if let Err(e) = tie_breaker.follow_round(&state, &mut self.notes).await {
            warn!("can't look after the tie-breaker's last round: {e:#}");
        }
        let mut due = self.notes.current.is_some().then(|| within(RENEWAL_INTERVAL));

        if let Some(place) = &self.place {
            match tie_breaker.visit(place, &mut self.probe_due, &mut self.notes).await {
                Ok(next) => due = Some(due.map_or(next, |due| due.min(next))),
                Err(e) => {
                    tie_breaker.record_failure(format!("{e:#}"));
                    self.probe_due = within(PROBE_RETRY_DELAY);
                    due = Some(self.probe_due);
                }
            }
        }

        if due.is_none() {
            tie_breaker.ballots.close();
        }
        self.work_due = due;
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let differs = |now: &Arc<State>| now.tie_round != self.round || now.tie_place() != self.place;
        tokio::select! {
            changed = self.states.wait_for(differs) => { changed?; }
            _ = self.wins.changed() => {}
            () = self.tie_breaker.probe_now.notified() => self.probe_due = Instant::now(),
            () = sleep_until_if_set(self.work_due) => {}
        }
        Ok(())
    }
}

impl TieBreaker {
    /// Probes the place if that is due, and does what the open round needs. Returns when the next visit is due.
    async fn visit(&self, place: &TiePlace, probe_due: &mut Instant, notes: &mut Notes) -> Result<Instant> {
        let is_probe_due = *probe_due <= Instant::now();
        if !is_probe_due && self.findings.lock().probe != Some(Probe::Passed) {
            return Ok(*probe_due);
        }

        let ballot = self.ballots.at(place).await?;
        if is_probe_due {
            self.ballots.probe(place, &ballot).await?;
            self.ballots.remember(place, &ballot.addresses());
            *probe_due = within(ballot.probe_interval());
            // This comes before a round is prepared, which needs room in a vault.
            if let Err(e) = self.forget_finished(place, notes).await {
                warn!("can't delete the files of the tie-breaker's earlier rounds yet: {e:#}");
            }
        }

        let situation = self.situation();
        let is_noted = situation.round.as_ref().is_some_and(|round| notes.has(round));
        let chore =
            situation.chore(&self.findings.lock(), is_noted).filter(|(round, _)| round.place == *place);
        let mut next = *probe_due;
        if let Some((round, chore)) = chore {
            // The round is stored before it is reported as ready, so that this radiator can claim it after a power cut.
            self.update_notes(notes, |it| it.enter(round, ballot.addresses())).await?;

            let mut round_state = ballot.inspect(round).await?;
            if chore == Chore::Prepare && matches!(round_state, RoundState::Missing) {
                ballot.prepare(round).await?;
                round_state = ballot.inspect(round).await?;
            }

            // A missing round is waited for only if it may not have been prepared yet. Otherwise it can't be used any
            // more.
            let was_there = chore != Chore::Await || situation.tie.is_some_and(|(it, _)| it == round.number);
            match round_state {
                RoundState::Ready => self.record(|findings| findings.ready = Some(round.number)),
                RoundState::Missing if !was_there => next = within(ROUND_POLL_INTERVAL),
                RoundState::Missing | RoundState::Claimed => {
                    self.record(|findings| findings.spent = Some(round.number))
                }
            }
        }

        self.record(|findings| findings.probe = Some(Probe::Passed));
        Ok(next)
    }

    fn record_failure(&self, reason: String) {
        self.record(|findings| {
            if !matches!(findings.probe, Some(Probe::Failed(_))) {
                warn!("the tie-breaker's place can't be used: {reason}");
            }
            findings.probe = Some(Probe::Failed(reason));
        });
    }

    /// Renews a won claim for as long as the loser may not know of it, because the place may be put back to an older
    /// state. Deletes the round's files once it is over.
    async fn follow_round(&self, state: &State, notes: &mut Notes) -> Result<()> {
        let Some(mut last) = notes.current.clone() else { return Ok(()) };
        let number = last.round.number;
        last.is_won |= *self.won.borrow() == Some(number)
            || self.node.tie().is_some_and(|tie| tie.round == number && tie.is_won);
        self.update_notes(notes, |it| it.current = Some(last.clone())).await?;

        let is_over = match &state.tie_round {
            Some(open) => *open != last.round,
            None => {
                self.situation().is_unarmed && !(last.is_won && self.misses_partner(state, &last.round).await)
            }
        };
        if is_over {
            self.update_notes(notes, Notes::finish).await?;
            info!(round = number, "a round of the tie-breaker is over");
            self.forget_finished(&last.round.place, notes).await?;
        } else if last.is_won {
            self.ballots.at(&last.round.place).await?.renew(&last.round, self.node.id()).await?;
        }
        Ok(())
    }

    /// Deletes the files of the finished rounds at that place. The newest comes first, as it may still be armed there.
    async fn forget_finished(&self, place: &TiePlace, notes: &mut Notes) -> Result<()> {
        let finished = notes.finished.clone();
        for round in finished.iter().rev() {
            if round.place == *place {
                self.ballots.at(place).await?.forget(round, self.node.id()).await?;
                self.update_notes(notes, |it| it.finished.retain(|other| other != round)).await?;
            }
        }
        Ok(())
    }

    /// Whether the partner in that round is still a member, and does not report to the leader.
    async fn misses_partner(&self, state: &State, round: &Round) -> bool {
        let partner = partner_of(round, self.node.id());
        state.members.contains_key(&partner)
            && self.leader.query_view().await.is_none_or(|view| !view.reports.contains_key(&partner))
    }

    /// Changes the notes, but only once the change is on the disk.
    async fn update_notes(&self, notes: &mut Notes, change: impl FnOnce(&mut Notes)) -> Result<()> {
        let mut new = notes.clone();
        change(&mut new);
        if *notes != new {
            notes::write(&self.paths, &new).await?;
            *notes = new;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery_kit::ensure_kit;
    use thermidor_model::name::HomeName;
    use thermidor_radiator::leader::Leader;
    use thermidor_radiator::observed::SharedObserved;
    use thermidor_testing::small_home::SmallHome;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_finished_round_is_noted_until_its_place_has_forgotten_it() {
        let home = SmallHome::new().await;
        let me = home.node.id();
        home.node.state().wait_for(|state| state.is_radiator(me)).await.unwrap();
        let leader = Leader::new(home.node.clone());
        let tie_breaker =
            TieBreaker::new(home.node.clone(), leader, home.paths.clone(), SharedObserved::default());
        let place = TiePlace::Friend(HomeName::new("alpes").unwrap());
        let round = Round { number: 1, nonce: 1, preferred: me, other: me + 1, place: place.clone() };
        let mut kept = Notes::default();
        tie_breaker.update_notes(&mut kept, |it| it.finished.push(round.clone())).await.unwrap();

        assert!(tie_breaker.forget_finished(&place, &mut kept).await.is_err(), "there is no such friend yet");
        assert!(notes::read(&home.paths).unwrap().has(&round));

        let _vault = home.pair("alpes", &ensure_kit(&home.node).await.unwrap()).await;
        tie_breaker.forget_finished(&place, &mut kept).await.unwrap();
        assert_eq!(notes::read(&home.paths).unwrap(), Notes::default());
    }
}
